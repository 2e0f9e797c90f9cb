"""What init writes for two networks, what is rendered, and what check and apply refuse."""

import json
import re
from types import SimpleNamespace
from typing import Any

import pytest

from tests import clock
from tests.manage.init.test_draft import FLAT, draft, make_servers
from tests.refusals import raises_code
from tests.topologies import spell_out_example
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.system import hosts
from tuchanka.manage.apply.planning.link_trial import check_client_interface, try_links
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.init.networks import choose_attachments
from tuchanka.manage.lint.topology import lint
from tuchanka.node.links.settings import SETTINGS
from tuchanka.topology.links import list_links
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

TWO = spell_out_example("two-networks")
NO_VIP = re.sub(r"primary_vip.*", "", TWO)
ONE = re.sub(r'client_(subnet|address) = "[^"]*",?', "", NO_VIP)
SWITCHED = tuple(f"eth1 10.9.0.{number}/24" for number in (1, 2, 3))
PROXIES = 'proxy = { machines = ["pg1", "pg2"] }\n'


def read(text: str) -> Topology:
    return parse(text, "my.toml")


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("192.168.82.12", "192.168.83.12", "192.168.83.12 of pg2 is outside the network 192.168.82.0/24"),
        ("192.168.81.12", "192.168.82.22", "192.168.82.22 of pg2 is outside the network 192.168.81.0/24"),
        ("192.168.82.100", "192.168.81.100", "of shop is outside the network 192.168.82.0/24"),
        ("192.168.82.12", "192.168.82.11", "192.168.82.11"),
        ('client_address = "192.168.82.12",', "", "give every node of the cluster a client_address"),
        ('client_subnet = "192.168.82.0/24"', "", "set it to the subnet of 192.168.82."),
        ("192.168.82.0/24", "192.168.80.0/22", "overlaps"),
        ('"nspawn"', '"libvirt"', "virtual machines have only one network"),
        ("[network]", "[network]\nround_trip_ms = 5", "nor distant sites"),
        ("[sites.dc2]", '[sites.dc2]\nsubnet = "192.168.83.0/24"', "can't cross a router"),
        ("192.168.81.13", "192.168.82.14", "needs a witness whose own address is in"),
        ("port = 5432", 'port = 5432\nproxy.machines = ["witness"]', "would depend on the replication network"),
    ],
)
def test_check_names_the_cause(old: str, new: str, words: str):
    assert words in str([remark for remark in lint(read(TWO.replace(old, new))) if remark.severity == "error"])


def test_apply_adds_and_removes_the_client_network():
    assert find_refused_keys(read(ONE), read(TWO)) == find_refused_keys(read(TWO), read(ONE)) == []


@pytest.mark.parametrize(
    ("was", "now", "words"),
    [
        (TWO, TWO.replace("82.12", "82.22"), "remove the client network with one apply"),
        (ONE, NO_VIP.replace('"steady"', '"fast"'), "change the client network with a separate apply"),
        (ONE + PROXIES, NO_VIP + PROXIES, "remove the proxies"),
        (f'{ONE}primary_vip = "192.168.81.100"', TWO, "remove the VIP with one apply"),
    ],
    ids=["address", "timing", "proxies", "VIP"],
)
def test_apply_names_the_steps_of_a_change_that_it_refuses(was: str, now: str, words: str):
    assert words in str(find_refused_keys(read(was), read(now)))


@pytest.mark.parametrize(
    ("shown", "causes"),
    [
        ("192.168.81.11/24 192.168.82.11/24", []),
        ("192.168.81.11/24", ["no interface has the client address 192.168.82.11"]),
        ("192.168.82.11/32", ["its interface has 192.168.82.11/32, but network.client_subnet is 192.168.82.0/24"]),
    ],
)
def test_the_interface_must_fit(shown: str, causes: list[str]):
    assert [obstacle.what for obstacle in check_client_interface(read(TWO), "pg1", shown)] == causes


