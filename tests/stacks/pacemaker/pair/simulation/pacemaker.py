"""Pacemaker, sbd and the agents on a node.

A cooperative Pacemaker fences and promotes in the times that ``timing.predict`` has calibrated. An adversarial one
only obeys the schedule's orders, with or without quorum, and its watchdog is dead. Both ask the keeper as the
agent does.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.stacks.pacemaker.pair.simulation.clock import Process
from tests.stacks.pacemaker.scheduler import NodeView, View, schedule
from tuchanka.node.common.files import SEALED
from tuchanka.stacks.pacemaker.timing import predict

if TYPE_CHECKING:
    from tests.stacks.pacemaker.pair.simulation.node import Node

MONITOR_S, PROMOTE_S, TELL_S, MEET_S, START_S = 0.5, 12.0, 3.0, 0.3, 3.0


@dataclass(slots=True)
class Request:
    """An agent's line to the keeper."""

    text: str
    agent: Process | None = None
    answer: str = ""


def _describe(node: Node, score: int) -> NodeView:
    role = "primary" if node.is_primary else "standby" if node.server else "stopped"
    has_score = node.server and node.pacemaker and node.pacemaker.has_score
    score = 1001 if node.is_primary else score if has_score else -1
    return NodeView("online", role, score, node.has_vip, is_probed=True)


