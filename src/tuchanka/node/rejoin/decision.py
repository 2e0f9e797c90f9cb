"""Decides whose turn it is to use PostgreSQL on a node, and what the node does next or waits for. Pure.

If the cluster has no primary, even a node that is damaged or keeps failing helps to start it, because a start
overwrites no data. A repair that would stop another instance's primary, or cost the quorum, waits for an
administrator. Commits with ``synchronous_commit`` below ``on`` count as unacknowledged, except those of a
subscription.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Literal, NamedTuple

from tuchanka.base.advice import Advice, advise
from tuchanka.base.errors import RestoreRefused
from tuchanka.node.pair.marks import Marks
from tuchanka.node.rejoin.limits import Record
from tuchanka.node.restore.ranking import Found, Ranking, is_started_first, rank_copies

GRACE_S = 30.0
"""Pacemaker and PostgreSQL get this long after their last progress to repair a copy."""
GIVEN_UP_S = 4.0
"""The same for a node whose copies have all failed, and have no server: Pacemaker would have started them again."""
SILENT_S, BOOTING_S = 8.0, 60.0
"""A sole copy waits this long for facts from a peer whose machine does not answer, and from a peer that is up."""
SEEN_S, MEET_S = 1.0, 6.0
"""Pacemaker would fence a member that leaves sooner; a pair's keeper answers and votes before the limit."""
ASIDE_S, STALLED_S = 30.0, 300.0
"""A node that has stepped aside looks again after this time, and asks for a person if no copy is promoted so long."""
UNKNOWN_S, SEALED_S = 120.0, 600.0
LONGEST_START_PAUSE_S = 60.0

Owner = Literal["Pacemaker", "the rejoin", "a command", "an administrator"]
Server = Literal["primary", "standby", "closed", "unreachable", "unknown"]
"""What answers on a peer's port."""
RESTORE_NODE, RESTORE_CLUSTER = ("tuchanka", "restore", "{node}"), ("tuchanka", "restore", "{cluster}")


class Meaning(NamedTuple):
    """A state's owner of the servers, its description, and the remedy. A state that ``alarms`` needs a person."""

    owner: Owner
    description: str
    advice: Advice = Advice()
    alarms: bool = False


