"""A data directory with its tablespaces is handled as one, also by a run that was killed anywhere."""

import os
import pwd
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres.data_files import SCRIPT, Verb, command

pytestmark = pytest.mark.slow
OWNER = pwd.getpwuid(os.getuid()).pw_name
VERSION = "PG_17_202406281"
# It counts what changes files, and kills the script instead of the last one that it lets be begun.
COUNTED = """#!/bin/sh
count=$(cat "$COUNT"); echo $((count - 1)) > "$COUNT"
[ "$count" -gt 0 ] || {{ kill -9 $PPID; exit; }}
exec {real} "$@"
"""


@dataclass(frozen=True)
class Disk(InstancePaths):
    """An instance below a folder of the test."""

    root: Path = Path()

    @property
    def data(self) -> str:
        return str(self.root / "lib" / "17" / "krogan2")

    @property
    def location(self) -> Path:
        return self.root / "fast disk"

    @property
    def wal_disk(self) -> Path:
        return self.root / "wal disk"

    def make(self, folder: str, content: str, at: str = "") -> None:
        """Make a data directory with a tablespace."""
        data = Path(folder)
        (data / "global").mkdir(parents=True)
        (data / "pg_tblspc").mkdir()
        (data / "global" / "pg_control").write_text(content)
        place = self.location / at / VERSION
        place.mkdir(parents=True)
        (place / "16385").write_text(content)
        (data / "pg_tblspc" / "16384").symlink_to(place.parent)
        wal = self.wal_disk / (at or "krogan2")
        wal.mkdir(parents=True, exist_ok=True)
        (wal / "000000010000000000000001").write_text(content)
        (data / "pg_wal").symlink_to(wal)

    def content(self, folder: str) -> str | None:
        """Return what a data directory has, if it is whole."""
        data = Path(folder)
        if not data.exists():
            return None
        here = (data / "global" / "pg_control").read_text()
        assert (data / "pg_tblspc" / "16384" / VERSION / "16385").read_text() == here
        assert (data / "pg_wal" / "000000010000000000000001").read_text() == here
        return here

    def do(self, verb: Verb, *, kill_at: int | None = None) -> bool:
        """Do it, and say whether it came to its end."""
        argv = command(self, verb, [str(self.location)], owner=OWNER)
        (self.root / "count").write_text(str(1000 if kill_at is None else kill_at))
        shims = self.root / "bin"
        shims.mkdir(exist_ok=True)
        # Nothing here has to outlive a power loss, and a busy disk takes its time.
        shutil.copy("/bin/true", shims / "sync")
        environment = os.environ | {"PATH": f"{shims}:{os.environ['PATH']}", "COUNT": str(self.root / "count")}
        if kill_at is not None:
            for program in ("mv", "rm", "ln", "cp", "mkdir", "touch"):
                shim = shims / program
                shim.write_text(COUNTED.format(real=shutil.which(program)))
                shim.chmod(0o755)
        done = subprocess.run(argv, env=environment, input=SCRIPT, capture_output=True, text=True, check=False)
        assert done.returncode in {0, -9}, done.stderr
        return done.returncode == 0


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    disk = Disk(17, "krogan2", tmp_path)
    disk.make(disk.data, "old")
    (disk.location / "PG_16_202307071").mkdir()
    (disk.location / "somebody's").write_text("mine")
    return disk


def left(disk: Disk) -> set[str]:
    return {path.name for path in disk.location.iterdir()} - {"PG_16_202307071", "somebody's"}


def copy(disk: Disk, *, kill_at: int | None = None) -> bool:
    """Do what a base backup does."""
    disk.do("prepare")
    disk.make(disk.copying, "new", at="krogan2.copying")
    return disk.do("take-place", kill_at=kill_at)


