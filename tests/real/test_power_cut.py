"""A container loses its power as a server does: it tells no peer, and it forgets what it has not synced."""

import asyncio
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from tests.patience import HANGS_S
from tests.real.lab import ADDRESSES, AS_POSTGRES, CLUSTER, RealLab, machine, new_lab, wait_for
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.base.files import File

pytestmark = [pytest.mark.lab, pytest.mark.apart]

NODE = "tuchanka2a"
FOLDERS = ("/root", "/var/lib/postgresql")
ATTEMPTS = 5  # the kernel, or a sync(2) anywhere on the host, may write the cache just before the cut
PEER = """
import select, socket, sys
connection = socket.create_connection((sys.argv[1], 22))
connection.sendall(b"SSH-2.0-")
print(connection.recv(4096), flush=True)
sys.stdin.read()
closing = select.poll()
closing.register(connection, select.POLLRDHUP)
print("closed" if closing.poll(0) else "open")
"""
Stop = Callable[[RealLab], object]


def reset_with_hung_disk(lab: RealLab) -> None:
    asyncio.run(machine(lab, NODE).hang_disk())
    asyncio.run(machine(lab, NODE).reset())


CUTS: dict[str, Stop] = {
    "power-off": lambda lab: asyncio.run(machine(lab, NODE).power_off()),
    "reset": lambda lab: asyncio.run(machine(lab, NODE).reset()),
    "watchdog": lambda lab: lab.execute(NODE, "sh", "-c", "echo > /dev/watchdog"),
    "reboot(2)": lambda lab: lab.execute(NODE, "reboot", "--force", "--force", "--no-sync", status=None),
}
ORDERLY: dict[str, Stop] = {
    "shut-down": lambda lab: asyncio.run(machine(lab, NODE).shut_down()),
    "reboot": lambda lab: lab.execute(NODE, "systemctl", "reboot", status=None),
    "snapshot": lambda lab: lab.run("snapshot", "orderly"),
}


@pytest.fixture(scope="module")
def bare() -> Iterator[RealLab]:
    """A lab with one running machine and no cluster."""
    with new_lab() as lab:
        lab.run("create", CLUSTER)
        lab.run("power-on", NODE)
        yield lab


def stop_and_boot(lab: RealLab, stop: Stop) -> None:
    before = len(lab.supervisor_said(NODE))
    stop(lab)
    wait_for(lambda: "ended" in lab.supervisor_said(NODE)[before:], "the end of the machine")
    lab.run("power-on", NODE)


def count_unsynced_survivors(lab: RealLab, stop: Stop) -> int:
    """Write a synced and an unsynced file on each disk, and stop the machine. The synced files must survive."""
    boot = str(lab.leader(NODE))
    write = 'for d; do echo s > "$d/s$0"; sync "$d/s$0" "$d"; done; for d; do echo u > "$d/u$0"; done'
    lab.execute(NODE, "sh", "-ec", write, boot, *FOLDERS)
    stop_and_boot(lab, stop)
    files = [f"{folder}/{kind}{boot}" for folder in FOLDERS for kind in "su"]
    found = lab.execute(NODE, "cat", *files, status=None).splitlines()
    assert found.count("s") == len(FOLDERS)
    return found.count("u")


@contextmanager
def expect_connection(lab: RealLab, state: str) -> Iterator[None]:
    """Connect to the machine, and check after the block whether the connection is ``open`` or ``closed``."""
    argv = lab.argv_inside(sys.executable, "-c", PEER, ADDRESSES[NODE])
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as peer:
        assert peer.stdout is not None
        assert "SSH" in peer.stdout.readline()
        yield
        assert peer.communicate(timeout=HANGS_S)[0].strip() == state


@pytest.mark.parametrize("cut", CUTS)
def test_a_cut_is_silent_and_loses_unsynced_writes(bare: RealLab, cut: str) -> None:
    with expect_connection(bare, "open"):
        assert any(count_unsynced_survivors(bare, CUTS[cut]) == 0 for _ in range(ATTEMPTS))


@pytest.mark.parametrize("stop", ORDERLY)
def test_an_orderly_stop_closes_connections_and_loses_nothing(bare: RealLab, stop: str) -> None:
    with expect_connection(bare, "closed"):
        assert count_unsynced_survivors(bare, ORDERLY[stop]) == len(FOLDERS)


def test_a_machine_with_a_hung_disk_boots_after_a_reset(bare: RealLab) -> None:
    count_unsynced_survivors(bare, reset_with_hung_disk)


def test_a_snapshot_after_a_power_cut_has_the_synced_writes(bare: RealLab) -> None:
    count_unsynced_survivors(bare, lambda lab: (CUTS["power-off"](lab), lab.run("snapshot", "cut")))


def test_a_power_cut_loses_commits_only_with_fsync_off(bare: RealLab) -> None:
    pg_ctl = (*AS_POSTGRES, "/usr/lib/postgresql/17/bin/pg_ctl", "--pgdata=/var/lib/postgresql/plain")
    start = (*pg_ctl, "start", "--log=/tmp/server.log")
    bare.execute(NODE, *pg_ctl, "initdb", "--options=--no-sync")
    bare.execute(NODE, *start)
    bare.sql(NODE, "create table t (n int)")
    bare.sql(NODE, "alter system set recovery_init_sync_method = syncfs")

    def count_surviving_rows(fsync: str) -> int:
        bare.sql(NODE, "truncate t")
        bare.execute(NODE, *pg_ctl, "stop")
        bare.execute(NODE, *start, f"--options=-c fsync={fsync}")
        bare.execute(NODE, "sync", "--file-system", "/var/lib/postgresql")
        bare.sql(NODE, "insert into t select generate_series(1, 1000)")
        stop_and_boot(bare, CUTS["reset"])
        bare.execute(NODE, "rm", "/var/lib/postgresql/plain/postmaster.pid")  # its PID may be in use again
        bare.execute(NODE, *start)
        return int(bare.sql(NODE, "select count(*) from t"))

    assert count_surviving_rows("on") == 1000
    assert any(count_surviving_rows("off") == 0 for _ in range(ATTEMPTS))


def test_a_commands_changes_survive_a_power_cut_right_after_it(bare: RealLab) -> None:
    change = "systemctl mask -q spare.service; rm /etc/issue; echo mark > /var/lib/postgresql/mark"
    with lock_lab(Call(lab=bare.folder)) as lab:
        asyncio.run(lab.machine(NODE).put({"/opt/new/file": File("file\n")}))
        asyncio.run(lab.machine(NODE).run(["sh", "-ec", change]))
    stop_and_boot(bare, CUTS["power-off"])
    assert bare.execute(NODE, "cat", "/opt/new/file", "/var/lib/postgresql/mark") == "file\nmark"
    bare.execute(NODE, "sh", "-c", "test -L /etc/systemd/system/spare.service && test ! -e /etc/issue")
