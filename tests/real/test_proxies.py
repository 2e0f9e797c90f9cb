"""The life of proxies: from the previous release through faults and changes to their removal."""

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.manage.apply.test_proxies import THREE_MACHINES
from tests.patience import HANGS_S
from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, new_lab, wait_for
from tests.real.test_old_labs import PREVIOUS_RELEASE, install
from tests.real.test_routed import (
    EXAMPLE,
    NODES,
    PATRONI,
    PROXIES,
    as_client,
    ask,
    find_primary,
    run_clients,
)
from tests.services.drivers import list_commands
from tuchanka.cluster.deployment.folder import StateFolder

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

FENCING = "fencing = { commit_fence = true }"
WHERE = "select host(inet_server_addr())"
ARCHIVE = '[archive]\nhost = "witness"\n'
LEFTOVERS = """find /etc/tuchanka /etc/systemd/system /usr/lib/tuchanka /run -maxdepth 2 -name 'proxy*'
nft list tables | grep proxy; ss -Hltn 'sport = 5532 or sport = 5632'"""
ONE_STACK = pytest.mark.parametrize("lab", [FENCING], ids=["pacemaker"], indirect=True)
"""For what the proxies do in the same way under both stacks."""


@pytest.fixture(scope="module", params=[FENCING, PATRONI], ids=["pacemaker", "patroni"])
def lab(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    """Patroni's lab is the previous release's, updated under clients. test_pair_upgrade.py updates Pacemaker."""
    assert watched
    folder, is_released = tmp_path_factory.mktemp("proxies"), request.param == PATRONI
    (folder / "t.toml").write_text(EXAMPLE.replace(FENCING, request.param))
    with new_lab() as made:
        builder = RealLab(made.folder, install(PREVIOUS_RELEASE, folder)) if is_released else made
        builder.run("--topology", str(folder / "t.toml"), "up", seconds=UP_S)
        (folder / "app.sql").write_text("create user app password 'app'; create database app owner app;")
        made.run("psql", "shop", "--", "-v", "ON_ERROR_STOP=1", "-f", str(folder / "app.sql"))
        subprocess.run(as_client(made, "pgbench", "-iq", "-h", PROXIES["proxy1"]), check=True)
        if is_released:
            made.run("status")
            with run_clients(made, folder):
                made.run("apply", "--yes", "main", seconds=UP_S)
            made.run("plan")
        yield made


def is_patroni(lab: RealLab) -> bool:
    return 'stack = "patroni"' in StateFolder(lab.folder).topology_file.read_text()


def apply(lab: RealLab, text: str, folder: Path) -> None:
    text = text.replace(FENCING, PATRONI if is_patroni(lab) else FENCING)
    (folder / "t.toml").write_text(text)
    lab.run("--topology", str(folder / "t.toml"), "apply", "--prune", "--yes", "main", seconds=UP_S)


def wait_for_drivers(lab: RealLab, primary: str) -> None:
    printed = json.loads(lab.run("--json", "uri", "shop", "--user=app", "--database=app").stdout)
    for driver, argv in list_commands(printed, WHERE).items():

        def is_back(argv: list[str] = argv) -> bool:
            done = subprocess.run(
                as_client(lab, "timeout", "20", *argv), stdout=subprocess.PIPE, text=True, check=False
            )
            return done.stdout.strip() == NODES[primary]

        wait_for(is_back, f"an answer to {driver}", every=1)


@contextmanager
def keep_transactions(lab: RealLab) -> Iterator[None]:
    """Run the block within a transaction through each proxy, which must survive."""
    with ExitStack() as stack:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        commands = (as_client(lab, "psql", "-X", "-h", host) for host in PROXIES.values())
        sessions = [stack.enter_context(subprocess.Popen(argv, **pipes)) for argv in commands]
        for psql in sessions:
            psql.stdin.write(b"begin;\n")
            assert psql.stdout.readline() == b"BEGIN\n"
        yield
        assert [psql.communicate(b"commit;\n", HANGS_S)[0] for psql in sessions] == 2 * [b"COMMIT\n"]


def test_proxies_stay_healthy_if_public_may_not_connect(lab: RealLab) -> None:
    lab.sql(find_primary(lab), "revoke connect on database postgres from public")
    lab.run("status")


def test_sessions_survive_new_passwords(lab: RealLab) -> None:
    before = lab.execute("proxy1", "cksum", "/etc/tuchanka/proxy/shop/users.txt")
    with keep_transactions(lab):
        lab.run("apply", "--yes", "main", "--renew", "passwords", seconds=UP_S)
    assert lab.execute("proxy1", "cksum", "/etc/tuchanka/proxy/shop/users.txt") != before
    lab.run("status")


def test_sessions_survive_maintenance_of_the_cluster_software(lab: RealLab) -> None:
    def run_on_nodes(*words: str) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: lab.execute(node, "systemctl", *words), NODES))

    primary = find_primary(lab)
    units = ["patroni@17-shop"] if is_patroni(lab) else ["pacemaker", "corosync-qdevice", "corosync"]
    with keep_transactions(lab):
        if not is_patroni(lab):
            run_on_nodes("restart", "role-check@shop")
        lab.run("maintenance", "on", "main")
        run_on_nodes("stop", units[0])
        run_on_nodes("stop", *units)
        wait_for_drivers(lab, primary)
    run_on_nodes("start", *units)
    wait_for(lambda: not lab.run("maintenance", "off", "main", status=None).returncode, "the end", every=2)
    lab.run("up", seconds=UP_S)


