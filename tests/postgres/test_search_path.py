"""No client of tuchanka calls an ordinary role's function, even if that role owns the database and sets its path."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.measure.session.replicated import SECONDS, Measurement
from tests.patience import HANGS_S, until
from tuchanka.measure.client.connection import Deadline, connect
from tuchanka.measure.client.target import Target
from tuchanka.node import agent
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.node.session import Session
from tuchanka.services.extensions import IN_DEFAULT_SCHEMA

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(binaries() is None or os.geteuid() != 0, reason="needs root and PostgreSQL's server programs"),
]
AGENT = Path(agent.__file__).parent
QUESTION = "select 1 = 1, pg_is_in_recovery(), current_user"
TRAP = """
create role app; alter database postgres owner to app; grant create on schema public to app;
create table public.ddl_log (tag text); create table public.beats (run text, first bigint, last bigint, written float8);
create function public.log_ddl() returns event_trigger language plpgsql as 'begin insert into ddl_log values (tg_tag); end';
create event trigger log_ddl on ddl_command_end when tag in ('CREATE TABLE', 'DROP TABLE') execute function log_ddl();
set role app;
create function public.pg_is_in_recovery() returns bool language plpgsql as $$ begin raise log 'trap'; return true; end $$;
create function public.equal(int, int) returns bool language sql as 'select not public.pg_is_in_recovery()';
create function public.equal(text, text) returns bool language sql as 'select not public.pg_is_in_recovery()';
create operator public.= (function = equal, leftarg = int, rightarg = int);
create operator public.= (function = equal, leftarg = text, rightarg = text);
alter database postgres set search_path = public, pg_catalog
"""  # noqa: E501


@pytest.fixture(scope="module")
def trapped() -> Iterator[Server]:
    with created(binaries()) as server:
        server.sql(TRAP, database="postgres")
        yield server


@pytest.fixture
def server(trapped: Server) -> Iterator[Server]:
    calls = (trapped.folder / "log").read_text().count("LOG:  trap")
    yield trapped
    assert (trapped.folder / "log").read_text().count("LOG:  trap") == calls


def run_psql(server: Server, statements: str) -> str:
    argv = command(server.port, programs=str(server.programs), sockets=str(server.folder))
    return subprocess.check_output([*AS_POSTGRES.split(), *argv], input=statements, text=True, cwd="/")


def run_agent(server: Server, code: str) -> str:
    places = {"bindir": server.programs, "pghost": server.folder, "pgport": server.port}
    environment = os.environ | {f"OCF_RESKEY_{name}": str(value) for name, value in places.items()}
    argv = ["perl", f"-I{AGENT}", "-e", f"require 'server.pl'; {code}"]
    return subprocess.check_output(argv, env=environment, text=True, cwd="/")


def test_the_trap_works(trapped: Server):
    assert trapped.sql(QUESTION, database="postgres") == [(False, True, "postgres")]


def test_psql(server: Server):
    assert run_psql(server, QUESTION) == "t|f|postgres\n"


def test_an_extension_is_not_created_in_the_catalog(server: Server):
    where = "select extnamespace::regnamespace from pg_extension where extname = 'pg_buffercache'"
    assert run_psql(server, IN_DEFAULT_SCHEMA.format("create extension pg_buffercache;\n") + where) == "public\n"


def test_the_daemons_session(server: Server):
    with closing(Session(str(server.folder), server.port, "test")) as session:
        assert until(lambda: session.ask(QUESTION), "an answer") == ["t", "f", "postgres"]


def test_the_agents_session(server: Server):
    assert run_agent(server, f"print qq(@$_) for Server::fetch_rows('{QUESTION}', {HANGS_S})") == "t f postgres"


def test_the_agent_runs_no_program_as_root(server: Server):
    code = f"print Server::query_other_node('host={server.folder} port={server.port}', {HANGS_S}, '\\! id -un')"
    assert run_agent(server, code) == "postgres\n"


def test_root_follows_no_link_to_explain_a_failed_start(trapped: Server):
    secret, log = trapped.folder / "of-root", trapped.folder / "start.log"
    secret.write_text("secret")
    secret.chmod(0o600)
    argv = ["sh", "-c", pg_ctl.START, "start", log, "sh", "-c", f"ln -s {secret} {log}; false"]
    assert "secret" not in subprocess.run(argv, capture_output=True, text=True, check=False).stderr


def test_a_measuring_client_leaves_the_sessions_path_alone(server: Server):
    async def ask() -> tuple[object, bytes | None]:
        target = Target.of(f"host={server.folder} port={server.port} user=postgres dbname=postgres")
        with closing(await connect(target)) as connection:
            answer = await connection.ask(QUESTION, Deadline(HANGS_S))
            return answer.rows, connection.pg.exec_(b"show search_path").get_value(0, 0)

    assert asyncio.run(ask()) == ([["t", "f", "postgres"]], b"public, pg_catalog")


@pytest.mark.parametrize("options", [("--table", "beats"), ("--workload", "bank")])
def test_measure_finds_the_users_table_and_keeps_event_triggers_working(
    server: Server, tmp_path: Path, options: tuple[str, ...]
):
    conninfo = f"host={server.folder} port={server.port} user=postgres dbname=postgres"
    with Measurement(tmp_path, conninfo, "--duration", "2s", *options) as measurement:
        assert measurement.process.wait(SECONDS) == 0, measurement.printed
    assert run_psql(server, "select count(*) from pg_tables where schemaname = 'tuchanka_measure'") == "0\n"
