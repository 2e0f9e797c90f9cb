"""A pair waits for a busy standby, for as long as the topology allows, and for no standby that has stalled."""

from dataclasses import replace

import pytest

from tests.stacks.pacemaker.pair.scenes import read_report
from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.world import World
from tuchanka.node.pair.backlog import Backlog
from tuchanka.node.pair.local_server import Look, Replica


def flood_link(world: World, primary: Node, seconds: float) -> None:
    """Write WAL five times as fast as the standby receives it."""
    for _ in range(round(10 * seconds)):
        world.lag_s += 0.4
        primary.server.write_record()
        world.run(0.1)


def test_a_busy_standby_stays_synchronous_and_takes_over(world: World, primary: Node, standby: Node):
    flood_link(world, primary, 5)
    assert not world.clock.run(15, lambda: primary.is_sole or read_report(primary)["blocked"])
    inject("power cut", primary)
    world.wait_until(lambda: standby.is_primary, 5)


@pytest.mark.parametrize("fault", ["stalled receiver", "paused replay"])
def test_a_standby_that_stalls_beside_a_flow_of_wal_gets_no_more_time(
    world: World, primary: Node, standby: Node, fault: str
):
    inject(fault, standby)
    for _ in range(25):
        primary.server.write_record()
        world.run(0.1)
    assert primary.is_sole


def test_a_busy_standby_that_stalls_is_left_out(world: World, primary: Node, standby: Node):
    flood_link(world, primary, 8)
    inject("stalled receiver", standby)
    world.wait_until(lambda: primary.is_sole, 2.5)


@pytest.mark.parametrize(("max_wait_s", "behind_s"), [(0, 2), (6, 6)])
def test_commits_wait_no_longer_than_the_topology_allows(
    world: World, primary: Node, caplog: pytest.LogCaptureFixture, max_wait_s: int, behind_s: int
):
    primary.keeper.commits.settings = replace(primary.settings, max_wait_s=max_wait_s)
    caplog.set_level("INFO")
    flood_link(world, primary, 15)
    assert primary.is_sole
    assert f"is {behind_s}." in caplog.text
    assert "synchronous.max_wait" in caplog.text


def test_only_the_position_that_the_oldest_commit_waits_for_is_progress():
    backlog, idle = Backlog(), []
    positions = [(10, 5), (20, 5), (20, 15), None, (100, 15), (110, 15), (110, 30)]
    for now, position in enumerate(positions):
        standby = position and Replica("b", 1, *position)
        backlog.note(now, standby and Look(100 + 50 * now, (standby,), frozenset({(7, "")}), "b", 170005), standby)
        idle.append(backlog.idle_s)
    assert idle[1:] == [0, 1, 2, 3, 4, 0]
