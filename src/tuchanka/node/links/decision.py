"""Decides from rounds of pings which traffic takes a detour, and whether this node should hand over. Pure.

Time is counted in rounds, so a node that was paused draws no conclusion from the pings that it did not send.
No guarantee about commits depends on these decisions.
"""

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import NamedTuple

from tuchanka.node.links.settings import LinkSettings, LinkState, NetworkName

ROUND_S = 0.2
LOST_ROUNDS = 3
"""So the detour is in place for TCP's third retransmission, 1.4 s after the fault."""
STEADY_ROUNDS = 50
"""A link is trusted again after so many rounds. The ports of a switch do not all return at the same moment."""


class Reach(IntEnum):
    """The best evidence that clients can reach a node. The values are sent to other nodes."""

    NOTHING = 0
    CARRIER = 1
    NODE = 2
    HOST = 3
    GATEWAY = 4


class Greeting(NamedTuple):
    """What a node tells another node in each ping."""

    reach: int
    wants_detour: bool


class Device(NamedTuple):
    """The interface that has one of the node's addresses."""

    name: str
    has_carrier: bool
    number: int = 0
    mtu: int = 0


@dataclass(frozen=True, slots=True)
class Round:
    """The addresses that have ``answered`` since the last round, and the other nodes' ``greetings`` by name."""

    devices: Mapping[NetworkName, Device]
    answered: Collection[str]
    greetings: Mapping[str, Greeting]
    gateways: Sequence[str] = ()


class LinkJudge:
    """One node's view. ``better_nodes`` is ``None`` for as long as that is unknown after a start."""

    def __init__(self, settings: LinkSettings) -> None:
        self.settings, self._machines = settings, {**settings.nodes, **settings.hosts}
        self.better_nodes: tuple[str, ...] | None = None
        self._round, self._last = 0, Round({}, (), {})
        self._answered_at: dict[str, int] = {}
        self._greetings: dict[str, Greeting] = {}
        self._greeted_at: dict[str, int] = {}
        self._improved_at: dict[str, int] = {}
        self._needed_detour_at: dict[str, int] = {}
        self._rounds_behind = Counter[str]()

    @property
    def is_ready(self) -> bool:
        """Whether every machine has had the time to answer."""
        return self._round > LOST_ROUNDS

    @property
    def reach(self) -> Reach:
        """How much this node reaches on the client network."""
        device = self._last.devices.get("client")
        if device is None or not device.has_carrier:
            return Reach.NOTHING
        if any(map(self._is_answering, self._last.gateways)):
            return Reach.GATEWAY
        if any(self._can_reach(host, "client") for host in self.settings.hosts):
            return Reach.HOST
        if any(self._can_reach(node, "client") for node in self.settings.nodes):
            return Reach.NODE
        return Reach.CARRIER

    @property
    def may_be_cut_off(self) -> bool:
        """Whether nothing answers on the client network, or another node reaches more there."""
        return self.reach <= Reach.CARRIER or bool(self._rounds_behind)

    @property
    def detours(self) -> tuple[str, ...]:
        """The machines to reach over the client network. Both ends must agree, or a reverse-path filter drops all."""
        asking = (node for node, greeting in self._greetings.items() if greeting.wants_detour)
        return tuple(sorted({*self._needed_detour_at, *asking}))

    def greet(self, node: str) -> Greeting:
        """Return what the next pings tell another node."""
        return Greeting(self.reach, node in self._needed_detour_at)

    def note_round(self, seen: Round) -> None:
        """Take in a round, and decide."""
        self._round, self._last = self._round + 1, seen
        self._answered_at |= dict.fromkeys(seen.answered, self._round)
        for node, greeting in seen.greetings.items():
            if node in self._greetings and greeting.reach > self._greetings[node].reach:
                self._improved_at[node] = self._round
            self._greetings[node], self._greeted_at[node] = greeting, self._round
        for node in [node for node in self._greetings if self._round - self._greeted_at[node] >= STEADY_ROUNDS]:
            del self._greetings[node]
        if not self.is_ready:
            return
        for machine in (name for name, addresses in self._machines.items() if "replication" in addresses):
            self._decide_detour(machine)
        self._decide_handover()

    def list_links(self) -> tuple[LinkState, LinkState]:
        """Return the state of both links."""
        known = (gateway for gateway in self._last.gateways if gateway in self._answered_at)
        return (
            replace(self._describe_link("replication", "client"), detours=self.detours),
            replace(
                self._describe_link("client", "replication"),
                has_answers=self.reach > Reach.CARRIER,
                silent_gateways=tuple(gateway for gateway in known if not self._is_answering(gateway)),
                better_nodes=self.better_nodes or (),
            ),
        )

    def _describe_link(self, network: NetworkName, other: NetworkName) -> LinkState:
        device = self._last.devices.get(network, Device("", has_carrier=False))
        attached = [name for name, addresses in self._machines.items() if network in addresses]
        return LinkState(
            *(network, self.settings.addresses[network], device.name, device.has_carrier),
            has_answers=any(self._can_reach(name, network) for name in attached),
            unreached=tuple(name for name in attached if self._has_outlived(name, other, network)),
        )

    def _decide_detour(self, machine: str) -> None:
        if self._has_outlived(machine, "client", "replication"):
            self._needed_detour_at[machine] = self._round
        elif machine in self._needed_detour_at and self._can_end_detour(machine):
            del self._needed_detour_at[machine]

    def _can_end_detour(self, machine: str) -> bool:
        if not self._can_reach(machine, "replication"):
            return False
        if not self._can_reach(machine, "client"):
            return True
        if machine in self.settings.hosts and self._greetings.keys() != self.settings.nodes.keys():
            return False  # the way back can end the connection to the witness, on whose vote this node may depend
        return self._round - self._needed_detour_at[machine] >= STEADY_ROUNDS

    def _decide_handover(self) -> None:
        timeout = math.ceil(self.settings.timeout_s / ROUND_S)
        self._rounds_behind = Counter(
            {node: self._rounds_behind[node] + 1 for node in self._greetings if self._is_better_off(node)}
        )
        better = tuple(sorted(node for node, rounds in self._rounds_behind.items() if rounds >= timeout))
        if better or self._round > STEADY_ROUNDS + timeout:
            self.better_nodes = better

    def _is_better_off(self, node: str) -> bool:
        if self._can_reach(node, "client"):
            return False  # both are on the same network, whatever a gateway answers
        if not self._can_reach(node, "replication"):
            return False
        if self._greetings[node].reach <= self.reach:
            return False
        if node in (self.better_nodes or ()):
            return True
        if self._round - self._greeted_at[node] >= LOST_ROUNDS:
            return False
        return self._round - self._improved_at.get(node, -STEADY_ROUNDS) >= STEADY_ROUNDS

    def _has_outlived(self, machine: str, network: NetworkName, other: NetworkName) -> bool:
        """Say whether a machine answers only on one network. After a power loss, both end within a round."""
        if self._can_reach(machine, other) or not self._can_reach(machine, network):
            return False
        addresses = self._machines[machine]
        return self._answered_at[addresses[network]] > self._answered_at.get(addresses[other], 0) + 1

    def _can_reach(self, machine: str, network: NetworkName) -> bool:
        return self._is_answering(self._machines[machine].get(network, ""))

    def _is_answering(self, address: str) -> bool:
        return address in self._answered_at and self._round - self._answered_at[address] < LOST_ROUNDS
