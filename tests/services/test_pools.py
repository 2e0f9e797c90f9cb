"""A declared database's own pooling and pool size, in a real PgBouncer."""

import json
import random
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager

import psycopg
import pytest

from tests.patience import HANGS_S, until
from tests.services.proxy_bed import NODES, POOLED, ProxyBed, can_query, connect
from tests.services.test_haproxy import ask_all, count_pooled, vary
from tuchanka.node.proxy import control, pools
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow


def declare(keys: str = "", of_proxy: str = "pool_size = 2") -> Topology:
    return vary(of_proxy, f'databases.shop = {{ owner = "app"{keys} }}')


@contextmanager
def slow_logins(bed: ProxyBed) -> Iterator[None]:
    bed.server.sql("alter system set pre_auth_delay = 2")
    bed.server.reload()
    try:
        yield
    finally:
        bed.server.sql("alter system reset pre_auth_delay")
        bed.server.reload()


def test_a_session_keeps_its_state_and_no_other_client_gets_it(bed: ProxyBed):
    bed.start(declare(', pooling = "session"'))
    with connect(POOLED, dbname="shop") as first, connect(POOLED, dbname="shop") as second:
        first.execute("set work_mem = '7MB'")
        shown = [session.execute("show work_mem").fetchone()[0] for session in (second, first)]
    with connect(POOLED, dbname="shop") as first, connect(POOLED, dbname="shop") as second:
        shown += [session.execute("show work_mem").fetchone()[0] for session in (second, first)]
    assert shown == ["4MB", "7MB", "4MB", "4MB"]


def test_a_pause_does_not_wait_for_sessions_and_ends_none(bed: ProxyBed):
    bed.start(declare(', pooling = "session"'))
    with (
        ThreadPoolExecutor() as pool,
        connect(POOLED, dbname="shop") as session,
        connect(POOLED) as other,
        closing(control.open_console(bed.names, POOLED)) as pausing,
        closing(control.open_console(bed.names, POOLED)) as second,
    ):
        session.execute("set work_mem = '7MB'")
        other.execute("begin")
        assert all(map(control.is_answering, (pausing, second)))  # a thread that connects changes the process's user
        paused = pool.submit(control.pause_pgbouncer, pausing, second, control.read_settings(bed.names))
        with pytest.raises(TimeoutError):
            paused.result(0.5)
        other.execute("commit")
        assert paused.result()
        asked = pool.submit(ask_all, [other])
        until(lambda: any(int(row["cl_waiting"]) for row in bed.console.ask_table("SHOW POOLS")), "a paused client")
        assert control.resume_clients(bed.console)
        assert (asked.result(), session.execute("show work_mem").fetchone()) == ({NODES["pg1"]}, ("7MB",))


def test_a_pause_while_a_pool_grows_fails_no_later_query(bed: ProxyBed, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(pools, "LOGIN_ENDS_S", HANGS_S)
    bed.start(declare(of_proxy="pool_size = 9, settings.max_user_connections = 8"))
    with (
        ThreadPoolExecutor() as pool,
        closing(connect(POOLED)) as first,
        closing(connect(POOLED)) as second,
        closing(control.open_console(bed.names, POOLED)) as pausing,
        slow_logins(bed),
    ):
        first.execute("begin")
        asked = pool.submit(ask_all, [second])
        until(lambda: count_pooled(bed, "sv_login"), "a second server connection")
        first.execute("commit")
        assert asked.result() == {NODES["pg1"]}
        assert control.pause_pgbouncer(pausing, bed.console, control.read_settings(bed.names))
        assert control.resume_clients(bed.console)
        assert ask_all([first, second]) == {NODES["pg1"]}
    assert {row["key"]: row["value"] for row in bed.console.ask_table("SHOW CONFIG")}["max_user_connections"] == "8"


def test_pauses_fail_no_query_of_clients_that_outnumber_their_pool(bed: ProxyBed, monkeypatch: pytest.MonkeyPatch):
    def count_active() -> int:
        return sum(int(row["sv_active"]) for row in bed.console.ask_table("SHOW POOLS") if row["database"] == "app")

    def work(session: psycopg.Connection) -> None:
        with session:
            while not over.wait(random.uniform(0, 0.02)):
                session.execute("select pg_sleep(0.02)")

    monkeypatch.setattr(pools, "LOGIN_ENDS_S", HANGS_S)
    bed.start(declare(of_proxy="pool_size = 10"))
    over, settings = threading.Event(), control.read_settings(bed.names)
    with ThreadPoolExecutor(12) as pool, closing(control.open_console(bed.names, POOLED)) as pausing:
        assert control.is_answering(pausing)
        clients = [pool.submit(work, session) for session in [connect(POOLED) for _ in range(12)]]
        try:
            for _ in range(20):
                until(lambda: any(map(Future.done, clients)) or count_active() >= 2, "a growing pool")
                assert control.pause_pgbouncer(pausing, bed.console, settings)
                assert control.resume_clients(bed.console)
        finally:
            over.set()
        assert [client.exception() for client in clients] == 12 * [None]


@pytest.mark.parametrize("size", [1, 5])
def test_all_roles_of_a_database_share_its_own_pool_size(bed: ProxyBed, size: int):
    bed.start(declare(f", pool_size = {size}"))
    count = "select count(*), pg_sleep(0.2) from pg_stat_activity where datname = 'shop' and state = 'active'"

    def work(role: str) -> int:
        with connect(POOLED, dbname="shop", user=role) as session:
            return max(session.execute(count).fetchone()[0] for _ in range(2 * size))

    bed.server.sql("grant pg_read_all_stats to app, hr")
    with ThreadPoolExecutor(8) as pool:
        assert max(pool.map(work, 4 * ["app", "hr"])) == size
    bed.server.sql("revoke pg_read_all_stats from app, hr")


def test_a_change_of_these_keys_ends_no_transaction(bed: ProxyBed):
    bed.start(vary())
    with closing(connect(POOLED, dbname="shop")) as session:
        session.execute("begin")
        for keys in (', pooling = "session", pool_size = 3', ""):
            bed.write_files(declare(keys))
            assert bed.console.ask("RELOAD") is not None
            assert ask_all([session]) == {NODES["pg1"]}


def test_no_name_of_a_database_keeps_pgbouncer_from_starting(bed: ProxyBed):
    names = {"pgbouncer": "", "*": "", "it's": "", "é": "", "[c]": "", "1.a-B_": ", pool_size = 3"}
    tables = "".join(f"databases.{json.dumps(name)} = {{ owner = 'app'{keys} }}\n" for name, keys in names.items())
    bed.start(vary(of_instance=tables))
    sizes = {row["name"]: row["pool_size"] for row in bed.console.ask_table("SHOW DATABASES")}
    assert (sizes["1.a-B_"], can_query(POOLED)) == ("3", True)
