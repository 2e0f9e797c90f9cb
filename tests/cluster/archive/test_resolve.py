"""Which LSN a target stands for, and what is refused. The archive is a table; tests/random reads real WAL."""

import ast
import json
import re
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from tests import clock
from tests.cluster.archive.recoveries import ARCHIVE
from tests.cluster.archive.test_acts import BROKEN, INFO, PATHS, says
from tests.fake_machines import Answer, FakeProvider, Step
from tests.postgres.recording import RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.runner import Completed
from tuchanka.node.archive import resolve
from tuchanka.node.archive.commits import Request, parse_commit, split_commits
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment, segment_name

BACKUP_END = 1795806653
LINE = "rmgr: Transaction len (rec/tot):     34/    34, tx:  {:9}, lsn: 0/{:08X}, prev 0/00000010, desc: {} UTC"


def make_time(second: float) -> datetime:
    return datetime.fromtimestamp(BACKUP_END + second, UTC)


def at(second: float) -> Target:
    return Target("time", at=make_time(second))


@dataclass
class Archive:
    """``files`` maps (timeline, number) to the seconds after the backup at which its transactions have committed.

    A transaction's number is its second. The backup has the segments 3 and 4 of timeline 1.
    A ``damaged`` segment can't be fetched, a ``broken`` one ends with a bad record, and a ``lost`` one is gone.
    """

    files: dict[tuple[int, int], list[int]]
    histories: dict[int, str] = field(default_factory=dict)
    damaged: set[int] = field(default_factory=set)
    complaint: str = "its checksum is wrong"
    lost: Collection[int] = ()
    broken: Collection[int] = ()
    away: range = range(0)
    read: set[int] = field(default_factory=set)
    calls: int = 0
    notes: list[str] = field(default_factory=list)

    def answer(self, step: Step) -> Answer | None:
        if step.what.startswith("ls "):
            return None
        self.calls += 1
        if self.calls in self.away:
            return BROKEN
        if "print_result(" in step.stdin:
            text = ast.literal_eval(step.stdin.rpartition("print_result(")[2].strip()[:-1])
            return says(json.dumps(self.search(Request(**json.loads(text)))))
        if found := re.search(r"repo-get .*/(\w{8})\.history", step.what):
            return says(self.histories[int(found[1], 16)])
        if "repo-ls" in step.what:
            return says(json.dumps(self.list_names(step.what)))
        return says(INFO) if step.what.endswith(" info") else None

    def list_names(self, command: str) -> dict[str, dict[str, int]]:
        if "history" in command:
            return {f"{timeline:08X}.history": {} for timeline in self.histories}
        names = {
            f"{segment_name(Segment(*file))}-aa.zst": {"time": BACKUP_END + max(seconds, default=0)}
            for file, seconds in ({(1, 3): [], (1, 4): []} | self.files).items()
            if file[1] not in self.lost
        }
        if found := re.search(r"--filter=\^(\w{8})", command):
            return {name[:16]: {} for name in names if name.startswith(found[1])}
        return {name: entry for name, entry in names.items() if name.startswith(command[-16:])}

    def search(self, request: Request) -> dict[str, object]:
        lines, number = [], request.first
        for name, _ in request.files:
            if number in self.damaged:
                break
            self.read.add(number)
            for place, second in enumerate(self.files.get((int(name[:8], 16), number), []), 1):
                if (position := number * SEGMENT_BYTES + 0x100 * place) < request.end:
                    lines.append(LINE.format(second, position, f"COMMIT {make_time(second):%F %T.%f}"))
            number += 1
        failure = self.complaint if number < request.first + len(request.files) else ""
        found = split_commits(lines, request.time, request.position)
        damage = "invalid record" if number - 1 in self.broken and not found["discarded"] else ""
        return {
            **found,
            "damage": damage,
            "failure": failure,
            "unread": number,
            "resume": max(number - 1, request.first),
        }

    def resolve(self, target: Target) -> RecoveryPoint:
        node = FakeProvider(self.answer).machine("a")
        clock.run(node.power_on())
        return clock.run(resolve.resolve_target(node, PATHS, target, self.notes.append))

    def find_commits(self, target: Target) -> tuple[int | None, ...]:
        point = self.resolve(target)
        return *(commit and commit.transaction for commit in (point.kept, point.discarded)), point.timeline


