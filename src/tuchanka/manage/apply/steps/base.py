"""The base classes of the steps of ``apply``, and the work that consists of steps.

A new step derives from ``MachineStep``, ``ClusterStep`` or ``CopyStep``, sets ``summary``, and implements ``take``.
Everything else has a default.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import ClassVar, override

from tuchanka.cluster.contract.configuration import name_files
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.planning.membership import Copy
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.rebuild import Rebuild
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.procedure.tasks import Task
from tuchanka.topology.types import Cluster, Topology

STANDBY_MODE = "a node in standby mode"


class Downtime(Enum):
    """Why a step interrupts the clients' writes."""

    PRIMARY_RESTART = auto()
    SWITCHOVER = auto()
    STACK_RESTART = auto()


class ShownStep(ABC):
    """What ``plan`` shows of a step: its line, and the downtime that it causes."""

    summary: ClassVar[str]
    """What ``plan`` says that the step does; ``{step.FIELD}`` stands for a field."""

    @property
    @abstractmethod
    def target(self) -> str:
        """The name of the machine, cluster or deployment that the step changes."""

    def describe(self, topology: Topology) -> str:
        """Return the step's line in ``plan``."""
        return f"{self.target}: {self.summarize(topology)}"

    def summarize(self, topology: Topology) -> str:
        """Say what the step does. Override this where a fixed ``summary`` is not enough."""
        return self.summary.format(step=self)

    def concerns(self, cluster: Cluster) -> bool:
        """Say whether the step changes the cluster or one of its nodes."""
        return self.target in {cluster.name, *(node.name for node in cluster.nodes)}

    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime | None:
        """Return why the step will interrupt the cluster's writes; the default, ``None``, means it won't."""
        return None

    def list_pauses(self, cluster: Cluster) -> Iterable[str]:
        """Describe interruptions other than a switchover or restart. None by default; steps override this."""
        return ()


class Step(ShownStep):
    """One step of ``apply``. A subclass is a frozen dataclass, whose name in words is the name of its task."""

    holds: ClassVar[tuple[str, ...]] = ()
    """What stays held if the command is killed in this step; ``status`` shows it."""
    is_measured: ClassVar[bool] = True
    """The heartbeat measures the clients' downtime during the step."""
    needs_healthy_cluster: ClassVar[bool] = True
    """``apply`` refuses the step on a cluster that has a problem."""
    enables_later_steps: ClassVar[bool] = False
    """Later steps depend on this step, as on a certificate, so they can't be rehearsed before it."""
    opens_ports: ClassVar[bool] = False
    """The rehearsal checks the ports of the cluster's machines."""
    starts_replication: ClassVar[bool] = False
    """The rehearsal checks that standbys could verify the user's certificates."""
    reads_user_files: ClassVar[bool] = False
    """The rehearsal checks that the files which the topology names exist on this computer."""
    changes_shared: ClassVar[bool] = False
    """The shared configuration (CIB or DCS) of the target cluster is recorded when the change ends."""
    changes_proxy_access: ClassVar[bool] = False
    """``apply`` waits at its end until the proxies serve."""

    @property
    def name(self) -> str:
        """The name of the class in words, and the target, as in ``restart stack prod``."""
        return " ".join((*map(str.lower, re.findall("[A-Z][a-z]*", type(self).__name__)), self.target))

    @property
    def written_paths(self) -> tuple[str, ...]:
        """The paths that the step writes or removes. None by default; ``FileStep`` overrides this."""
        return ()

    def list_subjects(self) -> Collection[tuple[str, str]]:
        """Return (machine or cluster, path or key) for all that the step changes; by default, for its files."""
        return [(self.target, path) for path in self.written_paths]

    def list_log_entries(self) -> Sequence[str]:
        """Return extra lines for ``plan --log``, beyond changed keys and differences. The default has none."""
        return ()

    def list_new_copies(self, topology: Topology) -> Sequence[Copy]:
        """Return the (instance, node) pairs that get a base backup, for prior checks. The default has none."""
        return ()

    def uses_extensions_of(self, instance: str) -> bool:
        """Say whether the instance's extensions must be checked before this step. The default is no."""
        return False

    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        """Return the nodes from which the step moves the instance's primary. The default moves none."""
        return ()

    async def check_directories(self, context: Context) -> None:
        """Hook for steps that create data: refuse a directory that is not empty. The default does nothing."""

    async def rehearse(self, context: Context) -> None:
        """Hook for a dry run before any change: raise if the step is known to fail. The default does nothing.

        If steps depend on earlier steps (``is_rehearsed_late``), this is not called, and ``take`` has to make its
        checks.
        """

    async def prepare(self, context: Context) -> None:
        """Hook that runs before any step's ``take``, and before downtime is measured. The default does nothing."""

    @abstractmethod
    async def take(self, context: Context) -> None:
        """Carry out the step's change on the machines. It must be safe to repeat, since ``apply`` may be killed."""

    def list_tasks(self, context: Context) -> Sequence[Task]:
        """Return the resumable tasks that carry out the step. The default is one task, which calls ``take``."""
        return [Task(self.name, partial(self.take, context), self.holds, is_measured=self.is_measured)]


