"""Brings instances up with copies that are filled from the archive, while the cluster's other instances go on."""

from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.base.errors import RestoreRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.copies import read_copies
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.node.postgres import data_files
from tuchanka.stacks.common.own_objects import adopt_restored_data
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE, InstanceNames, endpoints
from tuchanka.stacks.patroni.operate import HEALTHY_S, bring_up, enable, observe, restore, start_etcd, stop_instances
from tuchanka.stacks.patroni.planned_work import wait_for_promotion
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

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


@dataclass(slots=True)
class PatroniSwap:
    """See ``contract.restore.Swap``. ``keeps_running``: etcd has a quorum, so a lost witness is not needed."""

    deployment: Deployment
    cluster: Cluster
    refills: Sequence[Refill]
    keeps_running: bool = False

    async def check(self) -> None:
        """Before an archive recovery, start etcd unless all runs (``keeps_running``); refuse a paused instance."""
        deployment, cluster = self.deployment, self.cluster
        state = await observe(deployment, cluster)
        self.keeps_running = (
            state.quorum.quorate and not state.full and all(node.stack_running for node in state.nodes)
        )
        if not self.keeps_running:
            await start_etcd(deployment, cluster)
            state = await observe(deployment, cluster)
        if paused := {copy.instance for copy in self.refills}.intersection(state.paused):
            what = f"{', '.join(sorted(paused))} is paused, so Patroni would not promote the restored node"
            hint = f"run 'tuchanka maintenance off {cluster.name}'"
            raise RestoreRefused(what, where=cluster.name, hint=hint, code="patroni-paused")

    async def stop(self, progress: Progress) -> None:
        """Check the cluster, then stop all copies of each instance that is to be recovered from the archive."""
        await self.check()
        for copy in self.refills:
            with progress.step("stop", copy.instance):
                await _stop(self.deployment, self.cluster, self.cluster.instance(copy.instance), copy.node)

    async def promote(self, progress: Progress) -> None:
        """Promote the copies that were recovered from the archive, and give them the current roles and passwords."""
        for copy in self.refills:
            instance = self.cluster.instance(copy.instance)
            with progress.step("promote", copy.node) as note:
                await _promote(self.deployment, self.cluster, instance, self.deployment.machine(copy.node), note)
                await adopt_restored_data(self.deployment, instance, copy.node)

    async def rebuild(self, progress: Progress) -> None:
        """After an archive recovery, start Patroni on the other nodes, where it rewinds or copies the data."""
        deployment, cluster, nodes = self.deployment, self.cluster, set[str]()
        for copy in self.refills:
            instance = cluster.instance(copy.instance)
            others = {*instance.nodes} - {copy.node}
            await together(*(_free_tablespaces(deployment.machine(node), instance) for node in others if copy.alone))
            nodes |= others
        if self.keeps_running and not (await observe(deployment, cluster)).quorum.spares(1):
            await together(*(restore(deployment, cluster, node, progress) for node in nodes))
        else:
            await bring_up(deployment, cluster, progress)


async def _free_tablespaces(node: Node, instance: Instance) -> None:
    """Delete a replaced copy that has tablespaces, because Patroni's pg_basebackup needs their locations empty."""
    links = await node.run(["find", f"{instance.paths.old}/pg_tblspc", "-type", "l"], user="postgres", check=False)
    if links.stdout:
        await data_files.handle(node, instance.paths, "drop-old")


async def _stop(deployment: Deployment, cluster: Cluster, instance: Instance, first: str) -> None:
    """Stop an instance everywhere: first its primary, or without one the node ``first``, then the other nodes.

    So the standbys get all WAL, and can serve if the archive recovery fails. To keep them from taking over, their
    Patroni is killed first; an orderly stop of Patroni would stop their servers, too.
    """
    state = (await observe(deployment, cluster)).instance(instance.name)
    for copy in state.copies if state.primary else ():
        if copy.role == "standby":
            await deployment.machine(copy.node).run(["sh", "-ec", KILL, InstanceNames(instance).patroni])
    await stop_instances(deployment, cluster, [instance], [deployment.machine(state.primary or first)])
    await stop_instances(deployment, cluster, [instance], deployment.nodes(cluster))


async def _promote(deployment: Deployment, cluster: Cluster, instance: Instance, node: Node, note: Note) -> None:
    """Reset the instance's state in etcd, start Patroni on ``node`` alone, and wait until it is the primary."""
    names = InstanceNames(instance)
    data = (await read_copies(deployment, instance, [node.name]))[node.name]
    arguments = [endpoints(deployment.topology, cluster), f"{NAMESPACE}{names.scope}", node.name, data.system]
    await node.run(["sh", "-ec", AS_ETCD_CLIENT + FORGET, "forget", *arguments])
    await enable(node, [names.patroni, *names.vip_units])
    note("waiting for the primary")
    await wait_for_promotion(deployment, cluster, instance, node.name, HEALTHY_S)
