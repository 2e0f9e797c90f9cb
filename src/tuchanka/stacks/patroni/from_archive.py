"""Brings instances up with copies that are filled from the archive, while the cluster's other instances go on."""

from collections.abc import Sequence

from tuchanka.base.errors import RestoreRefused
from tuchanka.cluster.archive.refill import put_others_aside, read_copies
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.postgres import data_files
from tuchanka.stacks.common.own_objects import adopt_restored_data
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE, InstanceNames, endpoints
from tuchanka.stacks.patroni.operate import HEALTHY_S, bring_up, enable, observe, start_etcd, stop_instances
from tuchanka.stacks.patroni.planned_work import wait_for_promotion
from tuchanka.topology.types import Cluster, Instance

# How far the instance was, and who may take over: a copy that goes back would never be promoted with that. What an
# administrator has configured stays. The node is named: else it would have to log in at its own server to learn its
# timeline, which has the passwords of the archive's time. Patroni exits unless "initialize" has the system identifier
# of its data, which is another after a recovery onto new servers.
FORGET = """
for key in leader members/ status optime/ history sync failover failsafe; do
    etcdctl --endpoints="$1" del --prefix "$2/$key" > /dev/null
done
etcdctl --endpoints="$1" put "$2/initialize" "$4" > /dev/null
etcdctl --endpoints="$1" put "$2/failover" "{\\"member\\": \\"$3\\"}" > /dev/null
"""
KILL = """
SYSTEMCTL_SKIP_SYSV=1 systemctl disable --quiet "$0"
! systemctl is-active --quiet "$0" || systemctl kill --kill-who=main --signal=KILL "$0"
"""


async def start_from(
    deployment: Deployment, cluster: Cluster, refills: Sequence[Refill], progress: Progress
) -> list[Recovered]:
    """Stop each instance, fill its copy, and have the others follow it; a run that was killed is repeated.

    Raises:
        RestoreRefused: the cluster is in maintenance.
        DeploymentError: a recovery has not ended at its target.
        DeadlineExceeded: Patroni didn't promote the copy.
    """
    await start_etcd(deployment, cluster)
    if paused := {one.instance for one in refills}.intersection((await observe(deployment, cluster)).paused):
        what = f"{', '.join(sorted(paused))} is paused, so Patroni would not promote the restored node"
        hint = f"run 'tuchanka maintenance off {cluster.name}'"
        raise RestoreRefused(what, where=cluster.name, hint=hint, code="patroni-paused")
    recovered = []
    for one in refills:
        instance = cluster.instance(one.instance)
        with progress.step("stop", instance.name):
            await _stop(deployment, cluster, instance, one.node)
        with progress.step("refill", one.node) as note:
            recovered.append(await one.fill(note))
        if one.alone:
            await put_others_aside(deployment, instance, one.node, instance.paths)
        with progress.step("promote", one.node) as note:
            await _promote(deployment, cluster, instance, deployment.machine(one.node), note)
            await adopt_restored_data(deployment, instance, one.node)
        for node in instance.nodes:
            if one.alone and node != one.node:
                await _free_tablespaces(deployment.machine(node), instance)
    await bring_up(deployment, cluster, progress)
    return recovered


async def _free_tablespaces(node: Node, instance: Instance) -> None:
    """Delete a replaced copy that has tablespaces, because Patroni's pg_basebackup needs their locations empty."""
    links = await node.run(["find", f"{instance.paths.old}/pg_tblspc", "-type", "l"], user="postgres", check=False)
    if links.stdout:
        await data_files.handle(node, instance.paths, "drop-old")


async def _stop(deployment: Deployment, cluster: Cluster, instance: Instance, first: str) -> None:
    """Stop the node ``first`` before the others, which get all its WAL, and outlast a failed recovery.

    No standby may take over meanwhile. A Patroni that is stopped would stop its server, so it is killed instead.
    """
    state = (await observe(deployment, cluster)).instance(instance.name)
    for copy in state.copies if state.primary == first else ():
        if copy.role == "standby":
            await deployment.machine(copy.node).run(["sh", "-ec", KILL, InstanceNames(instance).patroni])
    await stop_instances(deployment, cluster, [instance], [deployment.machine(first)])
    await stop_instances(deployment, cluster, [instance], deployment.nodes(cluster))


async def _promote(deployment: Deployment, cluster: Cluster, instance: Instance, node: Node, note: Note) -> None:
    """Start Patroni where the copy is, and nowhere else until it is the primary."""
    names = InstanceNames(instance)
    data = (await read_copies(deployment, instance, [node.name]))[node.name]
    told = [endpoints(deployment.topology, cluster), f"{NAMESPACE}{names.scope}", node.name, data.system]
    await node.run(["sh", "-ec", AS_ETCD_CLIENT + FORGET, "forget", *told])
    await enable(node, [names.patroni, *names.vip_units])
    note("waiting for the primary")
    await wait_for_promotion(deployment, cluster, instance, node.name, HEALTHY_S)
