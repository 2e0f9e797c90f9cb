"""What was seen of a live cluster at one moment. Frozen; made by a stack, judged by ``health``.

A stack fills what it knows, and may add fields of its own in subclasses: the properties here that have a default are
the way in which these are shown and judged.
"""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import ClassVar, Literal

from tuchanka.base.advice import Words
from tuchanka.base.findings import Finding
from tuchanka.base.quorum import QuorumState
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.machines.base import PowerState, WatchdogState
from tuchanka.measure.events.journal import Fencing
from tuchanka.node.links.settings import LinkState
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.work_state import WorkState
from tuchanka.postgres.logical_slots import SlotState


@dataclass(frozen=True, slots=True)
class NodeState:
    """A node as its stack and its machine show it.

    ``unclean``: the others wait until they can be sure that it is off. ``silent``: the machine is on and didn't
    answer in time, so whether the stack runs there isn't known. ``work`` is the long work that runs there.
    ``rejoin`` is what its automatic rejoin is doing, or why the node ``needs_administrator``.
    ``stays_stopped``: a command has stopped the node, which would otherwise start the cluster by itself.
    """

    name: str
    site: str
    power: PowerState
    stack_running: bool
    online: bool
    standby: bool
    maintenance: bool
    unclean: bool
    watchdog: WatchdogState
    silent: bool = False
    why_silent: str = ""
    work: tuple[WorkState, ...] = ()
    rejoin: str = ""
    needs_administrator: bool = False
    rejoin_state: str = ""
    rejoin_remedy: Words = ()
    links: tuple[LinkState, ...] = ()
    stays_stopped: bool = False

    @property
    def silence(self) -> str:
        """The sentence for a silent node, with the error of SSH or sudo if there is one."""
        return f"{self.name}: {self.why_silent}" if self.why_silent else f"{self.name} does not answer"

    @property
    def failures(self) -> Mapping[str, str]:
        """Resource → its fail count on the node, as text. Empty by default; a stack's subclass overrides it."""
        return {}

    @property
    def reasons(self) -> Mapping[str, str]:
        """Resource → the reason for its failure. Empty by default; a stack's subclass may override it."""
        return {}

    @property
    def lasting(self) -> Mapping[str, str]:
        """Resource → fail count, of the failures that persist or would move it next time; by default all failures."""
        return self.failures


@dataclass(frozen=True, slots=True)
class Copy:
    """One instance on one node: the role that the stack gives it, and what PostgreSQL itself says.

    ``role`` is ``primary``, ``standby``, ``stopped``, or ``unknown`` where the stack gave no answer.
    ``silent``: the server or its machine gave no answer in time, so the server may well be running.

    ``lag_bytes`` (of a standby, as the primary sees it) and
    ``sync_state`` are ``None`` where no primary sees it; ``state`` is that of pg_stat_replication.
    ``waiting_bytes`` of log wait there for the archive. ``lag_s`` is how late the standby replays, ``refused`` why
    the server answered and refused logins, ``received`` how far a standby has the log, replayed or not. ``found`` is
    what a thorough look has against the copy. ``pending`` are the settings that were changed and hold after its next
    restart. ``closed``: it streams, and refuses connections. ``other_server`` is the data directory of another server
    that has the instance's port. ``diverged`` says what a standby has that the primary has not; it
    ``is_ahead`` if that is more WAL of the same database cluster. ``replaying`` is the WAL segment of a server that
    recovers, and takes no connections yet.
    ``gauges`` are the instance's metrics that a thorough look has found on this node, without their prefix.
    """

    node: str
    role: str
    in_recovery: bool | None
    timeline: int | None
    lsn: str | None
    state: str | None
    sync_state: str | None
    lag_bytes: int | None
    waiting_bytes: int | None = None
    lag_s: float | None = None
    refused: str = ""
    received: str | None = None
    found: tuple[Finding, ...] = ()
    pending: tuple[str, ...] = ()
    closed: bool = False
    other_server: str = ""
    diverged: str = ""
    is_ahead: bool = False
    replaying: str = ""
    silent: bool = False
    gauges: Mapping[str, float] = field(default_factory=dict, hash=False)

    @property
    def may_be_primary(self) -> bool:
        """Whether its role is unknown, and its server is not known to be stopped or in recovery."""
        return self.role == "unknown" and (self.silent or self.in_recovery is False or bool(self.refused))

    @property
    def stopped(self) -> str:
        """The words that follow a stopped copy's name in a finding; a stack's subclass may be more specific."""
        return "is stopped"

    @property
    def writes_outside(self) -> bool:
        """Whether its server takes writes although the cluster counts it as stopped."""
        return self.role == "stopped" and self.in_recovery is False

    @property
    def replication(self) -> str:
        """The standby's ``state`` and ``sync_state`` in pg_stat_replication, or else "not streaming"."""
        return ", ".join(filter(None, (self.state, self.sync_state))) or "not streaming"

    @property
    def unelectable(self) -> Finding | None:
        """Why the stack would not promote this standby yet. By default ``None``, no obstacle; stacks override it."""
        return None

    @property
    def passed_over(self) -> Finding | None:
        """Why the stack would prefer another standby to this healthy one. By default ``None``; stacks override it."""
        return None

    @property
    def rank(self) -> str:
        """The stack's promotion priority of this copy, such as a score. Empty by default; stacks override it."""
        return ""


