"""The steps that change the settings of one PostgreSQL server, and restart it."""

from abc import abstractmethod
from collections.abc import Collection
from dataclasses import dataclass
from typing import ClassVar, override

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Silent
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.proxies import pause_clients
from tuchanka.manage.apply.acting.files import reset_and_reload, write_files
from tuchanka.manage.apply.acting.standby_limits import restart_with_limits
from tuchanka.manage.apply.outside_replicas import derive_limits
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.observe import observe_machine
from tuchanka.manage.apply.planning.plan import compare_machine
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.planning.trial import try_configuration
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.steps.base import Context, CopyStep, Downtime, FileStep, select_steps
from tuchanka.manage.apply.transition import READY_S, SEE_STATUS
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.stacks.common.replication_tls import secure_replication
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology


@dataclass(frozen=True)
class ConfigureServer(FileStep, CopyStep):
    """Writes a server's files, removes the ``resets`` (file, parameter) from its other files, and reloads it."""

    resets: tuple[tuple[str, str], ...]
    starts_replication = True

    @override
    def summarize(self, topology: Topology) -> str:
        parts = []
        if self.paths:
            parts.append(f"write {self.file_names}")
        if self.resets:
            parts.append(f"reset {', '.join(parameter for _, parameter in self.resets)}")
        return ", ".join((*parts, f"reload {self.instance}"))

    @override
    def uses_extensions_of(self, instance: str) -> bool:
        return instance == self.instance

    @override
    async def rehearse(self, context: Context) -> None:
        with context.progress.step("try", self.machine):
            await self._try_files(context.deployment)

    async def _try_files(self, deployment: Deployment) -> None:
        """Raise ``InputError`` if PostgreSQL would not start with the new files."""
        instance = deployment.topology.cluster_of(self.machine).instance(self.instance)
        files = render_wanted(self.machine, deployment.topology, (), {}).files
        await try_configuration(deployment.machine(self.machine), instance, files)

    @override
    async def take(self, context: Context) -> None:
        deployment, machine = context.deployment, context.deployment.machine(self.machine)
        instance = context.transition.stable.topology.cluster_of(self.machine).instance(self.instance)
        with context.progress.step("configure", self.machine):
            if context.work.is_rehearsed_late:
                await self._try_files(deployment)
            await secure_replication(deployment, deployment.topology.cluster_of(self.machine).instance(self.instance))
            if any(difference.consequence == "restart" for difference in _list_differences(context, self)):
                await _checkpoint(deployment, instance, context.plan.primaries.get(self.instance, ""), self.machine)
            await write_files(machine, deployment.topology, self.paths)
            await reset_and_reload(machine, instance, self.resets)
            await _wait_for_settings(context, self, instance, is_restarted=False)


class RestartServer(CopyStep):
    """Restarts a configured server as soon as that is safe, and waits until its cluster is healthy again."""

    progress_name: ClassVar[str] = "restart"

    @abstractmethod
    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
        """Stop the server, and have it start with its new settings."""

    async def verify_settings(self, context: Context, instance: Instance) -> None:
        """Wait until the restarted server runs with all the settings that this ``apply`` changes."""
        await _wait_for_settings(context, self, instance, is_restarted=True)

    @override
    async def take(self, context: Context) -> None:
        stable = context.transition.stable
        cluster, primary = stable.topology.cluster_of(self.machine), context.plan.primaries.get(self.instance, "")
        instance = cluster.instance(self.instance)
        with context.progress.step(self.progress_name, self.machine) as note:
            await _wait_until_restart_is_safe(stable, cluster, instance, primary, self.machine, note)
            await self.restart(stable, cluster, instance)
            await self.verify_settings(context, instance)
            await stack_of(cluster).wait_healthy(stable, cluster, note)


class RestartStandby(RestartServer):
    """Restarts a standby, which stays a standby."""

    summary = "restart the standby of {step.instance}"

    @override
    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
        await configuration_of(cluster).restart_in_place(deployment, cluster, instance, self.machine)


@dataclass(frozen=True)
class RaiseLimits(RestartServer):
    """Restarts a standby with the topology's higher ``limits``; it keeps those that the primary has to lower."""

    limits: tuple[str, ...]

    @override
    def summarize(self, topology: Topology) -> str:
        return f"restart the standby of {self.instance} with a higher {', '.join(self.limits)}"

    @override
    async def take(self, context: Context) -> None:
        """Write a checkpoint, so that the standby starts quickly, and restart it once that is safe."""
        instance = context.deployment.topology.cluster_of(self.machine).instance(self.instance)
        await _checkpoint(context.deployment, instance, context.plan.primaries[self.instance], self.machine)
        await super().take(context)

    @override
    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
        """Restart the standby with the step's limits, and wait until it has them. Its other settings stay."""
        wanted = derive_limits(deployment.topology, instance, self.machine)
        await restart_with_limits(deployment, instance, self.machine, {name: wanted[name] for name in self.limits})

    @override
    async def verify_settings(self, context: Context, instance: Instance) -> None:
        """Do nothing: ``restart`` has verified the limits, and the other settings change after the primary's."""


