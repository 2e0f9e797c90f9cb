"""Restarts, a node's absence for an update, and the end of planned work that was interrupted."""

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.waiting import UNLIMITED_S
from tuchanka.cluster.contract.operate import Absence, Unfinished
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.logical_slots import check_slots_before_absence
from tuchanka.stacks.common.server_progress import watch_servers
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control, switchover
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

RESTART_S = 120
"""Without progress of a server."""
PCS_WAIT_S = 7 * 86400


async def restart(deployment: Deployment, cluster: Cluster, instance: Instance, node: str | None) -> None:
    """Have Pacemaker restart the instance, on one node or on all; wait until it has."""
    by = await control.find_contact(deployment, cluster)
    nodes = [node] if node else []
    words = ["pcs", "resource", "restart", f"{instance.name}-clone", *nodes, f"--wait={PCS_WAIT_S}"]
    work, what = by.machine.run(words, timeout=UNLIMITED_S), f"the restart of {instance.name}"
    try:
        await watch_servers(deployment, [instance], work, what=what, still_s=RESTART_S)
    except DeadlineExceeded:
        await take_back(deployment, cluster, "restart", node or "")
        raise


async def take_back(deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
    """Undo what an unfinished standby, maintenance or restart (``work``) has left in the CIB.

    Return false if no node runs the cluster. ``node`` matters only for a standby.
    """
    try:
        by = (await control.find_contact(deployment, cluster)).machine
    except DeploymentError:
        return False
    match work:
        case "standby":
            await by.run(["pcs", "node", "unstandby", node])
        case "maintenance":
            await by.run(["pcs", "property", "set", "maintenance-mode=false"])
        case "restart":  # pcs restarts by target-role=Stopped, or by a ban of one node
            for instance in cluster.instances:
                clone = f"{instance.name}-clone"
                await by.run(["pcs", "resource", "meta", clone, "target-role="])
                await by.run(["crm_resource", f"--resource={clone}", "--clear"])
    return True


async def plan_absence(deployment: Deployment, cluster: Cluster, node: str) -> Absence:
    """Return two actions for a node's planned downtime: one moves its primaries and stops it, the other rejoins it.

    Raises:
        SwitchoverRefused: no other node could take over the node's resources.
    """
    before = await control.contact_for_standby(deployment, cluster, node)

    async def leave(progress: Progress) -> None:
        by = before
        if not by.state.node(node).standby:
            await check_slots_before_absence(deployment, cluster, [node], progress)
            await _hand_over(deployment, cluster, node, by.state, progress)
            by = await control.contact_for_standby(deployment, cluster, node)
        with progress.step("standby", node) as note:
            await control.put_in_standby(deployment, cluster, node, by, note)
            await control.stop_node(cluster, deployment.machine(node))

    async def rejoin(note: Note) -> PacemakerState:
        # Before it joins: a node that has just been started isn't known to be in standby yet.
        await (await control.find_contact(deployment, cluster)).machine.run(["pcs", "node", "unstandby", node])
        await control.join_node(cluster, deployment.machine(node))
        return await control.wait_healthy(deployment, cluster, note=note)

    return Absence(leave, rejoin)


async def _hand_over(
    deployment: Deployment, cluster: Cluster, name: str, state: PacemakerState, progress: Progress
) -> None:
    """Switch each primary on the node ``name`` over to its best standby, unless it would fail back automatically."""
    for instance in cluster.instances:
        if state.instance(instance.name).primary != name or instance.failback == "automatic":
            continue
        switch = await switchover.plan(deployment, cluster, instance, None)
        with progress.step("switchover", f"→ {switch.target}") as note:
            await switchover.make_ready(deployment, cluster, switch, note)
            await switchover.move(deployment, cluster, switch, note)
            await control.wait_healthy(deployment, cluster, note=note)
