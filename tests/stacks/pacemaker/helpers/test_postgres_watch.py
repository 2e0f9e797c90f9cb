"""The watch over the servers: whom it helps, and that it gives way to Pacemaker; real processes, real signals."""

import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.test_files import files_of
from tests.stacks.pacemaker.helpers.test_first_aid import SETTINGS, Server
from tuchanka.stacks.pacemaker.render.helpers import POSTGRES_WATCH, text

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")]
CIB = '<cib><nvpair id="a" name="stonith-enabled" value="true"/>{}</cib>'
# The folder for what the agent and the watch tell each other.
RUN = "run"


def waits_for_an_end(pid: int) -> bool:
    """Whether the process has a file of the kind by which the kernel tells of another's end."""
    with suppress(FileNotFoundError):
        return any("pidfd" in str(one.readlink()) for one in Path(f"/proc/{pid}/fd").iterdir())
    return False


class Watched(Server):
    """A server with a permit, as a recurring monitor would leave it, and a Pacemaker with a configuration."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        (home / RUN).mkdir()
        self.permit = home / RUN / "krogan.permit"
        self.permit.write_text("".join(f"{name}={value}\n" for name, value in self.passed.items()))
        self.configured("")
        (home / "watch").write_text(text("postgres_watch.pl"))

    @property
    def passed(self) -> dict[str, str]:
        passed = {name: value for name, value in self.environment.items() if name.startswith("OCF_")}
        return {**passed, "OCF_RESKEY_CRM_meta_interval": "2000"}

    def configured(self, pair: str, status: int = 0) -> None:
        (self.home / "cibadmin").write_text(f"#!/bin/sh\necho '{CIB.format(pair)}'\nexit {status}\n")
        (self.home / "cibadmin").chmod(0o755)

    @contextmanager
    def running(self) -> Iterator[subprocess.Popen[bytes]]:
        with subprocess.Popen([self.sleeper, "100"], cwd=self.data) as postmaster:
            (self.data / "postmaster.pid").write_text(f"{postmaster.pid}\n{self.data}\n")
            try:
                yield postmaster
            finally:
                postmaster.kill()

    @contextmanager
    def watch(self, stopped_s: float = 0.5) -> Iterator[None]:
        """Run the watch; by the time that this goes on it has found the server, and waits for its end."""
        settings = {
            **SETTINGS,
            "WATCH_STOPPED_S": str(stopped_s),
            "WATCH_PERMITS": str(self.home / RUN),
            "WATCH_AID": str(self.home / "first_aid.pl"),
        }
        with subprocess.Popen(
            ["perl", str(self.home / "watch")], env={**os.environ, **settings, "PATH": self.environment["PATH"]}
        ) as watching:
            try:
                until(lambda: waits_for_an_end(watching.pid))
                yield
            finally:
                watching.kill()

    def is_left_alone(self) -> bool:
        time.sleep(1)
        return not self.started()


@pytest.fixture
def server(tmp_path: Path) -> Watched:
    return Watched(tmp_path)


@pytest.mark.parametrize("state", ["in production", "in archive recovery"])
def test_a_server_that_is_killed_is_started_again_at_once(server: Watched, state: str):
    server.is_("up", state)
    with server.running() as postmaster, server.watch():
        assert not server.started()
        postmaster.kill()
        postmaster.wait()
        until(server.started)
        until(lambda: "the server has crashed and is started again" in server.noted(), "the note")


def test_a_server_that_is_stopped_is_killed_and_started_again(server: Watched):
    with server.running() as postmaster, server.watch():
        postmaster.send_signal(signal.SIGSTOP)
        assert postmaster.wait(HANGS_S) == -signal.SIGKILL
        until(server.started)
    assert "suspended by a signal: killing it" in server.noted()


def test_a_server_that_is_stopped_for_a_moment_is_left_alone(server: Watched):
    with server.running() as postmaster, server.watch(stopped_s=HANGS_S):
        postmaster.send_signal(signal.SIGSTOP)
        time.sleep(0.5)
        postmaster.send_signal(signal.SIGCONT)
        assert server.is_left_alone()
        assert postmaster.poll() is None


def test_a_busy_server_is_the_monitor_s(server: Watched):
    server.is_("hangs", "in production")
    with server.running() as postmaster, server.watch():
        assert server.is_left_alone()
        assert postmaster.poll() is None


@pytest.mark.parametrize("state", ["shut down", "shut down in recovery", "shutting down"])
def test_a_server_that_was_stopped_in_order_stays_so(server: Watched, state: str):
    server.is_("gone", state)
    with server.running() as postmaster, server.watch():
        postmaster.kill()
        postmaster.wait()
        assert server.is_left_alone()


@pytest.mark.parametrize(
    ("pair", "status", "helps"),
    [
        ('<nvpair id="b" name="maintenance-mode" value="false"/>', 0, True),
        ('<nvpair id="b" name="maintenance-mode" value="true"/>', 0, False),
        ('<nvpair value="on" name="maintenance" id="b"/>', 0, False),
        ('<nvpair id="b" name="is-managed" value="true"/>', 0, True),
        ('<nvpair id="b" name="is-managed" value="false"/>', 0, False),
        ("", 102, False),  # no Pacemaker answers
    ],
)
def test_it_acts_only_while_pacemaker_looks_after_everything(server: Watched, pair: str, status: int, helps: bool):
    server.configured(pair, status)
    with server.running() as postmaster, server.watch():
        postmaster.kill()
        postmaster.wait()
        assert until(server.started) if helps else server.is_left_alone()


@pytest.mark.parametrize(("timeout_s", "valid"), [(5, False), (3600, True)])
def test_a_permit_that_no_monitor_renews_is_out_of_date(server: Watched, timeout_s: int, valid: bool):
    server.permit.write_text(server.permit.read_text().replace("=5000", f"={timeout_s}000"))
    os.utime(server.permit, (time.time() - 60, time.time() - 60))
    with server.running() as postmaster, server.watch():
        postmaster.kill()
        postmaster.wait()
        assert until(server.started) if valid else server.is_left_alone()


def test_it_helps_nobody_without_a_permit(server: Watched):
    with server.running() as postmaster, server.watch():
        server.permit.unlink()
        postmaster.kill()
        postmaster.wait()
        assert server.is_left_alone()


def test_an_action_that_has_the_lock_goes_first(server: Watched):
    with (server.home / RUN / "krogan.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with server.running() as postmaster, server.watch():
            postmaster.kill()
            postmaster.wait()
            assert server.is_left_alone()
            server.permit.unlink()
            fcntl.flock(lock, fcntl.LOCK_UN)
            assert server.is_left_alone()  # the action has taken the permit away


def test_what_is_helped_twice_within_a_short_time_is_pacemaker_s(server: Watched):
    (server.home / "krogan.first-aid").touch()
    (server.home / RUN / "krogan.successors").touch()
    with server.running() as postmaster, server.watch():
        postmaster.kill()
        postmaster.wait()
        assert server.is_left_alone()
    until(lambda: "less than 20 s ago" in server.noted(), "the note")


HOLD = """import fcntl, pathlib, sys, time
file = open(sys.argv[1], "w")
fcntl.flock(file, fcntl.LOCK_EX)
print(flush=True)
time.sleep(1)
print(pathlib.Path(sys.argv[2]).exists(), flush=True)
"""
WORK = """no warnings;
$INC{'supervision.pl'} = 1;
*find_status = *Supervision::supervise =
    sub { system "echo @ARGV >> $BINDIR/calls"; -s "$BINDIR/calls" < 10 ? %d : %d };