class RestartPrimary(RestartServer):
    """Restarts the primary without a switchover, while the proxies pause their clients."""

    summary = "restart the primary of {step.instance} in place"

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime:
        return Downtime.PRIMARY_RESTART

    @override
    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
        async with pause_clients(deployment, instance, self.machine):
            await configuration_of(cluster).restart_in_place(deployment, cluster, instance, self.machine)


class SwitchOver(RestartServer):
    """Restarts the primary by a switchover to a standby, which has the new settings already."""

    summary = "switch {step.instance} over, which restarts its server on this node as a standby"
    progress_name = "switchover"

    @override
    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        return [self.machine] if instance == self.instance else []

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime:
        return Downtime.SWITCHOVER

    @override
    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
        await switch_over(deployment, cluster, instance, Silent(), measure=False)


def _list_differences(context: Context, step: CopyStep) -> list[Difference]:
    """Return the differences from the topology that this ``apply`` corrects on the step's PostgreSQL server."""
    server = step.machine, step.instance
    return [difference for difference in context.work.taken if (difference.where, difference.instance) == server]


async def _checkpoint(deployment: Deployment, instance: Instance, primary: str, node: str) -> None:
    """Checkpoint the primary and then the node, so that its next start is short and replays no higher settings.

    Raises:
        CommandFailed: the primary has been demoted.
    """

    async def read_lsn(name: str, query: str) -> int:
        machine, programs = deployment.machine(name), instance.paths.programs
        return lsn((await psql(machine, instance.port, query, programs=programs)).stdout.strip())

    await checkpoint(deployment.machine(primary), instance.paths, instance.port)
    flushed, replayed = await read_lsn(primary, "select pg_current_wal_flush_lsn();\n"), 0

    async def has_replayed() -> bool:
        nonlocal replayed
        replayed = await read_lsn(node, "select coalesce(pg_last_wal_replay_lsn(), '0/0');\n")
        return replayed >= flushed

    if node != primary:
        await wait_until(
            has_replayed,
            deadline_s=READY_S,
            what=f"the replay of a checkpoint on {node}",
            remaining=lambda: {node: flushed - replayed},
            hint=SEE_STATUS,
        )
        await checkpoint(deployment.machine(node), instance.paths, instance.port)


async def _wait_until_restart_is_safe(
    deployment: Deployment, cluster: Cluster, instance: Instance, primary: str, node: str, note: Note
) -> None:
    """Wait until the node's server could be started again, and the other standbys could take over.

    Raises:
        DeploymentError: the primary has moved, so the planned order of the steps is no longer safe.
    """
    why = ""

    async def is_ready() -> bool:
        nonlocal why
        state = await stack_of(cluster).observe(deployment, cluster, thorough=True)
        observed = state.instance(instance.name)
        if observed.primary not in {primary, None}:
            what = f"the primary has moved to {observed.primary} meanwhile"
            raise DeploymentError(what, where=instance.name, hint=SEE_STATUS, code="primary-moved")
        reasons = [] if observed.primary else ["there is no primary"]
        for copy in observed.copies:
            if copy.node == node:
                reasons += [f"{node} {reason.says}" for reason in copy.found if reason.code == "configuration"]
            elif copy.node != primary:
                objections = find_promotion_obstacles(state, instance.name, copy, planned=True)
                reasons += [f"{copy.node} {reason.says}" for reason in objections if reason != copy.passed_over]
        why = next(iter(reasons), "")
        note(why)
        return not why

    what = f"readiness for a restart on {node}"
    await wait_until(is_ready, deadline_s=READY_S, interval_s=1, what=what, why_not=lambda: why, hint=SEE_STATUS)


async def _wait_for_settings(context: Context, step: CopyStep, instance: Instance, *, is_restarted: bool) -> None:
    """Wait until the step's server has its new settings; before its restart, those that a reload activates."""
    topology, machine = context.deployment.topology, context.deployment.machine(step.machine)
    wanted, why = render_wanted(step.machine, topology, (), {}), ""
    subjects = {(difference.instance, difference.subject) for difference in _list_differences(context, step)}
    raising = {(other.machine, other.instance) for other in select_steps(context.work.steps, RaiseLimits)}
    if not is_restarted and (step.machine, step.instance) in raising:
        # Patroni has read the new limits before that restart, but has then written the higher values into its file.
        subjects -= {(step.instance, limit) for limit in AT_LEAST}

    async def has_settings() -> bool:
        nonlocal why
        observed = await observe_machine(machine, wanted, [instance])
        left = [
            f"{difference.subject} {difference.lines[-1]}"
            for difference in compare_machine(topology, wanted, observed)
            if (difference.instance, difference.subject) in subjects
            and (is_restarted or (difference.origin, difference.consequence) != ("pending", "restart"))
        ]
        why = next(iter(left), "") if observed.servers else "the server doesn't answer"
        return not why

    what = f"the change of {instance.name} on {step.machine}"
    await wait_until(
        has_settings, deadline_s=READY_S, interval_s=0.5, what=what, why_not=lambda: why, hint=SEE_STATUS
    )
