"""A Unix socket on this computer that leads to an instance's current primary, as the superuser."""

import asyncio
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tuchanka.base.errors import TuchankaError
from tuchanka.base.runner import ENVIRONMENT, Runner
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.topology.instance import Instance

RELAY = Path(__file__).with_name("relay.pl").read_text(encoding="utf-8")


@asynccontextmanager
async def serve_primary(instance: Instance, find_primary: Callable[[], Awaitable[Runner]]) -> AsyncIterator[str]:
    """Yield a private directory that libpq takes as a host. Each connection goes to the primary of its moment.

    A connection is closed while ``find_primary`` fails, so that the client can try again.
    """
    name, loop = f".s.PGSQL.{instance.port}", asyncio.get_running_loop()
    relay = [*AS_POSTGRES.split(), "perl", "-e", RELAY, f"{instance.paths.sockets}/{name}"]

    async def pass_on(client: socket.socket) -> None:
        with client, suppress(TuchankaError):
            argv = await (await find_primary()).command(relay)
            client.settimeout(None)
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=client.fileno(),
                stdout=client.fileno(),
                stderr=asyncio.subprocess.DEVNULL,
                env=ENVIRONMENT,
            )
            try:
                await process.wait()
            finally:
                with suppress(OSError):  # a shared SSH connection has a copy of the socket
                    client.shutdown(socket.SHUT_RDWR)
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()

    async def accept(listener: socket.socket) -> None:
        async with asyncio.TaskGroup() as connections:
            while True:
                connections.create_task(pass_on((await loop.sock_accept(listener))[0]))

    with (
        tempfile.TemporaryDirectory(prefix="primary-", dir="/tmp") as directory,  # a socket's path has to be short
        socket.create_server(f"{directory}/{name}", family=socket.AF_UNIX) as listener,
    ):
        listener.settimeout(0)
        accepting = asyncio.create_task(accept(listener))
        try:
            yield directory
        finally:
            accepting.cancel()
            with suppress(asyncio.CancelledError):
                await accepting
