"""Which standbys a consumer waits for, which slots survive a failover, and which a former primary drops."""

import json
import shutil
import signal
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.measure.heartbeat.server import binaries, created
from tests.patience import HANGS_S, until
from tuchanka.manage.lint.topology import lint
from tuchanka.measure.analysis.checks.safety import check_changes
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import ChangesCaptured, CommitsCounted
from tuchanka.node.slot_guard import drop_leftovers
from tuchanka.node.slots import sync
from tuchanka.node.slots.rules import SyncSettings, choose_awaited
from tuchanka.postgres.logical_slots import judge_slots
from tuchanka.topology.load import parse

PROGRAMS = binaries()
TOPOLOGY = (Path(__file__).parents[2] / "examples/pair.toml").read_text() + "failover_slots = true\n"
INSTANCE = parse(TOPOLOGY, "pair.toml").clusters[0].instances[0]
SLOT = {"name": "feed", "type": "logical", "active": True, "status": "reserved", "failover": True, "synced": True}
LOOK = {
    **dict.fromkeys(
        ("needs_snapshot", "has_namesakes", "is_worker_asking", "is_promotion_waiting", "receives"), False
    ),
    **dict.fromkeys(("streaming", "consumers", "present", "stale"), ()),
    "is_standby": True,
    "has_slot": True,
    "standby_names": "",
    "conninfo": "host=pg-b",
    "worker": None,
}


@pytest.mark.parametrize(
    ("required", "names", "streaming", "awaited"),
    [
        (1, "", "bc", "bc"),
        (1, "", "b", "b"),
        (1, "", "", "bc"),  # the primary may be cut off
        (2, "", "b", "bc"),
        (None, "", "", ""),  # Patroni promotes no standby
        (None, "", "b", "b"),
        (None, '"pg-b"', "c", "bc"),
        (None, '"pg-b"', "b", "b"),
        (None, 'ANY 1 ("pg-b","pg-c")', "c", "c"),
        (None, '2 ("pg-b","pg-c")', "c", "bc"),
        (None, "*", "", "bc"),
    ],
)
def test_consumers_wait_for_each_possible_successor(
    required: int | None, names: str, streaming: str, awaited: str
) -> None:
    settings = SyncSettings(5432, {"pg-b": "b", "pg-c": "c"}, required, "")
    assert choose_awaited(settings, set(streaming), names) == set(awaited)


@pytest.mark.parametrize(
    ("keys", "slot", "copy", "words"),
    [
        ({}, {}, {}, "would survive"),
        ({}, {}, {"synced": False}, "not synchronized to pg2"),
        ({}, {"active": False}, {"why": "rows_removed"}, "its consumer to run"),
        ({}, {"status": "lost"}, {}, "is invalid"),
        ({}, {"failover": False}, {"name": "other"}, "lacks the option failover"),
        ({"failover_slots": False}, {}, {"name": "other"}, "set failover_slots"),
        ({"postgresql": 15}, {}, {"name": "other"}, "needs PostgreSQL 17"),
    ],
)
def test_a_slot_survives_only_with_a_valid_copy(keys: Any, slot: Any, copy: Any, words: str) -> None:
    (state,) = judge_slots(replace(INSTANCE, **keys), [SLOT | slot], {"pg2": [SLOT | copy]})
    assert words in state.says
    assert state.survives == (words == "would survive")


def test_a_waiting_consumer_is_named() -> None:
    standby = {"name": "pg2", "type": "physical", "active": False, "awaited": True}
    (state,) = judge_slots(INSTANCE, [SLOT, standby], {})
    assert not state.survives
    assert "waits for the standby of the slot pg2" in state.says


@pytest.mark.parametrize(
    "line",
    [
        "",
        "postgresql = 15",
        'failback = "automatic"',
        "settings.hot_standby_feedback = false",
        "settings.sync_replication_slots = false",
    ],
)
def test_check_refuses_what_defeats_the_synchronization(line: str) -> None:
    findings = [finding for finding in lint(parse(TOPOLOGY + line, "pair.toml")) if "failover_slots" in finding.where]
    assert [finding.severity for finding in findings] == ["error"] * bool(line)


