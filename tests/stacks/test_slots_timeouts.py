"""slot-guard keeps the cluster's short timeouts away from consumers, without letting them delay a shutdown."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.stacks.fake_slots import PORT, FakeServer
from tuchanka.node.slots.timeouts import TimeoutKeeper, TimeoutSettings, read_timeout_settings


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeServer:
    """A primary whose postmaster is this process; signals are recorded among the effects, and not sent."""
    server = FakeServer(tmp_path, monkeypatch)
    server.set_postmaster(os.getpid(), "ready")
    monkeypatch.chdir(server.data)
    monkeypatch.setattr(os, "kill", lambda pid, number: server.effects.append(f"{number.name} {pid}"))
    return server


def make_keeper(server: FakeServer, overrides: Path | str = "", timeout_ms: int = 10000) -> TimeoutKeeper:
    return TimeoutKeeper(server.sockets, TimeoutSettings(PORT, timeout_ms, ["old", "new"], str(overrides)))


def test_a_primary_gets_the_default_timeout_for_subscriptions_with_one_reload(server: FakeServer, tmp_path: Path):
    server.run_loop(make_keeper(server, tmp_path / "overrides").watch, *6 * [lambda: None])
    assert server.effects == [f"SIGHUP {os.getpid()}"]
    assert (tmp_path / "overrides").read_text() == "wal_receiver_timeout = '60000ms'\n"


def test_the_settings_of_the_previous_release_are_read():
    text = '{"port": 5432, "sender_timeout_ms": 10000, "peers": ["b"], "overrides": "/x", "login": "user=u"}'
    assert read_timeout_settings(text) == TimeoutSettings(5432, 10000, ["b"], "/x")


def test_a_stopped_server_gets_a_standbys_timeouts(server: FakeServer, tmp_path: Path):
    server.lock.unlink()
    make_keeper(server, tmp_path / "overrides").maintain()
    assert ((tmp_path / "overrides").read_text(), server.effects) == ("", [])


def test_a_server_that_has_started_during_the_change_is_reloaded_once(server: FakeServer, tmp_path: Path):
    keeper, lock = make_keeper(server, tmp_path / "overrides"), server.lock.read_text()
    server.lock.unlink()
    server.set_postmaster(os.getpid(), "standby")
    server.run_loop(keeper.watch, lambda: None, lambda: server.lock.write_text(lock), *3 * [lambda: None])
    assert server.effects == [f"SIGHUP {os.getpid()}"]


def test_patronis_primary_sets_the_roles_default_once_after_each_promotion(server: FakeServer):
    keeper, standby_signal = make_keeper(server), server.data / "standby.signal"
    server.run_loop(keeper.watch, *12 * [lambda: None], standby_signal.touch, lambda: None)
    assert server.effects == ["alter role all set"]
    server.run_loop(keeper.watch, standby_signal.unlink)
    assert server.effects == 2 * ["alter role all set"]


@pytest.mark.parametrize(
    ("state", "timeout_ms", "title", "is_ended"),
    [
        ("stopping", 0, "feed shop client(1) START_REPLICATION", True),
        ("stopping", 0, "replicator old(1) START_REPLICATION", False),
        ("stopping", 10**9, "feed shop client(1) START_REPLICATION", False),
        ("standby", 0, "feed shop client(1) START_REPLICATION", False),
    ],
)
def test_a_consumer_delays_a_shutdown_only_for_the_clusters_timeout(
    server: FakeServer, state: str, timeout_ms: int, title: str, is_ended: bool
):
    server.set_postmaster(os.getpid(), state)
    os.utime(server.data / "postmaster.pid", (0, (server.data / "postmaster.pid").stat().st_mtime - 1))
    argv = ["sh", "-c", "echo; read line", f"postgres: walsender {title}"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sender:
        assert sender.stdout.readline()
        make_keeper(server, timeout_ms=timeout_ms).maintain()
    assert server.effects == is_ended * [f"{signal.SIGTERM.name} {sender.pid}"]


def test_a_lasting_error_is_reported_once(server: FakeServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    server.run_loop(make_keeper(server, tmp_path).watch, lambda: None)
    assert capsys.readouterr().err.count(f"cannot maintain the timeouts on port {PORT}") == 1
