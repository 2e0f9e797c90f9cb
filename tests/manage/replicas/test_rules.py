"""What a replica may discard, how its server starts, and when it is behind."""

from dataclasses import replace

import pytest

from tuchanka.base.errors import RestoreRefused
from tuchanka.node.archive.lineage import Lineage, read_lineage
from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.postgres.written import Tail
from tuchanka.node.replica.files import ReplicaSettings, WatchedReplica
from tuchanka.node.replica.rules import (
    Answer,
    choose_delayed_backup,
    choose_options,
    has_left,
    judge_replica,
    refuse_loss,
)
from tuchanka.node.replica.watch import Watched
from tuchanka.node.restore.facts import CopySeen, PrimarySeen, Seen

SEGMENT = 16 << 20
FAILOVER = "1\t0/3000000\tafter LSN 0/2FFFFF0\n2\t0/5000000\tno recovery target specified\n"
PITR = FAILOVER.replace("no recovery target specified", "after LSN 0/4FFFFF0")
WAY = read_lineage(3, FAILOVER)
AHEAD = Seen(
    *("shop", "far", CopySeen(ControlData("in archive recovery", 2, "0/5000100", "7")), "pg2"),
    PrimarySeen(3, "0/6000000", {**WAY.left}, "7", ()),
    tail=Tail(commits=2),
)
FAR, LATE = WatchedReplica("far", "10.0.0.1", 60), WatchedReplica("far", "10.0.0.1", 3720, is_delayed=True)
FOLLOWING = Answer("far", in_recovery=True, streams=True, replayed=SEGMENT)


def find_refusal(seen: Seen = AHEAD, history: str = FAILOVER, followed: str | None = "", forced: str = ""):
    try:
        refuse_loss(seen, read_lineage(3, history), followed, forced)
    except RestoreRefused as error:
        return error.what
    return ""


@pytest.mark.parametrize(
    "facts", [{}, {"followed": "a", "forced": "a"}, {"seen": replace(AHEAD, tail=Tail()), "history": PITR}]
)
def test_an_ordinary_failover_or_wal_without_commits_needs_no_administrator(facts: dict):
    assert find_refusal(**facts) == ""


@pytest.mark.parametrize(
    ("facts", "cause"),
    [
        ({"history": PITR}, "recovered to an earlier time"),
        ({"followed": "a", "forced": "b"}, "started by force"),
        ({"seen": replace(AHEAD, tail=Tail(cut=True)), "forced": "b"}, "started by force"),
        ({"followed": None}, "not a replica of this cluster"),
        ({"seen": replace(AHEAD, other_log=True)}, "differs from the primary's"),
        ({"seen": replace(AHEAD, source=replace(AHEAD.source, system="8"))}, "another system identifier"),
    ],
)
def test_commits_that_may_have_been_acknowledged_are_kept(facts: dict, cause: str):
    assert cause in find_refusal(**facts)


def test_a_server_gets_the_higher_limit_and_never_archives():
    settings = ReplicaSettings("far", "prod", 0, {"max_connections": 300, "max_wal_senders": 1}, ())
    options = choose_options(settings, {"max_connections": 100, "max_wal_senders": 20}, "")
    assert (options["max_connections"], options["max_wal_senders"], options["archive_mode"]) == ("300", "20", "off")


def test_a_delayed_server_never_streams_and_a_rescued_server_runs_no_jobs():
    settings = ReplicaSettings("late", "prod", 3600, {}, ())
    assert choose_options(settings, {}, "")["primary_conninfo"] == ""
    rescue = choose_options(settings, {"max_worker_processes": 32}, "2026-01-01")
    assert rescue["max_worker_processes"] == "0"
    assert "recovery_min_apply_delay" not in rescue


@pytest.mark.parametrize(("before", "label"), [(0, "3"), (3, "3"), (4, "4"), (99, "4")])
def test_a_delayed_copy_begins_before_its_delay_and_never_on_an_abandoned_timeline(before: int, label: str):
    backups = [
        Backup(f"{n}", "full", n, n, f"{2:08X}{n:016X}", "", "", f"0/{n}000100", 0, 0, False) for n in (3, 4, 6)
    ]
    assert choose_delayed_backup(backups, WAY, before).label == label
    assert choose_delayed_backup(backups, Lineage(9), before) is None


def test_only_wal_beyond_the_fork_is_abandoned():
    positions = [(2, "0/5000000"), (3, "0/9000000"), (2, "0/5000001"), (4, "0/1")]
    assert [has_left(WAY, *position) for position in positions] == [False, False, True, True]


@pytest.mark.parametrize(
    ("replica", "answer", "due", "problem"),
    [
        (FAR, FOLLOWING, SEGMENT, ""),
        (FAR, FOLLOWING, SEGMENT + 8, "has not replayed"),
        (FAR, None, 0, "does not answer"),
        (FAR, replace(FOLLOWING, streams=False), 0, "does not stream"),
        (FAR, replace(FOLLOWING, in_recovery=False), 0, "was promoted"),
        (FAR, replace(FOLLOWING, name=""), 0, "was promoted"),
        (LATE, replace(FOLLOWING, streams=False), SEGMENT + 8, ""),
        (LATE, replace(FOLLOWING, streams=False), 2 * SEGMENT, "has not replayed"),
    ],
)
def test_a_replica_is_compared_with_the_primarys_past(
    replica: WatchedReplica, answer: Answer | None, due: int, problem: str
):
    found = judge_replica(replica, answer, due, SEGMENT)
    assert found.startswith(problem)
    assert bool(found) == bool(problem)


def test_the_due_position_is_as_old_as_the_allowed_lag_and_forgets_abandoned_wal():
    watched = Watched(FAR)
    samples = [(100, 5), (130, 7), (160, 9), (190, 11), (200, 6), (260, 8)]
    assert [watched.find_due(*sample) for sample in samples] == [0, 0, 5, 7, 0, 6]


def test_a_delayed_replica_is_known_by_its_own_sessions_for_a_minute():
    watched = Watched(LATE)
    assert watched.read_shown(0, "10.0.0.1=0/10 110.0.0.1=0/FF 10.0.0.1=psql").replayed == 16
    assert watched.read_shown(59, "").replayed == 16
    assert watched.read_shown(60, "") is None
