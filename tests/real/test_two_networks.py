"""Clusters with one network for replication and another for clients, under both stacks."""

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, RealLab, wait_for
from tests.real.messages import ON_CALL, read_messages
from tests.real.outages import check_outages
from tests.real.pairs import EXAMPLE, PATRONI, RECOMMENDED, read_pair, run_trial, run_with, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

CLIENTS = "192.168.90"
STRICT_FILTER = "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter"
SENDERS = "select pid, client_addr, sync_state from pg_stat_replication where state = 'streaming' order by 2"
REPOSITORY = "192.168.89.251", 8432
UNFINISHED_PUSH = "exec sleep 1000 <> /dev/tcp/{}/{}".format(*REPOSITORY)
PUSHES = ("ss", "-Htn", "state", "established", "src 192.168.89.0/24 dst {}:{}".format(*REPOSITORY))
TRIO = """
name = "trio"
profile = "fast"
[network]
subnet = "192.168.89.0/24"
host = "192.168.89.254"
[sites.dc1]
[clusters.tuchanka2]
rejoin = "manual"
[clusters.tuchanka2.nodes.tuchanka2a]
address = "192.168.89.11"
site = "dc1"
[clusters.tuchanka2.nodes.tuchanka2b]
address = "192.168.89.12"
site = "dc1"
[clusters.tuchanka2.nodes.tuchanka2c]
address = "192.168.89.13"
site = "dc1"
[clusters.tuchanka2.instances.krogan2]
port = 5432
home = "tuchanka2a"
failback = "automatic"
synchronous = false
"""
VIPS = f"""\
primary_vip = {{ name = "krogan2", address = "{CLIENTS}.103" }}
standby_vips = [{{ name = "krogan2s1", address = "{CLIENTS}.104" }}]
"""


def add_client_network(text: str) -> str:
    text = re.sub(r'{ address = "192.168.89.(\d+)"', rf'\g<0>, client_address = "{CLIENTS}.\1"', text)
    text = re.sub(r'(?m)^address = "192.168.89.(\d+)"', rf'\g<0>\nclient_address = "{CLIENTS}.\1"', text)
    text = text.replace("192.168.89.103", f"{CLIENTS}.103")
    return text.replace("[network]\n", f'[network]\nclient_subnet = "{CLIENTS}.0/24"\n')


def wait_until_whole(lab: RealLab) -> None:
    def is_whole() -> bool:
        state = lab.state()
        links = [link for node in state["nodes"] for link in node["links"]]
        return not state["problems"] and not any(link["detours"] for link in links)

    wait_for(is_whole, "a healthy cluster on both networks", every=1)


def wait_for_problem(lab: RealLab, words: str) -> None:
    wait_for(lambda: words in str(lab.state()["problems"]), f"the finding '{words}'", every=1)


def has_vip(lab: RealLab, node: str, number: int = 103) -> bool:
    return bool(lab.execute(node, "ip", "-4", "address", "show", "to", f"{CLIENTS}.{number}"))


@contextmanager
def inject(lab: RealLab, fault: str, target: str) -> Iterator[None]:
    lab.run("fault", "inject", fault, target)
    try:
        yield
    finally:
        lab.run("fault", "heal")


def check_trial(lab: RealLab, out: Path, fault: str, target: str, *, moves: bool | None) -> None:
    primary = lab.primary
    trial = run_trial(lab, fault, out, "--workload", "append:20", *(("--target", target) if target else ()))
    assert (trial["lost"], trial["recovered"], trial["unattended"]) == (0, True, True), trial["failures"]
    assert moves in {None, lab.primary != primary}
    check_outages(lab, out)


@pytest.fixture
def whole(started: RealLab) -> RealLab:
    wait_until_whole(started)
    return started


