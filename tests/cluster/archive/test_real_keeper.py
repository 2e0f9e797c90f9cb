"""Whose archive a node writes to, and how a full archive recovers, with the real pgBackRest and a real server."""

import asyncio
import contextlib
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.archive.plain import NEEDS_PGBACKREST, STANZA, Archived, archived
from tests.patience import until
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.node.archive import contents, keeper
from tuchanka.node.archive.outcomes import Outcome, store_outcome
from tuchanka.node.archive.paths import KeptInstance, locate_archive
from tuchanka.services.archive.service import (
    LEAST_VERSION_WITH_HOST,
    render_own_conf,
    secrets_conf,
)

pytestmark = [pytest.mark.slow, NEEDS_PGBACKREST]
BASE = "/mnt/archive/prod"
OWN = locate_archive(BASE, "spare")
KEYS = 'asynchronous = true\nbackup_from = "primary"\nkeep = "14d"\n'
MONTH_S = 30 * 86400
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)


@pytest.fixture(params=["directory", "host"])
def node(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Archived]:
    version = subprocess.check_output(["pgbackrest", "version"], text=True).split()[1]
    if request.param == "host" and version < LEAST_VERSION_WITH_HOST:
        pytest.skip(f"pgBackRest {version} makes backups only on the repository host")
    with archived(KEYS, on_host=request.param == "host") as made:
        monkeypatch.setattr(keeper, "SOCKETS", str(made.run_folder))
        yield made


def keep(node: Archived) -> None:
    major = int((node.server.data / "PG_VERSION").read_text())
    kept = KeptInstance(STANZA, major, node.server.port, MONTH_S, MONTH_S, str(node.server.data))
    asyncio.run(keeper.maintain_archive(node, kept))


def list_backups(node: Archived) -> list[str]:
    return [backup.label for backup in asyncio.run(contents.info(node, STANZA)).backups]


def list_base_files(node: Archived) -> dict[Path, int]:
    files = (file for file in node.path.rglob("*") if file.is_file() and "deployments" not in file.parts)
    return {file: file.stat().st_mtime_ns for file in files}


def become_another_deployment(node: Archived) -> dict[Path, int]:
    """Leave a backup at the base path and stop the server, as a deployment with an ID; return the files there."""
    keep(node)
    node.server.stop()
    until(lambda: not node.pushers(), "the end of the pushes")
    asyncio.run(node.put(secrets_conf(passphrase="only here", own_path=OWN)))
    return list_base_files(node)


def test_a_clone_writes_only_to_its_own_archive(node: Archived):
    before = become_another_deployment(node)
    (node.server.data / "standby.signal").touch()
    node.server.start()
    node.sql("select pg_promote()")
    node.write_files(2)
    until((node.run_folder / "shop.push-failed").exists, "a push before the archive exists")
    keep(node)
    node.wait_for_archive()
    asyncio.run(store_outcome(node, STANZA, "verify", Outcome(1)))
    own = Path(node.localize("pg1", OWN))
    assert (len(list_backups(node)), len([*own.glob("archive/shop/*/00000002.history")])) == (1, 1)
    assert (list_base_files(node), (own / "checks/shop/verify").exists(), node.probe()) == (before, True, "")


def test_a_backup_just_after_a_failover_does_not_hide_the_last_wal_of_the_old_primary(node: Archived):
    keep(node)
    (command,) = node.sql("show archive_command")[0]
    # A standby marks the WAL that it receives as archived, as this command does.
    node.sql("alter system set archive_command = 'true'", "alter system set wal_keep_size = '1GB'")
    node.server.stop()
    node.server.start()
    inherited = {*node.write_files(2)}
    node.wait_for_archive()
    node.server.stop()
    with (node.server.data / "postgresql.auto.conf").open("a") as file:
        file.write("archive_command = '{}'\n".format(str(command).replace("'", "''")))
    (node.server.data / "standby.signal").touch()
    node.server.start()
    node.sql("select pg_promote()")
    node.write_files(1)
    node.pgbackrest("--type=diff", "backup")
    assert not inherited & node.archived()
    keep(node)
    assert (inherited - node.archived(), len(list_backups(node))) == (set(), 2)


def test_an_empty_instance_does_not_begin_an_archive_beside_that_of_another_deployment(node: Archived):
    before = become_another_deployment(node)
    shutil.rmtree(node.server.data)
    asyncio.run(node.put(render_own_conf(STANZA, f"{OWN}-unused")))
    node.create(1)  # with an archive, which is then given up
    shutil.rmtree(node.localize("pg1", f"{OWN}-unused"))
    with raises_code(DeploymentError, "no-own-archive", f"of shop in {node.path}; .*--from-archive"):
        keep(node)
    assert (list_backups(node), list_base_files(node)) == ([], before)


@contextlib.contextmanager
def on_small_disk(node: Archived) -> Iterator[None]:
    copy, image = node.folder / "copy", node.folder / "image"
    subprocess.run(["mkfs.ext4", "-q", "-m", "10", "-O", "^has_journal", image, "20M"], check=True)
    subprocess.run(["cp", "-a", node.path, copy], check=True)
    if subprocess.run(["mount", "-o", "loop", image, node.path], check=False).returncode:
        pytest.skip("no file system can be mounted")
    try:
        subprocess.run(["cp", "-aT", copy, node.path], check=True)
        yield
    finally:
        subprocess.run(["umount", "--lazy", node.path], check=True)


@pytest.mark.skipif(not FAKETIME, reason="needs libfaketime")
def test_a_full_archive_recovers_as_far_as_keep_allows(node: Archived, monkeypatch: pytest.MonkeyPatch):
    with on_small_disk(node):
        for _ in range(2):
            node.pgbackrest("--type=full", "backup")
        retained, first_segment = list_backups(node)[-1], min(node.archived())
        node.wait_for_archive()
        # Root also takes reserved blocks, so the manifests that pgBackRest deletes first free too little.
        (node.path / "filler").write_bytes(bytes(shutil.disk_usage(node.path).free + (1 << 20)))
        waiting = node.write_files(2)
        until((node.run_folder / "shop.push-failed").exists, "a failed push")

        node.environment |= {"LD_PRELOAD": str(FAKETIME), "FAKETIME": "+15d", "NO_FAKE_STAT": "1"}
        monkeypatch.setattr(keeper, "time", SimpleNamespace(time=lambda: time.time() + 15 * 86400))
        with pytest.raises(CommandFailed, match="expire"):
            node.pgbackrest("expire")
        keep(node)
        node.wait_for_archive()
        assert list_backups(node) == [retained]
        assert (first_segment in node.archived(), node.archived() >= {*waiting}) == (False, True)
