"""tuchanka's restore of a node, with a login on every node and superuser access to the primaries."""

from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial

from tuchanka.base.waiting import wait_until
from tuchanka.cluster.consent import Loss, require_consent
from tuchanka.cluster.contract.restore import PlannedStep, Restore
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress, Silent
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.unknowns import find_node_unknowns, observe_until_known
from tuchanka.machines.base import Node, make_ready
from tuchanka.node.postgres import replicator
from tuchanka.node.postgres.copy_space import ask_position
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.node.postgres.long_work import psql_long, run_long
from tuchanka.node.postgres.work_state import ignore_note
from tuchanka.node.restore.facts import CopySeen, NodeSeen, PrimarySeen, ServerSeen
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.node.restore.plan import RestoreStep
from tuchanka.node.restore.primary import SQL, read_primary
from tuchanka.node.restore.restorer import Restorer, Steps, explain_unreadable_file
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.rewind import rewind, tidy
from tuchanka.stacks.common.instance import replicator_files
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate.control import (
    HEALTHY_S,
    clear_attempts,
    end_wait,
    join_node,
    stop_node,
    wait_healthy,
)
from tuchanka.stacks.pacemaker.render.files import node_settings
from tuchanka.stacks.pacemaker.render.rejoin import count_needed_standbys
from tuchanka.stacks.pacemaker.restore import bans
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.types import Cluster

FENCED_S = 90.0
# Prints a file that postgres cannot read, which would end a base backup. A file that has vanished was temporary.
UNREADABLE = """\
for folder in "$1" "$1"/pg_tblspc/*/PG_*; do
    find "$folder" ! -readable -print 2>/dev/null
done | while IFS= read -r file; do
    if [ -e "$file" ] && [ ! -r "$file" ]; then echo "$file"; break; fi
done
"""


