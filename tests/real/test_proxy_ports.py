"""The read port, a session pool, and the clients that wait through a failover.

Under Pacemaker, the proxies are on the nodes and have a VIP. Under Patroni, the proxy is on the witness.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from tests.patience import HANGS_S
from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, AS_POSTGRES, CLUSTER, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import PATRONI, remove_keys, run_with, start_pair
from tests.real.test_proxies import WHERE
from tests.real.test_proxy_vip import POOLED, PRIMARY_VIP, WITH_VIP, find_holder, has_vip, wait_for_offers

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

REPLICA = "192.168.89.30"
ON_WITNESS = remove_keys(PATRONI, PRIMARY_VIP, reason="the clients use the proxy")
ON_WITNESS += f'proxy.machines = ["witness"]\nproxy.pooling = "transaction"\nproxy.port = {POOLED}\n'
DATABASES = f"""\
databases.app = {{ owner = "app", pool_size = 10 }}
databases.jobs = {{ owner = "app", pooling = "session" }}

[clusters.{CLUSTER}.replicas.far]
address = "{REPLICA}"
site = "dc2"
"""
READ_PORT = "proxy.read_port = 5732\n"
CONSOLE = ("-h", f"/run/proxy-pgbouncer-{INSTANCE}", "-p", str(POOLED), "-U", "pgbouncer")
Psql = subprocess.Popen[str]
only_pacemaker = pytest.mark.parametrize("pair", [WITH_VIP], ids=["pacemaker"], indirect=True)


@pytest.fixture(scope="module", params=[WITH_VIP, ON_WITNESS], ids=["pacemaker", "patroni"])
def pair(watched: Watched, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory):
    """A lab whose read port was added by ``apply``, which has to renew the replica's certificate."""
    assert watched
    folder = tmp_path_factory.mktemp("proxy-ports")
    text = f'{request.param}roles.app.password_file = "{folder}/app.password"\n'
    if request.param == WITH_VIP:
        text += f'roles.gitea.password_file = "{folder}/gitea.password"\n'
    with start_pair(text + DATABASES, folder) as lab:
        run_with(lab, text + READ_PORT + DATABASES, "apply", "--yes", CLUSTER)
        yield lab


@pytest.fixture
def lab(pair: RealLab) -> Iterator[RealLab]:
    """A healthy lab; a failed test shows the journals."""
    if not pair.is_healthy():
        pair.run("up", seconds=UP_S)
    if uses_vip(pair):
        wait_for_offers(pair)
    yield pair
    for machine in filter(pair.leaders, (*NODES, "witness", "far")):
        journal = ("journalctl", "--no-pager", "-oshort-precise", "-n80", "--since=-4min")
        sys.stdout.write(pair.execute(machine, *journal, "-uproxy-*", "-utuchanka-replica*", status=None) + "\n")


def read_topology(lab: RealLab) -> str:
    return (lab.folder / "wanted.toml").read_text()


def uses_vip(lab: RealLab) -> bool:
    return "proxy.vip" in read_topology(lab)


def print_uri(lab: RealLab, database: str, *options: str) -> str:
    uri = run_with(lab, read_topology(lab), "--json", "uri", INSTANCE, f"--database={database}", *options)
    return json.loads(uri)["libpq"]


@contextmanager
def open_psql(lab: RealLab, conninfo: str) -> Iterator[Psql]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    argv = lab.argv_inside("timeout", str(2 * HANGS_S), "psql", "-XAtqw", "-vON_ERROR_STOP=1", conninfo)
    with subprocess.Popen(argv, **pipes) as psql:
        yield psql


def ask(psql: Psql, query: str = WHERE) -> str:
    """Return the first line of the answer, which is empty if psql has failed."""
    psql.stdin.write(f"{query};\n")
    return psql.stdout.readline().strip()


def list_reached(lab: RealLab, reading: str) -> set[str]:
    """Return the servers of three simultaneous connections."""
    with ExitStack() as sessions:
        return {ask(sessions.enter_context(open_psql(lab, reading))) for _ in range(3)}


def wait_for_readers(lab: RealLab, *servers: str) -> None:
    reading = print_uri(lab, "app", "--read")
    assert "verify-full" in reading
    wait_for(lambda: list_reached(lab, reading) == {*servers}, f"readers on {servers}", seconds=60, every=1)


def list_servers(lab: RealLab, proxy: str) -> str:
    return lab.execute(proxy, *AS_POSTGRES, "psql", "-XAt", *CONSOLE, "-c", "show servers")


def find_proxy_apart_from_primary(lab: RealLab) -> str:
    """Return the machine with the clients' proxy, after a switchover if that machine had the primary."""
    proxy = find_holder(lab)[0] if uses_vip(lab) else "witness"
    if lab.primary == proxy:
        lab.run("switchover", INSTANCE, "--prewarm", "0")
    return proxy


def test_readers_are_spread_over_the_fresh_copies(lab: RealLab) -> None:
    standby = ADDRESSES[lab.standby]
    wait_for_readers(lab, standby, REPLICA)
    lab.sql("far", "select pg_wal_replay_pause()")
    try:
        lab.sql(lab.primary, "create table written (); drop table written")
        wait_for_readers(lab, standby)
    finally:
        lab.sql("far", "select pg_wal_replay_resume()")
    wait_for(lambda: not lab.run("status", status=None).returncode, "a login on each port", seconds=90, every=2)


