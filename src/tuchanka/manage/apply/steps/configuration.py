"""The steps that change the machines' files, the stack's configuration, and the SQL objects of services."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import override

from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.files import RELOAD_UNITS, activate_files, write_files
from tuchanka.manage.apply.planning.membership import find_member_changes
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.steps.base import STANDBY_MODE, ClusterStep, Context, Downtime, FileStep, MachineStep
from tuchanka.manage.operations import up, update
from tuchanka.node.postgres.psql import psql
from tuchanka.services import exporters, registry
from tuchanka.services.base import Sql
from tuchanka.services.extensions import render_job_removal
from tuchanka.services.proxy.service import render_removal
from tuchanka.topology.types import Cluster, Topology


@dataclass(frozen=True)
class ChangeFiles(FileStep, MachineStep):
    """Writes files on a machine that keeps serving, and activates them."""

    summary = "write {step.file_names}"

    @override
    async def take(self, context: Context) -> None:
        topology, machine = context.deployment.topology, context.deployment.machine(self.machine)
        with context.progress.step("write", self.machine):
            await write_files(machine, topology, self.paths)
            await activate_files(machine, topology, self.paths)


class ChangeServices(ChangeFiles):
    """Also gives the machine the packages, secrets and units of the services that it gains, and stops the others."""

    summary = "write {step.file_names}, and start the services that need them"
    enables_later_steps = opens_ports = reads_user_files = True

    @override
    async def take(self, context: Context) -> None:
        deployment, earlier = context.deployment, [*context.transition.earlier.values()]
        with context.progress.step("equip", self.machine):
            await machines.change_services(deployment, earlier, self.machine, self.paths)
            await activate_files(deployment.machine(self.machine), deployment.topology, self.paths)


@dataclass(frozen=True)
class ChangeSharedConfiguration(ClusterStep):
    """Sets ``keys`` of the CIB or DCS to the topology's values."""

    keys: tuple[str, ...]
    changes_shared = True

    @override
    def summarize(self, topology: Topology) -> str:
        return f"change the {configuration_of(topology.cluster(self.cluster)).shared_name}"

    @override
    def list_subjects(self) -> Collection[tuple[str, str]]:
        return [(self.cluster, key) for key in self.keys]

    @override
    async def rehearse(self, context: Context) -> None:
        """Raise if writing the step's keys to the CIB or DCS would do more than planned; change nothing."""
        cluster = context.deployment.topology.cluster(self.cluster)
        await configuration_of(cluster).try_shared(context.deployment, cluster, self.keys)

    @override
    async def take(self, context: Context) -> None:
        deployment, cluster = context.deployment, context.deployment.topology.cluster(self.cluster)
        with context.progress.step("share", self.cluster):
            if context.work.is_rehearsed_late:
                await self.rehearse(context)
            if find_member_changes(cluster, context.transition.topologies).devices > 0:
                await machines.ask_devices(deployment, cluster, Silent())
            await configuration_of(cluster).write_shared(deployment, cluster, self.keys)


@dataclass(frozen=True)
class ReloadStack(FileStep, ClusterStep):
    """Writes the files that all nodes must reload together, such as corosync.conf, and reloads them."""

    summary = "write {step.file_names}, and reload it on all nodes at once"

    @override
    async def take(self, context: Context) -> None:
        deployment, topology, stable = context.deployment, context.deployment.topology, context.transition.stable
        cluster = stable.topology.cluster(self.cluster)
        stack, nodes = stack_of(cluster), deployment.nodes(cluster)
        with context.progress.step("reload", self.cluster) as note:
            await stack.wait_healthy(stable, cluster, note)
            await together(*(write_files(node, topology, self.paths) for node in nodes))
            # A node that is lost now comes back with the new files, so the others must not go on with the old ones.
            _, failures = await apart(*(activate_files(node, topology, self.paths, together=True) for node in nodes))
            if failures:
                raise failures[0]
            for node in nodes:
                await activate_files(node, topology, self.paths)
                changes.clear_pending(deployment.path, node.name, self.paths)
                await stack.wait_healthy(stable, cluster, note)


