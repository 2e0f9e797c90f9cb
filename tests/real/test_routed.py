"""Sites in different subnets, with a proxy in each. The tests of each stack share a lab."""

import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import compress
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, UP_S, RealLab, new_lab, wait_for
from tests.topologies import spell_out_example
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.node.proxy.names import LEASE_S, ProxyNames
from tuchanka.services.proxy.service import RELOAD
from tuchanka.stacks.pacemaker.render.role_checks import RESTART_ROLE_CHECKS
from tuchanka.trials.faults.services import proxies

pytestmark = [pytest.mark.lab, pytest.mark.long]

EXAMPLE = spell_out_example("routed")
PATRONI = 'stack = "patroni"\npatroni = { profile = "tight", watchdog = "required" }'
TOPOLOGIES = {"pacemaker": EXAMPLE, "patroni": EXAMPLE.replace("fencing = { commit_fence = true }", PATRONI)}
LOGIN = ("PGUSER=app", "PGPASSWORD=app", "PGDATABASE=app")
HAS_NEW_ROWS = "select exists (select from pgbench_history where mtime > now() - interval '1 s')"
NODES = {"pg1": "192.168.71.11", "pg2": "192.168.72.12"}
PROXIES = {"proxy1": "192.168.71.21", "proxy2": "192.168.72.22"}
PAUSE = "proxy-pause@shop.service"
KILL_AFTER_S = (0, 1, 0.3, 0.05, 0.1, 0.2, 0.5, 0.7, 1.3, 1.6)[: int(os.environ.get("KILLS", "2"))]
"""When a switchover is killed, counted from the pause of the clients; ``KILLS=10`` tries all of these moments."""
ONE_STACK = pytest.mark.parametrize("routed", ["pacemaker"], indirect=True)
"""For what the proxies do in the same way under both stacks."""

Latencies = dict[str, list[tuple[float, float]]]
"""For each proxy, the end and the duration of each transaction."""


def as_client(lab: RealLab, *argv: str) -> list[str]:
    return lab.argv_inside("env", *LOGIN, *argv)


def ask(lab: RealLab, host: str, query: str) -> str:
    psql = as_client(lab, "timeout", "60", "psql", "-XAtq", "-h", host, "-c", query)
    return subprocess.run(psql, capture_output=True, text=True, check=False).stdout.strip()


def find_primary(lab: RealLab) -> str:
    psql = (*AS_POSTGRES, "psql", "-XAtqc", "select pg_is_in_recovery()")

    def list_primaries() -> list[str]:
        return [node for node in NODES if lab.execute(node, *psql, status=None) == "f"]

    (primary,) = wait_for(list_primaries, "a primary", every=0.5)
    return primary


def is_paused(lab: RealLab, proxy: str) -> bool:
    return not lab.run("exec", proxy, "--", "systemctl", "is-active", "-q", PAUSE, status=None).returncode


@contextmanager
def new_routed_lab(topology: str) -> Iterator[RealLab]:
    """Give a lab of a variant of the example, with pgbench's tables."""
    with new_lab() as lab, tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(topology)
        file.flush()
        lab.run("--topology", file.name, "up", seconds=UP_S)
        lab.run(
            "psql", "shop", "--", "-c", "create role app login password 'app'", "-c", "create database app owner app"
        )
        subprocess.run(as_client(lab, "pgbench", "-iq", "-s", "5", "-h", PROXIES["proxy1"]), check=True)
        yield lab


@contextmanager
def run_clients(lab: RealLab, folder: Path) -> Iterator[Latencies]:
    """Run 50 clients, none of which may get an error; the latencies are filled in after the block."""
    latencies: Latencies = {proxy: [] for proxy in PROXIES}
    bench = ("pgbench", "-nN", "-c", "25", "-R", "25", "-T", "36000", "-M", "extended", "--log")
    with tempfile.TemporaryFile("w+") as output:
        clients = [
            subprocess.Popen(
                as_client(lab, *bench, f"--log-prefix={folder / proxy}", "-h", host), stdout=output, stderr=output
            )
            for proxy, host in PROXIES.items()
        ]
        try:
            wait_for(lambda: ask(lab, PROXIES["proxy1"], HAS_NEW_ROWS) == "t", "the clients")
            yield latencies
            for client in clients:
                client.send_signal(signal.SIGALRM)  # as at the end of -T
            statuses = [client.wait(HANGS_S) for client in clients]
        finally:
            for client in clients:
                client.kill()
                client.wait()
        output.seek(0)
        assert (re.findall(r".*(?:error|abort).*", output.read()), statuses) == ([], [0, 0])
    for log in folder.glob("proxy?.*"):
        for line in log.read_text().splitlines():
            _, _, since_due, _, seconds, fraction, late = map(int, line.split())
            latencies[log.stem].append((seconds + fraction / 1e6, (since_due - late) / 1e6))


