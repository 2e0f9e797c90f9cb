"""Servers that are started and stopped outside the cluster: real ones, and files that name somebody else."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import until
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.trial_start import glance, read_glance
from tuchanka.postgres.readiness import FACTS, FILES, check_primary, read_facts

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host"),
]


@dataclass(frozen=True)
class Elsewhere(InstancePaths):
    """An instance in a folder of the test's."""

    folder: Path = Path()

    @property
    def programs(self) -> str:
        return str(PROGRAMS)

    @property
    def data(self) -> str:
        return str(self.folder)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as one:
        yield one


def runs(data: Path) -> bool:
    return subprocess.run(["sh", "-c", pg_ctl.runs(str(data))], check=False).returncode == 0


def test_nobody_is_stopped_whom_an_old_file_names(server: Server):
    assert server.process is not None
    other = server.folder / "other"
    other.mkdir()
    other.chmod(0o777)
    assert (runs(server.data), runs(other)) == (True, False)
    file = other / "postmaster.pid"
    file.write_text(f"{server.process.pid}\n{other}\n")
    asyncio.run(pg_ctl.stop(ThisMachine("here"), Elsewhere(17, "krogan2", other), check=False))
    assert not file.exists()
    assert server.process.poll() is None


def reasons(server: Server) -> dict[str, str]:
    facts, files = (server.sql(question, database="postgres")[0][0] for question in (FACTS, FILES))
    return {one.code: one.says for one in check_primary(read_facts(facts, files))}


def test_wal_that_was_deleted_by_hand_is_missed_until_the_next_checkpoint(server: Server):
    server.sql("checkpoint", "select pg_switch_wal()", "create table more ()", database="postgres")
    assert reasons(server) == {}
    last = server.sql("select redo_wal_file from pg_control_checkpoint()", database="postgres")[0][0]
    (server.data / "pg_wal" / last).unlink()
    assert [*reasons(server)] == ["wal"]
    server.sql("checkpoint", database="postgres")
    assert reasons(server) == {}


def test_a_database_that_was_sorted_with_another_library_is_known(server: Server):
    make = "create database \"a&b\" template template0 locale_provider icu icu_locale 'en' locale 'C'"
    server.sql(make, database="postgres")
    assert "sorting" not in reasons(server)
    server.sql("update pg_database set datcollversion = '1' where datname = 'a&b'", database="postgres")
    assert "the database a&b was indexed with" in reasons(server)["sorting"]
    server.sql('drop database "a&b"', database="postgres")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to become PostgreSQL's user")
def test_settings_that_would_keep_a_server_from_starting_are_found_while_it_runs(server: Server):
    def refusal() -> str:
        command = glance(Elsewhere(17, "krogan2", server.data))
        return read_glance(subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True).stdout)

    assert refusal() == ""
    for setting, why in {
        "wal_level = minimal": "WAL streaming",
        "shared_buffers = '7 TB'": "of shared memory",
    }.items():
        server.sql(f"alter system set {setting}", database="postgres")
        assert why in refusal()
        server.sql(f"alter system reset {setting.partition(' ')[0]}", database="postgres")
    assert refusal() == ""


def test_a_transaction_that_was_left_keeps_a_database_from_being_frozen(server: Server):
    settings = {
        "max_prepared_transactions": 2,
        "autovacuum_freeze_max_age": 100_000,
        "vacuum_failsafe_age": 0,
        "autovacuum_naptime": 1,
    }
    for name, value in settings.items():
        server.sql(f"alter system set {name} = {value}", database="postgres")
    server.stop()
    server.start()
    server.sql("create table old (n int)", "begin", "insert into old values (1)", "prepare transaction 'left'")
    burn = "for n in 1..110000 loop begin insert into old values (n); exception when others then null; end; end loop"
    server.sql(f"do $$ begin {burn}; end $$")
    (says,) = reasons(server).values()
    assert "after 2,144 million more transactions" in says
    assert "because the prepared transaction left needs its old rows" in says
    server.sql("commit prepared 'left'")
    until(lambda: reasons(server) == {}, "the freezing")
