"""The steps that replace a node by another machine. Each step is safe to repeat, also after a failover.

The new topology is recorded as applied as soon as the old node has left, so that no command starts that node again.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import override

from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.folder import keep_topology
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.logical_slots import check_slots_before_absence
from tuchanka.cluster.recording import record_shared
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies, machines
from tuchanka.manage.apply.acting.files import activate_files, reset_and_reload, write_files
from tuchanka.manage.apply.planning.membership import Copy
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.replacement import Replacement, join_topologies, list_pauses
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.steps.base import STANDBY_MODE, Context, Downtime, Step
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install.firewall import has_firewall, list_openings, open_ports
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.operations import up
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.common.replication_tls import secure_replication
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology


@dataclass(frozen=True)
class ReplacementStep(Step):
    """A step of a ``replacement`` that changes its cluster."""

    replacement: Replacement

    @property
    @override
    def target(self) -> str:
        return self.replacement.cluster

    @property
    def old_nodes(self) -> str:
        """The names of the nodes that are replaced, for a summary."""
        return ", ".join(self.replacement.old)


class NewNodeStep(ReplacementStep):
    """A step of a replacement that changes the new node."""

    @property
    @override
    def target(self) -> str:
        return self.replacement.new


class StartStoppedNodes(ReplacementStep):
    """Begins each later attempt, since a failure may have stopped nodes."""

    summary = "start the nodes that have stopped since the last attempt"

    @override
    async def take(self, context: Context) -> None:
        replacer, applied = Replacer(context.transition, self.replacement), context.transition.applied
        if replacer.has_exchanged_voters:
            return
        cluster = applied.topology.cluster(self.replacement.cluster)
        reachable = await replacer.list_reachable([node.name for node in cluster.nodes])
        excluded = [
            node.name for node in cluster.nodes if node.name not in reachable or node.name == self.replacement.new
        ]
        await replacer.succession.revive(applied, cluster, excluded, context.progress)


class GrantAccess(NewNodeStep):
    """Lets the new node replicate and use the services, and lets the cluster fence it."""

    summary = "get access to the other nodes and to the services"

    @override
    async def take(self, context: Context) -> None:
        """Admit the replacing node beside the old node: in firewalls, pg_hba.conf, the CIB or DCS, and other hosts.

        The fencing devices are tested first. ``joint`` is the deployment with both nodes.
        """
        replacer, deployment = Replacer(context.transition, self.replacement), context.deployment
        with context.progress.step("admit", self.replacement.new):
            await machines.ask_devices(deployment, replacer.cluster, context.progress)
            old_nodes = await replacer.list_reachable(self.replacement.old)
            names = sorted({*needed_by(deployment.topology, [replacer.cluster]), *old_nodes})
            await together(*map(replacer.open_access, names))
            await replacer.write_shared(replacer.joint)
            for name in names:
                if not replacer.joint.topology.is_node(name):
                    await replacer.write_changed_files(replacer.joint, name)


class CopyToNewNode(NewNodeStep):
    """Gives the new node a base backup of each of its instances."""

    summary = "copy each instance from its primary"
    starts_replication = True

    @override
    def list_new_copies(self, topology: Topology) -> Sequence[Copy]:
        return [(instance, self.replacement.new) for instance in instances_on(topology, self.replacement.new)]

    @override
    async def take(self, context: Context) -> None:
        replacer, deployment = Replacer(context.transition, self.replacement), context.deployment
        for instance, node in self.list_new_copies(deployment.topology):
            await machines.install_dependencies(deployment, instance, node, context.progress)
            with context.progress.step("copy", node) as note:
                await secure_replication(deployment, instance)
                await copies.fetch_copy(replacer.joint, instance, node, await replacer.find_primary(instance), note)


class StartStreaming(NewNodeStep):
    """Starts the new node's copies as standbys of the current primaries."""

    summary = "catch up, and confirm commits where they need a second copy"

    @override
    async def take(self, context: Context) -> None:
        """Start the replacing node's copies as standbys of the current primaries, where the stack needs that now."""
        replacer, node = Replacer(context.transition, self.replacement), self.replacement.new
        with context.progress.step("stream", node) as note:
            for instance in instances_on(replacer.joint.topology, node):
                primary = await replacer.find_primary(instance)
                await replacer.succession.start_copy(replacer.joint, instance, node, primary, note)


