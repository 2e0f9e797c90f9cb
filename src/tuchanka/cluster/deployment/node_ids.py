"""The record of Corosync's node IDs. A running Corosync can neither change an ID nor give it to another address."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.types import Cluster, Topology

RECORD = Record("node-ids.json", dict[str, dict[str, int]])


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
    RECORD.write(folder, _collect_ids(folder, *topologies))


def _collect_ids(folder: Path, *topologies: Topology) -> dict[str, dict[str, int]]:
    """Return cluster → node → ID: the recorded IDs, and for other nodes their numbers in these topologies."""
    known = RECORD.read(folder) or {}
    for cluster in (cluster for topology in topologies for cluster in topology.clusters):
        known[cluster.name] = {node.name: node.number for node in cluster.nodes} | known.get(cluster.name, {})
    return known
