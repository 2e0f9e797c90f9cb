"""The protocol holds in every state, each shortcut breaks it, and the model's steps are functions of the keeper."""

import re

import pytest

from tests.stacks.pacemaker.pair.model import DATA, ELECTION, LEASE, Layer, search
from tuchanka.node.pair.commits import Commits
from tuchanka.node.pair.election import Election
from tuchanka.node.pair.keeper import Keeper
from tuchanka.node.pair.own_vote import OwnVote

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("layer", [pytest.param(ELECTION, marks=pytest.mark.long), DATA], ids=["election", "data"])
def test_the_protocol_holds_and_every_state_heals(layer: Layer) -> None:
    found = search(layer)
    assert (found.wrong, found.way) == ("", ())
    assert found.states > 10_000
    functions = {name[0] for step in found.steps if (name := re.match(r"\w+_\w+|claim", step))}
    assert len(functions) >= 8
    assert functions <= {name for part in (Election, Commits, Keeper, OwnVote) for name in vars(part)}


@pytest.mark.parametrize("shortcut", DATA.shortcuts)
def test_each_shortcut_of_the_commits_breaks_an_invariant(shortcut: str) -> None:
    assert search(DATA, shortcut).way


def test_no_lease_outlasts_the_peers_wait_unless_a_shortcut_is_taken() -> None:
    assert search(LEASE).wrong == ""
    assert all(search(LEASE, shortcut).way for shortcut in LEASE.shortcuts)


@pytest.mark.long
@pytest.mark.parametrize("shortcut", ELECTION.shortcuts)
def test_each_shortcut_of_the_election_breaks_an_invariant(shortcut: str) -> None:
    assert search(ELECTION, shortcut).way
