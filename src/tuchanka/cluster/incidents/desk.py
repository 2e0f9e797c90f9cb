"""Opens, updates and closes a cluster's incidents. Every node keeps the record, and one node sends each message.

All trouble with writes or redundancy is one incident, whose subject is ``SERVICE``. Each other alarm has its own.
"""

import math
import uuid
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import NamedTuple

from tuchanka.cluster.alarm_rules import OF_LINKS, OF_OUTLOOK
from tuchanka.cluster.alarms import Judged
from tuchanka.cluster.health import ADVISORY
from tuchanka.cluster.incidents.news import Incident, News
from tuchanka.cluster.incidents.outages import find_outages
from tuchanka.cluster.incidents.reports import DOWN_S, NO_ACTION, Report, Situation, report_alarm, report_service
from tuchanka.cluster.incidents.service import judge_service, list_lost_copies
from tuchanka.cluster.incidents.timeline import add_flapping, format_duration, merge_events
from tuchanka.node.events.log import NodeEvent, has_running_command
from tuchanka.node.rejoin.report import parse_report
from tuchanka.topology.monitoring import SEVERITIES
from tuchanka.topology.types import DAY_S, Cluster

SERVICE = "service"
SETTLE_S, LATEST_S, CALM_S = 15.0, 40.0, 10.0
"""The first message waits for the outcome of a failover, but not for longer; the last waits for a quiet cluster."""
PLANNED_S = 3600.0
"""Planned work that leaves the cluster incomplete for so long may have been forgotten."""
REMIND_S = {"critical": 1800.0, "warning": 4 * 3600.0}
FLAPPING_DOWN_S = 120.0
"""While a link flaps, only an outage of this length gets a message of its own."""
SILENT_S = 12.0
"""A node that has not answered for so long no longer sends the messages."""
BUSY_S = 60.0
"""A primary that answers no query counts as busy for so long, if its standby still streams."""
STOPS, RETURNS = frozenset({"stopped", "cluster-stopped", "cluster-started"}), frozenset({"rejoined", "serving"})
EXPIRY_S, SKEW_S = 7 * DAY_S, 5
INDEPENDENT = frozenset(
    {*ADVISORY.values(), *OF_OUTLOOK, "CommitsLost", "StandbyAhead", "SlotFailing", "EtcdFull", "QuorumDeviceSilent"}
    | {"FencingOff", "WatchdogOff", "OtherServer", "ChangeUnfinished", *OF_LINKS}
)
"""The alarms that neither a failover nor planned work explains."""


class Clock(NamedTuple):
    """One moment, as the monotonic time and in seconds since 1970."""

    steady: float
    wall: float


def format_time(wall: float) -> str:
    """Return the time of a message."""
    return f"{datetime.fromtimestamp(wall, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _merge(own: Incident, other: Incident) -> Incident:
    """Return the later record. After a cut, it also has to close what only the other side has sent as critical."""
    earlier, later = sorted((own, other), key=lambda incident: (incident.sent_at, incident.message["node"]))
    if not (earlier.is_open and SEVERITIES.index(earlier.peak) > SEVERITIES.index(later.peak)):
        return later
    return replace(later, peak=earlier.peak) if later.is_open else replace(earlier, sent_at=later.sent_at + 0.001)


def _has_outage_since(now: Situation, sent_at: float, wall: float) -> bool:
    """Say whether a long outage has begun or ended since a message. After a blackout, only the events show it."""
    least_s = FLAPPING_DOWN_S if now.is_flapping else DOWN_S
    if now.is_planned:
        return False
    if not now.service.has_writes:
        return now.down_s >= least_s and wall - now.down_s > sent_at
    ends = (outage.ended for outage in now.outages if outage.ended and outage.ended - outage.began >= least_s)
    return now.up_s >= CALM_S and any(sent_at < ended < wall for ended in ends)


@dataclass(frozen=True, slots=True)
class DeskRecord:
    """The attributes of a ``Desk`` that survive a restart."""

    incidents: Mapping[str, Incident] = field(default_factory=dict)
    settled: Mapping[str, int] = field(default_factory=dict)
    stopped: Sequence[str] = ()
    served: Sequence[str] = ()


