"""A probe reports only what it has seen, also if a file or a server vanishes meanwhile."""

import os
import pwd
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.views import CLUSTER, A
from tuchanka.stacks.common import copies, readiness

ACCOUNT = pwd.getpwuid(os.geteuid()) if os.geteuid() else pwd.getpwnam("nobody")
"""Root could examine any file."""


@pytest.fixture
def data(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An empty directory that is the data directory, and the directory of the sockets, of every instance."""
    with TemporaryDirectory() as name:
        os.chown(name, ACCOUNT.pw_uid, -1)
        paths = CLUSTER.instances[0].paths
        changes = {"data": name, "sockets": name, "user": ACCOUNT.pw_name}
        for key, value in changes.items():
            monkeypatch.setattr(type(paths), key, property(lambda _, value=value: value))
        yield Path(name)


def run_probe(script: str) -> str:
    user = None if os.geteuid() else ACCOUNT.pw_uid
    done = subprocess.run(["sh", "-c", script], user=user, cwd="/", capture_output=True, timeout=HANGS_S, check=False)
    return done.stdout.decode().strip()


def test_a_file_that_is_listed_but_cannot_be_examined_has_no_other_owner(data: Path):
    (data / "pg_wal").mkdir()
    (data / "pg_wal/xlogtemp.7").touch()
    for path in data.rglob("*"):
        os.chown(path, ACCOUNT.pw_uid, -1)
    (data / "pg_wal").chmod(0o400)
    probe = readiness.sections(CLUSTER.instances[0])["foreign krogan2"]
    assert run_probe(probe) == ""
    if not os.geteuid():
        (data / "left").touch()
        assert run_probe(probe) == f"{data}/left"


@pytest.mark.parametrize(
    ("status", "is_removed"),
    [("ready   ", True), ("standby ", True), ("starting", False), ("stopping", False), ("", False)],
)
def test_only_an_open_server_lacks_its_socket(
    data: Path, monkeypatch: pytest.MonkeyPatch, status: str, is_removed: bool
):
    monkeypatch.setattr(copies, "runs", lambda _: "true")
    (data / "postmaster.pid").write_text(f"7\n{data}\n{status}\n")
    assert bool(run_probe(copies.sections(CLUSTER, A)["socket krogan2"])) == is_removed
