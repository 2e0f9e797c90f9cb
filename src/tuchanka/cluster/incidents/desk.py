"""Opens, updates and closes a cluster's incidents. Every node keeps the record, and one node sends each message.

All trouble with writes or redundancy is one incident, whose subject is ``SERVICE``. Each other alarm has its own.

While the cluster is incomplete or a command runs, only alarms about data, backups, slots, certificates, settings, the
witness and disabled fencing open their own incidents. While writes work, an alarm about a missing primary or quorum
is a warning after 15 minutes, since it may only mean a late probe. Nodes that cannot reach each other both report,
under the same incident. An incident's new message replaces its undelivered message, and the dead-man message is not
retried.
"""

import math
import uuid
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import chain
from typing import Any, NamedTuple

from tuchanka.base.durations import format_duration
from tuchanka.cluster.alarm_rules import ADVISORY, LINK_ALARMS, OUTLOOK_ALARMS
from tuchanka.cluster.alarms import Judged
from tuchanka.cluster.incidents.news import Incident, News
from tuchanka.cluster.incidents.outages import find_outages
from tuchanka.cluster.incidents.reports import DOWN_S, NO_ACTION, Report, Situation, report_alarm, report_service
from tuchanka.cluster.incidents.service import judge_service, list_lost_copies
from tuchanka.cluster.incidents.timeline import add_flapping, merge_events
from tuchanka.node.events.log import NodeEvent, has_running_command
from tuchanka.node.rejoin.report import parse_report
from tuchanka.topology.instance import Instance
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
INDEPENDENT_ALARMS = (
    *(*ADVISORY.values(), *OUTLOOK_ALARMS, *LINK_ALARMS, "CommitsLost", "StandbyAhead", "SlotFailing", "EtcdFull"),
    *("QuorumDeviceSilent", "FencingOff", "WatchdogOff", "OtherServer", "ChangeUnfinished"),
)
"""The alarms that neither a failover nor planned work explains."""


class Clock(NamedTuple):
    """One moment, as the monotonic time and in seconds since 1970."""

    steady: float
    wall: float


def format_time(wall: float) -> str:
    """Return a Unix time in ISO 8601 and UTC, as notifications have it."""
    return f"{datetime.fromtimestamp(wall, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _merge_records(local: Incident, remote: Incident) -> Incident:
    """Return the later of two nodes' records of an incident, with the higher peak of an earlier record that is open.

    After a network cut, only one side may have sent a critical message. If the other side has closed the incident
    meanwhile, it stays open, so that the receivers of that message get a closing message, too.
    """
    earlier, later = sorted((local, remote), key=lambda incident: (incident.sent_at, incident.message["node"]))
    if not earlier.is_open or SEVERITIES.index(earlier.peak) <= SEVERITIES.index(later.peak):
        return later
    if later.is_open:
        return replace(later, peak=earlier.peak)
    return replace(earlier, sent_at=later.sent_at + 0.001)


def _has_outage_since(situation: Situation, sent_at: float, wall: float) -> bool:
    """Say whether a long unplanned outage has begun or ended between the Unix times ``sent_at`` and ``wall`` (now).

    After a blackout, only the events show such an outage.
    """
    if situation.is_planned:
        return False
    least_s = FLAPPING_DOWN_S if situation.is_flapping else DOWN_S
    if not situation.service.has_writes:
        return situation.down_s >= least_s and wall - situation.down_s > sent_at
    ends = (outage.ended for outage in situation.outages if outage.ended and outage.ended - outage.began >= least_s)
    return situation.up_s >= CALM_S and any(sent_at < ended < wall for ended in ends)


def _was_told_to_stop(node: str, instance: str, story: Sequence[NodeEvent]) -> bool:
    """Return whether the events in ``story`` show an orderly stop of the node's copy, and no later return."""
    for event in reversed(story):
        if event.node != node or event.instance not in {"", instance}:
            continue
        if event.kind in STOPS:
            return True
        if event.kind in RETURNS and event.instance:
            return False
    return False


