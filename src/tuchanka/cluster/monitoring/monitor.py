"""The monitor of a node: ``monitor`` runs the daemon, and ``monitor test`` sends a test message.

It only reads, as the user postgres, and the cluster never waits for it. Each duty has its own thread. A full look
at the cluster is expensive, so a quiet cluster gets few, and a cheap sample of the local servers asks for more.
"""

import logging
import math
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from functools import partial
from pathlib import Path

from tuchanka.cluster.alarms import figures_of, judged
from tuchanka.cluster.monitoring import sockets
from tuchanka.cluster.monitoring.delivery import send_message
from tuchanka.cluster.monitoring.events import (
    AlarmState,
    Event,
    Sample,
    advance_alarms,
    describe_day,
    find_copy_events,
)
from tuchanka.cluster.monitoring.exposition import UNREADABLE, format_metrics, with_alarms
from tuchanka.cluster.monitoring.outbox import Outbox, make_message
from tuchanka.cluster.monitoring.settings import MonitorSettings, read_settings
from tuchanka.cluster.monitoring.view import UNDELIVERABLE, Join, View, make_view
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.rejoin.files import REPORT
from tuchanka.node.rejoin.state import read_text
from tuchanka.node.session import Session
from tuchanka.node.timers import MISUSED, report_exit
from tuchanka.services.monitor import PEER_PORT, SETTINGS, STATE, UNDELIVERED
from tuchanka.topology.types import DAY_S, Instance, Node

LOG = logging.getLogger(__name__)
SAMPLE_S = 1.0
ALERT_S, WATCHED_S, QUIET_S = 30, 60, 300
"""The intervals of the looks: after a change, during an alarm or while Prometheus scrapes, and otherwise."""
SHARED_S = 10.0
"""A report serves all nodes for so long. They look at the same multiples of the interval."""
LONGEST_PAUSE_S, FAILURES_REPORTED = 60, 5
# A WAL receiver is "streaming" before the primary has accepted it; until the first message its two times are equal.
SAMPLE = """select extract(epoch from pg_postmaster_start_time()),
 case when pg_is_in_recovery() then '0' else left(pg_walfile_name(pg_current_wal_lsn()), 8) end,
 (select pid from pg_stat_wal_receiver where status = 'streaming' and last_msg_send_time <> last_msg_receipt_time),
 (select count(*) from pg_stat_get_wal_senders() where state = 'streaming'),
 current_setting('synchronous_standby_names')"""


def take_sample(session: Session, instance: Instance) -> Sample | None:
    """Return the state of the local server, if it answers."""
    if not (row := session.ask(SAMPLE, prepare=True)):
        return None
    started, timeline, receiver, standbys, standby_names = row
    if timeline == "0":
        return Sample(started, receiver=int(receiver or 0))
    files = PairFiles(instance.name)
    is_alone = instance.is_pair and (not standby_names or Path(files.sole).exists())
    epoch = read_text(files.epoch).strip()  # after the mark, which the keeper removes last
    return Sample(started, int(timeline, 16), 0, int(standbys), is_alone, int(epoch) if epoch.isdecimal() else 0)


class Monitor:
    """The state that the threads share. All times are monotonic."""

    def __init__(self, settings: MonitorSettings, join: Join, outbox: Outbox) -> None:
        self.settings, self.join, self.outbox = settings, join, outbox
        self.address = str(settings.cluster.node(settings.node).address)
        self.alarms = AlarmState(raised=frozenset(outbox.memory.get("raised", ())))
        self.changed_at, self.scraped_at = time.monotonic(), -math.inf
        self._metrics, self._looked_at = "", -math.inf
        self._report, self._reported_at, self._reporting = "", -math.inf, threading.Lock()

    def record(self, key: str, value: object, events: Iterable[Event] = ()) -> None:
        """Remember a state, and notify its events."""
        messages = (make_message(self.settings, event) for event in events if self.settings.notifies)
        self.outbox.record(key, value, messages)

    def note_sample(self, instance: str, sample: Sample) -> None:
        """Notify the events of a copy. A copy that has never replicated is still being created."""
        key = f"copy {instance}"
        if was := self.outbox.memory.get(key):
            self.record(key, asdict(sample), find_copy_events(instance, self.settings.node, Sample(**was), sample))
        elif sample.replicates:
            self.record(key, asdict(sample))
            self.record("has run", value=True)

    def note_rejoin(self, report: str) -> None:
        """Notify that the automatic rejoin has begun to wait for an administrator, other than for the first start."""
        state, _, reason = report.strip().partition(" ")
        node, is_waiting = self.settings.node, state == "waiting"
        event = Event("needs-administrator", "warning", node, f"{node} waits for an administrator: {reason}")
        is_news = is_waiting and self.outbox.memory.get("has run") and not self.outbox.memory.get("waiting")
        self.record("waiting", is_waiting, [event] if is_news else [])

    def note_view(self, view: View, now: float, day: int) -> None:
        """Publish the metrics, and notify alarms and the sign of life unless the cluster is still being created."""
        self._metrics, self._looked_at = format_metrics(with_alarms(view.figures), self.settings.node), now
        if not (view.is_running or self.outbox.memory.get("has run")):
            return
        self.record("has run", value=True)
        alarms, was = judged(view.figures), self.alarms
        sends = view.sends and self.settings.notifies
        self.alarms, events = advance_alarms(was, alarms, view.problems, now, sends=sends, complete=view.complete)
        self.record("raised", sorted(self.alarms.raised), events)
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

    def read_report(self) -> str:
        """Return this node's report, or raise ``OSError``."""
        with self._reporting:
            if time.monotonic() - self._reported_at > SHARED_S:
                self._report = sockets.read_own_report()
                self._reported_at = time.monotonic()
            return self._report

    def _ask_node(self, node: Node) -> tuple[str, str]:
        """Return the node's report, and the reason that applies if the report is empty."""
        is_own = node.name == self.settings.node
        try:
            report = self.read_report() if is_own else sockets.read_peer_report(self.address, str(node.address))
        except OSError as error:
            return "", f"its monitor does not answer on port {PEER_PORT} ({error})"
        return report, "its monitor has no report; check the node's /tmp"

    def look(self) -> View:
        """Ask all nodes at once."""
        cluster = self.settings.cluster
        with ThreadPoolExecutor(len(cluster.nodes)) as pool:
            answers = [*zip(cluster.nodes, pool.map(self._ask_node, cluster.nodes), strict=True)]
        reports = {node.name: report for node, (report, _) in answers if report}
        silent = {node.name: why for node, (report, why) in answers if not report}
        try:
            return make_view(self.settings, self.join, reports, silent)
        except UNREADABLE:
            LOG.exception("the reports can't be read")
            return View(figures_of((), {}, {}, unread=[cluster.name]))