class RemoteRestorer(Restorer):
    """Restores one instance on a node, or all its instances."""

    machine: Node
    progress: Progress = Silent()

    def __init__(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> None:
        """Prepare to repair ``instance``, or all instances, on ``node``; ``force`` may overwrite unique data."""
        names = [instance] if instance else []
        super().__init__(deployment.machine(node), node_settings(cluster, node), names, force=force)
        self.deployment, self.cluster = deployment, cluster
        self.instances = tuple(
            replace(local, needed_standbys=count_needed_standbys(instance), accepts_loss=instance.accept_loss)
            for local in self.instances
            for instance in [cluster.instance(local.name)]
        )
        self.banned: set[str] = set()
        """The instances that a recovery had banned from the node; a second plan bans them again."""

    async def plan(self) -> Steps:
        """Power the node on, and return its repair steps; after a failed attempt, renew its Pacemaker bans."""
        await make_ready(self.machine)
        for name in (name for name in self.banned if self.failed_methods.get(name)):
            await bans.ban_copies(self.deployment, self.cluster, name, [self.node], ignore_note)
        return await super().plan()

    def list_losses(self, steps: Steps) -> list[Loss]:
        """Return the commits that the steps would discard, for the user to confirm; none with ``force``."""
        return [
            Loss("commits", step.instance, self.node, step.loss) for step in steps if step.loss and not self.force
        ]

    def confirm_losses(self, steps: Steps) -> None:
        """Raise ``LossNotConfirmed`` if the steps discard acknowledged commits without the user's consent."""
        require_consent(self.list_losses(steps))

    async def offer(self) -> Restore:
        """Plan the node's restore, and return the steps for display with the function that carries them out."""
        steps = await self.plan()
        return Restore(tuple(map(self.publish, steps)), partial(self.run, steps))

    @staticmethod
    def publish(step: RestoreStep) -> PlannedStep:
        """Return a step as ``--dry-run`` and ``--json`` show it."""
        return PlannedStep(step.action, step.instance, step.text, step.why)

    async def run(self, steps: Steps, progress: Progress) -> None:
        """Carry out the steps, and wait until the cluster is healthy, unless other nodes need a restore, too."""
        if not steps:
            return
        await self.make_standbys(steps, progress)
        with progress.step("healthy", self.cluster.name) as note:
            if not has_other_failed_nodes(await observe(self.deployment, self.cluster), self.node):
                is_done = partial(only_counts_failures, cluster=self.cluster, node=self.node)
                await wait_healthy(self.deployment, self.cluster, note=note, unless=is_done)

    async def make_standbys(self, steps: Steps, progress: Progress) -> None:
        """Wait for any pending fencing of the node, then run the repair steps until its copies receive WAL."""
        self.progress = progress
        self.streaming_timeout_s = HEALTHY_S + timing_of(self.deployment.topology, self.cluster).start_timeout_s
        await wait_fenced(self.deployment, self.cluster, self.node)
        await self.carry_out(steps)
        await clear_attempts(self.cluster, self.machine)

    async def clean_up(self, kept: KeptInstance) -> None:
        """Clear the instance's Pacemaker failures on this node, and lift the ban of an archive recovery."""
        await super().clean_up(kept)
        if kept.name in self.banned:
            await bans.lift_ban(self.deployment.machine(await self.locate_primary(kept)), kept.name, self.node)

    def show(self, stage: str) -> AbstractContextManager[Note]:
        """Return a context manager that reports a stage of this node's restore as a timed progress step."""
        return self.progress.step(stage, self.node)

    async def observe(self) -> NodeSeen:
        """Query all nodes, and return the restored node's part of the cluster's state."""
        return extract_node(await observe(self.deployment, self.cluster), self.node)

    async def survey(self) -> NodeSeen:
        """Stop the node's automatic start or rejoin, and return its state once that is known.

        This also sets ``banned``: the instances that an archive recovery has banned from the node in Pacemaker.
        """
        await end_wait(self.cluster, self.machine)
        observe_cluster = partial(observe, self.deployment, self.cluster)
        state = await observe_until_known(observe_cluster, partial(find_node_unknowns, node=self.node))
        self.banned = {name for name, node in await bans.read_bans(self.deployment, state) if node == self.node}
        return replace(extract_node(state, self.node), banned=self.banned)

    async def locate_primary(self, kept: KeptInstance) -> str:
        """Return the node on which Pacemaker runs the instance's primary, or raise ``DeploymentError``."""
        return await find_primary_node(self.deployment, self.cluster, self.cluster.instance(kept.name))

    async def inspect_primary(self, kept: KeptInstance, primary: str, copy: CopySeen) -> PrimarySeen:
        """Return the facts about the primary and the archive that decide how ``copy`` can be restored."""
        source, paths, what = self.deployment.machine(primary), kept.paths, "the inspection of the primary"
        await refuse_other_server(source, paths, kept.port)
        done = await psql_long(source, kept.port, SQL, what=what, programs=paths.programs, sockets=paths.sockets)
        return await read_primary(self.machine, kept, copy, done.stdout, archived=self._is_archived(kept))

    def _is_archived(self, kept: KeptInstance) -> bool:
        return self.deployment.topology.archive is not None and self.cluster.instance(kept.name).archive

    async def ask_position(self, kept: KeptInstance, primary: str) -> str:
        """Return the primary's WAL position, read as the superuser: the node may have lost its password."""
        return await ask_position(self.deployment.machine(primary), kept.port)

    async def check_login(self, kept: KeptInstance, peer: str, pattern: str = ".") -> None:
        """Check the replication login at ``peer``, after reinstalling the node's password file if it is lost."""
        if not await replicator.has_password(self.machine, kept.paths):
            await self.machine.put(replicator_files(self.deployment, self.machine.name))
        await super().check_login(kept, peer, pattern)

    async def check_method(self, kept: KeptInstance, method: str, node: NodeSeen) -> None:
        """Raise if a restore ``method`` would fail: at the login, the start, or on the primary's unreadable files."""
        await super().check_method(kept, method, node)
        if method in {"rewind", "base-backup"}:
            source = self.deployment.machine(str(node.servers[kept.name].primary))
            argv = ["sh", "-c", UNREADABLE, "readable", kept.paths.data]
            done = await run_long(source, argv, user="postgres", what="the search for unreadable files", check=False)
            if file := done.stdout.strip():
                raise explain_unreadable_file(source.name, kept.name, file)

    async def start_cluster(self) -> None:
        """Start the cluster stack on the restored node, which joins the running nodes."""
        await join_node(self.cluster, self.machine)

    async def stop_cluster(self) -> None:
        """Stop the cluster stack on the restored node only."""
        await stop_node(self.cluster, self.machine)

    async def tell_pacemaker(self, kept: KeptInstance, command: list[str]) -> None:
        """Run a Pacemaker command on the node that has the primary of the instance ``kept``."""
        await self.deployment.machine(await self.locate_primary(kept)).run(command)

    async def change_data(self, kept: KeptInstance, step: RestoreStep, note: Note) -> None:
        """Run a repair step, such as a rewind or base backup, on the node's copy of the instance ``kept``.

        After a restart or base backup, this also drops the role that an interrupted rewind has left on the primary.
        """
        machine, paths, port = self.machine, kept.paths, kept.port
        if step.action == "rewind" and step.fork:
            source, archived = self.deployment.machine(await self.locate_primary(kept)), self._is_archived(kept)
            address = kept.others[source.name]
            await rewind(
                machine, source, paths, address=address, port=port, fork=step.fork, archived=archived, note=note
            )
        else:
            await super().change_data(kept, step, note)
        if step.action in {"restart", "base-backup"}:
            await tidy(machine, self.deployment.machine(await self.locate_primary(kept)), paths, port)
        note(step.summary)  # the finished step shows its last note

    async def copy_data(self, kept: KeptInstance, primary: str, note: Note) -> None:
        """Take a base backup, after a separate checkpoint, whose progress can be seen only on the primary."""
        await checkpoint(self.deployment.machine(primary), kept.paths, kept.port)
        await super().copy_data(kept, primary, note)


def extract_node(state: PacemakerState, name: str) -> NodeSeen:
    """Return one node's part of the cluster's state. Pure."""
    node, servers = state.node(name), {}
    for instance in state.instances:
        if copy := instance.copy(name):
            streams = copy.role == "standby" and copy.state == "streaming"
            receives = copy.state in {"streaming", "catchup"}
            servers[instance.name] = ServerSeen(instance.primary, copy.in_recovery, streams, receives, copy.lsn or "")
    return NodeSeen(
        name,
        servers,
        stack_running=node.stack_running,
        can_start=node.power == "on" and not (node.silent or node.unclean),
        can_stop=state.quorum.spares(1),
        failed=node.failures,
        is_in_standby=node.standby,
        is_in_maintenance=node.maintenance or state.maintenance,
        backlog=state.backlog,
    )


def only_counts_failures(state: PacemakerState, cluster: Cluster, node: str) -> bool:
    """Say whether nothing is wrong except fail counts on other nodes, which this node's restore does not reset."""
    nodes = tuple(peer if peer.name == node else replace(peer, fail_counts={}) for peer in state.nodes)
    return not list_problems(replace(state, nodes=nodes), cluster)


async def wait_fenced(deployment: Deployment, cluster: Cluster, node: str) -> None:
    """Wait until the node counts as fenced. If it joined earlier, its Pacemaker would learn of that, and exit."""

    async def is_fenced() -> bool:
        return not (await observe(deployment, cluster)).node(node).unclean

    hint = "run 'tuchanka status' for details"
    await wait_until(is_fenced, deadline_s=FENCED_S, interval_s=0.3, what=f"the fencing of {node}", hint=hint)


def has_other_failed_nodes(state: PacemakerState, node: str) -> bool:
    """Say whether another node needs a restore, too, before the cluster can be healthy."""
    stopped = {copy.node for instance in state.instances for copy in instance.copies if copy.role == "stopped"}
    return any(peer.name in stopped or not peer.stack_running for peer in state.nodes if peer.name != node)
