"""Finds the commits that failovers have lost, as soon as the former primary's node can be reached."""

from dataclasses import replace

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state import ClusterState, Copy, InstanceState
from tuchanka.node.postgres.discarded_wal import ALL_WAL, find_discarded
from tuchanka.postgres.lost_commits import Loss, count_loss, count_saved_losses
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


def _reachable(state: ClusterState, instance: Instance) -> list[str]:
    return [node for node in instance.nodes if state.node(node).power == "on" and not state.node(node).silent]


async def find_unrestored(deployment: Deployment, state: ClusterState, instance: Instance) -> list[Loss]:
    """Return the commits that stopped copies have and the primary has not; a node that fails to answer has none."""
    seen = state.instance(instance.name)
    primary = seen.writable_primary
    if primary is None or instance.found:
        return []

    async def look(node: str) -> Loss | None:
        machine, paths = deployment.machine(node), instance.paths
        wal = await find_discarded(machine, paths, deployment.machine(primary.node), instance.port)
        if wal is None or wal.begin == ALL_WAL:  # commits can be counted only from a known fork
            return None
        return await count_loss(machine, paths, f"{paths.data}/pg_wal", wal.timeline, wal.begin)

    stopped = {copy.node for copy in seen.copies if copy.role == "stopped"}
    if seen.pair is not None:  # what only the other copy of a pair has was never acknowledged
        stopped &= {*seen.pair.sole}
    found, _ = await apart(*(look(node) for node in _reachable(state, instance) if node in stopped))
    return [loss for loss in found if loss]


async def find_losses(deployment: Deployment, state: ClusterState, instance: Instance, since: float) -> list[Loss]:
    """Return the commits that only stopped copies have, and those discarded by restores since a Unix time."""
    nodes = [] if instance.found else _reachable(state, instance)
    saved, _ = await apart(*(count_saved_losses(deployment.machine(node), instance.paths, since) for node in nodes))
    return [*(loss for of_node in saved for loss in of_node), *await find_unrestored(deployment, state, instance)]


async def add_loss_findings(deployment: Deployment, cluster: Cluster, state: ClusterState) -> ClusterState:
    """Return the state with a finding for each stopped copy that has commits which the primary has not."""

    def with_finding(copy: Copy, losses: list[Loss]) -> Copy:
        advice = advise("run {}, which saves that WAL and then discards it", "tuchanka", "restore", copy.node)
        own = (loss for loss in losses if loss.node == copy.node)
        found = (
            Finding("lost", f"has commits that were lost in the failover: {loss.amount}", *advice) for loss in own
        )
        return replace(copy, found=(*copy.found, *found))

    instances: list[InstanceState] = []
    for seen in state.instances:
        losses = await find_unrestored(deployment, state, cluster.instance(seen.name))
        instances.append(replace(seen, copies=tuple(with_finding(copy, losses) for copy in seen.copies)))
    return replace(state, instances=tuple(instances))
