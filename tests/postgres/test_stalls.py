"""What stops an application, from real causes on a real server: as findings, and as ``top`` shows it."""

import asyncio
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest
from rich.console import Console

from tests.measure.heartbeat.server import DATABASE, PASSWORD, USER, Server, binaries, created
from tests.patience import until
from tuchanka.base.errors import DeploymentError
from tuchanka.base.findings import Finding
from tuchanka.cluster.primary_socket import serve_primary
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.postgres.stalls import Limits, judge_stalls, render_query
from tuchanka.postgres.workload import read_workload
from tuchanka.stacks.common.hazards import read_hazards
from tuchanka.topology.found import FoundInstance
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import load
from tuchanka.ui.cli.top import describe_workload

pytestmark = pytest.mark.slow

HERE, NEVER = ThisMachine("pg1"), Limits(*4 * [10**6])
Connect = Callable[..., psycopg.Connection]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    if (programs := binaries()) is None:
        pytest.skip("needs PostgreSQL's server programs")
    with created(programs) as running:
        running.sql(
            "alter system set max_prepared_transactions = 2",
            "alter system set shared_preload_libraries = pg_stat_statements",
            "create extension pg_stat_statements",
            database="postgres",
        )
        running.sql(
            "create table orders as select generate_series(1, 5000) id", f"alter table orders owner to {USER}"
        )
        running.sql("analyze", f"grant create on schema public to {USER}")
        running.stop()
        running.start()
        yield running


@pytest.fixture
def connect(server: Server) -> Iterator[Connect]:
    """Open a client's session, and send it statements; the last may wait."""
    with ExitStack() as sessions:

        def open_session(*statements: str, name: str = "") -> psycopg.Connection:
            login = {"user": USER, "password": PASSWORD, "dbname": DATABASE, "application_name": name}
            session = psycopg.connect(host="127.0.0.1", port=server.port, autocommit=True, **login)
            sessions.callback(session.close)
            for statement in statements[:-1]:
                session.execute(statement)
            for statement in statements[-1:]:
                session.pgconn.send_query(statement.encode())
            return session

        yield open_session
    others = "select pg_terminate_backend(pid) from pg_stat_activity where client_port > 0"
    until(lambda: not server.sql(others), "the sessions' end")


@pytest.fixture
def instance(server: Server) -> Instance:
    found = FoundInstance(programs=str(server.programs), sockets=str(server.folder))
    return replace(load(None).clusters[0].instances[0], port=server.port, found=found)


def find(server: Server, **limits: float) -> list[Finding]:
    ((stalls,),) = server.sql(f"select {render_query(NEVER._replace(**limits))}", database="postgres")
    return [*judge_stalls(stalls)]


def paste(server: Server, finding: Finding) -> list[object]:
    (statement,) = re.findall(r"run '([^']*)' there", finding.hint)
    return server.sql(statement, database="postgres")


def wait_for_waits(server: Server, count: int) -> None:
    until(lambda: server.sql("select count(*) from pg_locks where not granted") == [(count,)], "the waits")


def test_a_queue_behind_a_lock_names_its_head_and_ends_with_the_advice(server: Server, connect: Connect):
    reader = connect("begin", "select 'private' from orders", "", name="private")
    for count, statement in enumerate(("alter table orders add note text", "select 'private' from orders"), 1):
        connect(statement)
        wait_for_waits(server, count)
    assert find(server) == []
    (finding,) = find(server, lock_s=0)
    assert finding.says.startswith("has 2 sessions that wait for a lock")
    assert finding.says.endswith(f"of {USER}, pid {reader.info.backend_pid}, which is idle in transaction")
    assert "private" not in finding.text
    assert paste(server, finding) == [(True,)]
    wait_for_waits(server, 0)
    assert find(server, lock_s=0) == []


def test_a_short_wait_counts_behind_an_old_transaction(server: Server, connect: Connect):
    connect("begin", "lock orders", "select pg_sleep(2)", "")
    retry = "do $$ begin loop begin perform from orders; exception when others then end; end loop; end $$"
    connect("set lock_timeout = '1900ms'", retry)
    (finding,) = until(lambda: find(server, lock_s=2), "the finding")
    assert finding.code == "lock-wait"


def test_waits_that_stop_no_application_are_no_finding(server: Server, connect: Connect):
    connect("select pg_advisory_lock(1)", "begin isolation level repeatable read", "table orders", "", name="pg_dump")
    connect("select pg_advisory_lock(1)")
    connect("create index concurrently on orders (id)")
    connect("begin", "table orders", "")  # it has no snapshot between its statements
    wait_for_waits(server, 2)
    assert find(server, lock_s=0, idle_s=0) == []