@pytest.fixture(autouse=True)
def later(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(resolve.time, "time", lambda: 2e9)


def test_a_time_is_resolved_to_the_last_commit_before_it():
    archive = Archive({(1, 5): [10, 20], (1, 6): [], (1, 7): [30]})
    assert archive.find_commits(at(25)) == (20, 30, 1)
    assert archive.find_commits(at(20)) == (20, 30, 1)
    assert archive.resolve(at(25)).segments == (Segment(1, 3), Segment(1, 4), Segment(1, 5))
    assert archive.resolve(at(5)).is_end_of_backup
    assert archive.find_commits(LATEST) == (30, None, 1)


def test_an_lsn_keeps_the_commit_that_begins_there_and_needs_no_later_commit():
    archive = Archive({(1, 5): [10, 20]})
    assert archive.find_commits(Target("lsn", position="0/5000100")) == (10, 20, 1)
    assert archive.find_commits(Target("lsn", position="0/6000000")) == (20, None, 1)
    with raises_code(InputError, "target-after-archive", "0/6000028 is after the end"):
        archive.resolve(Target("lsn", position="0/6000028"))


def test_a_time_without_a_later_commit_is_not_known_to_be_complete():
    with raises_code(
        InputError, "target-after-archive", r"last commit is at \S+ 19:11:03.000000 UTC; pass '--latest'"
    ):
        Archive({(1, 5): [10]}).resolve(at(11))


def test_a_gap_matters_only_before_the_target():
    archive = Archive({(1, 5): [10, 20], (1, 7): [30]})
    assert archive.find_commits(at(15)) == (10, 20, 1)
    assert archive.find_commits(Target("lsn", position="0/6000000")) == (20, None, 1)
    for target in (at(25), at(1000), LATEST, Target("lsn", position="0/7000100")):
        with raises_code(DeploymentError, "archive-gap", "lacks 000000010000000000000006.*'--lsn 0/6000000'"):
            archive.resolve(target)


def test_a_damaged_segment_matters_only_before_the_target_and_is_never_the_end():
    archive = Archive({(1, 5): [10, 20], (1, 6): [30]}, damaged={6})
    assert archive.find_commits(at(15)) == (10, 20, 1)
    assert archive.find_commits(Target("lsn", position="0/5000300")) == (20, None, 1)
    for target in (at(25), LATEST):
        with raises_code(DeploymentError, "archive-unreadable", "000000010000000000000006: its checksum is wrong"):
            archive.resolve(target)


def test_a_fetch_that_fails_without_a_word_has_failed():
    with raises_code(DeploymentError, "archive-unreadable", "000000010000000000000005"):
        Archive({(1, 5): [10, 20]}, damaged={5}, complaint="").resolve(at(15))


@pytest.mark.parametrize("first", [1, 2, 3, 5, 6, 7])
def test_an_outage_is_waited_out_but_not_without_end(first: int):
    files = {(1, 5): [10, 20]}
    assert Archive(files, away=range(first, first + 20)).find_commits(LATEST) == (20, None, 1)
    with raises_code(DeploymentError, "archive-unreadable", "unable to open"):
        Archive(files, away=range(first, 10**6)).resolve(LATEST)


def test_the_search_reads_only_the_wal_near_the_target():
    archive = Archive({(1, number): [60 * number] for number in range(5, 250)})
    assert archive.find_commits(at(60 * 200 + 1)) == (60 * 200, 60 * 201, 1)
    assert archive.read <= set(range(190, 210))


def test_the_search_goes_back_through_a_long_transaction():
    archive = Archive({(1, 5): [10], **{(1, number): [] for number in range(6, 60)}, (1, 60): [9000]})
    assert archive.find_commits(at(8000)) == (10, 9000, 1)


def test_commits_that_a_failover_has_lost_stay_lost():
    failover = {2: "1\t0/5000180\tno recovery target specified\n"}
    archive = Archive({(1, 5): [10, 20], (1, 6): [25], (2, 5): [10, 40]}, failover)
    assert archive.find_commits(at(30)) == (10, 40, 2)
    assert archive.find_commits(Target("latest", timeline=1)) == (25, None, 1)
    del archive.files[2, 5]
    assert archive.find_commits(LATEST) == (10, None, 1)


def test_an_unconfirmed_timeline_is_followed_unless_its_parent_went_on_after_it():
    history = {2: "1\t0/5000180\tno recovery target specified\n"}
    archive = Archive({(1, 5): [10, 20], (1, 6): [50], (2, 5): [10, 40]}, history)
    assert (archive.find_commits(LATEST), archive.resolve(LATEST).newest_timeline) == ((50, None, 1), 2)
    del archive.files[2, 5]
    assert "pass --timeline 1" in archive.resolve(LATEST).describe()


def test_a_time_is_that_of_the_timeline_that_the_instance_was_on():
    """At 45 the instance was recovered to 10 (timeline 2), and at 75 to 50 (timeline 3)."""
    first = "1\t0/5000128\tafter LSN 0/5000100\n\n"
    histories = {2: first, 3: f"{first}2\t0/5000228\tafter LSN 0/5000200\n"}
    archive = Archive({(1, 5): [10, 20, 40], (2, 5): [10, 50, 60, 70], (3, 5): [10, 50, 80, 90]}, histories)
    found = [archive.find_commits(at(second))[:2] for second in (5, 15, 30, 55, 65, 85)]
    assert found == [(None, 10), (10, 20), (20, 40), (50, 60), (60, 70), (80, 90)]
    assert archive.resolve(at(30)).newest_timeline == 3
    with raises_code(InputError, "target-after-archive", "'--latest --timeline 1'"):
        archive.resolve(at(42))


@pytest.mark.parametrize(
    ("description", "kind", "transaction"),
    [
        (
            "COMMIT {} UTC; inval msgs: catcache 21; origin: node 1, lsn 0/1, at 2001-01-01 00:00:00.000000",
            "COMMIT",
            7,
        ),
        ("PREPARE gid a: b: {}", "PREPARE", 7),
        ("COMMIT_PREPARED 733: {}", "COMMIT_PREPARED", 733),
        ("ABORT_PREPARED 733: {}", "ABORT_PREPARED", 733),
    ],
)
def test_each_step_of_a_two_phase_commit_counts_as_a_commit(description: str, kind: str, transaction: int):
    time = "2026-11-27 14:05:09.250000"
    commit = parse_commit(LINE.format(7, 0x3000060, description.format(time)))
    assert commit == {"kind": kind, "transaction": transaction, "begin": 0x3000060, "length": 34, "time": time}
    assert parse_commit(LINE.format(7, 0x3000060, f"ABORT {time}")) is None


def test_a_bad_record_is_not_the_end_of_the_archive():
    with raises_code(DeploymentError, "archive-unreadable", "invalid record"):
        Archive({(1, 5): [10]}, broken={5}).resolve(LATEST)


@pytest.mark.parametrize("lost", [{4}, {3, 4}])
def test_a_backup_without_its_wal_is_of_no_use(lost: set[int]):
    with raises_code(DeploymentError, "archive-gap", "lacks 000000010000000000000004.*a target before the backup"):
        Archive({}, lost=lost).resolve(LATEST)


def test_a_new_timeline_without_its_first_segment_has_a_gap():
    archive = Archive({(1, 5): [10, 20], (2, 6): [40]}, {2: "1\t0/5000180\tno recovery target specified\n"})
    with raises_code(DeploymentError, "archive-gap", "lacks 000000020000000000000005.*'--lsn 0/5000180'"):
        archive.resolve(LATEST)


def test_a_target_outside_the_archive_is_refused():
    with raises_code(InputError, "target-before-backup"):
        Archive({}).resolve(at(-5))
    with raises_code(InputError, "target-after-archive", "end of the archive; pass"):
        Archive({}).resolve(at(5))


def test_a_backup_that_has_a_later_commit_gives_way_to_the_backup_before():
    assert Archive({(1, 2): [], (1, 3): [10]}).resolve(at(5)).backup.kind == "full"


def test_the_end_of_a_backup_is_reached_on_the_backups_timeline():
    archive = Archive({(2, 4): [10]}, {2: "1\t0/4000080\tno recovery target specified\n"})
    assert archive.resolve(at(5)).segments == (Segment(1, 3), Segment(1, 4))


def test_an_abandoned_timeline_is_used_only_for_a_time_that_a_recovery_has_cut_out():
    archive = Archive({(1, 5): [10, 20, 40], (2, 5): [10, 20]}, {2: "1\t0/5000228\tafter LSN 0/5000200\n"})
    assert [archive.find_commits(target) for target in (LATEST, at(15))] == [(20, None, 2), (10, 20, 2)]


def test_the_search_for_an_lsn_begins_at_its_segment_and_says_so():
    archive = Archive({(1, number): [number] for number in range(5, 250)})
    assert archive.find_commits(Target("lsn", position="0/64000100")) == (100, 101, 1)
    assert (archive.notes, archive.calls < 20) == (["reading the WAL from 000000010000000000000064"], True)


@pytest.mark.parametrize(("output", "why"), [("", "status 137"), ("Traceback\nMemoryError\n", "MemoryError")])
def test_a_search_that_is_killed_says_so(output: str, why: str):
    files = json.dumps(Archive({}).list_names("0000000100000000"))
    node = RecordingNode({"print_result": Completed(137, "", output), "/0000000100000000$": files}, ARCHIVE)
    with pytest.raises(DeploymentError, match=f"can't be searched: {why}"):
        clock.run(resolve.resolve_target(node, PATHS, LATEST))
