"""Why a node without quorum must stop its server, and that it need not reboot for that."""

from contextlib import closing
from dataclasses import replace

import pytest

from tests.stacks.pacemaker.pair.simulation import pacemaker
from tests.stacks.pacemaker.pair.simulation.actions import inject
from tests.stacks.pacemaker.pair.simulation.administrator import start_cold
from tests.stacks.pacemaker.pair.simulation.judge import Violation
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.schedules import Schedule, Step, run_schedule
from tests.stacks.pacemaker.pair.simulation.world import EXAMPLE, World, load_setup
from tuchanka.node.pair.firewall import Firewall
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.load import load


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


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("skew_s", [0, 1, 3, 4.5, 5, 7])
def test_the_pair_starts_without_a_question_after_both_nodes_have_withdrawn(first: int, skew_s: float):
    with closing(World(profile="steady")) as world:
        world.start()
        world.withdraws = True
        inject("isolated", world.nodes[first], 20)
        world.run(skew_s)
        inject("isolated", world.nodes[first].peer, 20)
        world.run(21)
        assert not any(node.server or node.has_vip for node in world.nodes)
        assert "is reset" not in world.format_trace()
        start_cold(world)
        commits = len(world.judge.commits)
        world.wait_until(lambda: len(world.judge.commits) > commits, 60)


def test_sealed_servers_continue_on_their_timeline():
    with closing(World(profile="steady")) as world:
        world.start()
        servers = [node.server for node in world.nodes]
        inject("reboot switch", world.nodes[0], 20)
        world.run(21)
        world.wait_until(world.is_synchronous, 60)
        assert [node.server for node in world.nodes] == servers
        assert world.judge.commits[-1].timeline == 1


def stop_a_resumed_primary_before_the_keepers_turn() -> None:
    with closing(World()) as world:
        world.start()
        world.is_adversarial, primary = True, world.nodes[0]
        inject("reboot switch", primary, 1)
        inject("no replication", primary)
        world.run(10)
        inject("promote", primary)
        assert world.run_to_effect(10, text="is promoted")
        inject("stall keeper", primary, 2)
        world.run(1)
        primary.stop_server(cleanly=False)
        inject("stop", primary)
        world.run(5)
        assert not world.judge.has_every_commit(primary.peer)
        assert primary.is_sole


def test_an_unchanged_timeline_does_not_prove_that_a_sealed_primary_has_committed_nothing(
    monkeypatch: pytest.MonkeyPatch,
):
    stop_a_resumed_primary_before_the_keepers_turn()
    monkeypatch.setattr(LocalCopy, "is_in_production", lambda _: False)
    with pytest.raises(Violation, match="lacks an acknowledged commit"):
        stop_a_resumed_primary_before_the_keepers_turn()


def isolate_a_primary_that_has_resumed_before_pacemaker() -> None:
    with closing(World(profile="steady")) as world:
        world.start()
        primary, standby = world.nodes
        inject("resume early", primary, 1)
        world.run(2)
        world.wait_until(lambda: primary.is_primary and not primary.is_sole, 20)
        world.run(5)
        inject("isolated", primary)
        world.run(20)
        assert (primary.has_vip, standby.has_vip) == (True, False)
        assert world.judge.has_every_commit(standby)


def test_no_failover_leaves_a_primary_behind_that_pacemaker_has_not_taken_over(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(pacemaker, "START_S", 60)
    isolate_a_primary_that_has_resumed_before_pacemaker()
    monkeypatch.setattr(LocalCopy, "is_unmanaged_primary", lambda _: False)
    with pytest.raises(Violation, match="no watchdog stops"):
        isolate_a_primary_that_has_resumed_before_pacemaker()


def cut_during_the_vote(profile: str) -> list[str]:
    """Return the failures of cuts that end within a second of the lone memberships."""
    membership_s = load_setup(profile, commit_fence=True).membership_s
    steps = [Step("cut link", 0, membership_s + twentieths / 20) for twentieths in range(-4, 16)]
    schedules = [Schedule(seed, "passing", (step,), profile) for step in steps for seed in (0, 1)]
    return [failure.invariant for failure in map(run_schedule, schedules) if failure]


@pytest.mark.parametrize("profile", ["fast", "steady"])
def test_a_cut_that_ends_during_the_vote_leaves_a_primary(profile: str):
    assert cut_during_the_vote(profile) == []


def test_a_short_reunion_would_void_the_ticket_of_the_node_that_remains(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Firewall, "_keep_apart", lambda _: None)
    assert set(cut_during_the_vote("steady")) == {"a passing fault leaves no primary"}


@pytest.mark.parametrize(
    ("rejoin", "overrides", "seconds"),
    [
        ("automatic", {}, 1),
        ("manual", {}, 10),
        ("automatic", {"dc_deadtime_s": 9}, 9),
        ("automatic", {"token_ms": 4500}, 4),
    ],
)
def test_nodes_that_have_met_elect_their_coordinator_sooner(rejoin: str, overrides: dict[str, int], seconds: int):
    topology = replace(load(EXAMPLE), overrides=overrides)
    assert timing_of(topology, replace(topology.clusters[0], rejoin=rejoin)).dc_deadtime_s == seconds
