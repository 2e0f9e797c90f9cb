"""Makes from copies of patroni.yml what the nodes would have answered. Pure."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from tuchanka.base.errors import InputError
from tuchanka.stacks.common.survey import DIFFERING, USED, Host, Table
from tuchanka.stacks.patroni.adopt.judging import is_understood
from tuchanka.stacks.patroni.adopt.summary import list_server_keys, summarize
from tuchanka.stacks.patroni.render import FROM_ETCD
from tuchanka.topology.values import SECRET_NAME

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
    address, name = str(server.get("connect_address") or server.get("listen", "")), summary["name"] or "node"
    hosts, _, port = address.rpartition(":") if ":" in address else (address, "", "")
    return {
        "name": name,
        "host": hosts.partition(",")[0].strip("[]") or name,
        "port": int(port or 5432),
        "api_url": summary["api"],
        "tags": dict(config.get("tags") or {}),
    }


def _read_parameters(config: Mapping[str, Any]) -> dict[str, str]:
    """Return PostgreSQL's parameters without secrets. YAML reads ``on`` and ``off`` as booleans."""
    parameters = (config.get("postgresql") or {}).get("parameters") or {}
    return {
        name.lower(): ("off", "on")[value] if isinstance(value, bool) else str(value)
        for name, value in parameters.items()
        if value is not None and not re.search(SECRET_NAME, name, re.IGNORECASE)
    }


def _is_dynamic(document: Table) -> bool:
    """Say whether a document is the output of ``patronictl show-config``."""
    is_local = bool({"scope", "name", "restapi", "bootstrap"} & document.keys())
    return not is_local and any(is_understood(str(key)) for key in document)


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
    shown = next((name for name, document in documents.items() if _is_dynamic(document)), "")
    used, differing = [shown], []
    first_dynamic: dict[str, Table] = {}
    scopes: dict[str, tuple[str, Table, Table]] = {}
    for name, config in documents.items():
        if "scope" not in config:
            continue
        try:
            summary = summarize(config)
            summary |= {"programs": summary["programs"] or "/usr/bin", "patroni_config": None, "units": []}
            dynamic = documents.get(shown) or (config.get("bootstrap") or {}).get("dcs") or {}
            shared = {
                "config": _without_secrets(dynamic),
                "parameters": _read_parameters(dynamic),
                "keys": sorted(list_server_keys(dynamic.get("postgresql") or {})),
            }
            summary["parameters"] = {
                key: text for key, text in _read_parameters(config).items() if key not in FROM_ETCD
            }
            member = _member(config, summary)
        except (KeyError, TypeError, AttributeError, ValueError) as error:
            what = f"lacks the key {error}" if isinstance(error, KeyError) else "has a value of the wrong type"
            raise InputError(what, where=name, hint="check it with 'patroni --validate-config'") from error
        empty: Table = {"members": [], "summaries": [], "is_initial": not shown, **shared}
        view = scopes.setdefault(summary["scope"], (name, summary, empty))[2]
        if any(member["name"] == earlier["name"] for earlier in view["members"]):
            hint = "pass one file for each member, and give each member its own name"
            raise InputError(f"is a second file of the member {member['name']}", where=name, hint=hint)
        view["members"].append(member)
        view["summaries"].append(summary)
        used.append(name)
        if dynamic and first_dynamic.setdefault(summary["scope"], shared) != shared:
            differing.append(f"bootstrap.dcs in {name}")
        view |= first_dynamic.get(summary["scope"], {})
    for _, _, view in scopes.values():
        view["has_placeholders"] = len(view["members"]) == 1
        if view["has_placeholders"]:
            others = (f"other{number}" for number in range(1, USUAL_MEMBERS))
            view["members"] += [{"name": other, "host": other} for other in others]
    sources = {USED: "\n".join(used), DIFFERING: "\n".join(differing)}
    return [
        Host(
            name,
            {"patroni": json.dumps(summary, default=str), f"api {scope}": json.dumps(view, default=str)} | sources,
        )
        for scope, (name, summary, view) in scopes.items()
    ]
