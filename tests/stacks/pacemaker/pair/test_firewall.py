"""A node that resumes from a pause, and is then reset by its watchdog, leaves its peer able to go on."""

from contextlib import closing

import pytest

from tests.stacks.pacemaker.pair.scenes import list_times, measure_outage
from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.progress import PRIMARY, STANDBY, VOTE_S
from tests.stacks.pacemaker.pair.simulation.world import World


@pytest.mark.parametrize("victim", [PRIMARY, STANDBY])
@pytest.mark.parametrize("pause_s", [3.6, 4.05, 4.3, 4.5])
@pytest.mark.parametrize("awake_s", [0.1, 0.3, 1.0])
def test_the_peer_serves_after_a_late_reset(victim: int, pause_s: float, awake_s: float):
    with closing(World(profile="steady")) as world:
        world.start()
        for node in world.nodes:
            node.witness_latency_s = VOTE_S / 2
        node = world.nodes[victim]
        node.corosync.qdevice.connection._first_echo = world.clock.now - 0.01  # the connection lasts longest
        node.timers.is_paused = True
        world.follow_network()
        world.run(pause_s)
        node.timers.resume()
        world.follow_network()
        world.run(awake_s)
        node.reset("by its watchdog")
        world.run(7)
        assert measure_outage(world, 1) < 0.5, world.format_trace()


@pytest.mark.parametrize(
    ("profile", "stall_s", "absences"), [("steady", 3.8, 0), ("steady", 4.01, 1), ("fast", 5, 0)]
)
def test_a_stall_of_the_keeper_alone_costs_no_commit(profile: str, stall_s: float, absences: int):
    with closing(World(profile=profile)) as world:
        world.start()
        primary = world.nodes[PRIMARY]
        inject("stall keeper", primary, stall_s)
        assert measure_outage(world, 10) < 0.2
        assert len(list_times(primary, "runs nft")) == absences
        assert world.is_synchronous()


def test_a_stalled_keeper_claims_if_the_peer_has_left_meanwhile():
    with closing(World(profile="steady")) as world:
        world.start()
        inject("stall keeper", world.nodes[PRIMARY], 6)
        inject("power cut", world.nodes[STANDBY])
        assert measure_outage(world, 12) < 6.5