@pytest.mark.parametrize(
    ("ranges", "problem", "outcome"),
    [
        ([[1, 9]], "", "kept"),
        ([[1, 3], [5, 9]], "", "violated"),
        ([[1, 10]], "", "violated"),
        ([[1, 9]], "no slot", "violated"),
    ],
)
def test_a_trial_compares_the_consumer_with_the_primary(ranges: list[list[int]], problem: str, outcome: str) -> None:
    trial = TrialRecord(Mock(), events=(CommitsCounted(2, 1, "shop", "pg1", 10, [[1, 9]]),))
    assert check_changes(trial).outcome == "not checked"
    captured = ChangesCaptured(1, 1, "shop", ranges, problem)
    assert check_changes(replace(trial, events=(captured, *trial.events))).outcome == outcome


def maintain_with(folder: Path, monkeypatch: pytest.MonkeyPatch, *looks: dict[str, Any] | None) -> str:
    """Give slot-guard these answers, and 0 to every other query; return the settings that it has written."""
    answers = iter([[json.dumps(LOOK | look)] if look is not None else None for look in looks])
    monkeypatch.setattr(
        sync, "Session", lambda *_: Mock(ask=lambda _, prepare=False: next(answers) if prepare else ["0"])
    )
    monkeypatch.setattr(sync, "STOP_S", -1)
    (folder / ".s.PGSQL.5432.lock").write_text(f"1\n{folder}\n")
    guard = sync.SlotSync(str(folder), SyncSettings(5432, {"pg-b": "b"}, 1, str(folder / "overrides"), "a"))
    for _ in looks:
        guard.maintain()
    return (folder / "overrides").read_text()


@pytest.mark.parametrize("receives", [True, False])
def test_a_missing_slot_does_not_stop_the_streaming(
    receives: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert ("primary_slot_name" in maintain_with(tmp_path, monkeypatch, {"receives": receives})) == receives


@pytest.mark.parametrize("blocked", ["promotion", "shutdown"])
def test_a_process_that_blocks_is_ended(blocked: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "postmaster.pid").write_text("1\nstopping\n")
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE) as process:
        worker = {"worker": process.pid, "is_worker_asking": True, "is_promotion_waiting": True}
        maintain_with(tmp_path, monkeypatch, worker if blocked == "promotion" else {"consumers": [process.pid]}, None)
        assert process.wait(HANGS_S) == -signal.SIGTERM


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them")
def test_a_former_primary_drops_its_logical_slots_only_once_it_has_a_successor() -> None:
    assert PROGRAMS
    with created(PROGRAMS) as old, created(PROGRAMS) as new:

        def guard() -> list[str]:
            drop_leftovers(str(old.folder), old.port, has_failover_slots=False)
            return [name for (name,) in old.sql("select slot_name from pg_replication_slots order by 1")]

        source = f"host={new.folder} port={new.port} user=postgres"
        old.sql("alter system set wal_level = logical", f"alter system set primary_conninfo = '{source}'")
        old.sql("alter system set wal_retrieve_retry_interval = 100")
        old.stop()
        old.start()
        old.sql(*(f"select pg_create_logical_replication_slot('{name}', 'pgoutput')" for name in ("feed", "kept")))
        (old.data / "patroni.dynamic.json").write_text('{"slots": {"kept": {}}}')
        assert guard() == ["feed", "kept"]
        old.stop()
        new.stop()
        shutil.rmtree(new.data)
        subprocess.run(["cp", "-a", old.data, new.data], check=True)
        (old.data / "standby.signal").touch()
        old.start()
        assert guard() == ["feed", "kept"]
        (new.data / "standby.signal").touch()  # as after a blackout, when either copy may yet be promoted
        new.start()
        until(lambda: old.sql("select 1 from pg_stat_wal_receiver where status = 'streaming'"), "the stream")
        assert guard() == ["feed", "kept"]
        new.sql("select pg_promote()")
        until(lambda: guard() == ["kept"], "the slot's removal")
