"""The record of Corosync's node IDs. A running Corosync can neither change an ID nor give it to another address."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically
from tuchanka.topology.types import Cluster, Topology

RECORD = "node-ids.json"


def assign_ids(cluster: Cluster, known: Mapping[str, int]) -> Cluster:
    """Let each ``known`` node keep its ID, and give a new node an unused ID if its own ID was ever taken. Pure."""
    ids = dict(known)
    for node in (node for node in cluster.nodes if node.name not in known):
        unused = min({*range(1, len(ids) + 2)} - {*ids.values()})
        ids[node.name] = unused if node.number in ids.values() else node.number
    return replace(cluster, nodes=tuple(replace(node, number=ids[node.name]) for node in cluster.nodes))


def with_recorded_ids(folder: Path, topology: Topology, *applied: Topology) -> Topology:
    """Return the topology with the IDs of the record, and of the ``applied`` topology."""
    known = _collect_ids(folder, *applied)
    clusters = (assign_ids(cluster, known.get(cluster.name, {})) for cluster in topology.clusters)
    return replace(topology, clusters=tuple(clusters))


def record_ids(folder: Path, *topologies: Topology) -> None:
    """Add the nodes of these topologies to the record; former nodes stay in it."""
    write_atomically(folder / RECORD, json.dumps(_collect_ids(folder, *topologies)))


def _collect_ids(folder: Path, *topologies: Topology) -> dict[str, dict[str, int]]:
    file = folder / RECORD
    try:
        known: dict[str, dict[str, int]] = json.loads(file.read_bytes()) if file.exists() else {}
    except ValueError as error:
        hint = "remove the file, and set each node's number as in corosync.conf"
        raise DeploymentError("can't be read", where=str(file), hint=hint, code="state-unreadable") from error
    for cluster in (cluster for topology in topologies for cluster in topology.clusters):
        known[cluster.name] = {node.name: node.number for node in cluster.nodes} | known.get(cluster.name, {})
    return known
