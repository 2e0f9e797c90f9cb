"""What Pacemaker adds to the state of a cluster: counted failures, promotion scores, and what commands have left."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.cluster.state import ClusterState, Copy, NodeState

MIB = 1 << 20
"""The least ``max_lag``. A standby that has just connected has a negative score, too, until the next monitor."""
OVER_MAX_LAG = Finding(
    "score", "would not be promoted: it is more than max_lag behind", "check the standby's network connection"
)
NO_SCORE = Finding("score", "has no promotion score yet", "wait for the primary's next monitor operation")


@dataclass(frozen=True, slots=True)
class PacemakerNode(NodeState):
    """``fail_counts`` maps a resource to its failures there, ``fail_reasons`` to what its agent said of the last.

    ``overcome`` are the resources that run there again, and would go on there after one more failure.
    ``is_pending``: the node runs Corosync without Pacemaker, and the other nodes wait for its probes.
    """

    fail_counts: dict[str, str] = field(default_factory=dict)
    fail_reasons: dict[str, str] = field(default_factory=dict)
    overcome: frozenset[str] = frozenset()
    is_pending: bool = False

    @property
    def failures(self) -> Mapping[str, str]:
        """Resource → its Pacemaker fail count on this node."""
        return self.fail_counts

    @property
    def reasons(self) -> Mapping[str, str]:
        """Resource → the agent's reason for its last failure on this node."""
        return self.fail_reasons

    @property
    def lasting(self) -> Mapping[str, str]:
        """The fail counts that still matter: the resource has not recovered, or its next failure would move it."""
        return {resource: count for resource, count in self.fail_counts.items() if resource not in self.overcome}


@dataclass(frozen=True, slots=True)
class PacemakerCopy(Copy):
    """``score`` is the promotion score.

    The primary's monitor scores the standbys. One without a positive score isn't promoted when the primary
    is lost. The agent pgsql goes by its ``data_status``, and scores one of several standbys only after that loss.
    """

    score: int | None = None
    data_status: str = ""

    @property
    def unelectable(self) -> Finding | None:
        """Why the standby's promotion score rules it out in a failover; ``None`` if it could be promoted."""
        if (self.score or 0) < 0 and self.state == "streaming" and (self.lag_bytes or 0) >= MIB:
            return OVER_MAX_LAG
        return NO_SCORE if (self.score or 0) <= 0 and not self.data_status.startswith("STREAMING") else None

    @property
    def passed_over(self) -> Finding | None:
        """Why the agent pgsql would promote another standby, namely the synchronous one; else ``None``."""
        spare = self.data_status == "STREAMING|POTENTIAL"
        return Finding("score", "isn't synchronous", "switch over to the synchronous standby") if spare else None

    @property
    def rank(self) -> str:
        """The promotion score as text for display; empty without a score."""
        return "" if self.score is None else f"score {self.score}"


@dataclass(frozen=True, slots=True)
class Constraint:
    """A constraint that an administrator's command has left: it ``forbids`` the resource the node, or prefers it."""

    name: str
    resource: str
    node: str
    forbids: bool


@dataclass(frozen=True, slots=True)
class PacemakerState(ClusterState):
    """``constraints`` are those left behind; ``unmanaged`` the resources that Pacemaker leaves as they are.

    ``unprotected`` are the resources because of which the commit fence would fail.
    ``reaches_witness``: the quorum device of a node that runs Pacemaker is connected, whether or not it votes.
    """

    SOFTWARE: ClassVar[str] = "Pacemaker"
    COORDINATOR: ClassVar[str] = "DC"
    FOUND: ClassVar[tuple[str, ...]] = ("constraints", "unprotected")

    nodes: tuple[PacemakerNode, ...]
    constraints: tuple[Constraint, ...] = ()
    unmanaged: tuple[str, ...] = ()
    unprotected: tuple[str, ...] = ()
    reaches_witness: bool = False

    def complaints(self) -> Iterator[Finding]:
        """Yield the nodes that run only Corosync, unmanaged or unprotected resources, and leftover constraints."""
        yield from self._find_pending_nodes()
        for name in self.unmanaged:
            says = f"{name} is not managed, so Pacemaker won't recover it"
            advice = advise("run {} on a node", "pcs", "resource", "manage", name)
            instance = next((state.name for state in self.instances if state.name == name), "")
            yield Finding("unmanaged", says, *advice, subject=self.name, instance=instance, alarms=("Unmanaged",))
        if names := ", ".join(self.unprotected):
            says = f"the commit fence does not protect {names}, so a failover waits for the next fencing level"
            hint = "remove what is unprotected from the CIB, or set commit_fence = false"
            yield Finding("unprotected", says, hint, subject=self.name)
        for constraint in self.constraints:
            verb, direction = ("keeps", "off") if constraint.forbids else ("pulls", "to")
            effect = f"{verb} {constraint.resource} {direction} {constraint.node}"
            says = f"the leftover constraint {constraint.name} {effect}"
            advice = advise("run {} on a node", "pcs", "resource", "clear", constraint.resource)
            alarms = ("ConstraintLeft", "NoPrimary")
            yield Finding("constraint", says, *advice, subject=self.name, alarms=alarms, is_general=True)

    def _find_pending_nodes(self) -> Iterator[Finding]:
        """Yield the nodes that run Corosync without Pacemaker, if a primary or a VIP is missing.

        Such a node may need hours for its restore, so it should leave, unless the quorum needs its vote.
        """
        if all(instance.primary for instance in self.instances) and all(vip.nodes for vip in self.vips):
            return
        # The witness gives no vote as long as a member runs without its quorum device.
        can_leave = self.quorum.spares(0 if self.reaches_witness and not self.quorum.device else 1)
        for name in (node.name for node in self.nodes if node.is_pending):
            says = f"{name} runs Corosync without Pacemaker, which keeps the other nodes from starting anything"
            advice = advise("run {}", "tuchanka", "restore", name)
            if can_leave:
                advice = advise(f"run {{}} on {name}", "systemctl", "stop", "corosync")
            alarms = ("NoPrimary", "VipAway")
            yield Finding("node-pending", says, *advice, subject=name, alarms=alarms, is_general=True)

    @property
    def stack_metrics(self) -> Mapping[str, int]:
        """The numbers of leftover constraints and of unmanaged resources."""
        return {
            "tuchanka_cluster_constraints": len(self.constraints),
            "tuchanka_cluster_unmanaged": len(self.unmanaged),
        }
