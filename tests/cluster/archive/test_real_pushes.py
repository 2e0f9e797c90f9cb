"""Pushes into a directory and to a repository host, by the real pgBackRest and a real server."""

import asyncio
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.cluster.archive.plain import NEEDS_PGBACKREST, STANZA, Archived, archived
from tests.patience import HANGS_S, until
from tuchanka.manage.apply.planning.archive_place import inspect_place
from tuchanka.node.archive import contents, keeper
from tuchanka.node.archive.outcomes import Outcome, read_outcomes, store_outcome
from tuchanka.node.archive.paths import KeptInstance
from tuchanka.node.archive.pgbackrest import Unavailable, push_command
from tuchanka.node.archive.status import archive_status
from tuchanka.node.archive.target import Target, check_target
from tuchanka.services.archive.service import LEAST_VERSION_WITH_HOST

pytestmark = [pytest.mark.slow, NEEDS_PGBACKREST]
ASYNCHRONOUS = "asynchronous = true\nprocesses = 3\n"


@pytest.fixture
def in_directory() -> Iterator[Archived]:
    with archived(ASYNCHRONOUS) as node:
        yield node


@pytest.fixture
def on_host() -> Iterator[Archived]:
    with archived(ASYNCHRONOUS, on_host=True) as node:
        yield node


def receipts(node: Archived) -> set[str]:
    return {file.stem for file in node.run_folder.glob("shop.spool/**/*.ok")}


def has_failed(node: Archived) -> bool:
    return (node.run_folder / "shop.push-failed").exists()


def hang_pushes(node: Archived) -> list[str]:
    """Freeze the repository's server, and return WAL files that an asynchronous process has begun to push."""
    node.signal_repository_server(signal.SIGSTOP)
    names = node.write_files(3)
    until(lambda: any(b":async" in Path(f"/proc/{pid}/cmdline").read_bytes() for pid in node.pushers()))
    return names


@pytest.mark.parametrize("on_host", [False, True])
@pytest.mark.parametrize("keys", ["", ASYNCHRONOUS])
def test_wal_arrives_encrypted_and_comes_back(keys: str, on_host: bool):
    with archived(keys, on_host=on_host) as node:
        names = node.write_files(5)
        node.wait_for_archive()
        assert {*names} <= node.archived()
        assert bool(receipts(node)) == bool(keys)
        assert all(file.read_bytes().startswith(b"Salted__") for file in node.path.glob("archive/**/*.zst"))
        assert node.path.stat().st_mode & 0o007 == 0
        asyncio.run(node.run(push_command(STANZA, f"{node.server.data}/pg_wal/{names[0]}"), user="postgres"))
        node.pgbackrest("archive-get", names[-1], f"{node.folder}/fetched")
        assert (node.folder / "fetched").read_bytes() == (node.server.data / "pg_wal" / names[-1]).read_bytes()
        found = asyncio.run(contents.info(node, STANZA))
        listed = asyncio.run(contents.list_segments(node, STANZA, found.archive_id, [names[-1][:16]], 1 << 20))
        assert (len(listed), node.probe()) == (len(node.archived()), "")


def test_nothing_is_archived_into_an_empty_mount_point(in_directory: Archived):
    node, away = in_directory, in_directory.folder / "unmounted"
    node.mount_point.rename(away)
    node.mount_point.mkdir()
    shutil.chown(node.mount_point, "postgres")
    names = node.write_files(2)
    until(lambda: has_failed(node))
    with pytest.raises(Unavailable, match=r"tuchanka-archive is missing.*mount the file system"):
        asyncio.run(keeper.maintain_archive(node, KeptInstance(STANZA, 17, node.server.port, 1, 1)))
    assert ([*node.mount_point.iterdir()], node.with_status("ready")) == ([], {*names})
    deployment: Any = SimpleNamespace(topology=node.topology, machine=lambda _: node)
    obstacles, (warning,) = asyncio.run(inspect_place(deployment, [node.topology], bare=(), seen=["pg1"]))
    assert (obstacles, warning.hint) == ([], "mount the file system of the archive")
    away.replace(node.mount_point)
    node.wait_for_archive()
    assert {*names} <= node.archived()


