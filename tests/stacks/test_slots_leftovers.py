"""Which slots slot-guard drops: those of an earlier role or configuration, and one that would fill the disk."""

import json
import shutil
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.stacks.fake_slots import PORT, FakeServer
from tuchanka.node import slot_guard
from tuchanka.node.slots import leftovers

FULL, ROOMY = "101", "0"
"""Reserves in percent that any disk lacks, and has."""


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeServer:
    return FakeServer(tmp_path, monkeypatch)


@pytest.fixture
def run_guard(server: FakeServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    def run_one_round(reserve: str = ROOMY) -> str:
        monkeypatch.setattr(sys, "argv", ["slot-guard", reserve, server.sockets, f"{PORT}:away,near"])
        server.run_loop(slot_guard.main)
        return capsys.readouterr().err

    return run_one_round


@pytest.mark.parametrize("patroni_slots", [[], ["permanent"]])
def test_a_former_primary_drops_its_unused_logical_slots_only_once_it_streams(
    server: FakeServer, run_guard: Mock, patroni_slots: list[str]
):
    for name in ("feed", *patroni_slots):
        server.add_slot(name, "logical")
    server.add_slot("in_use", "logical", active_pid=7)
    server.add_slot("synchronized", "logical", synced=True)
    server.add_slot("barman")
    if patroni_slots:
        (server.data / "patroni.dynamic.json").write_text('{"slots": {"permanent": {}}}')
    assert (run_guard(), server.queries) == ("", 0)
    server.become_standby("starting")
    assert (run_guard(), server.effects) == ("", [])
    server.become_standby(timeline=1)  # from another standby, before the election
    assert (run_guard(), server.effects) == ("", [])
    server.become_standby()
    assert "dropped the logical slots feed on" in run_guard()
    server.add_slot("made_on_the_standby", "logical")
    assert (run_guard(), server.effects) == ("", ["drop feed"])


def test_a_primary_is_marked_once_for_each_timeline(
    server: FakeServer, run_guard: Mock, monkeypatch: pytest.MonkeyPatch
):
    run_guard()
    (server.data / "pg_wal/0000001A.history").touch()
    run_guard()
    monkeypatch.setattr(Path, "write_text", Mock(side_effect=OSError("written again")))
    assert (run_guard(), leftovers.read_own_timeline(server.data)) == ("", 26)


@pytest.mark.parametrize("has_failover_slots", [True, False])
def test_unused_stream_slots_go_with_failover_slots(server: FakeServer, has_failover_slots: bool):
    server.add_slot("slot_sync_on_b")
    server.add_slot("slot_sync_on_c", active_pid=7)
    server.add_slot("barman")
    slot_guard.drop_leftovers(server.sockets, PORT, has_failover_slots=has_failover_slots)
    assert server.effects == ([] if has_failover_slots else ["drop slot_sync_on_b"])


def test_missing_files_are_no_error_and_unreadable_files_are_reported(server: FakeServer, run_guard: Mock):
    run_guard()
    server.become_standby()
    (server.data / "patroni.dynamic.json").write_text("{")
    assert f"cannot check the slots on port {PORT}" in run_guard()
    shutil.rmtree(server.data)
    assert run_guard(FULL) == ""
    server.lock.unlink()
    assert run_guard(FULL) == ""


@pytest.mark.parametrize(
    ("reserve", "wal_status", "failing", "effects", "said"),
    [
        (FULL, "extended", "(?!)", ["terminate 7", "drop away", "CHECKPOINT"], ["dropped the slot away"]),
        (ROOMY, "extended", "(?!)", [], []),
        (FULL, "reserved", "(?!)", [], []),
        (FULL, "extended", "pg_drop", ["terminate 7"], ["the WAL disk is nearly full, and a query"]),
        (FULL, "extended", "connect", [], ["the WAL disk is nearly full, and a query"]),
    ],
)
def test_a_full_disk_costs_the_clusters_slot_that_keeps_most_wal(
    server: FakeServer,
    run_guard: Mock,
    reserve: str,
    wal_status: str,
    failing: str,
    effects: list[str],
    said: list[str],
):
    server.add_slot("barman", wal_status="extended", restart_lsn=1)
    server.add_slot("near", wal_status=wal_status, restart_lsn=3)
    server.add_slot("away", wal_status=wal_status, restart_lsn=2, active_pid=7)
    server.failing = failing
    assert [line.partition(" on port")[0] for line in run_guard(reserve).splitlines()] == said
    assert server.effects == effects


def test_each_copy_is_watched_and_the_program_fails_with_a_watcher(
    server: FakeServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    ports: list[int] = []
    for watcher in (slot_guard.SlotSync, slot_guard.TimeoutKeeper):
        monkeypatch.setattr(watcher, "watch", lambda self: ports.append(self._settings.port))
    monkeypatch.setattr(slot_guard, "Thread", lambda target, **_: Mock(start=target, is_alive=lambda: False))
    (tmp_path / "sync").write_text(json.dumps({"port": 1, "standbys": {}, "required": 1, "overrides": ""}))
    (tmp_path / "timeouts").write_text(json.dumps({"port": 2, "sender_timeout_ms": 1, "peers": []}))
    arguments = [ROOMY, server.sockets, f"1::{tmp_path}/sync", f"{tmp_path}/timeouts"]
    monkeypatch.setattr(sys, "argv", ["slot-guard", *arguments])
    assert (slot_guard.main(), ports) == (1, [1, 2])
