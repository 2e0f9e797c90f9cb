"""The steps that install machines, readmit reinstalled machines, update replicas, and remove machines."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import override

from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.folder import STAGES
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.rebuild import align_nodes, install_node
from tuchanka.manage.apply.acting.replicas import update_replicas, wait_for_restart
from tuchanka.manage.apply.planning.membership import Copy
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.single_server.credentials import copy_from_primaries
from tuchanka.manage.apply.steps.base import Context, MachineStep, Step, select_steps
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.operations import standby
from tuchanka.manage.procedure.tasks import Task
from tuchanka.migrations.servers.order import match_other_machines
from tuchanka.topology.types import Topology


@dataclass(frozen=True)
class InstallMachines(Step):
    """Installs the bare ``machines`` of a deployment. That takes long and disturbs no client, so it comes first."""

    deployment: str
    machines: tuple[str, ...]
    reads_user_files = True

    @property
    @override
    def target(self) -> str:
        return self.deployment

    @override
    def summarize(self, topology: Topology) -> str:
        return f"install packages, files and secrets on {', '.join(self.machines)}"

    @override
    async def prepare(self, context: Context) -> None:
        """Install the machines ahead of all other steps, before downtime is measured."""
        await self.take(context)

    @override
    def list_tasks(self, context: Context) -> Sequence[Task]:
        """Return no task, because ``prepare`` takes this step before all others."""
        return ()

    @override
    async def take(self, context: Context) -> None:
        """Install packages, files and secrets on the step's machines, and record their progress.

        A node that was lost during an unfinished change gets the configuration that ``work.rebuilds`` has chosen. A
        node of a former standalone server's instance also gets postgres's libpq files from the primary.
        """
        deployment, topology, work = context.deployment, context.deployment.topology, context.work
        rejoining = {step.machine: step.cluster for step in select_steps(work.steps, RejoinMachine)}
        rebuilt_nodes = [name for name in rejoining if work.is_partial and topology.is_node(name)]
        if others := [name for name in self.machines if name not in rebuilt_nodes]:
            await machines.install_machines(deployment, others, context.progress)
        for name in rebuilt_nodes:
            await install_node(deployment, name, work.rebuilds[rejoining[name]], context.progress)
        for name in self.machines:
            await copy_from_primaries(deployment, name, context.plan.primaries)
            if topology.is_node(name) and topology.cluster_of(name).name not in context.plan.new:
                deployment.keep_stages(name, STAGES)  # otherwise ``up`` would create the node's cluster again
            if name not in rejoining:
                changes.record_note(deployment.path, "machine", name, changes.MADE)


@dataclass(frozen=True)
class RejoinMachine(MachineStep):
    """Readmits a machine that has lost its installation, data or certificates, and makes its ``cluster`` healthy."""

    cluster: str
    summary = "rejoin {step.cluster}"
    starts_replication = True

    @override
    def list_new_copies(self, topology: Topology) -> Sequence[Copy]:
        return [(instance, self.machine) for instance in instances_on(topology, self.machine)]

    @override
    async def take(self, context: Context) -> None:
        """Readmit the reinstalled machine, end any node's leftover standby mode, and bring the cluster up."""
        deployment, progress = context.deployment, context.progress
        if any(machine.name == self.machine for machine in deployment.topology.services):  # it is no member
            changes.record_note(deployment.path, "machine", self.machine, changes.MADE)
            return
        cluster, rebuild = deployment.topology.cluster(self.cluster), context.work.rebuilds.get(self.cluster)
        if rebuild:
            deployment, cluster = with_topology(deployment, rebuild.topology), rebuild.cluster
        for instance in instances_on(deployment.topology, self.machine):
            await machines.install_dependencies(deployment, instance, self.machine, progress)
        with progress.step("admit", self.machine):
            if rebuild and rebuild.joint_paths and deployment.topology.is_node(self.machine):
                await align_nodes(deployment, rebuild)
            await match_other_machines(deployment, cluster, self.machine)
            await configuration_of(cluster).admit(deployment, cluster, self.machine)
        absent_node = changes.read_absent_node(deployment.path)
        has_absent_node = any(node.name == absent_node for node in cluster.nodes)
        if has_absent_node:
            await standby.end_planned_work(deployment, cluster, "standby", absent_node)
        changes.record_note(deployment.path, "cluster", cluster.name, changes.MADE)
        changes.record_note(deployment.path, "machine", self.machine, changes.MADE)
        await machines.start_new_cluster(deployment, cluster, progress)
        if has_absent_node:
            changes.record_absent_node(deployment.path, "")


class RetireMachine(MachineStep):
    """Uninstalls a machine that the topology no longer has, if it is reachable, and records its removal."""

    summary = "leave the deployment; its data is kept until 'tuchanka forget'"

    @override
    async def take(self, context: Context) -> None:
        text, deployment = context.transition.find_last_with(self.machine)
        topology, name = deployment.topology, self.machine
        if not deployment.made(name):
            return
        with context.progress.step("retire", name) as note:
            is_reachable = await machines.is_reachable(deployment, name)
            if not is_reachable:
                note("unreachable, so left unchanged")
            elif topology.is_node(name):
                await machines.retire_node(deployment, name, context.change_number)
            elif topology.machine(name) in (*topology.services, *topology.replicas):
                await machines.retire_service_machine(deployment, name)
            else:
                await machines.retire_witness(deployment, name)
            await machines.release_machine(deployment, name, text, is_reachable=is_reachable)


@dataclass(frozen=True)
class UpdateReplica(MachineStep):
    """Installs or updates a replica, after the change of its cluster; ``needs`` describes that."""

    needs: str
    summary = "{step.needs}"
    is_measured = False

    @override
    async def take(self, context: Context) -> None:
        await update_replicas(context.deployment, [self.machine], context.progress)
        for restart in context.plan.replica_restarts:
            if restart.replica == self.machine:
                await wait_for_restart(context.deployment, restart, context.progress)


def list_replica_steps(plan: Plan) -> tuple[UpdateReplica, ...]:
    """Return a step for each replica that differs from the topology. Pure."""
    return tuple(UpdateReplica(name, needs) for name, needs in plan.replicas.items() if needs)
