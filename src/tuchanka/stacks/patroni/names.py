"""Who is in the etcd of a cluster, and how Debian's packages name units, files and keys. Pure.

Sources: README.Debian and pg_createconfig_patroni(1) of the package patroni; etcd's FAQ ("What is maximum cluster
size", "Why an odd number of cluster members").
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import count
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
        return self.instance.found or FoundInstance()

    @property
    def scope(self) -> str:
        """Its name in etcd and of its units."""
        return self._found.resource or f"{self.instance.postgresql}-{self.instance.name}"

    @property
    def config(self) -> str:
        """Patroni's configuration."""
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
        """That unit, if the instance has a VIP."""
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
        """The script that keeps the node's own files in a rewind or a copy."""
        return f"/etc/patroni/{self.scope}.own-files"

    @property
    def pg_rewind(self) -> str:
        """The script that Patroni runs instead of pg_rewind."""
        return f"/etc/patroni/{self.scope}.pg_rewind"

    @property
    def http_relay(self) -> str:
        """The unit of that relay."""
        return f"patroni-http@{self.scope}.service"

    @property
    def guard(self) -> str:
        """The unit of patroni-guard."""
        return f"patroni-guard@{self.scope}.service"

    @property
    def guard_config(self) -> str:
        """The settings of patroni-guard."""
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
    """Return the machines that are in the cluster's etcd: an odd number, spread over the sites.

    All of them, if they are odd; of an even number the last one of the site that has the most stays outside.
    """
    found: list[Member] = [*cluster.nodes]
    if cluster.witness and topology.witness is not None:
        found.append(topology.witness)
    while len(found) > MOST_MEMBERS or (len(found) % 2 == 0 and len(found) > 1):
        at = Counter(one.site for one in found)
        fullest = max(at.values())
        position = max(
            number for number, one in zip(count(), found) if at[one.site] == fullest and one in cluster.nodes
        )
        del found[position]
    return tuple(found)


def voters(topology: HasWitness, cluster: Cluster) -> dict[str, str]:
    """Return name → endpoint without its port, of each member of etcd that is known."""
    if cluster.found is None:
        return {member.name: str(member.address) for member in members(topology, cluster)}
    nodes = {str(node.address): node.name for node in cluster.nodes} | cluster.node_names
    hosts = {urlsplit(url).hostname or url: url.rpartition(":")[0] for url in cluster.found.etcd}
    return {nodes.get(host, host): endpoint for host, endpoint in hosts.items()}


def endpoints(topology: Topology, cluster: Cluster) -> str:
    """Return the addresses of the cluster's etcd as etcdctl takes them."""
    if cluster.found:
        return ",".join(cluster.found.etcd)
    return ",".join(f"{one.address}:{CLIENT_PORT}" for one in members(topology, cluster))


def peers(voters: Iterable[Member], scheme: str = "https") -> str:
    """Return the members as each of them has to know them when they begin together."""
    return ",".join(f"{one.name}={scheme}://{one.address}:{PEER_PORT}" for one in voters)


def instances_on(cluster: Cluster, node: str) -> tuple[Instance, ...]:
    """Return the instances that the node keeps."""
    return tuple(instance for instance in cluster.instances if node in instance.nodes)


def patroni_clusters(topology: Topology) -> tuple[Cluster, ...]:
    """Return the clusters that Patroni keeps."""
    return tuple(cluster for cluster in topology.clusters if cluster.stack == "patroni")


def units(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the units of a machine, in the order in which they start."""
    for cluster in patroni_clusters(topology):
        if own := [instance.found for instance in instances_on(cluster, machine) if instance.found]:
            return tuple(unit for instance in own for unit in instance.units)
        etcd = (ETCD,) if any(one.name == machine for one in members(topology, cluster)) else ()
        names = [InstanceNames(instance) for instance in instances_on(cluster, machine)]
        found = (*etcd, *(one.patroni for one in names), *(unit for one in names for unit in one.vip_units))
        if found:
            return found
    return ()
