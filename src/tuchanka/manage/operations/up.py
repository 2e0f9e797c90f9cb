"""Creates, starts and stops clusters, whatever state they are in."""

from collections.abc import Awaitable, Callable, Collection, Sequence

from tuchanka.base.waiting import together
from tuchanka.cluster.contract.restore import ColdStart
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment, Lab, needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.recording import record_shared
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Node, Power
from tuchanka.manage.install import pipeline, renewal
from tuchanka.manage.operations.losses import require_consent_to_return
from tuchanka.migrations.servers.older_nodes import prepare_start
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.types import Cluster


async def create_and_start(
    lab: Lab,
    clusters: tuple[Cluster, ...],
    progress: Progress,
    *,
    heal: Callable[[Lab, tuple[Cluster, ...]], Awaitable[None]] | None = None,
) -> None:
    """Create a lab's machines and clusters, have ``heal`` undo leftover faults, and make the clusters healthy.

    The machines of optional services, such as monitoring, are awaited last, because no cluster depends on them.
    """
    new = [cluster for cluster in clusters if "setup" not in lab.stages(cluster.nodes[0].name)]
    await pipeline.setup(lab, clusters, progress)
    await lab.provider.prepare()
    if heal is not None:
        await heal(lab, clusters)
    await together(*(bring_up(lab, cluster, progress) for cluster in clusters))
    await together(*(record_shared(lab, cluster) for cluster in new))
    await together(
        *(
            start_service_machine(lab, service_machine.name, clusters, progress)
            for service_machine in lab.topology.services
        )
    )
    hosts = {*needed_by(lab.topology, clusters)} - {machine.name for machine in lab.topology.services}
    await wait_for_proxies(lab, hosts, clusters, progress)


async def wait_for_proxies(
    deployment: Deployment, machines: Collection[str], clusters: Collection[Cluster], progress: Progress
) -> None:
    """Wait until logins to the clusters work through those of the machines that are proxies."""
    for host in deployment.topology.machines:
        if host.name in machines and list_proxied(deployment.topology, host.name):
            with progress.step("proxy", host.name) as note:
                await service_health.wait_for_proxies(deployment, host.name, clusters, note)


async def start_service_machine(lab: Lab, machine: str, clusters: tuple[Cluster, ...], progress: Progress) -> None:
    """Start a service machine, and wait until its services for the clusters are healthy."""
    with progress.step("healthy", machine) as note:
        await service_health.serve(lab, machine, clusters, note)


async def bring_up(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Make a cluster that is set up healthy from any state; raise ``RestoreRefused`` if that might lose data."""
    machines = needed_by(deployment.topology, [cluster])
    await require_consent_to_return(deployment, cluster, machines)
    await renewal.catch_up(deployment, cluster, progress, machines)
    await prepare_start(deployment, cluster)
    await stack_of(cluster).bring_up(deployment, cluster, progress)
    await renewal.complete(deployment, cluster, progress, machines)


async def wait_healthy(deployment: Deployment, cluster: Cluster, progress: Progress) -> ClusterState:
    """Wait until the cluster is healthy, without repairing anything."""
    with progress.step("healthy", cluster.name) as note:
        return await stack_of(cluster).wait_healthy(deployment, cluster, note)


async def prepare_boot(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Make the image and the network that a lab's machines need to be switched on."""
    if isinstance(deployment, Lab):
        await pipeline.must_boot(deployment, deployment.machines_of((cluster,)), progress)
        await deployment.provider.prepare()


async def plan_start(deployment: Deployment, cluster: Cluster, progress: Progress) -> ColdStart | None:
    """Plan a cold start if a copy is on an older timeline or unreachable; otherwise return ``None``."""
    await prepare_boot(deployment, cluster, progress)
    return await stack_of(cluster).plan_cold_start(deployment, cluster, "start", progress)


async def start_cluster(deployment: Deployment, cluster: Cluster, cold: ColdStart | None, progress: Progress) -> None:
    """Start the cluster, by the ``cold`` plan if there is one, and wait until its standbys stream."""
    await prepare_start(deployment, cluster, cold.away if cold else ())
    if cold is None:
        await require_consent_to_return(deployment, cluster, needed_by(deployment.topology, [cluster]))
        with progress.step("start", cluster.name) as note:
            await stack_of(cluster).start(deployment, cluster, note)
        await renewal.catch_up(deployment, cluster, progress)
    else:
        await cold.carry_out(progress)
        await finish_cold_start(deployment, cluster, cold, progress)


async def finish_cold_start(deployment: Deployment, cluster: Cluster, cold: ColdStart, progress: Progress) -> None:
    """Restore the standbys of the primaries that a cold start has promoted."""
    await stack_of(cluster).restore_all(deployment, cluster, progress, force=False, away=cold.away)
    await renewal.catch_up(deployment, cluster, progress)


async def stop_cluster(
    deployment: Deployment, cluster: Cluster, progress: Progress, nodes: Sequence[Node] | None = None
) -> None:
    """Stop the cluster on these nodes, or on all nodes that are powered on; the machines stay on."""
    with progress.step("stop", cluster.name):
        meant = deployment.nodes(cluster) if nodes is None else nodes
        on = [node for node in meant if not isinstance(node, Power) or await node.power_state() == "on"]
        await stack_of(cluster).stop(deployment, cluster, on)
