"""Where clients find an instance's primary: at a VIP, at proxies, or in the list of its nodes. Pure."""

from dataclasses import dataclass
from typing import Literal

from tuchanka.topology.types import NO_VIP, AnyMachine, Instance, Topology, Vip


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The hosts that a client tries in turn, all on the instance's port. Sessions keep no state if ``is_pooled``."""

    kind: Literal["vip", "proxy", "hosts"]
    hosts: tuple[AnyMachine | Vip, ...]
    is_pooled: bool = False

    @property
    def addresses(self) -> tuple[str, ...]:
        """The hosts' IP addresses."""
        return tuple(str(host.address) for host in self.hosts)

    @property
    def attributes(self) -> str:
        """The value of libpq's ``target_session_attrs``: only a list of nodes includes standbys."""
        return "read-write" if self.kind == "hosts" else "any"


def find_endpoint(topology: Topology, instance: Instance) -> Endpoint:
    """Return the endpoint for an instance's clients. Beside proxies, a VIP is for clients that have not moved yet."""
    if instance.proxy:
        return Endpoint("proxy", tuple(map(topology.machine, instance.proxy.machines)), instance.proxy.is_pooled)
    if instance.primary_vip != NO_VIP:
        return Endpoint("vip", (instance.primary_vip,))
    return list_nodes(topology, instance)


def list_nodes(topology: Topology, instance: Instance) -> Endpoint:
    """Return the endpoint that needs neither a VIP nor a proxy, with the preferred node first."""
    names = sorted(instance.nodes, key=lambda name: name != instance.home)
    return Endpoint("hosts", tuple(map(topology.machine, names)))


def list_callers(instance: Instance) -> tuple[str, ...]:
    """Return the machines that connect to an instance's servers and role checks: its nodes and its proxies."""
    return (*instance.nodes, *(instance.proxy.machines if instance.proxy else ()))


def list_proxied(topology: Topology, machine: str) -> tuple[Instance, ...]:
    """Return the instances for which a machine is a proxy."""
    every = (instance for cluster in topology.clusters for instance in cluster.instances)
    return tuple(instance for instance in every if instance.proxy and machine in instance.proxy.machines)
