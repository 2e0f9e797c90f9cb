"""Where clients find an instance's primary: at a VIP, at proxies, or in the list of its nodes. Pure."""

from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from typing import Literal

from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.links import find_client_address, has_two_networks, list_client_subnets
from tuchanka.topology.network import PROXY, Witness
from tuchanka.topology.replicas import Replica
from tuchanka.topology.types import AnyMachine, Cluster, Topology

BESIDE_SERVER_OFFSET, UNPOOLED_OFFSET = 100, 200


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The hosts that a client tries in turn, all on one port. Sessions keep no state if ``is_pooled``."""

    kind: Literal["vip", "proxy", "hosts"]
    hosts: tuple[AnyMachine | Vip, ...]
    port: int
    is_pooled: bool = False

    @property
    def addresses(self) -> tuple[str, ...]:
        """The hosts' IP addresses."""
        return tuple(str(find_client_address(host)) for host in self.hosts)

    @property
    def attributes(self) -> str:
        """The value of libpq's ``target_session_attrs``: only a list of nodes includes standbys."""
        return "read-write" if self.kind == "hosts" else "any"


def find_endpoint(topology: Topology, instance: Instance) -> Endpoint:
    """Return the endpoint for an instance's clients. Beside proxies, a VIP is for clients that have not moved yet."""
    if instance.proxy:
        proxy = instance.proxy
        offset = BESIDE_SERVER_OFFSET if any(map(topology.is_node, proxy.machines)) else 0
        hosts = (instance.proxy_vip,) if instance.proxy_vip else tuple(map(topology.machine, proxy.machines))
        return Endpoint("proxy", hosts, proxy.port or instance.port + offset, proxy.is_pooled)
    return find_direct_endpoint(topology, instance)


def find_direct_endpoint(topology: Topology, instance: Instance) -> Endpoint:
    """Return where clients reach the primary without a proxy: at its VIP, or else in the list of nodes."""
    if instance.has_vip:
        return Endpoint("vip", (instance.primary_vip,), instance.port)
    return list_nodes(topology, instance)


def find_unpooled_endpoint(topology: Topology, instance: Instance) -> Endpoint:
    """Return the endpoint at which each client has a server session of its own."""
    endpoint = find_endpoint(topology, instance)
    if not instance.proxy:
        return endpoint
    return Endpoint("proxy", endpoint.hosts, instance.proxy.unpooled_port or instance.port + UNPOOLED_OFFSET)


def find_read_endpoint(topology: Topology, instance: Instance) -> Endpoint | None:
    """Return the proxies' read port; ``None`` if the instance has none."""
    if not (instance.proxy and instance.proxy.read_port):
        return None
    return Endpoint("proxy", find_endpoint(topology, instance).hosts, instance.proxy.read_port)


def list_read_replicas(cluster: Cluster, instance: Instance) -> tuple[Replica, ...]:
    """Return the replicas to which the instance's read port may lead: all that have no delay."""
    has_read_port = instance.proxy and instance.proxy.read_port
    return tuple(replica for replica in cluster.replicas if has_read_port and not replica.delay_s)


def has_read_replicas(cluster: Cluster) -> bool:
    """Say whether a read port leads to any replica of the cluster."""
    return any(list_read_replicas(cluster, instance) for instance in cluster.instances)


def list_proxy_ports(topology: Topology, instance: Instance) -> tuple[int, int]:
    """Return the port for applications, and the unpooled port."""
    return find_endpoint(topology, instance).port, find_unpooled_endpoint(topology, instance).port


def list_proxy_hosts(topology: Topology) -> tuple[AnyMachine, ...]:
    """Return the machines that run a proxy, or are meant for one."""
    meant = {machine.name for machine in topology.services if PROXY in machine.runs}
    return tuple(host for host in topology.machines if host.name in meant or list_proxied(topology, host.name))


def list_nodes(topology: Topology, instance: Instance) -> Endpoint:
    """Return the instance's nodes as a multi-host endpoint, without VIP or proxy, with the preferred node first."""
    names = sorted(instance.nodes, key=lambda name: name != instance.home)
    return Endpoint("hosts", tuple(map(topology.machine, names)), instance.port)


def list_callers(instance: Instance) -> tuple[str, ...]:
    """Return the machines that connect to an instance's servers and role checks: its nodes and its proxies."""
    return tuple(dict.fromkeys((*instance.nodes, *(instance.proxy.machines if instance.proxy else ()))))


def list_proxied(topology: Topology, machine: str) -> tuple[Instance, ...]:
    """Return the instances for which a machine is a proxy."""
    every = (instance for cluster in topology.clusters for instance in cluster.instances)
    return tuple(instance for instance in every if instance.proxy and machine in instance.proxy.machines)


def find_local_address(machine: AnyMachine) -> IPv4Address:
    """Return the address that a machine's own interface has; the other machines may reach it through NAT."""
    return (machine.private_address if isinstance(machine, Witness) else None) or machine.address


def list_trusted_subnets(topology: Topology) -> tuple[IPv4Network, ...]:
    """Return the networks that the keyword ``subnet`` in the topology's access rules stands for.

    A subnet with only the witness is left out by default, since it may be shared with strangers.
    """
    return (*_list_trusted_sites(topology), *list_client_subnets(topology))


def _list_trusted_sites(topology: Topology) -> tuple[IPv4Network, ...]:
    """Return the sites' subnets, except one that has only the witness and that the topology does not trust."""
    witness = topology.witness
    if witness is None or witness.trust_subnet:
        return topology.subnets
    used = {topology.subnet_of(machine.name) for machine in topology.machines if machine != witness}
    used |= {topology.network.subnet} if topology.environment.owns_network else set()  # of a lab's clients
    return tuple(
        subnet for subnet in topology.subnets if subnet in used or subnet != topology.subnet_of(witness.name)
    )


def can_follow_vip(cluster: Cluster, instance: Instance) -> bool:
    """Say whether the primary has a VIP on the network that replication uses."""
    return instance.has_vip and not has_two_networks(cluster)


def replicates_through_vip(topology: Topology, instance: Instance) -> bool:
    """Say whether the standbys connect to the primary's VIP. A pair needs no VIP to find its only other node."""
    cluster = topology.cluster_of(instance.home)
    synchronous = instance.synchronous
    is_direct = synchronous is not None and synchronous.fallback and not synchronous.through_vip
    return can_follow_vip(cluster, instance) and not is_direct and cluster.traits.standbys_follow_vip
