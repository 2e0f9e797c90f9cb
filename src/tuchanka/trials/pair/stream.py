"""A socket that can switch to TLS. Unlike asyncio's transports, it leaves the socket itself to its owner."""

import asyncio
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Self

HOST = "127.0.0.1"
CHUNK = 1 << 16


@dataclass(frozen=True, slots=True)
class Tls:
    """A proxy's two sides of TLS. The proxy and the servers have the same certificate, so channel binding works."""

    to_client: ssl.SSLContext
    to_server: ssl.SSLContext

    @classmethod
    def load(cls, certificate: Path, key: Path, authority: Path) -> Self:
        """Return the contexts for a certificate that the CA ``authority`` has issued."""
        to_client, to_server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        to_client.load_cert_chain(certificate, key)
        to_client.num_tickets = 0  # as PostgreSQL
        to_server.load_verify_locations(authority)
        return cls(to_client, to_server)


class Stream:
    """One task may send while another receives. Every failure is an ``OSError``."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        connection.setblocking(False)
        self._tls: ssl.SSLObject | None = None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._sending = asyncio.Lock()

    async def start_tls(self, context: ssl.SSLContext) -> None:
        """Do the handshake, and encrypt everything that follows."""
        is_server = context.protocol == ssl.PROTOCOL_TLS_SERVER
        self._tls = context.wrap_bio(self._incoming, self._outgoing, is_server, None if is_server else HOST)
        await self._complete(self._tls.do_handshake)
        await self._flush()

    async def receive(self, most: int = CHUNK) -> bytes:
        """Return up to ``most`` bytes, decrypted if TLS is on; empty bytes at the end of the stream."""
        await asyncio.sleep(0)  # sock_recv doesn't yield while there is data, and a bulk load would starve the others
        if tls := self._tls:
            return await self._complete(lambda: tls.read(most))
        return await asyncio.get_running_loop().sock_recv(self.socket, most)

    async def receive_exactly(self, size: int) -> bytes:
        """Return exactly ``size`` bytes; raise ``ConnectionResetError`` if the stream ends before."""
        data = b""
        while len(data) < size:
            if not (chunk := await self.receive(size - len(data))):
                raise ConnectionResetError
            data += chunk
        return data

    async def send(self, data: bytes) -> None:
        """Send all bytes."""
        (self._tls or self._outgoing).write(data)
        await self._flush()

    async def _flush(self) -> None:
        if self._outgoing.pending:
            async with self._sending:
                await asyncio.get_running_loop().sock_sendall(self.socket, self._outgoing.read())

    async def _complete[T](self, operation: Callable[[], T]) -> T:
        """Retry a TLS operation, exchanging bytes with the socket whenever it needs input; return its result."""
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                await self._flush()
            if not (chunk := await asyncio.get_running_loop().sock_recv(self.socket, CHUNK)):
                raise ConnectionResetError
            self._incoming.write(chunk)
