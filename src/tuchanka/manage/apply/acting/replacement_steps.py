"""Takes the steps that replace a node by another machine. Each step is safe to repeat, also after a failover.

The new topology is recorded as applied as soon as the old node has left, so that no command starts that node again.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping

from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.folder import keep_topology
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import wait_for_node_slots
from tuchanka.cluster.recording import record_shared
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies, machines
from tuchanka.manage.apply.acting.files import activate_files, reset_and_reload, write_files
from tuchanka.manage.apply.acting.membership_steps import is_reachable, supply_node, wait_until_lost
from tuchanka.manage.apply.planning.replacement import Replacement, find_replacement, join_topologies
from tuchanka.manage.apply.planning.step import Step
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install.firewall import has_firewall, list_openings, open_ports
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.operations import up
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.common.replication_tls import secure_replication
from tuchanka.topology.types import Instance


class Replacer:
    """The steps of one replacement. The deployment is seen as ``applied``, as ``wanted``, or ``joint``."""

    def __init__(self, transition: Transition, change: Replacement, progress: Progress) -> None:
        self.transition, self.change, self.progress = transition, change, progress
        self.wanted, self.applied = transition.deployment, next(iter(transition.earlier.values()))
        self.joint = with_topology(self.wanted, join_topologies(change, self.wanted.topology, transition.topologies))
        self.cluster = self.wanted.topology.cluster(change.cluster)
        self.stack, self.configuration = stack_of(self.cluster), configuration_of(self.cluster)
        self.succession = self.configuration.succession

    @property
    def has_exchanged_voters(self) -> bool:
        """Whether the new node votes already, and may even have the primary."""
        noted = changes.read_note(self.wanted.path, "voter", self.cluster.name)
        return self.change.is_decided and noted == self.change.new

    async def revive_cluster(self) -> None:
        """Start the nodes that have failed since an earlier attempt."""
        if self.has_exchanged_voters:
            return
        cluster = self.applied.topology.cluster(self.cluster.name)
        reachable = await self._list_reachable([node.name for node in cluster.nodes])
        away = [node.name for node in cluster.nodes if node.name not in reachable or node.name == self.change.new]
        await self.succession.revive(self.applied, cluster, away, self.progress)

    async def admit_copy(self) -> None:
        """Let the new node replicate and use the services, and let the cluster fence it."""
        topology = self.joint.topology
        with self.progress.step("admit", self.change.new):
            await machines.ask_devices(self.wanted, self.cluster, self.progress)
            names = {*needed_by(self.wanted.topology, [self.cluster]), *await self._list_reachable(self.change.old)}
            await together(*map(self._open_access, sorted(names)))
            await self._write_shared(self.joint)
            for name in (name for name in sorted(names) if not topology.is_node(name)):
                await self._write_files(self.joint, name)

    async def _open_access(self, name: str) -> None:
        topology, machine = self.joint.topology, self.joint.machine(name)
        if not topology.environment.owns_machines and await has_firewall(topology, machine):
            await open_ports(topology, machine, "add", list_openings(topology, name))
        await self._write_rules(self.joint, name)

    async def _write_rules(self, deployment: Deployment, name: str) -> None:
        rules = [f"{instance.paths.config}/pg_hba.conf" for instance in instances_on(deployment.topology, name)]
        await write_files(deployment.machine(name), deployment.topology, rules)
        await self._reload_servers(name)

    async def build_copies(self) -> None:
        """Copy each instance to the new node."""
        new = self.change.new
        for instance in instances_on(self.wanted.topology, new):
            await supply_node(self.wanted, instance, new, self.progress)
            with self.progress.step("copy", new) as note:
                await secure_replication(self.wanted, instance)
                await copies.fetch_copy(self.joint, instance, new, await self._find_primary(instance), note)

    async def start_copies(self) -> None:
        """Let the new node's copies stream and confirm commits."""
        with self.progress.step("stream", self.change.new) as note:
            for instance in instances_on(self.joint.topology, self.change.new):
                primary = await self._find_primary(instance)
                await self.succession.start_copy(self.joint, instance, self.change.new, primary, note)

    async def move_primaries(self) -> None:
        """Switch the old node's primaries over. A primary with automatic failback moves when the node leaves."""
        for instance in self.cluster.instances:
            if instance.failback == "automatic" or self.has_exchanged_voters:
                continue
            if (primary := await self._find_primary(instance)) in self.change.old:
                deployment = await self._view_candidates(primary)
                cluster = deployment.topology.cluster(self.cluster.name)
                await up.wait_healthy(deployment, cluster, self.progress)
                if instance.failover_slots:
                    with self.progress.step("slots", primary) as note:
                        await wait_for_node_slots(deployment, cluster, primary, note)
                await switch_over(deployment, cluster, cluster.instance(instance.name), self.progress, measure=False)
                await up.wait_healthy(deployment, cluster, self.progress)

    async def _view_candidates(self, old: str) -> Deployment:
        """Return the deployment with the old node, and with the new node if the stack could promote that already."""
        state = await self.stack.observe(self.wanted, self.cluster)
        return self.joint if state.node(self.change.new).online else self.transition.find_last_with(old)[1]

    async def withdraw_candidates(self) -> None:
        """Stop the old node, or wait until the cluster has given it up."""
        for name in () if self.has_exchanged_voters else self.change.old:
            deployment = self.transition.find_last_with(name)[1]
            cluster = deployment.topology.cluster(self.cluster.name)
            if await self._list_reachable([name]):
                if name in await together(*map(self._find_primary, self.cluster.instances)):
                    await (await self.stack.plan_absence(deployment, cluster, name)).leave(self.progress)
                with self.progress.step("withdraw", name):
                    await self.succession.withdraw_candidate(cluster, deployment.machine(name))
            elif self.applied.topology.is_node(name):
                await wait_until_lost(deployment, cluster, name, self.progress)

    async def exchange_voters(self) -> None:
        """Record the new topology, put its files in force, and give the old node's vote to the new node."""
        if self.has_exchanged_voters:
            return
        wanted, change = self.wanted, self.change
        changes.record_note(wanted.path, "voter", change.cluster, "")
        for name in change.old:
            changes.record_note(wanted.path, "replaced", name, self.transition.find_last_with(name)[0])
        keep_topology(wanted.folder, changes.read_changes(wanted.path)[-1].topology, wanted.snapshots())
        with self.progress.step("configure", change.cluster):
            await together(*(self._write_files(wanted, name) for name in needed_by(wanted.topology, [self.cluster])))
            await self._write_rules(wanted, change.new)
        await self.succession.exchange_voter(wanted, self.cluster, change.new, change.old, self.progress)
        changes.record_note(wanted.path, "voter", change.cluster, change.new)

    async def admit_candidate(self) -> None:
        """Start the stack on the new node, and wait until the cluster is healthy."""
        wanted, change = self.wanted, self.change
        await self.succession.admit_candidate(wanted, self.cluster, change.new, change.old, self.progress)
        with self.progress.step("share", change.cluster):
            await self._write_shared(wanted)
            await record_shared(wanted, self.cluster)
        await up.bring_up(self.wanted, self.cluster, self.progress)

    async def _list_reachable(self, names: Collection[str]) -> list[str]:
        installed = [name for name in names if "install" in self.joint.stages(name)]
        return [name for name in installed if await is_reachable(self.joint, name)]

    async def _find_primary(self, instance: Instance) -> str:
        """Ask the nodes that stay first, because a dead node answers only with a timeout."""

        async def ask(node: str) -> str:
            machine, programs = self.wanted.machine(node), instance.paths.programs
            done = await psql(machine, instance.port, "select pg_is_in_recovery();\n", programs=programs)
            return node if done.stdout.strip() == "f" else ""

        answers, _ = await apart(*map(ask, self.cluster.instance(instance.name).nodes))
        if primary := max(answers, default=""):
            return primary
        deployment = self.transition.find_last_with(self.change.old[0])[1]
        return await find_primary_node(deployment, deployment.topology.cluster(self.cluster.name), instance)

    async def _write_files(self, deployment: Deployment, name: str) -> None:
        """Write the files that name nodes, and put them in force, except for the list of voters."""
        wanted = render_wanted(name, self.wanted.topology, self.transition.topologies, {})
        impacts = {path: impact for path, impact in wanted.usages.items() if wanted.is_asked(path)}
        if deployment is self.joint:
            impacts = {path: impact for path, impact in impacts.items() if not impact.of_voters}
        if impacts:
            await machines.equip_machine(deployment, [*self.transition.earlier.values()], name, impacts)
            await self._reload_servers(name)
            alone = [path for path, impact in impacts.items() if not impact.together]
            await activate_files(deployment.machine(name), deployment.topology, alone)

    async def _reload_servers(self, name: str) -> None:
        machine = self.joint.machine(name)
        for instance in instances_on(self.joint.topology, name):
            if await pg_ctl.port(machine, instance.paths) is not None:
                await reset_and_reload(machine, instance, ())

    async def _write_shared(self, deployment: Deployment) -> None:
        """Give the keys that the replacement changes the values of this deployment's topology."""
        name, node = self.cluster.name, self.change.staying[-1]
        wanted, *before = [
            await self.configuration.render_shared(self.wanted, topology, topology.cluster(name), node)
            for topology in (self.wanted.topology, *self.transition.topologies)
        ]
        if keys := {key for shared in before for key, _ in shared.items() ^ wanted.items()}:
            await self.configuration.write_shared(deployment, deployment.topology.cluster(name), keys)


STEPS: Mapping[str, Callable[[Replacer], Awaitable[None]]] = {
    "revive": Replacer.revive_cluster,
    "admit copy": Replacer.admit_copy,
    "build copies": Replacer.build_copies,
    "stream": Replacer.start_copies,
    "move primaries": Replacer.move_primaries,
    "withdraw": Replacer.withdraw_candidates,
    "exchange voters": Replacer.exchange_voters,
    "admit candidate": Replacer.admit_candidate,
}


async def take_step(transition: Transition, step: Step, progress: Progress) -> None:
    """Take one of ``STEPS``."""
    change = find_replacement(transition.deployment.topology, transition.topologies)
    assert change  # noqa: S101 - only a replacement has such steps
    await STEPS[step.action](Replacer(transition, change, progress))