def test_late_advice_spares_the_next_transaction_of_that_session(server: Server, connect: Connect):
    session = connect()
    session.execute("begin; update orders set id = id where id = 1")
    (finding,) = find(server, idle_s=0)
    assert finding.code == "open-transaction"
    time.sleep(1)
    session.execute("commit")
    session.execute("begin; update orders set id = id where id = 1")
    assert paste(server, finding) == []
    assert paste(server, *find(server, idle_s=0)) == [(True,)]


def test_a_prepared_transaction_is_left_to_its_manager(server: Server, connect: Connect):
    connect("begin", "lock orders", "prepare transaction 'private'", "table orders")
    try:
        wait_for_waits(server, 1)
        findings = find(server, lock_s=0, prepared_s=0)
    finally:
        server.sql("rollback prepared 'private'")
    assert [finding.code for finding in findings] == ["lock-wait", "open-transaction"]
    assert all("manager" in finding.hint and "private" not in finding.text for finding in findings)


def test_scarce_connections_name_their_role_and_the_advice_spares_transactions(server: Server, connect: Connect):
    working = connect()
    working.execute("begin")
    for _ in range(49):
        connect()
    assert find(server) == []
    connect()
    (finding,) = until(lambda: find(server), "the finding")
    assert finding.says.endswith(f"of its 57 connections for clients; {USER} has 51, of which 50 are idle")
    assert len(paste(server, finding)) == 50
    until(lambda: not find(server), "the end of the finding")
    working.execute("commit")


def test_an_open_transaction_outlives_its_role():
    (finding,) = judge_stalls({"idle": {"database": "shop", "pid": 7, "seconds": 700, "began": 1}})
    assert finding.says.startswith("has a transaction of a dropped role in shop")


@pytest.mark.parametrize(
    ("samples", "advice"),
    [
        ("1111011111", "check the link to pg2, and look"),
        ("0100000100", "check the disk"),
        ("", "check the link to pg2, and its"),
    ],
)
def test_slow_commits_blame_the_part_that_takes_the_time(samples: str, advice: str):
    server = json.dumps({"stalls": {"commits": {"standby": "pg2", "seconds": 30}}})
    (finding,) = read_hazards("shop", f"link {samples}\nserver {server}").reasons
    assert finding.hint.startswith(advice)


def test_top_answers_beside_a_table_lock_and_shows_queries_as_text(
    server: Server, connect: Connect, instance: Instance
):
    server.sql(
        "create database latin encoding latin1 template template0", "create database lost", database="postgres"
    )
    ((oid,),) = server.sql("select oid from pg_database where datname = 'lost'")
    (server.data / f"base/{oid}/PG_VERSION").unlink()
    holder = connect("select count(*) from orders", "begin", "lock orders", "select '[bold]\x1b[2J'")
    connect("table orders")
    wait_for_waits(server, 1)
    with psycopg.connect(host=str(server.folder), port=server.port, user="postgres", dbname="latin") as latin:
        latin.execute("select 'café'")
        workload = asyncio.run(read_workload(HERE, instance))
    assert (workload.tables[0]["name"], workload.tables[0]["rows"]) == ("public.orders", 5000)
    assert [*workload.unread] == ["lost"]
    assert workload.statements
    console = Console(width=200, record=True)
    console.print(*describe_workload("shop on pg1", workload))
    shown = console.export_text()
    assert "3 not idle, 1 waiting for a lock" in shown
    assert f"blocked by {holder.info.backend_pid}" in shown
    assert r"select '[bold]\x1b[2J'" in shown


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to act as postgres")
def test_the_primarys_socket_closes_a_connection_while_there_is_no_primary(instance: Instance):
    primaries = [None, HERE]

    async def find_primary() -> ThisMachine:
        if primary := primaries.pop(0):
            return primary
        raise DeploymentError("no primary")

    async def ask(directory: str) -> object:
        login = {"host": directory, "port": instance.port, "user": "postgres"}
        async with await psycopg.AsyncConnection.connect(**login) as connection:
            return await (await connection.execute("select repeat('x', 1000000), %s", ["y" * 10**6])).fetchone()

    async def try_twice() -> str:
        async with serve_primary(instance, find_primary) as directory:
            with pytest.raises(psycopg.OperationalError):
                await ask(directory)
            assert await ask(directory) == ("x" * 10**6, "y" * 10**6)
        return directory

    assert not Path(asyncio.run(try_twice())).exists()