class State(Enum):
    """The states of a node. The manual page's list is generated from them."""

    WORKING = Meaning("Pacemaker", "each copy is a primary or streams")
    REPAIRING = Meaning("Pacemaker", "Pacemaker starts, promotes or repairs a copy")
    PAUSED = Meaning("a command", "a tuchanka command is working on the cluster")
    STANDALONE = Meaning(
        "an administrator", "it runs without the cluster", advise("run {}", "tuchanka", "up", "{cluster}"), True
    )
    STOPPED = Meaning(
        "an administrator", "the cluster was stopped there by a command", advise("run {}", *RESTORE_NODE), True
    )
    SUSPENDED = Meaning(
        "an administrator", "the CIB keeps a copy stopped", advise("undo that, then run {}", *RESTORE_NODE), True
    )
    UNMANAGED = Meaning(
        "an administrator", "a server is running outside the cluster", Advice("stop that server"), True
    )
    DAMAGED = Meaning(
        "an administrator", "the node is damaged", advise("check its disks, then run {}", *RESTORE_NODE), True
    )
    NO_DATA = Meaning(
        "an administrator",
        "it has no usable data to start the cluster with",
        advise("run {}", *RESTORE_CLUSTER),
        True,
    )
    REFUSED = Meaning("an administrator", "the node may not restore or start its copies by itself", Advice(), True)
    FLAPPING = Meaning(
        "an administrator", "it keeps leaving the cluster", advise("find the cause, then run {}", *RESTORE_NODE), True
    )
    DISK_FULL = Meaning("the rejoin", "a data disk is full", Advice("free disk space; the node then continues"), True)
    FAILING = Meaning(
        "the rejoin", "probes or attempts keep failing", Advice("correct the cause; the node retries"), True
    )
    STALLED = Meaning(
        "the rejoin",
        f"no copy has been promoted for {STALLED_S / 60:g} minutes",
        advise("unless a server is still replaying WAL, run {}", *RESTORE_CLUSTER),
        True,
    )
    UNKNOWN = Meaning("the rejoin", "a probe or a step has failed, and is repeated")
    RETRYING = Meaning("the rejoin", "an attempt has failed, and is repeated after a delay")
    AWAITING_FENCING = Meaning("the rejoin", "waiting for the other nodes to finish fencing this node")
    AWAITING_PEERS = Meaning(
        "the rejoin", "a missing node may have newer data", advise("if it is lost, run {}", *RESTORE_CLUSTER)
    )
    AWAITING_ARCHIVE = Meaning(
        "the rejoin",
        "it was running alone, but neither its peer nor the archive tells whether it was replaced",
        advise("if it was not, run {}", *RESTORE_CLUSTER),
    )
    AWAITING_LEADER = Meaning("the rejoin", "waiting for a newer copy to become the primary")
    AWAITING_PRIMARY = Meaning("the rejoin", "waiting for the cluster to promote a copy")
    COPYING = Meaning("the rejoin", "following a copy or a rewind that is already running")
    CLEANING = Meaning("the rejoin", "stopping the servers of an earlier attempt")
    ANNOUNCING = Meaning("the rejoin", "starting Corosync alone, to compare the copies")
    STEPPING_ASIDE = Meaning(
        "the rejoin", "stopping Corosync, so that Pacemaker can start resources without this node"
    )
    RESTORING = Meaning("the rejoin", "restoring the copies as standbys")
    STARTING = Meaning("the rejoin", "starting the cluster with the newest copies")
    STARTING_ALONE = Meaning("the rejoin", "starting the cluster, because this node was running alone")
    JOINING = Meaning("the rejoin", "joining the cluster, which has no primary and may need this node's data")

    @property
    def label(self) -> str:
        """The name in messages and in the manual."""
        return self.name.lower().replace("_", "-")


STARTS = frozenset({State.STARTING, State.STARTING_ALONE, State.JOINING})
FOR_PRIMARY = frozenset({State.AWAITING_LEADER, State.AWAITING_PRIMARY, State.STALLED})
LOOKS = frozenset({State.ANNOUNCING, State.STEPPING_ASIDE, State.UNKNOWN})
"""The states that do not end a wait for a primary."""


class Course(NamedTuple):
    """A node's ``state`` since ``entered_at``, and when its wait for a primary began, and it last stepped aside."""

    state: State
    entered_at: float
    waiting_since: float = math.inf
    aside_at: float = -math.inf

    def enter(self, state: State, now: float) -> "Course":
        """Return these timers after the rejoin has entered ``state``; a wait for a primary keeps its start time.

        Short intermediate states (``LOOKS``) do not end that wait. ``aside_at`` is when the node last left Corosync.
        """
        entered_at = self.entered_at if state is self.state else now
        if state not in FOR_PRIMARY | LOOKS:
            return Course(state, entered_at)
        waiting_since = min(self.waiting_since, now) if state in FOR_PRIMARY else self.waiting_since
        return Course(state, entered_at, waiting_since, now if state is State.STEPPING_ASIDE else self.aside_at)

    def describe(self, own: "NodeFacts", now: float) -> "NodeFacts":
        """Return this node's facts ``own`` with its last state, and three durations up to ``now``.

        They are the seconds in that state, of waiting for a primary, and since the node last left Corosync.
        """
        times = now - self.entered_at, now - self.waiting_since, now - self.aside_at
        return replace(own, last=self.state, waited_s=times[0], unserved_s=times[1], aside_s=times[2])


@dataclass(frozen=True, slots=True)
class Decision:
    """A state, and a ``reason`` where its description says too little. ``is_final`` outlives its evidence."""

    state: State
    reason: str = ""
    rankings: tuple[Ranking, ...] = ()
    is_final: bool = False


