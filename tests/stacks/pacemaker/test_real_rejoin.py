"""The plan and the rewind of a former primary beside its successor, on plain servers of each installed version."""

import asyncio
import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.measure.heartbeat.server import Server, created, list_versions
from tests.patience import until
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres import copy_checks, discarded_wal, own_files, pg_rewind, storage
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import Work
from tuchanka.node.restore.facts import NodeSeen, Seen, ServerSeen
from tuchanka.node.restore.local import LocalRestorer
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings
from tuchanka.node.restore.plan import check_copy, make_plan

pytestmark = pytest.mark.slow

SETTINGS = (
    "wal_log_hints = on\nwal_keep_size = 64MB\nautovacuum = off\nfsync = off\nwal_retrieve_retry_interval = 10\n"
)


class Copies:
    """``old`` is a stopped primary, and ``new`` a copy of it that has not been started."""

    def __init__(self, old: Server, new: Server) -> None:
        self.old, self.new = old, new
        old.sql("create role replicator superuser login", "create table orders ()", "checkpoint")
        old.stop()
        (old.data / "postgresql.conf").write_text(SETTINGS)
        (old.data / "pg_hba.conf").write_text("local all all trust\nlocal replication all trust\n")
        old.start()
        old.sql("checkpoint")
        subprocess.run(["cp", "-a", old.data, new.data], check=True)
        (new.data / "postmaster.pid").unlink()
        old.sql("insert into orders default values")
        old.stop()
        # As on Debian, the configuration is outside the data directory.
        (old.data / "postgresql.conf").rename(old.folder / "postgresql.conf")
        self.programs = old.folder / "bin"
        subprocess.run(["cp", "-rs", old.programs, self.programs], check=True)
        places = {"data": str(old.data), "config": str(old.folder), "programs": str(self.programs)}
        version = int((old.data / "PG_VERSION").read_text())
        self.kept = KeptInstance("shop", version, new.port, {"b": str(new.folder)}, "a", places)
        settings = NodeSettings("a", "prod", True, (), (self.kept,), rejoins=True)
        self.restorer = LocalRestorer(ThisMachine("a"), settings, ignore_note)

    def promote(self) -> None:
        (self.new.data / "standby.signal").touch()
        self.new.start()
        self.new.sql("select pg_promote()", "checkpoint")

    def inspect(self) -> Seen:
        return asyncio.run(self.restorer.inspect(self.kept, ServerSeen("b")))

    def start_standby(self) -> None:
        conninfo = f"primary_conninfo = 'host={self.new.folder} port={self.new.port} user=replicator'"
        (self.old.data / "postgresql.conf").write_text(SETTINGS + conninfo)
        (self.old.data / "standby.signal").touch()
        self.old.start()


async def run_without_unit(machine: Runner, work: Work, _: Note, outputs: list[str] | None = None) -> None:
    for command in work.commands:
        done = await machine.run(command.argv, stdin=command.stdin.encode(), user=command.user, timeout=600)
        if outputs is not None:
            outputs.append(done.stderr)


@pytest.fixture(params=list_versions(), ids=lambda programs: programs.parent.name)
def copies(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Copies]:
    with created(request.param) as old, tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        new = Server(Path(folder), request.param)
        monkeypatch.setattr(storage, "run_as_root", AsyncMock())
        monkeypatch.setattr(copy_checks, "run_work", run_without_unit)
        monkeypatch.setattr(pg_rewind, "FLUSH", "")
        monkeypatch.setattr(discarded_wal, "SAVED", f"{folder}/saved")
        monkeypatch.setattr(own_files, "SAVED", f"{folder}/saved")
        monkeypatch.setattr(InstancePaths, "pgpass", os.devnull)
        try:
            yield Copies(old, new)
        finally:
            new.stop()


def test_a_former_primary_is_rewound_to_a_read_only_primary(copies: Copies):
    copies.promote()
    copies.new.sql("alter system set default_transaction_read_only = on", "select pg_reload_conf()")
    seen = copies.inspect()
    with raises_code(RestoreRefused, "only-copy", "1 transaction with 1 row"):
        check_copy(replace(seen, copy=replace(seen.copy, marks=Marks(sole=True))), force=False)
    steps = {step.action: step for step in make_plan([seen], NodeSeen("a"), force=False)}
    for action in ("save-wal", "rewind"):
        asyncio.run(copies.restorer.do_step(steps[action], ignore_note))
    assert len([*Path(steps["save-wal"].wal.directory).iterdir()]) == 1
    copies.new.sql("checkpoint")
    copies.start_standby()
    until(lambda: copies.old.sql(f"select {STREAMS}")[0][0], "the stream")
    assert not copies.old.sql("select 1 from orders")


