"""Tests both networks of a cluster's servers, before anything is changed."""

from collections.abc import Collection, Iterator
from ipaddress import IPv4Interface
from pathlib import Path

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.links.settings import NetworkName
from tuchanka.topology.links import find_second_address, list_links
from tuchanka.topology.types import Cluster, Topology

PING = Path(__file__).with_name("ping.pl").read_text(encoding="utf-8")
PING_S = 5
SHOW_INTERFACES = "ip -4 -oneline address show | awk '{ print $4 }'"


def check_client_interface(topology: Topology, machine: str, shown: str) -> Iterator[Problem]:
    """Yield why the output of ``SHOW_INTERFACES`` does not fit the machine's ``client_address``. Pure."""
    address, subnet = find_second_address(topology.machine(machine)), topology.network.client_subnet
    if address is None:
        return
    interfaces = [interface for interface in map(IPv4Interface, shown.split()) if interface.ip == address]
    if not interfaces:
        hint = "configure that interface, or correct client_address in the topology"
        yield Problem(machine, f"no interface has the client address {address}", hint)
    elif all(interface.network != subnet for interface in interfaces):
        what = f"its interface has {interfaces[0]}, but network.client_subnet is {subnet}"
        yield Problem(machine, what, "correct the prefix length of the interface, or that key")


async def try_links(deployment: Deployment, cluster: Cluster, machines: Collection[str]) -> None:
    """Ping the machines on both networks from each node; raise ``DeploymentError`` on silence or a small MTU."""
    topology = deployment.topology
    links = {name: list_links(topology, topology.machine(name)) for name in machines}
    linked = [name for name in machines if len(links[name]) == 2]

    async def ping(node: str, other: str, network: NetworkName) -> DeploymentError | None:
        argv = ["perl", "-e", PING, links[node][network], links[other][network], f"{paced(PING_S):.0f}"]
        verdict, *size = (await deployment.machine(node).run(argv)).stdout.split()
        if verdict == "reached" or (verdict == "small" and not topology.is_node(other)):
            return None
        what = f"can't reach {other} at {links[other][network]} on the {network} network"
        hint = "check the cables and the switch, and let ICMP echo pass the firewalls"
        if verdict == "small":
            what += f" with {size[0]} bytes in a packet"
            hint = "give both interfaces the same MTU, which the switches between them must allow"
        return DeploymentError(what, where=node, hint=hint, code="link-unusable")

    pairs = [
        (node.name, other) for node in cluster.nodes if node.name in linked for other in linked if other != node.name
    ]
    results = await together(*(ping(node, other, network) for node, other in pairs for network in links[node]))
    for failure in filter(None, results):
        raise failure
