"""How fast a backlog of WAL reaches an archive, by the real pgBackRest; as root, from the project's root.

    .venv/bin/python -m tests.cluster.archive.push_speed

It needs no lab. The WAL is pgbench's. The repository host is this machine, behind a proxy that adds latency.
"""

import asyncio
import contextlib
import ctypes
import os
import resource
import subprocess
import sys
import threading
import time

from tests.cluster.archive.plain import STANZA, Archived, archived
from tuchanka.node.archive import paths

SEGMENT_MB, SCALE = 16.8, 25
PR_SET_CHILD_SUBREAPER = 36
PARALLEL = "asynchronous = true\nprocesses = 4"
CASES = [(keys, round_trip_ms) for round_trip_ms in (None, 0, 20) for keys in ("", PARALLEL)]
"""The archive's keys, and the round trip time to the repository host; ``None`` for a directory."""


def delay_repository(node: Archived, round_trip_ms: int) -> None:
    """Send the node's connections to its repository host through a proxy that delays each direction."""
    loop = asyncio.new_event_loop()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                loop.call_later(round_trip_ms / 2000, writer.write, data)
        loop.call_later(round_trip_ms / 2000, writer.close)

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_host, to_host = await asyncio.open_connection("127.0.0.1", node.host_port)
        await asyncio.gather(forward(reader, to_host), forward(from_host, writer))

    port = loop.run_until_complete(asyncio.start_server(connect, "127.0.0.1", 0)).sockets[0].getsockname()[1]
    threading.Thread(target=loop.run_forever, daemon=True).start()
    conf = node.local(node.name, paths.CONF)
    conf.write_text(conf.read_text().replace(f"host-port={node.host_port}", f"host-port={port}"))


def children_cpu_s() -> float:
    """Return the processor time of all children that have ended, detached processes included."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def measure(node: Archived) -> str:
    """Write a backlog, push it as PostgreSQL's archiver would, and describe the speed."""
    server = node.server
    node.sql("alter system set archive_command = ''", "select pg_reload_conf()")
    pgbench = [server.programs / "pgbench", "-iq", f"-s{SCALE}", f"-h{node.folder}", f"-p{server.port}", "postgres"]
    subprocess.run(pgbench, check=True, capture_output=True, cwd="/", **server.account)
    names, cpu_s, began = sorted(node.with_status("ready")), children_cpu_s(), time.monotonic()
    for name in names:
        push = [node.local(node.name, paths.PUSH), STANZA, f"pg_wal/{name}"]
        subprocess.run(push, check=True, cwd=server.data, env=node.environment, **server.account)
        ready = server.data / f"pg_wal/archive_status/{name}.ready"
        ready.rename(ready.with_suffix(".done"))
    seconds, megabytes = time.monotonic() - began, len(names) * SEGMENT_MB
    time.sleep(1)  # the asynchronous process ends
    per_cpu = megabytes / (children_cpu_s() - cpu_s)
    return (
        f"{megabytes:.0f} MB at {megabytes / seconds:.0f} MB/s; {per_cpu:.0f} MB for a processor second of the node"
    )


def main() -> None:
    """Measure each case."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
    for keys, round_trip_ms in CASES:
        with archived(keys, on_host=round_trip_ms is not None, segment_mib=16) as node:
            if round_trip_ms:
                delay_repository(node, round_trip_ms)
            place = "directory" if round_trip_ms is None else f"host, {round_trip_ms} ms"
            sys.stdout.write(f"{place}, {'4 processes' if keys else 'synchronous'}: {measure(node)}\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
