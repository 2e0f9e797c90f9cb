"""Notifications and the nodes' metrics, from their installation to their removal. The receiver is in the lab."""

import json
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, Running, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

PAIR = (ROOT / "examples/pair.toml").read_text()
HOST, TOKEN = "192.168.88.254", "d41d8cd98f00"
TABLES = f'[notify]\nurl_file = "hook.url"\n[metrics]\nclient_networks = ["{HOST}/32"]\n'
TABLES += '[notify.receivers.ping]\nurl_file = "hook.url"\nevents = ["heartbeat"]\n'
RECEIVER = f"""
import http.server, os, sys
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        is_up = self.path == "/{TOKEN}" and not os.path.exists(sys.argv[1])
        os.write(1, body * is_up)
        self.send_response_only(200 if is_up else 503)
        self.end_headers()
server = http.server.HTTPServer(("{HOST}", 8080), Receiver)
print("listening", flush=True)
server.serve_forever()
"""
SCRAPE = """
import http.client
connection = http.client.HTTPConnection("192.168.88.11", 9750, timeout=10)
connection.request("GET", "/metrics")
print(connection.getresponse().read().decode())
"""


def run_with(lab: RealLab, folder: Path, text: str, *words: str) -> None:
    (folder / "pair.toml").write_text(text)
    lab.run("--topology", str(folder / "pair.toml"), *words, seconds=UP_S)


def expect(receiver: Running, **members: str) -> dict[str, str]:
    def find() -> dict[str, str]:
        messages = (json.loads(line) for line in receiver.lines if line.startswith("{"))
        return next((message for message in messages if members.items() <= message.items()), {})

    return wait_for(find, f"the message {members}", seconds=240, every=0.5)


# test_incidents.py has the messages under Patroni.
@pytest.mark.parametrize("plain", [PAIR], ids=["pacemaker"])
def test_a_failover_and_an_alarm_are_notified(plain: str, tmp_path: Path) -> None:
    (first, second), down = NODES, tmp_path / "down"
    (tmp_path / "hook.url").write_text(f"http://{HOST}:8080/{TOKEN}\n")
    with new_lab() as lab:
        run_with(lab, tmp_path, plain, "up")
        lab.started.append(receiver := Running(lab.argv_inside(sys.executable, "-c", RECEIVER, str(down))))
        wait_for(lambda: receiver.says("listening"), "the receiver")
        lab.refuse("notify", code="no-notify")
        run_with(lab, tmp_path, plain + TABLES, "apply", "--yes", CLUSTER)
        lab.run("notify")
        for node in NODES:
            expect(receiver, event="test", node=node)
            expect(receiver, event="heartbeat", node=node)
        healthy = f'tuchanka_cluster_healthy{{cluster="{CLUSTER}",seen_by="{first}"}} 1'
        wait_for(lambda: healthy in lab.inside(sys.executable, "-c", SCRAPE).stdout, "healthy metrics", every=3)
        assert "tuchanka_" not in lab.execute(second, "python3", "-c", SCRAPE, status=1)

        down.touch()
        assert "503" in lab.run("notify", status=1).stdout
        lab.sql(first, "create role careless; alter role careless set synchronous_commit = off")
        receiver.lines.clear()
        lab.run("power-off", first)
        journal = ("journalctl", "--identifier=tuchanka-monitor")
        wait_for(lambda: "NOT protected" in lab.execute(second, *journal), "the failover", every=1)
        waiting = json.loads(lab.execute(second, "cat", "/var/lib/tuchanka-monitor/state.json"))["messages"]
        waiting = [message for message in waiting if message["event"] != "heartbeat"]
        assert TOKEN not in lab.execute(second, "journalctl")
        lab.run("power-off", second)
        down.unlink()
        lab.run("power-on", *NODES)
        (incident,) = {message["incident"] for message in waiting if message["incident"].endswith("/service")}
        assert "is promoted" in expect(receiver, incident=incident, state="closed")["text"]
        assert "careless" in expect(receiver, state="opened", alarm="CommitsAtRisk")["text"]
        lab.sql(second, "drop role careless")
        expect(receiver, state="closed", alarm="CommitsAtRisk")

        run_with(lab, tmp_path, plain, "apply", "--yes", CLUSTER)
        assert ":975" not in lab.execute(first, "ss", "-ltn")
        assert "notify" not in lab.execute(first, "ls", "/etc/tuchanka")
        assert "tuchanka/events" in lab.execute(first, "ps", "ax")
        lab.run("switchover", INSTANCE)
        (timeline,) = json.loads(lab.run("events", "--json").stdout)
        assert [event["node"] for event in timeline["events"] if event["kind"] == "promoted"][-2:] == [second, first]
        assert TOKEN not in "".join(lab.output)