@pytest.mark.parametrize(("answer", "words"), [("unreached", "ICMP echo"), ("small 9000", "9000 bytes.*MTU")])
def test_a_link_that_drops_pings_is_refused(answer: str, words: str):
    async def run(argv: list[str]) -> SimpleNamespace:
        return SimpleNamespace(stdout=answer if "192.168.82.12" in argv else "reached")

    deployment: Any = SimpleNamespace(topology=read(TWO), machine=lambda _: SimpleNamespace(run=run))
    with raises_code(DeploymentError, "link-unusable", f"pg2 at 192.168.82.12 on the client network.*{words}"):
        clock.run(try_links(deployment, read(TWO).clusters[0], ["pg1", "pg2"]))


def test_the_topology_can_keep_replication_off_the_client_network():
    confined = TWO.replace("[network]", "[network]\nreplicate_on_client_subnet = false")
    settings = [json.loads(machine_files(read(text), "pg1")[SETTINGS].content) for text in (TWO, confined)]
    assert [told["confined_ports"] for told in settings] == [[], [5432]]
    assert SETTINGS not in machine_files(read(ONE), "pg1")


@pytest.mark.parametrize(
    ("replication", "clients", "witness"),
    [
        (SWITCHED, FLAT, {"replication": "10.9.0.3", "client": "10.77.0.13"}),
        (SWITCHED, (*FLAT[:2], ""), {"replication": "10.9.0.3"}),
        (("eth1 10.9.0.1/30", "eth1 10.9.0.2/30", ""), FLAT, {"client": "10.77.0.13"}),
        (("eth1 10.9.0.1/31", "eth1 10.9.0.0/31", ""), FLAT, {"client": "10.77.0.13"}),
    ],
)
def test_init_puts_the_witness_on_its_networks(replication: Any, clients: Any, witness: dict[str, str]):
    topology = read(draft(make_servers(replication, clients), client_subnet="10.77.0.0/24").text)
    assert list_links(topology, topology.machine("pg1")) == {"replication": "10.9.0.1", "client": "10.77.0.11"}
    assert list_links(topology, topology.machine("qw")) == witness


def test_init_asks_about_a_second_common_subnet():
    def answer(question: Any) -> Any:
        assert "share the subnets 10.9.0.0/24 and 10.77.0.0/24" in question.reason
        return question.parse("10.9.0.0/24")

    attachments = choose_attachments(make_servers(SWITCHED, FLAT), {}, None, answer)
    assert str(attachments[0].address) == "10.77.0.11"


def test_init_refuses_a_subnet_that_the_nodes_lack():
    with pytest.raises(InputError, match="is not a subnet of both nodes"):
        draft(make_servers(SWITCHED, FLAT), client_subnet="10.8.0.0/24")


def test_a_proxy_on_a_node_needs_the_detour():
    confined = NO_VIP.replace("[network]", "[network]\nreplicate_on_client_subnet = false")
    assert "the proxy on the node pg1" in str([*lint(read(confined + PROXIES))])
    assert "the proxy on the node" not in str([*lint(read(NO_VIP + PROXIES))])


def test_a_machine_behind_a_router_needs_a_route_to_the_replication_network():
    routed = TWO.replace('client_address = "192.168.82.13"', "").replace("192.168.81.13", "10.1.1.1")
    assert "its routers lead to 192.168.81.0/24" in str([*lint(read(routed))])


def test_clients_and_machines_resolve_a_node_differently():
    assert re.search(r"192.168.82.11\s+pg1", hosts(read(TWO), for_clients=True))
    assert re.search(r"192.168.81.11\s+pg1", hosts(read(TWO)))


@pytest.mark.parametrize(("watchdog", "warns"), [("off", True), ("required", False)])
def test_vip_manager_should_ask_the_local_patroni(watchdog: str, warns: bool):
    text = re.sub(r"fencing = .*", f'stack = "patroni"\npatroni.watchdog = "{watchdog}"', TWO)
    assert ("the VIP may move late" in str([*lint(read(text))])) == warns
