"""How a stack restores failed nodes, and starts a cluster that has no running copy."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol

from tuchanka.cluster.contract.operate import Work
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

Purpose = Literal["up", "restore", "start"]
"""The command for which a cold start is planned."""


Reinitialise = Callable[[Deployment, Cluster, Instance, str], Awaitable[None]]
"""Deletes the data of the standby on this node, copies it anew, and returns when it streams."""


@dataclass(frozen=True, slots=True)
class PlannedStep:
    """A step of a restore, as shown to the user or in JSON. ``why`` is the reason for choosing the step."""

    action: str
    instance: str
    text: str
    why: str = ""


@dataclass(frozen=True, slots=True)
class Restore:
    """The plan for restoring a node; ``steps`` is empty if the stack doesn't plan its restores."""

    steps: tuple[PlannedStep, ...]
    carry_out: Work


PlanStandalone = Callable[[Deployment, Cluster, str], Awaitable[Restore]]
"""Plans how a node's copies become primaries without the cluster."""


@dataclass(frozen=True, slots=True)
class ColdStart:
    """The plan for promoting copies in a cluster without a running copy; commits only on other copies are lost.

    ``choice`` says which copies are promoted, and why. ``away`` are the nodes that can't be reached.
    ``refuse`` raises the error for a start that may lose acknowledged commits of a synchronous pair, unless forced.
    """

    steps: tuple[PlannedStep, ...]
    choice: str
    away: tuple[str, ...]
    carry_out: Work
    refuse: Callable[[], None] | None = None


@dataclass(frozen=True, slots=True)
class Refill:
    """The copy of an instance on ``node``, which is recovered from the archive.

    With ``alone``, the copies on other nodes are not used any more, even if they look newer.
    """

    instance: str
    node: str
    alone: bool = False
    has_old_data: bool = True
    """False if none of the nodes that can be reached has a copy."""


class Swap(Protocol):
    """A stack's part of a recovery, in this order. After an interruption, all of it can be repeated."""

    async def check(self) -> None:
        """Before a recovery from the archive, raise if the cluster would not promote the recovered copies."""

    async def stop(self, progress: Progress) -> None:
        """Stop all copies of the instances; other instances keep serving. The caller then replaces the data."""

    async def promote(self, progress: Progress) -> None:
        """Start the copies that were recovered from the archive as their instances' primaries."""

    async def rebuild(self, progress: Progress) -> None:
        """After a recovery from the archive, rebuild the other nodes' copies as standbys of the new primaries."""


class Restorer(Protocol):
    """The members of a stack that restore copies, from each other or from the archive."""

    @property
    def plans_restores(self) -> bool:
        """Whether the stack lists the steps of a restore beforehand, and accepts an instance and ``force``."""

    @property
    def reinitialise(self) -> Reinitialise | None:
        """The stack's own command for rebuilding a standby; ``None`` if it has none."""

    @property
    def plan_standalone(self) -> PlanStandalone | None:
        """The stack's way to run its last node without the cluster; ``None`` if it has none."""

    async def plan_cold_start(
        self, deployment: Deployment, cluster: Cluster, purpose: Purpose, progress: Progress
    ) -> ColdStart | None:
        """Power the machines on, and plan which stopped copies to promote in a cluster without a running copy.

        ``purpose`` is the calling command. Return ``None`` if there is nothing to choose, because each instance has a
        primary or the stack picks the copy itself.
        """

    async def plan_restore(
        self,
        deployment: Deployment,
        cluster: Cluster,
        node: str,
        instance: str | None = None,
        *,
        force: bool = False,
    ) -> Restore:
        """Plan the restore of a failed node; with ``force``, also over data that no other copy has."""

    async def plan_restore_all(
        self, deployment: Deployment, cluster: Cluster, *, force: bool
    ) -> tuple[PlannedStep, ...]:
        """Return the steps that would now restore all failed nodes; ``force`` may discard data that no other has."""

    async def restore_all(
        self, deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Restore every failed node but the unreachable ones (``away``), and return the steps.

        With ``force``, that may discard data that no other copy has.
        """

    def plan_swap(
        self, deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]
    ) -> Swap:
        """Return the stack's steps around a recovery from the archive: stop the instances, promote, and rebuild.

        ``refills`` are the copies that get the recovered data. ``away`` are the nodes that can't be reached; only a
        stack that ``plans_restores`` gets any, because its rejoin saves their WAL before it overwrites their data.
        """
