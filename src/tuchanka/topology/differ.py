"""What differs between two topologies, in the words of the file: ``key: was X, is now Y``. Pure."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields, is_dataclass, replace
from itertools import zip_longest
from typing import Any

from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.key import ChangeKind, Key, key_of
from tuchanka.topology.types import Topology

# Tables of the file that are keyed by a name. Every other list keeps its numbers.
BY_NAME = ("sites", "services", "clusters", "nodes", "instances", "receivers", "replicas", "databases", "roles")
# These fields come from the file's name or from the state folder, or say nothing about the machines.
LEFT_OUT = (
    "source",
    "profile_was",
    "reset_factor",
    "derived_settings",
    "measures_disks",
    "path",
    "managed",
    "family",
    "number",
)
NEWS = 3
SECONDS = {"d": 86400, "h": 3600, "m": 60, "s": 1}
BYTES = {"TiB": 2**40, "GiB": 2**30, "MiB": 2**20, "KiB": 2**10}
UNITS = {"Duration": SECONDS, "Wait": SECONDS, "Size": BYTES, "Lag": BYTES}
"""A key's type of value → its units, the largest first."""


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A key that differs: its dotted path, both values in words, and ``change`` and ``hint`` of its ``Key``."""

    key: str
    text: str
    kind: ChangeKind
    hint: str


def find_key_changes(was: Topology, now: Topology) -> tuple[KeyChange, ...]:
    """Return each key that differs from the old topology ``was`` to the new ``now``, without inherited settings."""
    return tuple(_fields(with_inheritance(was, {}), with_inheritance(now, {}), "", "never"))


def differences(was: Topology, now: Topology) -> tuple[str, ...]:
    """Return "KEY: was X, is now Y" for each key that differs from the old topology ``was`` to the new one ``now``.

    There is none exactly if the two mean the same, whatever their files look like.
    """
    return tuple(f"{change.key}: {change.text}" for change in find_key_changes(was, now))


def in_short(lines: tuple[str, ...]) -> str:
    """Join the first few differences with semicolons, and append the number of the remaining ones."""
    more = len(lines) - NEWS
    rest = (f"and {more} more {'key' if more == 1 else 'keys'}",) if more > 0 else ()
    return "; ".join((*lines[:NEWS], *rest))


def _fields(was: Any, now: Any, path: str, inherited: ChangeKind) -> Iterator[KeyChange]:
    """Yield the keys below ``path`` that differ between the old dataclass ``was`` and the new one ``now``.

    Each change has a kind, which says how it can be applied; ``inherited`` is the kind of keys that declare none.
    """
    for field in fields(was):
        if field.name not in LEFT_OUT:
            declared = key_of(field) or Key("")
            inner = declared.all_keys or inherited
            key = KeyChange(path + (declared.called or field.name), "", declared.change or inner, declared.hint)
            before, after = (_add_unit(getattr(table, field.name), declared.value) for table in (was, now))
            yield from _values(before, after, key, inner, field.name)


def _add_unit(value: Any, value_type: str) -> Any:
    """Return seconds or bytes as the file has them, such as "30d"; any other value stays."""
    units = UNITS.get(value_type, {}).items() if isinstance(value, int) else ()
    return next(
        (f"{value // size}{unit}" for unit, size in units if value % size == 0 and size <= (value or 1)), value
    )


def _values(was: Any, now: Any, key: KeyChange, inner: ChangeKind, name: str = "") -> Iterator[KeyChange]:
    """Yield the differences between the old value ``was`` and the new value ``now`` of ``key``, recursively.

    ``inner`` says how a change of a nested key can be applied, unless that key declares it. ``name`` is the field's
    name.
    """
    if was == now:
        return
    if name in BY_NAME and not (_plain(was) and _plain(now)):
        yield from _mapping({table.name: table for table in was}, {table.name: table for table in now}, key, inner)
    elif isinstance(was, Mapping) and isinstance(now, Mapping):
        yield from _mapping(was, now, key, inner)
    elif isinstance(was, tuple) and isinstance(now, tuple) and not (_plain(was) and _plain(now)):
        for number, (before, after) in enumerate(zip_longest(was, now)):
            yield from _values(before, after, replace(key, key=f"{key.key}[{number}]"), inner)
    elif is_dataclass(was) and is_dataclass(now):
        yield from _fields(was, now, f"{key.key}.", inner)
    else:
        yield replace(key, text=f"was {_shown(was)}, is now {_shown(now)}")


def _mapping(
    was: Mapping[str, Any], now: Mapping[str, Any], key: KeyChange, inner: ChangeKind
) -> Iterator[KeyChange]:
    """Yield the differences, also in the order of tables, between the old mapping ``was`` and the new one ``now``.

    ``key`` is the mapping's key. ``inner`` says how a change of a nested key can be applied, unless that key declares
    it.
    """
    for name in dict.fromkeys((*was, *now)):
        yield from _values(was.get(name), now.get(name), replace(key, key=f"{key.key}.{name}"), inner)
    if set(was) == set(now) and list(was) != list(now) and any(is_dataclass(value) for value in now.values()):
        # The order has a meaning of its own: corosync numbers the nodes by it.
        text = f"was in the order {', '.join(was)}, is now in the order {', '.join(now)}"
        yield KeyChange(key.key, text, "never", "keep their order")


def _plain(values: tuple[Any, ...]) -> bool:
    """Say whether the tuple holds only plain values, and no dataclass (a table of the topology file)."""
    return not any(is_dataclass(value) for value in values)


def _shown(value: Any) -> str:
    """Format a value as in TOML for a list of differences; a table is shown as "there", and ``None`` as "absent"."""
    if value is None:
        return "absent"
    if is_dataclass(value):
        return "there"
    if isinstance(value, tuple):
        return f"[{', '.join(_shown(item) for item in value)}]"
    return json.dumps(value if isinstance(value, bool | int | float) else str(value), ensure_ascii=False)
