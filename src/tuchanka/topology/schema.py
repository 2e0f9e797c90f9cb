"""The topology's keys as a JSON Schema, for editors: what may be written where, and what it means.

It says what the model says of one value alone. What only holds between values (a home that is one of the nodes, an
address within the network) is for ``tuchanka check``.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from tuchanka.topology.model import TopologyInput
from tuchanka.topology.shorthands import declare_shorthands

DRAFT = "http://json-schema.org/draft-04/schema#"
"""The newest that Taplo understands, which checks TOML in most editors."""
TYPES = {str: "string", bool: "boolean", int: "integer", float: "number"}


def schema() -> dict[str, Any]:
    """Return the schema of a topology file."""
    made = _draft4(TopologyInput.model_json_schema(ref_template="#/definitions/{model}"))
    declare_shorthands(made["definitions"])
    return {"$schema": DRAFT, "title": "A topology of tuchanka", **made}


def _draft4(node: Any) -> Any:
    """Say the same in the older draft; titles, which repeat the names, are left out."""
    if isinstance(node, list):
        return [_draft4(one) for one in node]
    if not isinstance(node, Mapping):
        return node
    if options := [one for one in node.get("anyOf", ()) if one != {"type": "null"}]:
        (only,) = options  # what may be left out is never null in TOML
        node = {**only, **{key: value for key, value in node.items() if key not in {"anyOf", "default"}}}
    return dict(_keywords(node))


def _keywords(node: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    names = node.get("propertyNames")
    for key, value in node.items():
        match key:
            case "$defs":
                yield "definitions", {name: _draft4(one) for name, one in value.items()}
            case "properties":
                yield key, {name: _draft4(one) for name, one in value.items()}
            case "$ref":  # nothing beside it is read
                yield "allOf", [{"$ref": value}]
            case "const":
                yield "enum", [value]
            case "additionalProperties" if names:
                pattern = names.get("pattern") or names["allOf"][0]["pattern"]
                yield from _keywords({"patternProperties": {pattern: value}})
            case "patternProperties":
                yield key, {name: _draft4(one) for name, one in value.items()}
                yield "additionalProperties", False
            case "default" if TYPES.get(type(value)) != node.get("type") or "pattern" in node:
                pass  # as it is after reading, which isn't how it is written
            case "title" | "propertyNames":
                pass
            case _:
                yield key, _draft4(value)
