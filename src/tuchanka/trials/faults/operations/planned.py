"""Planned operations: what an administrator does on purpose, measured as a fault is."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from tuchanka.base.errors import SwitchoverRefused
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.operate import Unfinished
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.state_store.journal import UpdateEntry
from tuchanka.machines.base import Power
from tuchanka.manage.operations import restart as restarts
from tuchanka.manage.operations import restore, standby, switchover, up
from tuchanka.manage.operations import update as updates
from tuchanka.manage.procedure.record import end_change
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import needs_standby, survives
from tuchanka.trials.faults.fault import Fault, HealRank, Spot, Target
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.power import power_on

NODE = (Runner,)


def instances(target: Spot, cluster: Cluster) -> tuple[Instance, ...]:
    """Return the instance that the trial watches, or outside a trial all instances of the cluster."""
    return (target.instance,) if target.instance else cluster.instances


def nodes(target: Target, cluster: Cluster) -> list[str]:
    """Return the names of the cluster's nodes that belong to the fault's target."""
    return [node.name for node in cluster.nodes if node.name in target.machine_names]


@contextmanager
def _under_way(target: Target, work: Unfinished, hit: str) -> Iterator[None]:
    """Record that ``work`` begins on the node or cluster ``hit``, so that healing undoes it.

    The record is dropped if the block raises ``SwitchoverRefused``.
    """
    mark(target.deployment, work, hit)
    try:
        yield
    except SwitchoverRefused:
        unmark(target.deployment, work, hit)
        raise


async def take_back(target: Target) -> None:
    """Heal planned operations: end each update, standby mode, maintenance or restart that a trial has begun."""
    deployment = target.deployment
    for cluster in target.clusters:
        if has_mark(deployment, "update", cluster.name):
            node = updates.read_unfinished_node(deployment, cluster)
            if node is None or await standby.end_planned_work(deployment, cluster, "standby", node):
                await end_change(deployment, UpdateEntry(cluster.name))
                unmark(deployment, "update", cluster.name)
        possible: list[tuple[Unfinished, str]] = [("standby", node) for node in nodes(target, cluster)]
        possible += [("maintenance", cluster.name), ("restart", cluster.name)]
        for work, hit in possible:
            # Where the cluster runs nowhere, the mark stays for the next healing.
            if has_mark(deployment, work, hit) and await standby.end_planned_work(deployment, cluster, work, hit):
                unmark(deployment, work, hit)


async def stop_and_start(target: Target) -> float:
    """Stop the cluster cleanly on every node, and start it again; return the monotonic time of the beginning."""
    began = time.monotonic()
    for cluster in target.clusters:
        await up.stop_cluster(target.deployment, cluster, Silent())
        plan = await up.plan_start(target.deployment, cluster, Silent())
        await up.start_cluster(target.deployment, cluster, plan, Silent())
    return began


async def keep_hands_off(target: Target) -> float:
    """Put the target's clusters in maintenance mode; return the monotonic time at which that is done."""
    for cluster in target.clusters:
        with _under_way(target, "maintenance", cluster.name):
            await standby.set_maintenance(target.deployment, cluster, "on", Silent())
    return time.monotonic()


async def restart(target: Target, *, rolling: bool = False) -> float:
    """Restart PostgreSQL on all nodes, at once or ``rolling``; return the monotonic time of the beginning."""
    began = time.monotonic()
    for cluster in target.clusters:
        for instance in instances(target, cluster):
            mark(target.deployment, "restart", cluster.name)
            if rolling:
                await restarts.restart_rolling(target.deployment, cluster, instance, Silent(), measure=False)
            else:
                await restarts.restart_instance(target.deployment, cluster, instance, Silent())
        unmark(target.deployment, "restart", cluster.name)
    return began


async def reinitialise(target: Target) -> float:
    """Have Patroni rebuild the target's standbys from a base backup; return the monotonic time of the start."""
    began = time.monotonic()
    for cluster in target.clusters:
        for instance in instances(target, cluster):
            primary = primary_of(await stack_of(cluster).read_roles(target.deployment, cluster, instance))
            for node in nodes(target, cluster):
                if node in instance.nodes and node != primary:
                    await restore.reinitialise_standby(target.deployment, cluster, instance, node, Silent())
    return began


async def shut_down(target: Target) -> float:
    """Shut the target's machines down cleanly and wait; return the monotonic time of the request."""
    asked = time.monotonic()
    await together(*(machine.shut_down() for machine in target.machines))
    return asked


