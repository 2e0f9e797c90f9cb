"""Whether values that were read are of the types that a dataclass declares for them. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

Fits = Callable[[Any], bool]
LARGEST_FLOAT, LARGEST_INT = 1e12, 2**128
"""Far above any time, count or WAL position, and small enough to calculate with."""
NUMBERS: Mapping[Any, Fits] = {
    # JSON has one kind of number, and in Python True is one, too.
    float: lambda value: type(value) in {int, float} and abs(value) <= LARGEST_FLOAT,
    int: lambda value: type(value) is int and abs(value) <= LARGEST_INT,
}


def misfit(made: Any) -> str:
    """Return the first field of a dataclass whose value isn't of its type; empty where all are."""
    kind: type = type(made)
    return next((name for name, fits in _fields(kind) if not fits(getattr(made, name))), "")


@cache
def _fields(kind: type) -> tuple[tuple[str, Fits], ...]:
    hints = get_type_hints(kind)
    return tuple((one.name, _fits(hints[one.name])) for one in fields(kind))


def _fits(hint: Any) -> Fits:
    """Return what says whether a value is of the type; what it holds counts, too."""
    origin, parts = get_origin(hint), get_args(hint)
    if origin is Literal:
        return lambda value: isinstance(value, str) and value in parts
    if origin in {Union, UnionType}:
        choices = tuple(map(_fits, parts))
        return lambda value: any(fits(value) for fits in choices)
    return _holds(origin, parts) if origin else _is(hint)


def _is(hint: Any) -> Fits:
    if is_dataclass(hint):
        return lambda value: type(value) is hint and not misfit(value)
    kind = object if hint is Any else NoneType if hint is None else hint
    return NUMBERS.get(hint, lambda value: isinstance(value, kind))


def _holds(origin: Any, parts: tuple[Any, ...]) -> Fits:
    """Return what says whether a value is such a collection: a list, a tuple, or one that maps."""
    if origin is tuple and parts[-1] is not Ellipsis:
        each = tuple(map(_fits, parts))
        return lambda value: len(value) == len(each) and all(fits(one) for fits, one in zip(each, value, strict=True))
    if origin in {list, tuple}:
        fits = _fits(parts[0])
        return lambda value: isinstance(value, origin) and all(map(fits, value))
    of_key, of_value = map(_fits, parts)
    return lambda value: isinstance(value, Mapping) and all(map(of_key, value)) and all(map(of_value, value.values()))
