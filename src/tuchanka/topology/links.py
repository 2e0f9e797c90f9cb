"""Which of the two networks a machine is on, and at which address clients reach it. Pure."""

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network

from tuchanka.node.links.settings import NetworkName
from tuchanka.topology.instance import Vip
from tuchanka.topology.network import Witness
from tuchanka.topology.types import AnyMachine, Cluster, Node, Topology


def has_two_networks(cluster: Cluster) -> bool:
    """Say whether the cluster's nodes have a second address, for clients."""
    return any(node.client_address for node in cluster.nodes)


def find_second_address(host: AnyMachine | Vip) -> IPv4Address | None:
    """Return the ``client_address`` of a machine that has one."""
    return host.client_address if isinstance(host, Node | Witness) else None


def find_client_address(host: AnyMachine | Vip) -> IPv4Address:
    """Return the address to which clients connect."""
    return find_second_address(host) or host.address


def list_addresses(host: AnyMachine | Vip) -> tuple[IPv4Address, ...]:
    """Return the host's one or two addresses."""
    return tuple(dict.fromkeys((host.address, find_client_address(host))))


def is_client_only(topology: Topology, machine: AnyMachine) -> bool:
    """Say whether the only address of a machine that is no node is on the client network."""
    if isinstance(machine, Node) or find_second_address(machine):
        return False
    return machine.address in (topology.network.client_subnet or ())


def list_links(topology: Topology, machine: AnyMachine) -> dict[NetworkName, str]:
    """Return the machine's address on each of its networks. An only network counts as that for replication."""
    if second := find_second_address(machine):
        return {"replication": str(machine.address), "client": str(second)}
    if is_client_only(topology, machine):
        return {"client": str(machine.address)}
    return {"replication": str(machine.address)}


def find_client_subnet(topology: Topology, machine: str) -> IPv4Network:
    """Return the subnet in which clients reach a machine, and in which a node has its VIPs."""
    if topology.network.client_subnet and "client" in list_links(topology, topology.machine(machine)):
        return topology.network.client_subnet
    return topology.subnet_of(machine)


def find_own_subnet(topology: Topology, machine: AnyMachine) -> IPv4Network:
    """Return the subnet of the machine's ``address``."""
    if is_client_only(topology, machine):
        return find_client_subnet(topology, machine.name)
    return topology.subnet_of(machine.name)


def list_client_subnets(topology: Topology) -> tuple[IPv4Network, ...]:
    """Return the client network's subnet, if the topology has one."""
    return (topology.network.client_subnet,) if topology.network.client_subnet else ()


def collect_second_addresses(topology: Topology) -> dict[str, IPv4Address]:
    """Return machine → its ``client_address``, for the machines that have one."""
    return {machine.name: second for machine in topology.machines if (second := find_second_address(machine))}


def list_rewired(topology: Topology, earlier: Sequence[Topology]) -> list[str]:
    """Return the machines that have gained or lost their ``client_address`` since an ``earlier`` topology."""
    before = {(machine.name, find_second_address(machine) is None) for old in earlier for machine in old.machines}
    return [host.name for host in topology.machines if (host.name, find_second_address(host) is not None) in before]
