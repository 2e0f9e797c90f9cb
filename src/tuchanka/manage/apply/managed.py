"""``plan`` and ``apply`` for an adopted cluster with ``managed = true``: only its timeouts and helpers."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.adopted import REPLACED, Adjustment, Comparison, find_comparer
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import problems
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.manage.apply.planning.adopted import compare_adopted, describe_key_drift
from tuchanka.manage.apply.planning.model import Difference, Kind, Obstacle, Plan
from tuchanka.manage.apply.planning.steps import Step
from tuchanka.manage.lint.topology import lint
from tuchanka.topology.types import Topology

EARLIER_S = 360
KINDS: dict[str, Kind] = {"share": "shared", "configure": "setting"}


@dataclass(frozen=True, slots=True)
class ManagedWork:
    """A plan, the ``adjustments`` that end some of its differences, and the differences that are ``left``."""

    plan: Plan
    adjustments: tuple[Adjustment, ...] = ()
    left: tuple[Difference, ...] = ()

    @property
    def steps(self) -> tuple[Step, ...]:
        """The adjustments as steps of ``apply``; none if it would refuse."""
        steps = (Step(own.action, own.where, own.instance, own.paths) for own in self.adjustments)
        return () if self.plan.obstacles else tuple(steps)


def can_be_changed(topology: Topology) -> bool:
    """Say whether ``apply`` accepts an adopted topology. Pure."""
    instances = (instance for cluster in topology.clusters for instance in cluster.instances)
    is_known = all(instance.found and instance.found.user == "postgres" for instance in instances)
    return topology.managed and len(topology.clusters) == 1 and is_known


def list_other_drift(now: Topology, topology: Topology) -> tuple[str, ...]:
    """Return the keys that differ on the servers, except for those that ``apply`` changes. Pure."""
    (found,), (wanted,) = now.clusters, topology.clusters
    found = replace(found, patroni=replace(wanted.patroni, watchdog=found.patroni.watchdog))
    return describe_key_drift(replace(now, overrides=topology.overrides, clusters=(found,)), topology)


def find_topology_obstacles(topology: Topology) -> Iterator[Obstacle]:
    """Yield what forbids any change. An error in a table ``found`` is a fact that no timeout makes worse. Pure."""
    for finding in lint(topology):
        if finding.severity == "error" and ".found." not in finding.key:
            yield Obstacle(f"{topology.source}: {finding.key}", finding.what, finding.instead)
    for cluster in topology.clusters:
        for unknown in cluster.found.unknown if cluster.found else ():
            hint = "test a failover; if it is not affected, remove the entry from found.unknown"
            yield Obstacle(cluster.name, f"not understood: {unknown}", hint)


def assemble_work(topology: Topology, plan: Plan, comparison: Comparison) -> ManagedWork:
    """Join the drift of the settings with what the stack has compared. Pure."""
    (cluster,) = topology.clusters
    differences = tuple(
        Difference(
            own.where, KINDS.get(own.action, "file"), own.subject, "adopted", own.consequence, own.lines, own.instance
        )
        for own in comparison.adjustments
    )
    obstacles = [Obstacle(cluster.name, *refusal) for refusal in comparison.refusals]
    keys = tuple(f"{obstacle.where}: {obstacle.what}" for obstacle in obstacles if not differences)
    obstacles += find_topology_obstacles(topology) if differences else ()
    whole = replace(plan, keys=keys, differences=(*differences, *plan.differences), obstacles=tuple(obstacles))
    return ManagedWork(whole, comparison.adjustments, plan.differences)


async def plan_managed(servers: Deployment) -> ManagedWork:
    """Compare a managed cluster with its topology; nothing is changed.

    Raises:
        TuchankaError: the cluster can't be read.
    """
    topology, (cluster,) = servers.topology, servers.topology.clusters
    now, plan = await compare_adopted(servers)
    if plan.silent or plan.unseen:
        what = "apply needs all nodes, and a running server for each copy"
        return ManagedWork(replace(plan, obstacles=(Obstacle(cluster.name, what, "run 'tuchanka status'"),)))
    if drift := list_other_drift(now, topology):
        what = "apply changes only the timeouts and helpers of an adopted cluster, but other keys differ"
        obstacle = Obstacle(cluster.name, what, "correct the topology, or run 'tuchanka adopt' again")
        return ManagedWork(replace(plan, keys=drift, obstacles=(obstacle,)))
    return assemble_work(topology, plan, await find_comparer(cluster)(servers, cluster, now))


async def wait_for_earlier_run(servers: Deployment) -> None:
    """Wait until the nodes have completed what a killed ``apply`` has begun."""
    nodes = servers.nodes(servers.topology.clusters[0])
    await together(*(run_to_its_end(node, "the last step of an earlier apply", "", [], EARLIER_S) for node in nodes))


async def apply_managed(servers: Deployment, work: ManagedWork, progress: Progress) -> tuple[str, ManagedWork]:
    """Take the steps, and return the directory of the replaced files, and what differs afterwards.

    Raises:
        DeploymentError: the cluster is not healthy, or a step has failed.
    """
    (cluster,) = servers.topology.clusters
    stack = stack_of(cluster)
    state = await stack.observe(servers, cluster)
    for problem in ["it is in maintenance"] if state.maintenance else problems(state, cluster):
        raise DeploymentError(
            f"apply needs a healthy cluster: {problem}", where=cluster.name, hint="run 'tuchanka status'"
        )
    kept = f"{REPLACED}/{datetime.now(UTC):%Y%m%dT%H%M%S}"
    for adjustment in work.adjustments:
        with progress.step(adjustment.action, adjustment.where) as note:
            note(adjustment.subject)
            await adjustment.run(kept)
    with progress.step("healthy", cluster.name) as note:
        await stack.wait_healthy(servers, cluster, note)
    with progress.step("compare", cluster.name):
        return kept, await plan_managed(servers)
