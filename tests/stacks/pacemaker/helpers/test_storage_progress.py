"""Busy storage is told from storage that hangs, on any file system; the kernel's files are written by the tests."""

import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import SOURCES
from tuchanka.stacks.pacemaker.render.helpers import text

pytestmark = pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")
WATCH = """
require $ARGV[0]; $| = 1;
my $advances = StorageProgress::watch( $ARGV[1], 4711 );
print "watching\\n"; readline STDIN;
exit( $advances->() ? 0 : 1 );
"""
Files = Mapping[str, str]


def advances(root: Path, before: Files, after: Files) -> bool:
    def write(files: Files) -> None:
        for name, content in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(content)

    write({"module.pl": text("storage_progress.pl"), "my data/PG_VERSION": "17", **before})
    argv = ["perl", "-w", f"-I{SOURCES}", "-e", WATCH, str(root / "module.pl"), str(root / "my data")]
    pipe, environment = subprocess.PIPE, os.environ | {"FIRST_AID_ROOT": str(root)}
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env=environment) as perl:
        assert perl.stdout is not None
        assert perl.stdout.readline() == "watching\n"
        write(after)
        assert perl.communicate("\n", timeout=HANGS_S)[1] == ""
    return perl.returncode == 0


def mounted(root: Path, kind: str, source: str) -> dict[str, str]:
    lines = ["1 0 250:9 / / rw - ext4 /dev/system rw", f"2 1 0:99 / {root}/my\\040data rw a:1 - {kind} {source} rw"]
    return {"proc/self/mountinfo": "\n".join([*lines, f"3 1 0:98 / {root}/my rw - nfs4 filer:/other rw\n"])}


def disks(first: int = 0, second: int = 0, system: int = 0) -> dict[str, str]:
    writes = {1: first, 2: second, 9: system}
    return {"proc/diskstats": "".join(f" 250 {at} d{at} 1 0 8 1 {count} 0 8 1\n" for at, count in writes.items())}


def process(state: str, place: str, wakeups: int = 0, written: int = 0) -> dict[str, str]:
    status = f"State:\t{state} (text)\nvoluntary_ctxt_switches:\t{wakeups}\n"
    return {"proc/4711/status": status, "proc/4711/wchan": place, "proc/4711/io": f"wchar: {written}\n"}


def test_a_zfs_pool_advances_with_its_own_members(tmp_path: Path) -> None:
    label = "E:ID_FS_TYPE=zfs_member\nE:ID_FS_LABEL={}\n".format
    pools = {f"run/udev/data/b250:{at}": label(pool) for at, pool in {1: "tank", 2: "tank", 9: "rpool"}.items()}
    before = mounted(tmp_path, "zfs", "tank/postgres") | pools | disks()
    assert advances(tmp_path, before, disks(second=5))
    assert not advances(tmp_path, before, disks(system=5))


def test_btrfs_advances_with_any_of_its_devices(tmp_path: Path) -> None:
    members = {"data/devices/d1/dev": "250:1\n", "data/devices/d2/dev": "250:2\n", "other/devices/d9/dev": "250:9\n"}
    before = mounted(tmp_path, "btrfs", "/dev/d1") | disks()
    before |= {f"sys/fs/btrfs/{name}": number for name, number in members.items()}
    assert advances(tmp_path, before, disks(second=5))
    assert not advances(tmp_path, before, disks(system=5))


def test_nfs_advances_with_what_its_server_has_confirmed(tmp_path: Path) -> None:
    def statistics(cached: int = 0, confirmed: int = 0, other: int = 0) -> dict[str, str]:
        mount = "device filer:/x mounted on {} with fstype nfs4 statvers=1.1\n\tbytes:\t0 {} 0 0 0 {} 0 0\n".format
        ours = mount(f"{tmp_path}/my\\040data", cached, confirmed)
        return {"proc/self/mountstats": ours + mount(f"{tmp_path}/my", other, other)}

    before = mounted(tmp_path, "nfs4", "filer:/x") | statistics()
    assert advances(tmp_path, before, statistics(confirmed=8192))
    assert not advances(tmp_path, before, statistics(cached=8192, other=8192))


@pytest.mark.parametrize(
    ("state", "place", "wakeups", "written", "expected"),
    [
        ("D", "folio_wait_bit_common", 150, 0, True),
        ("S", "request_wait_answer", 150, 0, True),
        ("D", "balance_dirty_pages", 70, 1 << 20, True),
        ("D", "folio_wait_bit_common", 0, 0, False),
        ("D", "balance_dirty_pages", 70, 0, False),
        ("S", "do_epoll_wait", 70, 1 << 20, False),
    ],
)
def test_without_a_counter_the_processes_that_wait_for_storage_tell(
    tmp_path: Path, state: str, place: str, wakeups: int, written: int, expected: bool
) -> None:
    before = mounted(tmp_path, "overlay", "overlay") | disks() | process(state, place)
    assert advances(tmp_path, before, disks(system=5) | process(state, place, wakeups, written)) == expected
