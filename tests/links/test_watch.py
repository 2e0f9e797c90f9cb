"""What the link watch does with each round of pings. test_kernel.py has the real interfaces."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.links.test_decision import ALL, LONG, SETTINGS, WELL
from tests.patience import HANGS_S
from tuchanka.node.links import watch
from tuchanka.node.links.decision import LOST_ROUNDS, Device, Round
from tuchanka.node.links.routes import REMOVE_DETOURS, RETURN_ADDRESS, render_routes
from tuchanka.node.links.settings import parse_links

FAILING_THREAD = """
import threading
from tuchanka.node.links.watch import start_thread
start_thread(lambda: 1 / 0)
threading.Event().wait()
"""
RETRIES = """
import queue
from tuchanka.node.links import watch
watch.REPEAT_S, answers, states = 0.01, ["", "busy", "busy"], queue.Queue()
watch.Enforcer("route", lambda state: states.put(state) or answers.pop()).want("up", repeat=False)
for _ in range(3): print(states.get())
"""
DEVICES = {"replication": Device("eth0", has_carrier=True), "client": Device("eth1", has_carrier=True)}
WHOLE = Round(DEVICES, ALL.split(), {"pg2": WELL}, ["gateway"])
NO_REPLICATION = replace(WHOLE, answered=["c2", "cw", "gateway"])
NO_CLIENTS = Round({"replication": DEVICES["replication"]}, ["r2", "rw"], {"pg2": WELL})


class Node:
    """Plays rounds to a link watch, whose wishes are carried out at once, and only when they change."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.scripts: list[str] = []
        self.switchovers: list[tuple] = []
        self.pinged: list[Round] = []
        self.pauses: list[float] = []
        self.folder, self.rounds = folder, iter(())
        prober = SimpleNamespace(
            read_round=lambda: next(self.rounds), send_pings=lambda seen, _: self.pinged.append(seen)
        )
        monkeypatch.setattr(watch, "Prober", lambda _: prober)
        monkeypatch.setattr(watch, "Enforcer", self.make_enforcer)
        monkeypatch.setattr(watch, "run_script", lambda script: self.scripts.append(script) or "")
        monkeypatch.setattr(watch, "switch_patroni", lambda _, *words: self.switchovers.append(words) or "")
        monkeypatch.setattr(watch, "time", SimpleNamespace(time=lambda: sum(self.pauses), sleep=self.pauses.append))

    @staticmethod
    def make_enforcer(_: str, act) -> SimpleNamespace:
        states = []

        def want(state: object, **_: bool) -> None:
            if states[-1:] != [state]:
                states.append(state)
                assert act(state) == ""

        return SimpleNamespace(want=want)

    def play(self, rounds: list[Round], **changes) -> None:
        self.rounds = iter(rounds)
        settings = replace(SETTINGS, data_directories=[str(self.folder)], **changes)
        with pytest.raises(StopIteration):
            watch.LinkWatch(settings, str(self.folder / "report")).watch()
        assert (self.pinged, len(self.pauses)) == (rounds, len(rounds))

    def find(self, words: str) -> list[str]:
        return [script for script in self.scripts if words in script]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(tmp_path, monkeypatch)


def test_nothing_is_changed_or_reported_before_the_machines_could_answer(node: Node):
    node.play(LOST_ROUNDS * [WHOLE])
    assert (node.scripts, [*node.folder.iterdir()]) == ([], [])


def test_a_detour_is_routed_reported_and_taken_back(node: Node, capsys: pytest.CaptureFixture[str]):
    node.play(LONG * [WHOLE] + LONG * [NO_REPLICATION] + LONG * [WHOLE])
    assert ["r2 via c2 dev eth1" in script for script in node.find(RETURN_ADDRESS)] == [False, True, False]
    assert [link.problem for link in parse_links((node.folder / "report").read_text())] == ["", ""]
    assert "traffic to pg2 takes the client network [event: network]\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("names", "events"), [(["postmaster.pid"], 1), (["postmaster.pid", "standby.signal"], 0), ([], 0)]
)
def test_a_node_without_clients_tells_pacemaker_and_a_primary_says_since_when(
    node: Node, names: list[str], events: int, capsys: pytest.CaptureFixture[str]
):
    for name in names:
        (node.folder / name).touch()
    node.play(LONG * [WHOLE] + LONG * [NO_CLIENTS] + LONG * [WHOLE])
    assert [script.endswith("--update 1") for script in node.find("attrd_updater")] == [False, True, False]
    assert (capsys.readouterr().err.count("clients-cut-off since=29."), node.switchovers) == (events, [])


def test_each_patroni_is_asked_for_a_switchover(node: Node):
    node.play(LONG * [WHOLE] + LONG * [NO_CLIENTS], patroni_ports=[8008, 8009])
    assert (node.switchovers, node.find("attrd_updater")) == ([(8008, ("pg2",)), (8009, ("pg2",))], [])


def test_the_route_of_the_vips_stays_on_the_interface_that_has_lost_its_address(node: Node):
    node.play([WHOLE, NO_CLIENTS], vips=["vip"], client_subnet="net")
    whole, lost = node.scripts
    assert (whole.startswith("ip -4 route flush"), "ip route add net dev eth1 " in lost) == (True, True)


def test_a_detour_spares_the_confined_ports_and_the_machines_that_do_not_need_it():
    hosts = {**SETTINGS.hosts, "proxy": {"client": "cp"}}
    settings = replace(SETTINGS, hosts=hosts, confined_ports=[5432], archive_ports=[8432, 5432])
    script = render_routes(settings, DEVICES, ["qw"])
    assert [line.partition(" table")[0] for line in script.splitlines() if line.startswith(("ip route", "ss"))] == [
        "ip route replace throw r2",
        "ip route replace rw via cw dev eth1 onlink src c1",
        "ss --kill -Htn state established src r1 dst rw:8432",
    ]
    assert ("dport 5432 table main" in script, REMOVE_DETOURS in script) == (True, False)


def test_a_lost_replication_address_is_kept_on_the_loopback_interface():
    script = render_routes(SETTINGS, {"client": DEVICES["client"]}, ["pg2"])
    assert (script.startswith("ip address replace r1/32 dev lo"), "onlink src r1" in script) == (True, True)


@pytest.mark.parametrize(
    ("script", "why"), [("true", ""), ("exit 3", "exit status 3"), ("echo 'no\n way' >&2; false", "no way")]
)
def test_a_failed_script_has_a_reason_of_one_line(script: str, why: str):
    assert watch.run_script(script) == why


def test_a_failed_action_is_repeated_and_its_reason_is_logged_once():
    command = [sys.executable, "-c", RETRIES]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=HANGS_S)
    assert (done.stdout, done.stderr) == ("up\n" * 3, "cannot route, and tries again: busy [event: network]\n")


def test_a_failed_thread_ends_the_process_with_its_cause():
    command = [sys.executable, "-c", FAILING_THREAD]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=HANGS_S)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "ZeroDivisionError: division by zero")
