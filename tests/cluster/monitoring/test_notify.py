"""What a node's monitor notifies, how it delivers, and how a topology asks for it."""

import json
import logging
import math
import re
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import IPv4Address
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.cluster.monitoring.test_alarms import GONE, HEALTHY, NO_QUORUM, copies
from tests.conftest import ROOT
from tests.patience import HANGS_S
from tests.refusals import raises_code
from tests.stacks.pacemaker.views import A, B
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.cluster.alarm_rules import ALARMS
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.deployment import secrets
from tuchanka.cluster.incidents import desk
from tuchanka.cluster.incidents.desk import Clock
from tuchanka.cluster.incidents.news import CopyNews, News
from tuchanka.cluster.incidents.service import Service
from tuchanka.cluster.monitoring import delivery, sockets
from tuchanka.cluster.monitoring.copy_watch import Sample
from tuchanka.cluster.monitoring.monitor import ALERT_S, QUIET_S, WATCHED_S, Monitor
from tuchanka.cluster.monitoring.outbox import TO, TURN, Outbox, make_message
from tuchanka.cluster.monitoring.settings import make_settings, read_settings, write_settings
from tuchanka.cluster.monitoring.view import View, make_view
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.pki import make_certificate
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.install.inventory import list_ports
from tuchanka.manage.install.own_files import read_url
from tuchanka.manage.lint.monitoring import check_monitoring
from tuchanka.node.rejoin.report import RejoinReport, format_report
from tuchanka.services.node_package import LINK, render_package
from tuchanka.stacks.pacemaker.monitor import join_texts
from tuchanka.topology.load import load, parse
from tuchanka.topology.monitoring import Metrics, Notify, Receiver
from tuchanka.topology.traits import NAMES
from tuchanka.topology.types import Topology

SETTINGS = replace(make_settings(load(None), A), notifies=True)
STANDBY, PRIMARY = Sample("1", receiver=7), Sample("1", timeline=2, standbys=1)
ALONE = replace(PRIMARY, is_alone=True)
NOTIFY = '[notify]\ncommand = "true"\n'
WHOLE = {
    A: News({"krogan2": CopyNews("primary", standbys=[B])}),
    B: News({"krogan2": CopyNews("standby", streams=True)}),
}
MISSING = make_view(SETTINGS, lambda *_: copies(**{B: GONE}), {A: "", B: ""}, {})
SEEN = Path(__file__).with_name("seen")


def make_servers(tables: str = "") -> Topology:
    return parse((ROOT / "tests/servers.toml").read_text() + tables, "servers.toml")


def boot(folder: Path, *, has_run: bool = True) -> Monitor:
    """Return a monitor that has heard of a whole cluster, and is the sender of its incidents."""
    monitor = Monitor(SETTINGS, join_texts, Outbox(str(folder / "state.json")), Notify("true").list_receivers())
    if has_run:
        monitor.note_news(WHOLE, Clock(time.monotonic(), time.time()))
    return monitor


def show(monitor: Monitor, sample: Sample) -> None:
    monitor.note_sample("krogan2", sample, CopyNews("primary" if sample.timeline else "standby"), 1)


def see(state: ClusterState) -> View:
    return make_view(SETTINGS, lambda *_: state, {A: "", B: ""}, {})


def list_waiting(monitor: Monitor) -> list[str]:
    return [
        f"{message.get('state', message['event'])} {message['alarm']}".strip() for message in monitor.outbox.messages
    ]


