"""A pair in steps of seconds. Its nodes follow the shipped ``decide``; Pacemaker and the keepers are mere rules.

``pair.simulation`` runs the real keeper, and ``fake_node`` the real probes and actions.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import cache
from random import Random

from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.postgres.controldata import ControlData, position_text
from tuchanka.node.postgres.wal import Log
from tuchanka.node.rejoin.actor import ACTIONS, PREPARATIONS
from tuchanka.node.rejoin.decision import Decision, NodeFacts, PeerFacts, Server, State, decide
from tuchanka.node.rejoin.limits import Record
from tuchanka.node.restore.ranking import Found

NAME, HOMES, FENCED_S = "shop", {"shop": "a"}, 4
STACK = frozenset({"corosync", "pacemaker"})


class Violation(AssertionError):
    """An invariant does not hold."""


@dataclass(frozen=True)
class Disk:
    """``wal`` has the timeline of each record. ``watched`` is the last timeline that the copy wrote as a primary."""

    wal: tuple[int, ...] = (1,)
    is_sole: bool = False
    epoch: int = 1
    watched: int = 0

    def has(self, wal: tuple[int, ...]) -> bool:
        return self.wal[: len(wal)] == wal


@cache
def inspect(timeline: int, length: int, marks: Marks) -> Found:
    position = position_text(100 * length)
    return Found(ControlData("in production", timeline, position, "7"), Log(position), marks=marks)


@dataclass
class Node:
    """``faults`` maps each lasting fault to its end. ``state`` is ``None`` while the rejoin does not run."""

    name: str
    disk: Disk = field(default_factory=Disk)
    units: frozenset[str] = STACK
    faults: dict[str, float] = field(default_factory=dict)
    is_primary: bool = False
    streams: bool = False
    has_ticket: bool = True
    is_stopped: bool = False
    is_announcing: bool = False
    record: Record = field(default_factory=Record)
    state: State | None = None
    began: float = 0.0
    entered_at: float = 0.0
    attempted_at: float = 0.0
    snapshot: Disk | None = None

    @property
    def copies(self) -> dict[str, Found]:
        disk = self.disk
        return {NAME: inspect(disk.wal[-1], len(disk.wal), Marks(disk.is_sole, True, True, disk.epoch, disk.watched))}

    @property
    def is_in_cluster(self) -> bool:
        return "pacemaker" in self.units

    def lose_processes(self) -> None:
        self.units, self.state = frozenset(), None
        self.is_primary = self.streams = self.has_ticket = self.is_announcing = False


class World:
    """``acknowledged`` is the WAL up to the last acknowledged commit. ``excuses`` are administrators' acts."""

    def __init__(self, seed: int) -> None:
        self.random, self.now = Random(seed), 0.0
        self.nodes = Node("a", is_primary=True), Node("b", streams=True)
        self.acknowledged, self.newest_timeline = (1,), 1
        self.excuses: set[str] = set()
        self.trace: list[tuple[float, str, str]] = []

    def find_peer(self, node: Node) -> Node:
        return self.nodes[node is self.nodes[0]]

    def has_fault(self, *names: str) -> bool:
        return any(name in node.faults for node in self.nodes for name in names)

    @property
    def are_members(self) -> bool:
        first, second = self.nodes
        return "corosync" in first.units and "corosync" in second.units and not self.has_fault("cut", "no corosync")

    @property
    def is_redundant(self) -> bool:
        return all(node.is_primary != node.streams and not node.disk.is_sole for node in self.nodes)

    def advance(self, seconds: float) -> None:
        self.now += seconds
        for node in self.nodes if self.random.random() < 0.5 else self.nodes[::-1]:
            if node.faults:
                node.faults = {name: end for name, end in node.faults.items() if end > self.now}
            if node.is_in_cluster:
                self._run_cluster(node, self.find_peer(node))
            if "off" not in node.faults and "slow" not in node.faults:
                self._run_rejoin(node, self.find_peer(node))

    def _run_cluster(self, node: Node, peer: Node) -> None:
        is_paired = self.are_members
        has_keeper = is_paired and peer.is_in_cluster
        has_vote = not self.has_fault("no witness") and "cut" not in node.faults and not peer.disk.is_sole
        if not is_paired and node.has_ticket and has_vote and (node.is_primary or not peer.is_primary):
            node.disk = replace(node.disk, is_sole=True)
        if not (is_paired or node.disk.is_sole):
            if node.is_primary or node.streams or node.has_ticket or not has_vote:
                node.lose_processes()
            return
        node.has_ticket = has_keeper and not (peer.disk.is_sole or node.disk.is_sole)
        can_stream = peer.is_primary and not self.has_fault("cut", "no replication") and "full" not in node.faults
        node.streams = not node.is_primary and can_stream and peer.disk.has(node.disk.wal)
        has_consent = has_keeper and not (peer.disk.is_sole or peer.is_primary)
        if node.is_primary:
            self._commit(node, peer, has_consent=has_consent)
        elif node.streams:
            node.disk = replace(node.disk, wal=peer.disk.wal)
        elif (node.disk.is_sole and not (has_keeper and peer.disk.epoch > node.disk.epoch)) or (
            has_consent and not node.disk.is_sole and node.copies[NAME].rank >= peer.copies[NAME].rank
        ):
            self._promote(node, peer)

    def _commit(self, node: Node, peer: Node, *, has_consent: bool) -> None:
        wal = (*node.disk.wal, node.disk.wal[-1])
        is_followed = peer.streams and not self.has_fault("cut", "no replication")
        node.disk = replace(node.disk, wal=wal, watched=wal[-1])
        node.snapshot = node.snapshot or (node.disk if node.disk.is_sole else None)
        if is_followed:
            peer.disk = replace(peer.disk, wal=wal)
            if node.disk.is_sole and has_consent:
                node.disk = replace(node.disk, is_sole=False, epoch=node.disk.epoch + 1)
                peer.disk = replace(peer.disk, epoch=node.disk.epoch, watched=0)
        elif has_consent:
            node.disk, peer.has_ticket = replace(node.disk, is_sole=True), False
        if (is_followed or node.disk.is_sole) and "unknowable" not in self.excuses:
            if not node.disk.has(self.acknowledged):
                raise Violation("a primary lacks an acknowledged commit")
            self.acknowledged = wal

    def _promote(self, node: Node, peer: Node) -> None:
        self.newest_timeline += 1
        node.disk = replace(node.disk, wal=(*node.disk.wal, self.newest_timeline), is_sole=True)
        node.is_primary, node.has_ticket, peer.has_ticket = True, False, False
        self.trace.append((self.now, node.name, "is promoted"))

    def _run_rejoin(self, node: Node, peer: Node) -> None:
        is_working = node.is_primary or node.streams
        if node.state is None:
            if is_working and not node.record.failures:
                return
            node.state, node.began, node.entered_at, node.attempted_at = State.UNKNOWN, *3 * [self.now]
        own = NodeFacts(
            *(node.name, "prod", HOMES, node.state, self.now - node.entered_at, self.now - node.attempted_at),
            idle_s=self.now - node.attempted_at,
            is_paused="paused" in node.faults,
            is_stopped=node.is_stopped,
            is_fenced=self.now >= node.began + FENCED_S,
        )
        has_failed = "probes" in node.faults and self.random.random() < 0.6
        own, peers = self._observe(own, node, peer)
        if has_failed:  # any part of the other facts may have been read
            own = replace(own, failure="a probe has failed", is_working=False, superseded="")
            peers, node.is_announcing = self.random.choice((peers, {})), False
        decision = decide(own, peers, node.record)
        if decision.state in ACTIONS and (has_failed or own.is_paused or own.is_stopped or node.record.refusal):
            raise Violation("a node acts on unknown facts, or out of its turn")
        self._enter(node, decision)
        if decision.state in ACTIONS:
            self._act(node, peer, decision.state)

    def _observe(self, own: NodeFacts, node: Node, peer: Node) -> tuple[NodeFacts, dict[str, PeerFacts]]:
        server: Server = "primary" if peer.is_primary else "standby" if peer.is_in_cluster else "closed"
        if server == "standby" and "no login" in peer.faults:
            server = "unknown"
        if "off" in peer.faults or self.has_fault("cut", "no replication"):
            server = "unreachable"
        is_asking = not (node.is_in_cluster or server == "primary" or own.is_paused or own.is_stopped)
        node.is_announcing = is_asking and "corosync" in node.units
        is_superseded = self.newest_timeline > node.disk.wal[-1] and self.can_read_archive(node)
        own = replace(
            own,
            units=node.units,
            is_working=node.is_primary or node.streams,
            primaries=frozenset([NAME] * node.is_primary),
            has_server=node.is_in_cluster,
            full_disk="/data" * ("full" in node.faults),
            copies=node.copies if is_asking else {},
            pairs=frozenset(HOMES),
            superseded=NAME * is_superseded,
        )
        if not (node.is_announcing and self.are_members):
            return own, {peer.name: PeerFacts({NAME: server})}
        is_taking_over = (peer.disk.is_sole or peer.is_primary) if peer.is_in_cluster else None
        copies = peer.copies if peer.is_announcing else {}
        facts = PeerFacts({NAME: server}, copies, True, peer.is_in_cluster, peer.is_announcing, is_taking_over)
        return own, {peer.name: facts}

    def can_read_archive(self, node: Node) -> bool:
        return "cut" not in node.faults and not self.has_fault("no witness")

    def _enter(self, node: Node, decision: Decision) -> None:
        if decision.state is not node.state:
            node.state, node.entered_at = decision.state, self.now
            self.trace.append((self.now, node.name, decision.state.label))
        if decision.is_final:
            node.record = node.record._replace(refusal=decision.reason)
        if decision.state is State.WORKING:
            node.record, node.state = node.record.forget(0), None

    def _act(self, node: Node, peer: Node, state: State) -> None:
        if state in PREPARATIONS:
            node.units |= {"corosync"}
            return
        node.is_announcing, node.attempted_at = False, self.now
        if state is State.RESTORING and node.disk.is_sole and not peer.disk.has(node.disk.wal):
            node.record = node.record._replace(refusal="it may have the only copy of some commits")
            return
        node.record = node.record.count_attempt()
        if "failing" in node.faults:
            return
        if state is State.RESTORING:
            if node.disk.has(self.acknowledged) and not peer.disk.has(self.acknowledged) and not self.excuses:
                raise Violation("a restore discards an acknowledged commit")
            node.disk = replace(node.disk, wal=peer.disk.wal, is_sole=False, watched=0)
            node.units = frozenset({"corosync"})
            if not self.are_members:
                node.record = node.record.count_attempt(-1)
                return
        if state is State.STARTING_ALONE and not node.disk.has(self.acknowledged):
            # Without the peer's facts and the archive, nothing tells of a forced start or of a revert.
            is_forced_away = "force" in self.excuses and not self.can_read_archive(node)
            has_no_trace = self.newest_timeline == node.disk.wal[-1] or not self.can_read_archive(node)
            if is_forced_away or ("revert" in self.excuses and has_no_trace):
                self.excuses.add("unknowable")
        node.units = STACK

    def inject(self, fault: str, node: Node, seconds: float) -> None:
        self.trace.append((self.now, node.name, f"<<< {fault} for {seconds:g} s"))
        peer = self.find_peer(node)
        if fault in {"off", "blackout", "revert"}:
            for lost in self.nodes if fault == "blackout" else [node]:
                lost.lose_processes()
                lost.faults["off"] = self.now + seconds * (1 if lost is node else self.random.random())
        if fault == "revert" and node.snapshot and node.snapshot.is_sole and node.snapshot.epoch < peer.disk.epoch:
            peer.lose_processes()
            node.disk = node.snapshot
            self.excuses.add(fault)
        elif fault == "kill rejoin":
            node.state, node.is_announcing = None, False
        elif fault == "stop" and not node.is_primary:
            node.lose_processes()
            node.is_stopped = True
            self.excuses.add(fault)
        elif fault == "force":
            self._force(node, peer, seconds)
        elif fault in LASTING:
            node.faults[fault] = self.now + seconds

    def _force(self, node: Node, peer: Node, seconds: float) -> None:
        """Lose the peer, and run ``restore --force``."""
        if "off" not in node.faults and not node.is_primary and not self.excuses:
            self.inject("off", peer, seconds)
            node.disk = replace(node.disk, epoch=node.disk.epoch + EPOCH_LEAP)
            node.units, node.record = STACK, Record()
            self._promote(node, peer)
            self.acknowledged = node.disk.wal
            self.excuses.add("force")


LASTING = (
    "cut",
    "no corosync",
    "no replication",
    "no witness",
    "no login",
    "probes",
    "full",
    "paused",
    "failing",
    "slow",
)
FAULTS = ("off", "off", "off", "blackout", "blackout", *LASTING, "kill rejoin", "revert", "stop", "force")
