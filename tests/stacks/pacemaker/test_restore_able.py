"""What would end a base backup is found before it begins, and nothing else is taken for that."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tuchanka.node.restore.restorer import find_unreadable_file
from tuchanka.stacks.pacemaker.restore.repair import UNREADABLE


def unreadable(data: Path) -> str:
    """Ask as a user who isn't root, as the server's isn't."""
    command = ["sh", "-c", UNREADABLE, "readable", str(data)]
    user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"] if os.geteuid() == 0 else []
    return subprocess.run([*user, *command], capture_output=True, text=True, check=True).stdout.strip()


@pytest.fixture
def place() -> Iterator[Path]:
    """A folder that every user can read; pytest's own are closed."""
    with TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def test_a_file_that_the_server_can_not_read_is_named_and_a_disks_own_folder_is_not(place: Path) -> None:
    data, disk = place / "data", place / "fast disk"
    (data / "pg_tblspc").mkdir(parents=True)
    (disk / "PG_17_202406281").mkdir(parents=True)
    (disk / "lost+found").mkdir(mode=0)
    (data / "pg_tblspc" / "16384").symlink_to(disk)
    assert unreadable(data) == ""
    foreign = disk / "PG_17_202406281" / "copy.bak"
    foreign.touch(mode=0)
    assert unreadable(data).endswith("/16384/PG_17_202406281/copy.bak")


def test_a_base_backup_that_fails_names_the_primarys_file() -> None:
    said = 'pg_basebackup: error: backup failed: ERROR:  could not open file "./x.bak": Permission denied\n'
    assert find_unreadable_file(said) == "./x.bak"
    assert not find_unreadable_file("pg_basebackup: error: could not create directory: Permission denied\n")
