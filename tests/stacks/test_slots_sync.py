"""What slot-guard does for failover slots on a primary, on a standby, and around a server's stop."""

import os
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.stacks.fake_slots import PORT, FakeServer
from tuchanka.node.slots.leftovers import WAS_PRIMARY
from tuchanka.node.slots.rules import SyncSettings
from tuchanka.node.slots.sync import SlotSync, send_signal

A, B, C = (f"slot_sync_on_{node}" for node in "abc")
PID = os.getpid()
"""Stands for a process of the server; the fixture ``signals`` keeps every signal from being sent."""


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeServer:
    return FakeServer(tmp_path, monkeypatch)


@pytest.fixture
def signals(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> list[tuple[float, int]]:
    sent, began = [], server.now
    monkeypatch.chdir(server.data)
    monkeypatch.setattr(os, "kill", lambda _, number: sent.append((server.now - began, number)))
    return sent


def make_guard(server: FakeServer, **changes: Any) -> SlotSync:
    settings = SyncSettings(PORT, {"b": B, "c": C}, 1, f"{server.sockets}/overrides")
    return SlotSync(server.sockets, replace(settings, **changes))


def read_overrides(server: FakeServer) -> dict[str, str]:
    lines = Path(server.sockets, "overrides").read_text().splitlines()
    return dict(line.replace("'", "").split(" = ") for line in lines)


def watch_for(server: FakeServer, guard: SlotSync, seconds: int) -> None:
    server.run_loop(guard.watch, *2 * seconds * [lambda: None])


@pytest.mark.parametrize(
    ("slot", "is_standby", "is_renewed"),
    [
        ({}, False, False),
        ({"restart_lsn": 1, "inactive_since": 990}, False, False),
        ({"restart_lsn": 1, "inactive_since": 900}, False, True),
        ({"restart_lsn": 1, "inactive_since": 990}, True, True),
        ({"restart_lsn": 1, "active_pid": 7}, True, False),
        ({"invalidation_reason": "wal_removed"}, False, True),
    ],
    ids=str,
)
def test_a_stream_slot_is_renewed_when_it_only_holds_back_vacuum(
    server: FakeServer, slot: dict[str, Any], is_standby: bool, is_renewed: bool
):
    server.add_slot(B, **slot)
    server.add_slot(C)
    if is_standby:
        server.become_standby()
    make_guard(server, own_slot=A).maintain()
    assert server.effects == [*is_renewed * [f"drop {B}", f"create {B}"], "reload"]


@pytest.mark.parametrize(("own_slot", "slots"), [(A, [B, C]), ("", ["slot_sync_on_removed"])], ids=["own", "Patroni"])
def test_only_the_own_stream_slots_follow_the_nodes(server: FakeServer, own_slot: str, slots: list[str]):
    for name in ("barman", "slot_sync_on_removed"):
        server.add_slot(name, restart_lsn=1, inactive_since=0)
    make_guard(server, own_slot=own_slot).maintain()
    assert server.slots == ["barman", *slots]


@pytest.mark.parametrize(("flush_lsn", "awaited"), [(0, B), (1 << 30, f"{B},{C}")])
def test_consumers_wait_for_a_standby_shortly_before_it_streams(server: FakeServer, flush_lsn: int, awaited: str):
    server.add_slot(B, active_pid=7)
    server.add_slot(C, active_pid=8)
    senders = [{"pid": 7, "state": "streaming"}, {"pid": 8, "state": "catchup", "flush_lsn": flush_lsn}]
    server.tables["pg_stat_get_wal_senders"] = senders
    make_guard(server).maintain()
    assert read_overrides(server) == {"synchronized_standby_slots": awaited, "sync_replication_slots": "on"}


@pytest.mark.parametrize(("catalog_xmin", "snapshots"), [(500, 0), (499, 1)])
def test_a_primary_advances_a_slot_that_is_behind_its_copy(server: FakeServer, catalog_xmin: int, snapshots: int):
    server.add_slot(B, active_pid=7, catalog_xmin=500)
    server.add_slot("feed", "logical", active_pid=8, failover=True, catalog_xmin=catalog_xmin)
    make_guard(server).maintain()
    assert server.effects.count("snapshot") == snapshots


@pytest.mark.parametrize(
    ("receiver", "timeline", "effects"),
    [("streaming", 6, ["drop idle", "terminate 8"]), ("starting", 6, []), ("streaming", 5, [])],
)
def test_a_former_primary_gives_up_its_failover_slots_only_once_it_has_a_successor(
    server: FakeServer, receiver: str, timeline: int, effects: list[str]
):
    (server.data / "pg_replslot" / WAS_PRIMARY).write_text("5")
    server.add_slot("idle", "logical", failover=True)
    server.add_slot("in_use", "logical", failover=True, active_pid=8)
    server.add_slot("copy", "logical", failover=True, synced=True)
    server.add_slot("local", "logical")
    server.become_standby(receiver, timeline)
    make_guard(server).maintain()
    assert server.effects == [*effects, "reload"]
    assert read_overrides(server) == {"synchronized_standby_slots": f"{B},{C}", "sync_replication_slots": "on"}


@pytest.mark.parametrize(
    ("slot_name", "conninfo", "answer", "uses_slot"),
    [
        ("", "host=b", ["1"], True),
        (A, "host=b", ["0"], False),
        (A, "host=b", None, True),
        ("", "host=b", None, False),
        (A, "", ["0"], True),
    ],
)
def test_a_standby_uses_its_slot_only_while_the_primary_has_it(
    server: FakeServer, slot_name: str, conninfo: str, answer: list[str] | None, uses_slot: bool
):
    server.become_standby("starting")
    server.settings |= {"primary_slot_name": slot_name, "primary_conninfo": conninfo}
    server.peers["b"] = answer
    make_guard(server, own_slot=A).maintain()
    own = {"sync_replication_slots": "on", "primary_slot_name": A} if uses_slot else {}
    assert read_overrides(server) == {"synchronized_standby_slots": f"{B},{C}", **own}


@pytest.mark.parametrize(
    ("wait_event", "sent"),
    [
        (None, []),
        ("Main", [(3.5, signal.SIGUSR1), (7, signal.SIGUSR1), (10.5, signal.SIGUSR1)]),
        ("LibpqwalreceiverReceive", [(3.5, signal.SIGUSR1), (7, signal.SIGUSR1), (10.5, signal.SIGTERM)]),
    ],
)
def test_a_sleeping_worker_is_woken_and_a_stuck_worker_is_ended(
    server: FakeServer, signals: list[tuple[float, int]], wait_event: str | None, sent: list[tuple[float, int]]
):
    server.become_standby()
    if wait_event:
        activity = {"pid": PID, "backend_type": "slotsync worker", "wait_event": wait_event}
        server.tables["pg_stat_get_activity"] = [activity]
    watch_for(server, make_guard(server), 12)
    assert signals == sent


@pytest.mark.parametrize(("state", "sent"), [("stopping", [(1.5, signal.SIGTERM)]), ("ready", [])])
def test_a_silent_servers_consumers_are_ended_only_after_a_second_of_its_shutdown(
    server: FakeServer, signals: list[tuple[float, int]], state: str, sent: list[tuple[float, int]]
):
    server.add_slot("feed", "logical", active_pid=PID)
    guard = make_guard(server)
    guard.maintain()
    server.set_postmaster(1, state)
    server.failing = "."
    watch_for(server, guard, 3)
    assert signals == sent


def test_a_process_id_that_another_program_has_taken_gets_no_signal(
    server: FakeServer, signals: list[tuple[float, int]]
):
    send_signal(PID, server.data / "pg_wal", signal.SIGTERM)
    assert not signals


def test_a_stopped_server_is_prepared_to_wait_for_all_standbys(server: FakeServer):
    server.lock.unlink()
    make_guard(server).maintain()
    assert (read_overrides(server)["synchronized_standby_slots"], server.queries) == (f"{B},{C}", 0)


def test_the_settings_are_reloaded_until_that_succeeds_and_then_no_more(server: FakeServer):
    server.failing = "pg_reload_conf"
    guard = make_guard(server)
    guard.maintain()
    server.failing = "(?!)"
    watch_for(server, guard, 2)
    assert server.effects == ["reload"]


def test_the_worker_gets_the_clusters_password_for_any_database(server: FakeServer, tmp_path: Path):
    own, clusters = tmp_path / "own", tmp_path / "cluster"
    guard = make_guard(server, passfile=str(own), cluster_passfile=str(clusters))
    guard.maintain()
    clusters.write_text("*:*:replication:replicator:secret\n")
    guard.maintain()
    assert (own.read_text(), own.stat().st_mode & 0o777) == ("*:*:*:replicator:secret\n", 0o600)


def test_a_lasting_error_is_reported_once(server: FakeServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    watch_for(server, make_guard(server, overrides=str(tmp_path)), 2)
    assert capsys.readouterr().err.count(f"cannot maintain the failover slots on port {PORT}") == 1
