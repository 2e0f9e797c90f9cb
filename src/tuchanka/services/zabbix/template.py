"""The Zabbix template: the alarms, and the workload of each database. Pure."""

import json
import uuid
from typing import Any

TEMPLATE, GROUP = "tuchanka", "Templates/Databases"
MASTER = "tuchanka.metrics"
NAMESPACE = uuid.UUID("6f1c2f5e-3d0b-4a8e-9d55-0f8f3e1b7c21")
POLL_S = 15
ABSENT_IS_OFF = {"error_handler": "CUSTOM_VALUE", "error_handler_params": "0"}
"""An item without its series would become unsupported, and its problem would never end."""
PRIORITIES = {"critical": "HIGH", "warning": "WARNING"}
LABELS = ("cluster", "about", "alarm", "severity", "after", "says")
PATTERN = 'tuchanka_alarm{cluster="{#CLUSTER}",about="{#ABOUT}",alarm="{#ALARM}"}'
WORKLOAD = {
    "commits": ("commits per second", "pg_stat_database_xact_commit", "", True),
    "active": ("active sessions", "pg_stat_database_active_time_seconds_total", "", True),
    "connections": ("connections", "pg_stat_database_numbackends", "", False),
    "locks": ("locks", "pg_locks_count", "", False),
    "size": ("size", "pg_database_size_bytes", "B", False),
}
"""An item's key → its title, its metric, its units, and whether the metric is a counter."""
PER_SECOND = {"type": "CHANGE_PER_SECOND", "parameters": [""]}


def template() -> dict[str, Any]:
    """Return the Zabbix template, in import format, for a host that reads a URL with our metrics."""
    return {
        "zabbix_export": {
            "version": "7.0",
            "template_groups": [{"uuid": _id(GROUP), "name": GROUP}],
            "templates": [
                {
                    "uuid": _id(TEMPLATE),
                    "template": TEMPLATE,
                    "name": TEMPLATE,
                    "description": "Fault-tolerant PostgreSQL clusters, as 'tuchanka metrics --listen' shows them.",
                    "groups": [{"name": GROUP}],
                    "items": [
                        {
                            "uuid": _id(MASTER),
                            "name": "State of the clusters",
                            "type": "HTTP_AGENT",
                            "key": MASTER,
                            "delay": f"{POLL_S}s",
                            "history": "0",
                            "value_type": "TEXT",
                            "trends": "0",
                            "timeout": "10s",
                            "url": "{$TUCHANKA.URL}",
                        }
                    ],
                    "discovery_rules": [*map(_alarms, PRIORITIES), _make_workload_rule()],
                    "macros": [
                        {
                            "macro": "{$TUCHANKA.URL}",
                            "value": "http://127.0.0.1:9750/metrics",
                            "description": "A node's /metrics, or where 'tuchanka metrics --listen' runs.",
                        }
                    ],
                }
            ],
        }
    }


def _alarms(severity: str) -> dict[str, Any]:
    """Return the Zabbix discovery rule that makes an item and a trigger for each alarm of a severity."""
    key = f"tuchanka.alarm[{{#CLUSTER}},{{#ABOUT}},{{#ALARM}},{severity}]"
    # min() of an item that has just been discovered would raise the alarm with its first value.
    has_history = f"count(/{TEMPLATE}/{key},2h)*{POLL_S}>={{#AFTER}}"
    item = f"{{#CLUSTER}}: {{#ABOUT}}, {{#ALARM}} ({severity})"
    return {
        "uuid": _id(f"alarms {severity}"),
        "name": f"Alarms, {severity}",
        "type": "DEPENDENT",
        "key": f"tuchanka.alarms[{severity}]",
        "item_prototypes": [
            {
                "uuid": _id(f"alarm {severity}"),
                "name": item,
                "type": "DEPENDENT",
                "key": key,
                "trends": "0",
                "preprocessing": [
                    {"type": "PROMETHEUS_PATTERN", "parameters": [PATTERN, "value", ""], **ABSENT_IS_OFF}
                ],
                "master_item": {"key": MASTER},
                "trigger_prototypes": [
                    {
                        "uuid": _id(f"trigger {severity}"),
                        "expression": f"min(/{TEMPLATE}/{key},{{#AFTER}})=1 and {has_history}",
                        "name": "{#CLUSTER}: {#ABOUT} {#SAYS}",
                        "priority": PRIORITIES[severity],
                    }
                ],
            }
        ],
        "master_item": {"key": MASTER},
        "lld_macro_paths": [
            {"lld_macro": f"{{#{label.upper()}}}", "path": f"$.labels['{label}']"} for label in LABELS
        ],
        "preprocessing": [{"type": "PROMETHEUS_TO_JSON", "parameters": [f'tuchanka_alarm{{severity="{severity}"}}']}],
    }


def _make_workload_rule() -> dict[str, Any]:
    """Return the discovery rule for each database on each node; only a node's ``/metrics`` has the workload."""
    labels = ("instance", "node", "datname")
    macros = {label: f"{{#{label.upper()}}}" for label in labels}
    selector = ",".join(f'{label}="{macro}"' for label, macro in macros.items())
    keys = {name: f"tuchanka.{name}[{','.join(map(json.dumps, macros.values()))}]" for name in (*WORKLOAD, "latency")}

    def make_item(name: str, title: str, units: str, **source: object) -> dict[str, Any]:
        described = {"name": f"{{#INSTANCE}} on {{#NODE}}: {{#DATNAME}}, {title}", "units": units}
        return {"uuid": _id(name), **described, "key": keys[name], "value_type": "FLOAT", **source}

    items = []
    for name, (title, metric, units, is_counter) in WORKLOAD.items():
        summed = {"type": "PROMETHEUS_PATTERN", "parameters": [f"{metric}{{{selector}}}", "function", "sum"]}
        steps = [summed | {"error_handler": "DISCARD_VALUE"}, *([PER_SECOND] if is_counter else [])]
        items.append(
            make_item(name, title, units, type="DEPENDENT", preprocessing=steps, master_item={"key": MASTER})
        )
    latency = f"last(//{keys['active']})/max(last(//{keys['commits']}),0.001)"
    items.append(make_item("latency", "active time per commit", "s", type="CALCULATED", params=latency, delay="1m"))
    discovery = {
        "type": "PROMETHEUS_TO_JSON",
        "parameters": ['pg_stat_database_numbackends{datname!~"^template[01]$"}'],
    }
    return {
        "uuid": _id("workload"),
        "name": "Databases",
        "type": "DEPENDENT",
        "key": "tuchanka.databases",
        "item_prototypes": items,
        "master_item": {"key": MASTER},
        "lld_macro_paths": [{"lld_macro": macro, "path": f"$.labels['{label}']"} for label, macro in macros.items()],
        "preprocessing": [discovery],
    }


def _id(name: str) -> str:
    """Return a stable UUID for a part of the template, so that a new import replaces the older part."""
    digest = bytearray(uuid.uuid5(NAMESPACE, name).bytes)
    digest[6] = digest[6] & 0x0F | 0x40  # Zabbix takes random ones alone, by their version
    return digest.hex()
