"""Who is in the etcd of a cluster, and how Debian's packages name units, files and keys. Pure.

Sources: README.Debian and pg_createconfig_patroni(1) of the package patroni; etcd's FAQ ("What is maximum cluster
size", "Why an odd number of cluster members").
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol
from urllib.parse import urlsplit

from tuchanka.base.system_paths import PATHS
from tuchanka.topology.found import FoundInstance
from tuchanka.topology.instance import Instance
from tuchanka.topology.network import ROLE_CHECK_OFFSET, Witness
from tuchanka.topology.types import Cluster, Node, Topology

CLIENT_PORT, PEER_PORT = 2379, 2380
MOST_MEMBERS = 7
NAMESPACE = "/postgresql-common/"
ETCD = "etcd.service"
ETCD_CONFIG = PATHS.etcd_config
ETCD_DATA = PATHS.etcd_data
SECRETS = "/etc/patroni/env.conf"
"""The environment of Patroni's units, which keeps the passwords out of its configuration."""
STANDBY_DROP_IN = "tuchanka-standby.conf"
"""The drop-in that keeps the Patroni of an adopted node in standby."""
ETCDCTL_ENV = "/etc/tuchanka/etcdctl.env"
"""Gives etcdctl the machine's certificate. It exists only once every member of etcd offers TLS."""
AS_ETCD_CLIENT = f"[ ! -e {ETCDCTL_ENV} ] || . {ETCDCTL_ENV}; "
"""The beginning of a shell script that runs etcdctl."""
ETCDCTL = ("sh", "-c", f'{AS_ETCD_CLIENT}exec etcdctl "$@"', "etcdctl")

Member = Node | Witness


@dataclass(frozen=True, slots=True)
class InstanceNames:
    """Names and files of one instance; ``scope`` is what Patroni calls it, and what its units are called after."""

    instance: Instance

    @property
    def _found(self) -> FoundInstance:
        """The names and paths discovered in an adopted cluster; all empty for an instance that tuchanka deployed."""
        return self.instance.found or FoundInstance()

    @property
    def scope(self) -> str:
        """Patroni's ``scope``: the instance's name in etcd, and in the names of its systemd units."""
        return self._found.resource or f"{self.instance.postgresql}-{self.instance.name}"

    @property
    def config(self) -> str:
        """The path of the instance's patroni.yml."""
        return self._found.patroni_config or f"/etc/patroni/{self.scope}.yml"

    @property
    def vip_config(self) -> str:
        """The configuration of vip-manager."""
        return f"/etc/patroni/{self.scope}.vip"

    @property
    def patroni(self) -> str:
        """Patroni's unit."""
        return next(iter(self._found.units), f"patroni@{self.scope}.service")

    @property
    def vip_manager(self) -> str:
        """The unit of vip-manager."""
        return f"vip-manager@{self.scope}.service"

    @property
    def vip_units(self) -> tuple[str, ...]:
        """The systemd unit of vip-manager; empty if the instance has no VIP."""
        return (self.vip_manager,) if self.instance.has_vip else ()

    @property
    def http_config(self) -> str:
        """The configuration of the relay that accepts plain HTTP for the REST API."""
        return f"/etc/patroni/{self.scope}.http"

    @property
    def pg_isready(self) -> str:
        """The program by which Patroni asks whether its own server answers."""
        return f"/etc/patroni/{self.scope}.pg_isready"

    @property
    def pg_basebackup(self) -> str:
        """The script that Patroni runs instead of pg_basebackup."""
        return f"/etc/patroni/{self.scope}.pg_basebackup"

    @property
    def own_files(self) -> str:
        """The path of the script that preserves node-local files in PGDATA over a rewind or base backup."""
        return f"/etc/patroni/{self.scope}.own-files"

    @property
    def pg_rewind(self) -> str:
        """The script that Patroni runs instead of pg_rewind."""
        return f"/etc/patroni/{self.scope}.pg_rewind"

    @property
    def http_relay(self) -> str:
        """The systemd unit of the relay that accepts plain HTTP for Patroni's REST API."""
        return f"patroni-http@{self.scope}.service"

    @property
    def guard(self) -> str:
        """The systemd unit of patroni-guard, which stops a primary whose node can't write or fork."""
        return f"patroni-guard@{self.scope}.service"

    @property
    def guard_config(self) -> str:
        """The path of the settings of patroni-guard, which stops a primary whose node can't write or fork."""
        return f"/etc/patroni/{self.scope}.guard"

    @property
    def leader_key(self) -> str:
        """The key in etcd that has the name of the primary's node, for as long as its lease lasts."""
        return f"{NAMESPACE}{self.scope}/leader"

    @property
    def api_port(self) -> int:
        """The port of Patroni's REST API."""
        return self.instance.port + ROLE_CHECK_OFFSET


