"""Patroni's implementation of ``cluster.contract.stack.Stack``."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Literal

from tuchanka.base.files import File
from tuchanka.cluster.contract.audit import FinishAudit
from tuchanka.cluster.contract.operate import Absence, Operation, Switch
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Purpose, Refill, Restore, Swap
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.node.events.rules import EventRule
from tuchanka.services.monitor import has_monitor
from tuchanka.services.recorder import render_recorder_files
from tuchanka.stacks.common import audit, copies, on_duty
from tuchanka.stacks.common.daemons import render_daemons_files
from tuchanka.stacks.common.monitor_files import render_monitor_files
from tuchanka.stacks.common.proxy_files import render_proxy_files
from tuchanka.stacks.patroni import audit_facts, from_archive, operate, planned_work, render, settings
from tuchanka.stacks.patroni.event_rules import EVENT_RULES
from tuchanka.stacks.patroni.evidence import EVIDENCE
from tuchanka.stacks.patroni.names import InstanceNames
from tuchanka.stacks.patroni.reports import find_incomplete, join_reports, read_report, report_script
from tuchanka.stacks.patroni.state import PatroniState
from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Prediction, Reaction
from tuchanka.topology.types import Cluster, Topology


def _is_node(topology: Topology, machine: str) -> bool:
    return topology.is_node(machine) and topology.cluster_of(machine).stack == "patroni"


def _render_node(topology: Topology, machine: str) -> dict[str, File]:
    cluster = topology.cluster_of(machine)
    files = render.node_files(topology, cluster, machine) | render_recorder_files(cluster, machine, EVENT_RULES)
    if has_monitor(topology, machine):
        script = partial(report_script, topology, cluster, machine, thorough=True)
        units = [InstanceNames(instance).patroni for instance in cluster.instances]
        files |= render_monitor_files(topology, machine, "tuchanka.stacks.patroni.monitor", script, units)
    return files | render_daemons_files(topology, machine, "patroni@.service", files, ["vip-manager@%i.service"])


class Patroni:
    """Patroni, etcd and vip-manager, with nothing added to them."""

    evidence: Mapping[str, str] = EVIDENCE
    event_rules: Sequence[EventRule] = EVENT_RULES
    plans_restores = False
    fencer = None
    reconfigurer = None
    plan_standalone = None
    reinitialise = staticmethod(planned_work.reinitialise)
    setup = staticmethod(operate.setup)
    stop = staticmethod(operate.stop)
    observe = staticmethod(operate.observe)
    bring_up = staticmethod(operate.bring_up)
    wait_healthy = staticmethod(operate.wait_healthy)
    catch_up = staticmethod(planned_work.catch_up)
    switch_over = staticmethod(planned_work.switch_over)
    restart = staticmethod(planned_work.restart)
    end_planned_work = staticmethod(planned_work.take_back)

    def render_files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Render the files of a node, of another member of etcd, or of a proxy."""
        render_member = _render_node if _is_node(topology, machine) else render.etcd_files
        return render_member(topology, machine) | render_proxy_files(topology, machine, "patroni")

    def render_scripts(self, topology: Topology, cluster: Cluster) -> Mapping[str, str]:
        """Return no scripts, since Patroni configures itself from its files."""
        return {}

    async def install(self, deployment: Deployment, machine: Node) -> None:
        """Give the nodes the passwords, and vip-manager the name of the network card."""
        if _is_node(deployment.topology, machine.name):
            secrets = deployment.secrets()
            await machine.put(render.secret_files(secrets.replication, secrets.services))
            await operate.name_card(deployment, machine)

    def predict(self, topology: Topology, cluster: Cluster, reaction: Reaction) -> Prediction | None:
        """Predict the phases and duration of a reaction to a fault; ``None`` if it can't be predicted."""
        return settings.predict(settings.settings_of(cluster), reaction)

    async def start(self, deployment: Deployment, cluster: Cluster, note: Note) -> None:
        """Start the cluster on every node at once, and wait until it is healthy."""
        await operate.start(deployment, cluster, note)
        await operate.wait_healthy(deployment, cluster, note=note)

    async def plan_switchover(
        self, deployment: Deployment, cluster: Cluster, instance: Instance, to: str | None
    ) -> Switch:
        """Return the switchover to the node ``to``, or to the best standby; nothing is changed."""
        state = await operate.observe(deployment, cluster, thorough=True)
        return planned_work.choose(state, instance, to)

    async def put_in_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that switches the node's primaries over, and stops Patroni on the node."""
        switches = planned_work.switches_away(await planned_work.running(deployment, cluster), cluster, node)
        return partial(planned_work.put_in_standby, deployment, cluster, node, switches)

    async def take_out_of_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that starts Patroni on the node, and waits until the cluster is healthy."""
        await planned_work.running(deployment, cluster)
        return partial(planned_work.take_out_of_standby, deployment, cluster, node)

    async def set_maintenance(
        self, deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"]
    ) -> Operation:
        """Return an operation that runs ``patronictl pause`` or ``resume``, and waits until it takes effect."""
        return partial(
            planned_work.set_maintenance, deployment, cluster, wanted, await planned_work.running(deployment, cluster)
        )

    def join_kept_reports(
        self, topology: Topology, cluster: Cluster, texts: Mapping[str, str]
    ) -> PatroniState | None:
        """Return the cluster's state from node → its monitor's last report; ``None`` if they don't suffice."""
        reports = {node: read_report(text) for node, text in texts.items()}
        if copies.find_overtaken_primaries({node: report.answers for node, report in reports.items()}):
            return None
        return None if any(find_incomplete(topology, cluster, reports)) else join_reports(topology, cluster, reports)

    async def read_roles(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return node → role of the instance's copy, such as "primary" or "standby", as etcd has it."""
        state = await operate.observe(deployment, cluster)
        return {copy.node: copy.role for copy in state.instance(instance.name).copies}

    async def read_alarms(self, deployment: Deployment, cluster: Cluster) -> tuple[Sequence[str], Sequence[str]]:
        """Return the active alarms, and all problems that ``tuchanka status`` lists."""
        return await on_duty.alarms(deployment, cluster, await operate.observe(deployment, cluster, thorough=True))

    async def is_lost(self, deployment: Deployment, cluster: Cluster, node: str) -> bool:
        """Say whether the node's lease is over while etcd goes on without it."""
        state = await operate.observe(deployment, cluster)
        return state.quorum.quorate and not state.node(node).online

    async def plan_cold_start(
        self, deployment: Deployment, cluster: Cluster, purpose: Purpose, progress: Progress
    ) -> ColdStart | None:
        """Return no plan for starting a cluster without a primary, since Patroni picks the best copy itself."""
        return None

    async def plan_restore(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> Restore:
        """Return a plan without listed steps: it starts the node, and Patroni rewinds or copies without asking."""
        return Restore((), partial(operate.restore, deployment, cluster, node))

    async def plan_restore_all(
        self, deployment: Deployment, cluster: Cluster, *, force: bool
    ) -> tuple[PlannedStep, ...]:
        """Return no steps, since Patroni decides how to restore a node."""
        return ()

    async def restore_all(
        self, deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Bring the whole cluster up, ignoring ``force`` and ``away``; return no steps, since Patroni decides."""
        await operate.bring_up(deployment, cluster, progress)
        return ()

    async def plan_absence(self, deployment: Deployment, cluster: Cluster, node: str) -> Absence:
        """Return the functions that take a node out for an update (switch over, stop Patroni), and bring it back."""
        standby = await self.put_in_standby(deployment, cluster, node)

        async def leave(progress: Progress) -> None:
            with progress.step("standby", node) as note:
                await standby(note)

        return Absence(leave, partial(planned_work.take_out_of_standby, deployment, cluster, node))

    def plan_swap(
        self, deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]
    ) -> Swap:
        """Return the steps that stop, promote and rebuild the instances around a recovery from the archive."""
        return from_archive.PatroniSwap(deployment, cluster, refills)

    async def begin_audit(self, deployment: Deployment, cluster: Cluster) -> FinishAudit:
        """Record the DCS, daemons and copies before a fault trial; return the function that audits them after."""
        return await audit.begin_audit(deployment, cluster, audit_facts)


STACK: Stack = Patroni()
