"""``plan`` and ``apply`` for an adopted cluster, whose files tuchanka did not write.

Only keys and settings are compared. With ``managed = true``, ``apply`` changes the timeouts and helpers.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import override

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.waiting import both, together
from tuchanka.cluster.contract.adopted import REPLACED, Adjustment, Comparison, find_comparer
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.manage.adopt.survey import topology_now
from tuchanka.manage.apply.planning.compare import describe_override, describe_running_value, mask_secrets
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.plan import find_primaries, list_unseen_servers, observe_machines
from tuchanka.manage.apply.planning.server import CONFIGURED, Server
from tuchanka.manage.apply.planning.wanted import Wanted
from tuchanka.manage.apply.steps.base import ShownStep
from tuchanka.manage.lint.topology import lint
from tuchanka.migrations.servers.old_files import REMOVE_PATCHED_PAF
from tuchanka.topology.differ import differences
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology
from tuchanka.topology.values import SECRET_NAME, is_setting

EARLIER_S = 360


@dataclass(frozen=True)
class AdjustmentStep(ShownStep):
    """An adjustment, as a plan shows it."""

    adjustment: Adjustment
    summary = "{step.adjustment.summary}"

    @property
    @override
    def target(self) -> str:
        return self.adjustment.where


@dataclass(frozen=True, slots=True)
class ManagedWork:
    """A plan, the ``adjustments`` that end some of its differences, and the differences that are ``left``."""

    plan: Plan
    adjustments: tuple[Adjustment, ...] = ()
    left: tuple[Difference, ...] = ()

    @property
    def steps(self) -> tuple[AdjustmentStep, ...]:
        """The planned changes to the adopted cluster, as steps to display; none if the plan has obstacles."""
        return () if self.plan.obstacles else tuple(map(AdjustmentStep, self.adjustments))


def describe_key_drift(actual: Topology, topology: Topology) -> tuple[str, ...]:
    """Return a line for each key, other than a setting, that the servers have otherwise than the topology. Pure."""
    return tuple(
        line.replace(": was ", ": is ", 1).replace(", is now ", ", wanted ", 1)
        for line in differences(actual, topology)
        if ".settings." not in line.partition(": ")[0]
    )


async def compare_adopted(servers: Deployment) -> tuple[Topology, Plan]:
    """Survey adopted clusters; return their actual topology, and its and each server's drift from the file.

    Raises:
        TuchankaError: a cluster can't be read.
    """
    topology = servers.topology
    nodes = [
        Wanted(node.name, {}, {}, (), {}, SECRET_NAME) for cluster in topology.clusters for node in cluster.nodes
    ]
    actual, (observed, silent) = await both(topology_now(topology), observe_machines(servers, topology, nodes))
    drift: list[Difference] = []
    for instance in (instance for cluster in topology.clusters for instance in cluster.instances):
        running = {
            node: shown.servers[instance.name] for node, shown in observed.items() if instance.name in shown.servers
        }
        drift += compare_adopted_settings(instance, running)
    unseen = tuple(list_unseen_servers(topology, observed))
    return actual, Plan(
        describe_key_drift(actual, topology), tuple(drift), {}, find_primaries(observed), silent, unseen
    )


def compare_adopted_settings(instance: Instance, servers: Mapping[str, Server]) -> Iterator[Difference]:
    """Yield each setting that differs from the topology on a server, now or after a reload. Pure.

    Default values, and parameters that the topology's ``settings`` can't have, are no differences.
    """
    for node, server in servers.items():
        for name, setting in sorted(server.settings.items()):
            value = instance.settings.get(name)
            if value is None and not is_setting(name, setting.value):
                continue
            goal = setting.default if value is None else value
            runs = setting.runs_with(goal) or (value is None and setting.source not in CONFIGURED)
            lines = [] if runs else [describe_running_value(setting, value)]
            last = next((line for line in reversed(server.lines) if line.name == name), None)
            is_right = last is not None and setting.means_the_same(last.value, goal)
            if last and not is_right and not (runs and setting.runs_with(last.value)):
                lines.insert(0, describe_override(last.file, name, last.value))
            if lines:
                yield Difference(
                    node,
                    "setting",
                    name,
                    "pending" if is_right else "adopted",
                    "restart" if not runs and setting.context == "postmaster" else "reload",
                    tuple(map(mask_secrets, lines)),
                    instance.name,
                    direction=setting.direction(value),
                )


def can_be_changed(topology: Topology) -> bool:
    """Say whether ``apply`` may change an adopted topology: one ``managed`` cluster, run as postgres. Pure."""
    instances = (instance for cluster in topology.clusters for instance in cluster.instances)
    is_known = all(instance.found and instance.found.user == "postgres" for instance in instances)
    return topology.managed and len(topology.clusters) == 1 and is_known


def list_other_drift(actual: Topology, topology: Topology) -> tuple[str, ...]:
    """Return the keys that differ on the servers, except for those that ``apply`` changes. Pure."""
    (cluster,), (wanted,) = actual.clusters, topology.clusters
    cluster = replace(cluster, patroni=replace(wanted.patroni, watchdog=cluster.patroni.watchdog))
    return describe_key_drift(replace(actual, overrides=topology.overrides, clusters=(cluster,)), topology)


def find_topology_obstacles(topology: Topology) -> Iterator[Problem]:
    """Yield the lint errors and unrecognized settings that forbid any change of an adopted cluster. Pure.

    Errors in the tables ``found``, which describe the existing setup, are exempt: no timeout makes them worse.
    """
    for problem in lint(topology):
        if problem.severity == "error" and ".found." not in problem.where:
            yield Problem(f"{topology.source}: {problem.where}", problem.what, problem.hint)
    for cluster in topology.clusters:
        for unknown in cluster.found.unknown if cluster.found else ():
            hint = "test a failover; if it is not affected, remove the entry from found.unknown"
            yield Problem(cluster.name, f"not understood: {unknown}", hint)


def assemble_work(topology: Topology, plan: Plan, comparison: Comparison) -> ManagedWork:
    """Merge an adopted cluster's drift of settings (``plan``) with its stack's adjustments and refusals. Pure."""
    (cluster,) = topology.clusters
    differences = tuple(
        Difference(
            adjustment.where,
            adjustment.kind,
            adjustment.subject,
            "adopted",
            adjustment.consequence,
            adjustment.lines,
            adjustment.instance,
        )
        for adjustment in comparison.adjustments
    )
    obstacles = [Problem(cluster.name, *refusal) for refusal in comparison.refusals]
    keys = tuple(f"{obstacle.where}: {obstacle.what}" for obstacle in obstacles if not differences)
    obstacles += find_topology_obstacles(topology) if differences else ()
    whole = replace(plan, keys=keys, differences=(*differences, *plan.differences), obstacles=tuple(obstacles))
    return ManagedWork(whole, comparison.adjustments, plan.differences)


async def plan_adopted(servers: Deployment) -> ManagedWork:
    """Compare adopted clusters with their topology, and return the drift; raise if they can't be read.

    Only a cluster with ``managed = true`` gets steps. They change its timeouts and helpers (tuchanka's optional
    additions to Pacemaker); any other differing key is an obstacle.
    """
    topology, cluster = servers.topology, servers.topology.clusters[0]
    actual, plan = await compare_adopted(servers)
    if not can_be_changed(topology):
        return ManagedWork(plan)
    if plan.silent or plan.unseen:
        what = "apply needs all nodes, and a running server for each copy"
        return ManagedWork(replace(plan, obstacles=(Problem(cluster.name, what, "run 'tuchanka status'"),)))
    if drift := list_other_drift(actual, topology):
        what = "apply changes only the timeouts and helpers of an adopted cluster, but other keys differ"
        obstacle = Problem(cluster.name, what, "correct the topology, or run 'tuchanka adopt HOST' again")
        return ManagedWork(replace(plan, keys=drift, obstacles=(obstacle,)))
    return assemble_work(topology, plan, await find_comparer(cluster)(servers, cluster, actual))


async def wait_for_earlier_run(servers: Deployment) -> None:
    """Wait until the nodes have completed what a killed ``apply`` has begun."""
    nodes = servers.nodes(servers.topology.clusters[0])
    await together(*(run_to_its_end(node, "the last step of an earlier apply", "", [], EARLIER_S) for node in nodes))


async def apply_managed(servers: Deployment, work: ManagedWork, progress: Progress) -> tuple[str, ManagedWork]:
    """Adjust an adopted cluster; return the directory with backups of the replaced files, and a new plan.

    Raises:
        DeploymentError: the cluster is not healthy, or a step has failed.
    """
    (cluster,) = servers.topology.clusters
    stack = stack_of(cluster)
    state = await stack.observe(servers, cluster)
    texts = [problem.text for problem in list_problems(state, cluster)]
    for problem in ["it is in maintenance"] if state.maintenance else texts:
        what = f"apply needs a healthy cluster: {problem}"
        raise DeploymentError(what, where=cluster.name, hint="run 'tuchanka status'", code="unhealthy")
    directory = f"{REPLACED}/{datetime.now(UTC):%Y%m%dT%H%M%S}"
    for adjustment in work.adjustments:
        with progress.step(adjustment.action, adjustment.where) as note:
            note(adjustment.subject)
            await adjustment.run(directory)
            if adjustment.action == "write":
                await servers.machine(adjustment.where).run(["sh", "-ec", REMOVE_PATCHED_PAF, "helpers"])
    with progress.step("healthy", cluster.name) as note:
        await stack.wait_healthy(servers, cluster, note)
    with progress.step("compare", cluster.name):
        return directory, await plan_adopted(servers)
