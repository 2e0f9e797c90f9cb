"""Where the read port leads its clients, with a real primary, a standby and a replica."""

import re
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from tests.patience import HANGS_S, state_of, until
from tests.services.proxy_bed import (
    IP,
    NODES,
    PORTS,
    PROXY,
    Database,
    ProxyBed,
    can_query,
    connect,
    drop_packets,
    is_open,
)
from tests.services.test_haproxy import WHERE, ask_all, vary
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.secrets import certificate_files
from tuchanka.node.proxy import control
from tuchanka.node.proxy.haproxy import READERS
from tuchanka.node.proxy.names import READ_PROXIES
from tuchanka.node.replica.server import DIVERT_READERS
from tuchanka.node.slots.rules import name_replica

pytestmark = pytest.mark.slow

READ, CONFIG = 5732, "/etc/postgresql/17/shop"
COPIES = {"pg2": NODES["pg2"], "far": "192.168.73.30"}
TOPOLOGY = vary(
    f'read_port = {READ}, max_read_lag = "3s"',
    f'[clusters.main.replicas.far]\naddress = "{COPIES["far"]}"\nsite = "dc3"\n',
)
Copies = dict[str, Database]


def follow(bed: ProxyBed, copy: Database, name: str) -> None:
    """Have the copy stream from the primary, and take the proxy's parameter from its rendered configuration."""
    stream = name if name in NODES else name_replica(name)
    rendered = machine_files(TOPOLOGY, name)[f"{CONFIG}/postgresql.conf"].content
    copy.sql(
        f"alter system set primary_conninfo = 'host={bed.folder} application_name={stream}'",
        "select pg_wal_replay_resume()",
    )
    (copy.data / "proxies.conf").write_text("".join(re.findall(rf"{READ_PROXIES} = .*", rendered)))
    copy.reload()


def create_copy(bed: ProxyBed, name: str) -> Database:
    """Start a standby with the machine's rendered pg_hba.conf and its certificate."""
    (bed.folder / name).mkdir()
    copy = Database(bed.folder / name, bed.server.programs)
    copy.addresses = (COPIES[name],)
    backup = [copy.programs / "pg_basebackup", "-RN", "-cfast", "-h", bed.folder, "-D", copy.data]
    subprocess.run([*backup, "-U", "postgres", "-w"], check=True, cwd="/", **copy.account)
    rules = machine_files(TOPOLOGY, name)[f"{CONFIG}/pg_hba.conf"].content
    (copy.data / "pg_hba.conf").write_text(f"local all postgres trust\n{rules}")
    with (copy.data / "postgresql.conf").open("a") as settings:
        settings.write("include_if_exists 'proxies.conf'\n")
    certificate_files(bed.state, TOPOLOGY, TOPOLOGY.machine(name))
    for kind, file in (("pem", "server.crt"), ("key", "server.key")):
        shutil.chown(shutil.copy(bed.state.secrets / f"{name}.{kind}", copy.data / file), "postgres")
    bed.stack.callback(copy.stop)
    copy.start()
    subprocess.run([IP, "route", "replace", "local", COPIES[name], "dev", "lo", "src", PROXY], check=True)
    return copy


@pytest.fixture(scope="module")
def all_copies(bed: ProxyBed) -> Copies:
    bed.start(TOPOLOGY, silence_s=HANGS_S)
    bed.server.stop()
    bed.server.addresses = (NODES["pg1"],)
    bed.server.start()
    bed.come_from(PROXY)
    bed.server.sql("alter role tuchanka_proxy_check set default_transaction_isolation = serializable")
    return {name: create_copy(bed, name) for name in COPIES}


@pytest.fixture
def copies(bed: ProxyBed, all_copies: Copies) -> Iterator[Copies]:
    for name, copy in all_copies.items():
        follow(bed, copy, name)
    wait_for_servers(bed, "pg2", "far")
    yield all_copies
    assert bed.is_running()


def wait_for_servers(bed: ProxyBed, *servers: str) -> None:
    wanted = {(READERS, server) for server in servers}
    until(lambda: {entry for entry in bed.look().weighted if entry[0] == READERS} == wanted, f"reads on {servers}")


def list_reached() -> list[str]:
    """Return the servers of four simultaneous connections."""
    with ExitStack() as stack:
        sessions = [stack.enter_context(connect(READ)) for _ in range(4)]
        return sorted(session.execute(WHERE).fetchone()[0] for session in sessions)


def write(bed: ProxyBed) -> None:
    bed.server.sql("create table written (); drop table written")


@pytest.mark.usefixtures("copies")
def test_connections_are_spread_and_verify_the_proxys_name_on_each_copy(
    bed: ProxyBed, monkeypatch: pytest.MonkeyPatch
):
    verified = {"sslmode": "verify-full", "sslrootcert": f"{bed.folder}/etc/tuchanka/ca.pem"}
    with ExitStack() as stack:
        assert ask_all([stack.enter_context(connect(READ, **verified)) for _ in range(4)]) == {*COPIES.values()}
    monkeypatch.setattr(control, "LOGIN_S", HANGS_S)
    until(lambda: not bed.find_problems(), "a healthy proxy")


