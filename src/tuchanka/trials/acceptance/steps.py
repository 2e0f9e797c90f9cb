"""The steps of an acceptance test on deployed servers. No step repairs the cluster."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import observe_for_decision, primary_of, stack_of
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.rejoin import resume_rejoin
from tuchanka.manage.operations import update
from tuchanka.manage.operations.outage import Gap
from tuchanka.manage.operations.reboot import reset_server
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.manage.operations.up import wait_healthy
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.unattended import wait_for_rejoin


@dataclass(frozen=True, slots=True)
class StepOutcome:
    """What a step has done. ``gaps`` has each instance that had to be measured."""

    summary: str = ""
    gaps: Mapping[str, Gap | None] = field(default_factory=dict)
    problems: tuple[str, ...] = ()


async def switch_instance(servers: Servers, name: str, progress: Progress) -> StepOutcome:
    """Switch an instance over, and wait until its former primary is a standby."""
    cluster = servers.topology.cluster_with_instance(name)
    await wait_healthy(servers, cluster, progress)
    done = await switch_over(servers, cluster, cluster.instance(name), progress)
    await wait_healthy(servers, cluster, progress)
    return StepOutcome(f"{done.result.source} → {done.result.target}", {name: done.gap})


async def reset_primary(servers: Servers, name: str, progress: Progress) -> StepOutcome:
    """Reset the node with the primary of a cluster's first instance, and measure until the cluster has healed."""
    cluster = servers.topology.cluster(name)
    old_primary = await _find_primary(servers, cluster)
    survivor = next(node.name for node in cluster.nodes if node.name != old_primary)
    problems = list[str]()

    async def reset_and_wait() -> None:
        await resume_rejoin(servers, cluster)
        await reset_server(servers.machine(old_primary), progress)
        with progress.step("healing", name) as note:
            if reason := await wait_for_rejoin(servers, cluster, note):
                problems.append(f"{name} has not healed by itself: {reason}")

    gaps = await update.measure_work(replace(servers, gateway=survivor), cluster, reset_and_wait, progress)
    new_primary = await _find_primary(servers, cluster)
    summary = f"{old_primary} returned before a failover"
    if new_primary != old_primary:
        summary = f"{old_primary} → {new_primary}"
    return StepOutcome(summary, _expect_gaps(cluster, gaps), tuple(problems))


async def update_nodes(servers: Servers, name: str, progress: Progress) -> StepOutcome:
    """Update and reboot each node of a cluster, even if its packages are up to date."""
    cluster = servers.topology.cluster(name)
    planned = await update.plan_update(servers, cluster, progress)
    names = update.order_nodes(await observe_for_decision(servers, cluster))
    nodes = {name: planned.get(name, ()) for name in names}
    gaps = await update.update_cluster(servers, cluster, nodes, progress, reboot=True)
    packages = {change.package for changes in planned.values() for change in changes}
    return StepOutcome(f"{len(packages)} upgraded; rebooted", _expect_gaps(cluster, gaps))


async def update_witness(servers: Servers, name: str, progress: Progress) -> StepOutcome:
    """Update and reboot the witness."""
    changes = await update.plan_machine(servers, name, progress)
    await update.update_witness(servers, name, progress, reboot=True)
    return StepOutcome(f"{len(changes)} upgraded; rebooted")


async def _find_primary(servers: Servers, cluster: Cluster) -> str:
    """Return the node with the primary of the cluster's first instance, or raise ``DeploymentError``."""
    instance = cluster.instances[0]
    primary = primary_of(await stack_of(cluster).read_roles(servers, cluster, instance))
    if primary is None:
        raise DeploymentError("has no primary", where=instance.name, hint="run 'tuchanka status'", code="no-primary")
    return primary


def _expect_gaps(cluster: Cluster, gaps: Mapping[str, Gap]) -> dict[str, Gap | None]:
    return {instance.name: gaps.get(instance.name) for instance in cluster.instances}
