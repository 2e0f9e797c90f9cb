"""Random schedules keep the invariants and end well, and the simulation finds a broken decision."""

from collections import Counter

import pytest

from tests.stacks.pacemaker.states.schedules import run_schedules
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
