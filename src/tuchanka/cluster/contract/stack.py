"""What the rest of the program asks of the stack that keeps a cluster available, and the only way to a stack.

It is the ``STACK`` in ``stack.py`` of a room below ``stacks/``; ``blueprint`` has what is asked before it runs.
"""

from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar

from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.system import system_files
from tuchanka.cluster.state import ClusterState
from tuchanka.errors import DeploymentError, SwitchoverRefused
from tuchanka.files import File
from tuchanka.machines.base import Node
from tuchanka.measure.events import Event
from tuchanka.measure.events.facts import NodeFacts
from tuchanka.measure.events.journal import Fencing, JournalRule
from tuchanka.prediction import Prediction, Reaction
from tuchanka.services import registry
from tuchanka.topology.failover import FencingDevice
from tuchanka.topology.traits import NAMES, StackName
from tuchanka.topology.types import Cluster, Instance, Topology

if TYPE_CHECKING:
    from tuchanka.cluster.deployment.model import Deployment, Lab
    from tuchanka.cluster.deployment.servers import Bare


Unsettled = Callable[[Mapping[str, NodeFacts]], bool]
"""Whether what the nodes show may still settle by itself."""

FinishAudit = Callable[[int, Unsettled], Awaitable[tuple[Event, ...]]]
"""Looks at the nodes once more, after the trial of this number; returns what belongs into the history."""

Operation = Callable[[Note], Coroutine[Any, Any, ClusterState]]
"""Does what was asked, tells what it waits for, and returns the state that it ends with."""

Work = Callable[[Progress], Coroutine[Any, Any, object]]
"""Does what was planned."""

Purpose = Literal["up", "restore", "start"]
"""The operation that asks what a cluster needs."""

Unfinished = Literal["standby", "maintenance", "restart"]
"""Planned work that leaves something in a stack's configuration until it is ended."""

Reinitialise = Callable[["Deployment", Cluster, Instance, str], Awaitable[None]]
"""Deletes the data of the standby on this node, copies it anew, and returns when it streams."""

Part = TypeVar("Part")


@dataclass(frozen=True, slots=True)
class PlannedStep:
    """A step of a restore, for people and programs. ``why`` is the reason for what was chosen."""

    action: str
    instance: str
    text: str
    why: str = ""


@dataclass(frozen=True, slots=True)
class Restore:
    """How a node is restored; a stack that doesn't plan its restores names no steps."""

    steps: tuple[PlannedStep, ...]
    carry_out: Work


@dataclass(frozen=True, slots=True)
class ColdStart:
    """How a cluster of which no copy serves gets its primaries; what only other copies have is lost by that.

    ``choice`` says which copies they are, and why. ``away`` are the nodes that can't be reached.
    """

    steps: tuple[PlannedStep, ...]
    choice: str
    away: tuple[str, ...]
    carry_out: Work


@dataclass(frozen=True, slots=True)
class Absence:
    """How a node leaves the service so far that its packages can change, and how it comes back to a healthy one."""

    leave: Work
    rejoin: Operation


@dataclass(frozen=True, slots=True)
class Switch:
    """Who hands the instance over to whom; the same node twice: it is there already.

    ``position`` is where the primary's WAL was at that moment: the standby has to come as far before it may begin.
    """

    instance: str
    source: str
    target: str
    position: str

    @property
    def done(self) -> bool:
        """Whether there is nothing to do."""
        return self.source == self.target


def unfit_to_take_over(instance: Instance, why: str) -> SwitchoverRefused:
    """Return the refusal of a switchover for which no standby is fit; ``why`` names each with its reason."""
    return SwitchoverRefused(f"no standby is fit to take over: {why}", where=instance.name, hint="correct that first")


@dataclass(frozen=True, slots=True)
class Refill:
    """The copy of an instance on ``node``, which ``fill`` makes from the archive while the instance is stopped.

    ``until`` says up to where, ``discards`` what is given up by that. ``alone``: what other nodes have isn't used any
    more, although it may look newer.
    """

    instance: str
    node: str
    until: str
    fill: Callable[[Note], Awaitable[None]]
    alone: bool = False
    discards: str = ""