@dataclass(frozen=True, slots=True)
class TimeAlone:
    """The seconds for which a node has had a pair's only complete copy; ``total_s`` includes a present period.

    The last period before that took ``last_s``, and ``ended`` in seconds since 1970; both are 0 without one.
    """

    total_s: int
    last_s: int = 0
    ended: int = 0


@dataclass(frozen=True, slots=True)
class PairState:
    """A synchronous pair with fallback.

    ``node`` is the standby that commits wait for, the primary that is running ``alone``, or the node that the pair is
    ``waiting`` for; ``since`` is when that node began to run alone, in seconds since 1970. ``says`` completes a
    sentence about the instance, and ``hint`` is empty unless something is wrong. ``held_back`` would not be promoted.
    ``sole`` are the nodes that may have acknowledged commits which the other node lacks. ``blocked``: sessions
    have waited for a standby for longer than the fallback should take, whatever the mode is. ``time_alone`` has the
    nodes that have answered, if their stack records that time.
    """

    mode: Literal["synchronous", "alone", "waiting"]
    node: str
    says: str
    hint: str = ""
    remedy: Words = ()
    since: int | None = None
    held_back: str = ""
    sole: tuple[str, ...] = ()
    blocked: bool = False
    time_alone: Mapping[str, TimeAlone] = field(default_factory=dict, hash=False)

    @property
    def is_unhealthy(self) -> bool:
        """Whether the two-node synchronous instance has blocked commits, or another problem that has a ``hint``."""
        return self.blocked or bool(self.hint)


@dataclass(frozen=True, slots=True)
class InstanceState:
    """An instance and its copies, in the order of the topology.

    ``doubts`` is why the instance would not fail over, or (kind ``unknown``) may not; each completes its name.
    """

    name: str
    copies: tuple[Copy, ...]
    doubts: tuple[Finding, ...] = field(default=(), kw_only=True)
    pair: PairState | None = None
    slots: tuple[SlotState, ...] = field(default=(), kw_only=True)

    @property
    def awaits_node(self) -> bool:
        """Whether a two-node synchronous instance has no primary, and waits for a node to return or be given up."""
        return self.primary is None and self.pair is not None and bool(self.pair.held_back)

    @property
    def primary(self) -> str | None:
        """The node where the stack has promoted it, if there is exactly one."""
        promoted = [copy.node for copy in self.copies if copy.role == "primary"]
        return promoted[0] if len(promoted) == 1 else None

    @property
    def writable_primary(self) -> Copy | None:
        """The primary, if its server confirms that role: after a blackout, etcd still names a stopped leader."""
        copy = self.copy(self.primary or "")
        return copy if copy and copy.in_recovery is False else None

    @property
    def is_primary_unknown(self) -> bool:
        """Whether a missing answer leaves open if the instance accepts writes."""
        return any(copy.may_be_primary or (copy.role == "primary" and copy.silent) for copy in self.copies)

    def is_streaming_unknown(self, copy: Copy) -> bool:
        """Say whether a standby has no replication state only because it, or its primary, gave no answer."""
        return copy.role == "standby" and copy.state is None and (copy.silent or self.is_primary_unknown)

    def copy(self, node: str) -> Copy | None:
        """Return the copy on a node."""
        return next((copy for copy in self.copies if copy.node == node), None)


