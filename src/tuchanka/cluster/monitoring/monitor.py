"""The state of a node's monitor, which turns samples, news and looks into metrics and messages.

Each thread of ``daemon`` has its own entry: ``note_sample`` for a local server, ``note_news`` after an exchange with
the other nodes, and ``note_view`` after a look at the whole cluster. One lock guards the desk and the memory.
"""

import logging
import math
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.incidents.desk import SERVICE, Clock, Desk
from tuchanka.cluster.incidents.news import CopyNews, Incident, Message, News
from tuchanka.cluster.incidents.service import Service
from tuchanka.cluster.monitoring import sockets
from tuchanka.cluster.monitoring.alarm_timing import UNREAD_S, AlarmOnsets, date_alarms, list_ended, temper_alarm
from tuchanka.cluster.monitoring.copy_watch import VIP_FAILURES, CopyWatch, Sample
from tuchanka.cluster.monitoring.exposition import UNREADABLE, format_metrics, with_alarms
from tuchanka.cluster.monitoring.memory import CopyRecord
from tuchanka.cluster.monitoring.outbox import TO, Outbox, make_message
from tuchanka.cluster.monitoring.reporter import SHARED_S, Reporter
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.cluster.monitoring.view import Join, View, make_view
from tuchanka.node.events import log
from tuchanka.services import observer
from tuchanka.services.monitor import ALERT_S, PEER_PORT, QUIET_S, WATCHED_S
from tuchanka.topology.monitoring import Receiver

LOG = logging.getLogger(__name__)
READY_S, HEARTBEAT_S = 5.0, 60.0


