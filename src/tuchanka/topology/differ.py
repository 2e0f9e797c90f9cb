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
BY_NAME = ("sites", "services", "clusters", "nodes", "instances", "receivers", "replicas")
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


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A key that differs: its dotted path, both values in words, and ``change`` and ``hint`` of its ``Key``."""

    key: str
    text: str
    kind: ChangeKind
    hint: str


def find_key_changes(was: Topology, now: Topology) -> tuple[KeyChange, ...]:
    """Return every key that differs, in the order of ``Topology``."""
    return tuple(_fields(with_inheritance(was, {}), with_inheritance(now, {}), "", "never"))


def differences(was: Topology, now: Topology) -> tuple[str, ...]:
    """Return a line for every key that differs, in the order of ``Topology``.

    There is none exactly if the two mean the same, whatever their files look like.
    """
    return tuple(f"{change.key}: {change.text}" for change in find_key_changes(was, now))


def in_short(lines: tuple[str, ...]) -> str:
    """Join the first few differences with semicolons, and append the number of the remaining ones."""
    more = len(lines) - NEWS
    rest = (f"and {more} more {'key' if more == 1 else 'keys'}",) if more > 0 else ()
    return "; ".join((*lines[:NEWS], *rest))


def _fields(was: Any, now: Any, path: str, inherited: ChangeKind) -> Iterator[KeyChange]:
    """Yield the changed keys of two dataclasses below ``path``; ``inherited`` is the default kind of change."""
    for field in fields(was):
        if field.name not in LEFT_OUT:
            declared = key_of(field) or Key("")
            inner = declared.all_keys or inherited
            key = KeyChange(path + (declared.called or field.name), "", declared.change or inner, declared.hint)
            yield from _values(getattr(was, field.name), getattr(now, field.name), key, inner, field.name)


def _values(was: Any, now: Any, key: KeyChange, inner: ChangeKind, name: str = "") -> Iterator[KeyChange]:
    """Yield the changes between two values of ``key``, recursively; ``inner`` is the default kind for nested keys."""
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
    """Yield the changes between two mappings below ``key``, including a changed order of their tables."""
    for name in dict.fromkeys((*was, *now)):
        yield from _values(was.get(name), now.get(name), replace(key, key=f"{key.key}.{name}"), inner)
    if set(was) == set(now) and list(was) != list(now) and any(is_dataclass(value) for value in now.values()):
        # The order has a meaning of its own: corosync numbers the nodes by it.
        text = f"was in the order {', '.join(was)}, is now in the order {', '.join(now)}"
        yield KeyChange(key.key, text, "never", "keep their order")


def _plain(values: tuple[Any, ...]) -> bool:
    """Whether a list holds values, not tables."""
    return not any(is_dataclass(one) for one in values)


def _shown(value: Any) -> str:
    """Return a value as it would be written in the file; a whole table is only there, or not."""
    if value is None:
        return "absent"
    if is_dataclass(value):
        return "there"
    if isinstance(value, tuple):
        return f"[{', '.join(_shown(one) for one in value)}]"
    return json.dumps(value if isinstance(value, bool | int | float) else str(value), ensure_ascii=False)
