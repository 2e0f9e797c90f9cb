"""The monitor of a node: ``monitor`` runs the daemon, and ``monitor test`` sends a test message.

It only reads, as the user postgres, and the cluster never waits for it. Each duty has its own thread. A full look
at the cluster is expensive, so a quiet cluster gets few, and a cheap sample of the local servers asks for more.
"""

import itertools
import logging
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from tuchanka.cluster import open_changes
from tuchanka.cluster.incidents.desk import Clock
from tuchanka.cluster.incidents.news import News, read_news, write_news
from tuchanka.cluster.monitoring import sockets
from tuchanka.cluster.monitoring.copy_watch import VIP_FAILURES, Sample
from tuchanka.cluster.monitoring.delivery import read_receivers, send_message
from tuchanka.cluster.monitoring.exposition import UNREADABLE
from tuchanka.cluster.monitoring.interface import Interface
from tuchanka.cluster.monitoring.monitor import Monitor
from tuchanka.cluster.monitoring.outbox import Outbox, make_message
from tuchanka.cluster.monitoring.sampling import can_reach_vip, list_stalls, take_sample
from tuchanka.cluster.monitoring.settings import MonitorSettings, read_settings
from tuchanka.cluster.monitoring.view import Join
from tuchanka.cluster.monitoring.workload import WorkloadReader
from tuchanka.node.common.files import REPORT
from tuchanka.node.common.text import read_text
from tuchanka.node.events import log
from tuchanka.node.links import settings as link_settings
from tuchanka.node.rejoin.state import measure_age
from tuchanka.node.session import Session
from tuchanka.node.timers import MISUSED, report_exit
from tuchanka.services.monitor import ALERT_S, PEER_PORT, RECEIVERS, SETTINGS, STATE, UNDELIVERED
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.monitoring import Receiver
from tuchanka.topology.types import DAY_S, Node

LOG = logging.getLogger(__name__)

SAMPLE_S, NEWS_S, STIRRED_S = 1.0, 5.0, 2.0
"""The intervals of the samples, of the news, and of the news while something is happening."""
VIP_SAMPLES, STALL_SAMPLES, FAILURES_RECORDED = 5, 15, 2
LONGEST_PAUSE_S, FAILURES_REPORTED = 60, 5


def _watch_copy(monitor: Monitor, instance: Instance) -> None:
    """Sample a local PostgreSQL server and the network links forever, and give the results to the monitor.

    A standby also probes the primary's VIP. A change wakes the thread that exchanges status with the other nodes.
    """
    session = Session(instance.paths.sockets, instance.port, "tuchanka-monitor")
    last: Sample | None = None
    stalls: list[str] = []
    node, last_links = monitor.settings.cluster.node(monitor.settings.node), tuple[link_settings.LinkState, ...]()
    watch, interface = monitor.watches[instance.name], Interface(str(find_client_address(node)))
    for number in itertools.count():
        asked_at = time.time()
        sample, news = take_sample(session, instance)
        seen_at = time.time() if sample else asked_at
        links = link_settings.parse_links(read_text(link_settings.REPORT)) if node.client_address else ()
        if monitor.receivers and number % STALL_SAMPLES == 0:
            stalls = list_stalls(session) if news.role == "primary" else []
        news = replace(news, has_clients=not link_settings.lacks_clients(links), stalls=stalls)
        has_link = interface.has_link and news.has_clients
        monitor.note_sample(instance.name, sample, news, seen_at, has_link=has_link)
        if instance.has_vip and (watch.vip_failures or number % VIP_SAMPLES == 0):
            can_judge = has_link and news.streams and monitor.expects_vip(instance.name)
            has_failed = can_judge and not can_reach_vip(instance)
            probed_at = seen_at if has_failed else time.time()
            vip = str(instance.primary_vip.address)
            problem = next((link.problem for link in links if link.network == "client"), "")
            monitor.log_events(watch.note_vip(vip, probed_at, has_failed=has_failed, link_problem=problem))
        monitor.copies[instance.name] = replace(news, reaches_vip=watch.vip_failures < VIP_FAILURES)
        monitor.reporter.sampled_at[instance.name] = time.time()
        if (sample, links) != (last, last_links):
            last, last_links, monitor.changed_at = sample, links, time.monotonic()
            monitor.stirred.set()
        slept_at, pause_s = time.time(), SAMPLE_S / 4 if watch.expects_service else SAMPLE_S
        if interface.wait(pause_s) and time.time() < slept_at + pause_s:  # unless the machine was paused
            watch.note_steady(time.time())