class HasWitness(Protocol):
    """A topology, or the part of it that a node's monitor has."""

    @property
    def witness(self) -> Witness | None:
        """The deployment's witness."""


def members(topology: HasWitness, cluster: Cluster) -> tuple[Member, ...]:
    """Return the nodes and witness that run the cluster's etcd members: an odd number, spread over the sites.

    While there are too many, or an even number, the last node of the site with the most members is left out.
    """
    chosen: list[Member] = [*cluster.nodes]
    if cluster.witness and topology.witness is not None:
        chosen.append(topology.witness)
    while len(chosen) > MOST_MEMBERS or (len(chosen) % 2 == 0 and len(chosen) > 1):
        per_site = Counter(member.site for member in chosen)
        fullest = max(per_site.values())
        crowded = [member for member in chosen if per_site[member.site] == fullest and member in cluster.nodes]
        chosen.remove(crowded[-1])
    return tuple(chosen)


def voters(topology: HasWitness, cluster: Cluster) -> dict[str, str]:
    """Return machine name → address of each known etcd member; in an adopted cluster, its URL without the port."""
    if cluster.found is None:
        return {member.name: str(member.address) for member in members(topology, cluster)}
    nodes = {str(node.address): node.name for node in cluster.nodes} | cluster.node_names
    hosts = {urlsplit(url).hostname or url: url.rpartition(":")[0] for url in cluster.found.etcd}
    return {nodes.get(host, host): endpoint for host, endpoint in hosts.items()}


def endpoints(topology: Topology, cluster: Cluster) -> str:
    """Return the addresses of the cluster's etcd as etcdctl takes them."""
    if cluster.found:
        return ",".join(cluster.found.etcd)
    return ",".join(f"{member.address}:{CLIENT_PORT}" for member in members(topology, cluster))


def peers(voters: Iterable[Member], scheme: str = "https") -> str:
    """Return the value of ``ETCD_INITIAL_CLUSTER`` for these etcd members."""
    return ",".join(f"{voter.name}={scheme}://{voter.address}:{PEER_PORT}" for voter in voters)


def instances_on(cluster: Cluster, node: str) -> tuple[Instance, ...]:
    """Return the instances that have a copy on the node."""
    return tuple(instance for instance in cluster.instances if node in instance.nodes)


def patroni_clusters(topology: Topology) -> tuple[Cluster, ...]:
    """Return the clusters that Patroni manages."""
    return tuple(cluster for cluster in topology.clusters if cluster.stack == "patroni")


def units(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return a machine's systemd units for etcd, Patroni and vip-manager, in the order in which they start."""
    for cluster in patroni_clusters(topology):
        if adopted := [instance.found for instance in instances_on(cluster, machine) if instance.found]:
            return tuple(unit for instance in adopted for unit in instance.units)
        etcd = (ETCD,) if any(entry.name == machine for entry in members(topology, cluster)) else ()
        names = [InstanceNames(instance) for instance in instances_on(cluster, machine)]
        patronis, vips = [entry.patroni for entry in names], [unit for entry in names for unit in entry.vip_units]
        if etcd or names:
            return (*etcd, *patronis, *vips)
    return ()