@dataclass(frozen=True, slots=True)
class DeviceAnswer:
    """What a device told the node ``by``, in ``seconds``: ``on``, ``off``, or nothing, and ``problem`` says why."""

    by: str
    says: Literal["on", "off", ""]
    seconds: float
    problem: str


@dataclass(frozen=True, slots=True)
class FencingPlan:
    """A fencing that may be done: on behalf of which node, and the instances whose primary it costs."""

    by: str
    primaries: tuple[str, ...]


class Fencer(Protocol):
    """The part of a stack that fences a node on request."""

    def plan(self, state: ClusterState, cluster: Cluster, node: str) -> FencingPlan:
        """Return how the node would be fenced; refuse if the cluster would not serve on."""

    async def ask_device(
        self, deployment: "Deployment", cluster: Cluster, device: FencingDevice
    ) -> tuple[DeviceAnswer, ...]:
        """Ask a node's device for its state from every other node that is there."""

    async def fence(
        self,
        deployment: "Deployment",
        cluster: Cluster,
        node: str,
        by: str,
        note: Note,
        known: tuple[Fencing, ...] = (),
    ) -> Fencing | None:
        """Fence the node, and return what the journals say of that beyond the ``known`` fencings."""


class Reconfigurer(Protocol):
    """The part of a stack that takes over what was changed during a maintenance, and restarts nothing for it."""

    async def adopt_version(self, deployment: "Deployment", cluster: Cluster, upgraded: Instance) -> None:
        """Keep the servers of the instance's new version from now on."""

    async def adopt_vips(self, deployment: "Deployment", was: Cluster, now: Cluster) -> None:
        """Keep the VIPs that the instances have now."""

    async def set_vip(self, node: Node, action: Literal["start", "stop"], address: str, prefix: int) -> None:
        """Put an address on a node, or take it away, as the stack would."""


