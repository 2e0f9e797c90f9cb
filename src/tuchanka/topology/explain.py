"""From pydantic's list of errors to problems that a person can act on: key, what, hint."""

import difflib
import reprlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, get_args, get_origin

from pydantic import BaseModel, ValidationError
from pydantic.fields import FieldInfo

from tuchanka.base.errors import Problem
from tuchanka.topology.shorthands import PGBOUNCER_KEYS
from tuchanka.topology.values import advise_on_controlled, controlled

EXAMPLE = "run 'tuchanka topology --example servers' for an example"

ABOUT_THE_VALUE = ("isn't", "is ", "has ", "can't", "belongs")
"""A sentence that begins like this goes on after the value itself."""

_KINDS = {
    "string_type": "must be a string",
    "string_unicode": "must be readable text",
    "int_type": "must be a whole number",
    "bool_type": "must be true or false",
    "dict_type": "must be a table",
    "model_type": "must be a table",
    "list_type": "must be a list",
}


def problems(error: ValidationError, model: type[BaseModel]) -> tuple[Problem, ...]:
    """Return a ``Problem`` (key, message, hint) for each error of a pydantic validation, the unknown keys first.

    A mistyped key shows up twice, as unknown and as missing; only the first says what to write.
    """
    errors = error.errors(include_url=False)
    errors.sort(key=lambda one: one["type"] != "extra_forbidden")
    return tuple(_problem(one, model) for one in errors)


def dotted(parts: Sequence[str | int]) -> str:
    """Return a key path as it is written in the file, whatever characters its parts are made of."""
    text = ""
    for part in parts:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            bare = part.replace("-", "").replace("_", "")
            plain = part if bare.isascii() and bare.isalnum() and len(part) <= 80 else shown(part)
            text += f".{plain}" if text else plain
    return text


def shown(value: object) -> str:
    """Return a short one-line ``repr`` of a scalar for an error message; of anything else, its type's name."""
    if isinstance(value, int) and value.bit_length() > 64:
        return "a huge number"  # its decimal digits may be too many for Python to write
    short = reprlib.Repr()
    short.maxstring = short.maxother = 50
    short.maxdict = short.maxlist = 2
    short.maxlevel = 1
    return short.repr(value if isinstance(value, str | int | float) else type(value).__name__)


def _problem(error: Any, model: type[BaseModel]) -> Problem:
    """Translate one pydantic error into the key, what is wrong, and a hint."""
    kind: str = error["type"]
    parts = tuple(error["loc"])
    if parts[-1:] == ("[key]",) and kind != "extra_forbidden":
        parts = parts[:-1]  # pydantic's mark of an error in a key, where it isn't a key of the file
    context: Mapping[str, Any] = error.get("ctx", {})
    value = error["input"]
    key = dotted(parts) or "the whole file"
    match kind:
        case "extra_forbidden":
            what, hint = _explain_unknown_key(model, parts, value)
        case "model_type" if move := suggest_table(model, parts):
            what, hint = f"must be a table here, not {shown(value)}", f"write a table, or {move}"
        case "value_error" if isinstance(value, Mapping) and parts[-2:-1] == ("settings",):
            what = "a parameter with a dot in its name needs quotes"
            hint = f'use "{parts[-1]}.{next(iter(value), "…")}" = …'
        case "missing":
            what, hint = "this key is missing", f"add it; {EXAMPLE}"
        case "value_error":
            what, hint = _worded(context["error"])
            what = f"{shown(value)} {what}" if what.startswith(ABOUT_THE_VALUE) else what
        case "literal_error":
            what, hint = f"{shown(value)} isn't known here", f"choose from: {context['expected']}"
        case "greater_than_equal":
            what, hint = f"{shown(value)} is too small", f"use at least {context['ge']}"
        case "less_than_equal":
            what, hint = f"{shown(value)} is too big", f"use at most {context['le']}"
        case "too_short":
            what, hint = (
                f"has {context['actual_length']} entries",
                f"add entries; at least {context['min_length']} are required",
            )
        case "too_long" | "string_too_long":
            what, hint = "is too long", f"the maximum length is {context['max_length']}"
        case _:
            what, hint = f"{_KINDS.get(kind, 'has a wrong value')}, not {shown(value)}", _suggest_form(kind, value)
    return Problem(key, what, hint)


def _suggest_form(kind: str, value: object) -> str:
    """Return a hint for a value of the wrong type; ``kind`` is pydantic's error type."""
    if isinstance(value, str):
        if kind == "list_type":
            return f"use [{shown(value)}]"
        if (kind == "int_type" and value.isdecimal()) or (kind == "bool_type" and value in {"true", "false"}):
            return "remove the quotes"
    return EXAMPLE


