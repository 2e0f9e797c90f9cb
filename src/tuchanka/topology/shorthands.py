"""Rewrites the shorthands in a parsed topology file to the keys that the model declares."""

from collections.abc import Iterator
from typing import Any

PGBOUNCER_KEYS = {"pool_mode": "pooling", "default_pool_size": "pool_size", "listen_port": "port"}
"""A parameter of PgBouncer → the key of ``proxy`` that sets it."""


def expand_shorthands(document: dict[str, Any]) -> dict[str, Any]:
    """Expand the short forms in a parsed topology file in place, such as a VIP as a bare address, and return it.

    Malformed tables are left to the validation.
    """
    for _, cluster in _list_tables(document.get("clusters")):
        for name, instance in _list_tables(cluster.get("instances")):
            _name_vips(instance, name.replace("_", "-").strip("-"))
            if isinstance(is_synchronous := instance.get("synchronous"), bool):
                instance["synchronous"] = {} if is_synchronous else None
            if isinstance(instance.get("proxy"), dict):
                _rename_pgbouncer_keys(instance["proxy"])
    return document


def declare_shorthands(definitions: dict[str, Any]) -> None:
    """Change the topology's JSON Schema ``definitions`` to allow the short forms, such as a VIP as a bare address."""
    vip, proxy = definitions["VipInput"], definitions["ProxyInput"]["properties"]
    vip |= {"type": ["object", "string"], "pattern": vip["properties"]["address"]["pattern"]}
    definitions["SynchronousInput"]["type"] = ["object", "boolean"]
    proxy |= {parameter: proxy[key] for parameter, key in PGBOUNCER_KEYS.items()}


def _list_tables(parent: object) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and content of each subtable of a parsed TOML table; nothing if ``parent`` is no table."""
    if isinstance(parent, dict):
        yield from ((name, table) for name, table in parent.items() if isinstance(table, dict))


def _name_vips(instance: dict[str, Any], name: str) -> None:
    """Turn an instance's VIPs that are bare addresses into tables, in place, with names derived from ``name``.

    A standby's VIP is named by its address, so that removing one VIP renames no other.
    """
    if isinstance(vip := instance.get("primary_vip"), str):
        instance["primary_vip"] = {"name": name, "address": vip}
    if isinstance(vips := instance.get("standby_vips"), list):
        for index, vip in enumerate(vips):
            if isinstance(vip, str):
                vips[index] = {"name": "-".join([name, *filter(str.isdecimal, vip.split("."))]), "address": vip}


def _rename_pgbouncer_keys(proxy: dict[str, Any]) -> None:
    """Move PgBouncer's own parameter names in a proxy table to the topology's keys for them, unless those are set."""
    for table in (proxy, proxy.get("settings")):
        for parameter, key in PGBOUNCER_KEYS.items():
            if isinstance(table, dict) and parameter in table and key not in proxy:
                proxy[key] = table.pop(parameter)
