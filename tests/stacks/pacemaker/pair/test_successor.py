"""A simulated primary that has been told of a successor to its peer."""

from tests.stacks.pacemaker.pair.scenes import measure_outage
from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.world import World


def test_only_a_sole_primary_waits_for_the_successor_until_it_stalls(world: World, primary: Node, standby: Node):
    primary.disk.files[primary.files.successor] = "new"
    world.run(3)
    assert primary.server.names == primary.settings.standby_names
    inject("power cut", standby)
    world.wait_until(lambda: primary.server.names == '"new"', 1.5)
    assert primary.is_sole
    assert 1 < measure_outage(world, 5) < 2.5
    assert (primary.server.names, primary.disk.files.get(primary.files.successor)) == ("", None)
