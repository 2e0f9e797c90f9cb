"""A drain of the real HAProxy and PgBouncer closes clients only between their transactions."""

import select
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg
import pytest

from tests.patience import HANGS_S, until
from tests.services.proxy_bed import NODES, POOLED, PORTS, PROXY, UNPOOLED, ProxyBed, can_query, connect, is_open
from tests.services.test_haproxy import vary
from tests.services.test_pools import declare
from tuchanka.cluster.proxy_drain import CLOSE_IDLE, COUNT_LONG, SESSIONS, parse_sessions
from tuchanka.node.proxy import control, drain

pytestmark = pytest.mark.slow


@pytest.fixture
def proxy(bed: ProxyBed) -> Iterator[ProxyBed]:
    bed.start()
    yield bed
    run_verb(bed, "admit")


def run_verb(proxy: ProxyBed, verb: str, pause_s: float = HANGS_S) -> str:
    return control.run_drain_verb(proxy.names, replace(control.read_settings(proxy.names), pause_s=pause_s), verb)


def is_closed(session: psycopg.Connection) -> bool:
    return bool(select.select([session], [], [], 0)[0])


def test_a_transaction_finishes_while_idle_clients_are_closed_and_new_ones_refused(proxy: ProxyBed):
    with connect(POOLED) as idle, connect(POOLED) as busy, ThreadPoolExecutor() as pool:
        busy.execute("begin")
        draining = pool.submit(run_verb, proxy, "drain")
        until(lambda: is_closed(idle), "the end of the idle session")
        assert not any(map(is_open, PORTS))
        assert busy.execute("commit").statusmessage == "COMMIT"
        assert not draining.result()
        until(lambda: is_closed(busy), "the end of the other session")
    until(lambda: all(map(is_open, PORTS)), "the end of the hold, without any program")
    config = {row["key"]: row["value"] for row in proxy.console.ask_table("SHOW CONFIG")}
    assert (float(config["client_idle_timeout"]), float(config["query_wait_timeout"]) > 1) == (0, True)
    assert can_query(POOLED)


def test_clients_that_are_never_idle_are_closed_before_a_transaction(proxy: ProxyBed):
    def work(session: psycopg.Connection) -> str:
        while True:
            for statement in ("begin", "select pg_sleep(0.05)", "commit"):
                try:
                    session.execute(statement)
                except psycopg.Error:
                    session.close()
                    return statement

    with ThreadPoolExecutor(4) as pool:
        failed = pool.map(work, [connect(POOLED) for _ in range(4)])
        assert not run_verb(proxy, "drain")
        assert [*failed] == 4 * ["begin"]


def test_clients_with_session_pooling_are_closed_after_their_transactions(proxy: ProxyBed):
    proxy.start(declare(', pooling = "session"', "pool_size = 5"))
    with ExitStack() as stack:
        unused, idle, busy = (stack.enter_context(closing(connect(POOLED, dbname="shop"))) for _ in range(3))
        idle.execute("select")
        busy.execute("begin")
        draining = stack.enter_context(ThreadPoolExecutor()).submit(run_verb, proxy, "drain")
        until(lambda: is_closed(unused) and is_closed(idle), "the end of the idle sessions")
        assert busy.execute("commit").statusmessage == "COMMIT"
        assert not draining.result()
        until(lambda: is_closed(busy), "the end of the other session")
    run_verb(proxy, "admit")
    assert can_query(POOLED, dbname="shop")


def test_a_drain_holds_back_new_readers(proxy: ProxyBed):
    proxy.start(vary("read_port = 5732"))
    until(lambda: is_open(5732), "the read port")
    assert not run_verb(proxy, "drain")
    assert not is_open(5732)


def test_a_long_transaction_fails_the_drain_and_survives(proxy: ProxyBed):
    with connect(POOLED) as busy:
        busy.execute("begin")
        assert "outlasted" in run_verb(proxy, "drain", pause_s=1)
        run_verb(proxy, "admit")
        assert can_query(POOLED)
        assert busy.execute("commit").statusmessage == "COMMIT"


@pytest.mark.parametrize("is_running", [True, False])
def test_the_units_stop_holds_only_the_port_of_a_running_pgbouncer(
    proxy: ProxyBed, monkeypatch: pytest.MonkeyPatch, *, is_running: bool
):
    monkeypatch.setenv("MAINPID", "1" if is_running else "")
    monkeypatch.setattr(drain, "HOLD_S", int(HANGS_S))
    assert not run_verb(proxy, "stop")
    assert (is_open(POOLED), is_open(UNPOOLED)) == (not is_running, True)


def test_a_new_connection_to_the_vip_waits_instead_of_failing(proxy: ProxyBed):
    settings = replace(control.read_settings(proxy.names), address="192.168.71.22", vips=["192.168.71.100", PROXY])
    drain.hold_connections(proxy.names, settings, PORTS)
    with socket.socket() as client:
        client.settimeout(0)
        client.connect_ex((PROXY, POOLED))
        assert not select.select([], [client], [], 0.2)[1]
        run_verb(proxy, "admit")
        assert select.select([], [client], [], HANGS_S)[1]
        assert not client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)


def test_the_server_ends_only_the_idle_sessions_of_haproxy(proxy: ProxyBed):
    def count(query: str) -> int:
        listing = ["ss", "-Htnp", "state", "established", "dport", "=", ":5432"]
        sources = parse_sessions(subprocess.check_output(listing, text=True)).get(NODES["pg1"], [])
        return proxy.server.sql(query.format(SESSIONS.format(",".join(sources))))[0][0]

    with connect(UNPOOLED) as idle, connect(UNPOOLED) as busy, connect(POOLED, NODES["pg1"]) as direct:
        assert count(COUNT_LONG) == 0
        busy.execute("begin")
        until(lambda: count(COUNT_LONG) == 1, "an old transaction")
        assert count(CLOSE_IDLE) == 1
        until(lambda: is_closed(idle), "the end of the idle session")
        assert busy.execute("commit").statusmessage == "COMMIT"
        assert count(CLOSE_IDLE) == 0
        direct.execute("select")
