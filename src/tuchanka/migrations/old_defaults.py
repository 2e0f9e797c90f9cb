"""Writes the defaults of 0.2.0 and earlier into the topologies of a deployment that such a version has made."""

import tomllib
from collections.abc import Iterator
from typing import Any

from tuchanka.migrations.state import State
from tuchanka.migrations.topology import rewrite_topologies
lazy from tuchanka.topology.edit import set_key


def record_old_defaults(state: State) -> None:
    """Write the former defaults into the stored topologies, unless lab.json shows that they have the newer ones."""
    marker = state.read_json("lab.json")
    if "defaults" not in marker:
        state.write_json("lab.json", marker | {"plain_uris": True})
        rewrite_topologies(state, add_old_defaults)


def add_old_defaults(text: str) -> str:
    """Return the topology with ``through_vip`` and ``trust_subnet`` set to their old default, true, if it matters."""
    for path in _list_missing_keys(tomllib.loads(text)):
        text = set_key(text, path, value=True)
    return text


def _list_missing_keys(document: dict[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the path of each key whose former default differs from the present one for this topology."""
    for cluster_name, cluster in document["clusters"].items():
        for name, instance in cluster.get("instances", {}).items():
            is_pair = instance.get("synchronous", {}).get("fallback")
            if is_pair and "primary_vip" in instance and cluster.get("stack", "pacemaker") == "pacemaker":
                yield "clusters", cluster_name, "instances", name, "synchronous", "through_vip"
    if _has_witness_subnet(document):
        yield "witness", "trust_subnet"


def _has_witness_subnet(document: dict[str, Any]) -> bool:
    """Say whether the parsed topology's witness has a subnet without nodes, auxiliary machines or clients."""
    if "witness" not in document:
        return False
    common = document["network"]["subnet"]
    subnets = {name: site.get("subnet", common) for name, site in document["sites"].items()}
    nodes = (node for cluster in document["clusters"].values() for node in cluster["nodes"].values())
    used = {subnets[machine["site"]] for machine in (*nodes, *document.get("services", {}).values())}
    if document.get("provider") != "servers":
        used.add(common)  # a lab's clients are there
    return subnets[document["witness"]["site"]] not in used