"""


def agent(server: Watched, action: str, first: int, later: int, **changed: str) -> tuple[int, str]:
    """Run the agent, whose work on the server has these results; return its exit status, and the work done."""
    (server.home / "server.pl").write_text(text("server.pl") + WORK % (first, later))
    (server.home / "helpers.conf").write_text("".join(f"{name}={value}\n" for name, value in SETTINGS.items()))
    environment = {
        **server.environment,
        "OCF_RESKEY_CRM_meta_interval": "2000" if action == "monitor" else "0",
        "TUCHANKA_HELPERS_CONF": str(server.home / "helpers.conf"),
        "TUCHANKA_RUN": str(server.home / RUN),
        **changed,
    }
    command = ["perl", server.agent, action]
    done = subprocess.run(command, check=False, env=environment, timeout=HANGS_S)
    calls = server.home / "calls"
    return done.returncode, calls.read_text() if calls.exists() else ""


@pytest.mark.parametrize("status", [0, 8])
def test_a_monitor_that_finds_the_server_well_writes_the_permit(server: Watched, status: int):
    server.permit.unlink()
    assert agent(server, "monitor", status, status) == (status, "monitor\n")
    assert set(server.permit.read_text().splitlines()) == {f"{name}={value}" for name, value in server.passed.items()}


@pytest.mark.parametrize("action", ["start", "stop", "promote", "demote", "notify", "monitor"])
def test_every_other_action_takes_the_permit_away(server: Watched, action: str):
    with server.running():
        agent(server, action, 0, 0, OCF_RESKEY_CRM_meta_interval="0")
    assert not server.permit.exists()


def test_every_other_action_waits_until_first_aid_has_ended(server: Watched):
    lock = str(server.home / RUN / "krogan.lock")
    calls = str(server.home / "calls")
    with subprocess.Popen([sys.executable, "-c", HOLD, lock, calls], stdout=subprocess.PIPE) as aid:
        assert aid.stdout
        aid.stdout.readline()
        assert agent(server, "start", 0, 0) == (0, "start\n")
        assert aid.stdout.read() == b"False\n"  # no work was done while first aid had the lock


@pytest.mark.parametrize(("later", "status"), [(8, 8), (1, 1)])
def test_a_server_that_goes_wrong_during_the_monitor_is_looked_at_once_more(server: Watched, later: int, status: int):
    with server.running():
        assert agent(server, "monitor", 9, later) == (status, "monitor\nmonitor\n")
    assert server.permit.exists()


def test_what_first_aid_has_left_to_pacemaker_is_reported_at_once(server: Watched):
    server.is_("gone", "in production")
    (server.home / "krogan.first-aid").touch()
    (server.home / RUN / "krogan.successors").touch()
    assert agent(server, "monitor", 9, 8) == (9, "monitor\n")


def test_the_unit_starts_with_pacemaker_and_leaves_the_servers_that_it_started():
    files = files_of()
    unit = files["/etc/systemd/system/postgres-watch.service"].content
    assert f"ExecStart={POSTGRES_WATCH}\n" in unit
    assert "KillMode=process\n" in unit
    assert files[POSTGRES_WATCH].mode == 0o755
    drop_in = files["/etc/systemd/system/pacemaker.service.d/postgres-watch.conf"].content
    assert "Wants=postgres-watch.service" in drop_in
