"""Rewrites the topologies that earlier versions have stored, so that they mean what they meant then."""

import hashlib
import re
import tomllib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from tuchanka.cluster.state_store.record import FORMAT
from tuchanka.migrations.changed_defaults import write_old_defaults
from tuchanka.migrations.state import State
lazy from tuchanka.topology.edit import set_key

SWITCHES = (
    *("first_aid", "postgres_watch", "pacemaker_watch", "paf_order", "paf_shortcuts", "forget_address"),
    *("refuse_elsewhere", "caught_up", "fencing_at_once"),
)
"""Up to version 0.4.0, the table ``[helpers]`` had a switch for each helper."""
SINGLE_MESSAGES = frozenset(
    {"promoted", "running-alone", "synchronous", "rejoined", "needs-administrator", "alarm", "alarm-cleared", "alive"}
)
"""Until 0.4.0, a receiver could ask for single messages about events and alarms, which incidents now report."""
FORMAT_COMMENT = "# Recorded by tuchanka in format "
TOPOLOGY_FILES = ("topology.toml", "topologies/*.toml", "changes/retired/*.toml", "changes/notes/replaced.*")
JOURNAL = "changes/journal.json"


def remove_helper_switches(text: str) -> str:
    """Return the topology without the former switches in ``[helpers]``, one for each of tuchanka's cluster add-ons.

    If all were off, ``stock = true`` (no add-ons) replaces them. A cluster with only some add-ons gets all: to
    ``apply`` it looks outdated, and an update changes the nodes' files before the CIB. That order is safe for new
    add-ons: the CIB names their agents, and shortens the wait for fencing, only when all nodes have them.
    """
    helpers = tomllib.loads(text).get("helpers", {})
    if all(helpers.get(name) is False for name in SWITCHES):
        text = set_key(text, ("helpers", "stock"), value=True)
    for name in filter(helpers.__contains__, SWITCHES):
        text = set_key(text, ("helpers", name), None)
    return text


def replace_single_messages(text: str) -> str:
    """Return the topology with the former per-event subscriptions of its notification receivers set to "incident"."""
    for name, receiver in tomllib.loads(text).get("notify", {}).get("receivers", {}).items():
        events = receiver.get("events", [])
        if not SINGLE_MESSAGES.isdisjoint(events):
            replaced = dict.fromkeys("incident" if event in SINGLE_MESSAGES else event for event in events)
            text = set_key(text, ("notify", "receivers", name, "events"), [*replaced])
    return text


TEXT_STEPS: tuple[Callable[[str], str], ...] = (remove_helper_switches, replace_single_messages)
"""A recorded run may have no format number, so each step returns a text that needs no change as it is."""


def upgrade_topology(text: str) -> str:
    """Return a stored topology without the keys that this version no longer has."""
    with suppress(ValueError, TypeError, LookupError, AttributeError, RecursionError):  # the loader names the mistake
        for step in TEXT_STEPS:
            text = step(text)
    return text


def upgrade_stored_topologies(state: State) -> None:
    """Apply ``upgrade_topology`` to every topology in a state folder."""
    rewrite_topologies(state, upgrade_topology)


def record_changed_defaults(state: State) -> None:
    """Write the defaults of the folder's format into its topologies, wherever the present defaults differ."""
    rewrite_topologies(state, partial(write_old_defaults, old_format=_read_format(state.read_json("lab.json"))))


def upgrade_applied_topology(text: str, marker: dict[str, Any]) -> str:
    """Return a stored topology's text without removed keys, and with its old defaults; ``marker`` is its lab.json."""
    return write_old_defaults(upgrade_topology(text), _read_format(marker))


def _read_format(marker: dict[str, Any]) -> int:
    return int(marker.get("format", marker.get("version", 0)))


def upgrade_recorded_topology(text: str) -> str:
    """Return a recorded run's topology without removed keys, and with the defaults of the format in its last line."""
    stamp = re.search(rf"^{FORMAT_COMMENT}(\d+)\n\Z", text, re.MULTILINE)
    return write_old_defaults(upgrade_topology(text), int(stamp[1]) if stamp else 0)


def stamp_topology(text: str) -> str:
    """Return a topology with a last line that says which defaults its omitted keys have."""
    return f"{text.rstrip()}\n{FORMAT_COMMENT}{FORMAT}\n"


def rewrite_topologies(state: State, rewrite: Callable[[str], str]) -> None:
    """Apply ``rewrite`` to every topology text in a state folder, also in the records of ``apply`` runs.

    watchdogs.json refers to those runs' topologies by hash, so its hashes are updated.
    """
    for name in (name for pattern in TOPOLOGY_FILES for name in state.list(pattern)):
        if text := state.read_text(name):
            state.files[name] = rewrite(text)
    new_hashes = {}

    def rewrite_change(change: dict[str, Any]) -> dict[str, Any]:
        if (text := rewrite(change["topology"])) != change["topology"]:
            new_hashes[_hash(change["topology"])] = _hash(text)
        return change | {"topology": text}

    for name in state.list("changes/[0-9]*.json"):
        if (change := rewrite_change(state.read_json(name))) != state.read_json(name):
            state.write_json(name, change)
    if journal := state.read_json(JOURNAL):
        for entry in (entry for entry in journal["entries"] if entry["kind"] == "apply"):
            entry["runs"] = [*map(rewrite_change, entry.get("runs", ()))]
            replaced = entry.get("notes", {}).get("replaced", {})
            replaced |= {node: rewrite(text) for node, text in replaced.items()}
        state.write_json(JOURNAL, journal)
    if new_hashes and (watchdogs := state.read_json("watchdogs.json")):
        begun = {new_hashes.get(old, old): factors for old, factors in watchdogs["begun"].items()}
        state.write_json("watchdogs.json", watchdogs | {"begun": begun})


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