@dataclass(frozen=True, slots=True)
class VipState:
    """A floating address: for which instance, for which role, and the nodes that have it."""

    name: str
    address: str
    instance: str
    role: str
    nodes: tuple[str, ...]
    unreachable_from: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DeviceState:
    """A node's fencing device: ``nodes`` ask it for its state, and are answered; ``failed``: it failed them lately.

    ``askable``: whether a node is there that could ask. None asks its own, so the last one's can't be asked.
    """

    node: str
    resource: str
    nodes: tuple[str, ...]
    failed: bool
    askable: bool

    @property
    def silent(self) -> bool:
        """Whether no node gets an answer from the fencing device, although some node could ask it."""
        return self.askable and not self.nodes


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The whole cluster. ``coordinator`` is the node that decides for all.

    ``fencing``: the stack may fence lost nodes (``None``: it is one that never does). ``maintenance``: it manages
    nothing. ``known``: it answered on some node. Otherwise roles and addresses aren't known, however they look here.

    ``devices`` are those of the nodes that have one, ``fenced`` the last fencings, in seconds since 1970.
    ``last_write``: where it runs nowhere, when something was last written, in seconds since 1970.
    """

    SOFTWARE: ClassVar[str] = "the cluster software"
    COORDINATOR: ClassVar[str] = "coordinator"
    FOUND: ClassVar[tuple[str, ...]] = ()
    """The fields of a stack's own that only a thorough look fills."""

    name: str
    nodes: tuple[NodeState, ...]
    quorum: QuorumState
    instances: tuple[InstanceState, ...]
    vips: tuple[VipState, ...]
    coordinator: str | None
    fencing: bool | None
    maintenance: bool
    known: bool = True
    devices: tuple[DeviceState, ...] = ()
    fenced: tuple[Fencing, ...] = ()
    last_write: int | None = None
    changes: tuple[OpenChange, ...] = ()

    def node(self, name: str) -> NodeState:
        """Return the node called ``name``."""
        return next(node for node in self.nodes if node.name == name)

    def instance(self, name: str) -> InstanceState:
        """Return the instance called ``name``."""
        return next(instance for instance in self.instances if instance.name == name)

    def is_vip_unknown(self, vip: VipState) -> bool:
        """Say whether a VIP that was seen nowhere may be on a primary that gave no answer."""
        if vip.nodes:
            return False
        instance = self.instance(vip.instance)
        return self.node(instance.primary).silent if instance.primary else instance.is_primary_unknown

    @property
    def reached(self) -> Hashable:
        """A summary of the nodes, quorum, roles and VIPs that changes only when a start makes progress."""
        return (
            tuple((node.power, node.stack_running, node.online, node.unclean) for node in self.nodes),
            (self.quorum.quorate, self.quorum.votes, self.quorum.device, self.coordinator),
            tuple(
                (copy.role, copy.in_recovery, copy.state) for instance in self.instances for copy in instance.copies
            ),
            tuple(vip.nodes for vip in self.vips),
        )

    @property
    def backlog(self) -> Mapping[str, int]:
        """What is left of the work of each copy that catches up, as numbers that fall while it makes progress.

        WAL on the copy's own disk is finite, so replaying it is progress. A stream is not: there the lag has to fall.
        """
        remaining = {}
        for instance, copy in ((observed.name, copy) for observed in self.instances for copy in observed.copies):
            if copy.replaying:
                remaining[f"recovery of {instance} on {copy.node}"] = -int(copy.replaying[8:], 16)
            elif copy.lag_bytes is not None:
                remaining[f"lag of {instance} on {copy.node}"] = copy.lag_bytes >> 20
            elif copy.in_recovery and copy.lsn and copy.state is None:
                remaining[f"replay of {instance} on {copy.node}"] = -lsn(copy.lsn)
        return remaining

    @property
    def running(self) -> bool:
        """Whether the cluster stack runs on any node."""
        return any(node.stack_running for node in self.nodes)

    @property
    def unseen(self) -> bool:
        """Whether the state is unknown: no answering node runs the stack, and some node has not answered in time."""
        return not self.running and any(node.silent for node in self.nodes)

    @property
    def is_undetermined(self) -> bool:
        """Whether the stack gave no answer although the cluster may be serving, so that its quorum is unknown."""
        return self.unseen or (not self.known and any(instance.is_primary_unknown for instance in self.instances))

    @property
    def unreached(self) -> bool:
        """Whether the login has failed on every node, which says nothing about the cluster itself."""
        return all(node.why_silent for node in self.nodes)

    @property
    def late(self) -> bool:
        """Whether a running PostgreSQL server or a network check timed out on a node that answers, as under load."""
        silent = {node.name for node in self.nodes if node.silent or node.power == "off"}
        copies = [copy for instance in self.instances for copy in instance.copies if copy.node not in silent]
        asked = (copy for copy in copies if copy.role != "stopped" and not copy.refused)
        return any(copy.in_recovery is None or copy.role == "unknown" for copy in asked) or any(
            reason.code == "network" for copy in copies if self.node(copy.node).online for reason in copy.found
        )

    def explain_unknown(self) -> Iterator[str]:
        """Yield why the state is unknown although the stack runs; a stack's subclass may give more detail."""
        yield f"{self.SOFTWARE} does not answer on any node"

    def complaints(self) -> Iterator[Finding]:
        """Yield the findings that are specific to a stack. This default yields none; subclasses override it."""
        yield from ()

    @property
    def stack_metrics(self) -> Mapping[str, int]:
        """Name → value of the metrics that are specific to a stack. Empty by default; subclasses override it."""
        return {}
