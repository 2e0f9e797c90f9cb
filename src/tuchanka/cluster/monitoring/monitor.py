"""The state of a node's monitor, which turns samples, news and looks into metrics and messages."""

import logging
import math
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from functools import partial

from tuchanka.cluster.alarms import figures_of, judged
from tuchanka.cluster.incidents.desk import SERVICE, Clock, Desk
from tuchanka.cluster.incidents.news import CopyNews, Incident, Message, News, build
from tuchanka.cluster.incidents.service import Service
from tuchanka.cluster.monitoring import sockets
from tuchanka.cluster.monitoring.copy_watch import VIP_FAILURES, CopyWatch, Sample
from tuchanka.cluster.monitoring.events import (
    UNREAD_S,
    AlarmState,
    Event,
    Mode,
    advance_alarms,
    announce_events,
    describe_day,
    list_ended,
    temper_alarm,
)
from tuchanka.cluster.monitoring.exposition import UNREADABLE, format_metrics, with_alarms
from tuchanka.cluster.monitoring.outbox import TO, Outbox, make_message
from tuchanka.cluster.monitoring.reporter import SHARED_S, Reporter
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.cluster.monitoring.view import Join, View, make_view
from tuchanka.node.events import log
from tuchanka.node.rejoin.report import parse_report
from tuchanka.services import observer
from tuchanka.services.monitor import ALERT_S, PEER_PORT, QUIET_S, WATCHED_S
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.monitoring import Receiver

LOG = logging.getLogger(__name__)
READY_S, HEARTBEAT_S = 5.0, 60.0


