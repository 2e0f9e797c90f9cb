"""Replaces a node of a running cluster by another machine: the contract's ``Succession``.

Patroni needs no vote on its node, so a new copy is a candidate from its start. For the same reason a former node
would rejoin through the other members of etcd, which therefore refuse its certificate.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import replace

from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.patroni import members, operate, revocation
from tuchanka.stacks.patroni.names import InstanceNames, instances_on
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

BRIEF_TTL = "1"
SLOTS = "select slot_name from pg_replication_slots"


async def revive(deployment: Deployment, cluster: Cluster, away: Collection[str], progress: Progress) -> None:
    """Start etcd and Patroni on all nodes but the unreachable ones (``away``), and wait for their copies."""
    names = [node.name for node in cluster.nodes if node.name not in away]
    for name in names:
        await operate.start_on(deployment, name)
    with progress.step("settle", cluster.name) as note:
        for name in names:
            await operate.wait_healthy(deployment, cluster, note=note, node=name)


async def start_copy(deployment: Deployment, instance: Instance, node: str, primary: str, note: Note) -> None:
    """Start Patroni, but no etcd member yet, on a replacement ``node``, and wait until its copy streams."""
    names, cluster = InstanceNames(instance), deployment.topology.cluster_of(node)
    await operate.enable(deployment.machine(node), [names.patroni, *names.vip_units])
    await operate.repair(deployment, replace(cluster, instances=(instance,)), note, node)


async def withdraw_candidate(cluster: Cluster, node: Node) -> None:
    """Stop Patroni and PostgreSQL on a node that takes part in a node replacement; its etcd member keeps voting."""
    await operate.stop_copies(node, instances_on(cluster, node.name))


async def exchange_voter(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """Replace the etcd members on the nodes ``old`` by one on ``new``, and revoke the old nodes' certificates."""
    with progress.step("regroup", cluster.name):
        await members.regroup(deployment, cluster, [new], old)
    with progress.step("revoke", ", ".join(old)):
        revocation.revoke_certificates(deployment, cluster, old)
        await revocation.enforce_revocations(deployment, cluster)


async def admit_candidate(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """End a node's replacement: start all units on ``new``, and drop the replication slots of the nodes ``old``."""
    with progress.step("join", new):
        await operate.start_on(deployment, new)
        for instance in instances_on(cluster, new):
            await _expire_slots(deployment, instance, {name.replace("-", "_") for name in old})


async def _expire_slots(deployment: Deployment, instance: Instance, slots: set[str]) -> None:
    """Shorten ``member_slots_ttl`` until these slots are gone; until it ends, Patroni recreates dropped slots."""
    nodes = [*map(deployment.machine, instance.nodes)]
    old_ttl = re.search(r"(?m)^member_slots_ttl: (.+)", await operate.patronictl(nodes[0], instance, "show-config"))

    async def set_ttl(value: str) -> None:
        await operate.patronictl(
            nodes[0], instance, "edit-config", f"--set=member_slots_ttl={value}", "--force", "--quiet"
        )

    async def are_gone() -> bool:
        answers = await together(*(psql(node, instance.port, SLOTS) for node in nodes))
        return all(slots.isdisjoint(answer.stdout.split()) for answer in answers)

    await set_ttl(BRIEF_TTL)
    try:
        what, hint = f"the removal of the slot {min(slots, default='')}", "drop it on each node, and run apply again"
        await wait_until(are_gone, deadline_s=operate.HEALTHY_S, interval_s=2, what=what, hint=hint)
    finally:  # a killed apply leaves the brief value
        await set_ttl(old_ttl[1] if old_ttl and old_ttl[1] != BRIEF_TTL else "null")
