"""The running HAProxy, as the program of a proxy's machine sees it. Source: HAProxy's Management Guide."""

import csv
import os
import signal
import socket
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

ANSWER_S = 2.0
UNCHECKED = "no check"
"""The status of a server that is up, and whose checks are disabled."""


@dataclass(frozen=True, slots=True)
class Server:
    """A node in HAProxy's table. A new worker process counts every node as up until the node fails a check."""

    name: str
    is_up: bool
    is_checked: bool = True
    is_refusing: bool = False
    was_dropped: bool = False


@dataclass(frozen=True, slots=True)
class Worker:
    """The process of HAProxy that accepts connections."""

    pid: int
    servers: tuple[Server, ...]

    @property
    def primaries(self) -> list[str]:
        """The nodes that HAProxy uses, but none while it is dropping a node."""
        used = [server for server in self.servers if server.is_up]
        return [] if any(server.is_refusing for server in used) else [server.name for server in used]

    @property
    def has_first_primary(self) -> bool:
        """Whether a node has been up ever since this process started."""
        return any(server.is_up and not server.was_dropped for server in self.servers)


def tell_haproxy(path: str, command: str) -> str:
    """Return the answer on HAProxy's socket; it is empty if HAProxy does not answer."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(ANSWER_S)
        connection.connect(path)
        connection.sendall(f"{command}\n".encode())
        with connection.makefile() as answer:
            return answer.read()
    return ""


def find_worker(path: str) -> Worker | None:
    """Return the state of HAProxy, or ``None`` if its answer is missing or incomplete."""
    table, _, info = tell_haproxy(path, "show stat -1 4 -1; show info").partition("\n\n")
    if not info.endswith("\n\n"):
        return None
    servers = (
        Server(
            row["svname"],
            is_up=row["status"].startswith(("UP", UNCHECKED)),
            is_checked=bool(row["check_status"]),
            is_refusing=row["check_code"] == "503",
            was_dropped=row["chkdown"] not in {"", "0"},
        )
        for row in csv.DictReader(table.splitlines())
    )
    return Worker(int(info.partition("\nPid: ")[2].split()[0]), tuple(servers))


def end_older_workers(pid: int) -> list[int]:
    """End the workers that the same master process started before this worker, and return their PIDs."""
    parents, starts = {}, {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            name, _, fields = (process / "stat").read_bytes().rpartition(b")")
            if name.endswith(b" (haproxy"):
                parents[int(process.name)] = int(fields.split()[1])
                starts[int(process.name)] = int(fields.split()[19])
    master = parents.get(pid)
    if master not in parents:
        return []
    older = [other for other, parent in parents.items() if parent == master and starts[other] < starts[pid]]
    for other in older:
        with suppress(ProcessLookupError):
            os.kill(other, signal.SIGTERM)
    return older
