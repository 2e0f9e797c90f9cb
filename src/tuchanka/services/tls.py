"""The certificates that every cluster has: for PostgreSQL, and for etcd and Patroni's REST API."""

from tuchanka.services.base import Service
from tuchanka.topology.types import Cluster, Topology

RELOAD_PATRONI = "systemctl try-reload-or-restart 'patroni@*.service'"
"""etcd reads its certificate for each connection; vip-manager keeps the old one, which stays valid."""


def patroni_cluster_of(topology: Topology, machine: str) -> Cluster | None:
    """Return the Patroni cluster that has the machine as a node or as its witness."""
    is_witness = topology.witness is not None and topology.witness.name == machine
    for cluster in topology.clusters:
        is_node = any(node.name == machine for node in cluster.nodes)
        if cluster.traits.has_etcd and (is_node or (is_witness and cluster.witness)):
            return cluster
    return None


class TlsService(Service):
    """Gives each node, and the witness of a Patroni cluster, its certificates."""

    name = "tls"

    def used(self, topology: Topology) -> bool:
        """Say whether tuchanka issues the certificates: always, except for adopted clusters, which keep their own."""
        return not topology.adopted

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine runs PostgreSQL or etcd."""
        return topology.is_node(machine) or patroni_cluster_of(topology, machine) is not None

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the script that makes a node's running servers and Patroni load a new certificate; sessions stay."""
        if not topology.is_node(machine):
            return ""
        cluster = topology.cluster_of(machine)
        here = (instance.paths for instance in cluster.instances if machine in instance.nodes)
        pg_ctls = (f"runuser -u postgres -- {paths.programs}/pg_ctl -s -D {paths.data}" for paths in here)
        lines = [f"! {pg_ctl} status || {pg_ctl} reload" for pg_ctl in pg_ctls]
        if cluster.traits.has_etcd:
            lines.append(RELOAD_PATRONI)
        return "\n".join(lines)
