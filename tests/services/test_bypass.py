"""PgBouncer's connections lead past HAProxy, and that costs no guarantee."""

import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import product
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tests.services.proxy_bed import (
    DATABASES,
    NFT,
    NODES,
    POOLED,
    PRIMARY,
    PROXY,
    ROLES,
    STANDBY,
    ProxyBed,
    connect,
    drop_packets,
    is_open,
)
from tests.services.test_haproxy import ask_all, count_pooled, vary
from tuchanka.node.proxy import bypass, control
from tuchanka.node.proxy.names import POOLER_ADDRESS

pytestmark = pytest.mark.slow


def is_bypass_open(bed: ProxyBed) -> bool:
    listing = [NFT, f"list table ip {bed.names.bypass_table}"]
    listed = subprocess.run(listing, capture_output=True, text=True, check=False).stdout
    return any(f": {address}" in listed for address in NODES.values())


def start(bed: ProxyBed) -> None:
    bed.start(silence_s=HANGS_S)
    until(lambda: is_bypass_open(bed), "the bypass")


def test_a_transaction_bypasses_haproxy_and_outlasts_the_watch_and_a_reload_of_the_firewall(bed: ProxyBed):
    start(bed)
    with closing(connect(POOLED)) as session:
        session.execute("begin")
        assert (session.execute("select host(inet_client_addr())").fetchone(), bed.look().relayed) == ((PROXY,), 0)
        bed.processes["watch"].send_signal(signal.SIGSTOP)
        try:
            subprocess.run([NFT, "flush ruleset"], check=True)
            assert ask_all([session]) == {NODES["pg1"]}
        finally:
            bed.processes["watch"].send_signal(signal.SIGCONT)
        until(lambda: is_bypass_open(bed), "the new table")
        bed.end("watch")
        until(lambda: not is_bypass_open(bed), "the end of the lease")
        assert ask_all([session]) == {NODES["pg1"]}
        bed.restart_watch()
        until(lambda: is_bypass_open(bed), "the new watch")
        assert ask_all([session]) == {NODES["pg1"]}


def test_a_new_watch_ends_a_query_that_waits_for_a_dead_primary(bed: ProxyBed):
    start(bed)
    with closing(connect(POOLED)) as session, ThreadPoolExecutor() as pool:
        asked = pool.submit(session.execute, "select pg_sleep(3600)")
        until(lambda: bed.server.sql("select 1 from pg_stat_activity where wait_event = 'PgSleep'"), "the query")
        bed.end("watch")
        with drop_packets(f"ip daddr {NODES['pg1']}"):
            bed.answer(pg2=PRIMARY)
            until(lambda: bed.look().primaries == ["pg2"], "the failover")
            bed.restart_watch()
            until(lambda: "pg2" in Path(bed.names.route).read_text(), "the new route")
            assert "ESTAB" not in bypass.list_bypassing(f"{POOLER_ADDRESS}:{POOLED}").values()
            assert asked.exception(HANGS_S)


@pytest.mark.parametrize("fault", ["drop", "reject with tcp reset", "reject with icmp type host-unreachable"])
def test_a_login_that_the_primary_does_not_accept_waits_in_haproxy(bed: ProxyBed, fault: str):
    """The role check keeps answering, so the bypass stays open."""
    start(bed)
    with closing(connect(POOLED)) as first, closing(connect(POOLED)) as second, ThreadPoolExecutor() as pool:
        bed.server.sql("select pg_terminate_backend(pid) from pg_stat_activity where client_port > 0")
        until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the server connections")
        with drop_packets(f"ip daddr {NODES['pg1']} tcp dport 5432", fault):
            asked = [pool.submit(ask_all, [first])]
            until(lambda: asked[0].done() or bed.look().relayed, "the repeated SYN")
            asked.append(pool.submit(ask_all, [second]))
            time.sleep(0.3)
            bed.answer(pg1=STANDBY, pg2=PRIMARY)
            assert [answer.result() for answer in asked] == 2 * [{NODES["pg2"]}]


def test_a_login_at_a_closed_port_waits_in_haproxy(bed: ProxyBed):
    start(bed)
    with closing(connect(POOLED)) as session, ThreadPoolExecutor() as pool:
        bed.server.stop()
        until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the server connections")
        asked = pool.submit(ask_all, [session])
        until(lambda: asked.done() or bed.look().relayed, "the repeated SYN")
        with drop_packets("tcp dport 5432 ip daddr " + NODES["pg1"]):  # a starting server refuses logins
            bed.server.start()
        assert asked.result() == {NODES["pg1"]}


