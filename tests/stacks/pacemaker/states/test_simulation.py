"""Random schedules keep the invariants and end well, and the simulation finds a broken decision."""

from collections import Counter
from copy import deepcopy
from random import Random

import pytest

from tests.stacks.pacemaker.states.boot_orders import list_histories, list_violations, prepare_starts
from tests.stacks.pacemaker.states.schedules import pass_time, run_schedules
from tests.stacks.pacemaker.states.world import Violation
from tuchanka.node.rejoin import decision


@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(300, 8000), marks=pytest.mark.slow)], ids=str)
def test_the_pair_becomes_redundant_or_says_why_not(seeds: range):
    outcomes = Counter(run_schedules(seeds))
    assert outcomes["redundant"] > len(seeds) / 2
    assert outcomes.keys() >= {"stopped", "refused"}


@pytest.mark.parametrize(
    ("name", "shortcut", "invariant"),
    [
        ("_find_other_owner", lambda *_: None, "out of its turn|no node gives a reason"),
        ("_decide_join", lambda *_: decision.Decision(decision.State.AWAITING_PRIMARY), "no node gives a reason"),
        ("_compare_copies", lambda *_: decision.Decision(decision.State.AWAITING_PEERS), "no node gives a reason"),
    ],
)
def test_the_simulation_finds_a_shortcut(
    monkeypatch: pytest.MonkeyPatch, name: str, shortcut: object, invariant: str
):
    monkeypatch.setattr(decision, name, shortcut)
    with pytest.raises(Violation, match=invariant):
        Counter(run_schedules(range(3000)))


@pytest.mark.parametrize(
    "count", [200, pytest.param(None, marks=[pytest.mark.slow, pytest.mark.long])], ids=["a sample", "all"]
)
def test_a_copy_serves_in_time_after_a_blackout_in_any_boot_order(count: int | None):
    histories = list_histories()
    for violation in list_violations(Random(0).sample(histories, count or len(histories))):
        raise violation


def test_the_blackouts_begin_in_each_state_that_leads_to_a_rejoin():
    states = {state for state in decision.State if state.value.owner != "an administrator"}
    # These leave the same files as working, restoring, awaiting-primary and announcing do.
    alike = {"working", "copying", "cleaning", "stalled"}
    assert {state.label for state in states} - prepare_starts().keys() == alike


def test_the_boot_orders_find_a_node_that_holds_pacemaker_up(monkeypatch: pytest.MonkeyPatch):
    histories = Random(0).sample(list_histories(), 100)
    monkeypatch.setattr(decision, "_step_aside", lambda *_: None)
    assert {*map(str, list_violations(histories))} == {"no copy is promoted in time", "the primary has no VIP"}


def test_a_node_that_was_given_up_waits_while_it_is_cut_off(monkeypatch: pytest.MonkeyPatch):
    world = deepcopy(prepare_starts()["a alone"])
    given_up, forced = world.nodes
    world.inject("off", given_up, 5)
    forced.faults.clear()
    world.inject("force", forced, 5)
    world.inject("cut", given_up, 1000)
    pass_time(world, 500)
    assert (given_up.state, forced.has_vip) == (decision.State.AWAITING_ARCHIVE, True)
    monkeypatch.setattr(decision.NodeFacts, "needs_archive", False)
    with pytest.raises(Violation, match="second primary"):
        pass_time(world, 100)
