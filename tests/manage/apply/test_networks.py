"""A witness in a cloud, IPv6 clients, and VIPs that may not work."""

from dataclasses import replace

import pytest

from tests.topologies import spell_out_example
from tuchanka.base.errors import InputError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.state import VipState
from tuchanka.manage.apply.planning.vip_trial import list_new_vips
from tuchanka.manage.install.firewall import list_openings
from tuchanka.manage.lint.endpoints import subnets_fit
from tuchanka.migrations.old_defaults import add_old_defaults
from tuchanka.stacks.common.readiness import read_inspected, with_reachability
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

EXAMPLE = spell_out_example("servers")
CLOUD = EXAMPLE.replace('"10.77.0.13"', '"192.0.2.13"\nprivate_address = "172.16.0.4"')
CLOUD = CLOUD.replace("[sites.dc3]", '[sites.dc3]\nsubnet = "192.0.2.0/24"')


def read_config(topology: Topology, name: str) -> str:
    return machine_files(topology, "pg1")[f"/etc/postgresql/17/shop/{name}.conf"].content


@pytest.mark.parametrize("is_old", [False, True])
def test_only_the_old_defaults_admit_the_witness_and_replicate_through_the_vip(is_old: bool):
    topology = parse(add_old_defaults(CLOUD) if is_old else CLOUD, "my.toml")
    assert ("192.0.2." in read_config(topology, "pg_hba")) is is_old
    assert ("192.0.2." in str(list_openings(topology, "pg1"))) is is_old
    assert f"host=10.77.0.{101 if is_old else 12} " in read_config(topology, "postgresql")


def test_etcd_behind_nat_listens_on_the_private_address_and_advertises_the_other():
    text = CLOUD.replace("fencing = { commit_fence = true }", 'stack = "patroni"')
    lines = machine_files(parse(text, "my.toml"), "qw")["/etc/default/etcd"].content.splitlines()
    assert [line for line in lines if "172.16.0.4" in line] == [line for line in lines if "_LISTEN_" in line]


@pytest.mark.parametrize(("key", "levels"), [("", ["warning"]), ("listen_addresses = []", ["error"])])
def test_ipv6_clients_are_admitted_where_the_server_listens(key: str, levels: list[str]):
    topology = parse(f'{EXAMPLE}client_networks = ["2001:DB8::1/48"]\n{key}', "my.toml")
    assert "2001:db8::/48 " in read_config(topology, "pg_hba")
    assert [remark.severity for remark in subnets_fit(topology)] == levels


@pytest.mark.parametrize("network", ["::/129", ":::/1", "fe80::%eth0/64", "::1::2"])
def test_a_wrong_ipv6_network_is_refused(network: str):
    with pytest.raises(InputError, match="isn't a network"):
        parse(f'{EXAMPLE}client_networks = ["{network}"]', "my.toml")


def test_no_vip_that_may_be_in_service_is_tried():
    was, now = parse(EXAMPLE, "my.toml"), parse(EXAMPLE.replace(".102", ".103"), "my.toml")
    assert [vip.name for _, vip in list_new_vips(now.clusters[0], [was])] == ["shop-read"]
    assert len(list_new_vips(now.clusters[0], [])) == 2


@pytest.mark.parametrize(
    ("answers", "failed"),
    [
        ({"a": "reached", "b": "connecting\nstatus 124"}, ("b",)),
        ({"b": "connecting\nbash: connect: No route to host\nstatus 1"}, ("b",)),
        ({"b": "connecting\nstatus 124", "c": "connecting\nreached\nstatus 0"}, ()),
        ({"b": "status 124", "c": "connecting\nbash: connect: Connection refused\nstatus 1"}, ()),
    ],
)
def test_a_vip_is_unreachable_if_peers_have_tried_and_none_has_connected(answers: dict[str, str], failed: tuple):
    vip = VipState("shop", "10.77.0.101", "db", "primary", ("a",))
    inspected = {node: read_inspected({"disk db": "", "reach db shop": text}) for node, text in answers.items()}
    assert with_reachability(vip, inspected) == replace(vip, unreachable_from=failed)
