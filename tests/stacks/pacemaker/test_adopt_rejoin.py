"""The base backup for an adopted standby, with real servers: no data is deleted, and the node keeps its settings."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.stacks.pacemaker.adopt.rejoin import COPY_ANEW, REFUSED, why_copy_anew

PROGRAMS = binaries()
needs_server = pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host")


@pytest.mark.parametrize(
    ("state", "timeline", "position", "may_follow"),
    [
        ("in production", 1, "0/100", False),
        ("in production", 2, "0/100", False),
        ("shut down", 1, "0/100", True),
        ("shut down", 1, "0/300", False),
        ("shut down", 2, "0/100", False),
        ("in archive recovery", 2, "0/300", True),
        ("shut down in recovery", 1, "0/300", False),
    ],
)
def test_only_data_that_may_follow_the_primary_stays(
    state: str, timeline: int, position: str, may_follow: bool
) -> None:
    assert (not why_copy_anew(ControlData(state, timeline, position), {1: "0/200"})) == may_follow


@pytest.fixture(scope="module")
def primary() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        server.sql("create role copier replication login password 'a b''c'")
        yield server


def run_as_owner(primary: Server, script: str, *words: str | Path) -> subprocess.CompletedProcess[str]:
    argv = ["sh", "-c", script, "test", *words]
    return subprocess.run(
        argv, capture_output=True, text=True, cwd="/", check=False, env={"PATH": "/usr/bin:/bin"}, **primary.account
    )


def copy_anew(primary: Server, data: Path) -> subprocess.CompletedProcess[str]:
    return run_as_owner(primary, COPY_ANEW, primary.programs, data, data, "")


def make_former_primary(primary: Server, name: str) -> Path:
    data = primary.folder / name
    run_as_owner(
        primary, 'mkdir -m 700 "$1"; cd "$1"; mkdir pg_wal pg_tblspc; echo mine > rows; : > postgresql.conf', data
    )
    source = rf"host=127.0.0.1 port={primary.port} user=copier password=''a b\\''c'' application_name={name}"
    (data / "postgresql.conf").write_text(f"primary_conninfo = '{source}'\n")
    return data


@pytest.mark.slow
@needs_server
def test_the_old_data_is_kept_also_after_an_interruption(primary: Server) -> None:
    data = make_former_primary(primary, "birch")
    done = copy_anew(primary, data)
    assert done.returncode == 0, done.stderr
    assert (Path(done.stdout.strip()) / "rows").read_text() == "mine\n"
    assert "application_name=birch" in (data / "postgresql.conf").read_text()
    data.rename(f"{data}.copying")
    assert copy_anew(primary, data).returncode == 0
    assert {"standby.signal", "backup_label"} <= {file.name for file in data.iterdir()}


@pytest.mark.slow
@needs_server
def test_what_cannot_be_replaced_safely_is_left_alone(primary: Server) -> None:
    assert "a server runs" in copy_anew(primary, primary.data).stderr
    data = make_former_primary(primary, "cedar")
    (data / "pg_tblspc/16384").symlink_to("/elsewhere")
    assert copy_anew(primary, data).returncode == REFUSED
    (data / "pg_tblspc/16384").unlink()
    (data / "postgresql.conf").write_text("primary_conninfo = 'host=127.0.0.1 port=1'\n")
    assert copy_anew(primary, data).returncode != 0
    assert (data / "rows").exists()
