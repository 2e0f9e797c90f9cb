"""What the monitors tell each other every few seconds. It starts no process, so a busy node still answers."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any, Literal, TypeVar

from tuchanka.node.events.log import NodeEvent

Message = dict[str, str]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class CopyNews:
    """A server by its own word; its role is ``unknown`` while it runs and does not answer.

    ``streams`` and ``reaches_vip`` concern a standby, and the other fields a primary. ``stalls`` are the kinds
    that ``postgres.stalls`` has found.
    """

    role: Literal["primary", "standby", "down", "unknown"]
    streams: bool = False
    reaches_vip: bool = True
    standbys: Sequence[str] = ()
    is_synchronous: bool = False
    is_blocked: bool = False
    has_vip: bool = True
    has_clients: bool = True
    stalls: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Incident:
    """The last ``message`` about one subject. Of two nodes' records, that with the later ``sent_at`` holds.

    ``marks`` name all that the messages have told, and ``peak`` is their highest severity. Times are since 1970.
    """

    message: Message
    began_at: float
    sent_at: float
    peak: str
    marks: Sequence[str] = ()

    @property
    def is_open(self) -> bool:
        """Whether a closing message is still to come."""
        return self.message["state"] != "closed"


@dataclass(frozen=True, slots=True)
class News:
    """One node's copies, latest events and report of its rejoin, and its record of the cluster's incidents.

    ``settled`` has the number of each node's last event that needs no further message. ``undelivered`` are the
    receivers and IDs of messages that this node could not deliver. Only a node that ``is_ready`` sends incidents.
    """

    copies: Mapping[str, CopyNews] = field(default_factory=dict)
    events: Sequence[NodeEvent] = ()
    rejoin: str = ""
    incidents: Mapping[str, Incident] = field(default_factory=dict)
    settled: Mapping[str, int] = field(default_factory=dict)
    undelivered: Sequence[Sequence[str]] = ()
    is_ready: bool = True
    changes: str = ""
    """What ``open_changes.SHOW`` would print."""


def write_news(news: News) -> str:
    """Return the news as JSON."""
    return json.dumps(asdict(replace(news, events=())) | {"events": news.events})  # asdict would copy each field


def read_news(text: str) -> News:
    """Read a peer's news, without the members of a later release."""
    members = json.loads(text)
    members["copies"] = {name: build(CopyNews, copy) for name, copy in members["copies"].items()}
    members["incidents"] = {key: build(Incident, incident) for key, incident in members["incidents"].items()}
    members["events"] = [NodeEvent(*event[: len(NodeEvent._fields)]) for event in members["events"]]
    return build(News, members)


def build(kind: type[T], members: Mapping[str, Any]) -> T:
    """Return a dataclass with those members that it has."""
    names = {known.name for known in fields(kind)}  # type: ignore[arg-type]
    return kind(**{name: value for name, value in members.items() if name in names})