class _Peer:
    """Asks another node's monitor for its news, and records an event when that node falls silent."""

    def __init__(self, node: Node, own_address: str) -> None:
        self.name, self._address, self._own_address = node.name, str(node.address), own_address
        self._failures, self._heard_at, self._asked_at = 0, 0.0, 0.0

    def fetch_news(self) -> News | None:
        """Return the peer monitor's status, or ``None``; log an event when the node has become unreachable."""
        if not self._failures:
            self._asked_at = time.time()
        try:
            text = sockets.read_peer_news(self._own_address, self._address)
            self._failures, self._heard_at = 0, time.time()
            return read_news(text)
        except sockets.NodeUnreachable:
            self._failures += 1
            if self._failures == FAILURES_RECORDED:
                facts = f"since={self._heard_at:.3f} waited_s={time.time() - self._asked_at:.3f}"
                LOG.warning(
                    "%s does not answer on the network [event: node-silent %s %s]", self.name, self.name, facts
                )
        except UNREADABLE as error:  # the next look reports a monitor that stays silent
            LOG.debug("%s has no news: %r", self.name, error)
        return None


def _watch_peers(monitor: Monitor) -> None:
    """Exchange status with the other nodes' monitors forever; more often unless the cluster is healthy and quiet."""
    node = monitor.settings.node
    peers = [_Peer(peer, monitor.address) for peer in monitor.settings.cluster.nodes if peer.name != node]
    with ThreadPoolExecutor(len(peers) or 1) as pool:
        while True:
            monitor.stirred.clear()
            answers = zip(peers, pool.map(_Peer.fetch_news, peers), strict=True)
            peer_news = {peer.name: news for peer, news in answers if news}
            monitor.note_news({node: _read_own_news(monitor), **peer_news}, Clock(time.monotonic(), time.time()))
            is_quiet = monitor.desk.situation.service.is_whole and not monitor.desk.situation.story
            monitor.stirred.wait(NEWS_S if is_quiet else STIRRED_S)


def _read_own_news(monitor: Monitor) -> News:
    """Return this node's status for its peers; a record of open changes is preceded by a line with its age."""
    news = monitor.gather_news(log.read_latest(log.LOG), read_text(REPORT))
    changes = read_text(open_changes.FILE)
    return replace(news, changes=f"{measure_age(open_changes.FILE):.0f}\n{changes}") if changes else news


