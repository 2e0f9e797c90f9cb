"""A slow line: ``line.py ADDRESS PORT TO_ADDRESS TO_PORT SECONDS`` adds so long a round trip, until it is killed.

It prints the port that it listens on. As a process of its own it leaves no socket in that of the tests.
"""

import asyncio
import contextlib
import sys


async def main(address: str, port: str, to_address: str, to_port: str, seconds: str) -> None:
    loop, one_way_s = asyncio.get_running_loop(), float(seconds) / 2

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):  # an end like any other
            while data := await reader.read(65536):
                loop.call_later(one_way_s, writer.write, data)
        await asyncio.sleep(one_way_s)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(2 * one_way_s)  # TCP's own handshake
        try:
            from_there, to_there = await asyncio.open_connection(to_address, to_port)
        except OSError:
            writer.close()
        else:
            await asyncio.gather(pump(reader, to_there), pump(from_there, writer))

    server = await asyncio.start_server(serve, address, port)
    sys.stdout.write(f"{server.sockets[0].getsockname()[1]}\n")
    sys.stdout.flush()
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