class TestPair:
    """The recommended pair; its witness has both networks."""

    @pytest.fixture(scope="class")
    @classmethod
    def started(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
        with start_pair(ON_CALL + add_client_network(RECOMMENDED), tmp_path_factory.mktemp("pair")) as lab:
            yield lab

    def test_replication_keeps_its_connection_and_a_failover_still_works(self, whole: RealLab):
        primary, standby = whole.primary, whole.standby
        for machine in (*NODES, "witness"):
            whole.execute(machine, "sh", "-c", STRICT_FILTER)
        sender = whole.sql(primary, SENDERS)
        whole.execute(primary, "systemd-run", "--unit=push", "bash", "-c", UNFINISHED_PUSH)
        wait_for(lambda: whole.execute(primary, *PUSHES), "a connection to the archive")
        with inject(whole, "replication-network-outage", CLUSTER):
            wait_for(lambda: not whole.execute(primary, *PUSHES), "the end of the stranded connection", every=1)
            whole.sql(primary, "create table detoured as select generate_series(1, 10000)")
            assert whole.sql(primary, SENDERS) == sender
            wait_for_problem(whole, f"reaches {standby} and witness over the client network")
            segment = whole.sql(primary, "select pg_walfile_name(pg_switch_wal())")
            archived = "select last_archived_wal from pg_stat_archiver"
            wait_for(lambda: whole.sql(primary, archived) >= segment, "the archiving", every=1)
            connections = ("ss", "-Htn", "state", "established", f"sport = 5403 and dst {CLIENTS}.0/24")
            wait_for(lambda: whole.execute("witness", *connections).count("\n") == 1, "both votes", every=1)
            wait_for(lambda: len(whole.state()["problems"]) == len(NODES), "new tickets", every=1)
            whole.run("power-off", primary)
            wait_for(lambda: has_vip(whole, standby), "the failover", every=0.5)
            assert whole.sql(standby, "select count(*) from detoured") == "10000"
            whole.run("power-on", primary)
            wait_for(lambda: whole.sql(standby, SENDERS).endswith("|sync"), "the rejoin by the detour", every=1)

    @pytest.mark.parametrize(
        ("fault", "target", "moves"),
        [
            ("unlink-client-network", "primary", True),
            ("cut-client-network", "primary", True),
            ("unlink-client-network", "standby", False),
            ("unlink-replication-network", "primary", False),
            ("replication-network-outage", "", False),
            ("client-network-outage", "", False),
            ("crossed-networks", "primary", None),
            ("crossed-networks", "standby", None),
            ("cut-from-cluster", "primary", True),
        ],
    )
    def test_no_commit_is_lost(self, whole: RealLab, tmp_path: Path, fault: str, target: str, moves: bool | None):
        check_trial(whole, tmp_path, fault, target, moves=moves)

    def test_a_disabled_interface_keeps_no_vip(self, whole: RealLab):
        """IPaddr2 reports a successful stop, and leaves the address (resource-agents, issue 2047)."""
        primary, standby = whole.primary, whole.standby
        whole.execute(primary, "ip", "link", "set", "host1", "down")
        try:
            wait_for(lambda: has_vip(whole, standby), "the handover", every=0.5)
        finally:
            whole.execute(primary, "ip", "link", "set", "host1", "up")
        assert not has_vip(whole, primary)

    def test_nothing_moves_if_both_nodes_lose_their_client_addresses(self, whole: RealLab):
        """NetworkManager removes all addresses of an interface whose switch is off."""
        primary, standby = whole.primary, whole.standby
        sender = whole.sql(primary, SENDERS)
        try:
            for node in (standby, primary):
                whole.execute(node, "ip", "-4", "address", "flush", "host1")
            wait_for(lambda: has_vip(whole, primary), "the restart of the VIP", every=0.5)
        finally:
            for node in (primary, standby):
                whole.execute(node, "networkctl", "reconfigure", "host1")
        wait_until_whole(whole)
        assert whole.sql(primary, SENDERS) == sender

    def test_an_incident_says_that_no_node_has_the_client_network(self, whole: RealLab):
        began, words = time.time(), "a failover would not help"
        with inject(whole, "client-network-outage", CLUSTER):
            wait_for(lambda: words in str(read_messages(whole, began)), "the incident", every=2)
        assert "another machine may use" not in str(read_messages(whole, began))

    def test_a_silent_gateway_is_an_incident_and_moves_nothing(self, whole: RealLab):
        primary, began = whole.primary, time.time()
        drop = f"table ip own {{ chain in {{ type filter hook input priority 0; ip saddr {CLIENTS}.1 drop; }}; }}"
        whole.execute(primary, "nft", drop)
        try:
            words = f"no answer from the gateway {CLIENTS}.1"
            wait_for(lambda: words in str(read_messages(whole, began)), "the incident", every=2)
        finally:
            whole.execute(primary, "nft", "delete table ip own")
        assert whole.primary == primary


class TestPatroni:
    """The witness, with its etcd and the archive, is only on the client network. Clients use the nodes' proxies."""

    @pytest.fixture(scope="class")
    @classmethod
    def started(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
        text = add_client_network(PATRONI.replace("192.168.89.251", f"{CLIENTS}.251"))
        text = text.replace('watchdog = "automatic"', 'watchdog = "required"')
        text += f'proxy = {{ machines = {json.dumps(NODES)}, pooling = "transaction" }}\n'
        with start_pair(text, tmp_path_factory.mktemp("patroni")) as lab:
            yield lab

    def test_a_load_balancer_can_check_the_roles_on_the_client_network(self, whole: RealLab):
        for scheme in ("http", "https"):
            curl = ("curl", "--silent", "--insecure", "--noproxy", "*", f"{scheme}://{CLIENTS}.11:8008/patroni")
            assert json.loads(whole.inside(*curl).stdout)["patroni"]["name"] == NODES[0]

    def test_replication_takes_the_detour_and_the_leader_hands_over(self, whole: RealLab):
        primary, standby = sorted(NODES, key=lambda node: not has_vip(whole, node))
        sender = whole.sql(primary, SENDERS)
        with inject(whole, "replication-network-outage", CLUSTER):
            whole.sql(primary, "create table detoured as select 1")
            assert whole.sql(primary, SENDERS) == sender
        with inject(whole, "unlink-client-network", primary):
            wait_for(lambda: has_vip(whole, standby), "the handover", every=0.5)
            wait_for(lambda: whole.sql(standby, SENDERS), "the old leader's replication", every=0.5)
            assert whole.sql(standby, "table detoured") == "1"

    @pytest.mark.parametrize(
        ("fault", "target", "moves"),
        [
            ("unlink-client-network", "primary", True),
            ("crossed-networks", "standby", None),
        ],
    )
    def test_no_commit_is_lost(self, whole: RealLab, tmp_path: Path, fault: str, target: str, moves: bool | None):
        check_trial(whole, tmp_path, fault, target, moves=moves)
        assert has_vip(whole, whole.primary)


def test_three_nodes_get_a_client_network_while_they_serve(tmp_path: Path):
    home, others = NODES[0], ("tuchanka2b", "tuchanka2c")
    with start_pair(TRIO, tmp_path) as lab:
        run_with(lab, add_client_network(TRIO) + VIPS, "apply", "--yes", CLUSTER)
        wait_for(lambda: has_vip(lab, home), "the failback", every=1)
        wait_until_whole(lab)
        assert f"{CLIENTS}.103" in lab.run("uri", INSTANCE).stdout
        assert re.findall(r"\|([\d.]+)", lab.sql(home, SENDERS)) == ["192.168.89.12", "192.168.89.13"]
        joins = ("sh", "-c", "corosync-cmapctl runtime.members | grep join_count")
        before = lab.execute(home, *joins)
        with inject(lab, "replication-network-outage", CLUSTER):
            lab.sql(home, "create table detoured ()")
            wait_for(lambda: lab.sql(others[0], "select to_regclass('detoured')"), "the replication", every=0.5)
            wait_for_problem(lab, "over the client network")
        assert lab.execute(home, *joins) == before
        (reader,) = (node for node in others if has_vip(lab, node, 104))
        with inject(lab, "unlink-client-network", reader):
            wait_for(lambda: not has_vip(lab, reader, 104), "the move of the standby VIP", every=0.5)
        wait_until_whole(lab)
        with inject(lab, "unlink-client-network", home):
            wait_for(lambda: any(has_vip(lab, node) for node in others), "the handover", every=0.5)
            wait_for(lambda: len(lab.state()["problems"]) == 1, "both standbys", every=1)
            assert "has lost the client network" in lab.run("switchover", INSTANCE, "--to", home, status=None).stderr
        wait_for(lambda: has_vip(lab, home), "the failback", every=1)


def test_a_pair_that_must_not_replicate_on_the_client_network_runs_alone(tmp_path: Path):
    """Both nodes reach the witness, and commits must resume (pg_auto_failover, issue 997)."""
    text = add_client_network(EXAMPLE.replace("192.168.89.251", f"{CLIENTS}.251"))
    with start_pair(text.replace("[network]", "[network]\nreplicate_on_client_subnet = false"), tmp_path) as lab:
        primary, standby = NODES
        with inject(lab, "replication-network-outage", CLUSTER):
            lab.sql(primary, "create table alone as select 1")
            wait_for_problem(lab, "has a fault on the replication network")
            assert lab.sql(standby, "select to_regclass('alone')") == ""
            lab.run("power-off", primary)
            wait_for(lambda: read_pair(lab)["mode"] == "waiting", "the refusal to promote", every=1)
        lab.run("power-on", primary)
        wait_until_whole(lab)
        wait_for(lambda: lab.sql(standby, "select to_regclass('alone')"), "the table on the standby", every=1)
