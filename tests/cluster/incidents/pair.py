"""The two real monitors of a pair, with a clock and servers that a test controls."""

import math
from dataclasses import replace

from tests.conftest import ROOT
from tests.stacks.pacemaker.views import A, B
from tuchanka.cluster.incidents.desk import Clock
from tuchanka.cluster.incidents.news import CopyNews, Message, read_news, write_news
from tuchanka.cluster.monitoring.monitor import Monitor
from tuchanka.cluster.monitoring.outbox import Outbox
from tuchanka.cluster.monitoring.settings import make_settings
from tuchanka.node.events.log import NodeEvent
from tuchanka.stacks.pacemaker.monitor import join_texts
from tuchanka.topology.load import load
from tuchanka.topology.monitoring import Receiver

TOPOLOGY = load(ROOT / "examples/pair.toml")
RECEIVERS = (Receiver("chat"), Receiver("pager", severity="critical"), Receiver("ping", events=("heartbeat",)))
PRIMARY, ALONE = CopyNews("primary", standbys=(A, B), is_synchronous=True), CopyNews("primary")
STANDBY, DOWN = CopyNews("standby", streams=True), CopyNews("down")


class MemoryOutbox(Outbox):
    def _save(self) -> None:
        """An hour has thousands of turns, and test_notify.py tests the file."""


class Pair:
    """``muted`` nodes reach no receiver. A node without a server in ``play`` is off."""

    def __init__(self, start: float = 1.8e9) -> None:
        self.now, self.is_cut, self.muted = start, False, set[str]()
        self.events: dict[str, list[NodeEvent]] = {A: [], B: []}
        self.rejoins = {A: "", B: ""}
        self.got: dict[str, list[Message]] = {receiver.name: [] for receiver in RECEIVERS}
        self.outboxes = {node: MemoryOutbox("/nonexistent", [*self.got]) for node in (A, B)}
        self.monitors: dict[str, Monitor] = {}
        self.record(A, "writable")
        self.play(20, PRIMARY, STANDBY)

    def record(self, node: str, kind: str, machine: str = "", text: str = "", **facts: object) -> None:
        events = self.events[node]
        self.now += 0.01
        events.append(
            NodeEvent(self.now, node, kind, machine or node, "krogan2", text or kind, len(events) + 1, **facts)
        )

    def play(self, seconds: int, first: CopyNews | None, second: CopyNews | None) -> None:
        copies = {node: copy for node, copy in ((A, first), (B, second)) if copy}
        self.monitors = {node: self.monitors.get(node) or self._boot(node) for node in copies}
        for node, copy in copies.items():
            self.monitors[node].copies["krogan2"] = copy
        for _ in range(seconds // 5):
            self.now += 5
            for node in copies:
                self._take_turn(node)

    def list_states(self, receiver: str = "chat") -> list[str]:
        return [f"{message['state']} {message['severity']}" for message in self.got[receiver]]

    def _boot(self, node: str) -> Monitor:
        settings = replace(make_settings(TOPOLOGY, node), notifies=True)
        monitor = Monitor(settings, join_texts, self.outboxes[node], RECEIVERS)
        monitor.started_at = -math.inf
        return monitor

    def _take_turn(self, node: str) -> None:
        news = {
            name: read_news(write_news(monitor.gather_news(self.events[name], self.rejoins[name])))
            for name, monitor in self.monitors.items()
            if name == node or not self.is_cut
        }
        self.monitors[node].note_news(news, Clock(self.now, self.now))
        for name, got in self.got.items():
            if self.outboxes[node].list_waiting(name):
                send = (
                    (lambda _: "refused")
                    if node in self.muted
                    else (lambda message, got=got: got.append(message) or "")
                )
                self.outboxes[node].deliver_next(send, name)
