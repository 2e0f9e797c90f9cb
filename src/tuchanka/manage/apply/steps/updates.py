"""The steps that bring machines up to this version of tuchanka, and prepare them for a change of the topology.

An update works on the topology that was applied last, so a change of the topology finds up-to-date machines.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import override

from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting.files import activate_files, replace_in_force, reset_and_reload, write_files
from tuchanka.manage.apply.acting.machines import add_packages
from tuchanka.manage.apply.planning.migrating import find_migrations
from tuchanka.manage.apply.planning.replacement import find_replacement
from tuchanka.manage.apply.planning.wanted import PROGRAMS, find_impact
from tuchanka.manage.apply.steps.base import ClusterStep, Context, CopyStep, FileStep, MachineStep
from tuchanka.manage.install import machines
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.package import render_call
from tuchanka.manage.install.supplies import carry_hosting_packages, meet_requirements
from tuchanka.manage.operations import up
from tuchanka.migrations.servers.old_files import remove_old_files
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.services import registry
from tuchanka.services.node_package import LINK
from tuchanka.services.proxy.service import ProxyService, render_lookup
from tuchanka.topology.types import Cluster, Topology

ON_PRIMARY = "select not pg_is_in_recovery() as is_primary \\gset\n\\if :is_primary\n{}\\endif\n"


@dataclass(frozen=True)
class InstallRequirements(MachineStep):
    """Installs what the instances' ``requires`` name in the desired topology, whose settings may rely on it."""

    requirements: tuple[str, ...]
    enables_later_steps = True
    needs_healthy_cluster = False  # a missing library may be its problem

    @override
    def summarize(self, topology: Topology) -> str:
        return f"install {', '.join(self.requirements)}"

    @override
    def list_subjects(self) -> Collection[tuple[str, str]]:
        return [(self.machine, requirement) for requirement in self.requirements]

    @override
    async def take(self, context: Context) -> None:
        deployment, machine = context.deployment, context.deployment.machine(self.machine)
        with context.progress.step("supply", self.machine):
            await add_packages(deployment.topology, machine)
            await meet_requirements(deployment, machine)
            for instance in instances_on(deployment.topology, self.machine):
                await check_named_extensions(machine, instance)


@dataclass(frozen=True)
class InstallSecrets(FileStep, MachineStep):
    """Writes the secrets that the machine's version of tuchanka did not have."""

    summary = "install the keys and certificates that are new in this version"
    enables_later_steps = True

    @override
    async def take(self, context: Context) -> None:
        _, deployment = context.transition.find_last_with(self.machine)
        topology, machine = deployment.topology, deployment.machine(self.machine)
        secrets = machines.all_secrets(deployment, self.machine)
        if topology.is_node(self.machine):
            secrets |= configuration_of(topology.cluster_of(self.machine)).secret_files(deployment)
        with context.progress.step("secrets", self.machine):
            await add_packages(topology, machine)  # for the migrations that follow
            await write_files(machine, topology, self.paths, secrets)


@dataclass(frozen=True)
class MigrateCluster(ClusterStep):
    """Runs the migration with this ``title``, unless the cluster has completed it."""

    title: str
    summary = "{step.title}"
    starts_replication = True

    @override
    def list_log_entries(self) -> Sequence[str]:
        return [f"{self.cluster}: {self.title}"]

    @override
    async def take(self, context: Context) -> None:
        applied = context.transition.applied

        async def write(machine: str, paths: Collection[str]) -> None:
            await write_files(applied.machine(machine), applied.topology, paths)

        for migration in await find_migrations(applied, applied.topology.cluster(self.cluster), context.plan):
            if migration.title == self.title:
                await migration.run(applied, write, context.progress)


@dataclass(frozen=True)
class AdmitProxies(FileStep, CopyStep):
    """Gives a server the roles and the pg_hba.conf for new proxies, before those proxies start."""

    summary = "give {step.instance} the roles and rules for its proxies"
    changes_proxy_access = True

    def choose_deployment(self, context: Context) -> Deployment:
        """Return the deployment whose proxies to admit: by default the desired one; a subclass overrides this."""
        return context.deployment

    @override
    async def take(self, context: Context) -> None:
        deployment = self.choose_deployment(context)
        instance = deployment.topology.cluster_of(self.machine).instance(self.instance)
        machine = deployment.machine(self.machine)
        with context.progress.step("rules", self.machine):
            is_running = not (await machine.run(["sh", "-c", pg_ctl.runs(instance.paths.data)], check=False)).status
            if is_running:
                roles = ON_PRIMARY.format(render_lookup(instance, deployment.secrets().services))
                await psql(machine, instance.port, roles, programs=instance.paths.programs)
            # The file follows the roles, so that an interrupted step is planned again.
            await write_files(machine, deployment.topology, self.paths)
            if is_running:
                await reset_and_reload(machine, instance, ())


