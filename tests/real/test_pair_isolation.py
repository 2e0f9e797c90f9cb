"""A replaced primary answers no client, and a commit whose wait was cancelled is kept if it has succeeded."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.messages import FILE, ON_CALL
from tests.real.pairs import RECOMMENDED, start_pair
from tests.real.test_busy_pair import PSQL, keep_session
from tests.real.test_healing import wait_for_redundancy
from tests.real.test_two_networks import CLIENTS, add_client_network
from tuchanka.node.common import files

ROUNDS = int(os.environ.get("ROUNDS", "1"))
"""How often each cut and power loss is played, each time at another tenth of a second; at most 10."""

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

DISTANT = ON_CALL + RECOMMENDED.replace("[network]\n", "[network]\nround_trip_ms = 10\nbandwidth_mbit = 100\n")
LATE_WATCHDOG = "[machine]\nwatchdog_factor = 3\n"
"""It leaves a frozen primary running beside its successor."""
DISTANT += LATE_WATCHDOG
FLOOD = "select count(pg_logical_emit_message(false, 'batch', repeat('x', 1 << 20))) from generate_series(1, 80)"
"""WAL that the link carries in 7 s."""
PROXY = f"""\
client_networks = ["192.168.88.0/22"]
proxy = {{ machines = ["proxy"], pooling = "transaction" }}
[services.proxy]
address = "{CLIENTS}.21"
site = "dc1"
runs = ["proxy"]
"""
CREATE_CLIENT = """create role client login password 'client';
create table impatient (id bigint primary key); grant all on impatient to client"""
ALL_DAEMONS = "corosync|pacemaker.*|sbd|python3|perl"
WAYS = {"both": ("saddr daddr", "daddr saddr"), "mute": ("saddr daddr",), "deaf": ("daddr saddr",)}
LIST_NODES = ("crm_mon", "--output-as=xml")
KEEPER = f"pair-keeper@{INSTANCE}"
STOP_KEEPER = ("systemctl", "mask", "--runtime", "--now", KEEPER)
START_KEEPER = ("sh", "-ec", f"systemctl unmask --runtime {KEEPER}; systemctl start {KEEPER}")


class Clients:
    """The output of ``impatient.py``."""

    def __init__(self, log: Path) -> None:
        self.log = log

    def list_ids(self, *kinds: str, node: str = "") -> list[str]:
        rows = (line.split() for line in self.log.read_text().splitlines())
        return [row[2] for row in rows if row[0] in kinds and (not node or row[1] == ADDRESSES[node])]

    def list_read_hosts(self) -> set[str]:
        return set(re.findall(r"(?m)^read (\S+)", self.log.read_text()))

    def wait_for_commits(self, node: str, count: int = 5) -> None:
        before = len(self.list_ids("committed", node=node))
        wait_for(lambda: len(self.list_ids("committed", node=node)) >= before + count, "commits", every=0.2)
        assert self.list_ids("read", node=node)


@pytest.fixture(scope="module")
def started(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(DISTANT, tmp_path_factory.mktemp("pair")) as lab:
        lab.sql(lab.primary, CREATE_CLIENT)
        yield lab


@pytest.fixture
def pair(started: RealLab) -> Iterator[RealLab]:
    wait_for_redundancy(started)
    for node in NODES:  # as if the last repair were long ago
        started.execute(node, "sh", "-c", files.CLEAR)
    assert "elements" in read_gate(started, started.primary)
    yield started
    connect(started)
    started.run("power-on", seconds=UP_S)
    for node in NODES:
        assert "fence does not apply" not in started.execute(node, "journalctl", "--since=-2min", "-t", "pair-keeper")


@contextmanager
def run_clients(lab: RealLab, folder: Path, cancel_s: float, *more_hosts: str) -> Iterator[Clients]:
    """Run the clients, and then check that no read was stale, and that the primary has each commit."""
    clients, program = Clients(folder / "clients"), Path(__file__).with_name("impatient.py")
    hosts = (*(ADDRESSES[node] for node in NODES), *more_hosts)
    argv = lab.argv_inside(sys.executable, "-I", str(program), str(cancel_s), *hosts)
    with clients.log.open("a") as log, subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log):
        clients.wait_for_commits(lab.primary)
        yield clients
    rows = lab.sql(lab.primary, "table impatient").split()
    lost = {*clients.list_ids("committed", "warned")}.difference(rows)
    counts = {kind: len(clients.list_ids(kind)) for kind in ("read", "committed", "warned")}
    sys.stdout.write(f"{counts}\n")
    assert {"stale reads": len(clients.list_ids("stale")), "lost": len(lost)} == {"stale reads": 0, "lost": 0}


def cut(lab: RealLab, node: str, way: str) -> None:
    """Drop packets between a node and the other machines. The clients still reach the node."""
    others = ", ".join(address for name, address in ADDRESSES.items() if name != node)
    rules = (
        f"ip {own} {ADDRESSES[node]} ip {other} {{ {others} }} drop;" for own, other in map(str.split, WAYS[way])
    )
    chain = f"chain cut {{ type filter hook forward priority 0; {' '.join(rules)} }}"
    done = lab.inside("nft", f"table bridge cut {{ {chain}; }}")
    assert done.returncode == 0, done.stderr


def connect(lab: RealLab) -> None:
    assert lab.inside("nft", "table bridge cut; delete table bridge cut").returncode == 0


def test_no_read_is_stale_on_either_network_nor_through_a_vip_a_proxy_or_a_host_list(
    watched: Watched, tmp_path: Path
):
    assert watched
    with start_pair(add_client_network(RECOMMENDED) + PROXY + LATE_WATCHDOG, tmp_path) as lab:
        old, new = wait_for_redundancy(lab), lab.standby
        lab.sql(old, CREATE_CLIENT)
        own, other = (ADDRESSES[name].replace("192.168.89", CLIENTS) for name in (old, new))
        addresses, host_list = (own, f"{CLIENTS}.103", f"{CLIENTS}.21"), f"{own},{other}"
        with run_clients(lab, tmp_path, 0, *addresses, f"{host_list} target_session_attrs=primary") as clients:
            routes = {*addresses, host_list}
            wait_for(lambda: clients.list_read_hosts() >= routes, "reads on each route", every=0.5, seconds=60)
            lab.execute(old, "pkill", "-STOP", "-x", ALL_DAEMONS)
            clients.wait_for_commits(new, 10)
            assert lab.sql(old, "select pg_is_in_recovery()") == "f"
            lab.run("power-off", old)


@pytest.mark.parametrize("fault", ["cut", "mute", "second cut", "deaf", "power loss"])
@pytest.mark.parametrize("turn", range(0, 10, max(1, 10 // ROUNDS)))
def test_no_read_is_stale_and_no_cancelled_commit_is_lost(pair: RealLab, tmp_path: Path, turn: int, fault: str):
    old, new = pair.primary, pair.standby
    with run_clients(pair, tmp_path, 1) as clients:
        time.sleep(turn / 10)
        if fault == "power loss":
            with keep_session(pair, old, f"{FLOOD}; select pg_sleep(600)"):
                behind = "select pg_current_wal_lsn() - flush_lsn > 50e6 from pg_stat_replication"
                wait_for(lambda: pair.sql(old, behind) == "t", "a backlog", every=0.2)
                time.sleep(1.5)
                pair.run("power-off", old)
        else:
            cut(pair, old, fault if fault in WAYS else "both")
        clients.wait_for_commits(new, 40)


@pytest.mark.parametrize("frozen", ["corosync|sbd", ALL_DAEMONS])
def test_a_primary_whose_daemons_are_frozen_answers_no_read(pair: RealLab, tmp_path: Path, frozen: str):
    old, new = pair.primary, pair.standby
    with run_clients(pair, tmp_path, 0) as clients:
        pair.execute(old, "pkill", "-STOP", "-x", frozen)
        clients.wait_for_commits(new, 10)
        assert pair.sql(old, "select pg_is_in_recovery()") == "f"
        pair.run("power-off", old)


def test_a_reload_of_the_firewall_during_a_cut_lets_no_client_in(pair: RealLab, tmp_path: Path):
    old, new = pair.primary, pair.standby
    with run_clients(pair, tmp_path, 0) as clients:
        cut(pair, old, "both")
        pair.execute(old, "nft", "flush", "ruleset")
        clients.wait_for_commits(new, 40)


def test_the_clients_depend_on_neither_keeper(pair: RealLab, tmp_path: Path):
    primary = pair.primary
    sessions = "select array_agg(pid order by pid) from pg_stat_activity where usename = 'client'"
    with run_clients(pair, tmp_path, 0) as clients:
        before = pair.sql(primary, sessions)
        for node in NODES:
            pair.execute(node, *STOP_KEEPER)
        clients.wait_for_commits(primary, 70)
        for node in NODES:
            pair.execute(node, *START_KEEPER)
        wait_for_redundancy(pair)
        cut(pair, primary, "both")
        time.sleep(2.5)
        connect(pair)
        clients.wait_for_commits(primary)
        pair.execute(primary, "nft", "flush", "ruleset")
        wait_for(lambda: "elements" in read_gate(pair, primary), "the lease", every=0.5, seconds=60)
        wait_for_redundancy(pair)
        pair.run("power-off", pair.standby)
        clients.wait_for_commits(primary)
        assert pair.sql(primary, sessions) == before


def read_gate(lab: RealLab, node: str) -> str:
    return lab.execute(node, "nft", f"list set inet tuchanka-lease-{INSTANCE} gated", status=None)


def test_a_primary_in_maintenance_serves_without_the_cluster_software(pair: RealLab, tmp_path: Path):
    primary, standby = pair.primary, pair.standby
    with run_clients(pair, tmp_path, 0) as clients:
        pair.execute(primary, "pcs", "property", "set", "maintenance-mode=true")
        for node in primary, standby:
            pair.execute(node, "pcs", "cluster", "stop", "--force")
        clients.wait_for_commits(primary, 70)
        for node in NODES:
            pair.execute(node, "systemd-run", "pcs", "cluster", "start")
        wait_for(
            lambda: pair.execute(primary, *LIST_NODES, status=None).count('online="true"') == 2, "both nodes", every=1
        )
        pair.execute(primary, "pcs", "property", "set", "maintenance-mode=false")
        assert wait_for_redundancy(pair) == primary


def test_a_cancelled_commit_that_no_keeper_has_held_is_reported_as_lost(pair: RealLab):
    old, new = pair.primary, pair.standby
    pair.execute(old, *STOP_KEEPER)
    cut(pair, old, "both")
    procedure = "do $$ begin insert into impatient values (0); commit; end $$"
    assert "WARNING" in pair.execute(old, *PSQL, "-c", "set statement_timeout = 500", "-c", procedure)
    wait_for(lambda: pair.sql(new, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    pair.execute(old, "systemctl", "unmask", "--runtime", KEEPER, status=None)
    connect(pair)
    assert wait_for_redundancy(pair) == new
    assert "1 of them reported as successful" in pair.execute(old, "journalctl", "-t", "restore")
    messages = ("sh", "-c", f"cat {FILE} || :")
    wait_for(lambda: any("were LOST" in pair.execute(node, *messages) for node in NODES), "the message", every=2)
