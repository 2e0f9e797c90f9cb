"""Tests that the network delivers a new VIP to each of its nodes, before anything is installed."""

import asyncio
from collections.abc import Collection, Iterable
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart, paced, together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster, Topology

HOLD, REACH = (Path(__file__).with_name(f"{verb}_vip.pl").read_text(encoding="utf-8") for verb in ("hold", "reach"))
REACH_S, HOLD_S = 10, 30
WITHOUT_VIP = (
    "clouds and filtering hypervisors deliver only the addresses that they have assigned; permit the address, or "
    "remove the VIPs and use a proxy or a list of hosts (docs/applications.md#choose-an-endpoint)"
)


def list_new_vips(cluster: Cluster, running: Iterable[Topology]) -> list[tuple[Instance, Vip]]:
    """Return the VIPs that no ``running`` topology has; a test must not take an address from a server. Pure."""
    instances = (instance for topology in running for other in topology.clusters for instance in other.instances)
    used = {vip.address for instance in instances for vip in instance.vips}
    return [(instance, vip) for instance in cluster.instances for vip in instance.vips if vip.address not in used]


async def try_vips(deployment: Deployment, vips: Iterable[tuple[Instance, Vip]], bare: Collection[str]) -> None:
    """Put each VIP on each of its nodes in turn, and connect to it from the previous node.

    Raises:
        DeploymentError: a VIP is not reached, or a bare node has its address.
    """

    async def try_everywhere(instance: Instance, vip: Vip) -> None:
        nodes, show = instance.nodes, ["ip", "-4", "-oneline", "address", "show", "to", str(vip.address)]
        shown = await together(*(deployment.machine(node).run(show) for node in nodes))
        holders = [node for node, done in zip(nodes, shown, strict=True) if done.stdout.strip()]
        if taken := next((node for node in holders if node in bare), ""):
            what = f"the address of the VIP {vip.name} is already in use"
            raise DeploymentError(what, where=taken, hint="choose a free address")
        for index, node in enumerate(nodes if nodes[1:] and not holders else ()):
            await _try_vip(deployment, vip, instance.port, node, nodes[index - 1])

    _, failures = await apart(*(try_everywhere(instance, vip) for instance, vip in vips))  # each removes its VIP
    if failures:
        raise failures[0]


async def _try_vip(deployment: Deployment, vip: Vip, port: int, node: str, peer: str) -> None:
    """Put a VIP on ``node`` for a moment; raise ``DeploymentError`` unless ``peer`` reaches it on ``port``."""
    holder, target = deployment.machine(node), (str(vip.address), str(port))
    own_address = find_client_address(deployment.topology.machine(node))
    hold = ["perl", "-e", HOLD, str(own_address), *target, f"{paced(HOLD_S):.0f}"]
    holding = asyncio.create_task(holder.run(hold, timeout=2 * HOLD_S))
    try:
        reach = ["perl", "-e", REACH, *target, f"{paced(REACH_S):.0f}"]
        verdict, *size = (await deployment.machine(peer).run(reach, timeout=2 * HOLD_S)).stdout.split()
        if holding.done():
            holding.result()  # the node could not take the address
    finally:
        holding.cancel()
        await asyncio.gather(holding, return_exceptions=True)
        await holder.run(["ip", "-4", "address", "flush", "to", target[0]])
    what, hint = f"can't reach the VIP {vip.address} on {node}", WITHOUT_VIP
    if verdict == "small":
        what += f" with {size[0]} bytes in a packet"
        hint = "lower the nodes' MTU to that of the path between them"
    if verdict != "reached":
        raise DeploymentError(what, where=peer, hint=hint, code="vip-unreachable")
