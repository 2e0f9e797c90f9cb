"""The running HAProxy, as the program of a proxy's machine sees it. Source: HAProxy's Management Guide."""

import csv
import os
import re
import signal
import socket
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from tuchanka.node.proxy.names import ProxyNames

ANSWER_S = 2.0
NO_NODE = "-"
SESSIONS = "to:"
"""The prefix of the backend that has a node's sessions."""
POOLER, READERS = "for:pgbouncer", "for:readers"
"""The backends of PgBouncer's connections and of the read port, in which weights choose the servers."""


class Answer(StrEnum):
    """The result of a node's last role check; haproxy.cfg uses the values as the codes of failed checks."""

    PRIMARY = "200"
    STANDBY = "901"
    INQUORATE = "902"
    REJECTING = "903"
    UNKNOWN = ""


@dataclass(frozen=True, slots=True)
class Worker:
    """The process of HAProxy that accepts connections, the node to which it sends them, and the nodes in use.

    ``weighted`` has the backend and the name of each server with a weight. ``relayed`` counts PgBouncer's sessions.
    """

    pid: int
    answers: dict[str, Answer]
    route: str = NO_NODE
    in_use: tuple[str, ...] = ()
    weighted: tuple[tuple[str, str], ...] = ()
    relayed: int = 0

    @property
    def primaries(self) -> list[str]:
        """The nodes that have passed their last check."""
        return [node for node, answer in self.answers.items() if answer is Answer.PRIMARY]

    @property
    def is_settled(self) -> bool:
        """Whether connections go to the only node that passes the check."""
        return self.primaries == [self.route]


def tell_haproxy(path: str, command: str) -> str:
    """Return the answer on HAProxy's socket; it is empty if HAProxy does not answer."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(ANSWER_S)
        connection.connect(path)
        connection.sendall(f"{command}\n".encode())
        with connection.makefile() as answer:
            return answer.read()
    return ""


def find_worker(names: ProxyNames) -> Worker | None:
    """Return the state of HAProxy, or ``None`` if its answer is missing or incomplete."""
    said = tell_haproxy(names.status_socket, f"show stat -1 4 -1; show map {names.route}; show info")
    table, _, rest = said.partition("\n\n")
    if not (pid := re.search(r"\nPid: (\d+)\n", rest)):
        return None
    rows, route = [*csv.DictReader(table.splitlines())], re.match(rf"\S+ primary {SESSIONS}(\S+)", rest)
    answers = {row["svname"]: _read_answer(row) for row in rows if row["# pxname"] == names.instance}
    servers = [row for row in rows if row["svname"] != NO_NODE]
    in_use = (
        row["svname"] for row in servers if row["# pxname"].startswith((SESSIONS, POOLER)) and row["scur"] != "0"
    )
    weighted = tuple((row["# pxname"], row["svname"]) for row in servers if row["weight"] != "0")
    relayed = sum(int(row["scur"]) for row in servers if row["# pxname"] == POOLER)
    return Worker(int(pid[1]), answers, route[1] if route else NO_NODE, tuple(in_use), weighted, relayed)


def set_weights(names: ProxyNames, worker: Worker, backend: str, chosen: Collection[str]) -> None:
    """Send the new connections of a backend only to the ``chosen`` servers; existing sessions continue."""
    before = {server for name, server in worker.weighted if name == backend}
    commands = [f"set weight {backend}/{server} 1" for server in chosen if server not in before]
    commands += [f"set weight {backend}/{server} 0" for server in sorted(before) if server not in chosen]
    if commands:
        tell_haproxy(names.status_socket, "; ".join(commands))


def _read_answer(row: dict[str, str]) -> Answer:
    if row["check_status"].endswith("L7OK"):
        return Answer.PRIMARY
    failures = (Answer.STANDBY, Answer.INQUORATE, Answer.REJECTING)
    return next((answer for answer in failures if answer == row["check_code"]), Answer.UNKNOWN)


def read_route(names: ProxyNames) -> str:
    """Return the node in the file that HAProxy reads when it starts or reloads."""
    return Path(names.route).read_text(encoding="utf-8").partition(SESSIONS)[2].strip()


def write_route(names: ProxyNames, node: str) -> None:
    """Replace that file."""
    new = Path(f"{names.route}.{os.getpid()}")
    new.write_text(f"primary {SESSIONS}{node}\n", encoding="utf-8")
    new.replace(names.route)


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