class MovePrimaries(ReplacementStep):
    """Switches the old node's primaries over. A primary with automatic failback moves when the node leaves."""

    summary = "switch over, if a primary is on {step.old_nodes}"
    holds = (STANDBY_MODE,)

    @override
    def list_vacated_nodes(self, instance: str) -> Collection[str]:
        return self.replacement.old

    @override
    async def take(self, context: Context) -> None:
        """Switch over each primary on the node that is being replaced, once its logical slots can follow.

        An instance with automatic failback is skipped, and so are all once the new node has the old node's vote.
        """
        replacer, progress = Replacer(context.transition, self.replacement), context.progress
        for instance in replacer.cluster.instances:
            if instance.failback == "automatic" or replacer.has_exchanged_voters:
                continue
            if (primary := await replacer.find_primary(instance)) in self.replacement.old:
                deployment = await replacer.view_candidates(primary)
                cluster = deployment.topology.cluster(self.replacement.cluster)
                await up.wait_healthy(deployment, cluster, progress)
                await check_slots_before_absence(deployment, cluster, [primary], progress)
                await switch_over(deployment, cluster, cluster.instance(instance.name), progress, measure=False)
                await up.wait_healthy(deployment, cluster, progress)


class StopOldNode(ReplacementStep):
    """Makes sure that the old node can't be promoted any more."""

    summary = "stop {step.old_nodes}, or verify that the cluster has given it up"

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime | None:
        # The plan does not observe the old node, so a primary that it lacks may be there.
        return None if plan.has_all_primaries(cluster) else Downtime.SWITCHOVER

    @override
    async def take(self, context: Context) -> None:
        """Stop each old node after moving its primaries; if it is unreachable, wait until it counts as lost."""
        replacer, progress = Replacer(context.transition, self.replacement), context.progress
        if replacer.has_exchanged_voters:
            return
        for name in self.replacement.old:
            _, deployment = context.transition.find_last_with(name)
            cluster = deployment.topology.cluster(self.replacement.cluster)
            if await replacer.list_reachable([name]):
                if name in await together(*map(replacer.find_primary, replacer.cluster.instances)):
                    await (await stack_of(cluster).plan_absence(deployment, cluster, name)).leave(progress)
                with progress.step("withdraw", name):
                    await replacer.succession.withdraw_candidate(cluster, deployment.machine(name))
            elif context.transition.applied.topology.is_node(name):
                await machines.wait_until_lost(deployment, cluster, name, progress)


class ExchangeVoters(NewNodeStep):
    """Records the new topology, activates its files, and gives the old node's vote to the new node."""

    summary = "take the vote of {step.old_nodes}, which is locked out"

    @override
    def list_pauses(self, cluster: Cluster) -> Iterable[str]:
        return list_pauses(cluster, self.replacement.new)

    @override
    async def take(self, context: Context) -> None:
        replacer, deployment = Replacer(context.transition, self.replacement), context.deployment
        cluster, new, old = replacer.cluster, self.replacement.new, self.replacement.old
        if replacer.has_exchanged_voters:
            return
        changes.record_note(deployment.path, "voter", cluster.name, "")
        for name in old:
            changes.record_note(deployment.path, "replaced", name, context.transition.find_last_with(name)[0])
        keep_topology(deployment.folder, changes.read_changes(deployment.path)[-1].topology, deployment.snapshots())
        with context.progress.step("configure", cluster.name):
            names = needed_by(deployment.topology, [cluster])
            await together(*(replacer.write_changed_files(deployment, name) for name in names))
            await replacer.write_hba(deployment, new)
        await replacer.succession.exchange_voter(deployment, cluster, new, old, context.progress)
        changes.record_note(deployment.path, "voter", cluster.name, new)


class AdmitCandidate(NewNodeStep):
    """Starts the stack on the new node, and waits until the cluster is healthy."""

    summary = "join the cluster as a candidate for failover"

    @override
    async def take(self, context: Context) -> None:
        replacer, deployment = Replacer(context.transition, self.replacement), context.deployment
        cluster, new, old = replacer.cluster, self.replacement.new, self.replacement.old
        await replacer.succession.admit_candidate(deployment, cluster, new, old, context.progress)
        with context.progress.step("share", cluster.name):
            await replacer.write_shared(deployment)
            await record_shared(deployment, cluster)
        await up.bring_up(deployment, cluster, context.progress)


