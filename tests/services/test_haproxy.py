"""Where a proxy leads its clients, which sessions it keeps, and how many connections it takes."""

import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import product
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.measure.client.test_connection import signed
from tests.patience import HANGS_S, until
from tests.real.lab import PROGRAM
from tests.services.drivers import list_commands
from tests.services.proxy_bed import (
    DATABASES,
    NODES,
    OTHER_PROXY,
    POOLED,
    PORTS,
    PRIMARY,
    PROXY,
    ROLES,
    STANDBY,
    TOPOLOGY,
    UNPOOLED,
    ProxyBed,
    can_query,
    connect,
    drop_packets,
    is_open,
)
from tests.topology.test_endpoint import HOST_LIST, ROUTED
from tuchanka.measure.client import connection as client
from tuchanka.measure.client.target import Target
from tuchanka.node.proxy import control
from tuchanka.node.proxy.haproxy import Answer
from tuchanka.node.proxy.watch import UNREACHABLE_S
from tuchanka.node.role_check.answers import Role
from tuchanka.node.role_check.server import RoleHandler
from tuchanka.node.session import Session
from tuchanka.postgres.proxy_settings import SETTABLE, find_server_sslmode
from tuchanka.services.proxy.service import SECRET, render_removal
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow

WHERE = "select host(inet_server_addr())"
BROKEN_ANSWERS = {
    "nothing": b"",
    "half of the header": b"HTTP/1.0 200 OK\r\nConte",
    "no body": b"HTTP/1.0 200 OK\r\n\r\n",
    "half of the body": b'HTTP/1.0 200 OK\r\nContent-Length: 99\r\n\r\n{"role": "pri',
    "no HTTP": b"SSH-2.0\r\n\r\n",
}


def vary(of_proxy: str = "pool_size = 20", of_instance: str = "") -> Topology:
    return parse(ROUTED.replace('"transaction" }', f'"transaction", {of_proxy} }}') + of_instance, "t")


def begin_sessions(stack: ExitStack) -> list[psycopg.Connection]:
    return [stack.enter_context(closing(connect(port))).execute("begin").connection for port in PORTS]


def ask_all(sessions: list[psycopg.Connection]) -> set[str]:
    def ask(session: psycopg.Connection) -> str:
        with suppress(psycopg.OperationalError):
            return session.execute(WHERE).fetchone()[0]
        return "ended"

    return {*map(ask, sessions)}


def print_uri(bed: ProxyBed) -> dict[str, str]:
    topology = Path(__file__).parents[2] / "examples/routed.toml"
    argv = [PROGRAM, "--json", "--lab", bed.state.path, "--topology", topology, "uri", "shop"]
    return json.loads(subprocess.check_output([*argv, "--user=app", "--database=app"]))


@pytest.mark.parametrize(
    "roles",
    [{"pg1": STANDBY}, {"pg2": PRIMARY}, {"pg1": Role("primary", is_inquorate=True)}],
    ids=["demoted", "two primaries", "no quorum"],
)
def test_tcp_is_refused_unless_there_is_one_primary(bed: ProxyBed, roles: dict[str, Role]):
    bed.start()
    bed.answer(**roles)
    until(lambda: not any(map(is_open, PORTS)), "the refusal")
    until(lambda: "clients are refused" in str(bed.find_problems()), "the report")
    bed.answer(pg1=PRIMARY, pg2=STANDBY)
    until(lambda: all(map(can_query, PORTS)), "the logins")


def test_every_driver_passes_a_proxy_that_is_cut_off_from_the_primary(bed: ProxyBed):
    def run_drivers() -> set[str]:
        return {
            subprocess.check_output(["env", "PGPASSWORD=app", *argv], text=True, timeout=HANGS_S).strip()
            for argv in commands
        }

    bed.start(silence_s=HANGS_S)
    # After a timeout, a driver would also pass a proxy that is merely slow.
    patient = {name: re.sub(r"([tT]imeout)=\d+", rf"\1={10**6}", str(text)) for name, text in print_uri(bed).items()}
    commands = list_commands(patient, WHERE).values()
    assert run_drivers() == {NODES["pg1"]}
    with drop_packets(f"ip daddr {NODES['pg1']}"):
        until(lambda: not is_open(POOLED), "the refusal")
        assert run_drivers() == {OTHER_PROXY}


