"""Finds the times in which an instance had no primary that clients could reach.

Few events are recorded at the moment of their cause, so an outage's start and end each lie between two bounds.

Outages less than 2 s apart are one. A proxy's clients do not wait for the VIP, so their outage ends without it.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from tuchanka.base.durations import format_duration
from tuchanka.node.events.log import NodeEvent
from tuchanka.topology.instance import Instance

ENDS_SERVICE = frozenset({"crash", "hang", "stopped", "node-down", "withdrawn", "fenced", "interrupted"})
SILENCES = frozenset({"quorum-lost", "node-lost", "node-silent"})
CUT_OFF = "clients-cut-off"
POLLED = frozenset(
    {CUT_OFF, "hang", "disk-full", "storage-failed", "write-failed", "resource-failed", "out-of-processes"}
)
NOTICE_S, LEAD_S = 15.0, 120.0
"""A check may find a fault so late; and a fault that may end the service does that within this time."""
PRECISE_S, RECONNECT_S = 2.0, 1.0
"""Bounds that are further apart are given as a range, which allows for the clients' new connections."""
BRIEF_S, OPENING_S = 2.0, 10.0
"""Outages are one if the primary between them has served so briefly, or has run so briefly without serving."""
ANOTHER = "*"
"""The primary is on a node whose log does not show it."""


class Bounds(NamedTuple):
    """The earliest and the latest time at which something can have happened."""

    earliest: float
    latest: float


@dataclass(frozen=True, slots=True)
class Outage:
    """The ``old`` and the ``new`` primary are nodes. ``new`` is empty if no server has opened: the old one ran on."""

    instance: str
    start: Bounds
    end: Bounds | None
    old: str = ""
    new: str = ""

    @property
    def began(self) -> float:
        """The estimated start as a Unix time: the middle between its earliest and latest bound."""
        return sum(self.start) / 2

    @property
    def ended(self) -> float | None:
        """The estimated end as a Unix time, the middle between its bounds; ``None`` if the outage has not ended."""
        return max(sum(self.end) / 2, self.began) if self.end else None

    @property
    def range_s(self) -> tuple[int, int] | None:
        """The least and the greatest possible duration in seconds; ``None`` if they are close, or there is no end."""
        if self.end is None:
            return None
        least, most = max(self.end.earliest - self.start.latest, 0), self.end.latest - self.start.earliest
        return (math.floor(least), math.ceil(most + RECONNECT_S)) if most - least > PRECISE_S else None

    def describe(self) -> str:
        """Return a sentence on how long the instance had no reachable primary, or that it still has none."""
        if self.ended is None:
            return f"{self.instance} has had no reachable primary since then, as far as these logs show"
        duration = f"about {format_duration(self.ended - self.began)}"
        if bounds := self.range_s:
            least, most = bounds
            duration = f"{least} to {most} s" if most < 600 else f"{least // 60} to {math.ceil(most / 60)} min"
        return f"{self.instance} {'had no primary' if self.new else 'could not be reached'} for {duration}"


def find_outages(events: Sequence[NodeEvent], instances: Iterable[Instance]) -> list[Outage]:
    """Return the outages in merged events, oldest first."""
    # The monitor may see an interruption only when the next server has opened.
    dated = sorted(_date_silences(events), key=_place_event)
    outages = []
    for instance in instances:
        relevant = [event for event in dated if event.instance in {"", instance.name}]
        course = _Course(instance)
        for event in relevant:
            course.follow(event)
        outages += _join_outages([*course.list_outages(), *_find_misled(relevant)])
    return sorted(outages, key=lambda outage: outage.began)


def _place_event(event: NodeEvent) -> tuple[float, bool]:
    """Return an event's sort key: its time, or for an interruption the time at which that began."""
    return (event.since, True) if event.kind == "interrupted" and event.since else (event.time, False)


def _date_silences(events: Iterable[NodeEvent]) -> Iterator[NodeEvent]:
    """Yield the events, with each loss of a node or of quorum dated back to the loss of Corosync's token."""
    tokens: dict[str, float] = {}
    for event in events:
        if event.kind == "token-lost":
            tokens[event.node] = event.time
        lost_at = tokens.get(event.node, -math.inf)
        is_dated = event.kind in {"node-lost", "quorum-lost"} and lost_at > event.time - LEAD_S
        yield event._replace(since=lost_at, waited_s=event.time - lost_at) if is_dated else event
        if event.kind in {"synchronous", "rejoined", "booted"}:
            tokens.clear()


@dataclass(slots=True)
class _Gap:
    """An outage whose events are still being read. It ``is_confirmed`` once a monitor has seen the primary serve."""

    signs: list[NodeEvent]
    end: Bounds
    old: str
    new: str
    last_commit: float = 0.0
    is_confirmed: bool = False


