"""Which WAL of a former primary is saved before a restore discards it."""

import pytest

from tests import clock
from tests.postgres.recording import FAILS, RecordingNode, Reply
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres.discarded_wal import DiscardedWal, find_discarded, save_wal

PATHS = InstancePaths(17, "shop")
WAL = DiscardedWal("shop", "", 1, "0/3000100", 16 << 20)
CONTROL = """Database cluster state: {}
Latest checkpoint location: {}
Latest checkpoint's TimeLineID: {}
Minimum recovery ending location: 0/0
Min recovery ending loc's timeline: 0
"""
SEGMENTS = [f"00000001{number:016X}" for number in (3, 4)]


@pytest.mark.parametrize(
    ("control", "found"),
    [
        (CONTROL.format("in production", "0/3000028", 1), WAL),
        (CONTROL.format("shut down", "0/3000128", 1), WAL),
        (CONTROL.format("shut down", "0/3000028", 1), None),
        (CONTROL.format("in production", "0/3000128", 2), None),
        (CONTROL.format("shut down", "0/3000028", 3), DiscardedWal("shop", "", 3, "0/0", 16 << 20)),
        ("", None),
    ],
)
def test_a_copy_may_have_wal_beyond_the_promotion_of_its_successor(control: Reply, found: DiscardedWal | None):
    primary = RecordingNode({"": "2\n1\t0/3000100\tno recovery target specified\n"})
    assert clock.run(find_discarded(RecordingNode({"": control}), PATHS, primary, 5432)) == found


def test_older_saved_wal_is_deleted_only_after_all_segments_are_saved():
    node = RecordingNode(
        {" wal /": "\n".join(SEGMENTS), " space /": "999 999 1048576 1 1", " save-wal ": ["", "", FAILS]}
    )
    clock.run(save_wal(node, PATHS, WAL))
    with raises_code(DeploymentError, "wal-not-saved"):
        clock.run(save_wal(node, PATHS, WAL))
    assert node.find_all(r"(?<=pg_wal/)\w{24}|prune|rmdir") == [*SEGMENTS, "prune", SEGMENTS[0], "rmdir"]


@pytest.mark.parametrize(
    ("answers", "code"),
    [
        ({" wal /": "\n".join(SEGMENTS), " space /": "40 999 1048576 1 1"}, "wal-not-saved"),
        ({"": FAILS}, "state-unknown"),
    ],
    ids=["no reserve", "no listing"],
)
def test_nothing_is_copied_unless_all_segments_are_known_to_fit(answers: dict[str, Reply], code: str):
    node = RecordingNode(answers)
    with raises_code(DeploymentError, code):
        clock.run(save_wal(node, PATHS, WAL))
    assert not node.find_all(" save-wal |prune")


def test_a_failed_inspection_does_not_pass_for_nothing_to_save():
    with raises_code(DeploymentError, "state-unknown"):
        clock.run(find_discarded(RecordingNode({"": FAILS}), PATHS, RecordingNode(), 5432))
