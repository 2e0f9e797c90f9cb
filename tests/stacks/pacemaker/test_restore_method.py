"""Which way a failed copy is restored, and what is said about it."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.refusals import raises_code
from tests.stacks.pacemaker.views import changed, plan_for
from tuchanka.base.errors import DeploymentError
from tuchanka.node.postgres.controldata import ControlData, lsn
from tuchanka.node.postgres.wal import Log, Segment
from tuchanka.node.restore.copy_facts import find_readable_start, find_shared_end
from tuchanka.node.restore.facts import CopySeen, PrimarySeen, Room, Seen
from tuchanka.node.restore.method import choose_method
from tuchanka.node.restore.wording import explain_choice

GIB = 1 << 30
NODE = "tuchanka2a"
FORK = "0/5000048"
# The primary of timeline 1 until it lost its power; the other one went on as timeline 2.
DATA = ControlData("in production", 1, "0/4000028", system="7", traceable=True)
DIVERGED = Seen(
    instance="krogan2",
    node=NODE,
    copy=CopySeen(
        DATA,
        segments=(Segment(1, 4), Segment(1, 5)),
        log=Log("0/5000148", (("0/4000028", "0/4000028"), ("0/5000080", "0/5000050")), end="0/5000180"),
        room=Room(data=GIB // 10, free=100 * GIB, primary=GIB // 10),
    ),
    primary="tuchanka2b",
    source=PrimarySeen(2, "0/6000100", {1: FORK}, "7", (Segment(1, 4), Segment(2, 5), Segment(2, 6))),
)
BEHIND = changed(DIVERGED, log=Log("0/5000010", (("0/4000028", "0/4000028"),)))


@pytest.mark.parametrize(("reached", "timeline"), [("0/5000010", 1), (FORK, 1), ("0/5000050", 2)])
def test_log_is_compared_on_the_timeline_that_has_it(reached: str, timeline: int):
    copy = CopySeen(replace(DATA, timeline=2, position=reached), history={1: FORK})
    assert find_shared_end(copy, copy.data, DIVERGED.source) == (Segment(timeline, 5), lsn(reached))


def actions(seen: Seen) -> list[str]:
    return [step.action for step in plan_for((seen,), NODE, force=False)]


def words(seen: Seen) -> str:
    return "\n".join(step.text for step in plan_for((seen,), NODE, force=False))


# The standby of DIVERGED's primary, promoted by hand.
PROMOTED = changed(DIVERGED, data=replace(DATA, timeline=3), history={1: FORK, 2: "0/6000060"}, segments=())
PROMOTED = changed(PROMOTED, log=Log("0/6000100", end="0/6000140"))


def with_wal(seen: Seen, **changes: object) -> Seen:
    return changed(seen, log=replace(seen.copy.log, **changes))


CHOICES = {
    "diverged": (DIVERGED, "rewind", "ends at 0/5000148, but the primary left that timeline at 0/5000048"),
    "a part of the past": (BEHIND, "restart", "part of the primary's history"),
    "the same timeline": (
        changed(BEHIND, primary_timeline=1, primary_history={}, primary_segments=(Segment(1, 5), Segment(1, 6))),
        "restart",
        "16.0 MiB of WAL",
    ),
    "up to the parting": (
        changed(BEHIND, data=replace(DATA, position=FORK, state="shut down in recovery")),
        "restart",
        "left that timeline",
    ),
    "a record right at the divergence": (changed(DIVERGED, log=replace(DIVERGED.copy.log, last=FORK)), "rewind", ""),
    "no data": (changed(DIVERGED, data=None), "base-backup", "no readable data"),
    "half rewound": (changed(DIVERGED, half_rewound=True), "base-backup", "an interrupted restore"),
    "no checksums": (changed(DIVERGED, data=replace(DATA, traceable=False)), "base-backup", "wal_log_hints"),
    "the last checkpoint is on the timeline before": (
        changed(
            DIVERGED,
            data=replace(DATA, timeline=2),
            history={1: "0/5000028"},
            segments=(Segment(1, 4), Segment(2, 5)),
            primary_timeline=3,
            primary_history={1: "0/5000028", 2: FORK},
        ),
        "rewind",
        "both have the WAL",
    ),
    "no checkpoint left": (
        changed(DIVERGED, log=replace(DIVERGED.copy.log, checkpoints=(("0/5000080", "0/5000050"),))),
        "base-backup",
        "no longer has a checkpoint",
    ),
    "own log gone": (changed(DIVERGED, segments=(Segment(1, 5),)), "base-backup", "no longer has a checkpoint"),
    "primary's log gone": (
        changed(DIVERGED, primary_segments=(Segment(2, 5), Segment(2, 6))),
        "base-backup",
        "the primary no longer has 000000010000000000000004",
    ),
    "primary's log gone for a restart": (
        changed(BEHIND, primary_segments=(Segment(2, 6),)),
        "base-backup",
        "the primary no longer has 000000010000000000000005",
    ),
    "promoted by hand": (PROMOTED, "rewind", "left the primary's timeline 2 at 0/6000060"),
    "promoted by hand, without checksums": (
        changed(PROMOTED, data=replace(DATA, timeline=3, traceable=False)),
        "base-backup",
        "left the primary's timeline 2",
    ),
    "promoted by hand, primary's log gone": (changed(PROMOTED, primary_segments=()), "base-backup", "timeline 2"),
    "promoted by hand, rewind failed": (changed(PROMOTED, tried=frozenset({"rewind"})), "base-backup", "timeline 2"),
    "rewind failed": (changed(DIVERGED, tried=frozenset({"rewind"})), "base-backup", "pg_rewind failed"),
    "records after damage": (with_wal(DIVERGED, later="0/5100000"), "base-backup", "invalid record at 0/5000180"),
    "unread WAL": (with_wal(DIVERGED, is_unread=True), "base-backup", "can't be read"),
    "no end": (with_wal(DIVERGED, end=""), "base-backup", "can't be read"),
    "lost WAL": (with_wal(DIVERGED, is_gone=True), "base-backup", "although it has written more"),
    "a standby's data beyond its WAL": (
        changed(DIVERGED, data=replace(DATA, state="shut down in recovery", position="0/5000200")),
        "base-backup",
        "although it has written more",
    ),
    "promoted by hand, records after damage": (
        with_wal(PROMOTED, later="0/6100000"),
        "base-backup",
        "invalid record",
    ),
    "restart failed": (changed(BEHIND, tried=frozenset({"restart"})), "base-backup", "after a restart"),
    "another database": (changed(DIVERGED, primary_system="8"), "base-backup", "shares no history"),
}


@pytest.mark.parametrize(("seen", "method", "why"), CHOICES.values(), ids=CHOICES)
def test_the_choice_and_its_reason(seen: Seen, method: str, why: str):
    choice = choose_method(seen)
    assert choice.method == method
    assert why in explain_choice(seen, choice)


def test_a_crashed_primary_recovers_before_the_cluster_sees_it():
    assert actions(BEHIND) == ["restart", "recover", "forget-score", "clean-up", "start-cluster"]
    standby = changed(BEHIND, data=replace(DATA, state="in archive recovery"))
    assert actions(standby) == ["restart", "forget-score", "clean-up", "start-cluster"]


def test_what_is_kept_of_the_old_data():
    kept = ["save-wal", "keep-copy", "rewind", "forget-score", "clean-up", "start-cluster", "drop-old"]
    assert actions(DIVERGED) == kept
    big = changed(DIVERGED, room=Room(data=2 * GIB, free=100 * GIB, primary=2 * GIB))
    assert actions(big) == [step for step in kept if step not in {"keep-copy", "drop-old"}]
    assert "the old data is not kept" in words(big)
    again = changed(DIVERGED, kept=True)
    assert actions(again) == [step for step in kept if step != "keep-copy"]
    copied = changed(big, half_rewound=True)
    assert actions(copied)[0] == "base-backup"
    assert "the old data is kept" in words(copied)


def test_without_room_for_both_the_old_data_goes_first():
    tight = changed(DIVERGED, half_rewound=True, room=Room(data=2 * GIB, free=GIB, primary=2 * GIB))
    assert actions(tight) == ["delete-data", "base-backup", "forget-score", "clean-up", "start-cluster"]
    assert "the old data is not kept" in words(tight)
    with raises_code(DeploymentError, "no-space", "free disk space"):
        actions(changed(tight, room=Room(data=GIB, free=GIB, primary=2 * GIB)))


def test_the_others_keep_their_quorum():
    assert plan_for((BEHIND,), NODE, force=False, stack_running=True, can_stop=True)[0].action == "stop-cluster"
    with raises_code(DeploymentError, "would-lose-quorum"):
        plan_for((BEHIND,), NODE, force=False, stack_running=True, can_stop=False)
    assert actions(BEHIND) == [s.action for s in plan_for((BEHIND,), NODE, force=False, can_stop=False)]


POSITIONS = st.integers(0, 8 << 24).map(lambda number: f"0/{number:X}")


@given(POSITIONS, POSITIONS, POSITIONS, st.sets(st.integers(0, 8)), st.sets(st.integers(0, 8)), st.booleans())
def test_data_that_diverged_is_never_merely_restarted(
    position: str, last: str, fork: str, own: set[int], theirs: set[int], traceable: bool
):
    seen = changed(
        DIVERGED,
        data=replace(DATA, position=position, traceable=traceable),
        log=replace(DIVERGED.copy.log, last=last),
        primary_history={1: fork},
        segments=tuple(Segment(1, number) for number in own),
        primary_segments=tuple(Segment(2, number) for number in theirs),
    )
    method = choose_method(seen).method
    diverged = lsn(position) > lsn(fork) or lsn(last) >= lsn(fork)
    assert not (diverged and method == "restart")
    assert not (method == "rewind" and not (diverged and traceable))


def test_what_a_copy_wrote_is_read_from_the_first_file_that_it_still_has():
    data, reached = ControlData("shut down", 2, "0/9000028"), 0x9000028
    files = tuple(Segment(2, number) for number in (3, 7, 8, 9, 10))
    assert find_readable_start(files, data, 0x3001000, reached) == 0x7000000
    assert find_readable_start(files, data, 0x8001000, reached) == 0x8001000
    assert find_readable_start((), data, 0x3001000, reached) == 0x3001000