class _Course:
    """Follows the primary of one instance, and collects the signs of its end."""

    def __init__(self, instance: Instance) -> None:
        """Begin to follow an instance's primary: ``signs`` collects failure events, and ``gaps`` the outages."""
        self.instance, self.primary, self.is_serving = instance, "", False
        self.signs: list[NodeEvent] = []
        self.gaps: list[_Gap] = []
        self.logged: set[str] = set()

    def follow(self, event: NodeEvent) -> None:
        """Update the primary, the evidence of its failure, and the outages from the next event in time.

        A server is "writable" when it has been promoted, and "serving" when clients can reach it.
        """
        self.logged.add(event.node)
        if event.kind == "created":  # a newly created instance has had no clients to interrupt
            self.primary, self.signs, self.is_serving = "", [], False
        elif event.kind == "writable":
            self._note_opening(event)
        elif event.kind == "serving":
            self._note_serving(event)
        elif event.kind == "rejoined" and event.instance:
            self._note_standby(event)
        elif event.kind == "synchronous" and event.node == self.primary:
            self._forget_doubts()
        elif event.kind in ENDS_SERVICE | SILENCES | POLLED and self._concerns_primary(event):
            self.signs.append(event)

    def list_outages(self) -> Iterator[Outage]:
        """Yield the instance's outages in the events so far, with bounds for their times; the last may be open."""
        name, is_synchronous = self.instance.name, bool(self.instance.synchronous)
        for gap in self.gaps:
            # A primary that has lost its standby also replays the commits that were still waiting.
            was_apart = gap.old == gap.new and any(sign.kind in {*SILENCES, "node-down"} for sign in gap.signs)
            last_commit = 0.0 if is_synchronous and was_apart else gap.last_commit
            start = _bound_start(gap.signs, last_commit, gap.end.latest, is_synchronous=is_synchronous)
            if self._has_detour(gap):
                stops = (sign.time for sign in gap.signs if sign.kind == "stopped")
                start = start._replace(latest=min(stops, default=gap.end.latest))
            end = Bounds(max(gap.end.earliest, start.earliest), gap.end.latest)
            yield Outage(name, start, end, gap.old, gap.new)
        if self.primary != ANOTHER and any(sign.kind in ENDS_SERVICE for sign in self.signs):
            start = _bound_start(self.signs, 0, math.inf, is_synchronous=is_synchronous)
            yield Outage(name, start, None, self.primary)

    def _has_detour(self, gap: _Gap) -> bool:
        """Say whether clients could still reach a primary without client network, through another node's proxy."""
        proxies = {*self.instance.proxy.machines} - {gap.old} if self.instance.proxy else set()
        return not proxies.isdisjoint(self.instance.nodes) and any(sign.kind == CUT_OFF for sign in gap.signs)

    def _concerns_primary(self, event: NodeEvent) -> bool:
        """Return whether a failure event is about the primary's machine, or may be if the primary is unknown."""
        if event.kind == "interrupted" and not event.since and not self.gaps:  # the first start is slow
            return False
        if self.primary == ANOTHER:
            return event.machine != event.node or event.kind == "node-down"
        return event.machine == self.primary

    def _forget_doubts(self) -> None:
        """Clear the pending failure events as survived by the primary, unless one proves a known primary's end."""
        if self.primary == ANOTHER or not any(sign.kind in ENDS_SERVICE for sign in self.signs):
            self.signs = []

    def _close_gap(self, end: Bounds, new: str) -> bool:
        """Turn the pending failure events into an outage, and clear them; return whether an outage was recorded.

        ``end`` bounds the time of its end, and ``new`` is the node of the primary after it.
        """
        # A node that was itself cut off has also taken the primary for lost.
        signs = [sign for sign in self.signs if sign.node == new or sign.machine != new]
        if signs:
            self.gaps.append(_Gap(signs, end, self.primary, new))
        self.signs = []
        return bool(signs)

    def _note_opening(self, event: NodeEvent) -> None:
        """Note that a server has become writable: it ends an outage, unless it is a second primary."""
        is_second = self.is_serving and event.node != self.primary and not self.signs
        if not is_second:
            self._close_gap(Bounds(event.time, event.time), event.node)
            self.primary, self.is_serving = event.node, False

    def _note_serving(self, event: NodeEvent) -> None:
        """Handle the event that a monitor has seen a primary serve clients: end the outage, and refine its end time.

        Outages just before it, after which a primary opened but never served, are merged into it.
        """
        is_same = event.node == self.primary
        if is_same:
            self._forget_doubts()
        has_run_on = is_same and all(sign.kind in {"interrupted", CUT_OFF, *SILENCES} for sign in self.signs)
        self._close_gap(Bounds(event.since, event.time), "" if has_run_on else event.node)
        self.primary, self.is_serving = event.node, True
        if not self.gaps or (gap := self.gaps[-1]).is_confirmed:
            return
        gap.is_confirmed = True
        if event.time > gap.end.latest + OPENING_S:  # the monitor was not running
            return
        awaited = 0.0 if self.instance.proxy else event.since  # a proxy does not wait for the VIP
        gap.end, gap.last_commit = Bounds(max(gap.end.earliest, awaited), event.time), event.last_commit
        while len(self.gaps) > 1:
            earlier = self.gaps[-2]
            if earlier.is_confirmed or gap.signs[0].time > earlier.end.latest + OPENING_S:
                break
            gap.signs, gap.old, gap.new = [*earlier.signs, *gap.signs], earlier.old, gap.new or earlier.new
            del self.gaps[-2]

    def _note_standby(self, event: NodeEvent) -> None:
        """Handle the event that a standby streams, which shows that a primary exists.

        A known primary has then survived its failure events. Standbys may cascade, so only where no log could show
        the primary, the outage ends with a primary on an unknown node (``ANOTHER``).
        """
        if self.primary and (self.primary != event.node or self.logged.issuperset(self.instance.nodes)):
            self._forget_doubts()
            return
        if self._close_gap(Bounds(0, event.time), ANOTHER):
            self.gaps[-1].is_confirmed = True
        self.primary, self.is_serving = ANOTHER, False


