"""Whose VIPs are whose, before a hand-over and after it."""

from dataclasses import replace

import pytest

from tests.topology.test_endpoint import ROUTED
from tuchanka.base.errors import InputError
from tuchanka.cluster.deployment.folder import with_vips
from tuchanka.manage.moves.record import Move
from tuchanka.manage.upgrade.new_version import with_instance
from tuchanka.manage.upgrade.vip_exchange import check_endpoints, vip_changes, with_changes
from tuchanka.stacks.pacemaker.operate.reconfigure import rename_vips
from tuchanka.topology.instance import NO_VIP
from tuchanka.topology.load import default_text, parse
from tuchanka.topology.types import Topology

TEXT = default_text()
TOPOLOGY = parse(TEXT, "t")
MOVE = Move(
    "krogan2", "krogan2", "krogan4", ("shop",), "krogan2", vips={"krogan2": "krogan4", "krogan2s1": "krogan4s1"}
)
BACK = replace(MOVE, serving="krogan4")


def vips(topology: Topology, instance: str) -> list[str]:
    return [vip.name for vip in topology.cluster_with_instance(instance).instance(instance).vips]


def test_clients_names_and_addresses_go_along_and_come_back():
    after = with_changes(TOPOLOGY, vip_changes(TOPOLOGY, MOVE))
    assert vips(TOPOLOGY, "krogan2") == ["krogan2", "krogan2s1"]
    assert vips(after, "krogan2") == ["krogan4", "krogan4s1"]
    assert vips(after, "krogan4") == ["krogan2", "krogan2s1", *vips(TOPOLOGY, "krogan4")[2:]]
    assert vips(after, "krogan1a") == vips(TOPOLOGY, "krogan1a")
    assert vip_changes(after, MOVE) == {}  # done already
    assert with_changes(after, vip_changes(after, BACK)) == TOPOLOGY


def test_a_third_instance_without_a_vip_stays_as_it_is():
    third = replace(TOPOLOGY.clusters[0].instance("krogan1a"), primary_vip=NO_VIP, standby_vips=())
    before = with_instance(TOPOLOGY, third)
    assert with_changes(before, vip_changes(before, MOVE)).clusters[0].instance("krogan1a") == third


def test_an_exchange_that_clients_would_not_follow_is_refused():
    routed = parse(ROUTED, "t")
    proxied = routed.clusters[0].instance("shop")
    listed = replace(proxied, proxy=None)
    with_vip = replace(listed, primary_vip=TOPOLOGY.clusters[0].instances[0].primary_vip)
    check_endpoints(routed, with_vip, with_vip)
    for source, target, says in (
        (proxied, with_vip, "has a proxy"),
        (listed, with_vip, "has no primary_vip"),
        (with_vip, listed, "has no primary_vip"),
        (with_vip, replace(with_vip, home="pg2"), "between the subnets"),
    ):
        with pytest.raises(InputError, match=says):
            check_endpoints(routed, source, target)


def test_the_labs_text_says_the_same():
    found = vip_changes(TOPOLOGY, MOVE)
    text = with_vips(TEXT, found)
    assert parse(text, "t") == with_changes(TOPOLOGY, found)
    assert len(text.splitlines()) == len(TEXT.splitlines())
    assert parse(with_vips(TEXT.replace("address = ", "'address' = "), found), "t") == parse(text, "t")


def test_pacemaker_s_configuration_changes_in_names_and_addresses_alone():
    was = TOPOLOGY.cluster("tuchanka2").instances[0]
    now = with_changes(TOPOLOGY, vip_changes(TOPOLOGY, MOVE)).cluster("tuchanka2").instances[0]
    before = (
        '<primitive id="krogan2-vip"><nvpair name="ip" value="192.168.89.103"/></primitive>'
        '<rsc_colocation id="colocation-krogan2-vip" rsc="krogan2-vip" with-rsc="krogan2-clone"/>'
    )
    after = rename_vips(before, was, now)
    assert after == (
        '<primitive id="krogan4-vip"><nvpair name="ip" value="192.168.89.105"/></primitive>'
        '<rsc_colocation id="colocation-krogan2-vip" rsc="krogan4-vip" with-rsc="krogan2-clone"/>'
    )
    assert rename_vips(after, was, now) == after
    assert rename_vips(after, now, was) == before
