"""First aid: a server of scripts, which crashes, hangs and can't write; real processes, real signals; no root.

Its time passes when a script says so: a server that hangs says that the time for its answer is over.
"""

import os
import pwd
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.clock import own_clock
from tests.stacks.pacemaker.helpers.node import install_agent, pack_control
from tuchanka.stacks.pacemaker.render.helpers import text

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")]
# The server's user is the one who runs the tests: to become another takes root.
USER = pwd.getpwuid(os.geteuid()).pw_name
SETTINGS = {"FIRST_AID_HANG_S": "300", "FIRST_AID_SILENT_S": "8", "FIRST_AID_AGAIN_S": "20"}
GOES_ON = 99  # the agent's own action follows
PG_ISREADY = """#!/bin/sh
echo "$*" >> {home}/asked
passed=$(cat {home}/clock 2> /dev/null)
case $(cat {home}/server) in
up) exit 0 ;;
starting) echo $((passed + 100)) > {home}/clock; exit 1 ;;
hangs) echo 300 > {home}/clock ;;
esac
exit 2
"""
PSQL = """#!/bin/sh
cat {home}/silence
"""
PG_CTL = """#!/bin/sh
echo up > {home}/server
echo "$*" > {home}/started
"""
STATES = (
    "starting up",
    "shut down",
    "shut down in recovery",
    "shutting down",
    "in crash recovery",
    "in archive recovery",
    "in production",
)


