"""The steps that add and remove clusters, nodes, instances and copies."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import override

from tuchanka.base.waiting import together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.declarations import Declarations, record_declarations
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies, machines
from tuchanka.manage.apply.acting.files import write_files
from tuchanka.manage.apply.planning.membership import Copy, find_member_changes
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.single_server.access import list_standbys
from tuchanka.manage.apply.single_server.standbys import refuse_other_data
from tuchanka.manage.apply.steps.base import ClusterStep, Context, CopyStep, Downtime, FileStep, MachineStep
from tuchanka.manage.operations import up
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.node.postgres import pg_ctl
from tuchanka.stacks.common.replication_tls import secure_replication
from tuchanka.topology.types import Cluster, Topology


class CreateCluster(ClusterStep):
    """Creates a new cluster on installed machines, and starts it."""

    needs_healthy_cluster = False
    starts_replication = changes_shared = changes_proxy_access = True

    @override
    def summarize(self, topology: Topology) -> str:
        instances = topology.cluster(self.cluster).instances
        if sources := dict.fromkeys(instance.data_from for instance in instances if instance.data_from):
            return f"copy from {' and '.join(sources)} while it serves, restart it once, and start the cluster"
        return "create the instances in empty directories, and start the cluster"

    @override
    async def check_directories(self, context: Context) -> None:
        """Raise if a data directory of the new cluster holds foreign files; skip a cluster that is already set up.

        An instance with ``data_from`` takes over a running server, so only its future standbys are checked.
        """
        deployment, cluster = context.deployment, context.deployment.topology.cluster(self.cluster)
        if changes.is_set_up(deployment, cluster):
            return
        for instance in cluster.instances:
            if instance.data_from:
                await together(*(refuse_other_data(deployment, instance, node) for node in list_standbys(instance)))
            else:
                await copies.refuse_occupied_directories(deployment, instance, filter(context.exists, instance.nodes))

    @override
    async def take(self, context: Context) -> None:
        cluster = context.deployment.topology.cluster(self.cluster)
        await machines.create_cluster(context.deployment, cluster, context.change_number, context.progress)


@dataclass(frozen=True)
class CreateInstance(ClusterStep):
    """Creates all copies of a new ``instance`` in a running cluster, without starting them."""

    instance: str
    summary = "create {step.instance} in empty directories"
    opens_ports = starts_replication = True

    @override
    async def check_directories(self, context: Context) -> None:
        """Raise if the new instance's directories on an existing node hold files that no earlier ``apply`` wrote."""
        instance = context.deployment.topology.cluster(self.cluster).instance(self.instance)
        await copies.refuse_occupied_directories(context.deployment, instance, filter(context.exists, instance.nodes))

    @override
    async def take(self, context: Context) -> None:
        deployment, cluster = context.deployment, context.deployment.topology.cluster(self.cluster)
        instance = cluster.instance(self.instance)
        if changes.read_note(deployment.path, "instance", instance.name) == changes.MADE:
            return
        with context.progress.step("create", instance.name):
            record_declarations(deployment.path, instance.name, Declarations())  # of a removed namesake
            await copies.clear_directories(deployment, instance, context.change_number)
            await configuration_of(cluster).members.make_instance(deployment, instance)
            await together(*(machines.sync_disks(deployment.machine(node), [instance]) for node in instance.nodes))
        changes.record_note(deployment.path, "instance", instance.name, changes.MADE)


class CopyInstance(CopyStep):
    """Gives a node a base backup of an existing instance."""

    summary = "copy {step.instance} from its primary"
    opens_ports = starts_replication = True

    @override
    def list_new_copies(self, topology: Topology) -> Sequence[Copy]:
        return [(topology.cluster_of(self.machine).instance(self.instance), self.machine)]

    @override
    async def take(self, context: Context) -> None:
        deployment, cluster = context.deployment, context.deployment.topology.cluster_of(self.machine)
        instance = cluster.instance(self.instance)
        await machines.install_dependencies(deployment, instance, self.machine, context.progress)
        with context.progress.step("copy", self.machine) as note:
            primary = await find_primary_node(deployment, cluster, instance)
            await secure_replication(deployment, instance)
            await copies.fetch_copy(deployment, instance, self.machine, primary, note)