@pytest.mark.parametrize(("primary", "fault"), [("pg1", "power"), ("pg2", "split"), ("pg2", "proxy")])
@ONE_STACK
def test_every_driver_comes_back(lab: RealLab, primary: str, fault: str, tmp_path: Path) -> None:
    if find_primary(lab) != primary:
        with run_clients(lab, tmp_path):
            lab.run("switchover", "shop", "--to", primary, "--prewarm", "0")
    if fault == "split":
        lab.run("fault", "inject", "split-sites", "main")
        write = "update pgbench_branches set bbalance = 0 returning host(inet_server_addr())"

        def find_writable() -> list[str]:
            answers = {ask(lab, host, write) for host in PROXIES.values()}
            return [node for node, address in NODES.items() if answers == {address, ""}]

        (primary,) = wait_for(find_writable, "a commit in one site", every=1)
    elif fault == "power":
        lab.run("power-off", primary)
        (primary,) = {*NODES} - {primary}
    else:
        lab.run("power-off", "proxy1")
    wait_for_drivers(lab, primary)
    lab.run("up", seconds=UP_S)


@ONE_STACK
def test_apply_changes_pooling(lab: RealLab, tmp_path: Path) -> None:
    for pooling, answer in (("none", "1"), ("transaction", "")):  # PgBouncer refuses the option
        apply(lab, EXAMPLE.replace('"transaction"', f'"{pooling}"'), tmp_path)
        psql = as_client(lab, "psql", "-XAt", f"host={PROXIES['proxy1']} options=-cwork_mem=1MB", "-c", "select 1")
        assert subprocess.run(psql, capture_output=True, text=True, check=False).stdout.strip() == answer
        assert ask(lab, PROXIES["proxy1"], "select 1") == "1"


def test_removed_proxies_leave_nothing(lab: RealLab, tmp_path: Path) -> None:
    apply(lab, THREE_MACHINES, tmp_path)
    assert {lab.execute(machine, "sh", "-c", LEFTOVERS).strip() for machine in (*NODES, "witness")} == {""}
    assert not lab.sql(find_primary(lab), "select rolname from pg_roles where rolname ~ 'proxy|bouncer'")
    lab.run("plan")


def test_a_removed_archive_leaves_only_its_backups(lab: RealLab, tmp_path: Path) -> None:
    apply(lab, THREE_MACHINES + ARCHIVE, tmp_path)
    wait_for(lambda: not lab.run("status", status=None).returncode, "a healthy archive", every=3)
    apply(lab, THREE_MACHINES, tmp_path)
    left = (
        "find /etc/tuchanka /etc/pgbackrest* /etc/systemd/system /usr/lib/tuchanka -maxdepth 2 ! -type d"
        " ! -path /etc/pgbackrest.conf"
        " | grep -E 'archive|pgbackrest'; systemctl list-units --plain --no-legend 'archive*'"
    )
    assert {lab.execute(machine, "sh", "-c", left).strip() for machine in (*NODES, "witness")} == {""}
    assert {lab.sql(node, "show archive_mode") for node in NODES} == {"off"}
    assert lab.execute("witness", "find", "/var/lib", "-name", "backup.info")
    lab.run("plan")
    lab.run("test", "--fault", "power-off", "--target", "primary", "--out", str(tmp_path / "run"), seconds=UP_S)
