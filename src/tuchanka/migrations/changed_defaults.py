"""The keys whose defaults have changed, and the edits that keep their old values for an existing deployment. Pure.

A stored topology gets the old values as keys, so nothing changes by itself. The user's file lacks those keys:
``plan`` shows what that changes, and until ``apply`` has run, other commands read the file as if it had them.
"""

import json
import tomllib
from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

from tuchanka.base.errors import TopologyError
from tuchanka.topology.load import build_topology
from tuchanka.topology.types import Topology
lazy from tuchanka.topology.edit import set_keys

type KeyPath = tuple[str, ...]
type Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class ChangedDefault:
    """A ``key`` that meant ``old`` when it was omitted from a ``table``; both are dotted, and ``*`` is any name.

    ``consequence`` says what the new default does. ``format`` is the first format of the state that has that default.
    """

    table: str
    key: str
    old: bool | int | str
    consequence: str
    format: int = 4


CLUSTER, INSTANCE = "clusters.*", "clusters.*.instances.*"
SYNCHRONOUS = f"{INSTANCE}.synchronous"
CHANGED_DEFAULTS = (
    ChangedDefault(CLUSTER, "witness", False, "the witness votes, so the cluster survives an even split"),
    ChangedDefault(
        INSTANCE,
        "synchronous",
        False,
        "a failover loses no acknowledged commit, and each commit waits for a round trip to a standby",
    ),
    ChangedDefault(
        SYNCHRONOUS, "count", 1, "a commit waits for so many standbys that one of them is in another site"
    ),
    ChangedDefault(
        SYNCHRONOUS,
        "other_site_first",
        False,
        "a commit waits for a standby in another site, so the loss of a site loses no commit",
    ),
    ChangedDefault(SYNCHRONOUS, "fallback", False, "the two copies are a pair, whose primary can commit alone"),
    ChangedDefault(
        SYNCHRONOUS,
        "max_wait",
        "0s",
        "commits wait up to 10 minutes for a busy standby, so a failover stays possible during a batch job",
    ),
    ChangedDefault(
        SYNCHRONOUS, "crash_failover", False, "the standby takes over after a crash if the recovery would take longer"
    ),
    ChangedDefault(
        CLUSTER,
        "fencing.commit_fence",
        False,
        "the standby is promoted as soon as the old primary can no longer commit, which shortens a failover",
    ),
    ChangedDefault(
        CLUSTER,
        "rejoin",
        "manual",
        "the cluster starts after a blackout, and a failed node rejoins if that discards no acknowledged commit",
    ),
    ChangedDefault(
        CLUSTER,
        "patroni.watchdog",
        "automatic",
        "a node without a working watchdog is not promoted; the change restarts Patroni, with a switchover",
    ),
    ChangedDefault(
        CLUSTER,
        "patroni.synchronous_mode_strict",
        False,
        "commits wait while no standby streams, so no acknowledged commit is on one node only",
    ),
    ChangedDefault(CLUSTER, "patroni.plain_api", True, "the REST API answers only GET, HEAD and OPTIONS without TLS"),
    ChangedDefault(
        INSTANCE,
        "failover_slots",
        False,
        "logical slots with the option failover survive a failover, and their consumers wait for the standbys",
    ),
    ChangedDefault(INSTANCE, "ssl", "on", "clients that connect without TLS are refused"),
    ChangedDefault(
        INSTANCE,
        "privileged_clients",
        True,
        "postgres can't log in over TCP, and the cluster's own roles log in only from its machines",
    ),
    ChangedDefault("archive", "full", "1d", "full backups are weekly, so the archive needs less space"),
    ChangedDefault("archive", "differential", "6h", "differential backups are daily, so a recovery replays more WAL"),
    ChangedDefault("archive", "block_incremental", False, "a differential backup stores only the changed blocks"),
    ChangedDefault("archive", "limit", "25%", "unarchived WAL is dropped only when the disk would otherwise fill"),
)
"""A row comes after the rows of all keys on which its new default depends."""