def test_a_receipt_of_an_earlier_server_acknowledges_nothing(in_directory: Archived):
    """As after a rewind or a restore, where the name of a file may mean other WAL."""
    node = in_directory
    (last,) = node.write_files(1)
    node.wait_for_archive()
    for pid in node.pushers():  # the watcher would delete the spool
        os.kill(pid, signal.SIGKILL)
    node.server.stop()
    (queue,) = node.run_folder.glob("shop.spool/archive/shop/out")
    for step in range(1, 5):
        (queue / f"{int(last, 16) + step:024X}.ok").touch()
    node.server.start()
    names = node.write_files(2)
    node.wait_for_archive()
    assert {*names} <= node.archived()


@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGQUIT, signal.SIGKILL])
def test_a_hung_host_delays_no_stop_and_no_push_outlives_the_server(on_host: Archived, end: signal.Signals):
    node = on_host
    names = hang_pushes(node)
    assert node.server.process is not None
    node.server.process.send_signal(end)
    node.server.process.wait(timeout=HANGS_S)
    until(lambda: not node.pushers(), "the end of the pushes")
    assert {*names} <= node.with_status("ready")
    assert not (node.run_folder / "shop.async-failed").exists()  # they didn't end by a timeout
    node.signal_repository_server(signal.SIGCONT)
    node.server.start()
    node.wait_for_archive()
    assert {*names} <= node.archived()


def test_the_limit_holds_while_the_host_hangs(on_host: Archived):
    node = on_host
    node.change_setting("LIMIT", 4 << 20)
    node.change_setting("PUSH_TIMEOUT_S", 0)
    names = hang_pushes(node) + node.write_files(5)
    until(lambda: len(node.with_status("ready")) <= 4, "the drop of the oldest files")
    kept = node.with_status("ready")
    node.signal_repository_server(signal.SIGCONT)
    node.wait_for_archive()
    assert {*names[-4:]} == kept <= node.archived()


def test_a_file_that_cannot_be_pushed_is_not_acknowledged_and_no_later_file_is(on_host: Archived):
    node = on_host
    (last,) = node.write_files(1)
    node.wait_for_archive()
    node.signal_repository_server(signal.SIGSTOP)
    (folder,) = node.path.glob(f"archive/shop/*/{last[:16]}")
    blocker = folder / f"{int(last, 16) + 2:024X}-{'0' * 40}.zst"
    blocker.touch()
    names = node.write_files(5)
    node.signal_repository_server(signal.SIGCONT)
    until(lambda: has_failed(node))
    assert node.with_status("ready") == {*names[1:]}
    blocker.unlink()
    node.wait_for_archive()
    assert {*names} <= node.archived()


@contextmanager
def locked(node: Archived, directory: str) -> Iterator[None]:
    """Hold the lock of pushes in a directory of the repository host, by its old and its new name."""
    lock = "mkdir -p $0; cd $0; exec 8> shop-archive.lock 9> shop-archive-1.lock; flock 8; flock 9; echo; cat"
    argv = ["sh", "-ec", lock, str(node.folder / directory)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **node.server.account) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        yield


def test_a_primary_waits_neither_for_a_lost_primary_nor_for_its_keeper(on_host: Archived):
    node = on_host
    with locked(node, "host-locks-pg2"), locked(node, "host-locks"):
        (name,) = node.write_files(1)
        node.wait_for_archive()
    next(node.path.glob(f"archive/**/{name}-*")).unlink()
    with locked(node, "host-locks-pg1"):
        asyncio.run(node.run(push_command(STANZA, f"{node.server.data}/pg_wal/{name}"), user="postgres"))
    assert name in node.archived()


def test_the_probe_names_what_is_wrong_with_the_host(on_host: Archived):
    node = on_host
    marker = node.path / "tuchanka-archive"
    marker.unlink()
    assert f"on vault, {marker} is missing" in node.probe()
    marker.touch()
    with pytest.raises(Unavailable, match="access denied"):
        asyncio.run(contents.ask(node, ["pgbackrest", "--stanza=other", "repo-ls"]))
    node.signal_repository_server(signal.SIGKILL)
    assert "the request to the repository host vault" in node.probe()


