"""Pacemaker's implementation of ``cluster.contract.stack.Stack``."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Literal

from tuchanka.base.files import File
from tuchanka.cluster.contract.audit import FinishAudit, Unsettled
from tuchanka.cluster.contract.fence import Fencer
from tuchanka.cluster.contract.operate import Absence, Operation, Reconfigurer, Switch, Unfinished
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Purpose, Refill, Restore, Swap
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.servers import Bare
from tuchanka.machines.base import Node
from tuchanka.node.events.rules import EventRule
from tuchanka.stacks.common import on_duty
from tuchanka.stacks.common.proxy_files import render_proxy_files
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES
from tuchanka.stacks.pacemaker.observe.evidence import EVIDENCE
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.reports import find_incomplete, join_reports, read_report
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.predict import predict
from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Prediction, Reaction
from tuchanka.topology.types import Cluster, Topology

# To look at a cluster takes none of these, and half of the time of ``status`` goes into imports.
lazy from tuchanka.measure.events.kinds import Event
lazy from tuchanka.stacks.common import audit
lazy from tuchanka.stacks.pacemaker.observe import audit_facts
lazy from tuchanka.stacks.pacemaker.operate import control, fence, planned_work, reconfigure, setup, switchover
lazy from tuchanka.stacks.pacemaker.render import files, pcs
lazy from tuchanka.stacks.pacemaker.restore import bring_up, from_archive, offers, repair, standalone


class Pacemaker:
    """Pacemaker, Corosync, sbd and PAF, with tuchanka's helpers."""

    evidence: Mapping[str, str] = EVIDENCE
    event_rules: Sequence[EventRule] = EVENT_RULES
    plans_restores = True
    reinitialise = None

    @property
    def fencer(self) -> Fencer:
        """Return the module that fences."""
        return fence

    @property
    def reconfigurer(self) -> Reconfigurer:
        """Return the module that changes a running cluster."""
        return reconfigure

    def render_files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Render the files of a node, of the quorum device's server, or of a proxy."""
        return files.files_of(topology, machine) | render_proxy_files(topology, machine, "pacemaker")

    def render_scripts(self, topology: Topology, cluster: Cluster) -> Mapping[str, str]:
        """Return the pcs scripts."""
        return pcs.scripts(topology, cluster)

    async def install(self, deployment: Deployment, machine: Node) -> None:
        """Give the nodes corosync's key, and the witness its certificate authority."""
        witness = deployment.topology.witness
        if witness is not None and machine.name == witness.name:
            await setup.install_qnetd(machine, anew=deployment.topology.environment.owns_machines)
        elif (
            deployment.topology.is_node(machine.name)
            and deployment.topology.cluster_of(machine.name).stack == "pacemaker"
        ):
            await machine.put({files.COROSYNC_KEY: File(deployment.secrets().corosync_key, mode=0o400)})

    async def setup(self, deployment: Lab | Bare, cluster: Cluster) -> None:
        """Create a new cluster's PostgreSQL instances, certificates and CIB."""
        await setup.set_up_cluster(deployment, cluster)

    def predict(self, topology: Topology, cluster: Cluster, reaction: Reaction) -> Prediction | None:
        """Predict the phases and duration of a reaction to a fault; ``None`` if it can't be predicted."""
        return predict(timing_of(topology, cluster), reaction)

    async def bring_up(self, deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
        """Power on, start and restore the nodes as needed, and wait until the cluster is healthy."""
        await bring_up.bring_up(deployment, cluster, progress)

    async def start(self, deployment: Deployment, cluster: Cluster, note: Note) -> None:
        """Start the cluster on every node at once, and wait until it is healthy."""
        await control.start(deployment, cluster)
        await control.wait_healthy(deployment, cluster, note=note)

    async def stop(self, deployment: Deployment, cluster: Cluster, nodes: Sequence[Node]) -> None:
        """Stop the cluster stack on these nodes, after the standbys on the remaining nodes have caught up."""
        if len(nodes) < len(cluster.nodes):
            await switchover.catch_up_without(deployment, cluster, [node.name for node in nodes], lambda _: None)
        await control.stop_nodes(cluster, nodes)

    async def wait_healthy(self, deployment: Deployment, cluster: Cluster, note: Note) -> PacemakerState:
        """Poll Pacemaker and PostgreSQL until the cluster is healthy."""
        return await control.wait_healthy(deployment, cluster, note=note)

    async def plan_switchover(
        self, deployment: Deployment, cluster: Cluster, instance: Instance, to: str | None
    ) -> Switch:
        """Return the switchover to the node ``to``, or to the best standby; nothing is changed."""
        return await switchover.plan(deployment, cluster, instance, to)

    async def catch_up(self, deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
        """Wait until the switchover's target has caught up, and run checkpoints to shorten the primary's stop."""
        await switchover.make_ready(deployment, cluster, cluster.instance(switch.instance), switch, note)

    async def switch_over(self, deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
        """Move the primary by raising the target's promotion score, and wait until it has moved."""
        await switchover.move(deployment, cluster, switch, note)

    async def put_in_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that switches the node's primaries over, then runs ``pcs node standby``."""
        by = await control.contact_for_standby(deployment, cluster, node)
        return partial(control.put_in_standby, deployment, cluster, node, by)

    async def take_out_of_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that runs ``pcs node unstandby``, and waits until the cluster is healthy."""
        return partial(
            control.take_out_of_standby, deployment, cluster, node, await control.find_contact(deployment, cluster)
        )

    async def set_maintenance(
        self, deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"]
    ) -> Operation:
        """Return an operation that sets ``maintenance-mode``, and waits until it takes effect."""
        return partial(
            control.set_maintenance, deployment, cluster, wanted, await control.find_contact(deployment, cluster)
        )

    async def observe(self, deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PacemakerState:
        """Ask Pacemaker, Corosync and PostgreSQL on every node."""
        return await observe(deployment, cluster, thorough=thorough)

    def join_kept_reports(
        self, topology: Topology, cluster: Cluster, texts: Mapping[str, str]
    ) -> PacemakerState | None:
        """Return the cluster's state from node → its monitor's last report; ``None`` if one is incomplete."""
        reports = {node: read_report(text) for node, text in texts.items()}
        return None if any(find_incomplete(cluster, reports)) else join_reports(cluster, reports)

    async def read_roles(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return the roles as Pacemaker sees them."""
        state = await observe(deployment, cluster)
        return {copy.node: copy.role for copy in state.instance(instance.name).copies}

    async def read_alarms(self, deployment: Deployment, cluster: Cluster) -> tuple[Sequence[str], Sequence[str]]:
        """Return the active alarms, and all problems that ``tuchanka status`` lists."""
        return await on_duty.alarms(deployment, cluster, await observe(deployment, cluster, thorough=True))

    async def is_lost(self, deployment: Deployment, cluster: Cluster, node: str) -> bool:
        """Say whether Pacemaker has given the node up, and is sure that it is fenced."""
        state = await observe(deployment, cluster)
        return state.known and state.quorum.quorate and not state.node(node).online and not state.node(node).unclean

    async def plan_standalone(self, deployment: Deployment, cluster: Cluster, node: str) -> Restore:
        """Plan how the node's copies become primaries without Pacemaker."""
        return await standalone.plan(deployment, cluster, node)

    async def plan_cold_start(
        self, deployment: Deployment, cluster: Cluster, purpose: Purpose, progress: Progress
    ) -> ColdStart | None:
        """Plan which copies to promote, powering the machines on for that; ``None`` if no choice is needed."""
        return await offers.plan_cold_start(deployment, cluster, purpose, progress)

    async def plan_restore(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> Restore:
        """Plan the restore of one or all instances on a node; ``force`` may overwrite data no other copy has."""
        return await repair.RemoteRestorer(deployment, cluster, node, instance, force=force).offer()

    async def plan_restore_all(
        self, deployment: Deployment, cluster: Cluster, *, force: bool
    ) -> tuple[PlannedStep, ...]:
        """Return the restore steps for each node with a copy that doesn't stream; ``force`` allows data loss."""
        return await offers.plan_all(deployment, cluster, force=force)

    async def restore_all(
        self, deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Let the cluster settle, restore the failed nodes that aren't ``away``, and return the steps taken."""
        return await offers.restore_all(deployment, cluster, progress, force=force, away=away)

    async def restart(self, deployment: Deployment, cluster: Cluster, instance: Instance, node: str | None) -> None:
        """Restart the instance on ``node``, or on all nodes, with ``pcs resource restart``."""
        await planned_work.restart(deployment, cluster, instance, node)

    async def plan_absence(self, deployment: Deployment, cluster: Cluster, node: str) -> Absence:
        """Plan a switchover, then standby mode, then the stop of the cluster software on the node."""
        return await planned_work.plan_absence(deployment, cluster, node)

    async def end_planned_work(self, deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
        """End an unfinished standby, maintenance or restart without waiting; false if no node runs Pacemaker."""
        return await planned_work.take_back(deployment, cluster, work, node)

    def plan_swap(
        self, deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]
    ) -> Swap:
        """Return the steps that stop, promote and rebuild the instances around a recovery from the archive."""
        return from_archive.PacemakerSwap(deployment, cluster, refills, away)

    async def begin_audit(self, deployment: Deployment, cluster: Cluster) -> FinishAudit:
        """Record the CIB, daemons and copies before a fault trial; return the function that audits them after."""
        before = await audit.baseline(deployment, cluster, audit_facts)

        async def finish(trial: int, unsettled: Unsettled) -> tuple[Event, ...]:
            return await audit.audit(deployment, cluster, trial, before, unsettled, audit_facts)

        return finish


STACK: Stack = Pacemaker()