def test_a_paused_proxy_holds_its_clients_until_the_new_primary(bed: ProxyBed):
    bed.start()
    with connect(POOLED) as session, ThreadPoolExecutor() as pool:
        Path(bed.names.pause_mark).mkdir()
        assert control.tell_pgbouncer(bed.console, "PAUSE")
        asked = pool.submit(ask_all, [session])
        bed.answer(pg1=STANDBY)
        until(lambda: not is_open(UNPOOLED), "the demotion")
        was_open = is_open(POOLED)
        bed.answer(pg2=PRIMARY)
        control.hold_pause(bed.names)
        control.resume_clients(bed.console)
        assert (was_open, asked.result()) == (True, {NODES["pg2"]})


@pytest.mark.parametrize("role", [None, Role("primary"), Role()], ids=["stopped", "no Corosync", "unknown"])
def test_a_primary_with_an_unknown_role_keeps_old_and_new_sessions(bed: ProxyBed, role: Role | None):
    bed.start()
    with ExitStack() as stack:
        sessions = begin_sessions(stack)
        bed.answer(pg1=role)
        until(lambda: not bed.look().primaries, "the failed check")
        bed.reload()
        bed.restart_watch()
        time.sleep(UNREACHABLE_S + 1)
        until(lambda: all(map(is_open, PORTS)), "the open ports")
        assert ask_all(sessions + begin_sessions(stack)) == {NODES["pg1"]}


@pytest.mark.parametrize("sent", BROKEN_ANSWERS.values(), ids=BROKEN_ANSWERS)
def test_a_broken_answer_is_no_demotion(bed: ProxyBed, sent: bytes, monkeypatch: pytest.MonkeyPatch):
    """A role check that is restarted or reloaded can end in the middle of a request."""

    def break_off(handler: RoleHandler) -> None:
        handler.wfile.write(sent)
        time.sleep(0.05)  # the end of the connection arrives separately

    bed.start()
    with ExitStack() as stack:
        sessions = begin_sessions(stack)
        monkeypatch.setattr(RoleHandler, "do_GET", break_off)
        until(lambda: not bed.look().primaries, "the failed check")
        assert bed.look().answers["pg1"] is Answer.UNKNOWN
        assert ask_all(sessions) == {NODES["pg1"]}


@pytest.mark.parametrize("roles", [{"pg1": STANDBY}, {"pg1": None, "pg2": PRIMARY}], ids=["demoted", "replaced"])
def test_sessions_outlive_a_reload_but_not_their_primary(bed: ProxyBed, roles: dict[str, Role]):
    bed.start()
    with ExitStack() as stack:
        sessions = begin_sessions(stack)
        bed.reload()
        sessions += begin_sessions(stack)
        assert ask_all(sessions) == {NODES["pg1"]}
        bed.answer(**roles)
        until(lambda: ask_all(sessions) == {"ended"}, "the end of all sessions")


def test_idle_clients_never_stay_on_a_demoted_primary_that_still_answers(bed: ProxyBed):
    """The case of pgbouncer#1311, where they got read-only errors until the pooler was restarted."""
    bed.start()
    with closing(connect(POOLED)) as pooled, closing(connect(UNPOOLED)) as unpooled:
        assert ask_all([pooled, unpooled]) == {NODES["pg1"]}
        bed.answer(pg1=STANDBY, pg2=PRIMARY)
        until(lambda: bed.look().route == "pg2" and "pg1" not in bed.look().in_use, "the new route")
        assert (ask_all([pooled]), ask_all([unpooled])) == ({NODES["pg2"]}, {"ended"})


def count_pooled(bed: ProxyBed, *columns: str) -> int:
    return sum(int(pool[column]) for pool in bed.console.ask_table("SHOW POOLS") for column in columns)


