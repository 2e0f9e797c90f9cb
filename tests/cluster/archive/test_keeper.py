"""The keeper: what it does follows from what is there. Its commands are answered by the test."""

import asyncio
import io
import json
import re
import sys
import time
from dataclasses import asdict, replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.fake_machines import FakeProvider, Step
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.archive import contents, keeper, pgbackrest
from tuchanka.node.archive.contents import find_last_contiguous, list_expected_segments, list_missing_segments
from tuchanka.node.archive.keeper import find_due_backup
from tuchanka.node.archive.outcomes import Outcome
from tuchanka.node.archive.owner import IDENTIFIER, PRIMARY_HISTORY
from tuchanka.node.archive.paths import KeptInstance, keeper_json
from tuchanka.node.archive.pgbackrest import NOTHING, Backup, Info, Unavailable
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment
from tuchanka.node.timers import MISUSED, read_entry

DAY, HOUR = 86400, 3600
FULL = Backup("F1", "full", 900, 1000, "000000010000000000000002", "000000010000000000000002", "", "", 1, 1, False)
DIFF = replace(FULL, label="D1", kind="diff", begun=1000 + 5 * HOUR, ended=1000 + 6 * HOUR)
BACKED_UP = replace(NOTHING, exists=True, backups=(FULL,))


def kind(info: Info, now: float, gap: str = "") -> str | None:
    found = find_due_backup(info, now, full_s=DAY, differential_s=6 * HOUR, gap=gap)
    return found.kind if found else None


def test_the_first_backup_is_a_full_one():
    assert kind(replace(BACKED_UP, backups=()), 0) == "full"
    assert kind(NOTHING, 0) == "full"


def test_backups_become_due():
    assert kind(BACKED_UP, 1000) is None
    assert kind(BACKED_UP, 1000 + 6 * HOUR) == "diff"
    both = replace(BACKED_UP, backups=(FULL, DIFF))
    assert kind(both, 1000 + 7 * HOUR) is None
    assert kind(both, 1000 + 12 * HOUR) == "diff"
    assert kind(both, 1000 + DAY) == "full"


def test_a_gap_makes_one_due_at_once():
    found = find_due_backup(BACKED_UP, 1001, full_s=DAY, differential_s=6 * HOUR, gap="000000010000000000000009")
    assert found is not None
    assert found.kind == "diff"
    assert "lacks 000000010000000000000009" in found.why


def test_a_clock_that_went_back_is_no_reason_for_a_backup():
    with pytest.raises(DeploymentError, match="is 500 s behind"):
        kind(BACKED_UP, 500)
    assert kind(BACKED_UP, 990) is None


def test_log_across_timelines():
    wanted = list_expected_segments(Segment(1, 2), Segment(3, 8), {1: "0/4000100", 2: "0/6000000"}, SEGMENT_BYTES)
    assert wanted == (Segment(1, 2), Segment(1, 3), Segment(2, 4), Segment(2, 5), Segment(3, 6), Segment(3, 7))


@given(st.integers(0, 40), st.integers(0, 40), st.sets(st.integers(0, 40)), st.sets(st.integers(0, 40)))
def test_what_is_missing_is_neither_archived_nor_waiting(first: int, length: int, there: set[int], ready: set[int]):
    wanted = list_expected_segments(Segment(1, first), Segment(1, first + length), {}, SEGMENT_BYTES)
    archived, waiting = [{Segment(1, number) for number in numbers} for numbers in (there, ready)]
    lost = list_missing_segments(wanted, archived, waiting)
    assert {one.number for one in lost} == set(range(first, first + length)) - there - ready
    whole = find_last_contiguous(wanted, archived)
    if whole is None:
        assert not wanted or wanted[0] not in archived
    else:
        assert {one for one in wanted if one.number <= whole.number} <= archived
        assert whole == wanted[-1] or Segment(1, whole.number + 1) not in archived


KEPT = KeptInstance("k", 17, 5432, full_s=86400, differential_s=21600)
INFO = json.loads(Path(__file__).with_name("info.json").read_text(encoding="utf-8"))
FULL_BACKUP, DIFF_BACKUP = (f"--no-expire-auto --type={kind} backup" for kind in ("full", "diff"))
NAMES = [f"00000001{number:016X}" for number in range(3, 8)]


