"""corosync-qnetd with the algorithm ffsplit, and corosync-qdevice on a node.

Source of the behaviour: corosync-qdevice 3.0, qnetd-algo-ffsplit.c; the timers are those of ``timing.qdevice``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.stacks.pacemaker.pair.simulation.clock import Timer, Timers, cancel

if TYPE_CHECKING:
    from tests.stacks.pacemaker.pair.simulation.corosync import Daemon, Ring
    from tests.stacks.pacemaker.pair.simulation.world import World

RECONNECT_S = 0.5


class Qnetd:
    """Votes when the clients agree on their memberships, and only after the loser has answered its nack."""

    def __init__(self, world: World) -> None:
        self.timers = Timers(world.clock)
        self.clients: dict[str, Connection] = {}
        self._quorate: tuple[str, ...] = ()
        self._round = 0

    def note_ring(self, client: Connection, ring: Ring, is_preferred: bool) -> None:
        if client.is_accepted:
            client.ring, client.is_preferred = ring, is_preferred
            self._decide()

    def drop(self, client: Connection) -> None:
        if client.is_accepted:
            del self.clients[client.node.name]
            client.send(client.device.disconnect, client)
            self._decide()

    def note_nack_answer(self, client: Connection, number: int) -> None:
        if client.is_accepted and number == self._round:
            self._send_acks()

    def _decide(self) -> None:
        self._round += 1
        clients = [client for _, client in sorted(self.clients.items())]
        rings = {client.ring for client in clients}
        if not rings or None in rings or (len(rings) == 2 and any(len(ring.members) == 2 for ring in rings)):
            return
        best = max(clients, key=lambda client: (client.is_preferred, client.node.name in self._quorate))
        self._quorate = best.ring.members
        for client in clients:
            if client.node.name not in self._quorate:
                client.send(client.device.take_nack, client, client.ring, self._round)
                return
        self._send_acks()

    def _send_acks(self) -> None:
        for name, client in self.clients.items():
            if name in self._quorate:
                client.send(client.device.take_ack, client, client.ring)


class Connection:
    """A TCP connection to the witness. It keeps the order of messages, and each end may close without the other."""

    def __init__(self, device: Qdevice) -> None:
        self.device, self.node, self.world = device, device.node, device.node.world
        self.qnetd, self.network = self.world.qnetd, self.node.witness_network
        self.name = f"socket:[{next(self.world.serials)}]"
        self.ring: Ring | None = None
        self.is_preferred = False
        self._first_echo = self.world.clock.now - self.world.random.random() * self.world.setup.heartbeat_s
        self._messages: deque[tuple[Callable[..., None], tuple[object, ...]]] = deque()
        self._timeouts: tuple[Timer, ...] = ()

    @property
    def is_accepted(self) -> bool:
        return self.qnetd.clients.get(self.node.name) is self

    def send(self, function: Callable[..., None], *arguments: object) -> None:
        self._messages.append((function, arguments))
        self.qnetd.timers.call_later(self.node.witness_latency_s, self._deliver)

    def send_last(self, function: Callable[..., None], *arguments: object) -> None:
        """Send what a node may not outlive. A packet that has left the node arrives all the same."""
        if self._has_route():
            self.qnetd.timers.call_later(self.node.witness_latency_s, function, *arguments)
        else:
            self.send(function, *arguments)

    def follow_network(self) -> None:
        """Start both ends' timeouts when the connection falls silent, and retransmit when the silence ends."""
        if self._is_passable():
            for timer in self._timeouts:
                cancel(timer)
            for _ in self._messages if self._timeouts else ():
                self.qnetd.timers.call_later(self.node.witness_latency_s, self._deliver)
            self._timeouts = ()
        elif not self._timeouts:
            setup = self.world.setup
            silent_s = (self.world.clock.now - self._first_echo) % setup.heartbeat_s
            self._timeouts = (
                self.qnetd.timers.call_later(setup.dead_peer_s - silent_s, self.qnetd.drop, self),
                self.device.timers.call_later(2 * setup.heartbeat_s - silent_s, self.device.disconnect, self),
            )

    def _is_passable(self) -> bool:
        return not self.device.timers.has_ended and self._has_route()

    def _has_route(self) -> bool:
        return self.node.can_reach_witness() and self.network == self.node.witness_network

    def _deliver(self) -> None:
        if self._messages and self._is_passable():
            function, arguments = self._messages.popleft()
            function(*arguments)


class Qdevice:
    """Passes the witness's vote to Corosync, and votes against its node while it has no connection."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon, self.node, self.timers = daemon, daemon.node, daemon.timers
        self.pid = next(self.node.world.serials)
        self.connection: Connection | None = None
        self._retry = self.timers.call_later(0, self._connect)

    def report_ring(self) -> None:
        if connection := self.connection:
            connection.send(connection.qnetd.note_ring, connection, self.daemon.ring, self.node.is_preferred())
        else:
            self.daemon.poll(self.daemon.ring, vote=False)

    def take_ack(self, connection: Connection, ring: Ring) -> None:
        if connection is self.connection:
            self.daemon.poll(ring, vote=True)

    def take_nack(self, connection: Connection, ring: Ring, number: int) -> None:
        if connection is self.connection:
            self.daemon.poll(ring, vote=False)
            connection.send_last(connection.qnetd.note_nack_answer, connection, number)

    def disconnect(self, connection: Connection) -> None:
        if connection is self.connection:
            self.node.log("has lost its connection to the witness")
            self.close()
            self.daemon.poll(self.daemon.ring, vote=False)
            self._retry = self.timers.call_later(RECONNECT_S * self.node.world.random.random(), self._connect)

    def close(self) -> None:
        """Close the socket, and leave the last vote in force."""
        cancel(self._retry)
        if connection := self.connection:
            connection.send_last(connection.qnetd.drop, connection)
        self.connection = None

    def _connect(self) -> None:
        clients = self.node.world.qnetd.clients
        stays_away = self.node.world.clock.now < self.node.stays_away_until
        if self.node.can_reach_witness() and self.node.name not in clients and not stays_away:
            self.connection = clients[self.node.name] = Connection(self)
        else:
            self._retry = self.timers.call_later(RECONNECT_S, self._connect)
        self.report_ring()