def test_a_copy_that_is_behind_keeps_its_sessions_and_the_primary_is_the_last_resort(bed: ProxyBed, copies: Copies):
    with ExitStack() as stack:
        sessions = [stack.enter_context(connect(READ)).execute("begin").connection for _ in range(4)]
        copies["far"].sql("select pg_wal_replay_pause()")
        write(bed)
        wait_for_servers(bed, "pg2")
        assert list_reached() == 4 * [COPIES["pg2"]]
        copies["pg2"].sql("alter system set primary_conninfo = ''")  # it has replayed all that it has received
        copies["pg2"].reload()
        wait_for_servers(bed, "pg1")
        assert (list_reached(), ask_all(sessions)) == (4 * [NODES["pg1"]], {*COPIES.values()})


def test_a_replica_without_rules_for_this_proxy_gets_no_connection(bed: ProxyBed, copies: Copies):
    (copies["far"].data / "proxies.conf").write_text("")
    copies["far"].reload()
    wait_for_servers(bed, "pg2")


def test_a_replica_that_is_about_to_restart_gets_no_connection(bed: ProxyBed, copies: Copies):
    psql = [bed.server.programs / "psql", "-Xq", "-vON_ERROR_STOP=1", "-h", copies["far"].folder, "-U", "postgres"]
    with subprocess.Popen(psql, stdin=subprocess.PIPE, text=True) as drain:
        print(DIVERT_READERS, file=drain.stdin, flush=True)
        wait_for_servers(bed, "pg2")
    assert not drain.returncode
    wait_for_servers(bed, "pg2", "far")


@pytest.mark.parametrize("fault", ["drop", "reject with tcp reset"])
@pytest.mark.usefixtures("copies")
def test_no_connection_fails_when_a_copy_is_lost(bed: ProxyBed, fault: str):
    with drop_packets(f"ip daddr {COPIES['far']}", fault):
        assert list_reached() == 4 * [COPIES["pg2"]]
        wait_for_servers(bed, "pg2")


@pytest.mark.usefixtures("copies")
def test_a_proxy_that_cannot_ask_the_primary_stops_admitting_readers(bed: ProxyBed):
    with closing(connect(READ)) as session, drop_packets(f"ip daddr {NODES['pg1']}"):
        until(lambda: not is_open(READ), "the refusal")
        assert ask_all([session]) <= {*COPIES.values()}
    until(lambda: can_query(READ), "the readers' return")


@pytest.mark.usefixtures("copies")
def test_a_reload_ends_no_session_and_fails_no_login(bed: ProxyBed):
    with connect(READ) as session:
        bed.reload()
        bed.restart_watch()
        assert can_query(READ)
        assert ask_all([session]) <= {*COPIES.values()}


def test_no_reload_leads_a_client_to_a_server_that_fails_its_check(bed: ProxyBed, copies: Copies):
    """The case of haproxy#918, where the new process took every server for healthy at first."""

    def list_servers(port: int) -> set[str]:
        servers = set()
        while not (has_ended.wait(0.01) and servers):
            with connect(port) as session:
                servers |= ask_all([session])
        return servers

    def reload_fully() -> None:
        """HAProxy ignores a signal during its reload, which has ended when it has reaped the former worker."""
        former = bed.look().pid
        bed.processes["haproxy"].send_signal(signal.SIGUSR2)
        until(lambda: not state_of(former), "the end of the former worker")

    bed.console.ask("SET server_lifetime = 0")  # or PgBouncer would stay with the first worker
    bed.console.ask("RECONNECT")
    copies["pg2"].sql("select pg_wal_replay_pause()")
    write(bed)
    wait_for_servers(bed, "far")
    has_ended = threading.Event()
    with ThreadPoolExecutor(3) as pool:
        reached = pool.map(list_servers, (*PORTS, READ))
        try:
            for _ in range(5):
                reload_fully()
                wait_for_servers(bed, "far")
        finally:
            has_ended.set()
            bed.console.ask("SET server_lifetime = 3600")
        assert [*reached] == [{NODES["pg1"]}, {NODES["pg1"]}, {COPIES["far"]}]


def test_a_standby_whose_wal_is_gone_gets_no_reader_until_it_has_caught_up(bed: ProxyBed, copies: Copies):
    """The case of patroni#1378, where such a standby passed the health check."""
    standby, kept = copies["pg2"], bed.folder / "kept_wal"
    standby.stop()
    bed.server.sql("create table missed (); select pg_switch_wal()", "drop table missed; select pg_switch_wal()")
    shutil.copytree(bed.server.data / "pg_wal", kept)
    until(lambda: bed.server.sql("select count(*) from pg_stat_replication where replay_lsn >= sent_lsn") == [(1,)])
    bed.server.sql("checkpoint")
    with (standby.data / "postgresql.conf").open("a") as settings:
        settings.write("wal_retrieve_retry_interval = 10ms\n")
    standby.start()

    def has_retried_often() -> bool:
        assert (READERS, "pg2") not in bed.look().weighted
        assert list_reached() == 4 * [COPIES["far"]]
        return (standby.folder / "log").read_text().count("has already been removed") > 50

    wait_for_servers(bed, "far")
    until(has_retried_often, "the standby's attempts to stream")
    standby.sql(f"alter system set restore_command = 'cp {kept}/%f %p'")
    subprocess.run(["chown", "-R", "postgres", kept], check=True)
    standby.reload()
    wait_for_servers(bed, "pg2", "far")


@pytest.mark.usefixtures("copies")
def test_no_copy_admits_a_login_that_the_primary_refuses(bed: ProxyBed):
    for login in ({"user": "postgres"}, {"sslmode": "disable"}):
        assert not any(can_query(READ, **login) for _ in range(4))
    bed.come_from("10.1.0.5")
    is_admitted = can_query(READ)
    bed.come_from(PROXY)
    assert not is_admitted
