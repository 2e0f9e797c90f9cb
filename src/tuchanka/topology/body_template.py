"""The body that a receiver gets: JSON or plain text, with ``${member}`` for a member of the message. Pure."""

import json
import re
from collections.abc import Mapping
from string import Template

MEMBERS = (
    *("id", "time", "deployment", "cluster", "node", "event", "severity", "about", "alarm", "text"),
    *("incident", "state", "summary", "action", "causes", "machines", "started", "expires", "event_action"),
)
SECRET = "secret"  # noqa: S105 - the name by which a template uses the receiver's secret_file
LONGEST = 8000
FOREIGN_PLACEHOLDER = re.compile(r"(?:(?<!\$)\{{1,3} ?\.?|%\()(\w+)(?: ?\|[^{}]*)? ?(?:\}{1,3}|\)s)")
"""The placeholders of Jinja, Mustache, Go and Python."""


def is_json(template: str) -> bool:
    """Say whether a template is meant to be an object, or an array of objects or strings."""
    return bool(re.match(r'\s*(\{|\[\s*["{])', template))


def list_members(template: str) -> list[str]:
    """Return the names that a template uses."""
    return Template(template).get_identifiers()


def find_foreign_placeholders(template: str) -> dict[str, str]:
    """Return the placeholders that name a member in another program's syntax, each with that member."""
    names = {found[0]: found[1].lower() for found in FOREIGN_PLACEHOLDER.finditer(template)}
    return {written: name for written, name in names.items() if name in {*MEMBERS, SECRET}}


def check_template(template: str) -> str:
    """Return the template, or raise ``ValueError(what, hint)``. In valid JSON, a name can only be within a string."""
    if len(template) > LONGEST:
        raise ValueError("is too long", f"use up to {LONGEST} characters")
    if not Template(template).is_valid():
        raise ValueError("has a $ without a name", "write ${text} for a member, and $$ for a dollar sign")
    for name in list_members(template):
        if name not in {*MEMBERS, SECRET}:
            raise ValueError(
                f"uses ${name}, which is no member of a message",
                "see docs/reference/alarms.md#templates, or write $$ for a dollar sign",
            )
    try:
        json.loads(template if is_json(template) else "{}")
    except (ValueError, RecursionError) as error:
        raise ValueError(f"is not valid JSON ({error})", 'put each member within a string, as in "${text}"') from None
    return template


def fill_template(template: str, members: Mapping[str, str]) -> str:
    """Return the body. A value is never expanded again, and cannot end its JSON string."""
    values = dict.fromkeys(MEMBERS, "") | dict(members)
    if is_json(template):
        values = {name: json.dumps(value)[1:-1] for name, value in values.items()}
    return Template(template).substitute(values)
