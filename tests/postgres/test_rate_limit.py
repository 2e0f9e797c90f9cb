"""``--max-rate`` slows down the real pg_rewind and pgBackRest, which have no rate limit, and harms no data."""

import asyncio
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.archive.plain import NEEDS_PGBACKREST, STANZA, Archived, archived
from tests.measure.heartbeat.server import Server
from tests.patience import until
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.archive import pgbackrest
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_unit import Command, Work, limit_rate, run_work, stop_work

pytestmark = [pytest.mark.slow, pytest.mark.long, NEEDS_PGBACKREST]

HERE, PATHS = ThisMachine("here"), InstancePaths(17, STANZA)
RATE = 4 << 20
ROWS = 6_500
FILL = (
    "create table big (n int, filler text) with (fillfactor = 10)",
    f"insert into big select n, repeat('x', 700) from generate_series(1, {ROWS}) n",  # noqa: S608
)
SIZE = "select pg_relation_size('big')"


@pytest.fixture(autouse=True)
def work_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr("tuchanka.node.postgres.work_unit.DIRECTORY", str(tmp_path / "work"))
    yield
    asyncio.run(stop_work(HERE, PATHS))


def run_limited(work: Work, at_least_bytes: int) -> None:
    """A second's worth may pass before the first pause, and another after the last."""
    began = time.monotonic()
    with limit_rate(RATE):
        asyncio.run(run_work(HERE, work))
    assert time.monotonic() - began > at_least_bytes / RATE - 2


def pgbackrest_command(node: Archived, *words: str) -> list[Command]:
    environment = (f"{name}={value}" for name, value in node.environment.items())
    return [Command(["env", *environment, *pgbackrest.command(STANZA, *words)])]


def test_backup_and_restore():
    with archived('backup_from = "primary"', segment_mib=16) as node:
        ((size,),) = node.sql(*FILL, SIZE)
        assert isinstance(size, int)
        node.sql("checkpoint")
        node.wait_for_archive()
        backup = pgbackrest_command(node, "--type=full", "backup")
        run_limited(Work("backup", PATHS, backup, program="pgbackrest", counter="rchar", throttled=True), size)
        node.server.stop()
        subprocess.run(["find", node.server.data, "-mindepth", "1", "-delete"], check=True)
        restore = pgbackrest_command(node, "restore")
        run_limited(Work("restore", PATHS, restore, program="pgbackrest", throttled=True), size)
        (node.server.data / "postgresql.auto.conf").write_text("")
        node.server.start()
        assert node.sql("select count(*) from big") == [(ROWS,)]


def test_rewind():
    with archived(segment_mib=16) as node:
        old = node.server
        node.sql("alter system set wal_log_hints = on")
        node.sql("alter system set archive_mode = off")
        old.stop()
        old.start()
        (folder := node.folder / "new").mkdir()
        new = Server(folder, old.programs)
        copy = [old.programs / "pg_basebackup", "-D", new.data, "-h", old.folder, "-p", str(old.port), "-Ncfast"]
        subprocess.run(copy, check=True, cwd=folder, **old.account)
        (new.data / "standby.signal").touch()
        try:
            new.start()
            new.sql("select pg_promote()", database="postgres")
            node.sql("create table diverged ()")
            old.stop()
            ((size,),) = new.sql(*FILL, "checkpoint", SIZE, database="postgres")
            source = f"host={new.folder} port={new.port} dbname=postgres"
            rewind = [f"{old.programs}/pg_rewind", "-D", str(old.data), "--source-server", source, "--progress"]
            run_limited(Work("rewind", PATHS, [Command(rewind)], program="pg_rewind", throttled=True), size)
        finally:
            new.stop()
        old.start()
        until(lambda: node.sql("select not pg_is_in_recovery()") == [(True,)], "the end of the recovery")
        assert node.sql("select count(*), to_regclass('diverged') from big") == [(ROWS, None)]
