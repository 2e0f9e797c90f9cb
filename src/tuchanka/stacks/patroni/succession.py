"""Replaces a node of a running cluster by another machine: the contract's ``Succession``.

Patroni needs no vote on its node, so a new copy is a candidate from its start. For the same reason a former node
would rejoin through the other members of etcd, which therefore refuse its certificate.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.stacks.patroni import members, operate, revocation
from tuchanka.stacks.patroni.names import InstanceNames, instances_on
from tuchanka.topology.types import Cluster, Instance


async def revive(deployment: Deployment, cluster: Cluster, away: Collection[str], progress: Progress) -> None:
    """Start Patroni where an earlier attempt has stopped it, and wait for the nodes."""
    names = [node.name for node in cluster.nodes if node.name not in away]
    for name in names:
        await operate.start_on(deployment, name)
    with progress.step("settle", cluster.name) as note:
        for name in names:
            await operate.wait_healthy(deployment, cluster, note=note, node=name)


async def start_copy(deployment: Deployment, instance: Instance, node: str, primary: str, note: Note) -> None:
    """Start the copy's Patroni without etcd, and wait until the copy streams."""
    del primary
    names, cluster = InstanceNames(instance), deployment.topology.cluster_of(node)
    await operate.enable(deployment.machine(node), [names.patroni, *names.vip_units])
    await operate.repair(deployment, replace(cluster, instances=(instance,)), note, node)


async def withdraw_candidate(cluster: Cluster, node: Node) -> None:
    """Stop Patroni and the servers; the node's etcd votes until it is exchanged."""
    await operate.stop_copies(node, instances_on(cluster, node.name))


async def exchange_voter(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """Exchange the member of etcd, and revoke the old node's certificate."""
    with progress.step("regroup", cluster.name):
        await members.regroup(deployment, cluster, [new], old)
    with progress.step("revoke", ", ".join(old)):
        revocation.revoke_certificates(deployment, cluster, old)
        await revocation.enforce_revocations(deployment, cluster)


async def admit_candidate(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """Start the units that do not run yet."""
    del cluster, old
    with progress.step("join", new):
        await operate.start_on(deployment, new)
