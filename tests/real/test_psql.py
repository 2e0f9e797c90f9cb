"""psql runs on a server, and uses the files of the user's computer; a switchover's warning names unlogged tables."""

import asyncio
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import binaries
from tests.real.loopback import sshd, write_ssh_config
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.machines.servers import Server, server
from tuchanka.node.postgres.psql import AS_POSTGRES, psql
from tuchanka.postgres.unlogged import describe_unlogged
from tuchanka.ui.cli.psql_files import read_invocation, run_among_files

pytestmark = [pytest.mark.lab, pytest.mark.apart]

DATA = "/run/data"
SETUP = f"""
mount -t tmpfs tmpfs /var/tmp
install -d -o postgres {DATA} /run/postgresql
{AS_POSTGRES} {binaries()}/initdb -N {DATA}
{AS_POSTGRES} {binaries()}/pg_ctl -D {DATA} -l {DATA}/log -o '-p 5432 -h "" -k /run/postgresql' start
"""
Psql = Callable[..., tuple[int, str, str]]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("psql")
    with sshd(folder, "pg1", SETUP) as running:
        yield server("pg1", "pg1", str(write_ssh_config(folder / "config", {"pg1": running})))


@pytest.fixture
def run_psql(
    node: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Iterator[Psql]:
    """Run psql from a directory that the server lacks; no copy may remain there."""
    (tmp_path / "my work" / "sql").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "my work")

    def run(*words: str) -> tuple[int, str, str]:
        command = [*AS_POSTGRES.split(), "psql", "-XAtq", "-p", "5432"]
        return run_among_files(node, command, read_invocation(words)), *capfd.readouterr()

    yield run
    assert asyncio.run(node.run(["sh", "-c", "ls -A /var/tmp"])).stdout == ""


def test_files_commands_and_standard_input_run_in_their_order(run_psql: Psql, tmp_path: Path):
    Path("sql/a.sql").write_text("select 1")
    (tmp_path / "b.sql").write_text("select 3;")
    Path("-").write_text("select 5;")
    Path("stdin").write_text("select 4;")
    former_stdin = os.dup(0)
    try:
        with Path("stdin").open("rb") as file:
            os.dup2(file.fileno(), 0)
        words = ("postgres", "-1fsql/a.sql", "-c", "select 2", f"--file={tmp_path}/b.sql", "-f", "-", "--file", "./-")
        assert run_psql(*words) == (0, "1\n2\n3\n4\n5\n", "")
    finally:
        os.dup2(former_stdin, 0)
        os.close(former_stdin)


def test_a_script_finds_the_files_that_it_names(run_psql: Psql):
    Path("sql/all.sql").write_text("\\ir table.sql\n\\copy rows from 'my rows.csv' csv\n\\i sql/sum.sql\n")
    Path("sql/table.sql").write_text("create temporary table rows (n int);")
    Path("sql/sum.sql").write_text("select sum(n) from rows;")
    Path("my rows.csv").write_text("20\n22\n")
    assert run_psql("-f", "sql/all.sql") == run_psql("-c", r"\i sql/all.sql") == (0, "42\n", "")


def test_an_error_has_the_files_name_and_line_and_psqls_status(run_psql: Psql):
    Path("sql/bad.sql").write_text("select 1;\nselect 1 / 0;\n")
    status, out, err = run_psql("-v", "ON_ERROR_STOP=1", "-f", "sql/bad.sql")
    assert (status, out) == (3, "1\n")
    assert err.startswith("psql:sql/bad.sql:2: ERROR")


def test_the_output_and_the_log_reach_the_users_files(run_psql: Psql):
    Path("log").write_text("earlier\n")
    Path("out").write_text("earlier\n")
    assert run_psql("-o", "out", "-L", "log", "-c", "select 42") == (0, "", "")
    assert Path("out").read_text() == "42\n"
    assert Path("log").read_text().startswith("earlier\n")
    assert "select 42" in Path("log").read_text()


def test_a_file_that_a_script_writes_fails_instead_of_vanishing(run_psql: Psql):
    Path("export.sql").write_text("\\copy (select 1) to 'rows.csv'\n")
    assert "rows.csv: Permission denied" in run_psql("-f", "export.sql")[2]


def test_unlogged_tables_are_named(node: Server):
    def describe(port: int = 5432) -> str | None:
        return asyncio.run(describe_unlogged(node, InstancePaths(17, "shop", found={"data": DATA}), port))

    def execute(statements: str, database: str = "my shop") -> None:
        asyncio.run(psql(node, 5432, f"set search_path = public; {statements}", database=database))

    assert describe() is None
    execute('create database "my shop"', "postgres")
    execute("create table orders (id serial); create unlogged table cache (id serial primary key, body text)")
    assert describe() == '"my shop".public.cache'
    assert "not all could be named" in str(describe(port=1))
    execute("select format('create unlogged table t%s ()', n) from generate_series(1, 11) n \\gexec")
    assert str(describe()).endswith(", and 2 more")
