"""What Patroni's REST API tells of its cluster: the way to a DCS of any kind, without its credentials. Pure.

Source: Patroni, "Patroni REST API": GET /cluster and GET /config.
"""

import json
import shlex
from collections.abc import Mapping
from typing import Any

from tuchanka.stacks.patroni.names import NAMESPACE, InstanceNames

# Nothing is sent, so the certificate, which seldom has the node's address, isn't checked. PostgreSQL's parameters may
# hold secrets, and stay on the node.
ASK = """
import json, ssl, sys, urllib.request
def get(path): return json.load(urllib.request.urlopen(sys.argv[1] + path, context=ssl._create_unverified_context()))
view, config = get("/cluster"), get("/config")
view["config"] = {key: bool(own) if isinstance(own, dict) and key != "slots" else own for key, own in config.items()}
view["config"]["postgresql"] = {key: bool(own) for key, own in (config.get("postgresql") or {}).items()}
print(json.dumps(view))
"""
CHECK_DCS = "check that every member of the DCS reaches the others, then repeat the command"


def ask_api(url: str) -> str:
    """Return the shell command that shows the members and the dynamic configuration."""
    return shlex.join(["python3", "-ISBc", ASK, url])


def read_api(text: str) -> dict[str, Any]:
    """Read what that wrote; nothing where Patroni or its DCS didn't answer."""
    return dict(json.loads(text)) if text.startswith("{") and text.endswith("}") else {}


def _find_leader(view: Mapping[str, Any]) -> str:
    return next((member["name"] for member in view["members"] if member["role"].endswith("leader")), "")


def _list_synchronous(view: Mapping[str, Any]) -> list[str]:
    return sorted(
        member["name"] for member in view["members"] if member["role"] in {"sync_standby", "quorum_standby"}
    )


def describe_disagreement(views: Mapping[str, Mapping[str, Any]]) -> str:
    """Say how the views, by node, differ in what decides a failover; empty if those that have answered agree.

    Patroni may read from a member of the DCS that is cut off. Several nodes may share it, so no majority counts.
    """
    answered = {node: view for node, view in views.items() if view}
    claims = {
        "the leader": {node: _find_leader(view) for node, view in answered.items()},
        "the synchronous standbys": {node: " and ".join(_list_synchronous(view)) for node, view in answered.items()},
        "the pause": {node: "on" if view.get("pause") else "off" for node, view in answered.items()},
    }
    for subject, by_node in claims.items():
        if len({*by_node.values()}) > 1:
            details = ", ".join(f"{node} says {claim or 'none'}" for node, claim in by_node.items())
            return f"Patroni's nodes disagree about {subject} ({details})"
    return ""


def as_keys(view: Mapping[str, Any], names: InstanceNames, nodes: Mapping[str, str]) -> dict[str, str]:
    """Return it as a lab's etcd has it; ``nodes`` maps Patroni's names for the nodes to the topology's."""
    members = {nodes.get(member["name"], member["name"]): member for member in view["members"]}
    leader = nodes.get(_find_leader(view), _find_leader(view)) or None
    awaited = [nodes.get(name, name) for name in _list_synchronous(view)]
    keys = {f"members/{node}": member | {"pause": view.get("pause")} for node, member in members.items()}
    keys |= {"config": view["config"], "sync": {"leader": leader, "sync_standby": ",".join(awaited)}}
    written = {f"{NAMESPACE}{names.scope}/{key}": json.dumps(value) for key, value in keys.items()}
    return written | ({names.leader_key: leader} if leader else {})
