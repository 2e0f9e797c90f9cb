"""Pacemaker as it runs an adopted cluster: with its own names, paths and agent, and without tuchanka's helpers."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Literal

from tuchanka.base.errors import SwitchoverRefused
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.operate import Operation, Switch, Unfinished
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Purpose, Restore
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress, Silent
from tuchanka.node import crm
from tuchanka.stacks.common.adopted import ASK_S, begin_empty_audit, complete_state
from tuchanka.stacks.pacemaker.adopt.rejoin import AdoptedRestorer
from tuchanka.stacks.pacemaker.adopt.tools import Tools, clone_of, has_lock_file
from tuchanka.stacks.pacemaker.observe import nodes
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control, switchover
from tuchanka.stacks.pacemaker.stack import Pacemaker
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


async def _with_followers(deployment: Deployment, cluster: Cluster, state: PacemakerState) -> PacemakerState:
    """Return the state with a finding for each resource that should run beside a primary, but does not."""
    instances = []
    for observed in state.instances:
        adopted, primary, lacking = cluster.instance(observed.name).found, observed.primary, list[Finding]()
        if adopted and adopted.followers and primary and not state.node(primary).silent:
            answers, _ = await apart(ask(deployment.machine(primary), "crm_mon --output-as=xml", timeout=ASK_S))
            for view in filter(None, (crm.parse(answer.stdout, cluster.node_names) for answer in answers)):
                absent = (name for name in adopted.followers if (name, primary) not in view.roles)
                lacking += (
                    Finding("address", f"runs without {name}", "run 'crm_mon' for the cause") for name in absent
                )
        copies = (
            replace(copy, found=(*copy.found, *lacking)) if copy.node == primary else copy for copy in observed.copies
        )
        instances.append(replace(observed, copies=tuple(copies)))
    return replace(state, instances=tuple(instances))


def _without_switched(instance: Instance) -> Instance:
    """Return an instance as asynchronous if its agent keeps commits from waiting for a lost standby."""
    is_switched = instance.found and instance.found.replication == "switched"
    return replace(instance, synchronous=None) if is_switched else instance


class AdoptedPacemaker(Pacemaker):
    """Only the members that ``api.opening`` permits for an adopted cluster are replaced."""

    async def observe(self, deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PacemakerState:
        """Return the cluster's state from Pacemaker, Corosync and PostgreSQL; ``thorough`` adds readiness checks."""
        state = await nodes.observe(deployment, cluster, thorough=thorough)
        if not thorough:
            return state
        return await _with_followers(deployment, cluster, await complete_state(deployment, cluster, state))

    async def switch_over(self, deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
        """Move the primary to ``switch.target`` by banning that role from all other nodes until it has moved.

        Scores are not used, because the agents treat them differently. With the agent pgsql, the former primary is
        then rejoined as a standby. A leftover constraint raises ``SwitchoverRefused``.
        """
        instance, contact = cluster.instance(switch.instance), await control.find_contact(deployment, cluster)
        tools = Tools(deployment.machine(switch.target), cluster)
        others = [*(node for node in instance.nodes if node not in {switch.source, switch.target}), switch.source]
        for constraint in contact.state.constraints:
            if constraint.resource in {instance.resource, clone_of(instance)}:
                hint = f"run 'crm_resource --clear --resource {constraint.resource}' on a node"
                raise SwitchoverRefused(
                    f"the constraint {constraint.name} is in force", where=instance.name, hint=hint
                )

        def missing(state: PacemakerState) -> str:
            target = state.instance(instance.name).copy(switch.target)
            if target is None or target.role != "primary" or target.in_recovery is not False:
                return f"{switch.target} is not the primary"
            vips = (vip for vip in state.vips if vip.instance == instance.name and vip.role == "primary")
            return next((f"{vip.name} has not moved" for vip in vips if vip.nodes != (switch.target,)), "")

        try:
            await tools.ban_primary(instance, others)
            await control.wait_for(deployment, cluster, missing, f"the primary on {switch.target}", note)
        finally:
            for node in others:
                await tools.lift_ban(instance, node)
        if has_lock_file(instance):
            note(f"{switch.source} rejoins")
            await self._rejoin_intact(deployment, cluster, switch.source, instance.name)

    async def _rejoin_intact(
        self, deployment: Deployment, cluster: Cluster, node: str, only: str | None = None
    ) -> None:
        """Restore a former primary as a standby (of ``only`` that instance); refuse if it needs a base backup."""
        plan = await AdoptedRestorer(deployment, cluster, node, only).offer()
        for step in plan.steps:
            if step.action == "base-backup":
                what = f"{step.instance} needs a base backup: {step.why}"
                raise SwitchoverRefused(what, where=node, hint=f"run 'tuchanka restore {node}'")
        await plan.carry_out(Silent())

    async def put_in_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that switches the node's primaries over, then sets its attribute ``standby``."""
        contact = await control.find_contact(deployment, cluster)
        instances = tuple(map(_without_switched, cluster.instances))
        if why := not contact.state.node(node).standby and switchover.standby_refusal(contact.state, node, instances):
            raise SwitchoverRefused(why, where=node, hint="see 'tuchanka status'")

        async def work(note: Note) -> PacemakerState:
            for instance in cluster.instances:
                if contact.state.instance(instance.name).primary == node:
                    switch = await self.plan_switchover(deployment, cluster, instance, None)
                    await self.catch_up(deployment, cluster, switch, note)
                    await self.switch_over(deployment, cluster, switch, note)
            await Tools(contact.machine, cluster).set_standby(node, wanted=True)
            what = f"{node} in standby"
            return await control.wait_for(deployment, cluster, lambda state: control.left_on(state, node), what, note)

        return work

    async def take_out_of_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that clears the node's ``standby``, and waits until the cluster is healthy."""
        contact = await control.find_contact(deployment, cluster)

        async def work(note: Note) -> PacemakerState:
            await Tools(contact.machine, cluster).set_standby(node, wanted=False)
            return await control.wait_healthy(deployment, cluster, note=note)

        return work

    async def set_maintenance(
        self, deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"]
    ) -> Operation:
        """Return an operation that sets ``maintenance-mode``, and waits until it takes effect."""
        contact = await control.find_contact(deployment, cluster)

        async def work(note: Note) -> PacemakerState:
            await Tools(contact.machine, cluster).set_maintenance(wanted=wanted == "on")
            changed = replace(contact, state=replace(contact.state, maintenance=wanted == "on"))
            return await control.set_maintenance(deployment, cluster, wanted, changed, note)

        return work

    async def end_planned_work(self, deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
        """End a node's standby, or maintenance mode, and return true. Adopted instances are never restarted."""
        tools = Tools((await control.find_contact(deployment, cluster)).machine, cluster)
        await (tools.set_standby(node, wanted=False) if work == "standby" else tools.set_maintenance(wanted=False))
        return True

    async def plan_cold_start(
        self, deployment: Deployment, cluster: Cluster, purpose: Purpose, progress: Progress
    ) -> ColdStart | None:
        """Return ``None``: tuchanka picks no primary for an adopted cluster, so a restore without one is refused."""
        return None

    async def plan_restore(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> Restore:
        """Plan the restore of the instance, or of every instance on the node."""
        return await AdoptedRestorer(deployment, cluster, node, instance, force=force).offer()

    async def plan_restore_all(
        self, deployment: Deployment, cluster: Cluster, *, force: bool
    ) -> tuple[PlannedStep, ...]:
        """Return the restore steps of all nodes; ``force`` allows overwriting data that no other copy has."""
        plans = [await AdoptedRestorer(deployment, cluster, node.name, force=force).offer() for node in cluster.nodes]
        return tuple(step for plan in plans for step in plan.steps)

    async def restore_all(
        self, deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Rejoin the failed copies as standbys on all nodes except those named in ``away``; return the steps taken.

        ``force`` allows overwriting data that no other copy has.
        """
        steps: list[PlannedStep] = []
        for node in (node.name for node in cluster.nodes if node.name not in away):
            plan = await AdoptedRestorer(deployment, cluster, node, force=force).offer()
            if plan.steps:
                await plan.carry_out(progress)
            steps += plan.steps
        return tuple(steps)

    async def bring_up(self, deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
        """Wait for the primaries, restore the failed nodes, and wait until the cluster is healthy."""

        def missing(state: PacemakerState) -> str:
            return next(
                (f"{instance.name} has no primary" for instance in state.instances if not instance.primary), ""
            )

        with progress.step("healthy", cluster.name) as note:
            await control.wait_for(deployment, cluster, missing, "a primary", note)
            await self.restore_all(deployment, cluster, progress, force=False, away=())
            await control.wait_healthy(deployment, cluster, note=note)

    begin_audit = staticmethod(begin_empty_audit)


STACK: Stack = AdoptedPacemaker()
