"""Turns the samples of a local server into events, with the time at which the previous state was last seen. Pure.

A promotion and a rejoin follow from what they leave behind, so they are also found after a pause of the monitor.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from tuchanka.cluster.incidents.news import CopyNews
from tuchanka.node.events.log import NodeEvent

OPENING_S = 5.0
"""A new primary may lack its VIP or its standby for so long before that is an event."""
VIP_FAILURES = 4
SENTENCES = {
    "promoted": "{instance} was promoted on {node} (timeline {timeline})",
    "running-alone": "{instance} is running alone on {node}: new commits are on one node only",
    "synchronous": "{instance} on {node} has a synchronous standby again",
    "rejoined": "{instance} on {node} has rejoined as a streaming standby",
    "replay-paused": "{instance} on {node} has paused its WAL replay",
    "replay-resumed": "{instance} on {node} has resumed its WAL replay",
}


@dataclass(frozen=True, slots=True)
class Sample:
    """The state of a local server.

    ``timeline`` is 0 on a standby. ``receiver`` is the process ID of a WAL receiver that streams, or 0.
    ``last_commit`` is that of an event.
    """

    started: str
    timeline: int = 0
    receiver: int = 0
    standbys: int = 0
    is_alone: bool = False
    last_commit: float = 0.0
    is_paused: bool = False

    @property
    def replicates(self) -> bool:
        """Whether the server sends WAL to another node, or receives WAL."""
        return bool(self.receiver or self.standbys)


@dataclass(slots=True)
class CopyWatch:
    """``last`` is the last sample since the copy has first replicated; until then, the copy is being created.

    All times are in seconds since 1970, and 0 for none. At ``seen_at``, the copy was last known to serve clients or
    not to serve them. The present server was first seen as a primary at ``opened_at``.
    """

    node: str
    instance: str
    last: Sample | None = None
    vip_failures: int = 0
    seen_at: float = 0.0
    opened_at: float = 0.0
    _serving: Sample | None = None
    _is_opening: bool = False
    _mute_since: float = 0.0
    _interrupted_at: float = 0.0
    _has_link: bool = True
    _vip_probes: list[float] = field(default_factory=lambda: [0.0])

    @property
    def expects_service(self) -> bool:
        """Whether the server doesn't serve clients, but was promoted or interrupted less than ``OPENING_S`` ago."""
        return not self._serving and 0 <= self.seen_at - max(self.opened_at, self._interrupted_at) < OPENING_S

    def note_sample(self, sample: Sample | None, news: CopyNews, time: float, *, has_link: bool) -> list[NodeEvent]:
        """Update the watch with a local server's sample at the Unix ``time``; return the events since the last one.

        ``sample`` is ``None`` without an answer, and ``news`` has the server's role. A server that runs and does not
        answer may only be busy, so that is no event.
        """
        events = []
        if self._has_link and not has_link:
            text = f"{self.node} has lost its network link"
            events.append(NodeEvent(time, self.node, "link-down", self.node, "", text))
        self._has_link = has_link
        if news.role == "unknown":
            self._mute_since = self._mute_since or time
            self.seen_at = self.seen_at if self._serving else time
            return events
        if news.role != "primary":
            self.opened_at, self._is_opening = 0.0, False
        elif not self.opened_at:
            self.opened_at, self._is_opening = time, True
        if sample and (self.last or sample.replicates):
            for kind in _list_changes(self.last or Sample("", sample.timeline, is_alone=sample.is_alone), sample):
                timeline = sample.timeline if kind == "promoted" else 0
                text = SENTENCES[kind].format(instance=self.instance, node=self.node, timeline=timeline)
                events.append(self._make_event(kind, text, time, timeline=timeline))
            self.last = sample
        events += self._follow_service(sample, news, time)
        self.seen_at, self._mute_since = time, 0.0
        return events

    def note_steady(self, time: float) -> None:
        """Note that the server's last known state still held at ``time``, unless the server has stopped answering.

        The kernel has reported a network change at that time, so a resulting outage began no earlier.
        """
        if not self._mute_since:
            self.seen_at = time

    def note_vip(self, address: str, time: float, *, has_failed: bool, link_problem: str = "") -> list[NodeEvent]:
        """Count a standby's attempt to connect to the primary's VIP, and return the resulting event, if any.

        That is ``vip-lost`` after ``VIP_FAILURES`` failures in a row, and ``vip-reached`` at the next success.
        ``link_problem`` is a known fault of the client network, which the event names as the cause.
        """
        was_lost, probes = self.vip_failures >= VIP_FAILURES, self._vip_probes
        self.vip_failures = self.vip_failures + 1 if has_failed else 0
        self._vip_probes = [*probes[:2], time] if has_failed else [time]
        if self.vip_failures == VIP_FAILURES:
            cause = "another machine may use that address"
            if link_problem:
                cause = f"the client network has a fault ({link_problem})"
            text = f"the VIP {address} does not lead to the primary; {cause}"
            return [self._make_event("vip-lost", text, probes[1], since=probes[0] or probes[1])]
        if was_lost and not has_failed:
            text = f"connections to the VIP {address} no longer fail"
            return [self._make_event("vip-reached", text, time, since=probes[-1])]
        return []

    def _follow_service(self, sample: Sample | None, news: CopyNews, time: float) -> Iterator[NodeEvent]:
        """Track whether the local server serves clients; yield ``serving`` or ``interrupted`` when that changes.

        A new primary that still doesn't serve after ``OPENING_S`` is ``interrupted``, too.
        """
        obstacle = self._describe_lack(news)
        is_restarted = bool(self._serving and sample and sample.started != self._serving.started)
        if self._serving and (obstacle or is_restarted):
            self._serving, self._interrupted_at, text = None, time, f"{self.instance} {obstacle or 'was restarted'}"
            yield self._make_event("interrupted", text, self._mute_since or time, since=self.seen_at)
        if self._serving or not sample:
            return
        is_setup = sample.timeline == 1 and not self._interrupted_at
        if not obstacle and not news.is_blocked:
            self._serving, self._is_opening, text = sample, False, f"{self.instance} serves clients"
            yield self._make_event("serving", text, time, since=self.seen_at, last_commit=sample.last_commit)
        elif not is_setup and self._is_opening and time > self.opened_at + OPENING_S:
            self._is_opening, text = False, f"{self.instance} {obstacle or 'waits for a synchronous standby'}"
            yield self._make_event("interrupted", text, time)

    def _describe_lack(self, news: CopyNews) -> str:
        """Return why the local server can't serve clients as the primary, as a predicate; empty if it can."""
        if news.role != "primary":
            return "no longer runs as the primary"
        if not self._has_link:
            return "has no network link"
        return "" if news.has_vip else "does not have its VIP"

    def _make_event(self, kind: str, text: str, time: float, **facts: Any) -> NodeEvent:
        """Return an event about this node's copy of the instance; ``facts`` are further fields of the event."""
        return NodeEvent(time, self.node, kind, self.node, self.instance, text, **facts)


def _list_changes(was: Sample, now: Sample) -> Iterator[str]:
    """Yield the kinds of the events, such as ``promoted``, between two consecutive samples of a local server."""
    if now.receiver and (now.started, now.receiver) != (was.started, was.receiver):
        yield "rejoined"
    if not now.timeline:
        if now.is_paused != was.is_paused:
            yield "replay-paused" if now.is_paused else "replay-resumed"
        return
    if is_promoted := now.timeline != was.timeline:
        yield "promoted"
    if now.is_alone != (was.is_alone and not is_promoted):
        yield "running-alone" if now.is_alone else "synchronous"
