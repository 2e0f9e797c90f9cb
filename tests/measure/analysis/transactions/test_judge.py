"""Each anomaly on the smallest history that has it; and against an order that is searched by trying all of them."""

from collections.abc import Sequence
from itertools import permutations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.measure.analysis.transactions.played import played
from tuchanka.measure.analysis.transactions.history import History
from tuchanka.measure.analysis.transactions.judge import ANOMALIES, LATE, MODELS, Judge

# Name → a history that has it, and the models that permit it all the same.
WEAK = {"read-uncommitted"}
COMMITTED = WEAK | {"read-committed", "strong-read-committed"}
SNAPSHOT = COMMITTED | {"snapshot-isolation", "strong-snapshot-isolation"}
PLAIN = {"read-uncommitted", "read-committed", "repeatable-read", "snapshot-isolation", "serializable"}
SMALLEST = {
    "two-primaries": (["ok x+1 @1", "ok x+2 @2", "ok x+3 @1", "ok x:1,2 @2"], WEAK),
    "wrong-total": (["ok x: =100", "ok x: =90"], WEAK),
    "unwritten-element": (["ok x:7"], set()),
    "duplicate-elements": (["ok x+1", "ok x:1,1"], set()),
    "G0": (["ok x+1 y+1; ok x+2 y+2", "ok x:1,2 y:2,1"], set()),
    "G1a": (["fail x+1", "ok x:1"], WEAK),
    "G1b": (["ok x+1 x+2; ok x:1", "ok x:1,2"], WEAK),
    "G1c": (["ok x+1 y:1; ok y+1 x:1"], WEAK),
    "incompatible-order": (["ok x+1; ok x+2", "ok x:1,2; ok x:2,1"], WEAK),
    "future-read": (["ok x:1 x+1"], WEAK),
    "internal": (["ok x+1 x:", "ok x:1"], COMMITTED | {"repeatable-read"}),
    "lost-update": (["ok x: x+1; ok x: x+2", "ok x:1,2"], COMMITTED),
    "G-single-item": (["ok x+1 y+1; ok x: y:1"], COMMITTED),
    "G-nonadjacent-item": (["ok x+1; ok y+1; ok x:1 y:; ok x: y:1"], COMMITTED),
    "G2-item": (["ok x: y+1; ok y: x+1", "ok x:1 y:1"], SNAPSHOT),
    "lost-append": (["ok x+1", "ok x+2", "ok x:2"], PLAIN),
    "G0-realtime": (["ok x+1", "ok x+2", "ok x:2,1"], PLAIN),
    "G-single-item-realtime": (["ok x+1", "ok x:", "ok x:1"], PLAIN | {"strong-read-committed"}),
}


def names(history: History, model: str):
    return {one.name for one in Judge(history).check(model)}


@pytest.mark.parametrize("name", SMALLEST)
def test_an_anomaly_is_named_where_its_model_excludes_it(name: str):
    acts, permitted = SMALLEST[name]
    judge = Judge(played(*acts))
    found = {model: {one.name: one for one in judge.check(model)} for model in MODELS}
    assert {model for model, what in found.items() if not what} == permitted
    assert name in found["strict-serializable"]
    assert found["strict-serializable"][name].words


def test_every_anomaly_has_words_and_an_example():
    assert {name.removesuffix("-realtime") for name in SMALLEST} == set(ANOMALIES)
    assert set(LATE) <= set(ANOMALIES)


def test_the_example_is_the_smallest():
    history = played("ok x+1; ok y+1", "ok x:1 z+1; ok y:1 z+2", "ok a: b+1; ok b: a+1", "ok a:1 b:1 z:1,2")
    (found,) = Judge(history).check("serializable")
    assert found.name == "G2-item"
    assert sorted(found.example.cast) == [4, 5]


def test_who_only_wrote_in_between_is_left_out():
    (found,) = Judge(played("ok x+1 y+2; ok x+2; ok x+3; ok x+4 y+1", "ok x:1,2,3,4 y:1,2")).check("read-committed")
    assert (found.name, sorted(found.example.cast)) == ("G0", [0, 3])


def test_of_two_reads_that_are_as_long_the_first_one_gives_the_order():
    assert names(played("ok x+1 y+1 y:1", "ok x+2 y+2", "ok x:2 y:2"), "read-uncommitted") == {"G0"}


def test_what_may_have_happened_may_have_happened_late():
    for seen in ("ok x:1,2", "ok x:2", "ok x:2,1"):
        assert names(played("info x+1", "ok x+2", seen), "strict-serializable") == set()
    assert names(played("fail x+1", "ok x+2", "ok x:2"), "strict-serializable") == set()


def test_unread_appends_are_after_all_that_was_read_but_not_after_themselves():
    many = "; ".join(f"ok x: x+{number}" for number in range(1, 6))
    assert names(played(many), "read-committed") == set()
    assert names(played("ok x: x+1"), "strict-serializable") == set()
    assert "lost-update" in names(played(many), "snapshot-isolation")


def test_thousands_of_lost_commits_are_judged():
    acts = [f"ok x+{number} y+{number}; ok x+{10_000 + number}" for number in range(1500)]
    history = played(*acts, "ok x+99999", "ok x:99999 y:")
    found = {one.name: one for one in Judge(history).check("strict-serializable")}
    assert found["lost-append"].times == 4500


# --- Against all orders

KEYS = "xy"
Steps = list[tuple[str, int, list[int]]]  # of a transaction: a list's name, what it appends or 0, what it reads


def runs(order: Sequence[int], transactions: Sequence[Steps]):
    """Run transactions one after the other; say whether each reads what it had read."""
    lists = {key: [] for key in KEYS}
    for number in order:
        for key, element, seen in transactions[number]:
            if element:
                lists[key].append(element)
            elif lists[key] != seen:
                return False
    return True


@st.composite
def executions(draw: st.DrawFn):
    """A few transactions at once, with what they read: as they ran in some order, or changed a little."""
    number = draw(st.integers(2, 4))
    elements = iter(range(1, 100))
    wanted = [
        [
            (key, next(elements) if write else 0)
            for key, write in draw(st.lists(st.tuples(st.sampled_from(KEYS), st.booleans()), min_size=1, max_size=3))
        ]
        for _ in range(number)
    ]
    # Each list keeps one order, and a transaction reads a beginning of it: any other read is found without an order.
    written = {key: [element for steps in wanted for k, element in steps if element and k == key] for key in KEYS}
    orders = {key: draw(st.permutations(those)) for key, those in written.items()}
    for steps in wanted:  # nobody checks in which order the elements of one transaction are
        for key in KEYS:
            assume([e for k, e in steps if e and k == key] == [e for e in orders[key] if (key, e) in steps])
    done = [
        [
            (key, element, [] if element else list(orders[key][: draw(st.integers(0, len(orders[key])))]))
            for key, element in steps
        ]
        for steps in wanted
    ]
    return [*done, [(key, 0, list(orders[key])) for key in KEYS]]


@given(executions())
def test_serializable_is_what_some_order_explains(transactions: list[Steps]):
    *together, last = transactions
    words = [
        " ".join(f"{key}+{e}" if e else f"{key}:{','.join(map(str, seen))}" for key, e, seen in steps)
        for steps in transactions
    ]
    history = played("; ".join(f"ok {one}" for one in words[:-1]), f"ok {words[-1]}")
    explained = any(runs([*order, len(together)], [*together, last]) for order in permutations(range(len(together))))
    assert (names(history, "strict-serializable") == set()) == explained