def test_a_copy_takes_the_datas_place_wherever_the_run_before_was_killed(disk: Disk) -> None:
    kill_at, ended = 0, False
    while not ended:
        ended = copy(disk, kill_at=kill_at)
        if not ended:
            disk.do("drop-copies")
            assert "old" in {disk.content(disk.data), disk.content(disk.old)}
        assert copy(disk)
        assert (disk.content(disk.data), disk.content(disk.old)) == ("new", "old")
        assert left(disk) == {VERSION, "krogan2.old"}
        assert (Path(disk.data) / "pg_wal").readlink() == disk.wal_disk / "krogan2"
        assert {path.name for path in disk.wal_disk.iterdir()} == {"krogan2", "krogan2.old"}
        disk.do("delete")
        assert disk.content(disk.old) == "old"
        disk.do("drop-old")
        assert left(disk) <= {"krogan2.old"}
        shutil.rmtree(disk.location / "krogan2.old", ignore_errors=True)
        disk.make(disk.data, "old")
        kill_at += 3
    assert kill_at > 8
    assert (disk.location / "somebody's").read_text() == "mine"


def test_the_old_data_is_put_back_wherever_the_run_before_was_killed(disk: Disk) -> None:
    kill_at, ended = 0, False
    while not ended:
        disk.do("put-aside")
        disk.make(disk.data, "half recovered")
        ended = disk.do("put-back", kill_at=kill_at)
        assert disk.do("put-back")
        assert (disk.content(disk.data), disk.content(disk.old), left(disk)) == ("old", None, {VERSION})
        assert {path.name for path in disk.wal_disk.iterdir()} == {"krogan2"}
        kill_at += 1
    assert kill_at > 8


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a file system of its own")
def test_a_disk_that_is_mounted_right_at_the_wal_takes_the_copy_s_too(disk: Disk) -> None:
    shutil.rmtree(disk.wal_disk / "krogan2")
    (disk.wal_disk / "krogan2").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", disk.wal_disk / "krogan2"], check=True)
    try:
        (disk.wal_disk / "krogan2" / "000000010000000000000001").write_text("old")
        for _ in range(2):
            disk.do("prepare")
            disk.make(disk.copying, "new", at="krogan2/krogan2.copying")
            disk.do("take-place")
            assert disk.content(disk.data) == "new"
            assert (Path(disk.data) / "pg_wal").readlink() == disk.wal_disk / "krogan2" / "krogan2"
            assert disk.content(disk.old) in {"old", "new"}
            disk.do("drop-old")
            assert {path.name for path in (disk.wal_disk / "krogan2").iterdir()} == {"krogan2"}
    finally:
        subprocess.run(["umount", disk.wal_disk / "krogan2"], check=True)


def test_a_copy_is_kept_before_pg_rewind_which_sees_nothing_but_the_tablespace(disk: Disk) -> None:
    for kill_at in range(0, 12, 3):
        disk.do("keep-copy", kill_at=kill_at)
        if not Path(disk.old).exists():
            assert disk.content(disk.data) == "old"
            disk.do("keep-copy")
        assert disk.content(disk.old) == disk.content(disk.data) == "old"
        disk.do("part")
        assert [path.name for path in (Path(disk.data) / "pg_tblspc" / "16384").iterdir()] == [VERSION]
        disk.do("join")
        assert disk.content(disk.data) == "old"
        assert left(disk) == {VERSION, "krogan2.old"}
        disk.do("drop-old")
        assert left(disk) == {VERSION}


def test_a_rewind_that_was_killed_leaves_data_that_a_copy_replaces(disk: Disk) -> None:
    for kill_at in range(0, 8, 2):
        disk.do("part", kill_at=kill_at)
        assert copy(disk)
        assert (disk.content(disk.data), disk.content(disk.old)) == ("new", "new" if kill_at else "old")
        disk.do("drop-old")
        assert left(disk) == {VERSION}


def test_tablespaces_whose_data_directory_is_gone_are_kept_until_the_copy_streams(disk: Disk) -> None:
    shutil.rmtree(disk.root / "lib")
    assert copy(disk)
    assert (disk.content(disk.data), disk.content(disk.old)) == ("new", None)
    assert (disk.location / "krogan2.old" / VERSION / "16385").read_text() == "old"
    disk.do("drop-old")
    assert left(disk) == {VERSION}


def test_what_was_half_deleted_is_not_kept(disk: Disk) -> None:
    assert not disk.do("delete", kill_at=2)
    assert copy(disk)
    assert (disk.content(disk.data), disk.content(disk.old)) == ("new", None)