def _watch_cluster(monitor: Monitor) -> None:
    """Forever observe the cluster, or refresh only this node's report, at the same ticks on all nodes."""
    while True:
        began = time.time()
        time.sleep(ALERT_S - began % ALERT_S)
        tick, now = (int(began) // ALERT_S + 1) * ALERT_S, time.monotonic()
        if monitor.settings.has_exchange and tick % monitor.choose_interval(now) == 0:
            monitor.note_view(monitor.look(), round(now))
        elif monitor.reporter.is_due(tick):
            try:
                monitor.reporter.read_report()
            except OSError as error:
                LOG.warning("the node's report has failed: %s", error)


def _deliver_messages(monitor: Monitor, receiver: Receiver, complaints: dict[str, str]) -> None:
    """Send a receiver's messages forever, and note repeated failures in ``complaints``, by the receiver's name."""
    outbox, arrival, failures = monitor.outbox, monitor.outbox.arrivals[receiver.name], 0
    monitor.wait_for_news()
    while True:
        arrival.clear()
        if not outbox.list_waiting(receiver.name):
            arrival.wait(DAY_S)
        elif failure := outbox.deliver_next(partial(send_message, receiver), receiver.name):
            failures += 1
            LOG.warning("a message was not delivered: %s (%s)", failure, receiver.key)
            if failures >= FAILURES_REPORTED:
                problem = f"{receiver.key} does not get its messages: {failure}"
                complaints[receiver.name] = f"{problem}; correct that, and run 'tuchanka notify'\n"
            arrival.wait(min(2**failures, LONGEST_PAUSE_S))
            monitor.wait_for_news()  # another node may have closed the incident meanwhile
        else:
            failures, complaints[receiver.name] = 0, ""


def _serve_port(port: int, make_server: Callable[[], sockets.MonitorServer]) -> None:
    """Serve a port forever. A port that another program has taken is tried again, and stops no notification."""
    while True:
        try:
            with make_server() as server:
                server.serve_forever(SAMPLE_S)
        except OSError as error:
            LOG.warning("can't listen on port %d: %s", port, error)
        time.sleep(LONGEST_PAUSE_S)


def _list_duties(monitor: Monitor, complaints: dict[str, str]) -> list[Callable[[], None]]:
    """Return the endless loop of each monitor thread; ``complaints`` collects each receiver's delivery problem.

    Each receiver of notifications has its own thread, so one that hangs delays no other.
    """
    settings = monitor.settings
    duties: list[Callable[[], None]] = [
        *(partial(_watch_copy, monitor, settings.cluster.instance(name)) for name in monitor.copies),
        partial(_watch_cluster, monitor),
        *(partial(_deliver_messages, monitor, receiver, complaints) for receiver in monitor.receivers),
    ]
    if settings.has_exchange:
        peers = [str(node.address) for node in settings.cluster.nodes]
        answers = monitor.reporter.read_report, lambda: write_news(_read_own_news(monitor))
        duties.append(partial(_watch_peers, monitor))
        duties.append(partial(_serve_port, PEER_PORT, lambda: sockets.PeerServer(monitor.address, peers, *answers)))
    if metrics := settings.metrics:
        workload = WorkloadReader(settings)

        def read_metrics() -> str:
            text = monitor.read_metrics()
            return text and text + workload.read()

        duties.append(partial(_serve_port, metrics.port, lambda: sockets.MetricsServer(metrics, read_metrics)))
    return duties


def _send_tests(settings: MonitorSettings, receivers: Sequence[Receiver]) -> int:
    """Send a test message to each receiver at once, and return the program's exit status."""
    message = make_message(settings, "test", f"this is a test message from {settings.node}")
    with ThreadPoolExecutor(len(receivers) or 1) as pool:
        results = zip(receivers, pool.map(partial(send_message, message=message), receivers), strict=True)
        failures = [f"{receiver.name}{receiver.name and ': '}{why}" for receiver, why in results if why]
    if not receivers:
        failures.append("the node has no receiver; run 'tuchanka apply'")
    return report_exit("; ".join(failures), 1) if failures else 0


def run_monitor(join: Join) -> int:
    """Run a node's monitor daemon, or send a test message with the argument ``test``; return the exit status.

    ``join`` is the stack's function from the nodes' reports to the cluster's state. The daemon ends when a thread has
    failed or its settings change, and systemd restarts it.
    """
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    texts = Path(SETTINGS).read_text(encoding="utf-8"), read_text(RECEIVERS)
    settings, receivers = read_settings(texts[0]), read_receivers(texts[1])
    if sys.argv[1:] == ["test"]:
        return _send_tests(settings, receivers)
    if sys.argv[1:]:
        return report_exit("usage: monitor [test]", MISUSED)
    complaints = {receiver.name: "" for receiver in receivers}
    outbox = Outbox(STATE, [*complaints])
    if not settings.has_exchange and outbox.memory.has_run:  # a later receiver must not get old incidents
        Path(STATE).unlink()
        outbox = Outbox(STATE, [])
    monitor = Monitor(settings, join, outbox, receivers)
    duties = _list_duties(monitor, complaints)
    threads = [threading.Thread(target=duty, daemon=True) for duty in duties]
    for thread in threads:
        thread.start()
    while (read_text(SETTINGS), read_text(RECEIVERS)) == texts:
        if not all(thread.is_alive() for thread in threads):
            return 1
        if undelivered := "".join(complaints.values()):
            Path(UNDELIVERED).write_text(undelivered, encoding="utf-8")
        else:
            Path(UNDELIVERED).unlink(missing_ok=True)
        monitor.reporter.publish_observation()
        time.sleep(STIRRED_S)
    return 0
