"""The advice of docs/applications.md on cancelled commits, with real drivers and a synchronous standby."""

import asyncio
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import asyncpg
import psycopg
import pytest

from tests.conftest import ROOT
from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries
from tests.measure.session.replicated import Standby, pair
from tests.patience import HANGS_S, until
from tuchanka.measure.analysis.advice import find_advice
from tuchanka.measure.client.cancelling import WRITE_WAL
from tuchanka.measure.events.kinds import Event, Write
from tuchanka.measure.heartbeat.config import Config, InstanceConfig
from tuchanka.measure.heartbeat.recorder import record
from tuchanka.services.heartbeat import DATABASE

pytestmark = pytest.mark.slow

INSERT = "INSERT INTO orders VALUES (1)"
DO_UPDATE = "ON CONFLICT (id) DO UPDATE SET id = excluded.id"
SAFE, DO_NOTHING = f"{INSERT} {DO_UPDATE}", f"{INSERT} ON CONFLICT DO NOTHING"
WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
LOCAL = "SET synchronous_commit = local"
WARNING = "warning 01000"
JDBC = Path("/usr/share/java/postgresql.jar")
needs_jdbc = pytest.mark.skipif(not (JDBC.exists() and shutil.which("javac")), reason="needs a JDK and pgjdbc")


def start_without_standby() -> Iterator[tuple[Server, Standby]]:
    """Yield a primary whose commits wait, and its synchronous standby, which is stopped."""
    programs = binaries()
    if programs is None:
        pytest.skip("needs PostgreSQL's server programs and a user to run them")
    with pair(programs) as (primary, standby):
        standby.stop()
        primary.sql("CREATE TABLE orders (id int PRIMARY KEY)", f"ALTER TABLE orders OWNER TO {USER}")
        primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        until(lambda: commit(primary, WRITE_WAL) == WARNING, "commits that wait")
        yield primary, standby


own_servers = pytest.fixture(start_without_standby, name="own_servers")
shared_servers = pytest.fixture(start_without_standby, name="shared_servers", scope="module")


@pytest.fixture
def primary(shared_servers: tuple[Server, Standby]) -> Server:
    server, _ = shared_servers
    cancel_when_waiting(server, lambda: str(server.sql(LOCAL, "TRUNCATE orders")))
    return server


def find_url(server: Server) -> str:
    return f"postgresql://{USER}:{PASSWORD}@127.0.0.1:{server.port}/{DATABASE}"


def execute(server: Server, statement: str) -> str:
    """Return what a client of psycopg with a notice handler sees."""
    warnings: list[str] = []
    with psycopg.connect(find_url(server), autocommit=True) as connection:
        connection.add_notice_handler(lambda notice: warnings.append(f"warning {notice.sqlstate}"))
        try:
            connection.execute(statement)
        except psycopg.Error as error:
            return f"error {error.sqlstate}"
    return warnings[0] if warnings else "success"


def cancel_when_waiting(server: Server, client: Callable[[], str], number: int = signal.SIGINT) -> str:
    """Run the client, and signal each backend that waits for the standby; SIGINT is what a cancel request sends."""
    with ThreadPoolExecutor() as threads:
        result = threads.submit(client)
        until(lambda: result.done() or server.sql(WAITING), "a result or a wait")
        for (pid,) in server.sql(WAITING):
            os.kill(pid, number)
        return result.result(HANGS_S)


def commit(server: Server, statement: str) -> str:
    """Return "success" for a commit that does not wait for the standby, and ``WARNING`` for a commit that does."""
    return cancel_when_waiting(server, lambda: execute(server, statement))


def outlast_early_timeouts(client: Callable[[int], str]) -> str:
    """Run the client with longer and longer timeouts, until its statement gets as far as the commit."""
    return next(result for seconds in (1, 10, 100) if (result := client(seconds)) != "error 57014")


@pytest.mark.parametrize(
    ("retry", "result"),
    [
        (SAFE, WARNING),
        (f"BEGIN; {DO_NOTHING}; {WRITE_WAL}; COMMIT", WARNING),
        (DO_NOTHING, "success"),
        (f"BEGIN; {DO_NOTHING}; SELECT pg_current_xact_id(); COMMIT", "success"),
        ("SELECT 1 / count(*) FROM orders", "success"),
        (INSERT, "error 23505"),
    ],
)
def test_only_a_retry_that_writes_waits_for_the_standby(primary: Server, retry: str, result: str) -> None:
    assert commit(primary, INSERT) == WARNING
    assert commit(primary, retry) == result


def test_client_min_messages_can_hide_the_warning(primary: Server) -> None:
    assert commit(primary, f"SET client_min_messages = error; {SAFE}") == "success"


def test_statement_timeout_cancels_a_commit_in_a_block(primary: Server) -> None:
    def run_block(seconds: int) -> str:
        primary.sql(LOCAL, f"ALTER ROLE {USER} SET statement_timeout = '{seconds}s'")
        try:
            return execute(primary, f"DO $$ BEGIN {SAFE}; COMMIT; END $$")
        finally:
            primary.sql(LOCAL, f"ALTER ROLE {USER} RESET statement_timeout")

    assert outlast_early_timeouts(run_block) == WARNING


async def time_out_with_psycopg(url: str, statement: str, seconds: float) -> None:
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as connection, asyncio.timeout(seconds):
        await connection.execute(statement)


