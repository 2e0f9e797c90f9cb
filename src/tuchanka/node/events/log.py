"""The events of a node, and the two files that keep them.

A program records an event by ending a line of its own log with ``[event: KIND]``. So no program waits for this log's
disk: the recorder is its only writer. A machine and ``FIELD=VALUE`` for further fields may follow the kind.
"""

import json
import os
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import lru_cache
from itertools import chain
from pathlib import Path
from typing import Literal, NamedTuple

DIRECTORY, SETTINGS = "/var/lib/tuchanka-events", "/etc/tuchanka/events.json"
LOG = f"{DIRECTORY}/events.jsonl"
FILE_BYTES = 1 << 20
"""A file of this size replaces the older file, whose name ends with ``.1``."""
LATEST_EVENTS = 160

Role = Literal["fault", "symptom", "action", "note"]
"""A fault is never part of planned work, but a symptom may be. An action is what the cluster did about either."""

KINDS: Mapping[str, tuple[Role, str]] = {
    "crash": ("fault", "A process of PostgreSQL has crashed or was killed, which ends all sessions."),
    "hang": ("fault", "PostgreSQL or its machine has stopped responding."),
    "disk-full": ("fault", "The disk of the data or of the WAL is full."),
    "storage-failed": ("fault", "A write has failed for another reason, or has not returned."),
    "copy-damaged": ("fault", "A copy has lost WAL, or has failed the check of its pages after a rewind."),
    "out-of-memory": ("fault", "The kernel has killed a process of PostgreSQL for lack of memory."),
    "out-of-processes": ("fault", "The node cannot start a process."),
    "node-lost": ("fault", "The cluster has lost contact with a node."),
    "node-down": ("fault", "The machine has stopped without a shutdown; it records that when it boots."),
    "quorum-lost": ("fault", "The node has lost contact with the majority of its cluster."),
    "daemon-failed": ("fault", "A daemon of the cluster has crashed or hung."),
    "resource-failed": ("fault", "The cluster could not start, stop, promote or monitor a server."),
    "vip-lost": ("fault", "A VIP has vanished from its node, or a standby cannot connect to it."),
    "link-flapping": ("fault", "A network link has dropped three times within ten minutes."),
    "clients-cut-off": ("fault", "A primary's node has lost the client network, which another node still has."),
    "running-alone": ("symptom", "A pair's primary acknowledges commits without its standby."),
    "node-silent": ("symptom", "Another node does not answer on the network."),
    "fenced": ("action", "The cluster has fenced a node."),
    "withdrawn": ("action", "A node without quorum has stopped its servers."),
    "restarted": ("action", "The cluster has restarted PostgreSQL on the same node."),
    "promoted": ("action", "A standby has become the primary."),
    "sessions-ended": ("action", "Queries, WAL clients or a proxy's sessions were ended."),
    "restore": ("action", "A copy's WAL is saved, or the copy is rewound, deleted or replaced."),
    "discarded": ("action", "A replication slot, unarchived WAL or expired backups were discarded."),
    "synchronous": ("action", "A pair's commits wait for its standby again."),
    "rejoined": ("action", "A standby streams again."),
    "token-lost": ("note", "A node has stopped answering Corosync; the time is the start of that silence."),
    "waiting": ("note", "The automatic rejoin waits for a node or for an administrator."),
    "stopped": ("note", "PostgreSQL was told to shut down, which ends all sessions."),
    "created": ("note", "A new instance is ready for its first start by the cluster."),
    "writable": ("note", "PostgreSQL accepts writes."),
    "serving": ("note", "The primary answers, has its VIP and its link, and has the standbys that commits need."),
    "interrupted": ("note", "The primary has ended, or lacks its VIP or its link."),
    "replay-paused": ("note", "A standby has paused its replay of WAL."),
    "replay-resumed": ("note", "A standby replays WAL again."),
    "vip-reached": ("note", "A standby has stopped reporting the VIP as lost."),
    "link-down": ("note", "The network interface with the node's address has lost its link."),
    "network": ("note", "One of the node's two links has failed or returned, or traffic has changed its network."),
    "start-failed": ("note", "PostgreSQL has given up its start or its recovery; the text quotes the reason."),
    "write-failed": ("note", "A statement could not extend a table or an index."),
    "step": ("note", "A line that marks a step of a failover. Only `tuchanka explain` shows it."),
    "cluster-stopped": ("note", "The cluster software was told to stop on this node."),
    "cluster-started": ("note", "The cluster software has started on this node."),
    "finding": ("note", "The problems of a machine that is no node have changed."),
    "reset-announced": ("note", "sbd is about to reset the machine. If a boot follows, this is a `daemon-failed`."),
    "booted": ("note", "The machine has booted."),
    "command": ("note", "A tuchanka command has begun to change the cluster."),
    "data-chosen": ("note", "A command is about to promote a copy that may lack acknowledged commits."),
    "change": ("note", "A recorded change has begun, has failed or has ended."),
    "command-ended": ("note", "A tuchanka command has ended."),
}
MODES = frozenset({"running-alone", "synchronous"})