@pytest.fixture(scope="module", params=TOPOLOGIES)
def routed(request: pytest.FixtureRequest, watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_routed_lab(TOPOLOGIES[request.param]) as lab:
        yield lab


def test_the_nodes_answer_role_checks_across_the_router(routed: RealLab) -> None:
    def find_passing(path: str) -> list[str]:
        curl = ("curl", "--fail", "--silent", "--insecure", "--noproxy", "*", "--output", "/dev/null")
        asked = {node: as_client(routed, *curl, f"https://{address}:8008{path}") for node, address in NODES.items()}
        return [node for node, argv in asked.items() if not subprocess.run(argv, check=False).returncode]

    primary = find_primary(routed)
    (standby,) = {*NODES} - {primary}
    assert find_passing("/primary") == [primary]
    assert find_passing("/replica") == find_passing("/replica?lag=1GB") == find_passing("/sync") == [standby]
    assert find_passing("/read-only") == find_passing("/health") == ["pg1", "pg2"]
    pinged = routed.run("exec", "pg1", "--", "ping", "-qc", "3", "-i", "0.2", NODES["pg2"]).stdout
    assert float(re.findall(r"= ([\d.]+)/", pinged)[0]) >= 20


@pytest.mark.parametrize("command", ["switchover", "reboot", "update", "apply"])
def test_no_client_gets_an_error_in_planned_work(routed: RealLab, command: str, tmp_path: Path) -> None:
    before, wanted = find_primary(routed), tmp_path / "wanted.toml"
    wanted.write_text(f"{StateFolder(routed.folder).topology_file.read_text()}settings.max_connections = 120\n")
    words = {
        "switchover": ("switchover", "shop", "--prewarm", "0"),
        "reboot": ("reboot", before),
        "update": ("update", "main", "--reboot"),
        "apply": ("--topology", str(wanted), "apply", "--yes", "main"),
    }
    if command == "update":
        routed.execute(before, "touch", "/run/reboot-required")
    with run_clients(routed, tmp_path) as latencies:
        routed.run(*words[command], seconds=UP_S)
    assert all(latencies.values())
    assert find_primary(routed) != before


def test_no_client_gets_an_error_in_a_rotation(routed: RealLab, tmp_path: Path) -> None:
    with run_clients(routed, tmp_path) as latencies:
        routed.run("apply", "--yes", "main", "--renew", "passwords", "--renew", "certificates", seconds=UP_S)
    assert all(latencies.values())


@ONE_STACK
def test_no_client_gets_an_error_when_new_files_are_put_in_force(routed: RealLab, tmp_path: Path) -> None:
    with run_clients(routed, tmp_path) as latencies:
        for node, proxy in zip(NODES, PROXIES, strict=True):
            routed.execute(node, "sh", "-ec", RESTART_ROLE_CHECKS)
            routed.execute(proxy, "sh", "-ec", RELOAD)
    assert all(latencies.values())


@ONE_STACK
def test_a_session_from_before_a_reload_ends_with_the_primary(routed: RealLab) -> None:
    primary = find_primary(routed)
    sleep = as_client(routed, "psql", "-Xq", "-h", PROXIES["proxy1"], "-c", "select pg_sleep(3600)")
    with subprocess.Popen(sleep) as psql:
        try:
            sleeping = "select pid from pg_stat_activity where wait_event = 'PgSleep' and usename = 'app'"
            wait_for(lambda: routed.sql(primary, sleeping), "the session")
            routed.execute("proxy1", "systemctl", "reload", ProxyNames("shop").haproxy)
            routed.run("fault", "inject", "unlink", primary)
            assert psql.wait(HANGS_S) == 2
        finally:
            psql.kill()
    routed.run("up", seconds=UP_S)


def test_a_long_transaction_makes_the_switchover_refuse(routed: RealLab) -> None:
    before = find_primary(routed)
    with subprocess.Popen(as_client(routed, "psql", "-Xq", "-h", PROXIES["proxy2"]), stdin=subprocess.PIPE) as psql:
        assert psql.stdin
        psql.stdin.write(b"begin; lock pgbench_branches;\n")
        psql.stdin.flush()
        locks = "select count(*) from pg_locks where mode = 'AccessExclusiveLock' and locktype = 'relation'"
        wait_for(lambda: ask(routed, PROXIES["proxy1"], locks) == "1", "the transaction")
        refused = routed.refuse("switchover", "shop", "--prewarm", "0", code="proxy-not-paused")
        assert re.search(r"transaction.* proxy2 .* 5 s", refused)
        assert [ask(routed, host, "select 1") for host in PROXIES.values()] == ["1", "1"]
    assert find_primary(routed) == before


@pytest.mark.parametrize("after_s", KILL_AFTER_S)
def test_the_proxies_resume_if_the_command_is_killed(routed: RealLab, after_s: float) -> None:
    lease = routed.on_disk("proxy1", ProxyNames("shop").lease[1:])
    (standby,) = {*NODES} - {find_primary(routed)}  # without --to, the switchover that was killed before counts
    running = routed.start("switchover", "shop", "--to", standby, "--prewarm", "0")
    running.wait_for(lambda: running.wrote(lease), "the pause")
    time.sleep(after_s)
    running.kill()
    for proxy, host in PROXIES.items():
        wait_for(lambda: ask(routed, host, "select 1") == "1", f"an answer through {proxy}")  # noqa: B023
    routed.run("up", seconds=UP_S)
    wait_for(lambda: not any(is_paused(routed, proxy) for proxy in PROXIES), "the end of both pauses")


def test_no_client_gets_an_error_if_the_command_stalls(routed: RealLab, tmp_path: Path) -> None:
    (standby,) = {*NODES} - {find_primary(routed)}
    marks = [routed.on_disk(proxy, ProxyNames("shop").pause_mark[1:]) for proxy in PROXIES]
    with run_clients(routed, tmp_path):
        running = routed.start("switchover", "shop", "--to", standby, "--prewarm", "0")
        running.wait_for(lambda: all(map(Path.exists, marks)), "the pause")
        running.process.send_signal(signal.SIGSTOP)
        time.sleep(LEASE_S + 2)
        running.process.send_signal(signal.SIGCONT)
        assert running.process.wait(UP_S) == 0, running.output
    assert find_primary(routed) == standby


def test_clients_in_both_halves_of_a_split_reach_one_primary_or_none(routed: RealLab) -> None:
    ask(routed, PROXIES["proxy1"], "create table split (id serial, node inet default inet_server_addr())")
    commits: dict[str, list[str]] = {proxy: [] for proxy in PROXIES}

    def write(proxy: str) -> bool:
        insert = "insert into split default values returning id || ' ' || host(node)"
        psql = ("env", *LOGIN, "timeout", "3", "psql", "-XAtq", "-h", PROXIES[proxy], "-c", insert)
        acknowledged = re.findall(r"(?m)^\d+ [\d.]+$", routed.execute(proxy, *psql, status=None))
        commits[proxy] += acknowledged
        return bool(acknowledged)

    assert all(map(write, PROXIES))
    routed.run("fault", "inject", "split-sites", "main")
    with ThreadPoolExecutor() as pool:
        (serving,) = wait_for(lambda: [*compress(PROXIES, pool.map(write, PROXIES))], "a commit after the split")
        assert [[*compress(PROXIES, pool.map(write, PROXIES))] for _ in range(3)] == [[serving]] * 3
    routed.run("up", seconds=UP_S)
    kept = ask(routed, PROXIES["proxy1"], "select id || ' ' || host(node) from split").splitlines()
    assert {*commits["proxy1"], *commits["proxy2"]} <= {*kept}
    assert commits[serving][-1].endswith(NODES[serving.replace("proxy", "pg")])


@ONE_STACK
@pytest.mark.parametrize("fault", [fault.name for fault in proxies.FAULTS])
def test_every_fault_of_a_proxy_is_recovered_from(routed: RealLab, fault: str, tmp_path: Path) -> None:
    routed.run("test", "--fault", fault, "--out", str(tmp_path), seconds=UP_S)
