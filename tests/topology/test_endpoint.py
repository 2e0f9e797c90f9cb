"""Routed sites, and the three ways to a primary: what is rendered, refused and predicted for each."""

import re

import pytest

from tests.topologies import spell_out_example
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.machines.base import CLIENT, Cut
from tuchanka.machines.providers.bridge import find_routed_addresses, render_cuts
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.lint.topology import lint
from tuchanka.postgres.clients import Place
from tuchanka.topology.endpoint import find_endpoint
from tuchanka.topology.load import parse
from tuchanka.trials.faults.network import between_sites

ROUTED = spell_out_example("routed")
HOST_LIST = re.sub(r"(?m)^proxy = .*", "", ROUTED)
VIP = 'primary_vip = { name = "shop", address = "192.168.71.101" }\n'
ONE_SUBNET = re.sub(r"192\.168\.7[23]\.", "192.168.71.", HOST_LIST)
THIRD_NODE = 'nodes.pg3 = { address = "192.168.73.14", site = "dc3" }\nnodes.pg1 ='


@pytest.mark.parametrize(
    ("text", "kind", "addresses", "attributes"),
    [
        (ROUTED, "proxy", ("192.168.71.21", "192.168.72.22"), "any"),
        (HOST_LIST, "hosts", ("192.168.71.11", "192.168.72.12"), "read-write"),
        (ONE_SUBNET + VIP, "vip", ("192.168.71.101",), "any"),
    ],
)
def test_the_endpoint_follows_from_the_keys(text: str, kind: str, addresses: tuple[str, ...], attributes: str):
    topology = parse(text, "t")
    endpoint = find_endpoint(topology, topology.clusters[0].instances[0])
    assert (endpoint.kind, endpoint.addresses, endpoint.attributes) == (kind, addresses, attributes)
    assert [finding for finding in lint(topology) if finding.severity == "error"] == []


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (ROUTED + VIP, "a VIP can't move between the subnets 192.168.71.0/24 and 192.168.72.0/24"),
        (ROUTED.replace("192.168.72.12", "192.168.71.12"), "is outside the network 192.168.72.0/24"),
        (ROUTED.replace("192.168.72.12", "192.168.72.1"), "is already the address of the lab's router"),
        (ROUTED.replace("192.168.73.0/24", "192.168.72.0/23"), "192.168.72.0/23 overlaps 192.168.72.0/24"),
        (ROUTED.replace('"proxy1", "proxy2"', '"proxy1"'), "the loss of proxy1 cuts off all clients"),
    ],
)
def test_check_names_what_would_keep_clients_from_the_primary(text: str, says: str):
    assert [finding for finding in lint(parse(text, "t")) if says in finding.what]


def test_without_a_vip_each_standby_names_the_other_nodes():
    def find_hosts(text: str, node: str) -> list[str]:
        config = machine_files(parse(text, "t"), node)["/etc/postgresql/17/shop/postgresql.conf"].content
        return re.findall(r"primary_conninfo = 'host=(\S+)|include_if_exists '(\S+primary.conf)'", config)

    assert find_hosts(ROUTED, "pg1") == [("192.168.72.12", "")]
    assert find_hosts(ROUTED, "pg2") == [("192.168.71.11", "")]
    three = re.sub(r"(?m)^(synchronous|fencing) = .*", "", ROUTED).replace("nodes.pg1 =", THIRD_NODE)
    assert find_hosts(three, "pg2") == [("192.168.73.14,192.168.71.11", ""), ("", "/run/tuchanka-shop.primary.conf")]


def test_a_cut_from_the_clients_leaves_the_routed_packets_alone():
    routed = find_routed_addresses(parse(ROUTED, "t"))
    rules = render_cuts("x", [Cut("pg1", CLIENT), Cut("pg1", "pg2")], routed)
    assert 'iifname "vb-pg1" ip daddr { 192.168.71.254, 192.168.72.1, 192.168.73.1 } drop' in rules
    assert 'iifname "vb-pg1" ip daddr 192.168.72.12 drop' in rules


def test_apply_adds_and_removes_a_vip_and_changes_its_address():
    without, with_vip = parse(ONE_SUBNET, "t"), parse(ONE_SUBNET + VIP, "t")
    assert find_refused_keys(without, with_vip) == find_refused_keys(with_vip, without) == []
    assert find_refused_keys(with_vip, parse(ONE_SUBNET + VIP.replace("101", "102"), "t")) == []


def test_a_list_of_hosts_has_the_timeouts_that_it_needs():
    place = Place("10.0.0.1,10.0.1.1", 5432, "shop", "app", "read-write")
    assert place.uri == "postgresql://app@10.0.0.1:5432,10.0.1.1:5432/shop?target_session_attrs=read-write"
    assert "&connect_timeout=3&" in place.libpq
    assert "targetServerType=primary" in place.jdbc
    assert len(place.pgpass.splitlines()) == 2
    assert place.environment["PGCONNECT_TIMEOUT"] == "3"


def test_a_proxy_admits_only_the_client_networks_and_its_own_check():
    text = ROUTED.replace(', pooling = "transaction"', "") + 'client_networks = ["10.1.0.0/16"]\n'
    config = machine_files(parse(text, "t"), "proxy2")["/etc/tuchanka/proxy/shop/haproxy.cfg"].content
    assert re.findall("acl admitted src (.*)", config) == ["192.168.72.22", "10.1.0.0/16"]


def test_a_split_cuts_each_node_from_the_proxy_of_the_other_site():
    topology = parse(ROUTED, "t")
    cuts = {(cut.source, cut.destination) for cut in between_sites(topology, topology.clusters[0])}
    links = {("pg1", "pg2"), ("pg1", "proxy2"), ("pg2", "proxy1")}
    assert cuts == links | {(b, a) for a, b in links}
