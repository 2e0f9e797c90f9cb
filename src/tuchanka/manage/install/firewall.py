"""Opens a server's ports in the firewall that its system comes with. Any other firewall is its owner's."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.manage.install.inventory import list_ports
from tuchanka.topology.endpoint import find_local_address, list_trusted_subnets
from tuchanka.topology.links import find_second_address
from tuchanka.topology.types import Topology

OPEN_S = 120.0


class Opening(NamedTuple):
    """A network that may connect to a port."""

    network: str
    protocol: str
    port: int


def list_openings(topology: Topology, machine: str) -> list[Opening]:
    """Return each port that is not local, for the sites' subnets, its clients, and its callers elsewhere. Pure."""
    openings, subnets = list[Opening](), list_trusted_subnets(topology)
    for port in (port for port in list_ports(topology, machine) if port.bind != "loopback"):
        addresses = (topology.machine(caller).address for caller in port.callers if caller != machine)
        routed = (address for address in addresses if not any(address in subnet for subnet in subnets))
        networks = (*map(str, subnets), *port.networks, *(f"{address}/32" for address in routed))
        openings += (Opening(network, port.protocol, port.number) for network in networks)
    return [*dict.fromkeys(openings)]


async def has_firewall(topology: Topology, machine: Node) -> bool:
    """Say whether the machine runs a firewall in which ``open_ports`` works."""
    command = system_of(topology).commands.has_firewall
    return bool(command) and not (await machine.run(["sh", "-c", command], check=False)).status


async def open_ports(
    topology: Topology, machine: Node, verb: Literal["add", "only"], openings: Iterable[Opening]
) -> None:
    """Open these ports; with ``only``, also close the other ports that this deployment has opened."""
    if script := system_of(topology).commands.open_ports:
        words = (",".join(map(str, opening)) for opening in openings)
        host = topology.machine(machine.name)
        address = " ".join(map(str, filter(None, (find_local_address(host), find_second_address(host)))))
        await machine.run(["bash", "-ec", script, "firewall", verb, topology.name, address, *words], timeout=OPEN_S)
