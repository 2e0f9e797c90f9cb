"""What exists on the machines: PostgreSQL's parameters in each version, time zones, locales. Pure.

``known.json`` holds it as an image says it; ``tests/real/known.py`` writes it anew.
"""

import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cache
from importlib import resources
from typing import Any

from tuchanka.postgres.effective import boolean

BYTES = {"B": 1, "kB": 2**10, "MB": 2**20, "GB": 2**30, "TB": 2**40}
MICROSECONDS = {"us": 1, "ms": 10**3, "s": 10**6, "min": 60 * 10**6, "h": 3600 * 10**6, "d": 86400 * 10**6}
LIKE_THEM = {
    "k": "kB",
    "m": "MB",
    "g": "GB",
    "t": "TB",
    "sec": "s",
    "second": "s",
    "minute": "min",
    "hour": "h",
    "day": "d",
}
"""What people write for a unit, but for upper and lower case, an "i" in the middle, and an "s" at the end."""
AT_START: Mapping[str, Mapping[str, float]] = {
    "max_stack_depth": {"most": 7680},  # Linux gives 8 MiB, and PostgreSQL keeps half a MiB of it
    "min_wal_size": {"least": 32},  # two segments
    "max_wal_size": {"least": 32},
}
"""Bounds that pg_settings doesn't show: the server looks at them when it starts."""
_NUMBER = re.compile(
    r"\s*([+-]?)(0x[0-9a-f]+|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?)\s*(\S*)\s*", re.ASCII | re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of one version. A number counts in ``unit``, and is between ``least`` and ``most``.

    ``kind`` is PostgreSQL's own word, or ``fixed`` for one that no configuration file can set. ``words`` are the
    values of an enumeration, and those of a boolean that Debian's build takes.
    """

    name: str
    kind: str
    unit: str = ""
    least: float = -math.inf
    most: float = math.inf
    words: tuple[str, ...] = ()


@cache
def _known() -> Mapping[str, Any]:
    text = resources.files("tuchanka.postgres").joinpath("known.json").read_text(encoding="utf-8")
    found: Mapping[str, Any] = json.loads(text)
    return found


@cache
def parameters(version: int) -> Mapping[str, Parameter]:
    """Return name → parameter of a major version and its extensions; none of a version that no image has."""
    rows = [one | AT_START.get(one["name"], {}) for one in _known()["parameters"] if version in one["versions"]]
    return {one["name"]: Parameter(**{key: value for key, value in one.items() if key != "versions"}) for one in rows}


def objection(version: int, name: str, value: str) -> tuple[str, str] | None:
    """Return why a server of this version doesn't start with the line ``name = value``, and what to write instead.

    ``None`` where it does, or if that is unknown: of a version that no image has, and of what applications invent.
    """
    known = parameters(version)
    if not known:
        return None
    if name not in known:
        return _unknown(version, name, known)
    one, found = known[name], None
    match one.kind:
        case "fixed":
            found = "no configuration file can set this parameter", "remove it"
        case "bool" if boolean(value) not in one.words:
            found = f"{value!r} is not a valid value for {name}", f"set {' or '.join(one.words)}"
        case "enum" if value.lower() not in map(str.lower, one.words):
            found = f"{value!r} is not a valid value for {name}", f"choose from: {', '.join(filter(None, one.words))}"
        case "integer" | "real":
            found = _number(one, value)
    return found


def _unknown(version: int, name: str, known: Mapping[str, Parameter]) -> tuple[str, str] | None:
    extension, dot, _ = name.rpartition(".")
    if dot and not any(one.startswith(f"{extension}.") for one in known):
        return None  # a parameter that an application makes up and reads
    versions = sorted({number for one in _known()["parameters"] if one["name"] == name for number in one["versions"]})
    if versions:
        return f"PostgreSQL {version} has no such parameter, only {' and '.join(map(str, versions))}", "remove it"
    near = get_close_matches(name, known, n=1)
    return f"PostgreSQL {version} has no such parameter", f"did you mean {near[0]}?" if near else "remove it"


def _number(one: Parameter, value: str) -> tuple[str, str] | None:
    """Read a number as the server does. Source: ``parse_int`` and ``parse_real`` in src/backend/utils/misc/guc.c."""
    within = f"write {in_unit(one, one.least)} to {in_unit(one, one.most)}"
    match = _NUMBER.fullmatch(value)
    if match is None:
        return f"{value!r} is not a number", within
    sign, digits, unit = match.groups()
    if unit and not one.unit:
        return f"{value!r} has a unit, and this parameter has none", within
    units = _smallest(one.unit)[0] if one.unit else {}
    if unit and unit not in units:
        near = _meant(unit, units)
        what = f"{value!r} has no valid unit; the units are {', '.join(units)}, and are case-sensitive"
        return what, f'write "{sign}{digits}{near}"' if near else within
    number = amount(value, one.unit, whole=one.kind == "integer")
    if math.isnan(number):
        return f"{value!r} is not a number: a leading 0 means octal", within
    if not one.least <= number <= one.most:
        return f"{value!r} is too {'small' if number < one.least else 'big'}", within
    return None


def amount(value: str, unit: str, *, whole: bool) -> float:
    """Return how many of a parameter's own unit a value is; NaN for what the server takes for no number."""
    match = _NUMBER.fullmatch(value)
    units, own = _smallest(unit) if unit else ({}, 1)
    if match is None or (match[3] and match[3] not in units):
        return math.nan
    number = float(f"{match[1]}1") * _read(match[2], whole=whole) * (units[match[3]] / own if match[3] else 1)
    return round(number) if whole and math.isfinite(number) else number


def _read(digits: str, *, whole: bool) -> float:
    """Return the number; as in C, a whole one that begins with 0 is octal."""
    if digits[:2].lower() == "0x":
        return float(int(digits, 16))
    if whole and digits.isdigit() and digits[0] == "0":
        return float(int(digits, 8)) if not set(digits) & {"8", "9"} else math.nan
    return float(digits)


def _meant(unit: str, units: Mapping[str, int]) -> str:
    """Return the unit that the user meant; empty if it is unknown."""
    word = unit.lower().replace("ib", "b")
    word = word if word in {"s", "ms", "us"} else word.removesuffix("s")
    return next((one for one in units if one.lower() == word), LIKE_THEM.get(word, ""))


def _smallest(unit: str) -> tuple[Mapping[str, int], int]:
    """Return the units that a parameter takes, and how many of the smallest its own has: ``8kB`` is 8192 bytes."""
    units = BYTES if unit.endswith("B") else MICROSECONDS
    digits = unit.rstrip("kMBmsinhdu")
    return units, int(digits or 1) * units[unit.removeprefix(digits)]


def in_unit(one: Parameter, bound: float) -> str:
    """Return a number as it can be written, in the biggest unit that needs no fraction."""
    if not one.unit or bound <= 0:
        return f"{bound:.15g}"
    units, own = _smallest(one.unit)
    total = bound * own
    unit, size = next((unit, size) for unit, size in reversed(tuple(units.items())) if total % size == 0)
    return f"{total / size:.15g}{unit}"


def time_zones() -> frozenset[str]:
    """Return the names of time zones that the machines have."""
    return frozenset(_known()["time_zones"])


def old_time_zones() -> Mapping[str, str]:
    """Return former names of time zones, which the machines don't have, each with the one that they have."""
    found: Mapping[str, str] = _known()["old_time_zones"]
    return found


def locales() -> frozenset[str]:
    """Return the locales that the machines can have in UTF-8, without its name: ``de_DE``."""
    return frozenset(_known()["locales"])
