"""Two networks between the nodes, and on each node the real link watch's decisions.

Corosync sends on every link whose pings return, and replication passes only if both nodes route it over the same
working network. The witness is on one network, or on both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tuchanka.node.links.decision import LOST_ROUNDS, ROUND_S, Device, LinkJudge, Round
from tuchanka.node.links.settings import NETWORKS, Addresses, LinkSettings, NetworkName

if TYPE_CHECKING:
    from tests.stacks.pacemaker.pair.simulation.node import Node
    from tests.stacks.pacemaker.pair.simulation.world import World

WAYS = {
    "deaf": "The node receives nothing on this network.",
    "mute": "Nothing that the node sends on this network arrives.",
    "unplugged": "The node's link to this network has no carrier.",
}
LINK_FAULTS = {f"{way} {network} link": text for network in NETWORKS for way, text in WAYS.items()}
BREAKS = {network: frozenset({"isolated", *(f"{way} {network} link" for way in WAYS)}) for network in NETWORKS}
ONE_WAY = frozenset(fault for fault in LINK_FAULTS if not fault.startswith("unplugged"))
CUTS = frozenset({"deaf", "cut link", "isolated"})
"""The faults that part the nodes on every network."""
GATEWAY, WITNESS = "gateway", "witness"


def name_addresses(machine: str, networks: tuple[NetworkName, ...] = NETWORKS) -> Addresses:
    return {network: f"{machine} {network}" for network in networks}


def is_attached(node: Node, network: NetworkName) -> bool:
    return not node.timers.is_paused and node.faults.isdisjoint(BREAKS[network])


class Links:
    """``detours`` are the routes that each node has in force."""

    def __init__(self, world: World, seed: int) -> None:
        self.world = world
        self.witness = name_addresses(WITNESS, (NETWORKS, NETWORKS[:1], NETWORKS[1:])[seed // 3 % 3])
        self.judges: dict[Node, LinkJudge] = {}
        self.detours: dict[Node, tuple[str, ...]] = {}
        for node in world.nodes:
            self.restart_watch(node)
        for node in world.nodes * (LOST_ROUNDS + 1):
            self._ping(node)
        for node in world.nodes:
            world.timers.call_later(ROUND_S * world.random.random(), self._take_round, node)

    def restart_watch(self, node: Node) -> None:
        nodes, hosts = {node.peer.name: name_addresses(node.peer.name)}, {}
        if "client" in self.witness:
            hosts[WITNESS] = self.witness
        settings = LinkSettings(node.name, name_addresses(node.name), nodes, hosts, self.world.setup.token_s)
        self.judges[node], self.detours[node] = LinkJudge(settings), ()

    def is_up(self, network: NetworkName) -> bool:
        return all(is_attached(node, network) and node.faults.isdisjoint(CUTS) for node in self.world.nodes)

    def can_replicate(self) -> bool:
        first, second = (NETWORKS[node.peer.name in self.detours[node]] for node in self.world.nodes)
        return first == second and self.is_up(first)

    def choose_witness_network(self, node: Node) -> NetworkName:
        return "client" if WITNESS in self.detours[node] else next(iter(self.witness))

    def _ping(self, node: Node) -> None:
        judge, peer = self.judges[node], node.peer
        answered = [address for network, address in judge.settings.nodes[peer.name].items() if self.is_up(network)]
        greetings = {peer.name: self.judges[peer].greet(node.name)} if answered and judge.is_ready else {}
        if "no witness" not in node.faults:
            answered += [address for network, address in self.witness.items() if is_attached(node, network)]
        if is_attached(node, "client") and "silent gateway" not in node.faults:
            answered.append(GATEWAY)
        devices = {network: Device(network, f"unplugged {network} link" not in node.faults) for network in NETWORKS}
        judge.note_round(Round(devices, answered, greetings, (GATEWAY,)))

    def _take_round(self, node: Node) -> None:
        self.world.timers.call_later(ROUND_S, self._take_round, node)
        if node.timers.is_paused:
            return
        self._ping(node)
        if (detours := self.judges[node].detours) != self.detours[node] and "failing commands" not in node.faults:
            self.detours[node] = detours
            node.log(f"has detours to {detours}")
            self.world.follow_network()
