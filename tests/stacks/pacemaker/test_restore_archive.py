"""What an archive changes of the way a failed copy is restored, and what is said about it."""

from dataclasses import replace

import pytest

from tests.stacks.pacemaker.test_restore_method import BEHIND, DIVERGED, NODE
from tests.stacks.pacemaker.views import changed, plan_for
from tuchanka.node.archive.contents import ArchiveSeen
from tuchanka.node.postgres.wal import Segment
from tuchanka.node.restore.facts import NodeSeen, Seen, ServerSeen
from tuchanka.node.restore.method import choose_method
from tuchanka.node.restore.restorer import StreamingWatch
from tuchanka.node.restore.wording import explain_choice

ARCHIVE = ArchiveSeen(
    frozenset({Segment(1, 3), Segment(1, 4), Segment(2, 5)}), backup="20261127-191051F", begins=Segment(1, 3)
)
SILENT = ArchiveSeen(problem="the archive's storage did not answer within 15 s")
LATE = changed(BEHIND, primary_segments=(Segment(2, 6),), archive=ARCHIVE)
GONE = changed(DIVERGED, primary_segments=(Segment(2, 5), Segment(2, 6)), archive=ARCHIVE)
NO_CHECKPOINT = changed(DIVERGED, log=replace(DIVERGED.copy.log, checkpoints=()), archive=ARCHIVE)

CHOICES = {
    "behind, the primary has it": (changed(BEHIND, archive=ARCHIVE), "restart", "remain to be replayed"),
    "behind, the archive has it": (
        LATE,
        "restart",
        "the archive has the WAL that the primary has removed (from 000000010000000000000005 on)",
    ),
    "behind, nobody has it": (
        changed(LATE, archive=replace(ARCHIVE, segments=frozenset())),
        "base-backup",
        "neither the primary nor the archive has 000000010000000000000005 of its WAL; the archive lacks",
    ),
    "behind, the archive is silent": (
        changed(LATE, archive=SILENT),
        "base-backup",
        "nor the archive (the archive's storage did not answer within 15 s) has",
    ),
    "diverged, the archive has the log": (GONE, "rewind", "the archive has the WAL since the checkpoint before that"),
    "diverged, no checkpoint": (
        NO_CHECKPOINT,
        "delta",
        "the archive has the backup 20261127-191051F and the 48.0 MiB",
    ),
    "diverged, more log than data": (
        changed(NO_CHECKPOINT, room=replace(DIVERGED.copy.room, data=1 << 20)),
        "base-backup",
        "since the archive's last backup 48.0 MiB of WAL were written",
    ),
    "diverged, no backup": (
        changed(NO_CHECKPOINT, archive=replace(ARCHIVE, backup="")),
        "base-backup",
        "the archive has no backup",
    ),
    "the delta restore failed": (changed(NO_CHECKPOINT, tried=frozenset({"delta"})), "base-backup", "checkpoint"),
    "a gap after the backup": (
        changed(NO_CHECKPOINT, archive=replace(ARCHIVE, segments=frozenset({Segment(1, 4)}))),
        "base-backup",
        "the archive lacks 000000010000000000000003 after its last backup",
    ),
}


@pytest.mark.parametrize(("seen", "method", "why"), CHOICES.values(), ids=CHOICES)
def test_the_choice_and_its_reason(seen: Seen, method: str, why: str):
    choice = choose_method(seen)
    assert choice.method == method
    assert why in explain_choice(seen, choice)


def test_a_delta_restore_keeps_a_copy_of_what_it_changes():
    steps = plan_for((NO_CHECKPOINT,), NODE, force=False)
    assert [step.action for step in steps] == [
        *("save-wal", "keep-copy", "delta", "forget-score", "clean-up", "start-cluster", "drop-old")
    ]
    assert "restore the data from the archive's last backup (discards at least 256 bytes" in steps[2].text


def test_one_that_gets_on_without_streaming_is_not_given_up():
    watch = StreamingWatch(("k",))
    for second in range(60):
        watch.is_decided(second, NodeSeen(NODE, {"k": ServerSeen(in_recovery=True, position=f"0/{second}")}))
    assert (watch.waiting, watch.hopeless) == (["k"], [])
    for second in range(60, 81):
        watch.is_decided(second, NodeSeen(NODE, {"k": ServerSeen(in_recovery=True, position="0/59")}))
    assert watch.hopeless == ["k"]


@pytest.mark.parametrize("failed", [[], ["k"]])
def test_a_server_that_does_not_answer_is_given_up_only_after_a_failure(failed: list[str]):
    watch = StreamingWatch(("k",))
    for second in (0, 60):
        assert watch.is_decided(second, NodeSeen(NODE, {"k": ServerSeen()}, failed=failed)) == bool(failed)
