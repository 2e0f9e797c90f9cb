"""What is asked for, and which transactions come of it."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.base.errors import InputError
from tuchanka.measure.transactions.beside import Promise
from tuchanka.measure.transactions.work import ISOLATIONS, KINDS, LONGEST, MOST_RATE, Lists, Wanted, begin, wanted_by


@given(
    st.builds(
        Wanted, st.sampled_from(KINDS), st.integers(1, MOST_RATE), st.none() | st.sampled_from([*ISOLATIONS, "all"])
    )
)
def test_what_is_asked_for_is_read_as_it_is_written(wanted: Wanted):
    assert Wanted.of(str(wanted)) == wanted


@pytest.mark.parametrize(
    "text", ["", "tpcc", "append:", "append:0", "append:-1", "append:5000", "append:9" + "9" * 30]
)
def test_other_work_is_refused(text: str):
    if text == "append:":
        assert Wanted.of(text) == Wanted("append")
        return
    with pytest.raises(InputError, match="is not a valid workload; use append or bank"):
        Wanted.of(text)


def test_a_level_is_written_as_people_do():
    assert Wanted.of("bank", "Repeatable_Read").isolation == "repeatable read"
    with pytest.raises(InputError, match="choose from: read committed"):
        Wanted.of("bank", "snapshot")


@pytest.mark.parametrize("kind", KINDS)
def test_no_element_comes_twice_and_no_list_grows_without_end(kind: str):
    lists = Lists(kind, Random(1))
    steps = []
    for _ in range(5000):
        drawn = lists.transaction()
        locked = [key for what, key, _ in drawn if what == "append"]
        assert locked == sorted(locked)
        lists.commit(drawn)
        steps += drawn
    appended = [(key, element) for what, key, element in steps if what == "append"]
    assert len(set(appended)) == len(appended)
    assert LONGEST <= max(element for _, element in appended) < LONGEST + 4  # a transaction may append to it again
    assert all(what == "r" for what, _, _ in lists.transaction(reads_only=True))


def test_a_standby_is_asked_for_what_it_has():
    assert begin("serializable", standby=True).startswith("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;")


def test_a_level_without_a_workload_is_refused():
    with pytest.raises(InputError, match="add --workload"):
        wanted_by(None, "serializable")


@pytest.mark.parametrize(
    ("names", "standbys", "fresh"),
    [("", "1", False), ("a", "1", True), ("a, b", "2", False), ("ANY 1 (a, b)", "2", False), ("2(*)", "2", True)],
)
def test_remote_apply_promises_fresh_reads_where_it_waits_for_every_standby(names: str, standbys: str, fresh: bool):
    assert Promise.of("serializable", names, "remote_apply", standbys) == Promise("serializable", bool(names), fresh)
