"""Finds the commits that failovers have lost, and what else the return of a failed node would discard."""

import json
from collections.abc import Collection
from dataclasses import replace

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import apart
from tuchanka.cluster import consent
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.logical_slots import find_endangered_slots
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState
from tuchanka.machines.base import make_ready
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.discarded_wal import ALL_WAL, find_discarded
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.written import ORIGINS, written_after
from tuchanka.postgres.lost_commits import Loss, count_loss, count_saved_losses
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


def _reachable(state: ClusterState, instance: Instance) -> list[str]:
    return [node for node in instance.nodes if state.node(node).power == "on" and not state.node(node).silent]


async def find_unrestored(deployment: Deployment, state: ClusterState, instance: Instance) -> list[Loss]:
    """Return the commits that stopped copies have and the primary has not; a node that fails to answer has none."""
    observed = state.instance(instance.name)
    primary = observed.writable_primary
    if primary is None or instance.found:
        return []

    async def look(node: str) -> Loss | None:
        machine, paths = deployment.machine(node), instance.paths
        wal = await find_discarded(machine, paths, deployment.machine(primary.node), instance.port)
        if wal is None or wal.begin == ALL_WAL:  # commits can be counted only from a known fork
            return None
        return await count_loss(machine, paths, f"{paths.data}/pg_wal", wal.timeline, wal.begin)

    stopped = {copy.node for copy in observed.copies if copy.role == "stopped"}
    if observed.pair is not None:  # what only the other copy of a pair has was never acknowledged
        stopped &= {*observed.pair.sole}
    losses, _ = await apart(*(look(node) for node in _reachable(state, instance) if node in stopped))
    return [loss for loss in losses if loss]


async def find_losses(deployment: Deployment, state: ClusterState, instance: Instance, since: float) -> list[Loss]:
    """Return the commits that only stopped copies have, and those discarded by restores since a Unix time."""
    nodes = [] if instance.found else _reachable(state, instance)
    saved, _ = await apart(*(count_saved_losses(deployment.machine(node), instance.paths, since) for node in nodes))
    return [*(loss for of_node in saved for loss in of_node), *await find_unrestored(deployment, state, instance)]


async def add_loss_findings(deployment: Deployment, cluster: Cluster, state: ClusterState) -> ClusterState:
    """Return the state with a finding for each stopped copy that has commits which the primary has not."""

    def with_finding(copy: Copy, losses: list[Loss]) -> Copy:
        advice = advise("run {}, which saves that WAL and then discards it", "tuchanka", "restore", copy.node)
        of_copy = (loss for loss in losses if loss.node == copy.node)
        findings = (
            Finding("lost", f"has commits that were lost in the failover: {loss.amount}", *advice) for loss in of_copy
        )
        return replace(copy, found=(*copy.found, *findings))

    instances: list[InstanceState] = []
    for observed in state.instances:
        losses = await find_unrestored(deployment, state, cluster.instance(observed.name))
        instances.append(replace(observed, copies=tuple(with_finding(copy, losses) for copy in observed.copies)))
    return replace(state, instances=tuple(instances))


async def require_consent_to_return(deployment: Deployment, cluster: Cluster, nodes: Collection[str]) -> None:
    """Raise ``LossNotConfirmed`` for what the stack would discard by itself once these nodes have been started.

    An automatic failback ends the logical slots, and Patroni rewinds a former primary.
    """
    if consent.ACCEPTED.get() is None:
        return
    stack, losses = stack_of(cluster), list[consent.Loss]()
    failing_back = [held for held in cluster.instances if held.failback == "automatic" and held.home in nodes]
    if stack.plans_restores and not failing_back:
        return
    state = await stack.observe(deployment, cluster)
    for instance in cluster.instances:
        observed = state.instance(instance.name)
        if (primary := observed.writable_primary) is None:
            continue
        if instance in failing_back and primary.node != instance.home:
            why = f"the primary returns to {instance.home} by itself"
            slots = await find_endangered_slots(deployment, instance, primary.node, ())
            losses += (consent.Loss.of_slot(instance.name, slot.name, why) for slot in slots)
        for copy in () if stack.plans_restores else observed.copies:
            if copy.node in nodes and copy.in_recovery is None and not state.node(copy.node).silent:
                action = await _describe_rewind(deployment, instance, state.node(copy.node), primary.node)
                losses += [consent.Loss("commits", instance.name, copy.node, action)] * bool(action)
    consent.require_consent(losses)


async def _describe_rewind(deployment: Deployment, instance: Instance, node: NodeState, primary: str) -> str:
    """Return the clause "discard …" if Patroni may rewind acknowledged commits of a stopped copy; else empty."""
    machine, source, paths = deployment.machine(node.name), deployment.machine(primary), instance.paths
    unknown = f"discard any commits of {instance.name} that only {node.name} has"
    if node.power == "off" and not instance.synchronous:
        return f"{unknown} (Patroni rewinds the node at boot, before they can be counted)"
    await make_ready(machine)
    await storage.run_as_root(machine, "mount", paths.storage)
    wal = await find_discarded(machine, paths, source, instance.port)
    if wal is None:
        return ""
    if wal.begin == ALL_WAL:
        return f"{unknown} (the primary never had its timeline {wal.timeline})"
    tail = await written_after(machine, paths, wal.timeline, wal.begin, stopped=False, since="")
    origins = json.loads((await psql(source, instance.port, f"select {ORIGINS};", sockets=paths.sockets)).stdout)
    return tail.describe_loss(instance.name, node.name, origins, has_waited=bool(instance.synchronous))
