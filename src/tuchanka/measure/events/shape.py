"""Makes dataclasses from the values in a recorded run, and refuses values that don't fit their types. Pure."""

from functools import cache
from typing import Any

# A command that only records needs no validation.
lazy from pydantic import TypeAdapter
lazy from pydantic_core import SchemaValidator

LARGEST_FLOAT, LARGEST_INT = 1e12, 2**128
"""Far above any time, count or WAL position, and small enough to calculate with."""
SCALARS: dict[str, dict[str, Any]] = {
    "bool": {"strict": True},
    "int": {"strict": True, "ge": -LARGEST_INT, "le": LARGEST_INT},
    "float": {"strict": True, "ge": -LARGEST_FLOAT, "le": LARGEST_FLOAT, "allow_inf_nan": False},
}


def validate[T](kind: type[T], values: object) -> T:
    """Return the dataclass with these values from JSON; unknown keys are ignored.

    Raises:
        ValidationError: a value is missing, has another type, or is too large.
    """
    plain_kind: type = kind  # mypy takes a generic class for unhashable
    instance: T = _build_validator(plain_kind).validate_python(values)
    return instance


@cache
def _build_validator(kind: type) -> SchemaValidator:
    return SchemaValidator(_restrict_scalars(TypeAdapter(kind).core_schema))


def _restrict_scalars(schema: Any) -> Any:
    """Return a pydantic schema with the rules of ``SCALARS``. Keys are still converted, since JSON quotes them."""
    if isinstance(schema, list):
        return list(map(_restrict_scalars, schema))
    if not isinstance(schema, dict):
        return schema
    parts = {name: part if name == "keys_schema" else _restrict_scalars(part) for name, part in schema.items()}
    return parts | SCALARS.get(schema.get("type", ""), {})
