"""Changes single keys in the text of a topology, however its TOML is spelled, and keeps its comments. Pure."""

import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

import tomlkit
from tomlkit.exceptions import TOMLKitError

from tuchanka.topology.shorthands import expand_shorthands

KeyPath: TypeAlias = Sequence[str | int]
"""The keys and array indexes that lead from the top of the file to a value."""


def set_key(text: str, path: KeyPath, value: str | int | list[str] | None) -> str:
    """Return the text with this value at ``path``; ``None`` removes the key. Missing tables are added."""
    expected = tomllib.loads(text)
    _assign(expected, path, value)
    # tomlkit misplaces a new key in some mixtures of dotted keys and inline tables, so its result is verified.
    with suppress(TOMLKitError, tomllib.TOMLDecodeError):
        document = tomlkit.parse(text if text.endswith("\n") else f"{text}\n")
        _assign(document, path, value)
        edited = tomlkit.dumps(document)
        if _without_empty(tomllib.loads(edited), path) == _without_empty(expected, path):
            return edited
    return tomlkit.dumps(expected)


def set_keys(text: str, values: Mapping[tuple[str, ...], str | int]) -> str:
    """Return the TOML text with each value set at its key path; for a long file, faster than ``set_key`` for each."""
    expected = tomllib.loads(text)
    with suppress(TOMLKitError, tomllib.TOMLDecodeError):
        document = tomlkit.parse(text if text.endswith("\n") else f"{text}\n")
        for path, value in values.items():
            _assign(expected, path, value)
            _assign(document, path, value)
        if tomllib.loads(edited := tomlkit.dumps(document)) == expected:
            return edited
    for path, value in values.items():
        text = set_key(text, path, value)
    return text


def _assign(table: Any, path: KeyPath, value: str | int | list[str] | None) -> None:
    """Set the value at ``path`` in place, adding missing tables; ``None`` deletes the key."""
    *parents, last = path
    for key in parents:
        if isinstance(key, str) and key not in table:
            if value is None:
                return
            table[key] = {}
        elif isinstance(table[key], str):  # a VIP that is written as a bare address
            table[key] = tomlkit.inline_table()
        table = table[key]
    if value is not None:
        table[last] = value
    elif last in table:
        del table[last]


def _without_empty(document: dict[str, Any], path: KeyPath) -> dict[str, Any]:
    """Drop the top table of ``path`` if it is empty: a table of dotted keys disappears with its last key."""
    return {key: value for key, value in document.items() if key != path[0] or value != {}}


def find_vips(text: str) -> dict[str, KeyPath]:
    """Return VIP address → the key path of its table, for each VIP in a topology's TOML text."""

    def walk() -> Iterator[tuple[str, KeyPath]]:
        for cluster_name, cluster in expand_shorthands(tomllib.loads(text))["clusters"].items():
            for name, instance in cluster.get("instances", {}).items():
                path = ("clusters", cluster_name, "instances", name)
                if "primary_vip" in instance:
                    yield instance["primary_vip"]["address"], (*path, "primary_vip")
                for index, vip in enumerate(instance.get("standby_vips", ())):
                    yield vip["address"], (*path, "standby_vips", index)

    return dict(walk())