def test_a_login_at_a_server_that_rejects_it_waits_before_any_role_check_has_failed(bed: ProxyBed):
    """The server ends the sessions, and rejects logins until its frozen checkpointer continues."""
    start(bed)
    with closing(connect(POOLED)) as first, closing(connect(POOLED)) as second, ThreadPoolExecutor() as pool:
        [(checkpointer,)] = bed.server.sql("select pid from pg_stat_activity where backend_type = 'checkpointer'")
        backend = first.execute("select pg_backend_pid()").fetchone()[0]
        os.kill(checkpointer, signal.SIGSTOP)
        try:
            os.kill(backend, signal.SIGKILL)
            until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the server connections")
            asked = []
            for session in (first, second):
                asked.append(pool.submit(ask_all, [session]))
                time.sleep(0.3)
        finally:
            with suppress(ProcessLookupError):
                os.kill(checkpointer, signal.SIGCONT)
        assert [answer.result() for answer in asked] == 2 * [{NODES["pg1"]}]


def test_a_frozen_watch_delays_a_login_only_until_its_lease_ends(bed: ProxyBed):
    start(bed)
    with closing(connect(POOLED)) as session:
        bed.server.sql("select pg_terminate_backend(pid) from pg_stat_activity where client_port > 0")
        until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the server connections")
        bed.processes["watch"].send_signal(signal.SIGSTOP)
        try:
            assert ask_all([session]) == {NODES["pg1"]}
        finally:
            bed.processes["watch"].send_signal(signal.SIGCONT)


def test_a_login_beyond_the_budget_waits_through_a_failover(bed: ProxyBed):
    bed.start(vary("connections = 8", "hba = ['host all all all md5']"), silence_s=HANGS_S)
    until(lambda: is_bypass_open(bed), "the bypass")
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        logins = [*product(DATABASES, ROLES)][:6]
        sessions = [stack.enter_context(closing(connect(POOLED, user=role, dbname=name))) for name, role in logins]
        for session in sessions[:4]:
            session.execute("begin")
        until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the idle server connections")
        asked = [pool.submit(ask_all, [session]) for session in sessions[4:]]
        with pytest.raises(TimeoutError):
            asked[0].result(2)
        bed.answer(pg1=STANDBY)
        until(lambda: not count_pooled(bed, "sv_active"), "the end of the transactions")
        time.sleep(0.6)  # HAProxy gets its whole budget back before a server has a weight
        bed.answer(pg2=PRIMARY)
        assert [answer.result() for answer in asked] == 2 * [{NODES["pg2"]}]


def test_connections_through_haproxy_are_replaced_between_transactions(bed: ProxyBed):
    start(bed)
    bed.answer(pg1=None)
    until(lambda: not is_bypass_open(bed) and is_open(POOLED), "an unconfirmed primary")
    with ExitStack() as stack:
        busy, other = (stack.enter_context(closing(connect(POOLED))) for _ in range(2))
        busy.execute("begin")
        other.execute("select")
        assert bed.look().relayed >= 2
        bed.answer(pg1=PRIMARY)
        until(lambda: other.execute("select pg_sleep(0.1)") and bed.look().relayed == 1, "the replacement")
        busy.execute("commit")
        until(lambda: busy.execute("select pg_sleep(0.1)") and not bed.look().relayed, "the last replacement")
    usual = {"key": "server_lifetime", "value": "3600"}.items()
    until(lambda: any(usual <= row.items() for row in bed.console.ask_table("SHOW CONFIG")), "the usual lifetime")


def test_a_kernel_that_aborts_no_socket_gets_no_bypass(
    bed: ProxyBed, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    start(bed)
    bed.end("watch")
    until(lambda: not is_bypass_open(bed), "the end of the lease")
    monkeypatch.setattr(bypass, "run_tool", lambda *_: "")  # ss succeeds there, too
    bypass.Bypass(bed.names, control.read_settings(bed.names), "pg1").steer(bed.look(), "pg1")
    assert ("CONFIG_INET_DIAG_DESTROY" in capsys.readouterr().err, is_bypass_open(bed)) == (True, False)
    with closing(connect(POOLED)) as session:
        assert (ask_all([session]), bed.look().relayed > 0) == ({NODES["pg1"]}, True)
