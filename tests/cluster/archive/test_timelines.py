"""The record of chosen timelines, the permit, and what a cold start prepares."""

import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import clock
from tests.cluster.archive.recoveries import ARCHIVE, REFUSED
from tests.postgres.recording import RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.instance_paths import ARCHIVE_PERMIT, STANDBY_MARK
from tuchanka.base.runner import Completed
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.permit import explain_missing_permit
from tuchanka.node.archive.restore import HAS_OLD, SET_ASIDE
from tuchanka.node.archive.timelines import Choice, Timelines, parse_choice, publish_timeline
from tuchanka.node.guard.node import permit_archiving, suspend_archiving
from tuchanka.node.postgres.data_files import SCRIPT
from tuchanka.node.restore.own_timeline import PREPARE, UNSEEN, KnownTimelines, ask_archive

NUMBERS = st.frozensets(st.integers(2, 9))


@given(NUMBERS, NUMBERS, NUMBERS, st.integers(0, 9))
def test_the_primary_is_followed_unless_it_has_a_chosen_successor(
    archived: frozenset[int], foreign: frozenset[int], lineage: frozenset[int], chosen: int
):
    *earlier, current = sorted({1, *lineage})
    histories, before = archived | lineage | {1}, Choice(chosen, foreign)
    after = Timelines(histories, max(histories), before).choose(Lineage(current, dict.fromkeys(earlier, "0/1")))
    own = Timelines(histories, max(histories), after).own
    assert after == before if current < chosen else (max(own), lineage - own) == (current, set())
    assert parse_choice(str(after)) == after


def test_no_command_archives_a_timeline_without_the_permit():
    node = RecordingNode({"--permit": "it is a stray"}, ARCHIVE)
    with raises_code(DeploymentError, "no-archive-permit", "it is a stray"):
        clock.run(publish_timeline(node, "shop", "/data", Lineage(2)))
    assert node.find_all("archive-push") == []


def test_a_program_that_fails_gives_no_permit():
    with pytest.raises(CommandFailed):
        clock.run(explain_missing_permit(RecordingNode({"--permit": Completed(137, "", "")}), "shop", "/data"))


def test_the_guard_permits_the_newest_timeline(tmp_path: Path):
    (tmp_path / "pg_wal").mkdir()
    for name in ("000000010000000000000003", "0000000A0000000000000003", "0000000B.history"):
        (tmp_path / "pg_wal" / name).touch()
    suspend_archiving(str(tmp_path))
    assert (tmp_path / STANDBY_MARK).exists()
    permit_archiving(str(tmp_path))
    assert ((tmp_path / ARCHIVE_PERMIT).read_text(), (tmp_path / STANDBY_MARK).exists()) == ("10\n", False)


def test_a_lost_copy_may_have_taken_numbers_that_only_the_archive_knows():
    archive = RecordingNode({"repo-ls": '{"00000004.history":{}}'}, ARCHIVE)
    assert clock.run(ask_archive(archive, "shop", [0, 2])) == KnownTimelines(4, 4)
    assert clock.run(ask_archive(RecordingNode({"info": REFUSED}), "shop", [0, 2])) == KnownTimelines(2 + UNSEEN)


def test_a_cold_start_removes_only_later_timelines_and_never_frees_a_number(tmp_path: Path):
    kept = ["00000002.history", "000000020000000000000003"]
    (tmp_path / "pg_wal").mkdir()
    for name in (*kept, "0000000A.history", "0000000A0000000000000003"):
        (tmp_path / "pg_wal" / name).touch()
    for _ in range(2):
        subprocess.run(["sh", "-ec", PREPARE, "timeline", tmp_path, "2", "3"], check=True)
        assert (tmp_path / "tuchanka.taken-timeline").read_text() == "10\n"
    assert sorted(file.name for file in (tmp_path / "pg_wal").iterdir()) == kept


def test_a_copy_that_a_recovery_has_set_aside_is_found_and_never_dropped(tmp_path: Path):
    def handle(verb: str) -> tuple[int, bool]:
        done = subprocess.run(["sh", "-s", verb, data, "17", ""], input=SCRIPT.encode(), check=False)
        return done.returncode, bool(subprocess.check_output(["sh", "-c", HAS_OLD, data]))

    (data := tmp_path / "shop").mkdir()
    (data / "rows").touch()
    (data / SET_ASIDE).touch()
    data.rename(f"{data}.old")
    assert [*map(handle, ("drop-old", "put-back"))] == [(1, True), (0, False)]
    assert [file.name for file in data.iterdir()] == ["rows"]
    (data / SET_ASIDE).touch()  # as after a kill before the renaming
    assert [*map(handle, ("put-aside", "drop-old"))] == [(0, False), (0, False)]


@pytest.mark.parametrize(
    ("own", "archived", "contradicts"),
    [
        ({1: "0/5", 2: "0/9"}, {1: "0/5"}, False),
        ({1: "0/5", 2: "0/9"}, {1: "0/6"}, True),
        ({1: "0/4", 2: "0/4"}, {1: "0/5"}, False),
        ({2: "0/9"}, {1: "0/5"}, False),
    ],
    ids=["its child", "another fork", "a recovery to before the fork", "a history without its parent's lines"],
)
def test_a_lineage_contradicts_only_another_fork(own: dict, archived: dict, contradicts: bool):
    assert Lineage(3, own).contradicts(Lineage(2, archived)) == contradicts