class Stack(Protocol):
    """The verbs of a stack. Each raises ``TuchankaError`` where a cluster can't be asked, or doesn't obey."""

    @property
    def packages(self) -> Sequence[str]:
        """The packages whose versions matter for what is measured, without PostgreSQL's."""

    @property
    def evidence(self) -> Mapping[str, str]:
        """File → the shell command whose output it holds: what a node can say about a failed trial."""

    @property
    def journal_rules(self) -> Sequence[JournalRule]:
        """What the lines of the nodes' journals mean."""

    @property
    def secrets(self) -> Sequence[str]:
        """The names of the passwords that it needs besides that of replication."""

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file, without secrets, that the machine has for the clusters of this stack, if any."""

    def scripts(self, topology: Topology, cluster: Cluster) -> Mapping[str, str]:
        """Return name → script by which an administrator could configure the cluster by hand."""

    @property
    def plans_restores(self) -> bool:
        """Whether it names the steps of a restore beforehand, and lets the user choose an instance and force."""

    @property
    def refills_stop_cluster(self) -> bool:
        """Whether ``start_from`` stops the whole cluster, not only the instances that are filled."""

    @property
    def fencer(self) -> Fencer | None:
        """What ``fence`` needs, if it has that."""

    @property
    def reconfigurer(self) -> Reconfigurer | None:
        """What upgrades and moves with their VIPs need, if it has that."""

    @property
    def reinitialise(self) -> Reinitialise | None:
        """Its own command for a new copy, if it has one."""

    async def install(self, deployment: "Deployment", machine: Node) -> None:
        """Do for the clusters of this stack what is left on a machine that has its files: secrets, certificates."""

    async def setup(self, deployment: "Lab | Bare", cluster: Cluster) -> None:
        """Make the cluster on machines that are installed: at the end everything is there, and nothing runs."""

    def predict(self, topology: Topology, cluster: Cluster, reaction: Reaction) -> Prediction | None:
        """Predict the reaction to a fault that does this to the primary's node; ``None`` where none can be made."""

    async def bring_up(self, deployment: "Deployment", cluster: Cluster, progress: Progress) -> None:
        """Make the cluster healthy, whatever state it is in."""

    async def start(self, deployment: "Deployment", cluster: Cluster, note: Note) -> None:
        """Switch the machines on, start what was stopped in good order, and wait until the cluster is healthy."""

    async def stop(self, deployment: "Deployment", cluster: Cluster, nodes: Sequence[Node]) -> None:
        """Stop the cluster on these nodes, which are on; it stays so until it is started."""

    async def wait_healthy(self, deployment: "Deployment", cluster: Cluster, note: Note) -> ClusterState:
        """Wait until the cluster is healthy; ``note`` is told what is still missing.

        Raises:
            DeadlineExceeded: it wasn't in time; the message says why not.
        """

    async def plan_switchover(
        self, deployment: "Deployment", cluster: Cluster, instance: Instance, to: str | None
    ) -> Switch:
        """Choose who takes over from the primary: ``to``, or the best standby; nothing is changed.

        Raises:
            UnknownName, SwitchoverRefused: ``to`` has no copy, or no standby is fit to take over.
        """

    async def catch_up(self, deployment: "Deployment", cluster: Cluster, switch: Switch, note: Note) -> None:
        """Wait until the standby has what the primary had, as far as the switchover itself doesn't."""

    async def switch_over(self, deployment: "Deployment", cluster: Cluster, switch: Switch, note: Note) -> None:
        """Move the primary; returns when it has moved."""

    async def put_in_standby(self, deployment: "Deployment", cluster: Cluster, node: str) -> Operation:
        """Return what has a node give all that it runs to others, and waits for that.

        Raises:
            SwitchoverRefused: no other node could take over the node's resources.
            DeploymentError: the cluster runs nowhere.
        """

    async def take_out_of_standby(self, deployment: "Deployment", cluster: Cluster, node: str) -> Operation:
        """Return what lets the node take part again, and waits until it does and all is healthy.

        Raises:
            DeploymentError: the cluster runs nowhere.
        """

    async def set_maintenance(
        self, deployment: "Deployment", cluster: Cluster, wanted: Literal["on", "off"]
    ) -> Operation:
        """Return what has the stack leave everything as it is, or take it up again, and waits for that.

        Raises:
            DeploymentError: the cluster runs nowhere.
        """

    async def observe(self, deployment: "Deployment", cluster: Cluster, *, thorough: bool = False) -> ClusterState:
        """Look at all nodes at once.

        ``thorough``: find out as well whether each copy would take over, which costs the nodes some time.
        """

    async def roles(self, deployment: "Deployment", cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return node → role (``primary``, ``standby``, ``stopped``) of each copy of the instance."""

    async def alarms(self, deployment: "Deployment", cluster: Cluster) -> tuple[Sequence[str], Sequence[str]]:
        """Return the alarms that are on, and everything that is wrong with the cluster and the services around it."""

    async def is_lost(self, deployment: "Deployment", cluster: Cluster, node: str) -> bool:
        """Say whether the others have got over the loss of the node: it is fenced, and they have quorum."""

    async def plan_cold_start(
        self, deployment: "Deployment", cluster: Cluster, purpose: Purpose, progress: Progress
    ) -> ColdStart | None:
        """Return how to get primaries, where that is a choice that may lose data; the machines are on then."""

    async def plan_restore(
        self,
        deployment: "Deployment",
        cluster: Cluster,
        node: str,
        instance: str | None = None,
        *,
        force: bool = False,
    ) -> Restore:
        """Look at the failed node, and return what restores it; by ``force`` also over data that nothing else has."""

    async def plan_restore_all(
        self, deployment: "Deployment", cluster: Cluster, *, force: bool
    ) -> tuple[PlannedStep, ...]:
        """Return the steps that ``restore_all`` would begin with now."""

    async def restore_all(
        self, deployment: "Deployment", cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Restore every node that needs it, but those that are ``away``, and return the steps."""

    async def restart(self, deployment: "Deployment", cluster: Cluster, instance: Instance, node: str | None) -> None:
        """Restart the instance's server on one node, or on all; return when it runs again."""

    async def plan_absence(self, deployment: "Deployment", cluster: Cluster, node: str) -> Absence:
        """Return how the node is taken out for an update; refuses like ``put_in_standby``."""

    async def take_back(self, deployment: "Deployment", cluster: Cluster, work: Unfinished, node: str) -> bool:
        """Take back what planned work has left, that of a standby on ``node``; false if the cluster runs nowhere."""

    async def start_from(
        self, deployment: "Deployment", cluster: Cluster, refills: Sequence[Refill], progress: Progress
    ) -> None:
        """Stop the instances, have their copies filled, and bring the cluster up with them, to healthy.

        A run that was killed is repeated.

        Raises:
            DeploymentError: the WAL ends before what was asked for.
        """

    async def begin_audit(self, deployment: "Deployment", cluster: Cluster) -> FinishAudit:
        """Look at every node of the healthy cluster before a trial."""


def require(part: Part | None, cluster: Cluster) -> Part:
    """Return a part that not every stack has.

    Raises:
        DeploymentError: that of the cluster hasn't.
    """
    if part is None:
        what = f"this operation is not supported on a {cluster.stack.capitalize()} cluster"
        raise DeploymentError(
            what, where=cluster.name, hint=f"see docs/reference/{cluster.stack}.md for the supported operations"
        )
    return part


def primary_of(roles: Mapping[str, str]) -> str | None:
    """Return the node with the primary, if there is exactly one."""
    primaries = [node for node, role in roles.items() if role == "primary"]
    return primaries[0] if len(primaries) == 1 else None


def pair_of(cluster: Cluster, instance: Instance, roles: Mapping[str, str]) -> tuple[str, str]:
    """Return the first standby and the primary.

    Raises:
        DeploymentError: there is no such pair.
    """
    standby = next((node for node, role in roles.items() if role == "standby"), None)
    primary = primary_of(roles)
    if standby is None or primary is None:
        missing = "standby" if primary else "primary"
        raise DeploymentError(f"{instance.name} has no {missing}", where=cluster.name, hint="see 'tuchanka status'")
    return standby, primary


async def primary_node(deployment: "Deployment", cluster: Cluster, instance: Instance) -> str:
    """Return the node with the instance's primary.

    Raises:
        DeploymentError: there is none.
    """
    seen = (await stack_of(cluster).observe(deployment, cluster)).instance(instance.name)
    copy = seen.copy(seen.primary or "")
    if copy is None:
        raise DeploymentError(
            f"{instance.name} has no primary", where=cluster.name, hint="run 'tuchanka status' for the cause"
        )
    if copy.other_server:
        raise DeploymentError(
            f"{instance.name} {copy.refused}", where=copy.node, hint="run 'tuchanka status' for details"
        )
    return copy.node


def stack_of(cluster: Cluster) -> Stack:
    """Return the stack that the topology names for the cluster."""
    return _stack(cluster.stack)


def stacks_of(topology: Topology) -> tuple[Stack, ...]:
    """Return every stack that keeps a cluster of the topology."""
    return tuple(map(_stack, dict.fromkeys(cluster.stack for cluster in topology.clusters)))


def machine_files(topology: Topology, name: str) -> dict[str, File]:
    """Return path → file of one machine, without its secrets. Pure."""
    files = system_files(topology, topology.machine(name)) | registry.files(topology, name)
    for stack in stacks_of(topology):
        files |= stack.files(topology, name)
    return files


def journal_rules() -> tuple[JournalRule, ...]:
    """Return the rules of every stack: a history doesn't say which one its clusters had."""
    return tuple(rule for name in NAMES for rule in _stack(name).journal_rules)


def _stack(name: StackName) -> Stack:
    # Imported only now: a command that needs no stack starts sooner without.
    found: Stack = import_module(f"tuchanka.stacks.{name}.stack").STACK
    return found