@dataclass(frozen=True)
class MachineStep(Step):
    """A step on one machine."""

    machine: str

    @property
    @override
    def target(self) -> str:
        return self.machine


@dataclass(frozen=True)
class ClusterStep(Step):
    """A step for a whole cluster."""

    cluster: str

    @property
    @override
    def target(self) -> str:
        return self.cluster


@dataclass(frozen=True)
class CopyStep(MachineStep):
    """A step for the copy of an ``instance`` on one node."""

    instance: str


@dataclass(frozen=True)
class FileStep(Step):
    """A step that writes files, or removes those that the topology lacks. Put it first among the base classes."""

    paths: tuple[str, ...]

    @property
    @override
    def written_paths(self) -> tuple[str, ...]:
        return self.paths

    @property
    def file_names(self) -> str:
        """The step's files in short, as they follow "write" in its line of the plan."""
        return name_files(self.paths)


def select_steps[S: Step](steps: Iterable[Step], kind: type[S]) -> list[S]:
    """Return the steps of one class, in their order."""
    return [step for step in steps if isinstance(step, kind)]


@dataclass(frozen=True, slots=True)
class Work:
    """The ``steps`` of a change, the differences that they remove (``taken``), and those that are ``left``.

    The steps change the ``clusters``. Those that are ``serving`` have to be healthy first, and are measured.
    ``rebuilds`` says how each cluster gets the machines back that were lost during an unfinished change.
    Work that ``skips_updates`` leaves an unfinished update of the machines' files to a later ``apply``.
    Work that ``is_pause`` only updates the nodes of clusters whose old and new programs must not meet.
    """

    steps: tuple[Step, ...]
    taken: tuple[Difference, ...]
    left: tuple[Difference, ...]
    clusters: tuple[str, ...]
    serving: tuple[str, ...] = ()
    rebuilds: Mapping[str, Rebuild] = field(default_factory=dict)
    skips_updates: bool = False
    is_pause: bool = False

    @property
    def is_partial(self) -> bool:
        """Whether the work only rebuilds or updates machines, and leaves the rest of the change to the next plan."""
        return bool(self.rebuilds) or self.is_pause

    @property
    def is_rehearsed_late(self) -> bool:
        """Whether steps depend on earlier steps, so that each step's dry run must wait until its turn."""
        return any(step.enables_later_steps for step in self.steps)


@dataclass(frozen=True, slots=True)
class Context:
    """The run of ``apply`` that a step belongs to. ``change_number`` is that in ``plan --log``; 0 in a rehearsal."""

    transition: Transition
    plan: Plan
    work: Work
    progress: Progress
    change_number: int = 0

    @property
    def deployment(self) -> Lab | Servers:
        """The deployment with the desired topology."""
        return self.transition.deployment

    def list_serving_clusters(self) -> list[Cluster]:
        """Return the changed clusters that must stay healthy during the change, as the desired topology has them."""
        return [self.deployment.topology.cluster(name) for name in self.work.serving]

    def exists(self, machine: str) -> bool:
        """Say whether a machine exists before the change: a user's server does, but a lab's new machine does not."""
        return not self.deployment.topology.environment.owns_machines or machine not in self.plan.bare
