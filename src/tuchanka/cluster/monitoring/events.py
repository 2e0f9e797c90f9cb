"""Decides which events and alarms a node notifies. Pure.

Events follow from what they leave behind (a timeline, an epoch, a new WAL receiver), so an event between two samples,
or while the monitor was stopped, is still found.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from tuchanka.cluster.alarms import COUNTED, Judged

EventName = Literal[
    "promoted", "running-alone", "synchronous", "rejoined", "needs-administrator",
    "alarm", "alarm-cleared", "alive", "test",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Event:
    """The members of a message that depend on what has happened."""

    event: EventName
    severity: Literal["info", "warning", "critical"]
    about: str
    text: str
    alarm: str = ""


@dataclass(frozen=True, slots=True)
class Sample:
    """The state of a local server.

    ``timeline`` is 0 on a standby. ``receiver`` is the process ID of a WAL receiver that streams, or 0.
    ``epoch`` grows whenever a pair under Pacemaker stops running alone.
    """

    started: str
    timeline: int = 0
    receiver: int = 0
    standbys: int = 0
    is_alone: bool = False
    epoch: int = 0

    @property
    def replicates(self) -> bool:
        """Whether the server sends WAL to another node, or receives WAL."""
        return bool(self.receiver or self.standbys)


def find_copy_events(instance: str, node: str, was: Sample, now: Sample) -> Iterator[Event]:
    """Yield what has happened to a copy between two samples."""
    if now.receiver and (now.started, now.receiver) != (was.started, was.receiver):
        yield Event("rejoined", "info", instance, f"{instance} on {node} has rejoined as a streaming standby")
    if not now.timeline:
        return
    is_promoted = now.timeline != was.timeline
    if is_promoted:
        yield Event("promoted", "warning", instance, f"{instance} was promoted on {node} (timeline {now.timeline})")
    has_run_alone = not is_promoted and now.epoch > was.epoch
    if not was.is_alone and (now.is_alone or has_run_alone):
        text = f"{instance} is running alone on {node}: new commits are on one node only"
        yield Event("running-alone", "warning", instance, text)
    if not now.is_alone and (was.is_alone or has_run_alone):
        yield Event("synchronous", "info", instance, f"{instance} on {node} has a synchronous standby again")


def describe_day(node: str, alarms: Sequence[Judged]) -> Event:
    """Return a node's daily sign of life."""
    names = ", ".join(dict.fromkeys(judged.alarm.name for judged in alarms if judged.on))
    return Event("alive", "info", node, f"{node} is alive; alarms: {names or 'none'}")


@dataclass(frozen=True, slots=True)
class AlarmState:
    """``since`` has the time at which each condition was first seen; ``raised`` are the alarms that were sent."""

    since: Mapping[str, float] = field(default_factory=dict)
    raised: frozenset[str] = frozenset()


def advance_alarms(
    state: AlarmState, alarms: Sequence[Judged], problems: Sequence[str], now: float, *, sends: bool, complete: bool
) -> tuple[AlarmState, list[Event]]:
    """Return the next state, and the alarms to raise and clear.

    Only the node that ``sends`` raises alarms, but each node clears its own. An alarm is not cleared while another
    alarm supersedes it, or while its metric is missing from a view that is not ``complete``.
    """
    known = {f"{judged.alarm.name} {judged.about}": judged for judged in alarms}
    since = {key: state.since.get(key, now) for key, judged in known.items() if judged.on}
    active = {known[key].alarm.name for key in since}

    def has_ended(key: str) -> bool:
        if key not in known:
            return complete and "Unread" not in active
        if known[key].alarm.figure in COUNTED.values() and not complete:  # the finding may be on the silent node
            return False
        return key not in since and active.isdisjoint(known[key].alarm.unless)

    due = [key for key in since if sends and key not in state.raised and now - since[key] >= known[key].alarm.seconds]
    ended = sorted(filter(has_ended, state.raised))
    events = [_describe_alarm(known[key], problems) for key in due]
    for name, _, about in (key.partition(" ") for key in ended):
        events.append(Event("alarm-cleared", "info", about, f"the alarm {name} of {about} has ended", name))
    return AlarmState(since, state.raised.union(due).difference(ended)), events


def _describe_alarm(judged: Judged, problems: Sequence[str]) -> Event:
    alarm = judged.alarm
    text = "; ".join(filter(judged.is_explained_by, problems)) or f"{judged.about} {alarm.says}; {alarm.todo}"
    return Event("alarm", alarm.severity, judged.about, text, alarm.name)
