"""Stops instances for a recovery, promotes the recovered copies, and rebuilds the other copies from those.

In a running cluster, only these instances stop. Otherwise the cluster gets a cold start. Either way, the other copies
are held back until the new primaries are there, because they may reach further than what was recovered.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.copies import leave_nodes_out
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.unknowns import find_start_unknowns, observe_until_known
from tuchanka.machines.base import Node, Power, make_ready
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.identity import forget_identifier
from tuchanka.node.postgres.work_state import ignore_note
from tuchanka.node.rejoin.holds import find_suspension
from tuchanka.stacks.common.own_objects import adopt_restored_data
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.readiness import LAST_RECORDS
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.restore import bans, bring_up, cold_start
from tuchanka.stacks.pacemaker.restore.one_instance import promote_copy
from tuchanka.stacks.pacemaker.restore.repair import RemoteRestorer
from tuchanka.topology.types import Cluster

# The resource agent starts no server whose data is marked as half changed. A mark that is there already stays.
HOLD = """
[ -e "$1" ] || { echo held > "$1.new" && sync -d "$1.new" && mv "$1.new" "$1"; }
sync "${1%/*}"
"""
LET_GO = '[ "$(cat "$1" 2>/dev/null)" != held ] || rm "$1"; sync "${1%/*}"'


@dataclass(slots=True)
class PacemakerSwap:
    """See ``contract.restore.Swap``. ``unrelated`` are earlier problems, which the recovery does not wait for."""

    deployment: Deployment
    cluster: Cluster
    refills: Sequence[Refill]
    away: Sequence[str]
    keeps_running: bool = False
    unrelated: set[Finding] = field(default_factory=set)

    @property
    def _nodes(self) -> list[Node]:
        return [node for node in self.deployment.nodes(self.cluster) if node.name not in self.away]

    def _list_nodes(self, copy: Refill) -> tuple[str, ...]:
        return leave_nodes_out(self.cluster.instance(copy.instance), self.away).nodes

    def _list_others(self) -> list[tuple[str, str]]:
        """Return the instance and node of each reachable copy that does not get the recovered data."""
        return [
            (copy.instance, node) for copy in self.refills for node in self._list_nodes(copy) if node != copy.node
        ]

    async def check(self) -> None:
        """Decide whether the cluster ``keeps_running`` during a recovery from the archive, and power its nodes on.

        If it does, record its present problems in ``unrelated``, and raise ``DeploymentError`` if Pacemaker would not
        restart a copy of the instances to recover (``refills``).
        """
        await together(*map(make_ready, self._nodes))
        state = await observe_until_known(
            partial(observe, self.deployment, self.cluster), partial(find_start_unknowns, away=self.away)
        )
        online = [node.name for node in state.nodes if node.stack_running and node.online]
        self.keeps_running = bool(online) and state.quorum.quorate and any(copy.has_old_data for copy in self.refills)
        if not self.keeps_running:
            return
        self.unrelated = {*list_problems(state, self.cluster)}
        cib = (await self.deployment.machine(online[0]).run(["cibadmin", "--query"])).stdout
        cib = re.sub(f'<rsc_location [^>]*id="{bans.PREFIX}[^>]*>', "", cib)
        for copy in self.refills:
            for node in self._list_nodes(copy):
                if why := find_suspension(cib, node, [copy.instance]):
                    what, hint = f"{why}, so Pacemaker would not restart {copy.instance}", "end that first"
                    raise DeploymentError(what, where=node, hint=hint, code="node-suspended")

    async def stop(self, progress: Progress) -> None:
        """Stop the instances to recover, or the whole cluster if it has no quorum or their data is gone."""
        await self.check()
        if self.keeps_running:
            await together(*(control.end_wait(self.cluster, node) for node in self._nodes))
            for copy in self.refills:
                with progress.step("stop", copy.instance) as note:
                    await bans.ban_copies(self.deployment, self.cluster, copy.instance, self._list_nodes(copy), note)
        elif any(copy.has_old_data for copy in self.refills):
            with progress.step("stop", self.cluster.name):
                await control.stop_nodes(self.cluster, self._nodes)
        else:
            await self._cut_power(progress)

    async def _cut_power(self, progress: Progress) -> None:
        """Power-cycle nodes whose data is gone, as Pacemaker's stop would hang; without power control, refuse."""
        if switched := [node for node in self._nodes if isinstance(node, Power)]:
            with progress.step("power cycle", self.cluster.name):
                parents = (parent_of(self.cluster.instance(copy.instance).paths.data) for copy in self.refills)
                flush = storage.flush_command(*parents)  # the cut must not bring back a directory that was moved away
                await together(*(node.run(flush, user="postgres", check=False) for node in self._nodes))
                await together(*(node.power_off() for node in switched))
                await together(*map(make_ready, self._nodes))
        elif running := [
            node.name
            for node in (await observe(self.deployment, self.cluster)).nodes
            if node.name not in self.away and (node.stack_running or node.silent)
        ]:
            what = "Pacemaker may be running there, and can't stop a server whose data is gone"
            raise RestoreRefused(what, where=", ".join(running), hint="reset the machine, then run the command again")

    async def promote(self, progress: Progress) -> None:
        """Promote the copies recovered from the archive; a stopped cluster is started without the other copies."""
        deployment, cluster = self.deployment, self.cluster
        for copy in self.refills:
            await together(*(forget_identifier(deployment.machine(n), copy.instance) for n in self._list_nodes(copy)))
            await deployment.machine(copy.node).run(["rm", "-f", f"{LAST_RECORDS}/{copy.instance}"])
        if not self.keeps_running:
            machines = deployment.machines_of((cluster,))
            await together(*(make_ready(machine) for machine in machines if machine.name not in self.away))
            await self._mark_others(HOLD)
            cold = await cold_start.plan(deployment, cluster, self.away, self._list_others())
            await bring_up.start_from_nothing(deployment, cluster, cold, progress)
        for copy in self.refills:
            instance = cluster.instance(copy.instance)
            if self.keeps_running:
                with progress.step("promote", copy.node) as note:
                    answering = leave_nodes_out(instance, self.away)
                    await promote_copy(deployment, cluster, answering, copy.node, note, is_forced=True)
            await adopt_restored_data(deployment, instance, copy.node)

    async def _mark_others(self, script: str) -> None:
        """Run ``HOLD`` or ``LET_GO`` on the copies that aren't recovered, to block or allow their start."""

        async def mark(instance: str, node: str) -> None:
            machine, paths = self.deployment.machine(node), self.cluster.instance(instance).paths
            await storage.make_parents(machine, paths)
            await machine.run(["sh", "-ec", script, "hold", paths.rewinding], user="postgres")

        await together(*(mark(instance, node) for instance, node in self._list_others()))

    async def rebuild(self, progress: Progress) -> None:
        """Restore the other copies as standbys of the recovered primaries, overwriting their data if needed."""
        deployment, cluster = self.deployment, self.cluster
        for instance, node in () if self.keeps_running else self._list_others():
            await bans.ban_copies(deployment, cluster, instance, [node], ignore_note)
        await self._mark_others(LET_GO)
        state = await observe(deployment, cluster)

        async def rebuild_node(node: str) -> None:
            names = [instance for instance, holder in self._list_others() if holder == node]
            for name in names if state.node(node).stack_running else [None] * bool(names):
                restorer = RemoteRestorer(deployment, cluster, node, name, force=True)
                await restorer.make_standbys(await restorer.plan(), progress)

        await together(*(rebuild_node(node.name) for node in self._nodes))
        if not self.keeps_running:
            await bring_up.restore_all(
                deployment, cluster, await observe(deployment, cluster), progress, away=self.away
            )
        if not self.away:
            with progress.step("healthy", cluster.name) as note:
                await control.wait_healthy(
                    deployment,
                    cluster,
                    note=note,
                    unless=lambda seen: {*list_problems(seen, cluster)} <= self.unrelated,
                )