@pytest.mark.parametrize("last", ["select", "checkpoint", "select pg_switch_wal()"])
def test_a_crashed_primary_with_torn_pages_is_rewound_without_a_recovery(
    copies: Copies, last: str, monkeypatch: pytest.MonkeyPatch
):
    old, new, tables = copies.old, copies.new, ("shared", "own", "cut")
    (old.data / "postgresql.conf").write_text(SETTINGS)
    old.start()
    for table in tables:
        old.sql(f"create table {table} as select generate_series(1, 5000) as n", f"create index on {table} (n)")
    old.sql("checkpoint", "update shared set n = -n", "create table young as select 1 as n")
    subprocess.run(["cp", "-aT", old.data, new.data], check=True)
    (new.data / "postmaster.pid").unlink()
    old.sql("create unlogged table scratch as select generate_series(1, 5000) as n")
    scratch = old.sql("select pg_relation_filepath('scratch')")[0][0]
    old.sql("delete from cut", "vacuum cut", "drop table young", "update own set n = 0", last)
    files = [old.data / old.sql(f"select pg_relation_filepath('{table}')")[0][0] for table in tables[:2]]
    old.stop()
    for path in files:
        with path.open("r+b") as file:
            file.write(b"torn" * 1024)
    copies.promote()
    # The primary has used the same file name for a relation that it has only extended.
    (old.data / scratch).write_bytes(b"rows" * 2048)
    (new.data / scratch).write_bytes(bytes(8192))
    outputs = []
    monkeypatch.setattr(copy_checks, "run_work", partial(run_without_unit, outputs=outputs))
    (rewind,) = (step for step in make_plan([copies.inspect()], NodeSeen("a"), force=True) if step.action == "rewind")
    asyncio.run(copies.restorer.do_step(rewind, ignore_note))
    assert "rewinding from last common checkpoint" in "".join(outputs)
    assert "crash recovery" not in "".join(outputs)
    assert (old.data / scratch).read_bytes() == bytes(8192)
    new.sql("checkpoint")
    copies.start_standby()
    until(lambda: old.sql(f"select {STREAMS}")[0][0], "the stream")
    for table, scan in product((*tables, "young"), ("seqscan", "indexscan")):
        query = f"set enable_{scan} = off", f"select n from {table} order by n"  # noqa: S608 - constants
        assert old.sql(*query) == new.sql(*query) != []


def test_a_copy_is_compared_with_a_primary_that_lacks_its_history(copies: Copies):
    copies.promote()
    copies.new.stop()
    subprocess.run(["cp", "-aT", copies.new.data, copies.old.data], check=True)
    copies.promote()
    (copies.new.data / "pg_wal/00000002.history").unlink()  # as after a base backup
    check_copy(copies.inspect(), force=False)


def test_another_history_of_the_timeline_never_passes_for_the_primarys(copies: Copies):
    copies.new.start()
    copies.new.sql("create table other as select generate_series(1, 10000)")
    with raises_code(RestoreRefused, "only-copy", "differs from"):
        check_copy(copies.inspect(), force=False)

    copies.new.sql("alter system set wal_keep_size = 0", "select pg_reload_conf()")
    copies.new.sql(*2 * ("select pg_switch_wal()", "checkpoint"))
    with raises_code(RestoreRefused, "only-copy", "cannot be compared"):
        check_copy(copies.inspect(), force=False)

    for program in ("pg_receivewal", "pg_controldata"):
        (copies.programs / program).unlink()
        with raises_code(DeploymentError, "state-unknown", program):
            copies.inspect()
    control = copies.old.data / "global/pg_control"
    content = control.read_bytes()
    os.truncate(control, 100)
    seen = copies.inspect()
    check_copy(seen, force=False)
    with raises_code(RestoreRefused, "only-copy", "no control file"):
        check_copy(replace(seen, copy=replace(seen.copy, marks=Marks(sole=True))), force=False)

    control.write_bytes(content)
    copies.start_standby()  # the primary rejects each of its WAL receivers
    assert not any(copies.old.sql(f"select {STREAMS}")[0][0] for _ in range(50))
