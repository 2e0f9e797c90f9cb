"""How a stack starts and stops a cluster, and performs planned operations."""

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol

from tuchanka.base.errors import SwitchoverRefused
from tuchanka.base.runner import Runner
from tuchanka.cluster.contract.fence import Fencer
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Node
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

Operation = Callable[[Note], Coroutine[Any, Any, ClusterState]]
"""Runs an operation, reports what it waits for, and returns the resulting state of the cluster."""


Work = Callable[[Progress], Coroutine[Any, Any, object]]
"""Carries out a plan, and reports its steps."""


Unfinished = Literal["standby", "maintenance", "restart"]
"""Planned work that leaves something in a stack's configuration until it is ended."""


@dataclass(frozen=True, slots=True)
class Absence:
    """How a node leaves its cluster for an update, and how it rejoins the cluster afterwards."""

    leave: Work
    rejoin: Operation


@dataclass(frozen=True, slots=True)
class Switch:
    """A planned switchover of an instance from the node ``source`` to the node ``target``.

    ``position`` is where the primary's WAL was at planning time; the target must replay that far first.
    """

    instance: str
    source: str
    target: str
    position: str

    @property
    def done(self) -> bool:
        """Whether the primary is on the target already."""
        return self.source == self.target


def make_switchover_refusal(instance: Instance, why: str) -> SwitchoverRefused:
    """Return the error for a switchover without a fit standby; ``why`` gives the reason for each standby."""
    return SwitchoverRefused(
        f"no standby can be promoted: {why}",
        where=instance.name,
        hint="correct this problem, then repeat the command",
        code="no-promotable-standby",
    )


class Reconfigurer(Protocol):
    """The part of a stack that adopts changes made during maintenance mode, without restarting a server."""

    async def adopt_version(self, deployment: Deployment, cluster: Cluster, upgraded: Instance) -> None:
        """Make the stack manage the servers of the instance's new PostgreSQL version."""

    async def adopt_vips(self, deployment: Deployment, was: Cluster, now: Cluster) -> None:
        """Change the stack's VIP resources from those of the cluster definition ``was`` to those of ``now``."""

    async def set_vip(self, node: Node, action: Literal["start", "stop"], address: str, prefix: int) -> None:
        """Add a VIP to a node, or remove it, in the way that the stack would."""

    async def flush_configuration(self, node: Runner) -> None:
        """Wait until the node has the cluster's current configuration on its disk."""


class Operator(Protocol):
    """The members of a stack that start, stop, switch over, restart and maintain a cluster."""

    @property
    def fencer(self) -> Fencer | None:
        """The stack's support for ``tuchanka fence``; ``None`` if it has none."""

    @property
    def reconfigurer(self) -> Reconfigurer | None:
        """The stack's support for upgrades, and for moves that take a VIP along; ``None`` if it has none."""

    async def bring_up(self, deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
        """Make the cluster healthy, whatever state it is in."""

    async def start(self, deployment: Deployment, cluster: Cluster, note: Note) -> None:
        """Power the machines on, start a cluster that was stopped cleanly, and wait until it is healthy."""

    async def stop(self, deployment: Deployment, cluster: Cluster, nodes: Sequence[Node]) -> None:
        """Stop the cluster software on these nodes, which must be powered on."""

    async def plan_switchover(
        self, deployment: Deployment, cluster: Cluster, instance: Instance, to: str | None
    ) -> Switch:
        """Choose the new primary: the node ``to``, or else the best standby. Nothing is changed.

        Raise ``UnknownName`` if ``to`` has no copy, and ``SwitchoverRefused`` if no standby is fit to take over.
        """

    async def catch_up(self, deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
        """Wait until the target of a switchover has the WAL that the primary had when the switchover was planned."""

    async def switch_over(self, deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
        """Move the primary to the target of the switchover, and return when it has moved."""

    async def put_in_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that moves all resources off a node, and waits until they have moved.

        Raises:
            SwitchoverRefused: no other node could take over the node's resources.
            DeploymentError: the cluster runs nowhere.
        """

    async def take_out_of_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that lets a node run resources again, and waits until the cluster is healthy.

        Raises:
            DeploymentError: the cluster runs nowhere.
        """

    async def set_maintenance(
        self, deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"]
    ) -> Operation:
        """Return an operation that turns maintenance mode on or off, and waits until that has taken effect.

        Raises:
            DeploymentError: the cluster runs nowhere.
        """

    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance, node: str | None) -> None:
        """Restart the instance's server on one node, or on all; return when it runs again."""

    async def plan_absence(self, deployment: Deployment, cluster: Cluster, node: str) -> Absence:
        """Plan how a node leaves the cluster for an update; refuse in the same cases as ``put_in_standby``."""

    async def end_planned_work(self, deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
        """End a node's standby, maintenance mode, or a restart that an interrupted command has left (``work``).

        Return false if the cluster runs on no node, and otherwise true.
        """