@pytest.fixture(autouse=True)
def patient_sender(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(desk, "SILENT_S", math.inf)


@pytest.mark.parametrize(
    ("was", "now", "events"),
    [
        (PRIMARY, PRIMARY, []),
        (STANDBY, STANDBY, []),
        (STANDBY, PRIMARY, ["promoted"]),
        (STANDBY, ALONE, ["promoted", "running-alone"]),
        (PRIMARY, replace(PRIMARY, started="2"), []),
        (PRIMARY, replace(PRIMARY, timeline=4), ["promoted"]),
        (ALONE, PRIMARY, ["synchronous"]),
        (ALONE, Sample("2"), []),
        (PRIMARY, STANDBY, ["rejoined"]),
        (STANDBY, replace(STANDBY, is_paused=True), ["replay-paused"]),
        (replace(STANDBY, is_paused=True), STANDBY, ["replay-resumed"]),
        (replace(STANDBY, is_paused=True), PRIMARY, ["promoted"]),
        (STANDBY, replace(STANDBY, started="2"), ["rejoined"]),
    ],
)
def test_events_are_found_even_across_a_restart(
    was: Sample, now: Sample, events: list[str], tmp_path: Path, caplog: pytest.LogCaptureFixture
):
    show(boot(tmp_path), was)
    with caplog.at_level(logging.INFO):
        show(boot(tmp_path), now)
    assert [kind for kind in re.findall(r"\[event: (\S+)", caplog.text) if kind != "serving"] == events


def raise_alarm(monitor: Monitor) -> None:
    for now in (0, 300):
        monitor.note_view(MISSING, now)


def test_a_reboot_neither_loses_nor_repeats_a_message(tmp_path: Path):
    raise_alarm(boot(tmp_path))
    assert boot(tmp_path).outbox.deliver_next(lambda _: "refused") == "refused"
    assert list_waiting(boot(tmp_path)) == ["opened StandbyMissing"]
    boot(tmp_path).outbox.deliver_next(lambda _: "")
    raise_alarm(boot(tmp_path))
    assert list_waiting(boot(tmp_path)) == []


def test_an_update_loses_no_message_and_repeats_no_incident(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The monitor of 0.4.0 has written the file, after a promotion and an alarm, while its receiver was down."""
    stored = json.loads(shutil.copy(SEEN / "state.json", tmp_path / "state.json").read_text())
    monkeypatch.setattr(desk, "REMIND_S", {"warning": math.inf})
    monitor, delivered = boot(tmp_path), []
    raise_alarm(monitor)
    show(monitor, PRIMARY)
    while monitor.outbox.messages:
        monitor.outbox.deliver_next(lambda message: delivered.append(message["id"]) or "")
    assert delivered == [message["id"] for message in stored["messages"] if not message["receiver"]] != []
    monitor.note_view(see(HEALTHY), 400)
    assert list_waiting(monitor) == ["closed StandbyMissing"]


def test_a_cluster_that_is_being_created_is_silent(tmp_path: Path):
    monitor = boot(tmp_path, has_run=False)
    for now in (1000, 2000):
        monitor.note_news({A: News({"krogan2": CopyNews("down")}, is_ready=False)}, Clock(now, now))
        monitor.note_view(replace(see(NO_QUORUM), is_running=False), now)
    assert (list_waiting(monitor), monitor.outbox.memory.has_run) == ([], False)


def test_neither_a_broken_disk_nor_a_rejected_message_blocks_delivery(tmp_path: Path):
    (tmp_path / "file").touch()
    outbox = boot(tmp_path / "file").outbox
    outbox.record(outbox.memory, [make_message(SETTINGS, "test", text) | {TO: ""} for text in ("bad", "good")])
    for _ in range(TURN + 1):
        outbox.deliver_next(lambda message: "rejected" * message["text"].endswith("bad"))
    assert [message["text"] for message in outbox.messages] == ["tuchanka2: bad"]


def test_an_alarm_waits_for_its_delay_and_is_closed_only_when_it_has_ended(tmp_path: Path):
    monitor = boot(tmp_path)
    for now, view in ((0, MISSING), (200, see(HEALTHY)), (300, MISSING), (599, MISSING)):
        monitor.note_view(view, now)
    assert list_waiting(monitor) == []
    for view in (MISSING, MISSING, see(NO_QUORUM), View(measure_clusters((), {}, {}, unread=["tuchanka2"]))):
        monitor.note_view(view, 600)
    assert list_waiting(monitor) == ["opened StandbyMissing"]
    boot(tmp_path).note_view(see(HEALTHY), 0)
    assert list_waiting(boot(tmp_path)) == ["closed StandbyMissing"]


def test_a_stall_on_another_node_asks_for_an_early_look(tmp_path: Path):
    monitor = boot(tmp_path)
    for stalls, interval in (([], QUIET_S), (["lock"], ALERT_S), (["lock"], QUIET_S), ([], ALERT_S)):
        now = monitor.changed_at + 100
        news = {"tuchanka2a": News(), "tuchanka2b": News({"krogan2": CopyNews("primary", stalls=stalls)})}
        monitor.note_news(news, Clock(now, now))
        assert monitor.choose_interval(now) == interval


def test_a_quiet_cluster_gets_few_looks(tmp_path: Path):
    monitor = boot(tmp_path)
    assert [monitor.choose_interval(monitor.changed_at + later) for later in (1, 100)] == [ALERT_S, QUIET_S]
    monitor.note_view(see(NO_QUORUM), 0)
    assert monitor.choose_interval(monitor.changed_at + 100) == WATCHED_S


@contextmanager
def serving(server: sockets.MonitorServer) -> Iterator[tuple[str, int]]:
    with server:
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield "127.0.0.1", server.server_address[1]
        finally:
            server.shutdown()


def scrape(place: tuple[str, int], path: str = "/metrics", source: str = "127.0.0.1") -> tuple[int, str]:
    with closing(HTTPConnection(*place, timeout=HANGS_S, source_address=(source, 0))) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_a_client_of_another_network_gets_no_metrics():
    with serving(sockets.MetricsServer(Metrics(0), lambda: "up 1")) as place, pytest.raises(ConnectionError):
        scrape(place, source="127.0.0.2")


def test_idle_clients_do_not_lock_a_scrape_out(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sockets, "CONNECT_S", HANGS_S)
    with serving(sockets.MetricsServer(Metrics(0), lambda: "up 1")) as place, ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(place, HANGS_S)) for _ in range(sockets.MOST_CLIENTS)]
        assert (scrape(place), idle[0].recv(1)) == ((200, "up 1"), b"")


def test_a_request_that_never_ends_is_cut_off(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sockets, "CONNECT_S", 0.05)
    server = sockets.MetricsServer(Metrics(0), lambda: "up 1")
    with serving(server) as place, socket.create_connection(place, HANGS_S) as client:
        client.sendall(b"GET /metrics HTTP/1.1\r\n")
        assert client.recv(1) == b""


def test_only_recent_metrics_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sockets, "CONNECT_S", HANGS_S)
    monitor = boot(tmp_path)
    with serving(sockets.MetricsServer(Metrics(0), monitor.read_metrics)) as place:
        monitor.note_view(see(HEALTHY), monitor.changed_at - 2 * QUIET_S)
        assert (scrape(place), scrape(place, "/")) == ((503, ""), (404, ""))
        monitor.note_view(see(HEALTHY), monitor.changed_at)
        families = text_string_to_metric_families(scrape(place, "/metrics?x=1")[1])
    (healthy,) = {family.name: family.samples for family in families}["tuchanka_cluster_healthy"]
    assert (healthy.labels, healthy.value) == ({"cluster": "tuchanka2", "seen_by": A}, 1)


def send(folder: Path, monkeypatch: pytest.MonkeyPatch, command: str = "", url: str = "") -> str:
    (folder / "url_file").write_text(url)
    monkeypatch.setattr(delivery, "locate_secret", lambda _, key: str(folder / key))
    return delivery.send_message(Receiver("", command), {"text": "it's $HOME"})


def test_a_command_gets_json_and_variables_and_has_a_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    assert send(tmp_path, monkeypatch, f'{{ cat; echo "$TUCHANKA_TEXT"; }} > {tmp_path}/got') == ""
    assert (tmp_path / "got").read_text() == '{"text": "it\'s $HOME"}\nit\'s $HOME\n'
    assert send(tmp_path, monkeypatch, "echo no mailer >&2; exit 1") == "no mailer"
    assert "status 4" in send(tmp_path, monkeypatch, "exit 4")
    monkeypatch.setattr(delivery, "SEND_S", 0.1)
    assert "did not finish" in send(tmp_path, monkeypatch, "sleep 1000")


@pytest.mark.parametrize("status", [204, 302, 500])
def test_a_webhook_must_answer_with_success(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int):
    requests = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            requests.append((self.path, self.headers["Authorization"], body))
            self.send_response(status)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        failure = send(tmp_path, monkeypatch, url=f"http://a:b@127.0.0.1:{server.server_port}/token?x=1")
    assert requests == [("/token?x=1", "Basic YTpi", {"text": "it's $HOME"})]
    assert failure == ("" if status == 204 else f"the webhook answered with HTTP status {status}")


@pytest.mark.parametrize("text", ["", "chat.example/token", "https://a/token\nhttps://b", "https://a:token/"])
def test_a_wrong_url_is_refused(tmp_path: Path, text: str):
    (tmp_path / "url").write_text(text)
    with raises_code(InputError, "invalid-url"):
        read_url(tmp_path / "url")


@pytest.mark.parametrize("keys", ["", 'command = "a"\nurl_file = "b"', 'url_file = "https://chat.example/token"'])
def test_notify_needs_one_receiver_and_no_secret(keys: str):
    with pytest.raises(TopologyError, match="url_file") as raised:
        make_servers(f"[notify]\n{keys}")
    assert "token" not in str(raised.value)


def test_check_warns_about_silent_servers():
    assert [remark.where for remark in check_monitoring(make_servers())] == ["notify"]
    assert [*check_monitoring(make_servers(NOTIFY)), *check_monitoring(load(None))] == []


def test_apply_adds_and_removes_the_receivers_and_no_port_is_open_without_them():
    plain, monitored = make_servers(), make_servers(f"{NOTIFY}[metrics]")
    assert find_refused_keys(plain, monitored) == find_refused_keys(monitored, plain) == []
    assert [9751 in {port.number for port in list_ports(own, "pg1")} for own in (plain, monitored)] == [False, True]


def test_the_settings_of_every_example_can_be_read_back():
    for topology in map(load, ROOT.glob("examples/*.toml")):
        for cluster in () if topology.adopted else topology.clusters:
            settings = make_settings(topology, cluster.nodes[0].name)
            assert read_settings(write_settings(settings)) == settings


@pytest.mark.parametrize("stack", NAMES)
def test_the_program_needs_only_the_standard_library(tmp_path: Path, stack: str):
    for path, file in render_package().items():
        module = tmp_path / path.removeprefix(LINK)
        module.parent.mkdir(parents=True, exist_ok=True)
        module.write_text(file.content)
    script = (
        f"from tuchanka.stacks.{stack}.monitor import join_texts\n"
        "from tuchanka.cluster.monitoring import settings, view\n"
        f"view.make_view(settings.read_settings(open(0).read()), join_texts, {{'{A}': ''}}, {{'{B}': 'off'}})"
    )
    argv = [sys.executable, "-ESB", "-c", script]
    subprocess.run(argv, input=write_settings(SETTINGS), text=True, cwd=tmp_path, check=True)


def test_only_a_client_with_a_certificate_gets_the_report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    ca, certificate, key = (
        secrets.ensure_authority(tmp_path / "ca.pem", "ca"),
        tmp_path / "a.pem",
        tmp_path / "a.key",
    )
    secrets._write_certificate(
        certificate, *make_certificate("a", "machine", [IPv4Address("127.0.0.1")], authority=ca)
    )
    report = "@@stack\n" * 50_000
    values = {"LAB_CA": ca, "TLS_CERTIFICATE": certificate, "TLS_KEY": key, "PEER_PORT": 0}
    for name, value in (values | {"CONNECT_S": HANGS_S, "NEWS_S": HANGS_S}).items():
        monkeypatch.setattr(sockets, name, value)
    with serving(sockets.PeerServer("127.0.0.1", ["127.0.0.1"], lambda: report, lambda: "news")) as place:
        monkeypatch.setattr(sockets, "PEER_PORT", place[1])
        assert sockets.read_peer_report("127.0.0.1", "127.0.0.1") == report
        assert sockets.read_peer_news("127.0.0.1", "127.0.0.1") == "news"
        plain, context = socket.create_connection(place, HANGS_S), ssl.create_default_context(cafile=ca)
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as anonymous, pytest.raises(ssl.SSLError):
            anonymous.recv(1)


def test_a_late_probe_is_not_critical_while_the_primary_answers(tmp_path: Path):
    monitor, unread = boot(tmp_path), View(measure_clusters((), {}, {}, unread=["tuchanka2"]))
    for has_writes, moments in ((True, (0, 60, 899, 900, 960)), (False, (1000, 1060))):
        monitor.desk.situation = replace(monitor.desk.situation, service=Service("", has_writes))
        for now in moments:
            monitor.note_view(unread, now)
            waiting = [message["severity"] for message in monitor.outbox.messages]
            assert waiting == ["warning" if has_writes else "critical"] * (now >= 900)


def test_a_silent_peer_hides_only_its_own_facts():
    cluster = replace(SETTINGS.cluster, rejoin="automatic")
    report = "@@stack\ninactive\ninactive\n@@rejoin\n" + format_report(RejoinReport("its disk is full", True))
    view = make_view(replace(SETTINGS, cluster=cluster), join_texts, {A: report}, {B: "no route"})
    alarms = {alarm.key: alarm.causes for alarm in judge_alarms(view.metrics) if alarm.on}
    assert f"{B}: no route" in alarms.pop("Unread tuchanka2")
    assert alarms == {f"NeedsAdministrator {A}": (f"{A} waits for an administrator: its disk is full",)}


def test_no_remedy_has_a_placeholder():
    assert [alarm.name for alarm in ALARMS if re.search("[A-Z]{4}", alarm.fill_names("prod", "pg1").hint)] == []
