"""The copy of an adopted Patroni cluster that gets a base backup is renamed, never deleted."""

import subprocess
from pathlib import Path

import pytest

from tuchanka.stacks.patroni.adopt.stack import PUT_ASIDE


def put_aside(verb: str, folder: Path, *, is_running: bool = False) -> subprocess.CompletedProcess[str]:
    (folder / "pg_ctl").write_text(f"#!/bin/sh\nexit {0 if is_running else 3}\n")
    (folder / "pg_ctl").chmod(0o755)
    argv = ["sh", "-c", PUT_ASIDE, "aside", verb, str(folder), str(folder / "main")]
    return subprocess.run(argv, capture_output=True, text=True, check=False)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    for name in ("pg_wal", "pg_tblspc"):
        (tmp_path / "main" / name).mkdir(parents=True)
    return tmp_path / "main"


def test_only_stopped_data_is_renamed(data: Path) -> None:
    assert put_aside("check", data.parent, is_running=True).returncode == 0
    assert "still runs" in put_aside("rename", data.parent, is_running=True).stderr
    assert data.exists()
    assert Path(put_aside("rename", data.parent).stdout.strip(), "pg_wal").exists()
    assert not data.exists()


def test_data_with_a_tablespace_stays(data: Path) -> None:
    (data / "pg_tblspc/16384").symlink_to("/srv")
    assert "tablespaces" in put_aside("rename", data.parent).stderr
    assert data.exists()