def test_a_switchover_keeps_pooled_clients_and_does_not_wait_for_a_session(lab: RealLab) -> None:
    old, new = ADDRESSES[lab.primary], ADDRESSES[lab.standby]
    with open_psql(lab, print_uri(lab, "app")) as client, open_psql(lab, print_uri(lab, "jobs")) as job:
        assert (ask(client), ask(job, "set work_mem = '7MB'; show work_mem")) == (old, "7MB")
        lab.run("switchover", INSTANCE, "--prewarm", "0")
        assert (ask(client), ask(job)) == (new, "")
    wait_for_readers(lab, old, REPLICA)


def test_a_replicas_restart_fails_no_new_reader(lab: RealLab) -> None:
    wait_for_readers(lab, ADDRESSES[lab.standby], REPLICA)
    reading, started = print_uri(lab, "app", "--read"), lab.sql("far", "select pg_postmaster_start_time()")
    wanted = read_topology(lab) + 'settings.shared_buffers = "77MB"\n'
    with ThreadPoolExecutor() as pool:
        applying = pool.submit(run_with, lab, wanted, "apply", "--yes", CLUSTER)
        while not applying.done():
            done = lab.inside("psql", "-XAtqw", reading, "-c", "select pg_sleep(0.1)")
            assert not done.returncode, done.stderr
        applying.result()
    assert lab.sql("far", "select pg_postmaster_start_time()") != started
    wait_for_readers(lab, ADDRESSES[lab.standby], REPLICA)


@only_pacemaker
def test_a_drain_waits_for_a_reader_and_closes_idle_sessions(lab: RealLab) -> None:
    holder = find_proxy_apart_from_primary(lab)
    with open_psql(lab, print_uri(lab, "app", "--read")) as reader, open_psql(lab, print_uri(lab, "jobs")) as job:
        assert ask(job)
        assert ask(reader, f"begin; {WHERE}")
        lab.refuse("standby", holder, code="proxy-not-drained")
        assert ask(reader, f"commit; {WHERE}")
        lab.run("standby", holder)
        assert (has_vip(lab, holder), ask(job), ask(reader)) == (False, "", "")
    wait_for_readers(lab, REPLICA)
    lab.run("unstandby", holder)


@only_pacemaker
def test_pooled_clients_wait_through_a_shutdown_by_pcs(lab: RealLab) -> None:
    proxy, pooled = find_proxy_apart_from_primary(lab), print_uri(lab, "app")
    old, new = lab.primary, lab.standby
    checkpointer = lab.sql(old, "select pid from pg_stat_activity where backend_type = 'checkpointer'")
    with ExitStack() as sessions:
        clients = [sessions.enter_context(open_psql(lab, pooled)) for _ in range(3)]
        assert {*map(ask, clients)} == {ADDRESSES[old]}
        lab.execute(old, "sh", "-ec", f"pcs node standby {old}; kill -STOP {checkpointer} || true")
        wait_for(lambda: "|app|" not in list_servers(lab, proxy), "the end of the server's sessions", every=0.1)
        for psql in clients:
            psql.stdin.write(f"{WHERE};\n")
            time.sleep(0.3)
        lab.execute(old, "kill", "-CONT", checkpointer, status=None)
        assert {psql.stdout.readline().strip() for psql in clients} == {ADDRESSES[new]}
    lab.run("unstandby", old)
    assert "shutdown" not in lab.execute(old, "nft", "list", "tables")


@pytest.mark.parametrize("victim", ["client backend", "postmaster"])
def test_a_crash_fails_no_pooled_client_that_is_between_transactions(lab: RealLab, victim: str) -> None:
    """The first client makes PgBouncer log in at once, before any role check has failed."""
    pooled, primary = print_uri(lab, "app"), lab.primary
    pid = lab.sql(primary, "select pg_read_file('postmaster.pid')").split()[0]
    with ExitStack() as sessions:
        busy, *clients = [sessions.enter_context(open_psql(lab, pooled)) for _ in range(9)]
        assert {*map(ask, clients)} == {ADDRESSES[primary]}
        backend = ask(busy, "begin; select pg_backend_pid(); select pg_sleep(60)")
        killing = sessions.enter_context(ThreadPoolExecutor()).submit(
            lab.execute, primary, "kill", "-KILL", pid if victim == "postmaster" else backend
        )
        assert not busy.stdout.read()
        for psql in clients:
            psql.stdin.write("create temporary table written () on commit drop; select 'written';\n")
            time.sleep(0.15)
        assert [psql.stdout.readline().strip() for psql in clients] == 8 * ["written"]
        killing.result()


def test_pooled_clients_and_new_logins_at_the_vip_wait_through_a_failover(lab: RealLab) -> None:
    def read_journal() -> str:
        return lab.execute(proxy, "journalctl", f"--unit=proxy-watch@{INSTANCE}", "--output=cat")

    def has_left_the_primary() -> bool:
        journal = read_journal()[seen:]
        servers = list_servers(lab, proxy)
        return "pooled clients continue" in journal or ("pooled clients wait" in journal and "|idle|" not in servers)

    proxy, pooled = find_proxy_apart_from_primary(lab), print_uri(lab, "app")
    old, new = lab.primary, lab.standby
    with ExitStack() as sessions:
        clients = [sessions.enter_context(open_psql(lab, pooled)) for _ in range(3)]
        assert {*map(ask, clients)} == {ADDRESSES[old]}
        seen = len(read_journal())
        lab.run("power-off", old)
        wait_for(has_left_the_primary, "the proxy's notice", every=0.2)
        if uses_vip(lab):
            clients.append(sessions.enter_context(open_psql(lab, f"{pooled}&connect_timeout=60")))
        for psql in clients:
            psql.stdin.write(f"create temporary table written () on commit drop; {WHERE};\n")
        assert {psql.stdout.readline().strip() for psql in clients} == {ADDRESSES[new]}
    wait_for_readers(lab, REPLICA)
