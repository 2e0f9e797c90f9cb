"""Brings a cluster up with copies that are filled from the archive.

They are filled outside the stopped cluster; then it is started as one of which no copy serves. What other nodes have
of the same instances is held back until the new primaries are there, and restored from them then: it may reach
further than what was filled, and a node that isn't started at all would be fenced.
"""

from collections.abc import Sequence

from tuchanka.base.errors import RestoreRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.refill import leave_nodes_out, put_others_aside
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Power, make_ready
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.identity import forget_identifier
from tuchanka.stacks.common.own_objects import adopt_restored_data
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.restore import bring_up, cold_start
from tuchanka.topology.types import Cluster

# The resource agent starts no server whose data is marked as half changed. A mark that is there already stays.
HOLD = """
[ -e "$1" ] || { echo held > "$1.new" && sync -d "$1.new" && mv "$1.new" "$1"; }
sync "${1%/*}"
"""
LET_GO = '[ "$(cat "$1" 2>/dev/null)" != held ] || rm "$1"; sync "${1%/*}"'


async def start_from(
    deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], progress: Progress, away: Sequence[str]
) -> list[Recovered]:
    """Stop the cluster, fill the copies, and bring the cluster up with them; a run that was killed is repeated.

    Raises:
        DeploymentError: a recovery has not ended at its target.
    """
    await together(
        *(make_ready(machine) for machine in deployment.machines_of((cluster,)) if machine.name not in away)
    )
    await _stop(deployment, cluster, refills, progress, away)
    recovered = []
    for one in refills:
        instance = leave_nodes_out(cluster.instance(one.instance), away)
        with progress.step("refill", one.node) as note:
            recovered.append(await one.fill(note))
        await together(*(forget_identifier(deployment.machine(node), one.instance) for node in instance.nodes))
        if one.alone:
            await put_others_aside(deployment, instance, one.node, instance.paths)
    held = _held(cluster, refills, away)
    await _mark(deployment, cluster, held, HOLD)
    state = await bring_up.start_from_nothing(
        deployment, cluster, await cold_start.plan(deployment, cluster, away, held), progress
    )
    for one in refills:
        await adopt_restored_data(deployment, cluster.instance(one.instance), one.node)
    await _mark(deployment, cluster, held, LET_GO)
    await bring_up.restore_all(deployment, cluster, state, progress, force=True, away=away)
    if not away:
        with progress.step("healthy", cluster.name) as note:
            await control.wait_healthy(deployment, cluster, note=note)
    return recovered


def _held(cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Return the other copies of what was filled, by instance and node."""
    return tuple(
        (one.instance, node)
        for one in refills
        for node in cluster.instance(one.instance).nodes
        if node not in {one.node, *away}
    )


async def _mark(deployment: Deployment, cluster: Cluster, held: Sequence[tuple[str, str]], script: str) -> None:
    """Run a script for each copy; its argument is the mark of data that is half changed."""

    async def mark(instance: str, node: str) -> None:
        machine, paths = deployment.machine(node), cluster.instance(instance).paths
        await storage.make_parents(machine, paths)
        await machine.run(["sh", "-ec", script, "hold", paths.rewinding], user="postgres")

    await together(*(mark(instance, node) for instance, node in held))


async def _stop(
    deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], progress: Progress, away: Sequence[str]
) -> None:
    """Stop the cluster; where nothing is left, by the machines' power.

    Pacemaker waits without end for the stop of a server whose data is gone, and there is nothing that could be lost.

    Raises:
        RestoreRefused: it runs on servers, whose power isn't ours.
    """
    nodes = [node for node in deployment.nodes(cluster) if node.name not in away]
    if any(one.has_old_data for one in refills):
        with progress.step("stop", cluster.name):
            await control.stop_nodes(cluster, nodes)
        return
    if switched := [node for node in nodes if isinstance(node, Power)]:
        with progress.step("power cycle", cluster.name):
            await together(*(node.power_off() for node in switched))
            await together(*map(make_ready, nodes))
    elif running := [
        node.name
        for node in (await observe(deployment, cluster)).nodes
        if node.name not in away and (node.stack_running or node.silent)
    ]:
        what = "Pacemaker may be running there, and can't stop a server whose data is gone"
        raise RestoreRefused(what, where=", ".join(running), hint="reset the machine, then run the command again")