@dataclass(frozen=True)
class ChangeVoters(FileStep, ClusterStep):
    """Writes the new list of voters, starts the nodes that are added, and forgets those that are removed."""

    summary = "change the voting members on all nodes at once"
    enables_later_steps = opens_ports = True

    @override
    async def take(self, context: Context) -> None:
        deployment, topology = context.deployment, context.deployment.topology
        cluster = topology.cluster(self.cluster)
        reshape = find_member_changes(cluster, context.transition.topologies)
        with context.progress.step("regroup", cluster.name):
            await together(*(write_files(node, topology, self.paths) for node in deployment.nodes(cluster)))
            await configuration_of(cluster).members.regroup(deployment, cluster, reshape.coming, reshape.going)


@dataclass(frozen=True)
class LeaveCluster(MachineStep):
    """Takes a node that is being removed out of its ``cluster``, or waits until the cluster has given it up."""

    cluster: str
    summary = "switch all primaries over, and leave the cluster"

    @override
    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        return [self.machine]

    @override
    def concerns(self, cluster: Cluster) -> bool:
        return cluster.name == self.cluster

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime | None:
        # The plan does not observe a node that is being removed, so a primary that it lacks may be there.
        return None if plan.has_all_primaries(cluster) else Downtime.SWITCHOVER

    @override
    async def take(self, context: Context) -> None:
        deployment = context.transition.narrow_with(self.machine)
        cluster = deployment.topology.cluster_of(self.machine)
        stack = stack_of(cluster)
        if (await stack.observe(deployment, cluster)).node(self.machine).stack_running:
            await (await stack.plan_absence(deployment, cluster, self.machine)).leave(context.progress)
        else:
            await machines.wait_until_lost(deployment, cluster, self.machine, context.progress)


class MovePrimaryAway(CopyStep):
    """Moves an instance's primary away from a node that loses its copy."""

    summary = "switch {step.instance} over, if its primary is on this node"
    enables_later_steps = True

    @override
    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        return [self.machine] if instance == self.instance else []

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime | None:
        return Downtime.SWITCHOVER if plan.primaries.get(self.instance) == self.machine else None

    @override
    async def take(self, context: Context) -> None:
        deployment = context.transition.narrow_with(self.machine, self.instance)
        cluster = deployment.topology.cluster_of(self.machine)
        instance = cluster.instance(self.instance)
        if await find_primary_node(deployment, cluster, instance) == self.machine:
            await switch_over(deployment, cluster, instance, context.progress, measure=False)
            await up.wait_healthy(deployment, cluster, context.progress)


class SetDataAside(CopyStep):
    """Stops a removed copy on a node that stays, and renames its data directory."""

    summary = "set the data of {step.instance} aside until you run 'tuchanka forget'"

    @override
    async def take(self, context: Context) -> None:
        _, deployment = context.transition.find_last_with(self.machine, self.instance)
        cluster, machine = deployment.topology.cluster_of(self.machine), deployment.machine(self.machine)
        instance = cluster.instance(self.instance)
        is_incomplete = changes.read_note(deployment.path, "instance", instance.name) == changes.BEGUN
        # A later change that adds the instance again must not take it for created.
        changes.record_note(deployment.path, "instance", instance.name, changes.BEGUN if is_incomplete else "")
        with context.progress.step("set aside", self.machine):
            await configuration_of(cluster).members.release(deployment, instance, self.machine)
            if is_incomplete:
                await pg_ctl.stop(machine, instance.paths, check=False)
            await copies.set_data_aside(machine, instance.paths, context.change_number)
