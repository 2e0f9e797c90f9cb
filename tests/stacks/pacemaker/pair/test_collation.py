"""The simulated pair, whose standby has another collation version than its primary."""

import pytest

from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.world import World

MARK = "/data.other-collation"


@pytest.fixture(autouse=True)
def lost_primary(world: World, primary: Node, standby: Node) -> None:
    standby.disk.files[MARK] = "2.41"
    primary.cut_power()
    world.run(30)


def test_the_standby_waits_for_the_primary(world: World, primary: Node, standby: Node):
    assert (standby.is_primary, standby.is_sole) == (False, False)
    primary.start_cluster()
    world.wait_until(world.is_synchronous, 60)
    assert primary.is_primary


def test_the_standby_takes_over_when_its_collations_are_accepted(world: World, standby: Node):
    del standby.disk.files[MARK]
    world.run(30)
    assert standby.is_primary
