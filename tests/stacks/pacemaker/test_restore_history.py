"""The inspection of a copy finds the history of the copy's own timeline."""

import pytest

from tuchanka.node.restore.copy_facts import read_copy

SHOWN = """\
@@control
Database cluster state: shut down in recovery
Latest checkpoint location: 0/3000060
Latest checkpoint's TimeLineID: 1
Minimum recovery ending location: 0/0
Min recovery ending loc's timeline: {timeline}
@@history
/data/pg_wal/00000002.history
1\t0/4000000\tno recovery target specified
/data/pg_wal/00000003.history
1\t0/4000000\tno recovery target specified

2\t0/5000000\tno recovery target specified
"""


@pytest.mark.parametrize(
    ("timeline", "history"), [(1, {}), (2, {1: "0/4000000"}), (3, {1: "0/4000000", 2: "0/5000000"})]
)
def test_a_history_that_was_fetched_from_the_new_primary_hides_nothing(timeline: int, history: dict[int, str]):
    assert read_copy(SHOWN.format(timeline=timeline), where="pg1").history == history


@pytest.mark.parametrize(("recovered", "timeline"), [("0/4000000", 3), ("0/4000028", 1)])
def test_fetched_wal_counts_only_for_a_copy_that_is_not_past_the_fork(recovered: str, timeline: int):
    text = SHOWN.format(timeline=1).replace("0/0\n", f"{recovered}\n")
    copy = read_copy(f"{text}@@wal\n000000010000000000000004\n000000030000000000000005\n", where="pg1")
    assert (copy.data.timeline, copy.segments[-1].timeline) == (timeline, timeline)