class Replacer:
    """The operations that the steps of a replacement share.

    The ``desired`` deployment has the new node instead of the old node, and the ``joint`` deployment has both.
    """

    def __init__(self, transition: Transition, replacement: Replacement) -> None:
        self.transition, self.replacement, self.desired = transition, replacement, transition.deployment
        joint_topology = join_topologies(replacement, self.desired.topology, transition.topologies)
        self.joint = with_topology(self.desired, joint_topology)
        self.cluster = self.desired.topology.cluster(replacement.cluster)
        self.succession = configuration_of(self.cluster).succession

    @property
    def has_exchanged_voters(self) -> bool:
        """Whether the new node votes already, and may even have the primary."""
        voter = changes.read_note(self.desired.path, "voter", self.cluster.name)
        return self.replacement.is_decided and voter == self.replacement.new

    async def list_reachable(self, names: Collection[str]) -> list[str]:
        """Return those of the machines that are installed and answer."""
        installed = [name for name in names if "install" in self.joint.stages(name)]
        return [name for name in installed if await machines.is_reachable(self.joint, name)]

    async def find_primary(self, instance: Instance) -> str:
        """Return the primary's node. The old node is asked last, because a dead node answers only with a timeout."""

        async def name_if_primary(node: str) -> str:
            machine, programs = self.desired.machine(node), instance.paths.programs
            done = await psql(machine, instance.port, "select pg_is_in_recovery();\n", programs=programs)
            return node if done.stdout.strip() == "f" else ""

        answers, _ = await apart(*map(name_if_primary, self.cluster.instance(instance.name).nodes))
        if primary := max(answers, default=""):
            return primary
        _, deployment = self.transition.find_last_with(self.replacement.old[0])
        return await find_primary_node(deployment, deployment.topology.cluster(self.cluster.name), instance)

    async def view_candidates(self, old_node: str) -> Deployment:
        """Return the deployment within which to switch over from ``old_node``, the node that is being replaced.

        It includes the new node only if that is online, and so can be promoted.
        """
        state = await stack_of(self.cluster).observe(self.desired, self.cluster)
        return self.joint if state.node(self.replacement.new).online else self.transition.find_last_with(old_node)[1]

    async def open_access(self, name: str) -> None:
        """Open a machine's firewall and pg_hba.conf for both the old and the new node."""
        topology, machine = self.joint.topology, self.joint.machine(name)
        if not topology.environment.owns_machines and await has_firewall(topology, machine):
            await open_ports(topology, machine, "add", list_openings(topology, name))
        await self.write_hba(self.joint, name)

    async def write_hba(self, deployment: Deployment, name: str) -> None:
        """Write the pg_hba.conf of each instance on a machine, and reload its running servers."""
        paths = [f"{instance.paths.config}/pg_hba.conf" for instance in instances_on(deployment.topology, name)]
        await write_files(deployment.machine(name), deployment.topology, paths)
        await self._reload_servers(name)

    async def write_changed_files(self, deployment: Deployment, name: str) -> None:
        """Write and activate the files that a node's replacement changes on the machine ``name``.

        The quorum's member list is not activated. It is not even written if ``deployment`` is the interim (``joint``)
        one, which has both the old and the new node.
        """
        wanted = render_wanted(name, self.desired.topology, self.transition.topologies, {})
        impacts = {path: impact for path, impact in wanted.usages.items() if wanted.is_asked(path)}
        if deployment is self.joint:
            impacts = {path: impact for path, impact in impacts.items() if not impact.of_voters}
        if impacts:
            await machines.change_services(deployment, [*self.transition.earlier.values()], name, impacts)
            await self._reload_servers(name)
            local_paths = [path for path, impact in impacts.items() if not impact.together]
            await activate_files(deployment.machine(name), deployment.topology, local_paths)

    async def _reload_servers(self, name: str) -> None:
        machine = self.joint.machine(name)
        for instance in instances_on(self.joint.topology, name):
            if await pg_ctl.port(machine, instance.paths) is not None:
                await reset_and_reload(machine, instance, ())

    async def write_shared(self, deployment: Deployment) -> None:
        """Set the keys of the CIB or DCS that the replacement changes to the values of the deployment's topology."""
        name, node, configuration = self.cluster.name, self.replacement.staying[-1], configuration_of(self.cluster)
        desired, *earlier = [
            await configuration.render_shared(self.desired, topology, topology.cluster(name), node)
            for topology in (self.desired.topology, *self.transition.topologies)
        ]
        if keys := {key for shared in earlier for key, _ in shared.items() ^ desired.items()}:
            await configuration.write_shared(deployment, deployment.topology.cluster(name), keys)
