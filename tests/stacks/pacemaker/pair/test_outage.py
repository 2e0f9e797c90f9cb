"""Why a node without quorum must stop its server, and that it need not reboot for that."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

import pytest

from tests.stacks.pacemaker.pair.simulation import schedules
from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.administrator import heal, start_cold
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.pacemaker import Pacemaker
from tests.stacks.pacemaker.pair.simulation.progress import VOTE_S
from tests.stacks.pacemaker.pair.simulation.schedules import Step, draw_schedule, run_schedule
from tests.stacks.pacemaker.pair.simulation.world import EXAMPLE, World
from tuchanka.node.pair.settings import KEPT
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.load import load


def withdraw(node: Node) -> None:
    """Act like withdraw.sh: sooner than a reset, with a word to the witness, and without a loss of the page cache."""
    if node.corosync.quorate:
        node.reset("at once")
        return
    node.log("withdraws")
    if node.corosync.qdevice:
        node.corosync.qdevice.close()
    disk = node.disk
    node.cut_power()
    node.disk.files = {path: text for path, text in disk.files.items() if path.startswith(KEPT)}
    node.disk.flushed = disk.flushed


@pytest.fixture
def withdrawing(monkeypatch: pytest.MonkeyPatch) -> None:
    follow_quorum = Pacemaker.follow_quorum

    def follow_and_withdraw(pacemaker: Pacemaker) -> None:
        follow_quorum(pacemaker)
        if pacemaker._reset and pacemaker.timing.fencing.commit_fence:
            pacemaker.node.timers.call_later(pacemaker.world.random.uniform(0.05, 0.5), withdraw, pacemaker.node)

    monkeypatch.setattr(Pacemaker, "follow_quorum", follow_and_withdraw)


def test_a_primary_that_waited_would_keep_the_vip_and_old_data_beside_its_successor(monkeypatch: pytest.MonkeyPatch):
    """The counterexample: the primary sees the same in an outage of the whole network as in its own isolation."""
    monkeypatch.setattr(Node, "reset", lambda *_: None)
    views, harm = [], []
    for isolated in (2, 1):
        with closing(World(profile="steady")) as world:
            world.start()
            primary, standby = world.nodes
            for node in world.nodes[:isolated]:
                inject("isolated", node)
            world.run(60)
            assert primary.is_primary
            assert primary.has_vip
            views.append([(time, text) for time, name, text in world.trace if name == primary.name and "has" in text])
            harm.append((standby.has_vip, not world.judge.has_every_commit(primary)))
    assert views[0] == views[1]
    assert "without quorum" in str(views[0][-2:])
    assert harm == [(False, False), (True, True)]


@pytest.mark.usefixtures("withdrawing")
@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("skew_s", [0, 1, 3, 4.5, 5, 7])
def test_the_pair_starts_without_a_question_after_both_nodes_have_withdrawn(first: int, skew_s: float):
    with closing(World(profile="steady")) as world:
        world.start()
        inject("isolated", world.nodes[first], 20)
        world.run(skew_s)
        inject("isolated", world.nodes[first].peer, 20)
        world.run(21)
        assert not any(node.server or node.has_vip for node in world.nodes)
        assert "is reset" not in world.format_trace()
        start_cold(world)
        commits = len(world.judge.commits)
        world.wait_until(lambda: len(world.judge.commits) > commits, 60)


@pytest.mark.usefixtures("withdrawing")
@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 1500), marks=pytest.mark.slow)], ids=str)
def test_random_schedules_keep_the_invariants_if_nodes_withdraw(seeds: range, monkeypatch: pytest.MonkeyPatch):
    def check_rejoin(world: World, step: Step) -> None:
        """A passing fault can leave the pair waiting for the rejoin; see the next test."""
        world.run(step.seconds + 2 * world.setup.membership_s)
        heal(world)

    monkeypatch.setattr(schedules, "_check_service", check_rejoin)
    for schedule in map(draw_schedule, seeds):
        if schedule.mode != "adversarial" and schedule.commit_fence and (failure := run_schedule(schedule)):
            pytest.fail(str(failure))


@pytest.mark.parametrize("leave", [withdraw, Node.cut_power])
def test_a_cut_that_ends_during_the_vote_blocks_commits_until_the_rejoin(leave: Callable[[Node], None]):
    """Pacemaker gives a node up at its first loss of quorum. The short reunion voids the other node's ticket."""
    with closing(World(profile="steady")) as world:
        world.start()
        primary, standby = world.nodes
        primary.witness_latency_s = standby.witness_latency_s = VOTE_S / 2
        inject("cut link", primary, world.setup.membership_s + 0.2)
        world.wait_until(lambda: not standby.corosync.quorate, 10)
        world.run(0.3)
        leave(standby)
        world.run(30)
        assert world.judge.times[-1] < world.clock.now - 20
        heal(world)


@pytest.mark.parametrize(
    ("rejoin", "overrides", "seconds"),
    [
        ("automatic", {}, 3),
        ("manual", {}, 10),
        ("automatic", {"dc_deadtime_s": 9}, 9),
        ("automatic", {"token_ms": 4500}, 5),
    ],
)
def test_nodes_that_have_met_elect_their_coordinator_sooner(rejoin: str, overrides: dict[str, int], seconds: int):
    topology = replace(load(EXAMPLE), overrides=overrides)
    assert timing_of(topology, replace(topology.clusters[0], rejoin=rejoin)).dc_deadtime_s == seconds
