"""Pacemaker's implementation of ``cluster.contract.stack.Stack``."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Literal

from tuchanka.base.files import File
from tuchanka.cluster.contract.audit import FinishAudit
from tuchanka.cluster.contract.fence import Fencer
from tuchanka.cluster.contract.operate import Operation, Reconfigurer
from tuchanka.cluster.contract.restore import Restore
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.node.events.rules import EventRule
from tuchanka.stacks.common import copies, on_duty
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
lazy from tuchanka.stacks.common import audit
lazy from tuchanka.stacks.pacemaker.observe import audit_facts
lazy from tuchanka.stacks.pacemaker.operate import control, fence, planned_work, reconfigure, setup, switchover
lazy from tuchanka.stacks.pacemaker.render import files, pcs
lazy from tuchanka.stacks.pacemaker.restore import bring_up, from_archive, offers, repair, standalone


class LazyMember[Member]:
    """A class attribute that ``find`` looks up at each use, so that its module is not imported before."""

    def __init__(self, find: Callable[[], Member]) -> None:
        """Store ``find``, which returns the attribute's value, and is called at each access."""
        self._find = find

    def __get__(self, instance: object, owner: type | None = None) -> Member:
        """Return the attribute's value; looking it up only now defers the import of its module."""
        return self._find()


class Pacemaker:
    """Pacemaker, Corosync, sbd and PAF, with tuchanka's helpers."""

    evidence: Mapping[str, str] = EVIDENCE
    event_rules: Sequence[EventRule] = EVENT_RULES
    plans_restores = True
    reinitialise = None
    observe = staticmethod(observe)
    fencer = LazyMember[Fencer](lambda: fence)
    reconfigurer = LazyMember[Reconfigurer](lambda: reconfigure)
    render_scripts = LazyMember(lambda: pcs.scripts)
    setup = LazyMember(lambda: setup.set_up_cluster)
    bring_up = LazyMember(lambda: bring_up.bring_up)
    wait_healthy = LazyMember(lambda: control.wait_healthy)
    plan_switchover = LazyMember(lambda: switchover.plan)
    catch_up = LazyMember(lambda: switchover.make_ready)
    switch_over = LazyMember(lambda: switchover.move)
    restart = LazyMember(lambda: planned_work.restart)
    plan_absence = LazyMember(lambda: planned_work.plan_absence)
    end_planned_work = LazyMember(lambda: planned_work.take_back)
    plan_standalone = LazyMember(lambda: standalone.plan)
    plan_cold_start = LazyMember(lambda: offers.plan_cold_start)
    plan_restore_all = LazyMember(lambda: offers.plan_all)
    restore_all = LazyMember(lambda: offers.restore_all)
    plan_swap = LazyMember(lambda: from_archive.PacemakerSwap)

    def render_files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Render the files of a node, of the quorum device's server, or of a proxy."""
        return files.files_of(topology, machine) | render_proxy_files(topology, machine, "pacemaker")

    async def install(self, deployment: Deployment, machine: Node) -> None:
        """Give the nodes corosync's key, and the witness its certificate authority."""
        topology = deployment.topology
        if topology.witness is not None and machine.name == topology.witness.name:
            await setup.install_qnetd(machine, anew=topology.environment.owns_machines)
        elif topology.is_node(machine.name) and topology.cluster_of(machine.name).stack == "pacemaker":
            await machine.put({files.COROSYNC_KEY: File(deployment.secrets().corosync_key, mode=0o400)})

    def predict(self, topology: Topology, cluster: Cluster, reaction: Reaction) -> Prediction | None:
        """Predict the phases and duration of a reaction to a fault; ``None`` if it can't be predicted."""
        return predict(timing_of(topology, cluster), reaction)

    async def start(self, deployment: Deployment, cluster: Cluster, note: Note) -> None:
        """Start the cluster on every node at once, and wait until it is healthy."""
        await control.start(deployment, cluster)
        await control.wait_healthy(deployment, cluster, note=note)

    async def stop(self, deployment: Deployment, cluster: Cluster, nodes: Sequence[Node]) -> None:
        """Stop the cluster stack on these nodes, after the standbys on the remaining nodes have caught up."""
        if len(nodes) < len(cluster.nodes):
            await switchover.catch_up_without(deployment, cluster, [node.name for node in nodes], lambda _: None)
        await control.stop_nodes(cluster, nodes)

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

    def join_kept_reports(
        self, topology: Topology, cluster: Cluster, texts: Mapping[str, str]
    ) -> PacemakerState | None:
        """Return the cluster's state from node → its monitor's last report; ``None`` if they don't suffice."""
        reports = {node: read_report(text) for node, text in texts.items()}
        if copies.find_overtaken_primaries({node: report.sql for node, report in reports.items()}):
            return None
        return None if any(find_incomplete(cluster, reports)) else join_reports(cluster, reports)

    async def read_roles(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return node → role of the instance's copy, such as "primary" or "standby", as Pacemaker sees it."""
        state = await observe(deployment, cluster)
        return {copy.node: copy.role for copy in state.instance(instance.name).copies}

    async def read_alarms(self, deployment: Deployment, cluster: Cluster) -> tuple[Sequence[str], Sequence[str]]:
        """Return the active alarms, and all problems that ``tuchanka status`` lists."""
        return await on_duty.alarms(deployment, cluster, await observe(deployment, cluster, thorough=True))

    async def is_lost(self, deployment: Deployment, cluster: Cluster, node: str) -> bool:
        """Say whether Pacemaker has given the node up, and is sure that it is fenced."""
        state = await observe(deployment, cluster)
        return state.known and state.quorum.quorate and not state.node(node).online and not state.node(node).unclean

    async def plan_restore(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> Restore:
        """Plan the restore of one or all instances on a node; ``force`` may overwrite data no other copy has."""
        return await repair.RemoteRestorer(deployment, cluster, node, instance, force=force).offer()

    async def begin_audit(self, deployment: Deployment, cluster: Cluster) -> FinishAudit:
        """Record the CIB, daemons and copies before a fault trial; return the function that audits them after."""
        return await audit.begin_audit(deployment, cluster, audit_facts)


STACK: Stack = Pacemaker()