class NodeEvent(NamedTuple):
    """What ``node`` has recorded about ``machine``, and about an ``instance`` unless that is empty.

    ``time`` is in seconds since 1970. ``number`` grows with each event of a node, even if its clock is set back.
    """

    time: float
    node: str
    kind: str
    machine: str
    instance: str
    text: str
    number: int = 0
    program: str = ""
    since: float = 0.0
    """When the previous state was last seen; the change has happened between then and ``time``."""
    waited_s: float = 0.0
    """For how long the program has waited for an answer before it has recorded the event."""
    last_commit: float = 0.0
    """The time of the last transaction that a primary has replayed before it opened."""
    timeline: int = 0
    commits: int = 0
    """The number of commits that a restore discards."""
    command: str = ""
    needs_person: bool = False
    cancelled: int = 0
    """The number of the discarded commits that have succeeded because their waits were cancelled."""

    @property
    def role(self) -> Role:
        """The category of the event's kind: fault, symptom, action or note; an unknown kind is a note."""
        return KINDS[self.kind][0] if self.kind in KINDS else "note"


def list_facts(event: NodeEvent) -> dict[str, object]:
    """Return the optional fields that an event has."""
    defaults = NodeEvent._field_defaults
    return {name: value for name in defaults if (value := getattr(event, name)) != defaults[name]}


def format_mark(event: NodeEvent) -> str:
    """Return the journal line ``TEXT [event: KIND MACHINE FIELD=VALUE…]``, from which the event gets recorded."""
    facts = {"time": event.time, "instance": event.instance, **list_facts(event)}
    words = " ".join(f"{name}={value}" for name, value in facts.items() if value)
    return f"{event.text} [event: {event.kind} {event.machine} {words}]"


def format_line(event: NodeEvent) -> str:
    """Return an event as a line of the log."""
    required = NodeEvent._fields[: NodeEvent._fields.index("number") + 1]
    return json.dumps({name: getattr(event, name) for name in required} | list_facts(event)) + "\n"


def parse_events(text: str) -> list[NodeEvent]:
    """Return the events in a log's text, without a line that a power loss has cut short."""
    events = []
    for line in text.split("\n"):
        with suppress(ValueError, TypeError):
            members = json.loads(line)
            events.append(NodeEvent(**{name: members[name] for name in NodeEvent._fields if name in members}))
    return events


def read_recent(path: str, most_bytes: int) -> Iterator[NodeEvent]:
    """Yield the events in the last bytes of a log; line by line, because a daemon keeps the memory of its peak."""
    with ExitStack() as stack:
        files = []
        for name in (path, f"{path}.1"):
            with suppress(FileNotFoundError):
                files.append(file := stack.enter_context(Path(name).open("rb")))
                size = file.seek(0, os.SEEK_END)
                most_bytes -= size - file.seek(max(size - most_bytes, 0))
        for line in chain(*reversed(files)):
            yield from parse_events(line.decode(errors="replace").rstrip())


def read_latest(path: str) -> Sequence[NodeEvent]:
    """Return the log's latest events without failover steps, after each instance's last earlier role event.

    An unchanged log is read only once.
    """
    try:
        status = Path(path).stat()
    except FileNotFoundError:
        return _read_version(path, ())
    return _read_version(path, (status.st_mtime_ns, status.st_size))


@lru_cache(maxsize=1)
def _read_version(path: str, _version: tuple[int, ...]) -> Sequence[NodeEvent]:
    """``_version`` is only the cache key: the file's modification time and size."""
    latest: deque[NodeEvent] = deque(maxlen=LATEST_EVENTS)
    earlier = {}
    for event in (event for event in read_recent(path, FILE_BYTES) if event.kind != "step"):
        if len(latest) == LATEST_EVENTS and latest[0].kind in {"serving", "interrupted", "rejoined"}:
            earlier[latest[0].instance] = latest[0]
        latest.append(event)
    return [*earlier.values(), *latest]


def append_events(path: str, events: Sequence[NodeEvent]) -> None:
    """Store events durably, or raise ``OSError``."""
    log = Path(path)
    if log.exists() and log.stat().st_size >= FILE_BYTES:
        log.replace(f"{path}.1")
    with log.open("a+b") as file:
        is_torn = file.tell() > 0 and os.pread(file.fileno(), 1, file.tell() - 1) != b"\n"
        file.write(b"\n" * is_torn + "".join(map(format_line, events)).encode())
        file.flush()
        os.fsync(file.fileno())


def has_running_command(events: Sequence[NodeEvent]) -> bool:
    """Say whether a node's events show a tuchanka command that has begun since the last boot, and not ended."""
    kinds = (event.kind for event in reversed(events) if event.kind in {"command", "command-ended", "booted"})
    return next(kinds, "") == "command"