class Monitor:
    """The state that the threads share. All times are monotonic."""

    def __init__(self, settings: MonitorSettings, join: Join, outbox: Outbox, receivers: Sequence[Receiver]) -> None:
        self.settings, self.join, self.outbox, self.receivers = settings, join, outbox, receivers
        self.address = str(settings.cluster.node(settings.node).address)
        self.alarms = AlarmState(raised=frozenset(outbox.memory.get("raised", ())))
        self.changed_at, self.scraped_at = time.monotonic(), -math.inf
        self._metrics, self._looked_at = "", -math.inf
        own = (instance.name for instance in settings.cluster.instances if settings.node in instance.nodes)
        self.copies = dict.fromkeys(own, CopyNews("unknown"))
        self.watches = {name: self._recall_watch(name) for name in self.copies}
        self._unannounced: list[log.NodeEvent] = []
        self.reporter = Reporter(self.copies)
        self.desk = Desk(settings.deployment, settings.cluster, settings.node, outbox.memory.get("desk", {}))
        self.stirred, self._turn = threading.Event(), threading.Condition()
        self.started_at, self._beat_at = time.monotonic(), -math.inf
        self._findings: dict[Service, Sequence[str]] = {}
        self._relayed: set[tuple[str, str]] = set()

    def record(self, key: str, value: object, events: Sequence[Event] = ()) -> None:
        """Remember a state, and notify its events."""
        messages = [make_message(self.settings, event) for event in events]
        self._post(key, value, [(message, message["severity"]) for message in messages])

    def _post(
        self, key: str, value: object, messages: Sequence[tuple[Message, str]], more: Iterable[Message] = ()
    ) -> None:
        """Queue each message for the receivers that want it at this severity; ``more`` are addressed already."""
        addressed = [*more]
        for message, severity in messages:
            wanting = [receiver.name for receiver in self.receivers if receiver.wants(message["event"], severity)]
            addressed += ({**message, TO: name} for name in wanting)
        self.outbox.record(key, value, addressed)
        for message in (message for message, _ in messages if message["event"] != "heartbeat"):
            LOG.info("%s: %s (%s)", message["event"], message["text"].replace("\n", " "), message["severity"])

    def _recall_watch(self, instance: str) -> CopyWatch:
        stored = self.outbox.memory.get(f"copy {instance}", {})
        last = build(Sample, stored) if stored else None
        return CopyWatch(self.settings.node, instance, last, VIP_FAILURES * stored.get("lacks_vip", 0))

    def note_sample(
        self, instance: str, sample: Sample | None, news: CopyNews, wall: float, *, has_link: bool = True
    ) -> None:
        """Record the events of a copy. They are announced from memory, so a full disk delays no message."""
        with self._turn:
            watch = self.watches[instance]
            was = watch.last
            events = watch.note_sample(sample, news, wall, has_link=has_link)
            self._unannounced += events if was else ()
            if not self.settings.has_exchange and (events or watch.last != was):  # no news will follow
                self._announce_events(())
        self.log_events(events)

    def log_events(self, events: Iterable[log.NodeEvent]) -> None:
        """Pass events to the recorder."""
        for event in events:
            LOG.info("%s", log.format_mark(event))
            self.stirred.set()

    def _announce_events(self, logged: Sequence[log.NodeEvent]) -> None:
        """The log adds the changes of a primary's mode that were too brief for a sample."""
        for name, watch in self.watches.items():
            if watch.last is None:
                continue
            stored = self.outbox.memory.get(f"copy {name}") or asdict(watch.last)
            mode = Mode(*stored.get("mode", (stored["is_alone"], watch.seen_at)))
            begin = max(mode.time, watch.opened_at or math.inf)
            brief = (event for event in logged if event.kind in log.MODES and begin < event.time < watch.seen_at)
            events = (event for event in {*self._unannounced, *brief} if event.instance == name)
            mode, messages = announce_events(mode, events, self.desk.situation.story)
            state = {**asdict(watch.last), "mode": [*mode], "lacks_vip": watch.vip_failures >= VIP_FAILURES}
            self.record(f"copy {name}", state, messages if self.outbox.memory.get("has run") else ())
        self._unannounced.clear()

    def gather_news(self, events: Sequence[log.NodeEvent], rejoin: str) -> News:
        """Return this node's news."""
        is_ready = bool(self.outbox.memory.get("has run")) and time.monotonic() >= self.started_at + READY_S
        incidents, settled = {**self.desk.incidents}, {**self.desk.settled}
        return News({**self.copies}, events, rejoin, incidents, settled, self.outbox.list_undelivered(), is_ready)

    def expects_vip(self, instance: str) -> bool:
        """Say whether the instance's primary has last said that it has its VIP."""
        copies = (news.copies.get(instance) for news in self.desk.situation.news.values())
        return any(copy and copy.role == "primary" and copy.has_vip for copy in copies)

    def note_news(self, news: Mapping[str, News], clock: Clock) -> None:
        """Advance the incident of the service, unless the cluster is still being created."""
        with self._turn:
            before = [change.state for change in self.desk.situation.changes]
            self.desk.hear(news, clock)
            if before != [change.state for change in self.desk.situation.changes]:
                self.changed_at = clock.steady
            self._announce_events(news[self.settings.node].events)
            service, changed = self.desk.situation.service, []
            if self.outbox.memory.get("has run"):
                changed = self.desk.advance_service(self._findings.get(service, ()), clock)
            else:
                self.desk.settle()
                has_ready_peer = any(told.is_ready for told in news.values())
                self.record("has run", bool(service.is_whole) or has_ready_peer)
            self._post_incidents(changed, [*self._list_relayed(news)])
            self._turn.notify_all()
        if service.has_writes and clock.steady >= self._beat_at + HEARTBEAT_S:
            self._beat_at = clock.steady
            self.record("heartbeat", None, [Event("heartbeat", "info", self.settings.node, service.summary)])

    def wait_for_news(self) -> None:
        """Wait until the next exchange with the other nodes has ended."""
        with self._turn:
            self._turn.wait(ALERT_S)

    def _post_incidents(self, changed: Sequence[Incident], relayed: Sequence[Message] = ()) -> None:
        """A receiver that has got an incident's worst message also gets the later messages."""
        self._post("desk", self.desk.remember(), [(incident.message, incident.peak) for incident in changed], relayed)

    def _list_relayed(self, news: Mapping[str, News]) -> Iterator[Message]:
        """Yield the messages that another node could not deliver, and those that outdate a waiting message."""
        failed = {
            (receiver, number)
            for node in news
            if node != self.settings.node
            for receiver, number in news[node].undelivered
        }
        for message in (incident.message for incident in self.desk.incidents.values()):
            for name in self.outbox.arrivals:
                waiting = (
                    old for old in self.outbox.list_waiting(name) if old.get("incident") == message["incident"]
                )
                if (name, message["id"]) in failed - self._relayed or any(
                    old["id"] != message["id"] for old in waiting
                ):
                    yield {**message, TO: name}
        current = {incident.message["id"] for incident in self.desk.incidents.values()}
        self._relayed = {(name, number) for name, number in self._relayed | failed if number in current}

    def note_rejoin(self, report: str) -> None:
        """Notify that the automatic rejoin has begun to wait for an administrator, other than for the first start."""
        rejoin = parse_report(report)
        node, is_waiting = self.settings.node, rejoin.needs_administrator
        event = Event("needs-administrator", "warning", node, f"{node} waits for an administrator: {rejoin.text}")
        is_news = is_waiting and self.outbox.memory.get("has run") and not self.outbox.memory.get("waiting")
        self.record("waiting", is_waiting, [event] if is_news else [])

    def note_view(self, view: View, now: float, day: int) -> None:
        """Publish the metrics, and notify alarms and the sign of life unless the cluster is still being created."""
        self._metrics, self._looked_at = format_metrics(with_alarms(view.figures), self.settings.node), now
        situation, was = self.desk.situation, self.alarms
        if view.is_running and now > self.started_at + UNREAD_S and not situation.has_command:
            self.record("has run", value=True)  # a cluster that has never been whole must not stay silent
        if not self.outbox.memory.get("has run"):
            return
        temper = partial(temper_alarm, has_writes=situation.service.has_writes, is_planned=situation.is_planned)
        alarms, sends = [*map(temper, judged(view.figures))], view.sends and self.settings.notifies
        self.alarms, events = advance_alarms(was, alarms, now, sends=sends, complete=view.complete)
        self.record("raised", sorted(self.alarms.raised), events)
        active = {alarm: self.alarms.since[alarm.key, alarm.alarm.severity] for alarm in alarms if alarm.on}
        with self._turn:
            self._findings = {situation.service: view.problems} if situation.troubled_s > SHARED_S else {}
            ended = list_ended(self.desk.incidents.keys() - {SERVICE}, alarms, complete=view.complete)
            self._post_incidents(self.desk.advance_alarms(active, ended, now, Clock(time.monotonic(), time.time())))
        if self.alarms.since.keys() != was.since.keys():
            self.changed_at = time.monotonic()
        if day != self.outbox.memory.get("day"):
            self.record("day", day, [describe_day(self.settings.node, alarms)])

    def choose_interval(self, now: float) -> int:
        """Return the seconds between two looks."""
        if now - self.changed_at < 2 * ALERT_S:
            return ALERT_S
        return WATCHED_S if self.alarms.since or now - self.scraped_at < QUIET_S else QUIET_S

    def read_metrics(self) -> str:
        """Return the metrics of the last look, unless the looks have stopped."""
        self.scraped_at = time.monotonic()
        return self._metrics if self.scraped_at - self._looked_at < QUIET_S + WATCHED_S else ""

    def _ask_machine(self, name: str, address: str) -> tuple[str, str]:
        """Return the machine's report, and the reason that applies if the report is empty."""
        is_own, program = name == self.settings.node, "observer" if name in self.settings.observers else "monitor"
        # With two networks, the route to an observer decides which address it can answer.
        source = "" if program == "observer" and has_two_networks(self.settings.cluster) else self.address
        try:
            report = self.reporter.read_report() if is_own else sockets.read_peer_report(source, address)
        except OSError as error:
            return "", f"its {program} does not answer on port {PEER_PORT} ({error})"
        todo = "check the node's /tmp" if program == "monitor" else f"check {observer.UNIT}"
        return report, f"its {program} has no report; {todo}"

    def look(self) -> View:
        """Ask all machines at once."""
        cluster = self.settings.cluster
        machines = {**{node.name: str(node.address) for node in cluster.nodes}, **self.settings.observers}
        with ThreadPoolExecutor(len(machines)) as pool:
            answers = [*zip(machines, pool.map(self._ask_machine, machines, machines.values()), strict=True)]
        reports = {name: report for name, (report, _) in answers if report}
        silent = {name: why for name, (report, why) in answers if not report}
        try:
            return make_view(self.settings, self.join, reports, silent)
        except UNREADABLE:
            LOG.exception("the reports can't be read")
            return View(figures_of((), {}, {}, unread=[cluster.name]))