class UpdateProxyRules(AdmitProxies):
    """Gives a server the roles and the pg_hba.conf that its existing proxies need in this version."""

    summary = "give {step.instance} this version's roles and rules for its proxies"
    changes_proxy_access = False

    @override
    def choose_deployment(self, context: Context) -> Deployment:
        """Return the deployment with the earlier topology that has this machine, so its existing proxies count."""
        return context.transition.find_last_with(self.machine)[1]


@dataclass(frozen=True)
class UpdatePrograms(FileStep, MachineStep):
    """Replaces a machine's outdated files while it serves, and waits for its cluster if that was healthy before."""

    summary = "install this version's programs and files without downtime"

    @override
    async def take(self, context: Context) -> None:
        transition, stable = context.transition, context.transition.stable
        with context.progress.step("update", self.machine):
            await self._replace_files(transition.find_last_with(self.machine)[1])
        is_replacing_node = find_replacement(context.deployment.topology, transition.topologies)
        if stable.topology.is_node(self.machine) and not (is_replacing_node or context.work.is_pause):
            cluster = stable.topology.cluster_of(self.machine)
            if cluster.name not in context.plan.alone:
                await up.wait_healthy(stable, cluster, context.progress)

    async def _replace_files(self, applied: Deployment) -> None:
        """Write and activate this tuchanka version's files on the machine, for the ``applied`` topology.

        Also starts or restarts the affected services, and removes the files of older versions.
        """
        topology, machine = applied.topology, applied.machine(self.machine)
        await add_packages(topology, machine)
        await carry_hosting_packages(applied, machine)
        await replace_in_force(machine, topology, self.paths)
        await activate_files(machine, topology, self.paths)
        if any(find_impact(topology, self.machine, path).activation is None for path in self.paths):
            has_new_settings = any(not path.startswith(PROGRAMS) for path in self.paths)
            await _refresh_services(applied, self.machine, restart=has_new_settings)
        if any(path.startswith(LINK) for path in self.paths):
            await machine.run(["sh", "-e"], stdin=render_call("remove_unused_packages").encode())
            await remove_old_files(topology, machine)
        changes.clear_pending(applied.path, self.machine, self.paths)


class StopForUpdate(ClusterStep):
    """Stops a cluster whose old programs cannot run beside this version's programs."""

    summary = "stop the cluster, because its pair's keepers can't work with those of this version"
    holds = ("a stopped cluster",)

    @override
    def list_pauses(self, cluster: Cluster) -> Iterable[str]:
        return ["no service while both nodes are updated"]

    @override
    async def take(self, context: Context) -> None:
        applied = context.transition.applied
        await up.stop_cluster(applied, applied.topology.cluster(self.cluster), context.progress)


class StartAfterUpdate(ClusterStep):
    """Starts the cluster that ``StopForUpdate`` has stopped, and waits until it is healthy."""

    summary = "start the cluster; a second plan then shows the remaining changes"
    holds = StopForUpdate.holds

    @override
    async def take(self, context: Context) -> None:
        applied = context.transition.applied
        await up.bring_up(applied, applied.topology.cluster(self.cluster), context.progress)


async def _refresh_services(deployment: Deployment, name: str, *, restart: bool) -> None:
    """Run a machine's installation scripts again, and start or restart its optional services, except proxies."""
    machine = deployment.machine(name)
    await machine.run(["systemctl", "daemon-reload"])
    await machines.prepare(deployment.topology, machine)
    proxy_units = ProxyService().units(deployment.topology, name)  # a restart would end their sessions
    if units := [unit for unit in registry.units(deployment.topology, name) if unit not in proxy_units]:
        await machine.run(["systemctl", "restart" if restart else "start", "--no-block", *units])
