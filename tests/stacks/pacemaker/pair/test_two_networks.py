"""The simulated pair with two networks, each of which fails in either direction."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.administrator import heal
from tests.stacks.pacemaker.pair.simulation.links import WAYS, name_addresses
from tests.stacks.pacemaker.pair.simulation.progress import PRIMARY, STANDBY, list_limits
from tests.stacks.pacemaker.pair.simulation.world import World


@pytest.fixture
def pair() -> Iterator[World]:
    with closing(World(1, "steady", networks=2)) as world:
        assert world.links.witness == name_addresses("witness")
        world.start()
        world.run(1)
        yield world


def measure_outage(world: World, seconds: float) -> float:
    began = world.clock.now
    world.run(seconds)
    return max(world.judge.list_outages(began))


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("node", [PRIMARY, STANDBY])
def test_commits_stay_synchronous_without_a_replication_link(pair: World, way: str, node: int):
    inject(f"{way} replication link", pair.nodes[node], 10)
    assert measure_outage(pair, 30) < 1.5
    assert pair.nodes[PRIMARY].is_primary
    assert pair.is_synchronous()
    assert ".sole" not in pair.format_trace()
    assert not any(pair.links.detours.values())


@pytest.mark.parametrize("way", WAYS)
def test_a_primary_without_its_client_link_hands_over(pair: World, way: str):
    inject(f"{way} client link", pair.nodes[PRIMARY])
    pair.run(list_limits(pair.setup)["power cut", PRIMARY])
    assert [node.has_vip for node in pair.nodes] == [False, True]
    pair.wait_until(pair.is_synchronous, 10)


@pytest.mark.parametrize("fault", ["unplugged client link", "deaf client link", "silent gateway"])
def test_nothing_moves_if_both_nodes_have_the_same_fault(pair: World, fault: str):
    inject(fault, pair.nodes[PRIMARY], 15)
    inject(fault, pair.nodes[STANDBY], 10)
    pair.run(30)
    assert "is demoted" not in pair.format_trace()


def test_the_standby_takes_over_after_the_replication_network_and_then_the_primary_are_lost(pair: World):
    for node in pair.nodes:
        inject("unplugged replication link", node)
    pair.run(15)
    inject("power cut", pair.nodes[PRIMARY])
    assert measure_outage(pair, 20) < list_limits(pair.setup)["power cut", PRIMARY]


@pytest.mark.parametrize("node", [PRIMARY, STANDBY])
def test_nodes_with_different_networks_leave_one_primary(pair: World, node: int):
    inject("unplugged replication link", pair.nodes[node])
    inject("unplugged client link", pair.nodes[node].peer)
    pair.run(30)
    assert sum(member.is_primary for member in pair.nodes) == 1
    heal(pair)