def _explain_unknown_key(model: type[BaseModel], parts: Sequence[str | int], value: object) -> tuple[str, str]:
    """Return (what is wrong, hint) for the key at the path ``parts``, which the pydantic ``model`` lacks."""
    key, table, known = str(parts[-1]), dotted(parts[:-1]), _known(model, parts[:-1])
    near = [f"did you mean {word}?" for word in _near(key, known)]
    if move := suggest_table(model, parts):
        return "there is no such key in this table", ", or ".join([move, *near])
    if isinstance(value, Mapping) and _is_domain(parts, known):
        what = f"a machine's name can't include a domain, as {parts[-2]}.{key} does"
        return what, f"use [{table}], and set the domain of all machines with the top-level key domain"
    if key in PGBOUNCER_KEYS and table.endswith(".proxy"):
        return f"is another name for {PGBOUNCER_KEYS[key]}", "remove one of the two keys"
    if table == "helpers" and not near:
        return (
            "there is no such key",
            "remove it, because the helpers are all on, or all off with stock = true",
        )
    if "settings" in known and "pooling" not in known and controlled(key):
        return "there is no such key", advise_on_controlled(key)
    hints = near or [f"the keys here are: {', '.join(known)}"]
    if "settings" in known and "_" in key:
        program = "PgBouncer" if "pooling" in known else "PostgreSQL"
        hints.insert(0, f"a parameter of {program} belongs in [{table}.settings]")
    return "there is no such key", "; ".join(hints)


def suggest_table(model: type[BaseModel], parts: Sequence[str | int]) -> str:
    """Return the advice to move a key to the other tables that have it, nearest first; empty if there are none."""
    here = tuple(parts[:-1])
    homes = [path for path, table in _walk_tables(model, (), here) if parts[-1] in keys(table) and path != here]
    homes.sort(key=lambda path: -sum(left == right for left, right in zip(path, here, strict=False)))
    places = [f"[{dotted(path)}]" if path else "the top of the file, above the first table" for path in homes[:3]]
    return f"move the key to {' or '.join(places)}" if places else ""


def _walk_tables(
    model: type[BaseModel], path: tuple[str | int, ...], here: tuple[str | int, ...]
) -> Iterator[tuple[tuple[str | int, ...], type[BaseModel]]]:
    """Yield each table that users write, with its path; on the way to ``here``, the path has the file's own names."""
    yield path, model
    for key, field in keys(model).items():
        if key != "found" and (inner := _model_in(field.annotation)):
            below = (*path, key)
            if get_origin(field.annotation) is dict:
                is_on_the_way = here[:-1][: len(below)] == below
                below = (*below, here[len(below)] if is_on_the_way else "NAME")
            yield from _walk_tables(inner[0], below, here)


def _is_domain(parts: Sequence[str | int], known: Sequence[str]) -> bool:
    """Say whether an unknown key at the path ``parts`` is the domain of a machine's name, split off at TOML's dot.

    It is not if it resembles one of the table's valid keys, ``known``.
    """
    return parts[-3:-2] in (("nodes",), ("services",), ("devices",)) and not _near(str(parts[-1]), known)


def _worded(error: ValueError) -> tuple[str, str]:
    """Return the message and hint that a validator raised as two arguments, or else a generic pair."""
    if len(error.args) == 2:
        return str(error.args[0]), str(error.args[1])
    return "has an invalid value", EXAMPLE


def _near(word: str, known: Sequence[str]) -> list[str]:
    """Return a list with the closest match for a misspelled ``word`` among ``known``; empty if none is close."""
    return difflib.get_close_matches(word[:80], known, n=1)


def _known(model: type[BaseModel], parts: Sequence[str | int]) -> list[str]:
    """Return the valid keys of the TOML table at the key path ``parts``, according to the pydantic ``model``."""
    here: type[BaseModel] = model
    inside = False  # the next part is a key of a dictionary or list, not a field
    for part in parts:
        if inside:
            inside = False
            continue
        annotation = keys(here)[str(part)].annotation
        inner = _model_in(annotation)
        if inner is None:
            break
        here, inside = inner
    return list(keys(here))


def keys(model: type[BaseModel]) -> dict[str, FieldInfo]:
    """Return a table's keys as the file has them, each with its field."""
    return {field.alias or name: field for name, field in model.model_fields.items()}


def _model_in(annotation: Any) -> tuple[type[BaseModel], bool] | None:
    """Return the first model in a type annotation, and whether a dict or list holds it; ``None`` without one."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return annotation, False
    origin = getattr(annotation, "__origin__", None)
    for argument in get_args(annotation):
        inner = _model_in(argument)
        if inner is not None:
            return inner[0], inner[1] or origin in (dict, list)
    return None