def test_another_version_on_the_host_is_named(on_host: Archived):
    node = on_host
    version = subprocess.check_output(["pgbackrest", "version"], text=True).split()[1]
    other, program = f"1{version[1:]}", node.folder / "other-pgbackrest"
    original = Path(shutil.which("pgbackrest") or "").read_bytes()
    program.write_bytes(original.replace(f"{version}\0".encode(), f"{other}\0".encode()))
    program.chmod(0o755)
    node.signal_repository_server(signal.SIGKILL)
    node.start_repository_server(str(program))
    says = f"pgBackRest is {version} here and {other} on the other machine"
    assert says in node.probe()
    with pytest.raises(Unavailable, match=says):
        asyncio.run(contents.info(node, STANZA))


@pytest.mark.long
@pytest.mark.parametrize("on_host", [False, True])
def test_the_keeper_makes_a_backup_from_which_a_point_in_time_is_recovered(
    on_host: bool, monkeypatch: pytest.MonkeyPatch
):
    version = subprocess.check_output(["pgbackrest", "version"], text=True).split()[1]
    if on_host and version < LEAST_VERSION_WITH_HOST:
        pytest.skip(f"pgBackRest {version} makes backups only on the repository host")
    with archived(f'{ASYNCHRONOUS}backup_from = "primary"', on_host=on_host, segment_mib=16) as node:
        monkeypatch.setattr(keeper, "SOCKETS", str(node.run_folder))
        major = int((node.server.data / "PG_VERSION").read_text())
        kept = KeptInstance(STANZA, major, node.server.port, 3600, 3600, str(node.server.data))
        asyncio.run(keeper.maintain_archive(node, kept))
        ((position,),) = node.sql("create table kept as select 42 as n", "select pg_current_wal_lsn()::text")
        _, lost, _ = node.write_files(3)
        node.sql("delete from kept")
        node.write_files(1)
        node.wait_for_archive()
        next(node.path.glob(f"archive/**/{lost}-*")).unlink()
        asyncio.run(keeper.maintain_archive(node, kept))
        assert asyncio.run(archive_status(node, node.name, STANZA, kept.port)).findings == ()
        assert lost in node.archived()
        target = Target("lsn", position=str(position))
        backup = check_target(target, asyncio.run(contents.info(node, STANZA)), time.time(), STANZA)
        node.server.stop()
        node.pgbackrest("--delta", f"--set={backup.label}", "--type=lsn", f"--target={position}", "restore")
        (node.server.data / "postgresql.auto.conf").write_text(f"recovery_target_lsn = '{position}'\n")
        node.server.start()
        until(lambda: node.sql("select pg_is_wal_replay_paused()") == [(True,)], "the end of the replay")
        assert node.sql("select n from kept") == [(42,)]


def test_the_outcome_of_a_check_is_stored_in_the_archive(on_host: Archived):
    assert asyncio.run(read_outcomes(on_host, STANZA)) == {}
    for outcome in (Outcome(1, problem="a file is damaged"), Outcome(2)):
        asyncio.run(store_outcome(on_host, STANZA, "verify", outcome))
        assert asyncio.run(read_outcomes(on_host, STANZA)) == {"verify": outcome}


@pytest.mark.parametrize(("keys", "suffix"), [("", ".partial"), (ASYNCHRONOUS, ".partial"), ("", "")])
def test_only_a_partial_segment_may_differ_from_the_archived_file(keys: str, suffix: str):
    with archived(keys, on_host=True) as node:
        first, second = node.write_files(2)
        node.wait_for_archive()
        wal = node.server.data / "pg_wal"
        earlier, name = node.folder / f"{first}{suffix}", f"{first}{suffix}"
        shutil.copyfile(wal / first, earlier)
        asyncio.run(node.run(push_command(STANZA, str(earlier)), user="postgres"))
        shutil.copyfile(wal / second, wal / name)
        (wal / f"archive_status/{name}.ready").touch()
        (later,) = node.write_files(1)
        until(lambda: has_failed(node) or later in node.with_status("done"))
        assert (later in node.with_status("done")) == bool(suffix)