UNTOLD = Decision(State.AWAITING_PRIMARY, "learning whether the cluster needs this node")


@dataclass(frozen=True, slots=True)
class PeerFacts:
    """Another node, with its ``servers`` for each instance that both nodes keep.

    ``copies`` are there only when they can be ranked. ``is_taking_over``: each pair's keeper is sole or has a
    primary; ``None`` without a word from a keeper. ``has_announced``: the node is waiting, too. ``rebuilding`` has
    the marks of a node whose restore was interrupted.
    """

    servers: Mapping[str, Server]
    copies: Mapping[str, Found] = field(default_factory=dict)
    is_member: bool = False
    has_pacemaker: bool = False
    has_announced: bool = False
    is_taking_over: bool | None = None
    rebuilding: Mapping[str, Marks] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """The node in one round. After a ``failure``, the facts that were still to be read are not valid.

    ``homes`` maps each instance to its home node. ``copies`` lacks a copy that is unusable. ``idle_s`` is the time
    since the servers' last progress, ``rested_s`` since the last attempt, and ``waited_s`` in the ``last`` state.
    ``Course`` gives ``unserved_s`` and ``aside_s``. ``units`` are those of ``files.UNITS`` that run. The archive has
    a later timeline of a ``superseded`` instance; ``None`` if it has not answered.
    """

    node: str
    cluster: str
    homes: Mapping[str, str]
    last: State = State.UNKNOWN
    waited_s: float = 0.0
    rested_s: float = 0.0
    idle_s: float = 0.0
    unserved_s: float = 0.0
    aside_s: float = math.inf
    is_paused: bool = False
    is_stopped: bool = False
    is_fenced: bool = True
    suspension: str = ""
    failure: str = ""
    units: frozenset[str] = frozenset()
    is_working: bool = False
    primaries: frozenset[str] = frozenset()
    has_server: bool = False
    has_failed: bool = False
    is_copying: bool = False
    damage: str = ""
    full_disk: str = ""
    copies: Mapping[str, Found] = field(default_factory=dict)
    pairs: frozenset[str] = frozenset()
    superseded: str | None = None
    rebuilding: Mapping[str, Marks] = field(default_factory=dict)
    pending_s: float | None = None
    """For so long the node has run Corosync alone beside a Pacemaker, which starts nothing meanwhile."""
    is_spared: bool = False
    """The nodes that run Pacemaker have the quorum without this node."""
    sealed: frozenset[str] = frozenset()
    """The instances whose sealed server Pacemaker has not taken over. Such a server counts as crashed."""

    @property
    def is_sole(self) -> bool:
        """Whether each copy of the node claims to be the only copy with every acknowledged commit."""
        return bool(self.copies) and all(copy.marks.must_lead for copy in self.copies.values())

    def has_waited(self, state: State, seconds: float) -> bool:
        """Say whether the node has been in a state for so long."""
        return self.last is state and self.waited_s >= seconds

    @property
    def needs_archive(self) -> bool:
        """Whether the node may soon start without its peer, so must ask the archive if another copy was promoted."""
        is_due = self.last is State.AWAITING_ARCHIVE or self.has_waited(State.AWAITING_PEERS, SILENT_S / 2)
        return self.is_sole and is_due


def decide(own: NodeFacts, peers: Mapping[str, PeerFacts], record: Record) -> Decision:
    """Return the automatic rejoin's next state, from this node's facts (``own``), its peers' and its past attempts.

    No fact that is unknown leads to an action. A long wait for a primary becomes ``STALLED``.
    """
    decision = _choose_work(own, peers, record)
    is_idle = "pacemaker" not in own.units or own.idle_s >= STALLED_S
    if decision.state in FOR_PRIMARY and decision is not UNTOLD and own.unserved_s >= STALLED_S and is_idle:
        decision = Decision(State.STALLED)
    return _step_aside(own, decision) or decision