@pytest.mark.parametrize("fault", ["drop", "reject with tcp reset"], ids=["power loss", "crash"])
def test_a_failover_fails_only_the_transactions_in_progress(bed: ProxyBed, fault: str):
    """Clients send their queries one after another: during PgBouncer's first attempt to connect, and later."""
    bed.start(silence_s=HANGS_S)
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(9))
        busy, idle, *waiting = (stack.enter_context(closing(connect(POOLED))) for _ in range(6))
        for session in (busy, *waiting):
            session.execute("begin")
        for session in waiting:
            session.execute("commit")
        new = "" if fault == "drop" else "tcp flags syn"
        stack.enter_context(drop_packets(f"ip daddr {NODES['pg1']} {new}", fault))
        if new:
            bed.server.sql("select pg_terminate_backend(pid) from pg_stat_activity where client_port > 0")
        until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the idle server connections")
        asked = []
        for session in waiting:
            asked.append(pool.submit(ask_all, [session]))
            time.sleep(0.4)
        failed = pool.submit(ask_all, [busy])
        bed.answer(pg2=PRIMARY)
        assert [answer.result() for answer in asked] == 4 * [{NODES["pg2"]}]
        assert (failed.result(), ask_all([idle])) == ({"ended"}, {NODES["pg2"]})


def test_pooled_clients_wait_while_the_primary_recovers_from_a_crash(bed: ProxyBed):
    bed.start(silence_s=HANGS_S)
    observing = Session(str(bed.folder), 5432, "role-check")
    with closing(connect(POOLED)) as idle, closing(observing), ThreadPoolExecutor() as pool:
        idle.execute("select")
        ((writer,),) = bed.server.sql("select pid from pg_stat_activity where backend_type = 'background writer'")
        ((victim,),) = bed.server.sql("select pid from pg_stat_activity where usename = 'app' limit 1")
        os.kill(writer, signal.SIGSTOP)  # the recovery waits for its end, or kills it after five seconds
        os.kill(victim, signal.SIGKILL)
        until(lambda: observing.ask("select") is None and observing.is_rejected, "the rejection of a login")
        bed.answer(pg1=Role(is_rejecting=True))
        until(lambda: ("for:pgbouncer", "pg1") not in bed.look().weighted, "the hold")
        asked = pool.submit(ask_all, [idle])
        until(lambda: asked.done() or count_pooled(bed, "cl_waiting"), "the query")
        with suppress(ProcessLookupError):
            os.kill(writer, signal.SIGCONT)
        until(lambda: observing.ask("select 1"), "the end of the recovery")
        assert not observing.is_rejected
        bed.answer(pg1=PRIMARY)
        assert asked.result() == {NODES["pg1"]}


@pytest.mark.parametrize("keys", ["pool_size = 20", "settings.server_check_delay = 0"])
def test_a_query_before_the_proxy_notices_a_power_loss_waits_for_the_new_primary(bed: ProxyBed, keys: str):
    """The role check keeps answering, so the proxy notices nothing until the failover."""
    bed.start(vary(keys), silence_s=HANGS_S)
    with closing(connect(POOLED)) as session, ThreadPoolExecutor() as pool:
        session.execute("select")
        until(lambda: not count_pooled(bed, "sv_idle"), "the need for a test")
        with drop_packets(f"ip daddr {NODES['pg1']} tcp dport 5432"):
            asked = pool.submit(ask_all, [session])
            until(lambda: count_pooled(bed, "sv_tested"), "the test query")
            bed.answer(pg1=STANDBY, pg2=PRIMARY)
            assert asked.result() == {NODES["pg2"]}


def test_waiting_clients_never_get_the_former_primary_as_a_standby(bed: ProxyBed):
    bed.start(silence_s=HANGS_S)
    with closing(connect(POOLED)) as session, ThreadPoolExecutor() as pool:
        bed.answer(pg1=STANDBY)
        until(lambda: not is_open(POOLED) and not count_pooled(bed, "sv_idle", "sv_used"), "the demotion")
        asked = pool.submit(ask_all, [session])
        with pytest.raises(TimeoutError):
            asked.result(2)
        bed.answer(pg2=PRIMARY)
        assert asked.result() == {NODES["pg2"]}


def test_sessions_survive_a_short_silence_and_end_after_the_limit(bed: ProxyBed):
    bed.start(silence_s=HANGS_S)
    with ExitStack() as stack:
        sessions = begin_sessions(stack)
        with drop_packets(f"ip daddr {NODES['pg1']}"):
            until(lambda: not is_open(POOLED), "the refusal")
        assert ask_all(sessions) == {NODES["pg1"]}
        bed.start(silence_s=4)
        sessions = [*begin_sessions(stack), stack.enter_context(closing(connect(POOLED)))]
        with drop_packets(f"ip daddr {NODES['pg1']}"):
            assert ask_all(sessions[::-1]) == {"ended"}
        assert bed.processes["pgbouncer"].wait(HANGS_S) == 0