class Server:
    """What first aid sees of an instance. ``postgres`` is a copy of a program that sleeps."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.data = home / "data"
        self.data.mkdir()
        self.sleeper = home / "postgres"
        shutil.copy(Path("/bin/sleep").resolve(), self.sleeper)
        (home / "silence").touch()
        programs = {"pg_isready": PG_ISREADY, "pg_ctl": PG_CTL, "psql": PSQL}
        for name, program in programs.items():
            (home / name).write_text(program.replace("{home}", str(home)))
            (home / name).chmod(0o755)
        (home / "logger").write_text(f'#!/bin/sh\necho "$*" >> {home}/noted\n')
        (home / "logger").chmod(0o755)
        self.agent = install_agent(home)
        (home / "run-server").write_text("shift; exec @ARGV;")
        (home / "proc").mkdir()
        self.is_("up", "in production")

    def is_(self, server: str, state: str) -> None:
        (self.home / "server").write_text(server)
        (self.data / "global").mkdir(exist_ok=True)
        (self.data / "global/pg_control").write_bytes(pack_control(STATES.index(state)) if state else b"")

    @property
    def environment(self) -> dict[str, str]:
        return {
            "PATH": f"{self.home}:{os.environ['PATH']}",
            "OCF_RESOURCE_INSTANCE": "krogan",
            "TUCHANKA_IDENTITIES": str(self.home / "identities"),
            "OCF_RESKEY_system_user": USER,
            "OCF_RESKEY_bindir": str(self.home),
            "OCF_RESKEY_pgdata": "/etc/krogan",
            "OCF_RESKEY_datadir": str(self.data),
            "OCF_RESKEY_pghost": str(self.home),
            "OCF_RESKEY_pgport": "5432",
            "OCF_RESKEY_CRM_meta_timeout": "5000",
            "OCF_RESKEY_CRM_meta_role": "Promoted",
            "FIRST_AID_ROOT": str(self.home),  # the host's disks are busy with anything
            **own_clock(self.home),
        }

    def aid(
        self, action: str = "monitor", hang_s: int = 300, storage_s: int = 300, **changed: str
    ) -> subprocess.CompletedProcess[str]:
        settings = {**SETTINGS, "FIRST_AID_HANG_S": hang_s, "FIRST_AID_STORAGE_S": storage_s}
        settle = ", ".join(f"{name} => {value}" for name, value in settings.items())
        run = f"my ($done, $status) = FirstAid::run('{action}');"
        run += f"exit($done ? $status : {GOES_ON});"
        load = "require 'server.pl'; require 'first_aid.pl'; *Server::fetch_rows = sub { map { [0 + $_] } qx{psql} };"
        command = ["perl", "-e", f"{load} FirstAid::configure({settle}); {run}"]
        environment = self.environment | {"TUCHANKA_RUN": str(self.home)} | changed
        return subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=HANGS_S)

    def started(self) -> bool:
        return (self.home / "started").exists()

    def noted(self) -> str:
        file = self.home / "noted"
        return file.read_text() if file.exists() else ""


@pytest.fixture
def server(tmp_path: Path) -> Server:
    return Server(tmp_path)


def test_a_healthy_server_is_left_alone_and_nothing_stays_behind(server: Server):
    done = server.aid()
    assert (done.returncode, done.stderr, server.started(), server.noted()) == (GOES_ON, "", False, "")
    assert list(server.data.iterdir()) == [server.data / "global"]


@pytest.mark.parametrize("state", ["in production", "in archive recovery", "in crash recovery", "starting up"])
def test_a_crashed_server_is_started_again(server: Server, state: str):
    server.is_("gone", state)
    lock = server.home / ".s.PGSQL.5432.lock"  # of a process that its parent hasn't noticed to be dead
    lock.touch()
    assert server.aid().returncode == GOES_ON
    assert not lock.exists()
    started = (server.home / "started").read_text()
    assert started == "start --silent --wait --timeout=604800 --pgdata /etc/krogan\n"
    assert "first aid: the server has crashed and is started again as it was" in server.noted()


@pytest.mark.parametrize(
    ("seen", "state"),
    [
        ("gone", "shut down"),
        ("gone", "shut down in recovery"),
        ("gone", ""),
        ("starting", "in production"),
    ],
)
def test_what_was_stopped_or_is_starting_gets_no_aid(server: Server, seen: str, state: str):
    server.is_(seen, state)
    assert server.aid().returncode == GOES_ON
    assert not server.started()


@pytest.mark.parametrize("updated", [False, True])
def test_a_server_that_hangs_is_killed_with_all_its_processes_and_nobody_else(server: Server, updated: bool):
    with (
        subprocess.Popen([server.sleeper, "100"], cwd=server.data) as postmaster,
        subprocess.Popen([server.sleeper, "100"], cwd=server.data) as child,
        subprocess.Popen([server.sleeper, "100"], cwd=server.home) as other,
        subprocess.Popen([sys.executable, "-c", "import time; time.sleep(100)"], cwd=server.data) as visitor,
    ):
        (server.data / "postmaster.pid").write_text(f"{postmaster.pid}\n{server.data}\n")
        server.is_("hangs", "in production")
        if updated:  # an update of the package has replaced the program
            server.sleeper.unlink()
        try:
            assert server.aid().returncode == GOES_ON
            assert [process.wait(HANGS_S) for process in (postmaster, child)] == [-9, -9]
            assert [other.poll(), visitor.poll()] == [None, None]
        finally:
            for process in (postmaster, child, other, visitor):
                process.kill()
    assert server.started()
    assert "does not answer for 300 s: killing it" in server.noted()


@pytest.mark.parametrize(
    ("role", "silence", "killed"),
    [("standby", "9", True), ("standby", "8", False), ("standby", "", False), ("", "9", False)],
)
def test_a_standby_whose_walreceiver_hangs_is_started_again(server: Server, role: str, silence: str, killed: bool):
    with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as postmaster:
        (server.data / "postmaster.pid").write_text(f"{postmaster.pid}\n")
        if role:
            (server.data / "standby.signal").touch()
        (server.home / "state").write_text("in archive recovery")
        (server.home / "silence").write_text(f"{silence}\n")
        try:
            assert server.aid().returncode == GOES_ON
            assert (postmaster.wait(HANGS_S) if killed else postmaster.poll()) == (-9 if killed else None)
        finally:
            postmaster.kill()
    assert server.started() is killed
    assert ("heard nothing for 9 s: killing it" in server.noted()) is killed


def test_a_server_that_lets_nobody_in_for_lack_of_its_shared_memory_is_started_again(server: Server):
    with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as postmaster:
        (server.data / "postmaster.pid").write_text(f"{postmaster.pid}\n")
        try:
            assert server.aid(TUCHANKA_LOST="1").returncode == GOES_ON
            assert postmaster.wait(HANGS_S) == -9
        finally:
            postmaster.kill()
    assert server.started()
    assert "refuses all connections: its files in /dev/shm were removed" in server.noted()


def test_trouble_that_comes_again_soon_is_pacemaker_s_where_a_standby_could_go_on(server: Server):
    server.is_("gone", "in production")
    for _ in range(2):  # the last copy is helped every time
        server.aid()
        assert server.started()
        server.is_("gone", "in production")
    (server.home / "krogan.successors").touch()
    (server.home / "started").unlink()
    server.is_("gone", "in production")
    assert server.aid().returncode == GOES_ON
    assert not server.started()
    assert "less than 20 s ago" in server.noted()
    stamp = server.home / "krogan.first-aid"
    os.utime(stamp, (time.time() - 21, time.time() - 21))
    server.aid()
    assert server.started()


def test_a_primary_that_cannot_write_is_given_up_and_a_standby_is_not_asked(server: Server):
    shutil.rmtree(server.data)
    done = server.aid()
    assert done.returncode == 4
    assert f"ocf-exit-reason:the primary can't write to {server.data}: No such file" in done.stderr
    server.data.mkdir()
    (server.data / "standby.signal").touch()
    (server.data / "pgsql_tmp.first-aid").mkdir()
    assert server.aid().returncode == GOES_ON


def test_a_primary_whose_log_has_a_full_disk_of_its_own_is_given_up(server: Server):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as log:  # another disk
        (server.data / "pg_wal").symlink_to(log)
        assert server.aid().returncode == GOES_ON
        assert not list(Path(log).iterdir())
        (Path(log) / "pgsql_tmp.first-aid").mkdir()
        done = server.aid()
    assert done.returncode == 4
    assert f"ocf-exit-reason:the primary can't write to {server.data}: Is a directory" in done.stderr


def test_a_write_that_takes_too_long_is_trouble_too_and_the_next_one_gets_less_time(server: Server):
    probe = server.data / "pgsql_tmp.first-aid"
    os.mkfifo(probe)  # an open for writing waits for a reader
    try:
        done = server.aid(storage_s=1)
        assert done.returncode == 4
        assert f"can't write to {server.data}: a write takes longer than 1 s" in done.stderr
        with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as process:
            try:
                assert server.aid("stop", hang_s=1).returncode == 0
                assert process.wait(HANGS_S) == -9
            finally:
                process.kill()
    finally:  # the writers that still wait go on, and end
        os.close(os.open(probe, os.O_RDONLY | os.O_NONBLOCK))
    assert "a write takes longer than 0.5 s; killing it" in server.noted()


def test_a_write_that_ends_in_time_is_not_called_late(server: Server):
    """Storage that pauses: the first look has seen nothing, the second one has to see the end."""
    probe = server.data / "pgsql_tmp.first-aid"
    os.mkfifo(probe)
    with subprocess.Popen(["sh", "-c", f"sleep 2; exec cat {probe}"], stdout=subprocess.DEVNULL):
        done = server.aid()
    assert f"can't write to {server.data}: Invalid argument" in done.stderr  # a pipe can't be flushed


COMMIT = "rmgr: Transaction len (rec/tot): 46/46, tx: 725, lsn: 0/40, prev 0/30, desc: COMMIT 2026-12-20"
ENDS, GONE = "read_wal: end 0/0 0/30", "read_wal: unknown 000000010000000000000001 is missing"


@pytest.mark.parametrize(
    ("standbys", "log", "role", "status"),
    [
        pytest.param("192.0.2.1\n", ENDS, "", 4, id="has all"),
        pytest.param("192.0.2.1\n", f"{COMMIT}\n{ENDS}", "", GOES_ON, id="lacks a commit"),
        pytest.param("192.0.2.1\n", GONE, "", GOES_ON, id="lacks whole files"),
        pytest.param("", "", "", GOES_ON, id="no standby"),
        pytest.param("192.0.2.1\n", "", "standby", GOES_ON, id="a standby itself"),
    ],
)
def test_a_primary_that_recovers_for_long_makes_way_for_a_standby_that_has_every_commit(
    server: Server, standbys: str, log: str, role: str, status: int
):
    server.is_("starting", "in production")
    (server.home / "krogan.successors").write_text(standbys)
    (server.home / "silence").write_text("7721485648324258665|1|0/30|\n")  # what psql says: IDENTIFY_SYSTEM
    (server.home / "read_wal.pl").write_text(f"print '{log}\n';")
    (server.data / "pg_wal").mkdir()
    (server.data / "pg_wal/000000010000000000000001").touch()
    if role:
        (server.data / "standby.signal").touch()
    with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as postmaster:
        (server.data / "postmaster.pid").write_text(f"{postmaster.pid}\n")
        try:
            done = server.aid(OCF_RESKEY_CRM_meta_timeout="1000000")
            assert (done.returncode, postmaster.poll()) == (status, -9 if status == 4 else None)
        finally:
            postmaster.kill()


@pytest.mark.parametrize(("action", "status"), [("demote", GOES_ON), ("stop", 0)])
def test_what_has_no_postmaster_is_stopped_however_it_ended(server: Server, action: str, status: int):
    server.is_("gone", "in production")
    with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as orphan:
        try:
            done = server.aid(action)
            assert (done.returncode, done.stderr, orphan.wait(HANGS_S)) == (status, "", -9)
        finally:
            orphan.kill()


@pytest.fixture
def other_disk(server: Server) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        if Path(directory).stat().st_dev == server.data.stat().st_dev:
            pytest.skip("needs two file systems")
        yield Path(directory)


@pytest.mark.parametrize(
    ("slow", "busy", "status"), [(".", ".", GOES_ON), ("pg_wal", "pg_wal", GOES_ON), ("pg_wal", ".", 4)]
)
def test_a_slow_write_is_no_trouble_while_its_own_disk_completes_others(
    server: Server, other_disk: Path, slow: str, busy: str, status: int
):
    (server.data / "pg_wal").symlink_to(other_disk)
    probe = server.data / slow / "pgsql_tmp.first-aid"
    os.mkfifo(probe)
    device = (server.data / busy).stat().st_dev
    disk = f" {os.major(device)} {os.minor(device)} vda 1 0 8 1"
    ended = threading.Event()

    def write() -> None:
        done = 0
        while not ended.wait(0.05):
            done += 1
            (server.home / "disks.new").write_text(f"{disk} {done} 0 8 1 0 1 1\n")
            (server.home / "disks.new").rename(server.home / "proc/diskstats")

    others = threading.Thread(target=write)
    others.start()
    try:
        assert server.aid(storage_s=3).returncode == status
    finally:
        ended.set()
        others.join()
        os.close(os.open(probe, os.O_RDONLY | os.O_NONBLOCK))
    assert bool(server.noted()) == (status != GOES_ON)


@pytest.mark.parametrize(("action", "status"), [("demote", 4), ("stop", 0)])
def test_a_primary_that_cannot_write_is_killed_instead_of_stopped(server: Server, action: str, status: int):
    with subprocess.Popen([server.sleeper, "100"], cwd=server.data) as process:
        (server.data / "postmaster.pid").write_text(f"{process.pid}\n")
        try:
            assert server.aid(action).returncode == GOES_ON
            assert process.poll() is None
            shutil.rmtree(server.data)
            assert server.aid(action).returncode == status
            assert process.wait(HANGS_S) == -9
        finally:
            process.kill()


# A server that hangs is queried until the alarm that first aid has set.
HANGS_ONCE = """no warnings;
*find_status = sub { system "echo monitor >> $BINDIR/calls"; kill 'ALRM', $$ if -s "$BINDIR/calls" < 10; return 8 };
"""


def test_a_server_that_begins_to_hang_during_the_monitor_makes_it_begin_anew_once(tmp_path: Path):
    server = Server(tmp_path)
    (tmp_path / "server.pl").write_text(text("server.pl") + HANGS_ONCE)
    (tmp_path / "helpers.conf").write_text("".join(f"{name}={value}\n" for name, value in SETTINGS.items()))
    environment = {
        **server.environment,
        "OCF_RESKEY_CRM_meta_interval": "2000",
        "TUCHANKA_HELPERS_CONF": str(tmp_path / "helpers.conf"),
        "TUCHANKA_RUN": str(tmp_path / "run"),
    }
    done = subprocess.run(["perl", server.agent, "monitor"], check=False, env=environment, timeout=HANGS_S)
    assert (done.returncode, (tmp_path / "calls").read_text()) == (8, "monitor\nmonitor\n")


def test_it_never_acts_as_another_user_than_the_servers(server: Server):
    server.is_("gone", "in production")
    for user in ("no-such-user", *(["root"] if os.geteuid() != 0 else [])):  # root could become any that there is
        assert server.aid(OCF_RESKEY_system_user=user).returncode == GOES_ON
    assert not server.started()


def test_settings_that_are_not_given_have_a_default_of_their_own():
    program = text("first_aid.pl")
    for name in SETTINGS:
        assert re.search(rf"\$settings{{{name}}}\s*// \$", program), name