def _step_aside(own: NodeFacts, decision: Decision) -> Decision | None:
    """Return the decision that replaces ``decision`` while this node blocks its peers' Pacemaker; else ``None``.

    Pacemaker starts nothing while a member runs only Corosync. This node (``own``) then stops Corosync if the peers
    are quorate without it, or first waits to learn whether it is needed (``UNTOLD``).
    """
    others = {State.REPAIRING, State.PAUSED, State.STANDALONE, State.STOPPED, State.SUSPENDED, State.UNMANAGED}
    if own.pending_s is None or decision.state in STARTS | others:
        return None
    is_undecided = decision.state is State.UNKNOWN or decision is UNTOLD
    if own.is_spared and own.pending_s >= (MEET_S if is_undecided else SEEN_S):
        return Decision(State.STEPPING_ASIDE)
    return UNTOLD if own.pending_s < MEET_S and decision.state not in FOR_PRIMARY | LOOKS else None


def _choose_work(own: NodeFacts, peers: Mapping[str, PeerFacts], record: Record) -> Decision:
    """Return what this node (``own``) does next: leave the servers to others, restore them, wait, or start."""
    if decision := _find_other_owner(own, record) or _find_unfinished_work(own):
        return decision
    serving = {name: [node for node in peers if peers[node].servers.get(name) == "primary"] for name in own.homes}
    for name, nodes in serving.items():
        if len(nodes) > 1:
            return Decision(State.REFUSED, f"{name} has two primaries, {' and '.join(nodes)}; power one of them off")
    if serving and all(nodes or name in own.primaries for name, nodes in serving.items()):
        return _decide_restore(own, record)
    if "pacemaker" in own.units:
        return Decision(State.AWAITING_PRIMARY)
    if own.rested_s < min(record.pause_s, LONGEST_START_PAUSE_S):
        return _pause(record)
    return _prepare_start(own, peers) or _refuse_lost_wal(own, _decide_start(own, peers))


def keeps_seals(state: State, sealed_s: float) -> bool:
    """Say whether servers that are frozen ("sealed") may stay so in this state of the rejoin, or must be killed.

    They may resume later only while the node waits or starts, and ``sealed_s`` is below the limit.
    """
    waits = {State.RETRYING, State.AWAITING_FENCING, State.AWAITING_PEERS, State.AWAITING_ARCHIVE, State.REPAIRING}
    return state in waits | FOR_PRIMARY | LOOKS | STARTS and sealed_s < SEALED_S


def _find_other_owner(own: NodeFacts, record: Record) -> Decision | None:
    """Return the state that keeps the automatic rejoin from acting on this node (``own``), or ``None``.

    Pacemaker, a command or an administrator may be in charge, a refusal may be on ``record``, or a probe has failed.
    """
    is_managed = "pacemaker" in own.units or ("corosync" in own.units and own.has_server)
    grace_s = GIVEN_UP_S if own.has_failed and not own.has_server else GRACE_S
    owners = (
        (own.is_working, Decision(State.WORKING)),
        (own.is_paused, Decision(State.PAUSED)),
        ("standalone" in own.units, Decision(State.STANDALONE)),
        (own.is_stopped, Decision(State.STOPPED)),
        (own.suspension, Decision(State.SUSPENDED, own.suspension)),
        (record.refusal, Decision(State.REFUSED, record.refusal, is_final=True)),
        (own.failure and own.last is State.FAILING, Decision(State.FAILING, own.failure)),
        (own.failure and own.has_waited(State.UNKNOWN, UNKNOWN_S), Decision(State.FAILING, own.failure)),
        (own.failure, Decision(State.UNKNOWN, own.failure)),
        (is_managed and own.idle_s < grace_s, Decision(State.REPAIRING)),
    )
    return next((decision for applies, decision in owners if applies), None)