def test_the_check_logs_in_and_needs_no_right_of_public(bed: ProxyBed, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(control, "LOGIN_S", HANGS_S)
    bed.server.sql("revoke connect on database postgres from public")
    bed.start()
    until(lambda: not bed.find_problems(), "a healthy proxy")
    bed.server.sql("revoke connect on database postgres from pgbouncer_lookup")
    monkeypatch.undo()
    bed.start()
    assert "a login and a query on port 5432 fail" in bed.find_problems()[0]
    bed.create_roles()


def test_a_dead_client_loses_its_locks_by_the_servers_keepalives(bed: ProxyBed):
    bed.start(vary(of_instance="settings = { tcp_keepalives_idle = 1, tcp_keepalives_interval = '1s' }"))
    with ExitStack() as stack:
        ports = []
        for session in begin_sessions(stack):
            session.execute("select pg_advisory_xact_lock(pg_backend_pid())")
            with socket.socket(fileno=socket.dup(session.fileno())) as own:
                ports.append(str(own.getsockname()[1]))
        time.sleep(0.5)  # the last answer is acknowledged
        with drop_packets(f"ip daddr {PROXY} tcp sport {{ {','.join(ports)} }}"):
            until(lambda: time.sleep(0.3) or not bed.server.sql("select 1 from pg_locks where locktype = 'advisory'"))


@pytest.mark.parametrize(("budget", "clients"), [(20, 6), (7, 1)], ids=["large pools", "more pools than connections"])
def test_all_pools_together_stay_within_the_budget(bed: ProxyBed, budget: int, clients: int):
    bed.start(vary(f"connections = {2 * budget}", "hba = ['host all all all md5']"))
    count = "select count(*), pg_sleep(0.2) from pg_stat_activity where datname <> 'postgres' and usesysid > 0"

    def work(login: tuple[str, str]) -> int:
        with connect(POOLED, dbname=login[0], user=login[1]) as session:
            return max(session.execute(count).fetchone()[0] for _ in range(4))

    logins = clients * [*product(DATABASES, ROLES)]
    with ThreadPoolExecutor(len(logins)) as pool:
        assert max(pool.map(work, logins)) <= budget


def test_dumps_session_state_and_migrations_work_on_the_unpooled_port(bed: ProxyBed):
    bed.start()
    uri = print_uri(bed)["unpooled"] + "&password=app"
    with connect(POOLED) as pooled:
        pooled.execute("create table migrated (a int)")
        assert b"migrated" in subprocess.check_output([bed.server.programs / "pg_dump", uri])
        for column in "bc":
            with psycopg.connect(uri, autocommit=True, options="-c statement_timeout=1h") as session:
                session.execute("select * from migrated", prepare=True)
                session.execute("listen news; set search_path = ''")
                pooled.execute(f"alter table migrated add {column} int; notify news")
                assert [*session.notifies(timeout=HANGS_S, stop_after=1)]


def test_changed_passwords_end_no_session(bed: ProxyBed):
    bed.start()
    with ExitStack() as stack:
        sessions = [*begin_sessions(stack), stack.enter_context(connect(POOLED))]
        bed.secrets[SECRET] = "second"
        bed.create_roles()
        bed.write_files(TOPOLOGY)
        bed.reload()
        assert ask_all(sessions) == {NODES["pg1"]}
        stack.callback(bed.server.sql, "alter user app password 'app'")
        bed.server.sql("alter user app password 'new'")
        assert ask_all(sessions) == {NODES["pg1"]}
        bed.console.ask("RECONNECT")
        assert (can_query(POOLED), can_query(POOLED, password="new")) == (False, True)
        assert ask_all(sessions) == {NODES["pg1"]}


def test_the_users_certificate_is_served_and_verified(bed: ProxyBed, tmp_path: Path):
    for name in ("ca", "server"):
        signed(tmp_path, name, f"{name}.test")
    files = {"certificate_file": "server.crt", "key_file": "server.key", "ca_file": "ca.crt"}
    keys = ", ".join(f"{key} = '{tmp_path / name}'" for key, name in files.items())
    # PgBouncer keeps a connection whose handshake has failed, and opens no other, until this timeout.
    bed.start(vary(f"{keys}, settings.server_connect_timeout = 5", "settings.ssl = 'on'"))
    verified = {
        "host": "server.test",
        "hostaddr": PROXY,
        "sslmode": "verify-full",
        "sslrootcert": f"{tmp_path}/ca.crt",
    }
    assert not can_query(POOLED, connect_timeout="3", **verified), "the server has a certificate of another CA"
    bed.certify_server(tmp_path / "server.crt", tmp_path / "server.key")
    bed.server.reload()
    until(lambda: all(can_query(port, **verified) for port in PORTS), "the verified logins")


def test_a_host_list_is_verified_by_each_name_before_and_after_a_failover(bed: ProxyBed):
    """The case of pgbouncer#1300, where PgBouncer compared a certificate with the whole list of hosts."""
    bed.start()
    printed = conninfo_to_dict(print_uri(bed)["uri"])
    hosts = printed["host"].split(",")
    assert (printed["sslmode"], sorted(hosts)) == ("verify-full", [PROXY, OTHER_PROXY])
    verified = {"sslmode": "verify-full", "sslrootcert": printed["sslrootcert"]}

    def is_served_by(node: str) -> bool:
        with suppress(psycopg.OperationalError), ExitStack() as stack:
            sessions = (connect(port, f"{OTHER_PROXY},{PROXY}", connect_timeout="2", **verified) for port in PORTS)
            return ask_all([*map(stack.enter_context, sessions)]) == {NODES[node]}
        return False

    with drop_packets(f"ip daddr {OTHER_PROXY}"):  # the first host of the list is lost
        for primary, standby in (("pg1", "pg2"), ("pg2", "pg1")):
            bed.certify_server(bed.state.secrets / f"{primary}.pem", bed.state.secrets / f"{primary}.key")
            bed.server.reload()
            bed.answer(**{primary: PRIMARY, standby: STANDBY})
            until(partial(is_served_by, primary), f"verified sessions on {primary}")
            assert not any(can_query(port, host="other.test", hostaddr=PROXY, **verified) for port in PORTS)


@pytest.mark.parametrize(
    ("certificate", "sslmode"), [("/etc/tuchanka/tls.pem", "verify-ca"), ("/etc/ssl/db.pem", "require")]
)
def test_pgbouncer_verifies_the_deployments_certificate_also_if_a_setting_names_it(certificate: str, sslmode: str):
    (instance,) = vary(of_instance=f'settings.ssl_cert_file = "{certificate}"').clusters[0].instances
    assert find_server_sslmode(instance, instance.proxy) == sslmode


def test_settings_reach_pgbouncer(bed: ProxyBed):
    bed.start(vary("settings.ignore_startup_parameters = 'options'"))
    assert can_query(POOLED, options="-c statement_timeout=1h")
    assert bed.has_old_pooler or SETTABLE.keys() <= {row["key"] for row in bed.console.ask_table("SHOW CONFIG")}


def test_the_roles_of_a_removed_proxy_are_dropped(bed: ProxyBed):
    bed.stop()
    for database in DATABASES:
        bed.run_sql("drop schema if exists pgbouncer_lookup cascade", database)
    bed.run_sql(2 * render_removal(*(one.clusters[0].instances[0] for one in (TOPOLOGY, parse(HOST_LIST, "t")))))
    assert not bed.server.sql("select rolname from pg_roles where rolname ~ 'proxy|bouncer'")
    bed.create_roles()


def test_a_measuring_client_passes_pgbouncer_and_changes_no_pooled_session(bed: ProxyBed):
    async def show_path() -> object:
        target = Target.plain(PROXY, POOLED, dbname="app", user="app", password="app")
        with closing(await client.connect(target)) as connection:
            return (await connection.ask("show search_path", client.Deadline(HANGS_S))).rows

    bed.start(vary("pool_size = 1"))
    until(lambda: can_query(POOLED), "the proxy")
    assert asyncio.run(show_path()) == [["pg_catalog, pg_temp"]]
    with connect(POOLED) as session:
        assert session.execute("show search_path").fetchone() == ('"$user", public',)