@dataclass(frozen=True)
class ReloadReachableNodes(ReloadStack):
    """Reloads the stack of a pair that is running alone. A stopped stack reads the files when it starts."""

    nodes: tuple[str, ...]

    @override
    def list_subjects(self) -> Collection[tuple[str, str]]:
        return [(node, path) for node in self.nodes for path in self.paths]

    @override
    async def take(self, context: Context) -> None:
        deployment, topology = context.deployment, context.deployment.topology
        cluster = topology.cluster(self.cluster)
        with context.progress.step("reload", self.cluster):
            await together(*(write_files(deployment.machine(name), topology, self.paths) for name in self.nodes))
            for node in (await stack_of(cluster).observe(deployment, cluster)).nodes:
                if node.name in self.nodes and (node.stack_running or node.silent):
                    await activate_files(deployment.machine(node.name), topology, self.paths, together=True)
                    await activate_files(deployment.machine(node.name), topology, self.paths)


@dataclass(frozen=True)
class RestartStack(FileStep, ClusterStep):
    """Gives the ``nodes`` the files that their stack reads only when it starts."""

    nodes: tuple[str, ...]
    summary = (
        "each node in turn leaves the cluster, gets {step.file_names}, and rejoins; the primaries' nodes come last"
    )
    holds = (STANDBY_MODE,)

    @override
    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        return self.nodes

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime:
        return Downtime.STACK_RESTART

    @override
    async def rehearse(self, context: Context) -> None:
        """Raise if any node could not leave the cluster for its restart; change nothing."""
        stable = context.transition.stable
        cluster = stable.topology.cluster(self.cluster)
        for node in cluster.nodes:
            await stack_of(cluster).plan_absence(stable, cluster, node.name)

    @override
    async def take(self, context: Context) -> None:
        deployment, stable, progress = context.deployment, context.transition.stable, context.progress
        cluster = stable.topology.cluster(self.cluster)
        for node in update.order_nodes(await up.wait_healthy(stable, cluster, progress)):
            if node not in self.nodes:
                continue
            absence = await stack_of(cluster).plan_absence(stable, cluster, node)
            changes.record_absent_node(deployment.path, node)
            await absence.leave(progress)
            with progress.step("rejoin", node) as note:
                await write_files(deployment.machine(node), deployment.topology, self.paths)
                await deployment.machine(node).run(RELOAD_UNITS.split())
                await activate_files(deployment.machine(node), deployment.topology, self.paths)
                changes.clear_pending(deployment.path, node, self.paths)
                await absence.rejoin(note)
            changes.record_absent_node(deployment.path, "")


@dataclass(frozen=True)
class RunServiceSql(ClusterStep):
    """Runs the SQL of new or changed services on an instance's primary."""

    instance: str
    summary = "create what services need in {step.instance}"

    @override
    def uses_extensions_of(self, instance: str) -> bool:
        return instance == self.instance

    @override
    async def take(self, context: Context) -> None:
        deployment, stable = context.deployment, context.transition.stable
        cluster = stable.topology.cluster(self.cluster)
        instance, applied = cluster.instance(self.instance), context.transition.applied.topology
        with context.progress.step("sql", self.cluster):
            primary = deployment.machine(await find_primary_node(stable, cluster, instance))
            for sql in find_new_sql(deployment.topology, applied, instance.name, deployment.secrets().services):
                await psql(
                    primary, instance.port, sql.statements, database=sql.database, programs=instance.paths.programs
                )


def find_new_sql(desired: Topology, applied: Topology, instance: str, passwords: Mapping[str, str]) -> list[Sql]:
    """Return the SQL that optional services, such as proxies, need in an instance only after the change. Pure.

    ``passwords`` are those of the services' roles.
    """
    new, old = (topology.cluster_with_instance(instance).instance(instance) for topology in (desired, applied))
    removal = render_removal(old, new) + (exporters.DROP_ROLE if applied.metrics and not desired.metrics else "")
    removal += render_job_removal(old, new)
    needed = (*registry.sql(desired, new, passwords), Sql("postgres", removal))
    done = registry.sql(applied, old, defaultdict(str, passwords))  # a removed service has no password any more
    return [sql for sql in needed if sql.statements and sql not in done]
