"""What happens to the etcd that Patroni asks who is primary: no quorum, and a member whose data is gone."""

import time

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.machines.base import Machine, Power, SlowSystemDisk
from tuchanka.stacks.patroni.names import ETCD_DATA, members
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.fault import Fault, HealRank, Target, waits_for_healing
from tuchanka.trials.faults.processes import processes_of, signal

WRITES = 10
"""A second: an fsync takes two."""
ETCD = processes_of("/usr/bin/etcd")
LOSE = 'systemctl kill --signal=KILL etcd; systemctl stop etcd; rm -rf "$1"'


def _of_patroni(target: Target) -> list[Cluster]:
    return [cluster for cluster in target.clusters if cluster.stack == "patroni"]


async def _others(target: Target) -> list[Machine]:
    """Return the machines of the etcd members of the target's Patroni clusters, each cluster's primaries last."""
    machines: list[Machine] = []
    for cluster in _of_patroni(target):
        voters = [member.name for member in members(target.deployment.topology, cluster)]
        roles = [
            await stack_of(cluster).read_roles(target.deployment, cluster, instance) for instance in cluster.instances
        ]
        primaries = {primary_of(copies) for copies in roles}
        voters.sort(key=lambda name: name in primaries)
        machines += [target.deployment.machine(name) for name in voters]
    return machines


async def freeze_most(target: Target) -> float:
    """Freeze a majority of the etcd members, preferably not on a primary's node; return the monotonic time."""
    machines = await _others(target)
    hit = machines[: len(machines) // 2 + 1]
    moments = await together(*(signal(machine, "freeze", ETCD(target)) for machine in hit))
    return max(moment or time.monotonic() for moment in moments)


async def wake_all(target: Target) -> None:
    """Resume the frozen etcd processes on all members that are powered on."""
    for cluster in _of_patroni(target):
        for member in members(target.deployment.topology, cluster):
            machine = target.deployment.machine(member.name)
            if await machine.power_state() == "on":
                await signal(machine, "wake", ETCD(target))


async def lose_data(target: Target) -> float:
    """Kill etcd and delete its data on the target's machines; return the monotonic time of the start."""
    began = time.monotonic()
    await together(*(machine.run(["sh", "-c", LOSE, "lose", ETCD_DATA]) for machine in target.machines))
    return began


async def slow_disk(target: Target) -> float:
    """Limit the disk with etcd's data to ``WRITES`` writes per second; return the monotonic time of the start."""
    slowed = [machine.slow_system_disk(WRITES) for machine in target.machines if isinstance(machine, SlowSystemDisk)]
    return min(await together(*slowed))


async def free_disk(target: Target) -> None:
    """Remove the write limit from the system disks of the target's machines."""
    slowed = [machine for machine in target.machines if isinstance(machine, SlowSystemDisk)]
    await together(*(machine.free_system_disk() for machine in slowed))


async def nothing(target: Target) -> None:
    """Heal nothing: the later ``restore`` adds the node to etcd as a new member."""


QUORUM_LOST = Fault(
    name="etcd-quorum-lost",
    family="double",
    scope="cluster",
    needs=(Runner, Power),
    does="freezes a majority of the etcd members",
    expect="the primary cannot renew the leader key and stops accepting writes, unless failsafe_mode is on",
    proves="No node is the primary while etcd has no quorum, and the service returns with the quorum.",
    apply=freeze_most,
    heal=wake_all,
    heal_rank=HealRank.PROCESSES,
    returns=waits_for_healing,
    stack="patroni",
)

DISK_SLOW = Fault(
    name="etcd-disk-slow",
    family="storage",
    scope="node",
    needs=(Runner, SlowSystemDisk),
    does=f"limits the disk of a node's etcd member to {WRITES} writes per second",
    expect="Patroni's writes to etcd are slower, or etcd elects another leader; clients are not affected",
    proves="Slow storage on one etcd member does not cost the primary its leader key.",
    apply=slow_disk,
    heal=free_disk,
    heal_rank=HealRank.DISK,
    predicts="unnoticed",
    stack="patroni",
)

DATA_LOST = Fault(
    name="etcd-data-lost",
    family="storage",
    scope="node",
    needs=(Runner,),
    does="deletes the data of a node's etcd member",
    expect="Patroni uses another member, so clients are not affected; the restore adds the node as a new member",
    proves="A permanently lost etcd member can be replaced while PostgreSQL stays in service.",
    apply=lose_data,
    heal=nothing,
    heal_rank=None,
    predicts="unnoticed",
    stack="patroni",
    needs_command=True,
)
