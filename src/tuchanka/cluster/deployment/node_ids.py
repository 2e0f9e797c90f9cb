"""The record of Corosync's node IDs. A running Corosync can neither change an ID nor give it to another address."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.types import Cluster, Topology

RECORD = Record("node-ids.json", dict[str, dict[str, int]])


def assign_ids(cluster: Cluster, known: Mapping[str, int]) -> Cluster:
    """Return the cluster with Corosync IDs: ``known`` nodes keep theirs, and new nodes get unused ones. Pure."""
    ids = dict(known)
    for node in (node for node in cluster.nodes if node.name not in known):
        unused = min({*range(1, len(ids) + 2)} - {*ids.values()})
        ids[node.name] = unused if node.number in ids.values() else node.number
    return replace(cluster, nodes=tuple(replace(node, number=ids[node.name]) for node in cluster.nodes))


def with_recorded_ids(folder: Path, topology: Topology, *applied: Topology) -> Topology:
    """Return the topology with the Corosync node IDs of the record, and of the ``applied`` topologies."""
    known = _collect_ids(folder, *applied)
    clusters = (assign_ids(cluster, known.get(cluster.name, {})) for cluster in topology.clusters)
    return replace(topology, clusters=tuple(clusters))


def record_ids(folder: Path, *topologies: Topology) -> None:
    """Record the Corosync IDs of these topologies' nodes; the IDs of former nodes stay in the record."""
    RECORD.write(folder, _collect_ids(folder, *topologies))


def _collect_ids(folder: Path, *topologies: Topology) -> dict[str, dict[str, int]]:
    """Return cluster → node → ID: the recorded IDs, and for other nodes their numbers in these topologies."""
    known = RECORD.read(folder) or {}
    for cluster in (cluster for topology in topologies for cluster in topology.clusters):
        known[cluster.name] = {node.name: node.number for node in cluster.nodes} | known.get(cluster.name, {})
    return known