def _judge_conditions(situation: Situation, *, has_unexcused_copy: bool) -> dict[str, bool]:
    """Return the name of each duration field of ``Situation`` → whether its condition holds now."""
    service, news = situation.service, situation.news.values()
    is_incomplete = service.is_whole is False
    is_restoring = any(parse_report(node_news.rejoin).is_restoring for node_news in news)
    return {
        "troubled_s": is_incomplete or any(event.role in {"fault", "symptom"} for event in situation.story),
        "down_s": not service.has_writes,
        "up_s": service.has_writes,
        "mute_s": any(copy.role == "unknown" for node_news in news for copy in node_news.copies.values()),
        "calm_s": bool(service.is_whole) and not situation.is_flapping,
        "unexcused_s": is_incomplete and has_unexcused_copy,
        "stuck_s": is_incomplete and not situation.absent and not is_restoring,
    }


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
        # A duration of the situation, by the name of its field → the monotonic time at which it has begun.
        self._since: dict[str, float] = {}
        self._disturbed_at = -math.inf

    def make_record(self) -> DeskRecord:
        """Return what must survive a restart: incidents, handled event numbers, stopped nodes, served instances."""
        return DeskRecord({**self.incidents}, {**self.settled}, sorted(self.stopped), sorted(self.served))

    def hear(self, news: Mapping[str, News], clock: Clock) -> None:
        """Update the incidents and the situation from ``news``: node → its monitor's status, including ours."""
        for node, node_news in news.items():
            self._note_events(node, node_news.events)
            self._merge_news(node_news)
            self._ready_at[node] = clock.steady if node_news.is_ready else -math.inf
        self.situation = self._assess_situation(news, clock)
        if self._is_troubled or self.situation.has_command:
            self._disturbed_at = clock.steady

    @property
    def _is_troubled(self) -> bool:
        """Whether the cluster lacks a copy or writes, or has had a fault or symptom that is not yet handled."""
        return "troubled_s" in self._since

    def _note_events(self, node: str, latest: Sequence[NodeEvent]) -> None:
        """Store a node's latest events, and note from them whether its cluster software was told to stop."""
        # The start of a long story may have left the node's latest events.
        story_start = [event for event in self.situation.story if event.node == node][:100]
        self._events[node] = sorted({*story_start, *latest})
        for event in latest:
            if event.kind == "cluster-stopped":
                self.stopped.add(node)
            elif event.kind == "cluster-started":
                self.stopped.discard(node)

    def _merge_news(self, news: News) -> None:
        """Merge a monitor's status into ours: its incidents, handled event numbers, and instances seen in service."""
        self.served |= {instance for instance, copy in news.copies.items() if copy.standbys and copy.has_vip}
        for node, number in news.settled.items():
            self.settled[node] = max(number, self.settled.get(node, 0))
        for subject, incident in news.incidents.items():
            self.incidents[subject] = _merge_records(self.incidents.get(subject, incident), incident)

    def _assess_situation(self, news: Mapping[str, News], clock: Clock) -> Situation:
        """Return the cluster's present situation, and keep track of how long each of its conditions has held."""
        is_changing = bool(self.served) and any(has_running_command(node_news.events) for node_news in news.values())
        instances = self.cluster.instances
        if is_changing:  # an instance that a command is still creating is not down
            instances = tuple(instance for instance in instances if instance.name in self.served)
        situation = self._describe_cluster(instances, news, clock.wall)
        self._restart_durations(situation.story)
        has_unexcused_copy = not is_changing and self._has_unexcused_copy(instances, situation)
        conditions = _judge_conditions(situation, has_unexcused_copy=has_unexcused_copy)
        self._since = {name: self._since.get(name, clock.steady) for name, holds in conditions.items() if holds}
        durations: dict[str, Any] = {name: clock.steady - since for name, since in self._since.items()}
        return replace(situation, **durations)

    def _describe_cluster(self, instances: Sequence[Instance], news: Mapping[str, News], wall: float) -> Situation:
        """Return these instances' state, unhandled events and outages at the Unix time ``wall``; no durations."""
        service = judge_service(instances, self.node, news, may_be_busy=self.situation.mute_s < BUSY_S)
        events, steady_at = add_flapping(merge_events(chain.from_iterable(self._events.values())))
        story = [event for event in events if event.number > self.settled.get(event.node, 0)]
        outages = find_outages(events, instances) if story else []
        outages = [outage for outage in outages if (outage.ended or 0) >= story[0].time]
        is_flapping = wall < steady_at and any(event.kind == "link-flapping" for event in story)
        stopped = frozenset(self.stopped)
        return Situation(self.cluster, service, news, story, outages, stopped=stopped, is_flapping=is_flapping)

    def _restart_durations(self, story: Sequence[NodeEvent]) -> None:
        """Restart the timers of quiet time and of downtime if new events in the incident's ``story`` end them."""
        new_events = {*story} - {*self.situation.story}
        if any(event.role != "note" or event.kind in {"stopped", "cluster-stopped"} for event in new_events):
            self._since.pop("calm_s", None)
        if self.situation.is_planned and any(event.kind == "cluster-started" for event in new_events):
            self._since.pop("down_s", None)  # the time for which the cluster was stopped is not the start's fault

    def _has_unexcused_copy(self, instances: Sequence[Instance], situation: Situation) -> bool:
        """Say whether a copy of these instances is out of service without an orderly stop of it or of its node."""
        return any(
            node not in self.stopped and not _was_told_to_stop(node, instance.name, situation.story)
            for instance in instances
            for node in list_lost_copies(instance, situation.news)
        )

    def settle(self, *nodes: str) -> None:
        """Mark the known events of these nodes, or of all, as handled, so that they cause no further notification."""
        for node in nodes or self._events:
            numbers = (event.number for event in self._events.get(node, ()))
            self.settled[node] = max([self.settled.get(node, 0), *numbers])

    def advance_service(self, findings: Sequence[str], clock: Clock) -> list[Incident]:
        """Open, update or close the incident about writes and redundancy; return it if this node must notify.

        The result is otherwise empty. ``findings`` are the texts of the cluster's present problems, for the message.
        """
        situation, is_open = replace(self.situation, findings=findings), self._is_open(SERVICE)
        is_calm, is_excused = situation.calm_s >= CALM_S, not self._is_troubled or situation.is_planned
        if is_calm and is_excused and not is_open:
            self.settle()
            return []
        if not self._is_sender(SERVICE, clock):
            return []
        if is_open and is_calm:
            self.settle()
            return [self._write_message(SERVICE, "closed", report_service(situation), clock)]
        is_undecided = not situation.service.has_writes and situation.down_s < DOWN_S
        if is_open:
            return [] if is_undecided else self._continue_service(situation, clock)
        wait_s = LATEST_S if is_undecided else SETTLE_S
        if situation.troubled_s < (PLANNED_S if is_excused else wait_s):
            return []
        # No monitor counts the time of a blackout.
        age_s = max([situation.troubled_s, *(clock.wall - outage.began for outage in situation.outages)])
        return [self._write_message(SERVICE, "opened", report_service(situation), clock, age_s)]

    def advance_alarms(
        self, active: Mapping[Judged, float], ended: Collection[str], looked_at: float, clock: Clock
    ) -> list[Incident]:
        """Open, update or close the alarms' incidents; return those about which this node must send a message.

        ``active`` maps each alarm that is on to the monotonic time of its onset; ``ended`` are the keys of others.
        """
        service, incidents = self.situation.service, []
        for judged, since in active.items():
            if not self._is_sender(judged.key, clock):
                continue
            report = report_alarm(service, judged)
            counts_from = since if judged.alarm.name in INDEPENDENT_ALARMS else max(since, self._disturbed_at)
            if self._is_open(judged.key):
                incidents += self._update_or_remind(judged.key, report, clock)
            elif looked_at - counts_from >= judged.alarm.seconds:
                incidents.append(self._write_message(judged.key, "opened", report, clock, looked_at - since))
        for key in ended:
            if self._is_open(key) and self._is_sender(key, clock):
                name, _, about = key.partition(" ")
                summary = f"{service.summary}; the alarm {name} of {about} has ended"
                report = Report("info", summary, (), NO_ACTION, about, name)
                incidents.append(self._write_message(key, "closed", report, clock))
        return incidents

    def _continue_service(self, situation: Situation, clock: Clock) -> list[Incident]:
        """Return the open incident about writes and redundancy with a new message if one is due, or else nothing.

        None is due while the cluster is healthy or writes have just resumed, as the incident may close; unless a link
        flaps.
        """
        report, incident, service = report_service(situation), self.incidents[SERVICE], situation.service
        if situation.is_flapping:  # the severity only rises, or each drop would take two messages
            severity = max(report.severity, incident.message["severity"], key=SEVERITIES.index)
            report = replace(report, severity=severity)
        elif service.is_whole or (service.has_writes and situation.up_s < CALM_S):
            return []
        if _has_outage_since(situation, incident.sent_at, clock.wall):
            return [self._write_message(SERVICE, "updated", report, clock)]
        return self._update_or_remind(SERVICE, report, clock)

    def _is_open(self, subject: str) -> bool:
        """Say whether there is an open incident about the subject: ``SERVICE``, or an alarm's key."""
        return subject in self.incidents and self.incidents[subject].is_open

    def _is_sender(self, subject: str, clock: Clock) -> bool:
        """Say whether this node sends the subject's next message.

        The sender of an open incident continues while it is ready; otherwise, the first ready node sends.
        """
        last_sender = [self.incidents[subject].message["node"]] if self._is_open(subject) else []
        nodes = (*last_sender, *(node.name for node in self.cluster.nodes))
        ready = (node for node in nodes if clock.steady - self._ready_at.get(node, -math.inf) < SILENT_S)
        return next(ready, "") == self.node

    def _update_or_remind(self, subject: str, report: Report, clock: Clock) -> list[Incident]:
        """Return the incident with a new message if its severity or facts change, or a reminder is due; else none."""
        incident = self.incidents[subject]
        if report.severity != incident.message["severity"] or not {*report.marks} <= {*incident.marks}:
            return [self._write_message(subject, "updated", report, clock)]
        if clock.wall - incident.sent_at >= REMIND_S[report.severity]:
            return [self._write_message(subject, "reminder", report, clock)]
        return []

    def _write_message(self, subject: str, state: str, report: Report, clock: Clock, age_s: float = 0.0) -> Incident:
        """Create the next notification for an incident; store and return the incident with it, without sending it.

        ``subject`` is ``SERVICE`` or an alarm's key. ``state`` is opened, updated, reminder or closed; an incident
        that is opened began ``age_s`` seconds ago.
        """
        last = self.incidents.get(subject)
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
            "incident": f"{self.deployment}/{self.cluster.name}/{subject}",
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
        reported_facts = sorted({*last.marks, *report.marks})
        self.incidents[subject] = Incident(message, last.began_at, sent_at, peak, reported_facts)
        return self.incidents[subject]
