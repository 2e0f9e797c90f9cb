"""The share of interruptions that a cluster reacted to."""

from hypothesis import given
from hypothesis import strategies as st
from lxml import etree

from tuchanka.measure.analysis.patience import Interruption, limits, shares, wilson, without_writes
from tuchanka.trials.campaign.patience import LEAST_S, MOST_S, drawn
from tuchanka.ui.report.patience import patience_chart

SEEN = [
    Interruption("pause", 0.06, failover=False, reset=False),
    Interruption("pause", 2.0, failover=True, reset=True),
    Interruption("pause", 2.1, failover=False, reset=False),
    Interruption("cut", 5.0, failover=False, reset=True),
]


def test_they_are_counted_by_kind_and_duration() -> None:
    found = shares(SEEN)
    assert [(one.kind, one.least, one.reacted, one.count) for one in found] == [
        ("pause", 0.05, 0, 1),
        ("pause", 1.6, 1, 2),
        ("cut", 3.2, 1, 1),
    ]


def test_the_limits_are_the_longest_unnoticed_and_the_shortest_noticed() -> None:
    assert limits(SEEN, "pause") == (2.1, 2.0)
    assert limits(SEEN, "cut") is None


def test_what_it_cost_is_the_longest_time_without_a_write() -> None:
    assert without_writes([1.0, 1.1, 9.5, 9.6]) == 8.4
    assert without_writes([]) == 0
    seen = [Interruption("storage", 8.0, failover=False, reset=False, away=away) for away in (8.1, 8.2, 18.0)]
    assert [one.away for one in shares([*seen, SEEN[0]])] == [None, 8.2]


@given(st.integers(1, 500), st.data())
def test_the_interval_holds_what_was_seen(count: int, data: st.DataObject) -> None:
    hits = data.draw(st.integers(0, count))
    low, high = wilson(hits, count)
    assert 0 <= low <= hits / count + 1e-9
    assert hits / count - 1e-9 <= high <= 1


def test_the_same_seed_draws_the_same_and_both_kinds() -> None:
    every = list(drawn(3, 100))
    assert every == list(drawn(3, 100))
    assert {kind for kind, _ in every} == {"pause", "cut", "storage"}
    assert all(LEAST_S <= seconds <= MOST_S[kind] for kind, seconds in every)
    assert 30 < sum(1 for _, seconds in every if seconds < 0.7) < 70


def test_one_kind_alone_can_be_drawn() -> None:
    assert {kind for kind, _ in drawn(3, 10, ("pause",))} == {"pause"}


def test_the_picture_is_svg_with_a_point_for_each_share() -> None:
    root = etree.fromstring(patience_chart(shares(SEEN), "a < b").encode())
    assert len(root.findall(".//{*}circle")) == 3