async def time_out_with_asyncpg(url: str, statement: str, seconds: float) -> None:
    connection = await asyncpg.connect(url, command_timeout=seconds)
    try:
        await connection.execute(statement)
    finally:
        await connection.close(timeout=10 * seconds)


@pytest.mark.parametrize("client", [time_out_with_psycopg, time_out_with_asyncpg])
def test_python_drivers_cancel_and_report_the_timeout(primary: Server, client: Callable) -> None:
    def leave_visible_row(seconds: int) -> bool:
        with pytest.raises(TimeoutError):
            asyncio.run(client(find_url(primary), SAFE, seconds))
        # asyncpg gives its cancel request up after the same timeout, and the commit then keeps the row locked.
        uncancelled = primary.sql(WAITING)
        for (pid,) in uncancelled:
            os.kill(pid, signal.SIGINT)
        return not uncancelled and bool(primary.sql("TABLE orders"))

    for attempt in ("the first attempt", "the retry"):
        assert any(map(leave_visible_row, (1, 10, 100))), attempt
    asyncio.run(client(find_url(primary), DO_NOTHING, HANGS_S))


def test_asyncpg_passes_the_warning_to_a_log_listener(primary: Server) -> None:
    async def insert() -> str:
        connection, warnings = await asyncpg.connect(find_url(primary)), []
        connection.add_log_listener(lambda _, message: warnings.append(f"warning {message.sqlstate}"))
        await connection.execute(SAFE)
        seen = " ".join(warnings)
        await connection.close()
        return seen

    assert cancel_when_waiting(primary, lambda: asyncio.run(insert())) == WARNING


def run_jdbc(server: Server, mode: str, seconds: int) -> str:
    url, source = f"jdbc:postgresql://127.0.0.1:{server.port}/{DATABASE}", Path(__file__).with_name("Insert.java")
    environment = {**os.environ, "PGUSER": USER, "PGPASSWORD": PASSWORD}
    command = ["java", "-cp", JDBC, source, url, SAFE, mode, str(seconds)]
    return subprocess.check_output(command, env=environment, text=True, timeout=HANGS_S)


@needs_jdbc
def test_pgjdbc_only_warns_of_a_cancelled_commit(primary: Server) -> None:
    assert outlast_early_timeouts(lambda seconds: run_jdbc(primary, "query", seconds)) == WARNING
    assert cancel_when_waiting(primary, lambda: run_jdbc(primary, "commit", 0)) == WARNING


@needs_jdbc
def test_the_socket_timeout_of_pgjdbc_fails_and_cancels_nothing(primary: Server) -> None:
    assert run_jdbc(primary, "socket", 1) == "error 08006"
    until(lambda: primary.sql(WAITING), "a commit that still waits")
    assert primary.sql("TABLE orders") == []


def test_the_retry_after_a_crash_succeeds_only_with_the_standby(own_servers: tuple[Server, Standby]) -> None:
    primary, standby = own_servers
    assert cancel_when_waiting(primary, lambda: execute(primary, INSERT), signal.SIGKILL) == "error None"
    log = primary.folder / "log"
    until(lambda: log.read_text().count("ready to accept connections") == 2, "the restart")
    primary.sql("CHECKPOINT")  # older minor releases wait for the standby only once the checkpointer runs
    assert (commit(primary, DO_NOTHING), commit(primary, SAFE)) == ("success", WARNING)

    standby.start()
    assert execute(primary, SAFE) == "success"
    primary.crash()
    standby.promote()
    assert standby.sql("TABLE orders") == [(1,)]


def record_until(server: Server, is_enough: Callable[[list[Write]], bool]) -> list[Write]:
    """Run the cancelling client of the trials, and return its attempts."""
    instance = InstanceConfig("shop", server.port, DATABASE, USER, PASSWORD, "127.0.0.1", cancels=True)
    stop, writes = asyncio.Event(), []

    def note(event: Event) -> None:
        if isinstance(event, Write):
            writes.append(event)
            if is_enough(writes):
                stop.set()

    asyncio.run(record(Config("run", (instance,), duration_s=HANGS_S), note, stop))
    assert stop.is_set()
    return writes


def test_the_client_of_the_trials_repeats_a_row_until_the_standby_has_it(own_servers: tuple[Server, Standby]) -> None:
    primary, standby = own_servers
    primary.sql(LOCAL, f"ALTER ROLE {USER} SET client_min_messages = error")

    def start_standby_after_three_cancels(writes: list[Write]) -> bool:
        if writes[-1].outcome == "warned" and sum(write.outcome == "warned" for write in writes) == 3:
            standby.launch()
        return writes[-1].seq > 3

    writes = record_until(primary, start_standby_after_three_cancels)
    assert [write.seq for write in writes if write.outcome == "warned"][:3] == [1, 1, 1]
    primary.crash()
    until(lambda: (standby.folder / "log").read_text().count("ready to accept read") == 2, "the standby's start")
    standby.promote()
    assert standby.found("run") >= {write.seq for write in writes if write.outcome == "acknowledged"} >= {1, 2, 3}


def test_the_manual_the_examples_and_the_printed_advice_have_the_tested_retry() -> None:
    manual = (ROOT / "docs/applications.md").read_text()
    examples = [file.read_text() for file in (ROOT / "examples/clients").glob("*.*")]
    duplicate, cancelled = find_advice(["duplicate key value", "canceling wait for synchronous replication"])
    assert all(DO_UPDATE in text for text in (manual, *examples, duplicate, cancelled))
    assert WRITE_WAL in manual
