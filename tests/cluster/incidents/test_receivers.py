"""The receivers of a topology, their templates, and the manual's recipes."""

import json
import re
import shutil
import socket
import subprocess
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.cluster.incidents.pair import ALONE, DOWN, PRIMARY, STANDBY, Pair
from tests.conftest import ROOT
from tests.real.lab import wait_for
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.monitoring import delivery
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.services.monitor import RECEIVERS, list_secret_files
from tuchanka.topology.body_template import fill_template
from tuchanka.topology.load import parse
from tuchanka.topology.monitoring import Receiver

SERVERS = (ROOT / "tests/servers.toml").read_text()
TABLES = re.findall(r"```\n(\[notify.*?)```", (ROOT / "docs/monitor.md").read_text(), re.DOTALL)
TOPOLOGY = parse(SERVERS + "".join(TABLES), "servers.toml")
ALERTMANAGER = shutil.which("prometheus-alertmanager") or shutil.which("alertmanager")


@pytest.fixture
def recipes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Receiver]:
    monkeypatch.setattr(delivery, "locate_secret", lambda _, key: str(tmp_path / key))
    return {
        receiver.name: receiver
        for receiver in delivery.read_receivers(machine_files(TOPOLOGY, "pg1")[RECEIVERS].content)
    }


def play_outage() -> list[dict[str, str]]:
    pair = Pair(time.time() - 600)
    for servers in ((ALONE, DOWN), (DOWN, DOWN), (PRIMARY, STANDBY)):
        pair.play(40, *servers)
    assert pair.list_states() == ["opened warning", "updated critical", "closed info"]
    return pair.got["chat"]


@given(st.text() | st.just('", "x": "${secret} \\'))
def test_text_stays_text(text: str):
    members = {"text": text, "secret": "hidden"}
    assert json.loads(fill_template('[{"a": "$$ ${text}", "b": 1}]', members)) == [{"a": f"$ {text}", "b": 1}]
    assert fill_template("[db] ${text}", members) == f"[db] {text}"


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("""body = '{"a": ${text}}'""", "not valid JSON"),
        (r"""body = '{"a": "\${text}"}'""", "not valid JSON"),
        ("body = '${txt}'", "no member"),
        ("body = '5 $'", "without a name"),
        ("body = '${secret}'", "secret_file"),
        ("url_file = 'a'", "exactly one"),
        ("events = ['incidents']", "heartbeat"),
        ("events = ['promoted']", "incident"),
        ("severity = 'error'", "critical"),
    ],
)
def test_a_wrong_receiver_is_refused(keys: str, words: str):
    with pytest.raises(TopologyError, match=f"notify.receivers.x.*{words}"):
        parse(f"{SERVERS}[notify.receivers.x]\ncommand = 'true'\n{keys}", "servers.toml")


def test_apply_changes_the_receivers_in_any_order_and_each_has_its_own_secrets():
    for tables in ("".join(TABLES[::-1]), TABLES[0], "[notify]\ncommand = 'true'", ""):
        other = parse(SERVERS + tables, "servers.toml")
        assert find_refused_keys(TOPOLOGY, other) == find_refused_keys(other, TOPOLOGY) == []
    assert len({remote for _, _, remote in list_secret_files(TOPOLOGY)}) == 6


def test_the_receiver_of_the_table_itself_gets_incidents_and_keeps_its_secret():
    topology = parse(f"{SERVERS}[notify]\nurl_file = 'chat.url'", "servers.toml")
    (receiver,) = delivery.read_receivers(machine_files(topology, "pg1")[RECEIVERS].content)
    assert (receiver.wants("incident", "info"), receiver.wants("heartbeat", "info")) == (True, False)
    assert [remote for _, _, remote in list_secret_files(topology)] == ["/etc/tuchanka/notify.url"]


def test_pagerduty_gets_one_key_and_the_end(recipes: dict[str, Receiver]):
    bodies = [json.loads(delivery.make_body(recipes["pagerduty"], message, "k")) for message in play_outage()]
    assert [body["event_action"] for body in bodies] == ["trigger", "trigger", "resolve"]
    assert {(body["routing_key"], body["dedup_key"]) for body in bodies} == {("k", "pair/tuchanka2/service")}


@pytest.mark.usefixtures("recipes")
def test_a_secret_is_only_in_the_body(tmp_path: Path):
    (tmp_path / "secret_file").write_text("s3cr3t\n")
    receiver = Receiver("x", "env | grep -q 's3cr[3]t' || cat >&2; exit 1", body="key ${secret}", secret_file="x")
    assert delivery.send_message(receiver, play_outage()[0]) == "key …"


@pytest.mark.skipif(not ALERTMANAGER, reason="needs Alertmanager")
def test_alertmanager_has_one_alert_until_the_incident_closes(recipes: dict[str, Receiver], tmp_path: Path):
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def list_alerts() -> list[str]:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            connection.request("GET", "/api/v2/alerts")
            return [alert["annotations"]["description"] for alert in json.load(connection.getresponse())]

    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    (tmp_path / "config").write_text("route: {receiver: none}\nreceivers: [{name: none}]\n")
    (tmp_path / "url_file").write_text(f"http://127.0.0.1:{port}/api/v2/alerts")
    options = ["--config.file=config", "--storage.path=.", "--cluster.listen-address="]
    with subprocess.Popen(
        [str(ALERTMANAGER), *options, f"--web.listen-address=127.0.0.1:{port}"], cwd=tmp_path
    ) as server:
        try:
            wait_for(is_listening, "Alertmanager")
            for message in play_outage():
                assert "status 400" in delivery.send_message(recipes["chat"], message)
                assert delivery.send_message(recipes["alertmanager"], message) == ""
                assert list_alerts() == [message["text"]] * (message["state"] != "closed")
            test = {"id": "1", "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), "text": "a test"}
            assert (delivery.send_message(recipes["alertmanager"], test), list_alerts()) == ("", ["a test"])
        finally:
            server.kill()