class Monitor:
    """The state that the threads share. Its times are monotonic, and ``stirred`` asks for an early exchange."""

    def __init__(self, settings: MonitorSettings, join: Join, outbox: Outbox, receivers: Sequence[Receiver]) -> None:
        self.settings, self.join, self.outbox, self.receivers = settings, join, outbox, receivers
        self.address = str(settings.cluster.node(settings.node).address)
        instances = [instance.name for instance in settings.cluster.instances if settings.node in instance.nodes]
        self.copies = dict.fromkeys(instances, CopyNews("unknown"))
        self.watches = {instance: self._resume_watch(instance) for instance in instances}
        self.reporter = Reporter(self.copies)
        self.desk = Desk(settings.deployment, settings.cluster, settings.node, outbox.memory.desk)
        self.stirred = threading.Event()
        self.started_at = self.changed_at = time.monotonic()
        self._lock = threading.Condition()
        self._scraped_at = self._looked_at = self._heartbeat_at = -math.inf
        self._metrics = ""
        self._alarm_onsets: AlarmOnsets = {}
        # The findings of the last look, which hold only while the service is in the state that it had then.
        self._findings: dict[Service, Sequence[str]] = {}
        # The receiver and the ID of each current message that this node has queued for another node.
        self._relayed: set[tuple[str, str]] = set()

    def _resume_watch(self, instance: str) -> CopyWatch:
        """Return the watch of a local server, in the state that it had before the monitor's restart."""
        sample, lacks_vip = self.outbox.memory.copies.get(instance, CopyRecord())
        return CopyWatch(self.settings.node, instance, sample, VIP_FAILURES if lacks_vip else 0)

    def note_sample(
        self, instance: str, sample: Sample | None, news: CopyNews, wall: float, *, has_link: bool = True
    ) -> None:
        """Log the events since a local server's last sample, and store the new one, taken at the Unix time ``wall``.

        ``sample`` is ``None`` if the server gave no answer, and ``news`` has its role and replication status.
        """
        watch = self.watches[instance]
        self.log_events(watch.note_sample(sample, news, wall, has_link=has_link))
        record = CopyRecord(watch.last, watch.vip_failures >= VIP_FAILURES)
        with self._lock:
            memory = self.outbox.memory
            self.outbox.record(replace(memory, copies={**memory.copies, instance: record}))

    def log_events(self, events: Iterable[log.NodeEvent]) -> None:
        """Write events to the journal, from which the recorder takes them."""
        for event in events:
            LOG.info("%s", log.format_mark(event))
            self.stirred.set()

    def gather_news(self, events: Sequence[log.NodeEvent], rejoin: str) -> News:
        """Return the status that this monitor sends to its peers, given its events and its rejoin report."""
        is_ready = self.outbox.memory.has_run and time.monotonic() >= self.started_at + READY_S
        incidents, settled = {**self.desk.incidents}, {**self.desk.settled}
        return News({**self.copies}, events, rejoin, incidents, settled, self.outbox.list_undelivered(), is_ready)

    def expects_vip(self, instance: str) -> bool:
        """Say whether the instance's primary has last said that it has its VIP."""
        copies = (news.copies.get(instance) for news in self.desk.situation.news.values())
        return any(copy and copy.role == "primary" and copy.has_vip for copy in copies)

    def note_news(self, news: Mapping[str, News], clock: Clock) -> None:
        """Process each answering monitor's status, and queue the availability incident's message and a heartbeat."""
        with self._lock:
            earlier_signs = self._list_signs()
            self.desk.hear(news, clock)
            if earlier_signs != self._list_signs():
                self.changed_at = clock.steady
            service = self.desk.situation.service
            incidents = []
            if self.outbox.memory.has_run:
                incidents = self.desk.advance_service(self._findings.get(service, ()), clock)
            else:
                self.desk.settle(self.settings.node)  # the events of the others may belong to an open incident
                if service.is_whole or any(node_news.is_ready for node_news in news.values()):
                    self._end_creation()
            self._queue_incidents(incidents, [*self._list_relayed(news)])
            if service.has_writes and clock.steady >= self._heartbeat_at + HEARTBEAT_S:
                self._heartbeat_at = clock.steady
                heartbeat = make_message(self.settings, "heartbeat", service.summary)
                self.outbox.record(self.outbox.memory, self._address_message(heartbeat, "info"))
            self._lock.notify_all()

    def _list_signs(self) -> list[str]:
        """Return what the nodes' news say about open changes and stalls; any difference asks for an early look."""
        situation = self.desk.situation
        stalls = (kind for news in situation.news.values() for copy in news.copies.values() for kind in copy.stalls)
        return [*(change.state for change in situation.changes), *stalls]

    def wait_for_news(self) -> None:
        """Wait until the next status exchange with the other nodes' monitors has ended, for at most ``ALERT_S``."""
        with self._lock:
            self._lock.wait(ALERT_S)

    def _end_creation(self) -> None:
        """Remember that the cluster has run, so that its trouble opens incidents from now on."""
        self.outbox.record(replace(self.outbox.memory, has_run=True))

    def _address_message(self, message: Message, severity: str) -> list[Message]:
        """Return a copy of the message for each receiver that wants its kind at this severity."""
        receivers = (receiver for receiver in self.receivers if receiver.wants(message["event"], severity))
        return [{**message, TO: receiver.name} for receiver in receivers]

    def _queue_incidents(self, incidents: Sequence[Incident], relayed: Sequence[Message] = ()) -> None:
        """Queue the incidents' new notifications and the ``relayed`` ones, and save the incident records with them.

        An incident's highest severity so far selects the receivers, so each receiver also hears of its end.
        """
        messages = [*relayed]
        for incident in incidents:
            messages += self._address_message(incident.message, incident.peak)
            LOG.info("incident: %s (%s)", incident.message["text"].replace("\n", " "), incident.message["severity"])
        self.outbox.record(replace(self.outbox.memory, desk=self.desk.make_record()), messages)

    def _list_relayed(self, news: Mapping[str, News]) -> Iterator[Message]:
        """Yield the incident notifications that this node has to queue besides its own, each with its receiver.

        That is an incident's latest message if a peer's status (``news``) says that its delivery has failed, or if an
        older message waits here. Each failure is remembered, and so relayed only once.
        """
        peer_news = (node_news for node, node_news in news.items() if node != self.settings.node)
        failed = {(receiver, message_id) for peer in peer_news for receiver, message_id in peer.undelivered}
        messages = [incident.message for incident in self.desk.incidents.values()]
        for message in messages:
            for receiver in self.receivers:
                is_new_failure = (receiver.name, message["id"]) in failed - self._relayed
                if is_new_failure or self.outbox.has_outdated(receiver.name, message):
                    yield {**message, TO: receiver.name}
        current_ids = {message["id"] for message in messages}
        self._relayed = {
            (name, message_id) for name, message_id in self._relayed | failed if message_id in current_ids
        }

    def note_view(self, view: View, now: float) -> None:
        """Publish the metrics of a cluster observation at the monotonic time ``now``, and queue alarm notifications.

        No notification is queued while the cluster is still being created.
        """
        self._metrics, self._looked_at = format_metrics(with_alarms(view.metrics), self.settings.node), now
        with self._lock:
            situation = self.desk.situation
            if view.is_running and now > self.started_at + UNREAD_S and not situation.has_command:
                self._end_creation()  # a cluster that has never been whole must not stay silent
            if self.outbox.memory.has_run:
                self._findings = {situation.service: view.problems} if situation.troubled_s > SHARED_S else {}
                self._advance_alarms(view, now)

    def _advance_alarms(self, view: View, now: float) -> None:
        """Note since when each alarm of the view is on, and queue the incidents that open, change or close."""
        situation = self.desk.situation
        alarms = [
            temper_alarm(alarm, has_writes=situation.service.has_writes, is_planned=situation.is_planned)
            for alarm in judge_alarms(view.metrics)
        ]
        onsets = date_alarms(self._alarm_onsets, alarms, now)
        if onsets.keys() != self._alarm_onsets.keys():
            self.changed_at = time.monotonic()
        self._alarm_onsets = onsets
        active = {alarm: onsets[alarm.key, alarm.alarm.severity] for alarm in alarms if alarm.on}
        ended = list_ended(self.desk.incidents.keys() - {SERVICE}, alarms, complete=view.complete)
        self._queue_incidents(self.desk.advance_alarms(active, ended, now, Clock(time.monotonic(), time.time())))

    def choose_interval(self, now: float) -> int:
        """Return the seconds between observations: least after a change, medium with alarms or scrapes, else most."""
        if now - self.changed_at < 2 * ALERT_S:
            return ALERT_S
        return WATCHED_S if self._alarm_onsets or now - self._scraped_at < QUIET_S else QUIET_S

    def read_metrics(self) -> str:
        """Note a scrape, and return the last observation's metrics; empty if the observations have stopped."""
        self._scraped_at = time.monotonic()
        return self._metrics if self._scraped_at - self._looked_at < QUIET_S + WATCHED_S else ""

    def _fetch_report(self, machine: str, address: str) -> tuple[str, str]:
        """Return the machine's report, and the reason that applies if the report is empty."""
        program = "observer" if machine in self.settings.observers else "monitor"
        source = self.settings.choose_source(machine)
        try:
            is_local = machine == self.settings.node
            report = self.reporter.read_report() if is_local else sockets.read_peer_report(source, address)
        except OSError as error:
            return "", f"its {program} does not answer on port {PEER_PORT} ({error})"
        hint = "check the node's /tmp" if program == "monitor" else f"check {observer.UNIT}"
        return report, f"its {program} has no report; {hint}"

    def look(self) -> View:
        """Fetch the reports of all machines at once, and join them to a view of the cluster."""
        cluster, machines = self.settings.cluster, self.settings.machines
        with ThreadPoolExecutor(len(machines)) as pool:
            answers = [*zip(machines, pool.map(self._fetch_report, machines, machines.values()), strict=True)]
        reports = {name: report for name, (report, _) in answers if report}
        silent = {name: why for name, (report, why) in answers if not report}
        try:
            return make_view(self.settings, self.join, reports, silent)
        except UNREADABLE:
            LOG.exception("the reports can't be read")
            return View(measure_clusters((), {}, {}, unread=[cluster.name]))