async def put_in_standby(target: Target) -> float:
    """Put the target's nodes in standby mode one by one; return the monotonic time of the beginning."""
    began = time.monotonic()
    for cluster in target.clusters:
        for node in nodes(target, cluster):
            with _under_way(target, "standby", node):
                await standby.put_in_standby(target.deployment, cluster, node, Silent())
    return began


async def switch_over(target: Spot) -> float:
    """Move the primary to the best standby; returns when the move began, after the standby had caught up."""
    return min(
        [
            (await switchover.switch_over(target.deployment, cluster, instance, Silent(), measure=False)).began
            for cluster in target.clusters
            for instance in instances(target, cluster)
        ]
    )


async def update(target: Target) -> float:
    """Run the steps of a rolling update on every node; return the monotonic time of the beginning."""
    began = time.monotonic()
    for cluster in target.clusters:
        mark(target.deployment, "update", cluster.name)
        await updates.update_cluster(target.deployment, cluster, None, Silent(), measure=False)
        unmark(target.deployment, "update", cluster.name)
    return began


_make_operation = partial(
    Fault, family="operations", needs=NODE, heal=take_back, heal_rank=HealRank.CLUSTER, gives_up="in order"
)


FAULTS = (
    _make_operation(
        name="cluster-stop-start",
        scope="cluster",
        apply=stop_and_start,
        does="stops the cluster cleanly on every node, and starts the cluster again",
        expect="the service is down until the cluster has formed again; the primary stays on its node",
        proves="Stopping the whole cluster loses no commit, and no node needs a restore.",
        stack="pacemaker",
    ),
    _make_operation(
        name="maintenance",
        scope="cluster",
        apply=keep_hands_off,
        does="turns maintenance mode on; healing turns maintenance mode off",
        expect="clients are not affected",
        proves="The cluster software can be maintained or upgraded while PostgreSQL stays in service.",
    ),
    _make_operation(
        name="reinitialise",
        scope="node",
        apply=reinitialise,
        does="replaces a standby's data with a new base backup (patronictl reinit)",
        expect="the primary keeps running, and the standby rejoins",
        proves="The trial measures how a standby's new base backup affects clients.",
        unfit=needs_standby,
        role="standby",
        stack="patroni",
    ),
    _make_operation(
        name="restart",
        scope="cluster",
        apply=restart,
        does="restarts PostgreSQL on all nodes at once (pcs resource restart, patronictl restart)",
        expect="the service is down during the restart; the primary stays on its node",
        proves="The trial measures the outage of a parameter change that requires a restart.",
    ),
    _make_operation(
        name="rolling-restart",
        scope="cluster",
        apply=partial(restart, rolling=True),
        does="restarts the standbys one at a time, switches over, and restarts the old primary",
        expect="all servers are restarted, and the write outage is that of one switchover",
        proves="A parameter or a minor version can be changed with the outage of one switchover.",
        unfit=needs_standby,
    ),
    Fault(
        name="shut-down",
        family="operations",
        scope="node",
        needs=(Power,),
        does="shuts the operating system down cleanly, and waits until the machine is off",
        expect="the primary moves before the node leaves the cluster, without fencing",
        proves="A clean shutdown of the primary's machine causes a short outage, and loses no commit.",
        apply=shut_down,
        heal=power_on,
        heal_rank=HealRank.POWER,
        returns=survives,
        gives_up="in order",
    ),
    _make_operation(
        name="standby",
        scope="node",
        apply=put_in_standby,
        does="puts a node in standby mode; healing ends standby mode",
        expect="the primary moves to another node; after the healing, the node rejoins as a standby",
        proves="A node can be taken out of service and brought back without losing a commit.",
        returns=survives,
        unfit=needs_standby,
    ),
    _make_operation(
        name="switchover",
        scope="cluster",
        apply=switch_over,
        does="waits until the best standby has caught up, and moves the primary to that standby",
        expect="no commit is lost, and writes stop only for the shutdown and the promotion",
        proves="The trial measures the outage of a planned switchover.",
        unfit=needs_standby,
    ),
    _make_operation(
        name="update",
        scope="cluster",
        apply=update,
        does="runs the steps of 'tuchanka update' on every node, without installing new packages",
        expect="each primary moves once, by a switchover; no node is fenced",
        proves="A package update causes no longer an outage than a switchover.",
        unfit=needs_standby,
    ),
)
