"""Decides which events and alarms a node notifies. Pure.

Events follow from what they leave behind (a timeline, an epoch, a new WAL receiver), so an event between two samples,
or while the monitor was stopped, is still found.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from tuchanka.cluster.alarms import COUNTED, Judged
from tuchanka.topology.monitoring import EventName, Severity

OF_NO_SERVICE = frozenset({"Unread", "NoQuorum", "NoPrimary", "PairWaiting"})
"""A probe that is late on a busy node raises these alarms, which a primary that answers disproves."""
UNREAD_S = 900


@dataclass(frozen=True, slots=True)
class Event:
    """The members of a message that depend on what has happened."""

    event: EventName
    severity: Severity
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
    """When each condition was first seen; the alarms that were ``raised``, and which of them as ``mild`` warnings."""

    since: Mapping[tuple[str, Literal["critical", "warning"]], float] = field(default_factory=dict)
    raised: frozenset[str] = frozenset()
    mild: frozenset[str] = frozenset()


def temper_alarm(judged: Judged, *, has_writes: bool, is_planned: bool) -> Judged:
    """Return the alarm as it is sent: neither a slow probe nor planned work is critical."""
    alarm = judged.alarm
    is_disproved = has_writes and alarm.name in OF_NO_SERVICE
    if is_disproved or (is_planned and alarm.name in {*OF_NO_SERVICE, "VipAway", "CommitsBlocked", "FencingOff"}):
        return replace(judged, alarm=replace(alarm, severity="warning", seconds=UNREAD_S))
    return judged


def list_ended(keys: Iterable[str], alarms: Sequence[Judged], *, complete: bool) -> list[str]:
    """Return those alarms that are known to be over.

    That is unknown while another alarm supersedes one, or while a view that is not ``complete`` lacks its metric.
    """
    known = {judged.key: judged for judged in alarms}
    active = {judged.alarm.name for judged in alarms if judged.on}

    def has_ended(key: str) -> bool:
        if key not in known:
            return complete and "Unread" not in active
        if known[key].alarm.name in COUNTED and (not complete or "ChecksLate" in active):  # the finding may be unseen
            return False
        return not known[key].on and active.isdisjoint(known[key].alarm.unless)

    return sorted(filter(has_ended, keys))


def advance_alarms(
    state: AlarmState, alarms: Sequence[Judged], now: float, *, sends: bool, complete: bool
) -> tuple[AlarmState, list[Event]]:
    """Return the next state, and the alarms to raise and clear.

    Only the node that ``sends`` raises alarms, but each node clears its own. The delay of an alarm begins again
    when its severity changes, and a tempered alarm is raised again when it has become critical.
    """
    active = {(judged.key, judged.alarm.severity): judged for judged in alarms if judged.on}
    since = {key: state.since.get(key, now) for key in active}
    lasting = [judged for key, judged in active.items() if sends and now - since[key] >= judged.alarm.seconds]
    due = [
        judged
        for judged in lasting
        if judged.key not in state.raised or (judged.key in state.mild and judged.alarm.severity == "critical")
    ]
    ended, events = list_ended(state.raised, alarms, complete=complete), [*map(_describe_alarm, due)]
    for name, _, about in (key.partition(" ") for key in ended):
        events.append(Event("alarm-cleared", "info", about, f"the alarm {name} of {about} has ended", name))
    sent = {judged.key for judged in due}
    mild = (state.mild - sent) | {judged.key for judged in due if judged.alarm.severity == "warning"}
    return AlarmState(since, state.raised.union(sent).difference(ended), mild), events


def _describe_alarm(judged: Judged) -> Event:
    text = "; ".join(filter(None, (judged.headline, *judged.causes, judged.remedy)))
    return Event("alarm", judged.alarm.severity, judged.about, text, judged.alarm.name)