class Pacemaker:
    """Runs one action at a time. ``orders`` are names of methods, and ``has_score`` is the promotion score."""

    def __init__(self, node: Node) -> None:
        self.node, self.world, self.timing = node, node.world, node.world.setup.timing
        self.orders: deque[str] = deque()
        self.process = Process(node.timers, self._run, 0.02)
        self.has_score = self.is_promoting = self.has_given_up = self.is_starting = False
        self._must_fence = True
        self._fence_at = self.world.clock.now + self.timing.dc_deadtime_s

    def order(self, action: str) -> None:
        self.orders.append(action)
        self.process.wake()

    def follow_quorum(self) -> None:
        corosync = self.node.corosync
        if corosync.members == 2:
            self._must_fence, self._fence_at = True, 0.0
        is_armed = not (self.has_given_up or self.is_starting or self.world.is_adversarial)
        if is_armed and not corosync.quorate and self.node.server:
            self.give_up()
        self.process.wake()

    def give_up(self) -> None:
        """End the node at its first loss of quorum, even if the quorum returns. The watchdog is the latest end."""
        node, random, latest_s = self.node, self.world.random, self.timing.reset_ms / 1000
        self.has_given_up = True
        if self.world.withdraws:
            node.timers.call_later(random.uniform(0.05, 0.5), node.withdraw)
        else:
            node.timers.call_later(random.choice((latest_s, latest_s * random.random() ** 3)), node.reset, "by sbd")

    def ask(self, text: str, seconds: float = TELL_S) -> str:
        node, clock, keeper = self.node, self.world.clock, self.node.keeper
        if not keeper:
            return ""
        request, end = Request(text, self.process), clock.now + seconds
        node.requests.append(request)
        node.keeper_process.wake()
        while not request.answer and node.keeper is keeper and clock.now < end:
            self.process.sleep(end - clock.now, can_wake=True)
        if request in node.requests:
            node.requests.remove(request)
        return request.answer

    def start(self) -> None:
        self.node.start_server()

    def promote(self) -> None:
        node, server = self.node, self.node.server
        if not server or server.is_primary:
            return
        self.is_promoting = True
        self.process.sleep(0 if self.world.is_adversarial else predict.PROMOTED_S / 2)
        self.has_score = self.ask("promote", PROMOTE_S) == "yes"
        if self.has_score:
            self.process.sleep(predict.PROMOTED_S / 2 + predict.VIP_UP_S)
            node.begin_effect(self.process, "is promoted")
            if node.server is server and not server.is_primary:
                self.world.judge.note_promotion(node)
                server.promote()
                node.has_vip = True
        self.is_promoting = False

    def serve(self) -> None:
        """Resume a sealed primary before Pacemaker starts. Without quorum, Pacemaker then stops the server."""
        node, mark = self.node, SEALED + self.node.settings.instance
        if not (node.server and node.server.is_sealed):
            return
        self.is_starting, node.disk.files[mark] = True, ""
        self.process.sleep(MEET_S)
        self.promote()
        started_at = self.world.clock.now + START_S
        while self.world.clock.now < started_at:
            self.process.sleep(started_at - self.world.clock.now)
        self.is_starting = False
        del node.disk.files[mark]
        if not node.corosync.quorate:
            self.stop()

    def fail_promotion(self) -> None:
        if self.node.server and not self.node.is_primary:
            self.ask("promote", PROMOTE_S)
            self.stop()

    def demote(self) -> None:
        node = self.node
        if node.is_primary:
            node.stop_server(cleanly=True)
            checkpoint, node.has_vip, self.has_score = node.data.wal[-1], False, False
            node.begin_effect(self.process, "is demoted")
            node.start_server()
            if node.is_sole:
                self.ask(f"demoted {checkpoint.timeline} {checkpoint.start}")

    def stop(self) -> None:
        self.demote()
        self.node.stop_server(cleanly=True)
        self.node.has_vip = False
        if self.node.is_sole:
            self.ask("stopped")

    def give_first_aid(self) -> None:
        self.process.sleep(predict.EVENT_S + predict.RECOVERED_S)
        self.node.start_server(as_standby=False, options=b'"-c" "tuchanka.first_aid=on"')
        self.follow_quorum()

    def fence_commits(self) -> bool:
        is_fenced = self.ask("fence") == "yes"
        if is_fenced:
            self.world.judge.note_commit_fence(self.node)
        return is_fenced

    def _run(self) -> None:
        while True:
            if self.orders:
                getattr(self, self.orders.popleft())()
                continue
            if not self.world.is_adversarial:
                self._manage()
            if not self.orders:
                self.process.sleep(MONITOR_S, can_wake=True)

    def _has_quorum(self) -> bool:
        return self.node.corosync.quorate and not (self.node.corosync.is_syncing or self.has_given_up)

    def _manage(self) -> None:
        node = self.node
        if self._has_quorum() and node.corosync.members == 1 and self._must_fence:
            if self.world.clock.now < self._fence_at:
                return
            self._fence()
        if not self._has_quorum():
            return
        if node.server and node.server.is_sealed and node.peer.has_vip:
            node.stop_server(cleanly=False)
        if self._is_due("start"):
            node.start_server()
        node.has_vip = node.has_vip and node.is_primary
        if node.is_primary:
            if node.corosync.members == 2 and node.peer.is_primary and node.peer.pacemaker:
                node.peer.pacemaker.order("demote")
                self.demote()
            elif self._must_give_way():
                self.demote()
            elif self._is_due("start vip"):
                node.has_vip = True
        elif node.server.upstream and node.corosync.members == 2:
            self.has_score = True
        elif self._is_candidate() and not self._must_give_way() and self._is_due("promote"):
            self.promote()

    def _is_due(self, verb: str) -> bool:
        """Ask the scheduler. A standby that asks for its promotion has won the election."""
        node, peer = self.node, self.node.peer
        other = _describe(peer, 1) if node.corosync.members == 2 else NodeView("offline")
        return (verb, 0) in schedule(View(True, (_describe(node, 1000), other)))

    def _must_give_way(self) -> bool:
        """Apply the location rule for a node without the client network. The peer's score may be out of date."""
        node, peer = self.node, self.node.peer
        if not node.is_cut_off or peer.is_cut_off or node.corosync.members != 2:
            return False
        return bool(peer.pacemaker and peer.pacemaker.has_score)

    def _is_candidate(self) -> bool:
        """Hold PAF's election, which a sole copy skips."""
        node, peer = self.node, self.node.peer
        if node.corosync.members == 2 and (not peer.pacemaker or peer.has_vip or peer.pacemaker.is_promoting):
            return False
        self.has_score = self.has_score or self.ask("chance") in {"sole", "yes"}
        if node.is_sole or node.corosync.members == 1 or not peer.pacemaker:
            return self.has_score
        own, other = node.data.wal[-1], peer.data.wal[-1]
        is_behind = peer.pacemaker.has_score and (other.timeline, other.number) > (own.timeline, own.number)
        return self.has_score and not is_behind and not peer.pacemaker.is_promoting

    def _fence(self) -> None:
        self.process.sleep(predict.predict_fencing_request_s(self.timing))
        if self.timing.fencing.commit_fence and self.fence_commits():
            self.process.sleep(predict.COMMIT_FENCE_S)
        else:
            self.process.sleep(self.timing.stonith_watchdog_timeout_ms / 1000)
        self._must_fence = self.node.corosync.members == 2
