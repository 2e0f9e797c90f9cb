"""Lets waiting nodes compare their copies without a server, through a Corosync group.

Each node repeats what its files show. When it has heard all copies, it adds a hash of the WAL that they should share.
"""

import json
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from itertools import combinations
from typing import Any

from tuchanka.node.pair.corosync import Corosync
from tuchanka.node.pair.election import Role
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.postgres.wal import Log
from tuchanka.node.restore.ranking import Found, find_common_ends

GROUP = "tuchanka-waiting"
"""The resource agent does not count the members of this group as nodes that have started."""
FRESH_S = 15.0
"""Longer than a round in which a peer's server does not answer."""


@dataclass(frozen=True, slots=True)
class Announcement:
    """A copy and its timeline's history. ``copy.common`` is the hash of its WAL before the LSN ``hashed_at``."""

    copy: Found
    history: Mapping[str, str] = field(default_factory=dict)
    hashed_at: int = 0


def _build(kind: Any, known: Mapping[str, Any]) -> Any:
    """Construct the dataclass ``kind`` from a mapping, whose unknown keys are ignored."""
    return kind(**{field.name: known[field.name] for field in fields(kind) if field.name in known})


def parse_announcement(values: Mapping[str, Any]) -> Announcement:
    """Read a peer's description of its copy from JSON values; the fields of a later release are ignored. Pure."""
    copy = values["copy"]
    parts = {name: _build(kind, copy[name]) for name, kind in (("data", ControlData), ("log", Log), ("marks", Marks))}
    return Announcement(_build(Found, {**copy, **parts}), values["history"], values["hashed_at"])


def match_copies(announcements: Mapping[str, Announcement]) -> dict[str, Found]:
    """Return node → its announced copy, in which equal ``common`` values mean the same WAL. Pure.

    The result is empty until every node has hashed its WAL up to the LSN that the copies should share. Copies with
    conflicting system identifiers or timeline histories all get different values.
    """
    copies = {node: announcement.copy for node, announcement in announcements.items()}
    ends = find_common_ends(copies)
    if any(announcements[node].hashed_at != end for node, end in ends.items()):
        return {}
    are_unrelated = len({copy.data and copy.data.system for copy in copies.values()}) > 1 or any(
        second.history.get(timeline, fork) != fork
        for first, second in combinations(announcements.values(), 2)
        for timeline, fork in first.history.items()
    )
    commons = {node: node if are_unrelated else copies[node].common for node in (copies if are_unrelated else ends)}
    return {node: replace(copy, common=commons.get(node, "")) for node, copy in copies.items()}


class Exchange:
    """The node's place in the group, and a listener to the keepers of its pairs; raises ``CorosyncUnavailable``."""

    def __init__(self, node: str, pairs: frozenset[str]) -> None:
        self._node, self._group = node, Corosync(GROUP)
        self._keepers = {name: Corosync(f"pair-{name}") for name in pairs}
        self._heard: dict[str, tuple[float, dict[str, Announcement]]] = {}
        self._rebuilding: dict[str, tuple[float, dict[str, Marks]]] = {}
        self._roles: dict[str, tuple[float, Role]] = {}
        self._members, self._sent = 0, ""

    def receive(self, within_s: float = FRESH_S) -> dict[str, dict[str, Announcement]]:
        """Read Corosync's messages; return peer → instance → the copy that it announced in the last ``within_s``.

        If a member has joined the group, this node's last announcement is sent again.
        """
        now = time.monotonic()
        for message in map(json.loads, self._group.receive()):
            copies = {name: parse_announcement(values) for name, values in message["copies"].items()}
            self._heard[message["node"]] = now, copies
            for node, marks in message.get("rebuilding", {}).items():
                self._rebuilding[node] = now, {name: _build(Marks, values) for name, values in marks.items()}
        if self._sent and self._group.members > self._members:
            self._group.send(self._sent)
        self._members = self._group.members
        return {node: copies for node, (heard_at, copies) in self._heard.items() if now < heard_at + within_s}

    def announce(self, copies: Mapping[str, Announcement]) -> None:
        """Describe this node's copies to the peers by Corosync. It reaches every peer that ``receive`` has heard."""
        self._sent = json.dumps({"node": self._node, "copies": {name: asdict(copies[name]) for name in copies}})
        self._group.send(self._sent)

    def announce_rebuild(self, marks: Mapping[str, Marks]) -> None:
        """Tell the peers by Corosync that this node's copies are half restored, with each pair's promotion state.

        The sender's name is empty, so that the previous release ignores the message.
        """
        rebuilding = {self._node: {name: asdict(marks[name]) for name in marks}}
        self._sent = json.dumps({"node": "", "copies": {}, "rebuilding": rebuilding})
        self._group.send(self._sent)

    def find_rebuild(self, node: str) -> dict[str, Marks]:
        """Return instance → promotion state of a peer that has recently announced an unfinished restore, or {}."""
        heard_at, marks = self._rebuilding.get(node, (0.0, {}))
        return marks if time.monotonic() < heard_at + FRESH_S else {}

    def is_peer_taking_over(self) -> bool | None:
        """Say whether the peer has, or alone may promote, each pair's primary; ``None`` until all are heard."""
        now = time.monotonic()
        for name, keeper in self._keepers.items():
            for kind, *words in map(str.split, keeper.receive()):
                if kind == "role" and (role := Role.parse(words)):
                    self._roles[name] = now, role
        roles = [role for heard_at, role in self._roles.values() if now < heard_at + FRESH_S]
        return all(role.sole or role.primary for role in roles) if len(roles) == len(self._keepers) > 0 else None

    def close(self) -> None:
        """Leave the Corosync groups of the waiting nodes and of the pairs."""
        for group in (self._group, *self._keepers.values()):
            group.close()
