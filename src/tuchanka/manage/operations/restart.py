"""Restarts an instance's servers through their stack."""

from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.operations.outage import Gap
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.manage.operations.up import wait_healthy
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


async def restart_instance(
    deployment: Deployment, cluster: Cluster, instance: Instance, progress: Progress, *, node: str | None = None
) -> None:
    """Restart the server on one node, or on all; after a kill, ``standby.end_planned_work`` cleans up."""
    with progress.step("restart", node or instance.name):
        await stack_of(cluster).restart(deployment, cluster, instance, node)


async def restart_rolling(
    deployment: Deployment, cluster: Cluster, instance: Instance, progress: Progress, *, measure: bool = True
) -> Gap | None:
    """Restart the standbys one by one, switch over, and restart the old primary; return the switchover's outage."""

    async def restart_on(node: str) -> None:
        await restart_instance(deployment, cluster, instance, progress, node=node)
        await wait_healthy(deployment, cluster, progress)

    primary = primary_of(await stack_of(cluster).read_roles(deployment, cluster, instance))
    for node in instance.nodes:
        if node != primary:
            await restart_on(node)
    if primary is None:
        return None
    switchover = await switch_over(deployment, cluster, instance, progress, measure=measure)
    await restart_on(primary)
    return switchover.gap
