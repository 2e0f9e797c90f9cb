"""Puts a node in standby mode, or a cluster in maintenance mode, and ends these modes."""

from typing import Literal

from tuchanka.cluster.contract.operate import Unfinished
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import check_slots_before_absence
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.operations.losses import require_consent_to_return
from tuchanka.manage.operations.restore import RestoreRequest, plan_restore, restore_copies
from tuchanka.topology.types import Cluster


async def put_in_standby(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> ClusterState:
    """Move all resources off a node, and wait until other nodes serve them.

    Raises:
        SwitchoverRefused: no other node could take over the node's resources; nothing was changed.
    """
    work = await stack_of(cluster).put_in_standby(deployment, cluster, node)
    await check_slots_before_absence(deployment, cluster, [node], progress)
    with progress.step("standby", node) as note:
        return await work(note)


async def take_out_of_standby(
    deployment: Deployment, cluster: Cluster, node: str, progress: Progress
) -> ClusterState:
    """End a node's standby mode, and wait until the cluster is healthy; a rebooted node is restored."""
    stack = stack_of(cluster)
    await require_consent_to_return(deployment, cluster, [node])
    node_state = (await stack.observe(deployment, cluster)).node(node)
    is_stopped = not (node_state.stack_running or node_state.silent)
    if is_stopped and await end_planned_work(deployment, cluster, "standby", node):
        plan = await plan_restore(deployment, RestoreRequest(cluster, node), progress)
        await restore_copies(deployment, plan, progress)
    work = await stack.take_out_of_standby(deployment, cluster, node)
    with progress.step("unstandby", node) as note:
        return await work(note)


async def set_maintenance(
    deployment: Deployment, cluster: Cluster, mode: Literal["on", "off"], progress: Progress
) -> ClusterState:
    """Turn a cluster's maintenance mode on or off, wait until that takes effect, and return the cluster's state."""
    work = await stack_of(cluster).set_maintenance(deployment, cluster, mode)
    with progress.step("maintenance", cluster.name) as note:
        return await work(note)


async def end_planned_work(deployment: Deployment, cluster: Cluster, work: Unfinished, node: str = "") -> bool:
    """Undo what an interrupted standby, maintenance or restart left in the cluster manager's configuration.

    ``node`` is the node in standby mode. Returns false if the cluster runs on no node.
    """
    return await stack_of(cluster).end_planned_work(deployment, cluster, work, node)
