"""The table of a topology's keys, made from the model that reads it and from the schema that editors use."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import fields
from typing import Any, get_args, get_origin

from pydantic import BaseModel
from pydantic_core import PydanticUndefined

from tuchanka.topology.explain import _model_in, keys
from tuchanka.topology.fixed_keys import IN_A_LAB, find_reason
from tuchanka.topology.key import key_of
from tuchanka.topology.model import ONLY_IN_THE_FILE, TopologyInput
from tuchanka.topology.schema import schema

# What a table of tables is called by, unless that is NAME.
NAMED = {
    "sites": "SITE",
    "clusters": "CLUSTER",
    "nodes": "NODE",
    "instances": "INSTANCE",
    "devices": "NODE",
}
# Key → the page that says more.
MORE = {
    "provider": "../test.md#virtual-machines",
    "profile": "timing.md#profiles",
    "timing": "timing.md#profiles",
    "archive": "../backup.md#configure-the-archive",
    "notify": "../monitor.md#get-notified",
    "metrics": "../monitor.md#prometheus-and-grafana",
    "accounts": "../setups.md#accounts",
    "clusters.CLUSTER.fencing.levels": "../setups.md#fencing-devices",
    "clusters.CLUSTER.instances.INSTANCE.extensions": "../setups.md#extensions",
    "clusters.CLUSTER.instances.INSTANCE.requires": "../setups.md#extensions",
    "clusters.CLUSTER.instances.INSTANCE.jobs": "../setups.md#scheduled-jobs",
    "clusters.CLUSTER.instances.INSTANCE.accept": "#settings-that-weaken-durability",
}
SCHEMA = schema()
UNITS = {"GiB": 2**30, "d": 86400, "h": 3600, "m": 60, "s": 1}


def topology_keys() -> str:
    """Return a section for each table of a topology file."""
    return "\n\n".join(_sections(TopologyInput, ""))


def list_change_kinds(
    model: Any = TopologyInput, path: str = "", inherited: str = "never"
) -> Iterator[tuple[str, str]]:
    """Yield the path of each key that has a value, and how ``apply`` changes it."""
    every = (*fields(model.stands_for), *ONLY_IN_THE_FILE.get(model.stands_for, ()))
    declared = {key.called or field.name: key for field in every if (key := key_of(field))}
    for name, written in keys(model).items():
        inner = declared[name].all_keys or inherited
        if table := _model_in(written.annotation):
            yield from list_change_kinds(table[0], _extend_path(path, name, written.annotation), inner)
        else:
            yield f"{path}.{name}".strip("."), declared[name].change or inner


def fixed_keys() -> str:
    """Return the table of the keys that ``apply`` can't change, by their reasons."""
    by_reason: dict[str, dict[str, None]] = {}
    for path, kind in list_change_kinds():
        if reason := IN_A_LAB if kind == "on servers" else find_reason(path):
            short = re.sub(r"found\..*", "found", re.sub(r"^.*\.(?=[A-Z])", "", path))
            by_reason.setdefault(reason, {})[f"`{short}`" + "\\*" * (kind == "on servers")] = None
    rows = (f"| {', '.join(names)} | {why[0].upper()}{why[1:]}. |" for why, names in by_reason.items())
    return "\n".join(("| keys | reason |", "|---|---|", *rows))


def _sections(model: type[BaseModel], path: str, brackets: str = "[]", about: str = "") -> Iterator[str]:
    written = SCHEMA["definitions"].get(model.__name__, SCHEMA)["properties"]
    half = len(brackets) // 2
    title = f"`{brackets[:half]}{path}{brackets[half:]}`" if path else "At the top of the file"
    rows = [f"### {title}", "", *([f"{about[0].upper()}{about[1:]}.", ""] if about else [])]
    tables = {name: inner for name, field in keys(model).items() if (inner := _model_in(field.annotation))}
    meanings = {}
    for name, field in keys(model).items():
        more = f"; [more]({MORE[key]})" if (key := f"{path}.{name}".strip(".")) in MORE else ""
        meanings[name] = f"{field.description}{more}"
        if name not in tables:
            facts = filter(None, [_value(written[name]), _default(field.default, written[name])])
            rows.append(f"- `{name}` ({'; '.join(facts)}): {meanings[name]}")
    yield "\n".join(rows)
    for name, (inner, _) in tables.items():
        annotation = keys(model)[name].annotation
        below = _extend_path(path, name, annotation)
        yield from _sections(inner, below, "[[]]" if _has_origin(annotation, list) else "[]", meanings[name])


def _has_origin(annotation: Any, origin: type) -> bool:
    return get_origin(annotation) is origin or any(_has_origin(inner, origin) for inner in get_args(annotation))


def _extend_path(path: str, name: str, annotation: Any) -> str:
    placeholder = NAMED.get(name, "NAME") if _has_origin(annotation, dict) else ""
    return f"{path}.{name}.{placeholder}".strip(".")


def _value(written: Mapping[str, Any]) -> str:
    """Return what may be written: a type, the choices, or the least and the most."""
    if choices := written.get("enum"):
        return ", ".join(f"`{json.dumps(one)}`" for one in choices)
    if "maximum" in written:
        return f"{written['minimum']:.12g} to {written['maximum']:.12g}"
    if items := written.get("items"):
        return f"list: {_value(items)}"
    kind = written.get("type", "object")
    if isinstance(kind, list):
        return " or ".join(_value({"type": each}) for each in kind)
    return {"object": "table"}.get(kind, kind)


def _default(default: Any, written: Mapping[str, Any]) -> str:
    if default is PydanticUndefined:
        return "required"
    if default is None:
        return ""
    if isinstance(default, int) and written["type"] == "string":  # bytes or seconds, as they are after reading
        unit = next(unit for unit, size in UNITS.items() if default % size == 0)
        default = f"{default // UNITS[unit]}{unit}"
    return f"`{json.dumps(default)}`"