def _find_unfinished_work(own: NodeFacts) -> Decision | None:
    """Return the state for a running copy job or a leftover server on this node (``own``); else ``None``.

    A standby that an earlier attempt has started is stopped, unless the node has a frozen (sealed) server.
    """
    if own.is_copying:
        return Decision(State.COPYING)
    if "pacemaker" in own.units:
        return None
    if "standby" in own.units and not own.sealed:
        return Decision(State.CLEANING)
    return Decision(State.UNMANAGED) if own.has_server else None


def _decide_restore(own: NodeFacts, record: Record) -> Decision:
    """Decide whether this node (``own``) restores its copies as standbys of the running primaries.

    Damage, a full disk, or too many attempts in the ``record`` forbid that, and a recent attempt delays it.
    """
    if own.damage:
        return Decision(State.DAMAGED, own.damage)
    if own.full_disk:
        return Decision(State.DISK_FULL, f"the disk of {own.full_disk} is full")
    if limit := record.describe_limit():
        return Decision(State.FLAPPING, limit)
    return _pause(record) if own.rested_s < record.pause_s else Decision(State.RESTORING)


def _pause(record: Record) -> Decision:
    reason = f"pausing for {record.pause_s:g} s: {record.last_error or 'an attempt was interrupted'}"
    return Decision(State.FAILING if record.keeps_failing else State.RETRYING, reason)


def _prepare_start(own: NodeFacts, peers: Mapping[str, PeerFacts]) -> Decision | None:
    """Return the state in which this node (``own``) prepares to compare copies with its peers; ``None`` if ready.

    It starts Corosync once its fencing is over, unless it has only just left Corosync. Without data, it waits for a
    primary elsewhere, or reports that it has none.
    """
    has_data = own.copies.keys() == own.homes.keys()
    if "corosync" not in own.units and (has_data or own.rebuilding):
        if own.aside_s < (STALLED_S if _has_server(peers, "unknown") else ASIDE_S):  # that server may be recovering
            return Decision(State.AWAITING_PRIMARY)
        is_fenced = own.is_fenced or not _has_server(peers, "primary", "standby", "unreachable", "unknown")
        return Decision(State.ANNOUNCING if is_fenced else State.AWAITING_FENCING)
    if has_data:
        return None
    is_elsewhere = _has_server(peers, "primary", "standby", "unknown") or any(
        peer.has_pacemaker or (peer.has_announced and not peer.rebuilding) for peer in peers.values()
    )
    return Decision(State.AWAITING_PRIMARY if is_elsewhere else State.NO_DATA)


def _decide_start(own: NodeFacts, peers: Mapping[str, PeerFacts]) -> Decision:
    """Decide how this node (``own``) starts without a primary: join Pacemaker, compare copies, go alone, or wait."""
    if running := [peer for peer in peers.values() if peer.has_pacemaker]:
        return _decide_join(own, running)
    missing = {node: peer for node, peer in peers.items() if peer.copies.keys() != peer.servers.keys()}
    if not missing:
        return _compare_copies(own, peers)
    if own.is_sole and (decision := _decide_alone(own, peers)):
        return decision
    hint = "; check UDP port 5405 between the nodes" if _has_server(missing, "standby", "unknown") else ""
    return Decision(
        State.AWAITING_PEERS, f"waiting for {', '.join(sorted(missing))}, which may have newer data{hint}"
    )


def _decide_alone(own: NodeFacts, peers: Mapping[str, PeerFacts]) -> Decision | None:
    """Decide whether this node (``own``), which last ran without its standby, may start alone; ``None``: wait.

    It may if the peer was being restored, or stays absent while the archive shows no later promotion. A later
    promotion in the archive is a final refusal.
    """
    if all(_has_yielded(peer, own) for peer in peers.values()):
        return Decision(State.STARTING_ALONE)
    if own.superseded:
        reason = (
            f"{own.superseded} was running alone here, but the archive shows that another copy was promoted since"
        )
        return Decision(State.REFUSED, f"{reason}; run 'tuchanka restore {own.node} --force'", is_final=True)
    if _has_server(peers, "primary", "unknown") or any(
        facts.has_announced or facts.rebuilding for facts in peers.values()
    ):
        return None
    if own.needs_archive and own.superseded is None:
        return Decision(State.AWAITING_ARCHIVE)  # afterwards, the peer gets its time again
    is_up = _has_server(peers, "closed") or any(peer.is_member for peer in peers.values())
    is_late = own.has_waited(State.AWAITING_PEERS, BOOTING_S if is_up else SILENT_S)
    return Decision(State.STARTING_ALONE) if is_late else None


