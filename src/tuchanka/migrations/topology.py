"""Rewrites the topologies that earlier versions have stored, so that they mean what they meant then."""

import hashlib
from collections.abc import Callable
from contextlib import suppress

from tuchanka.migrations.helper_switches import remove_helper_switches
from tuchanka.migrations.single_messages import replace_single_messages
from tuchanka.migrations.state import State

TEXT_STEPS: tuple[Callable[[str], str], ...] = (remove_helper_switches, replace_single_messages)
"""A recorded run has no format number, so each step returns a text that needs no change as it is."""
TOPOLOGY_FILES = ("topology.toml", "topologies/*.toml", "changes/retired/*.toml", "changes/notes/replaced.*")


def upgrade_topology(text: str) -> str:
    """Return a stored topology without the keys that this version no longer has."""
    with suppress(ValueError, TypeError, LookupError, AttributeError, RecursionError):  # the loader names the mistake
        for step in TEXT_STEPS:
            text = step(text)
    return text


def upgrade_stored_topologies(state: State) -> None:
    """Apply ``upgrade_topology`` to every topology in a state folder."""
    rewrite_topologies(state, upgrade_topology)


def rewrite_topologies(state: State, rewrite: Callable[[str], str]) -> None:
    """Rewrite each stored topology, and the hashes by which the watchdogs' record refers to those of changes."""
    for name in (name for pattern in TOPOLOGY_FILES for name in state.list(pattern)):
        if text := state.read_text(name):
            state.files[name] = rewrite(text)
    new_hashes = {}
    for name in state.list("changes/[0-9]*.json"):
        change = state.read_json(name)
        if (text := rewrite(change["topology"])) != change["topology"]:
            new_hashes[_hash(change["topology"])] = _hash(text)
            state.write_json(name, change | {"topology": text})
    if new_hashes and (watchdogs := state.read_json("watchdogs.json")):
        begun = {new_hashes.get(old, old): factors for old, factors in watchdogs["begun"].items()}
        state.write_json("watchdogs.json", watchdogs | {"begun": begun})


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