def _watch_node(monitor: Monitor) -> None:
    own = [instance for instance in monitor.settings.cluster.instances if monitor.settings.node in instance.nodes]
    sessions = {instance.name: Session(instance.paths.sockets, instance.port, "tuchanka-monitor") for instance in own}
    last: dict[str, Sample | None] = {}
    while True:
        for instance in own:
            sample = take_sample(sessions[instance.name], instance)
            if sample != last.get(instance.name):
                last[instance.name], monitor.changed_at = sample, time.monotonic()
                if sample:
                    monitor.note_sample(instance.name, sample)
        monitor.note_rejoin(read_text(REPORT))
        time.sleep(SAMPLE_S)


def _watch_cluster(monitor: Monitor) -> None:
    while True:
        began = time.time()
        time.sleep(ALERT_S - began % ALERT_S)
        tick, now = (int(began) // ALERT_S + 1) * ALERT_S, time.monotonic()
        if tick % monitor.choose_interval(now) == 0:
            monitor.note_view(monitor.look(), round(now), tick // DAY_S)


def _deliver_messages(outbox: Outbox) -> None:
    failures = 0
    while True:
        outbox.arrival.clear()
        if not outbox.messages:
            outbox.arrival.wait(DAY_S)
        elif failure := outbox.deliver_next(send_message):
            failures += 1
            LOG.warning("a message was not delivered: %s", failure)
            if failures >= FAILURES_REPORTED:
                text = f"{UNDELIVERABLE}: {failure}; correct that, and run 'tuchanka notify'\n"
                Path(UNDELIVERED).write_text(text, encoding="utf-8")
            outbox.arrival.wait(min(2**failures, LONGEST_PAUSE_S))
        else:
            failures = 0
            Path(UNDELIVERED).unlink(missing_ok=True)


def _listen(address: str, port: int, networks: list[str], answer: Callable[[socket.socket], None]) -> None:
    """Keep trying, since a port that another program has taken must not stop the notifications."""
    while True:
        try:
            sockets.serve_clients(address, port, networks, answer)
        except OSError as error:
            LOG.warning("can't listen on port %d: %s", port, error)
        time.sleep(LONGEST_PAUSE_S)


def _list_duties(monitor: Monitor) -> list[Callable[[], None]]:
    settings = monitor.settings
    peers = [str(node.address) for node in settings.cluster.nodes]
    duties: list[Callable[[], None]] = [
        partial(_watch_node, monitor),
        partial(_watch_cluster, monitor),
        partial(_listen, monitor.address, PEER_PORT, peers, partial(sockets.answer_peer, monitor.read_report)),
    ]
    if settings.notifies:
        duties.append(partial(_deliver_messages, monitor.outbox))
    if metrics := settings.metrics:
        address, clients = "" if metrics.client_networks else "127.0.0.1", ["127.0.0.1", *metrics.client_networks]
        answer = partial(sockets.answer_scrape, monitor.read_metrics)
        duties.append(partial(_listen, address, metrics.port, clients, answer))
    return duties


def run_monitor(join: Join) -> int:
    """Run the program. The daemon ends when a thread has failed or its settings change, and systemd restarts it."""
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    text = Path(SETTINGS).read_text(encoding="utf-8")
    settings = read_settings(text)
    if sys.argv[1:] == ["test"]:
        event = Event("test", "info", settings.node, f"this is a test message from {settings.node}")
        failure = send_message(make_message(settings, event))
        return report_exit(failure, 1) if failure else 0
    if sys.argv[1:]:
        return report_exit("usage: monitor [test]", MISUSED)
    duties = _list_duties(Monitor(settings, join, Outbox(STATE)))
    threads = [threading.Thread(target=duty, daemon=True) for duty in duties]
    for thread in threads:
        thread.start()
    while read_text(SETTINGS) == text:
        if not all(thread.is_alive() for thread in threads):
            return 1
        time.sleep(SHARED_S)
    return 0