def _has_yielded(peer: PeerFacts, own: NodeFacts) -> bool:
    """Say whether the peer can't have newer data than this node (``own``), because it was being restored.

    It must also know of no later epoch, the counter that dates a copy's right to run alone.
    """
    epochs = {name: marks.epoch or 0 for name, marks in peer.rebuilding.items()}
    return all(epochs.get(name, math.inf) <= (copy.marks.epoch or 0) for name, copy in own.copies.items())


def _refuse_lost_wal(own: NodeFacts, decision: Decision) -> Decision:
    """Return the decision, or a refusal if it would start a copy that has lost WAL without comparing it to others."""
    lost = [name for name, copy in own.copies.items() if copy.log.is_gone]
    if not lost or decision.state not in {State.JOINING, State.STARTING_ALONE}:
        return decision
    reason = f"{lost[0]} has lost WAL that it has written, so its data may be inconsistent"
    return Decision(State.REFUSED, f"{reason}; run 'tuchanka restore {own.cluster}'")


def _decide_join(own: NodeFacts, running: list[PeerFacts]) -> Decision:
    """Decide whether this node (``own``) joins peers that run Pacemaker without a primary, or awaits a promotion.

    In a synchronous pair, the peer's pair-keeper tells whether this node's data is needed; until then the result is
    ``UNTOLD``. Any other cluster first gets some time without this node.
    """
    is_late = (own.pending_s or 0) >= MEET_S
    takeovers = {peer.is_taking_over for peer in running} if own.pairs == own.homes.keys() else set()
    if None in takeovers and not is_late:
        return UNTOLD
    has_had_time = math.isfinite(own.aside_s) and True not in takeovers
    if takeovers == {False} or has_had_time or (is_late and not own.is_spared):
        return Decision(State.JOINING)
    return Decision(State.AWAITING_PRIMARY)


def _compare_copies(own: NodeFacts, peers: Mapping[str, PeerFacts]) -> Decision:
    """Rank all nodes' copies, and decide whether this node (``own``) starts the cluster, waits or refuses.

    All nodes rank alike. A copy that ran alone ("sole") has every acknowledged commit, and starts without its peer.
    """
    rankings = []
    for name, home in own.homes.items():
        copies = {node: peer.copies[name] for node, peer in peers.items() if name in peer.copies}
        copies[own.node] = own.copies[name]
        rankings.append(rank_copies(name, dict(sorted(copies.items())), home, is_pair=name in own.pairs))
        try:
            rankings[-1].refuse_doubt(own.cluster)
        except RestoreRefused as refusal:
            return Decision(State.REFUSED, str(refusal), is_final=True)
    reason = "; ".join(f"{ranking.instance}: {ranking.best} goes first: {ranking.why}" for ranking in rankings)
    # A sole copy needs no follower, and would have to wait for the follower's start.
    is_needless = all(
        ranking.best != own.node and peers[ranking.best].copies[ranking.instance].marks.must_lead
        for ranking in rankings
    )
    is_first = is_started_first(own.node, rankings) and not (rankings and is_needless)
    state = State.STARTING if is_first else State.AWAITING_LEADER
    return Decision(state, reason, tuple(rankings))


def _has_server(peers: Mapping[str, PeerFacts], *kinds: Server) -> bool:
    return any(server in kinds for peer in peers.values() for server in peer.servers.values())
