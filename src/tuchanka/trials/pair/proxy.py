"""A loopback port that leads to a server's Unix socket, and that fails as the address of a real primary does."""

import asyncio
import select
import socket
import struct
import sys
from collections import Counter
from contextlib import suppress
from functools import cache
from pathlib import Path

HOST = "127.0.0.1"
CHUNK = 1 << 16
# Linux drops a socket's packets whose TTL is below this option's value, before TCP sees them. Any user may set it.
IP_MINTTL, ABOVE_ANY_TTL = 21, 255
PROBE_S = 0.05
RETRY_S = 0.05
NO_LINGER = struct.pack("ii", 1, 0)


class Proxy:
    """Forwards connections byte by byte, in the running event loop.

    ``accepted`` counts the connections, and ``replied`` the bytes that each server has sent.
    """

    def __init__(self) -> None:
        self._listener = _bind(0)
        self.port: int = self._listener.getsockname()[1]
        self.accepted = 0
        self.replied: Counter[Path] = Counter()
        self._server: Path | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._links: dict[socket.socket, asyncio.Task[None]] = {}
        self._stalled: list[socket.socket] = []
        self._is_silent = False

    def forward_to(self, server: Path) -> None:
        """Lead new connections to a server; open connections stay as they are."""
        self._server = server
        if self._accepting is None:
            if self._is_silent and can_drop_packets():
                self._listener.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 0)
            self._is_silent = False
            self._listener.listen(socket.SOMAXCONN)
            self._accepting = asyncio.create_task(self._accept())

    async def refuse(self) -> None:
        """Refuse new connections. The port stays bound, so that no other program gets it."""
        await self._stop_accepting()
        self._listener.close()
        self._listener = _bind(self.port)

    async def reset(self) -> None:
        """Refuse new connections, and reset the open connections."""
        await self.refuse()
        for client in await self._unlink():
            _reset(client)

    async def stall(self) -> None:
        """Stop forwarding on open and new connections. The kernel still acknowledges what the clients send."""
        self._server = None
        self._stalled += await self._unlink()

    async def go_silent(self) -> None:
        """Drop all packets of the stalled connections permanently, and those of new connections for now.

        TCP keepalives and ``tcp_user_timeout`` then work as they do after a power loss; see ``can_drop_packets``.
        """
        await self._stop_accepting()
        self._is_silent = True
        for silent in (self._listener, *self._stalled) if can_drop_packets() else ():
            silent.setsockopt(socket.IPPROTO_IP, IP_MINTTL, ABOVE_ANY_TTL)

    async def close(self) -> None:
        """Reset every connection, and release the port."""
        await self._stop_accepting()
        self._listener.close()
        for client in (*await self._unlink(), *self._stalled):
            _reset(client)

    async def _stop_accepting(self) -> None:
        if accepting := self._accepting:
            self._accepting = None
            accepting.cancel()
            await asyncio.wait([accepting])

    async def _unlink(self) -> list[socket.socket]:
        """Close the connections to the servers, and return their clients' sockets, which are still open."""
        links, self._links = self._links, {}
        for link in links.values():
            link.cancel()
        if links:
            await asyncio.wait(links.values())
        return [*links]

    async def _accept(self) -> None:
        while True:
            await _wait_readable(self._listener)
            try:
                client, _ = self._listener.accept()
            except OSError:  # the client has given up, or this process has no descriptor left until another closes
                await asyncio.sleep(RETRY_S)
                continue
            self.accepted += 1
            if self._server is None:
                self._stalled.append(client)
            else:
                self._links[client] = asyncio.create_task(self._link(client, self._server))

    async def _link(self, client: socket.socket, server: Path) -> None:
        """Forward in both directions until one side closes."""
        with suppress(OSError), socket.socket(socket.AF_UNIX) as backend:  # the client learns of it by the close
            client.setblocking(False)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            backend.setblocking(False)
            await asyncio.get_running_loop().sock_connect(backend, str(server))
            requests = asyncio.create_task(self._send_requests(client, backend))
            try:
                while reply := await _receive(backend):
                    self.replied[server] += len(reply)
                    await asyncio.get_running_loop().sock_sendall(client, reply)
            finally:
                requests.cancel()
                await asyncio.wait([requests])
        if self._links.pop(client, None):
            client.close()

    async def _send_requests(self, client: socket.socket, backend: socket.socket) -> None:
        with suppress(OSError):  # a reset ends the requests as a close does
            while request := await _receive(client):
                await asyncio.get_running_loop().sock_sendall(backend, request)
        with suppress(OSError):  # the server has closed first
            backend.shutdown(socket.SHUT_WR)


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
                _reset(server)


def _bind(port: int) -> socket.socket:
    listener = socket.socket()
    listener.setblocking(False)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((HOST, port))
    return listener


def _reset(client: socket.socket) -> None:
    with suppress(OSError):  # macOS refuses options once the peer has closed
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
    client.close()


async def _receive(source: socket.socket) -> bytes:
    await asyncio.sleep(0)  # sock_recv doesn't yield while there is data, and a bulk load would starve the others
    return await asyncio.get_running_loop().sock_recv(source, CHUNK)


async def _wait_readable(listener: socket.socket) -> None:
    """Wait for a connection without accepting it: a cancelled ``sock_accept`` may lose an accepted socket."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listener, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(listener)
