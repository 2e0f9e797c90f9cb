"""A node is taken out of service, or a cluster out of its stack's hands, and back."""

from typing import Literal

from tuchanka.cluster.contract.stack import Unfinished
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.operations.restore import RestoreWish, plan_restore, restore
from tuchanka.topology.types import Cluster


async def put_in_standby(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> ClusterState:
    """Have a node give all that it runs to others, and wait until they serve it.

    Raises:
        SwitchoverRefused: no other node could take over the node's resources; nothing was changed.
    """
    work = await deployment.stack_of(cluster).put_in_standby(deployment, cluster, node)
    with progress.step("standby", node) as note:
        return await work(note)


async def take_out_of_standby(
    deployment: Deployment, cluster: Cluster, node: str, progress: Progress
) -> ClusterState:
    """Let the node take part again, and wait until the cluster is healthy; a node that was rebooted is restored."""
    stack = deployment.stack_of(cluster)
    seen = (await stack.observe(deployment, cluster)).node(node)
    if not (seen.stack_running or seen.silent) and await take_back(deployment, cluster, "standby", node):
        await restore(deployment, await plan_restore(deployment, RestoreWish(cluster, node), progress), progress)
    work = await deployment.stack_of(cluster).take_out_of_standby(deployment, cluster, node)
    with progress.step("unstandby", node) as note:
        return await work(note)


async def set_maintenance(
    deployment: Deployment, cluster: Cluster, mode: Literal["on", "off"], progress: Progress
) -> ClusterState:
    """Have the stack leave everything as it is, or take it up again, and wait for that."""
    work = await deployment.stack_of(cluster).set_maintenance(deployment, cluster, mode)
    with progress.step("maintenance", cluster.name) as note:
        return await work(note)


async def take_back(deployment: Deployment, cluster: Cluster, work: Unfinished, node: str = "") -> bool:
    """End planned work in a cluster that may need a restore, too; false if it runs nowhere, and can't be told."""
    return await deployment.stack_of(cluster).take_back(deployment, cluster, work, node)
