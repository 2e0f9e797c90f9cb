"""Decides which events and alarms a node notifies. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from tuchanka.cluster.alarms import COUNTED, Judged
from tuchanka.cluster.incidents.reports import find_causes
from tuchanka.cluster.monitoring.copy_watch import SENTENCES
from tuchanka.node.events.log import MODES, NodeEvent
from tuchanka.topology.monitoring import EventName, Severity

OF_NO_SERVICE = frozenset({"Unread", "NoQuorum", "NoPrimary", "PairWaiting"})
"""A probe that is late on a busy node raises these alarms, which a primary that answers disproves."""
UNREAD_S = 900
NOTIFIED: Mapping[str, tuple[EventName, Severity]] = {
    "promoted": ("promoted", "warning"),
    "running-alone": ("running-alone", "warning"),
    "synchronous": ("synchronous", "info"),
    "rejoined": ("rejoined", "info"),
}
"""The kinds of a copy's events that have a message of their own."""


@dataclass(frozen=True, slots=True)
class Event:
    """The members of a message that depend on what has happened."""

    event: EventName
    severity: Severity
    about: str
    text: str
    alarm: str = ""


class Mode(NamedTuple):
    """What the receivers were last told about a pair's commits, and the time of that event."""

    is_alone: bool = False
    time: float = 0.0


def announce_events(mode: Mode, events: Iterable[NodeEvent], story: Sequence[NodeEvent]) -> tuple[Mode, list[Event]]:
    """Return the next mode, and the messages about a copy's events, each with the faults that came before it.

    The keeper and the monitor may both record a change of the mode, which gets one message.
    """
    messages = []
    for event in sorted(event for event in events if event.kind in NOTIFIED):
        was_alone, mode = mode.is_alone, Mode(event.kind == "running-alone", event.time)
        if event.kind in MODES and mode.is_alone == was_alone:
            continue
        text = SENTENCES[event.kind].format(**event._asdict())
        faults = find_causes([earlier for earlier in story if earlier.role == "fault" and earlier.time < event.time])
        text += "".join(f"; earlier, on {fault.node}: {fault.text}" for fault in faults[-2:])
        messages.append(Event(*NOTIFIED[event.kind], event.instance, text))
    return mode, messages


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
        if known[key].alarm.name in {"NotReady", "SlotFailing"} and "ChecksLate" in active:
            return False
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