def _bound_start(signs: Sequence[NodeEvent], last_commit: float, end: float, *, is_synchronous: bool) -> Bounds:
    """Return the earliest and the latest Unix time at which an outage began, from its failure events (``signs``).

    ``end`` is the outage's latest end, and ``last_commit`` the time of the old primary's last known commit, or 0. A
    commit refutes earlier events, except the monitor's, as a job may be local. A synchronous primary acknowledges
    nothing once it is cut off; another primary may go on, if its own log says so.
    """
    ended_at = min((sign.time for sign in signs if sign.kind in ENDS_SERVICE), default=signs[-1].time)
    signs = [sign for sign in signs if sign.time > ended_at - LEAD_S]
    # PostgreSQL's time of the last transaction also counts rollbacks.
    last_commit = min([last_commit, *(sign.time for sign in signs if sign.kind == "write-failed")])
    has_lived_on = any(sign.node == sign.machine and sign.kind != "node-down" for sign in signs)
    certain = ENDS_SERVICE | SILENCES if is_synchronous or not has_lived_on else ENDS_SERVICE
    latest = end
    for sign in signs:
        noticed = sign.time - sign.waited_s
        if sign.kind in {"interrupted", CUT_OFF}:
            latest = min(latest, noticed)
        elif (sign.kind in certain or (sign.kind in POLLED and sign.waited_s)) and noticed > last_commit - 1:
            latest = min(latest, max(noticed, last_commit))
    # Signs that were seen to begin describe one moment, if their bounds overlap.
    last_good_times = [sign.since for sign in signs if 0 < sign.since <= latest <= sign.time - sign.waited_s + 0.001]
    earliest = max(last_good_times, default=latest)
    for sign in signs:
        noticed = sign.time - sign.waited_s
        if sign.kind in POLLED | SILENCES and (noticed < earliest or (noticed <= latest and not last_good_times)):
            earliest = min(earliest, sign.since or noticed - NOTICE_S)
    return Bounds(max(earliest, last_commit) if last_commit <= latest else earliest, latest)


def _find_misled(events: Sequence[NodeEvent]) -> Iterator[Outage]:
    """Yield the times in which a standby could not connect to the VIP of a primary that it streamed from."""
    lost: dict[str, Outage] = {}
    for event in events:
        if event.kind == "vip-lost" and event.since:
            lost.setdefault(event.node, Outage(event.instance, Bounds(event.since, event.time), None))
        elif event.kind == "vip-reached" and (outage := lost.pop(event.node, None)):
            yield replace(outage, end=Bounds(max(event.since, outage.start.latest), event.time))
        elif event.kind in {*SILENCES, "link-down"}:  # the standby itself may have been cut off
            lost.pop(event.node, None)
    yield from lost.values()


def _join_outages(outages: Iterable[Outage]) -> list[Outage]:
    """Return the outages in order, merging those that overlap or are at most ``BRIEF_S`` apart."""
    joined: list[Outage] = []
    for outage in sorted(outages, key=lambda outage: outage.start.latest):
        if not joined or outage.began > (joined[-1].ended or math.inf) + BRIEF_S:
            joined.append(outage)
            continue
        last = joined[-1]
        end = max(last.end, outage.end) if last.end and outage.end else None
        joined[-1] = replace(last, end=end, old=last.old or outage.old, new=outage.new or last.new)
    return joined