@dataclass(frozen=True, slots=True)
class NewDefault:
    """An omitted key of a topology, at ``path``, whose default differs from its ``old`` value."""

    path: KeyPath
    old: bool | int | str
    consequence: str

    @property
    def key(self) -> str:
        """The key's dotted name."""
        return ".".join(self.path)

    @property
    def old_line(self) -> str:
        """The line for the key's table that keeps the old behaviour."""
        return f"{self.path[-1]} = {json.dumps(self.old)}"


@lru_cache(maxsize=64)  # a folder has the same text several times
def write_old_defaults(text: str, old_format: int) -> str:
    """Return the topology text with the old value of each omitted key whose default changed after ``old_format``.

    An invalid topology is returned unchanged.
    """
    return _write_keys(text, _find_new_defaults(text, lambda row, _: row.format > old_format))


@lru_cache(maxsize=4)
def list_new_defaults(text: str, applied_text: str) -> tuple[NewDefault, ...]:
    """Return the keys that the topology ``text`` must get to keep the old defaults that the applied topology has."""
    if text == applied_text:
        return ()
    try:
        applied = tomllib.loads(applied_text)
    except ValueError, RecursionError:  # the loader names the mistake
        return ()
    return _find_new_defaults(text, lambda row, path: look_up(applied, path) == row.old)


@lru_cache(maxsize=4)
def keep_old_defaults(text: str, applied_text: str) -> str:
    """Return the topology ``text`` with the old defaults added that the applied topology spells out and it omits."""
    return _write_keys(text, list_new_defaults(text, applied_text))


def _write_keys(text: str, defaults: tuple[NewDefault, ...]) -> str:
    return set_keys(text, {default.path: default.old for default in defaults}) if defaults else text


def _find_new_defaults(text: str, is_wanted: Callable[[ChangedDefault, KeyPath], bool]) -> tuple[NewDefault, ...]:
    """Return the keys that the topology ``text`` omits, and whose changed default alters its meaning.

    Only keys that ``is_wanted`` accepts count. Each is tested with the old values of the earlier keys filled in. An
    invalid topology has none.
    """
    try:
        document = tomllib.loads(text)
        topology = _build(document)
    except ValueError, RecursionError, TopologyError:  # the loader names the mistake
        return ()
    defaults = []
    for row in CHANGED_DEFAULTS:
        for table in find_tables(document, row.table.split(".")):
            path = (*table, *row.key.split("."))
            if look_up(document, path) is not None or not is_wanted(row, path):
                continue
            edited = _with_value(document, path, row.old)
            try:
                changed = _build(edited)
            except TopologyError:  # the file has other changes, with which the old value is impossible
                continue
            if changed != topology:
                document, topology = edited, changed
                defaults.append(NewDefault(path, row.old, row.consequence))
    return tuple(defaults)


def _build(document: Document) -> Topology:
    """Return the validated topology of a parsed TOML document, which stays unchanged; or raise ``TopologyError``."""
    return build_topology(deepcopy(document), "", Path(), existing=True)


def find_tables(parent: object, pattern: list[str]) -> Iterator[KeyPath]:
    """Yield the path of each existing table below ``parent`` that matches the pattern."""
    if not isinstance(parent, dict):
        return
    if not pattern:
        yield ()
        return
    for name in parent if pattern[0] == "*" else pattern[:1]:
        yield from ((name, *rest) for rest in find_tables(parent.get(name), pattern[1:]))


def look_up(value: object, path: KeyPath) -> object:
    """Return the value at a path of a document; ``None`` if the key is omitted."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _with_value(table: Document, path: KeyPath, value: object) -> Document:
    """Return a copy of the nested tables with ``value`` at ``path``; missing tables are created."""
    name = path[0]
    return table | {name: _with_value(table.get(name, {}), path[1:], value) if path[1:] else value}
