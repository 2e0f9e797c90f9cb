"""Makes from copies of patroni.yml what the nodes would have answered. Pure."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from tuchanka.base.errors import InputError
from tuchanka.stacks.common.survey import Host, Table
from tuchanka.stacks.patroni.adopt.summary import summarize

USUAL_MEMBERS = 3


def _load_documents(files: Mapping[str, str]) -> Iterator[tuple[str, Table]]:
    for name, text in files.items():
        try:
            document = yaml.safe_load(text)
        except (yaml.YAMLError, RecursionError, ValueError) as error:
            if name.endswith((".yml", ".yaml")):  # the error itself may quote a line with a password
                mark = getattr(error, "problem_mark", None)
                what = "is not valid YAML" + (f" in line {mark.line + 1}" if mark else "")
                raise InputError(what, where=name, hint="pass the file of a node, not a template") from error
        else:
            if isinstance(document, dict):
                yield name, document


def _member(config: Table, summary: Table) -> Table:
    server = config["postgresql"]
    host, _, port = str(server.get("connect_address") or server.get("listen", "")).partition(":")
    name = summary["name"] or "node"
    place = name if host in {"", "*", "0.0.0.0"} else host  # noqa: S104 - only compared
    return {"name": name, "host": place, "port": int(port or 5432), "tags": dict(config.get("tags") or {})}


def _without_secrets(dynamic: Mapping[str, Any]) -> Table:
    """Return the dynamic configuration as ``api.ASK`` prints it."""
    plain = {str(key): bool(value) if isinstance(value, dict | list) else value for key, value in dynamic.items()}
    return plain | {"postgresql": dict.fromkeys(dynamic.get("postgresql") or (), True)}


def read_files(files: Mapping[str, str]) -> list[Host]:
    """Return a host for each scope; a file with only the dynamic configuration replaces ``bootstrap.dcs``.

    Raises:
        InputError: a file is not a complete configuration.
    """
    documents = dict(_load_documents(files))
    shown = next(
        (own for own in documents.values() if "scope" not in own and {"ttl", "loop_wait"} & own.keys()), None
    )
    scopes: dict[str, tuple[str, Table, Table]] = {}
    for name, config in documents.items():
        if "scope" not in config:
            continue
        try:
            summary = summarize(config)
            summary |= {"programs": summary["programs"] or "/usr/bin", "patroni_config": None, "units": []}
            dynamic = _without_secrets(shown or (config.get("bootstrap") or {}).get("dcs") or {})
            member = _member(config, summary)
        except (KeyError, TypeError, AttributeError, ValueError) as error:
            what = f"lacks the key {error}" if isinstance(error, KeyError) else "has a value of the wrong type"
            raise InputError(what, where=name, hint="check it with 'patroni --validate-config'") from error
        view: Table = {"members": [], "config": dynamic, "is_initial": not shown}
        scopes.setdefault(summary["scope"], (name, summary, view))[2]["members"].append(member)
    for _, _, view in scopes.values():
        view["has_placeholders"] = len(view["members"]) == 1
        if view["has_placeholders"]:
            others = (f"other{number}" for number in range(1, USUAL_MEMBERS))
            view["members"] += [{"name": other, "host": other} for other in others]
    return [
        Host(name, {"patroni": json.dumps(summary, default=str), f"api {scope}": json.dumps(view, default=str)})
        for scope, (name, summary, view) in scopes.items()
    ]