class Node:
    """A primary that writes to 000000010000000000000007, and an archive."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.wal = folder / "data" / "pg_wal"
        self.wal.mkdir(parents=True)
        self.sockets = folder / "run"
        self.sockets.mkdir()
        self.archived = set(NAMES[:4])
        self.histories: set[str] = set()
        self.current = NAMES[4]
        self.waiting: list[str] = []
        self.info = json.loads(json.dumps(INFO))
        self.identifier = str(INFO[0]["db"][0]["system-id"])
        self.asked: list[str] = []
        self.choice = self.missing_permit = ""
        # The newest backup is of now, so that none is due by its age.
        for backup in self.info[0]["backup"]:
            backup["timestamp"] = {"start": int(time.time()) - 2, "stop": int(time.time()) - 1}
        monkeypatch.setattr(keeper, "SOCKETS", str(self.sockets))
        monkeypatch.setattr(InstancePaths, "data", property(lambda _: str(folder / "data")))
        self.machine = FakeProvider(lambda step: Completed(0, self.answer(step), "")).machine("")
        asyncio.run(self.machine.power_on())

    def answer(self, step: Step) -> str:
        if pgbackrest.CHOICE in step.what and "repo-ls" not in step.what:
            self.histories.add(pgbackrest.CHOICE)
            self.choice = step.stdin or self.choice
            return self.choice
        if step.stdin == PRIMARY_HISTORY:
            return "|"
        if " histories " in step.what:
            return "\n".join(file.name for file in self.wal.glob("*.history"))
        return self.missing_permit if "--permit" in step.what else self._answer_others(step)

    def _answer_others(self, step: Step) -> str:
        words = step.what.split()
        if words[-1] == "info":
            return json.dumps(self.info)
        if "--filter=" in step.what:
            return json.dumps({key: {} for key in self.histories})
        if "repo-ls" in words:
            return json.dumps({f"{name}-abc.zst": {} for name in self.archived if name[:16] == words[-1][-16:]})
        if step.stdin == contents.WRITTEN:
            file = self.wal / f"{self.current[:8]}.history"
            found = {"current": self.current, "segment": 1 << 24, "waiting": self.waiting, "failing": False}
            found |= {"history": file.read_text() if file.exists() else "", "archived": "", "age": None}
            return json.dumps(found)
        if (
            "pgbackrest-probe" in step.what
            or " repair " in step.what
            or words[0] in {"ls", "sed"}
            or step.stdin == IDENTIFIER
        ):
            return "14" if "retention" in step.what else self.identifier if step.stdin else ""
        self.asked.append(step.stdin or step.what.partition("--stanza=k ")[2])
        if words[-2:-1] == ["archive-push"]:
            self.archived.add(Path(words[-1]).name)
        return ""

    def keep(self) -> list[str]:
        self.asked.clear()
        asyncio.run(keeper.maintain_archive(self.machine, KEPT))
        return self.asked


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(tmp_path, monkeypatch)


def test_a_whole_archive_is_left_alone(node: Node):
    assert node.keep() == []


def test_it_begins_an_archive_and_makes_the_first_backup(node: Node):
    node.info = []
    assert node.keep() == ["stanza-create", pgbackrest.BEFORE, FULL_BACKUP]


def test_after_an_upgrade_the_archive_takes_the_new_versions_log_and_gets_a_full_backup(node: Node):
    node.info[0]["db"][0]["version"] = "15"
    answer = node.answer

    def upgraded(step: Step) -> str:
        if step.what.endswith("stanza-upgrade"):
            node.info[0]["db"].append({"id": 2, "repo-key": 1, "system-id": 2, "version": "17"})
            node.info[0]["archive"].append(
                {"database": {"id": 2, "repo-key": 1}, "id": "17-2", "max": None, "min": None}
            )
        return answer(step)

    node.answer = upgraded  # type: ignore[method-assign]
    assert node.keep() == ["stanza-upgrade", pgbackrest.BEFORE, FULL_BACKUP]


def test_the_archive_of_another_database_cluster_is_left_alone(node: Node):
    node.identifier, node.archived = "1", set()
    with raises_code(DeploymentError, "no-own-archive", "tuchanka archive begin k"):
        node.keep()
    assert (node.asked, "nothing is archived" in (node.sockets / "k.archive-window").read_text()) == ([], True)


def test_an_archive_that_refuses_the_expiry_still_gets_its_backup(node: Node):
    node.info[0]["backup"][0]["timestamp"]["stop"] -= 15 * DAY
    answer, refusal = node.answer, Completed(104, "ERROR: [104]: <Code>AccessDenied</Code>", "")
    node.machine.provider.script = lambda step: (
        refusal if step.what.endswith(" expire") else Completed(0, answer(step), "")
    )
    with raises_code(DeploymentError, "expiry-failed", "AccessDenied"):
        node.keep()
    assert node.asked == [pgbackrest.BEFORE, FULL_BACKUP]


def test_what_an_old_primary_had_not_pushed_is_pushed(node: Node):
    node.archived -= {NAMES[1], NAMES[2]}
    for name in NAMES:
        (node.wal / name).touch()
    assert node.keep() == [f"archive-push {node.wal}/{name}" for name in NAMES[1:3]]
    assert node.keep() == []


@pytest.mark.parametrize("is_local", [True, False])
def test_wal_before_the_last_backup_is_pushed_if_possible_and_needs_no_new_backup(node: Node, is_local: bool):
    node.current, node.histories = "000000020000000000000007", {"00000002.history"}
    (node.wal / "00000002.history").write_text("1\t0/7000000\tx\n")
    node.info[0]["backup"][-1]["archive"] = {"start": node.current, "stop": node.current}
    node.archived -= {NAMES[2]}
    expired = "000000010000000000000001"
    for name in (expired, NAMES[1], *NAMES[2:3] * is_local):
        (node.wal / name).touch()
    assert node.keep() == [f"archive-push {node.wal}/{NAMES[2]}"] * is_local


def test_what_waits_for_the_archiver_is_its(node: Node):
    node.archived -= {NAMES[3]}
    (node.wal / NAMES[3]).touch()
    node.waiting = [NAMES[3]]
    assert node.keep() == []


def test_a_gap_that_nobody_can_close_asks_for_a_backup(node: Node):
    node.archived -= {NAMES[1]}
    assert node.keep() == [pgbackrest.BEFORE, DIFF_BACKUP]


def test_a_timeline_that_was_given_up_asks_for_a_backup(node: Node):
    """The newest backup ends at 0/4000050, and the instance was set back to before that."""
    node.current = NAMES[0].replace("00000001", "00000002", 1)
    (node.wal / "00000002.history").write_text("1\t0/3000060\tbefore 2026-11-27 19:10:52.5+00\n")
    node.histories = {"00000002.history"}
    answer, window, said = node.answer, node.sockets / "k.archive-window", list[str]()

    def backed_up(step: Step) -> str:
        said.extend([window.read_text()] if " backup" in step.what else [])
        return answer(step)

    node.answer = backed_up  # type: ignore[method-assign]
    assert node.keep() == [pgbackrest.BEFORE, DIFF_BACKUP]
    # What `status` says until then.
    assert "on an abandoned timeline: a restore begins with 20261127-191051F until the next backup" in said[0]
    assert not window.exists()


def test_a_history_that_is_missing_is_pushed(node: Node):
    node.current = NAMES[4].replace("00000001", "00000003", 1)
    (node.wal / "00000002.history").write_text("1\t0/7000000\tx\n")
    (node.wal / "00000003.history").write_text("1\t0/7000000\tx\n2\t0/7000000\tx\n")
    node.histories = {"00000003.history"}
    assert node.keep() == [f"archive-push {node.wal}/00000002.history"]
    node.histories.add("00000002.history")
    assert (node.keep(), node.choice) == ([], "chosen 3\n")


def test_a_server_without_the_permit_writes_nothing(node: Node):
    node.info, node.missing_permit = [], "the cluster has not promoted this copy"
    assert node.keep() == []


def test_a_timeline_above_the_primary_is_recorded_as_foreign(node: Node):
    node.histories = {"00000002.history"}
    assert (node.keep(), node.choice) == ([], "chosen 1\nforeign 2\n")


def test_a_former_primary_reports_its_successor_and_leaves_the_record(node: Node):
    node.histories, node.choice = {"00000002.history", pgbackrest.CHOICE}, "chosen 2\n"
    assert (node.keep(), node.choice) == ([], "chosen 2\n")
    assert "timeline 2" in (node.sockets / "k.archive-window").read_text()


def test_what_failed_while_the_store_was_away_is_tried_at_once(node: Node):
    (node.sockets / "k.push-failed").write_text("1\n")
    assert node.keep() == ["SELECT pg_reload_conf();"]
    assert node.keep() == []


def test_a_clock_that_went_back_is_one_line(node: Node):
    for backup in node.info[0]["backup"]:
        backup["timestamp"]["stop"] = int(time.time()) + 7200
    with pytest.raises(
        DeploymentError, match=r"^the clock is \d+ s behind the newest backup: correct the node's clock$"
    ):
        node.keep()


def test_a_store_that_is_away_is_one_line(node: Node):
    node.info = [{"repo": [{"status": {"message": "[X] unable to connect"}}], "status": {"code": 99}}]
    with pytest.raises(Unavailable, match=r"^unable to connect$"):
        node.keep()


def test_a_backup_that_fails_says_why(node: Node):
    node.archived -= {NAMES[1]}
    failure = CommandFailed("", "pgbackrest", 25, "2026 P00  ERROR: [025]: unable to open\n")
    answer = node.answer
    node.machine.provider.script = lambda step: (
        failure if step.what.endswith(" backup") else Completed(0, answer(step), "")
    )
    with raises_code(DeploymentError, "backup-failed", r"'pgbackrest backup'.*unable to open$"):
        node.keep()


def test_a_primary_without_its_history_is_one_line(node: Node):
    node.current = NAMES[4].replace("00000001", "00000003", 1)
    with pytest.raises(
        DeploymentError, match="the timeline history file for 000000030000000000000007 is not in pg_wal"
    ):
        node.keep()


@pytest.mark.parametrize(
    ("server", "status", "said"),
    [
        (2, 0, "k: PostgreSQL does not accept connections now\n"),
        (3, 1, "k: 'psql' ended with status 3: FATAL: it is wrong\n"),
    ],
)
def test_a_server_that_starts_is_no_problem_of_the_archive(
    node: Node, capsys: pytest.CaptureFixture[str], server: int, status: int, said: str
):
    answer, failure = node.answer, CommandFailed("", "psql", server, "FATAL: it is wrong\n")
    node.machine.provider.script = lambda step: failure if "psql" in step.what else Completed(0, answer(step), "")
    assert keeper.run(node.machine, KEPT) == status
    assert capsys.readouterr().err == said


def test_its_settings_are_read_as_they_were_written(tmp_path: Path):
    (file := tmp_path / "settings").write_text(keeper_json([KEPT]))
    assert read_entry(str(file), "k", KeptInstance) == KEPT


def test_a_failure_stays_published_until_a_run_succeeds(node: Node):
    failed, whole = node.sockets / "k.archive-failed", node.info
    node.info = [{}]
    assert (keeper.run(node.machine, KEPT), failed.exists()) == (1, True)
    node.info = whole
    assert (keeper.run(node.machine, KEPT), failed.exists()) == (0, False)


def test_the_first_failure_is_the_one_that_stays_published(node: Node):
    for message in ("first", "second"):
        node.info = [{"repo": [{"status": {"message": message}}], "status": {"code": 99}}]
        keeper.run(node.machine, KEPT)
    assert (node.sockets / "k.archive-failed").read_text().endswith("first\n")


@pytest.mark.parametrize(("arguments", "status"), [(["k"], 0), ([], MISUSED)])
def test_the_program_takes_one_instance(
    node: Node, monkeypatch: pytest.MonkeyPatch, arguments: list[str], status: int
):
    monkeypatch.setattr(sys, "argv", ["archive-keeper", *arguments])
    monkeypatch.setattr(keeper, "ThisMachine", lambda _: node.machine)
    monkeypatch.setattr(keeper, "read_entry", lambda *_: KEPT)
    assert keeper.main() == status


def test_the_journal_gets_each_change_at_once(node: Node, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(journal := io.BytesIO()))
    node.archived -= {NAMES[1]}
    (node.wal / NAMES[1]).touch()
    node.info[0]["db"][0]["version"] = "15"
    node.keep()
    node.info = []
    node.keep()
    facts = re.findall(r"PostgreSQL 17|lacked \w+|began|full backup is due", journal.getvalue().decode())
    assert facts == ["PostgreSQL 17", f"lacked {NAMES[1]}", "began", "full backup is due"]


@pytest.mark.parametrize(("age_s", "words"), [(600, "10 min old"), (5400, "1 h 30 min old")])
def test_a_due_backup_says_how_old_the_last_one_is(age_s: int, words: str):
    assert words in str(find_due_backup(BACKED_UP, FULL.ended + age_s, full_s=DAY, differential_s=60))


def test_a_backup_with_damaged_pages_is_published(node: Node):
    node.info[0]["backup"][0]["error"] = True
    node.keep()
    assert (node.sockets / "k.archive-faulty").read_text() == "20261127-191051F\n"


@pytest.mark.parametrize(("obstacle", "runs"), [("", 1), (pgbackrest.LOCKED, 2), ("doubt", 0)])
def test_an_expiry_runs_until_it_has_succeeded_unless_a_check_doubts_the_backup(
    node: Node, capsys: pytest.CaptureFixture[str], obstacle: str, runs: int
):
    node.info[0]["backup"][0]["timestamp"]["stop"] -= 15 * DAY
    outcome = json.dumps(asdict(Outcome(now := time.time(), began=now, doubts_newest=obstacle == "doubt")))
    replies = {" expire": obstacle, " checks/k": '{"verify":{}}', " checks/k/verify": outcome}
    node.machine.provider.script = lambda step: Completed(
        0, next((text for end, text in replies.items() if step.what.endswith(end)), node.answer(step)), ""
    )
    assert [*node.keep(), *node.keep()].count("expire") == runs
    assert ("have expired" in capsys.readouterr().out) == (runs == 1)


def test_a_run_pushes_all_that_is_at_hand_and_then_releases_the_slots(node: Node):
    node.archived -= {NAMES[0], NAMES[1]}
    for name in NAMES:
        (node.wal / name).touch()
    assert [[*node.keep()], node.keep()] == [[f"archive-push {node.wal}/{name}" for name in NAMES[:2]], []]
    assert int(Path(keeper.SOCKETS, "k.archive-timeline").read_text()) == int(NAMES[-1][:8], 16)


def test_what_was_complete_is_checked_again_only_after_the_next_backup(node: Node):
    node.keep()
    node.archived -= {NAMES[1]}
    assert node.keep() == []
    node.info[0]["backup"][-1]["label"] = "next"
    assert node.keep() == [pgbackrest.BEFORE, DIFF_BACKUP]


def test_the_data_is_in_the_usual_directory_unless_the_topology_names_one():
    directories = [replace(KEPT, data_directory=named).paths.data for named in ("", "/data")]
    assert directories == [InstancePaths(17, "k").data, "/data"]


def read_rest_s(node: Node) -> int:
    node.keep()
    began, ends = map(int, (node.sockets / "k.archive-rest").read_text().split())
    return ends - began


@pytest.mark.parametrize(("due_in_s", "rest_s"), [(5000, 900), (800, 240), (50, 0), (-5, 0)])
def test_the_rest_ends_before_a_backup_is_due(node: Node, due_in_s: int, rest_s: int):
    ended = int(time.time()) + due_in_s - KEPT.differential_s
    for backup in node.info[0]["backup"]:
        backup["timestamp"] = {"start": ended - 1, "stop": ended}
    assert read_rest_s(node) == rest_s


def test_the_keeper_rests_only_when_it_has_seen_a_complete_archive(node: Node):
    node.archived.remove(NAMES[3])
    (node.wal / NAMES[3]).touch()
    assert [read_rest_s(node), read_rest_s(node)] == [0, 900]