class Desk:
    """One node's record of the ``incidents``, by subject. It returns those whose message this node has to send.

    ``settled`` has the number of each node's last event that needs no further message. The cluster software was told
    to stop on the ``stopped`` nodes. The ``served`` instances have had a primary.
    """

    def __init__(self, deployment: str, cluster: Cluster, node: str, record: DeskRecord) -> None:
        self.deployment, self.cluster, self.node = deployment, cluster, node
        self.incidents, self.settled = {**record.incidents}, {**record.settled}
        self.stopped, self.served = {*record.stopped}, {*record.served}
        self.situation = Situation(cluster, judge_service(cluster.instances, node, {}), {})
        self._events: dict[str, Sequence[NodeEvent]] = {}
        self._ready_at: dict[str, float] = {}
        self._since: dict[str, float] = {}
        self._disturbed_at = -math.inf

    def make_record(self) -> DeskRecord:
        """Return what has to survive a restart."""
        return DeskRecord({**self.incidents}, {**self.settled}, sorted(self.stopped), sorted(self.served))

    def hear(self, news: Mapping[str, News], clock: Clock) -> None:
        """Take in the news of the nodes that have answered, including this node."""
        now = clock.steady
        for node, told in news.items():
            # The start of a long story may have left the node's latest events.
            story = [event for event in self.situation.story if event.node == node][:100]
            self._events[node] = sorted({*story, *told.events})
            for event in (event for event in told.events if event.kind.startswith("cluster-")):
                (self.stopped.add if event.kind == "cluster-stopped" else self.stopped.discard)(node)
            self.served |= {name for name, copy in told.copies.items() if copy.standbys and copy.has_vip}
            self._ready_at[node] = now if told.is_ready else -math.inf
            self.settled |= {name: max(number, self.settled.get(name, 0)) for name, number in told.settled.items()}
            for key, incident in told.incidents.items():
                self.incidents[key] = _merge(self.incidents.get(key, incident), incident)
        self.situation = self._assess(news, clock)
        if "troubled" in self._since or self.situation.has_command:
            self._disturbed_at = now

    def _assess(self, news: Mapping[str, News], clock: Clock) -> Situation:
        now = clock.steady
        is_changing = self.served and any(has_running_command(told.events) for told in news.values())
        instances = [
            instance for instance in self.cluster.instances if instance.name in self.served or not is_changing
        ]
        service = judge_service(instances, self.node, news, may_be_busy=self.situation.mute_s < BUSY_S)
        events, steady_at = add_flapping(merge_events(event for known in self._events.values() for event in known))
        story = [event for event in events if event.number > self.settled.get(event.node, 0)]
        outages = find_outages(events, instances) if story else []
        outages = [outage for outage in outages if (outage.ended or 0) >= story[0].time]
        is_flapping = clock.wall < steady_at and any(event.kind == "link-flapping" for event in story)
        lost = ((node, instance.name) for instance in instances for node in list_lost_copies(instance, news))
        is_unexcused = any(not self._is_stopped(*copy, story) for copy in lost)
        fresh = {*story} - {*self.situation.story}
        if any(event.role != "note" or event.kind.endswith("stopped") for event in fresh):
            self._since.pop("calm", None)
        if any(event.kind == "cluster-started" for event in fresh) and self.situation.is_planned:
            self._since.pop("down", None)  # the time for which the cluster was stopped is not the start's fault
        has_signs = any(event.role in {"fault", "symptom"} for event in story)
        is_restoring = any(parse_report(told.rejoin).is_restoring for told in news.values())
        holds = {
            "troubled": has_signs or service.is_whole is False,
            "down": not service.has_writes,
            "up": service.has_writes,
            "mute": any(copy.role == "unknown" for told in news.values() for copy in told.copies.values()),
            "calm": service.is_whole and not is_flapping,
            "unexcused": is_unexcused and service.is_whole is False and not is_changing,
            "stuck": service.is_whole is False and len(news) == len(self.cluster.nodes) and not is_restoring,
        }
        self._since = {name: self._since.get(name, now) for name in holds if holds[name]}
        durations = {f"{name}_s": now - since for name, since in self._since.items()}
        return Situation(
            self.cluster,
            service,
            news,
            story,
            outages,
            (),
            frozenset(self.stopped),
            is_flapping=is_flapping,
            **durations,
        )

    def _is_stopped(self, node: str, instance: str, story: Sequence[NodeEvent]) -> bool:
        """Say whether a copy was told to stop, and has not been back since."""
        own = (event for event in reversed(story) if event.node == node and event.instance in {"", instance})
        turns = (event.kind for event in own if event.kind in STOPS or (event.kind in RETURNS and event.instance))
        return node in self.stopped or next(turns, "") in STOPS

    def settle(self) -> None:
        """Declare that the known events need no further message."""
        for node, events in self._events.items():
            self.settled[node] = max([self.settled.get(node, 0), *(event.number for event in events)])

    def advance_service(self, findings: Sequence[str], clock: Clock) -> list[Incident]:
        """Return the incident of the service if this node has to send a message about it."""
        now, is_open = replace(self.situation, findings=findings), self._is_open(SERVICE)
        is_excused = "troubled" not in self._since or now.is_planned
        if now.calm_s >= CALM_S and is_excused and not is_open:
            self.settle()
            return []
        if not self._is_sender(SERVICE, clock):
            return []
        if is_open and now.calm_s >= CALM_S:
            self.settle()
            return [self._write(SERVICE, "closed", report_service(now), clock)]
        is_undecided = not now.service.has_writes and now.down_s < DOWN_S
        if is_open:
            return [] if is_undecided else self._continue_service(now, clock)
        wait_s = LATEST_S if is_undecided else SETTLE_S
        if now.troubled_s >= (PLANNED_S if is_excused else wait_s):
            return [self._write(SERVICE, "opened", report_service(now), clock, now.troubled_s)]
        return []

    def advance_alarms(
        self, active: Mapping[Judged, float], ended: Collection[str], looked_at: float, clock: Clock
    ) -> list[Incident]:
        """Return the incidents to send for the alarms that are active since these times, and for ended subjects."""
        service, changed = self.situation.service, []
        for judged, since in active.items():
            counts_from = since if judged.alarm.name in INDEPENDENT else max(since, self._disturbed_at)
            if not self._is_sender(judged.key, clock):
                continue
            if self._is_open(judged.key):
                changed += self._continue(judged.key, report_alarm(service, judged), clock)
            elif looked_at - counts_from >= judged.alarm.seconds:
                changed.append(
                    self._write(judged.key, "opened", report_alarm(service, judged), clock, looked_at - since)
                )
        for key in (key for key in ended if self._is_open(key) and self._is_sender(key, clock)):
            name, _, about = key.partition(" ")
            summary = f"{service.summary}; the alarm {name} of {about} has ended"
            changed.append(self._write(key, "closed", Report("info", summary, (), NO_ACTION, about, name), clock))
        return changed

    def _continue_service(self, now: Situation, clock: Clock) -> list[Incident]:
        report, incident = report_service(now), self.incidents[SERVICE]
        if now.is_flapping:  # the severity only rises, or each drop would take two messages
            severity = max(report.severity, incident.message["severity"], key=SEVERITIES.index)
            report = replace(report, severity=severity)
        elif now.service.is_whole or (now.service.has_writes and now.up_s < CALM_S):
            return []
        if _has_outage_since(now, incident.sent_at, clock.wall):
            return [self._write(SERVICE, "updated", report, clock)]
        return self._continue(SERVICE, report, clock)

    def _is_open(self, key: str) -> bool:
        return key in self.incidents and self.incidents[key].is_open

    def _is_sender(self, key: str, clock: Clock) -> bool:
        """The node that has sent an incident's last message sends the next; otherwise, the first node does."""
        owner = [self.incidents[key].message["node"]] if self._is_open(key) else []
        nodes = (*owner, *(node.name for node in self.cluster.nodes))
        ready = (node for node in nodes if clock.steady - self._ready_at.get(node, -math.inf) < SILENT_S)
        return next(ready, "") == self.node

    def _continue(self, key: str, report: Report, clock: Clock) -> list[Incident]:
        incident = self.incidents[key]
        if report.severity != incident.message["severity"] or not {*report.marks} <= {*incident.marks}:
            return [self._write(key, "updated", report, clock)]
        if clock.wall - incident.sent_at >= REMIND_S[report.severity]:
            return [self._write(key, "reminder", report, clock)]
        return []

    def _write(self, key: str, state: str, report: Report, clock: Clock, age_s: float = 0.0) -> Incident:
        last = self.incidents.get(key)
        sent_at = max(clock.wall, last.sent_at + 0.001) if last else clock.wall
        if last is None or state == "opened":
            last = Incident({}, clock.wall - age_s, sent_at, report.severity)
        is_closed, age = state == "closed", format_duration(clock.wall - last.began_at)
        prefix = {"closed": f"resolved after {age}: ", "reminder": f"open for {age}: "}.get(state, "")
        summary = f"{self.cluster.name}: {prefix}{report.summary}"
        message = {
            "id": uuid.uuid4().hex,
            "time": format_time(clock.wall),
            "deployment": self.deployment,
            "cluster": self.cluster.name,
            "node": self.node,
            "event": "incident",
            "severity": "info" if is_closed else report.severity,
            "about": report.about,
            "alarm": report.alarm,
            "text": "\n".join((summary, *report.details, report.action)),
            "incident": f"{self.deployment}/{self.cluster.name}/{key}",
            "state": state,
            "summary": summary[:1000],
            "action": report.action,
            "causes": " ".join(report.causes),
            "machines": " ".join(report.machines),
            "started": format_time(last.began_at),
            # Alertmanager keeps the later of two ends that are both in its future.
            "expires": format_time(max(clock.wall - SKEW_S, last.began_at) if is_closed else clock.wall + EXPIRY_S),
            "event_action": "resolve" if is_closed else "trigger",
        }
        peak = max(last.peak, report.severity, key=SEVERITIES.index)
        self.incidents[key] = Incident(message, last.began_at, sent_at, peak, sorted({*last.marks, *report.marks}))
        return self.incidents[key]
