"""A loopback port that leads to a server, and that fails as the address of a real primary does."""

import asyncio
import select
import socket
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

from tuchanka.measure.client.connection import wait_for_socket
from tuchanka.trials.pair.link import NO_LINGER, Intercept, Link
from tuchanka.trials.pair.stream import HOST, Tls
from tuchanka.trials.pair.wire import Address, Moment, Traffic

# Linux drops a socket's packets whose TTL is below this option's value, before TCP sees them. Any user may set it.
IP_MINTTL, ABOVE_ANY_TTL = 21, 255
PROBE_S = 0.05
RETRY_S = 0.05
SOCKET_TABLES = (Path("/proc/thread-self/net/tcp"), Path("/proc/thread-self/net/tcp6"))
ESTABLISHED = "01"


class Proxy:
    """Forwards connections in the running event loop. ``links`` are open; new connections go to ``server``."""

    def __init__(self, traffic: Traffic) -> None:
        """Bind a free loopback port that refuses clients until ``forward_to``; ``traffic`` counts their work."""
        self._listener = _bind(0)
        self.port: int = self._listener.getsockname()[1]
        self.traffic = traffic
        self.tls: Tls | None = None
        self.server: Address | None = None
        self.intercept: Intercept | None = None
        self.links: list[Link] = []
        self._accepting: asyncio.Task[None] | None = None
        self._is_silent = False

    def forward_to(self, server: Address) -> None:
        """Lead new connections to a server; open connections stay as they are."""
        self.server = server
        if self._accepting is None:
            if self._is_silent and can_drop_packets():
                self._listener.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 0)
            self._is_silent = False
            self._listener.listen(socket.SOMAXCONN)
            self._accepting = asyncio.create_task(self._accept())

    async def refuse(self) -> None:
        """Refuse new connections. The port stays bound, so that no other program gets it."""
        await self.stop_accepting()
        self._listener.close()
        self._listener = _bind(self.port)

    async def reset(self) -> None:
        """Refuse new connections, and reset the open connections."""
        await self.refuse()
        await _reset([link for link in self.links if link.server])

    def stall(self) -> None:
        """Stop forwarding on open and new connections. The kernel still acknowledges what the clients send."""
        self.server = None
        for link in self.links:
            link.stall()

    async def go_silent(self) -> None:
        """Drop all packets of the stalled connections permanently, and those of new connections for now.

        TCP keepalives and ``tcp_user_timeout`` then work as they do after a power loss; see ``can_drop_packets``.
        """
        await self.stop_accepting()
        self._is_silent = True
        for silent in (self._listener, *(link.client.socket for link in self.links)):
            drop_packets(silent)

    async def close(self) -> None:
        """Reset every connection, and release the port."""
        await self.stop_accepting()
        self._listener.close()
        await _reset(self.links)

    def list_stalled(self) -> dict[Link, int]:
        """Return the stalled connections that their clients keep open, each with its unacknowledged bytes."""
        stalled = [link for link in self.links if link.server is None and not link.is_cancel_request]
        if not stalled or not can_drop_packets():
            return dict.fromkeys(stalled, 0)
        queues = _read_send_queues(self.port)  # not even a client's close arrives
        return {link: queues[link.client_port] for link in stalled if link.client_port in queues}

    async def stop_accepting(self) -> None:
        """Let new connections wait until the next ``forward_to``."""
        if accepting := self._accepting:
            self._accepting = None
            accepting.cancel()
            await asyncio.wait([accepting])

    async def _accept(self) -> None:
        """Accept client connections until cancelled, and forward each to the current server."""
        while True:
            await wait_for_socket(self._listener.fileno())  # a cancelled sock_accept may lose an accepted socket
            try:
                client, (_, port) = self._listener.accept()
                self._add(Link(client, port, self.server, self.traffic, self.tls, intercept=self._check_request))
            except OSError:  # the client has given up, or this process has no descriptor left until another closes
                await asyncio.sleep(RETRY_S)

    async def _check_request(self, link: Link, moment: Moment) -> None:
        """Pass a client's request to the ``intercept`` hook, if any, if its link leads to the current server."""
        if self.intercept and link.server and link.server is self.server:
            await self.intercept(link, moment)

    def _add(self, link: Link) -> None:
        self.links.append(link)
        link.task.add_done_callback(lambda _: self.links.remove(link))


def drop_packets(silent: socket.socket) -> None:
    """Drop all packets that arrive for a socket, if this kernel can."""
    if can_drop_packets():
        silent.setsockopt(socket.IPPROTO_IP, IP_MINTTL, ABOVE_ANY_TTL)


def find_free_port() -> int:
    """Return a loopback port that is not in use."""
    with _bind(0) as unused:
        return int(unused.getsockname()[1])


@cache
def can_drop_packets() -> bool:
    """Whether this kernel can drop a socket's packets. Otherwise it answers the keepalives of silent connections."""
    if not sys.platform.startswith("linux"):
        return False
    with _bind(0) as listener:
        listener.listen()
        with socket.create_connection(listener.getsockname(), timeout=5) as client:
            listener.settimeout(5)
            server, _ = listener.accept()
            try:
                server.setsockopt(socket.IPPROTO_IP, IP_MINTTL, ABOVE_ANY_TTL)
                client.send(b"?")
                arrival = select.poll()
                arrival.register(server, select.POLLIN)
                return not arrival.poll(PROBE_S * 1000)  # some sandboxes accept the option, and ignore it
            except OSError:
                return False
            finally:
                server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
                server.close()


def _bind(port: int) -> socket.socket:
    listener = socket.socket()
    listener.setblocking(False)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((HOST, port))
    return listener


async def _reset(links: list[Link]) -> None:
    for link in links:
        link.reset()
    if links:
        await asyncio.wait([link.task for link in links])


def _read_send_queues(port: int) -> dict[int, int]:
    """Return the unacknowledged bytes of each established connection to a port, by the client's port."""
    queues = {}
    for table in SOCKET_TABLES:
        with suppress(FileNotFoundError):  # the kernel has no IPv6, whose sockets Java uses for IPv4, too
            for line in table.read_text(encoding="ascii").splitlines():
                _, local, remote, state, sizes, _ = line.split(maxsplit=5)
                if state == ESTABLISHED and remote.endswith(f":{port:04X}"):
                    queues[int(local[-4:], 16)] = int(sizes.partition(":")[0], 16)
    return queues
