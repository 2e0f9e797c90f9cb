"""Accepts HTTPS and plain HTTP on the port of Patroni's REST API; Patroni itself speaks only one of them.

Patroni listens with TLS on 127.0.0.1. A connection that begins with a TLS handshake is passed on unchanged, so it
stays encrypted up to Patroni. Any other is wrapped in TLS. This file runs on the nodes, with the standard library.

Arguments: the node's addresses with commas between them, the port, the authority of Patroni's certificate, and the
HTTP methods that are allowed without TLS; with none, all are.
"""

import asyncio
import errno
import socket
import ssl
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial

PATRONI = "127.0.0.1"
HANDSHAKE = b"\x16"
"""The first byte of a TLS connection (RFC 8446, 5.1)."""
CHUNK_BYTES = 65536
REFUSAL = b"HTTP/1.0 403 Forbidden\r\nContent-Type: text/plain\r\n\r\nThis request needs HTTPS.\n"
SILENT_S, RETRY_S = 30.0, 0.05


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Pass bytes on until either side ends."""
    with suppress(OSError):  # health checks reset their connections
        while chunk := await reader.read(CHUNK_BYTES):
            writer.write(chunk)
            await writer.drain()


async def relay(
    port: int,
    context: ssl.SSLContext,
    methods: Sequence[str],
    from_client: asyncio.StreamReader,
    to_client: asyncio.StreamWriter,
) -> None:
    """Serve one connection, on which Patroni answers one request. If it doesn't, the client sees the connection end.

    Unless ``methods`` is empty, a plain request with another method is refused, so no client gets used to sending
    the API's password unencrypted.
    """
    with closing(to_client), suppress(OSError, TimeoutError):
        async with asyncio.timeout(SILENT_S):
            first = await from_client.read(CHUNK_BYTES)
            while methods and first.isalpha() and len(first) < CHUNK_BYTES:  # the method may arrive in parts
                first += await from_client.read(CHUNK_BYTES) or b" "
        if not first:
            return
        wrapping = None if first.startswith(HANDSHAKE) else context
        if wrapping and methods and first.partition(b" ")[0].decode(errors="replace") not in methods:
            to_client.write(REFUSAL)
            to_client.write_eof()
            async with asyncio.timeout(SILENT_S):  # a close with unread bytes would reset the connection
                while await from_client.read(CHUNK_BYTES):
                    pass
            return
        connecting = asyncio.open_connection(PATRONI, port, ssl=wrapping)
        async with asyncio.timeout(SILENT_S):
            from_patroni, to_patroni = await connecting
        with closing(to_patroni):
            to_patroni.write(first)
            request = asyncio.create_task(copy(from_client, to_patroni))
            answer = asyncio.create_task(copy(from_patroni, to_client))
            await asyncio.wait((request, answer), return_when=asyncio.FIRST_COMPLETED)
            request.cancel()
            if to_patroni.can_write_eof():
                to_patroni.write_eof()
            # A client may close its side and still wait for the answer.
            async with asyncio.timeout(SILENT_S):
                await answer


async def listen(address: str, port: int, context: ssl.SSLContext, methods: Sequence[str]) -> asyncio.Server:
    """Take the port once Patroni listens on 127.0.0.1, and never while Patroni is configured to use it itself."""
    while True:
        try:
            _, probe = await asyncio.open_connection(PATRONI, port, ssl=context)
            probe.close()
            return await asyncio.start_server(partial(relay, port, context, methods), address, port)
        except ConnectionError:
            await asyncio.sleep(RETRY_S)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            await asyncio.sleep(1)


async def serve(address: str, port: int, context: ssl.SSLContext, methods: Sequence[str]) -> None:
    """Serve one address once the node has it; the other address does not wait for that."""
    while not is_local(address):  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(1)
    await (await listen(address, port, context, methods)).serve_forever()


def is_local(address: str) -> bool:
    """Say whether this machine has the IP address, by binding a socket to it."""
    with socket.socket() as probe, suppress(OSError):
        probe.bind((address, 0))
        return True
    return False


async def main(addresses: str, port: str, authority: str, *methods: str) -> None:
    """Relay HTTP and HTTPS on the comma-separated ``addresses`` to Patroni's REST API, until the unit is stopped.

    ``authority`` is the CA file for Patroni's certificate. If ``methods`` are given, only they may be used without
    TLS.
    """
    context = ssl.create_default_context(cafile=authority)
    await asyncio.gather(*(serve(address, int(port), context, methods) for address in addresses.split(",")))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
