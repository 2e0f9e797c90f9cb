"""Lets the VIPs of two instances change places, so that clients go along with a move and only connect again."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from typing import Literal

from tuchanka.base.errors import InputError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.folder import keep_topology, with_vips
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Node
from tuchanka.manage.moves.guards import list_own_databases
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import Side, databases_of, side_of
from tuchanka.manage.upgrade.maintenance import reconfigurer_of, set_maintenance
from tuchanka.manage.upgrade.new_version import put_files, with_instance
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.postgres.tls import listens_everywhere
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.links import find_client_subnet
from tuchanka.topology.types import Cluster, Topology

STREAM_S = 30.0

# A standby finds its primary by the VIP, which is about to be another instance's.
LEAN = """
select format('alter system set primary_conninfo = %L',
  regexp_replace(current_setting('primary_conninfo'), '(^| )host=[^ ]*', '\\1host={address}')) \\gexec
select pg_reload_conf();
"""
LEAN_NO_MORE = "alter system reset primary_conninfo;\nselect pg_reload_conf();\n"
FOLLOWS = f"select count(*) from pg_stat_wal_receiver where {STREAMS} and sender_host = '{{address}}';\n"  # noqa: S608 - constants


def check_endpoints(topology: Topology, source: Instance, target: Instance) -> None:
    """Raise ``InputError`` unless an exchange of the VIPs leads the source's clients to the target. Pure."""
    otherwise = "cut over without --take-vip, and give the clients the new address"
    if source.port != target.port:
        what = f"listens on port {source.port}, and {target.name} on {target.port}"
        raise InputError(what, where=source.name, hint=otherwise)
    if source.proxy:
        raise InputError("has a proxy, whose clients would not follow a VIP", where=source.name, hint=otherwise)
    for instance in (source, target):
        if not instance.has_vip:
            raise InputError("has no primary_vip to swap", where=instance.name, hint=otherwise)
        if not listens_everywhere(instance):
            hint = 'apply listen_addresses = ["*"] first, or cut over without --take-vip'
            raise InputError("does not listen on the VIPs of the other instance", where=instance.name, hint=hint)
    here, there = find_client_subnet(topology, source.home), find_client_subnet(topology, target.home)
    if here != there:
        what = f"a VIP can't move between the subnets {here} and {there}"
        raise InputError(what, where=source.name, hint=otherwise)


async def vip_pairs(deployment: Deployment, move: Move) -> dict[str, str]:
    """Return source VIP → target VIP by name, for an exchange; raise ``InputError`` if it would misdirect clients."""
    source, target = (
        deployment.topology.cluster_with_instance(name).instance(name) for name in (move.source, move.target)
    )
    check_endpoints(deployment.topology, source, target)
    for instance in (source, target):
        side = await side_of(deployment, instance.name)
        databases = await databases_of(side)
        if others := sorted(databases.keys() - {*list_own_databases(side), *move.databases}):
            what = f"serves {others[0]!r} behind the same VIP, and that database is not being moved"
            raise InputError(
                what, where=instance.name, hint="move the whole instance, or cut over without --take-vip"
            )
    return {vip.name: other.name for vip, other in zip(source.server_vips, target.server_vips, strict=False)}


def vip_changes(topology: Topology, move: Move) -> dict[IPv4Address, Vip]:
    """Return address → the VIP that replaces it, to give the subscriber the clients' VIPs; empty if it has them."""
    vips = {vip.name: vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips}
    at_source = {vip.name for vip in topology.cluster_with_instance(move.source).instance(move.source).vips}
    wanted = move.vips.values() if move.following == move.target else move.vips.keys()
    changes = dict[IPv4Address, Vip]()
    for (vip, other), name in zip(move.vips.items(), wanted, strict=True):
        if name not in at_source:
            changes |= {vips[vip].address: vips[other], vips[other].address: vips[vip]}
    return changes


def with_changes(topology: Topology, found: Mapping[IPv4Address, Vip]) -> Topology:
    """Return the topology with each VIP replaced by the one that ``found`` has for its address, if any. Pure."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            if not instance.has_vip:
                continue
            primary, *standbys = (found.get(vip.address, vip) for vip in instance.server_vips)
            topology = with_instance(topology, replace(instance, primary_vip=primary, standby_vips=tuple(standbys)))
    return topology


@dataclass(frozen=True, slots=True)
class VipExchange:
    """The VIPs of both instances, as they were when the hand-over began, and as they are to be.

    An ``Endpoint``: the addresses that clients know.
    """

    move: Move
    topology: Topology

    @property
    def found(self) -> dict[IPv4Address, Vip]:
        """Address → the VIP that replaces it at the cutover; empty if the exchange is done."""
        return vip_changes(self.topology, self.move)

    @property
    def clusters(self) -> tuple[Cluster, ...]:
        """The clusters of the move's two instances, without a duplicate."""
        both = (self.topology.cluster_with_instance(name) for name in (self.move.serving, self.move.following))
        return tuple({cluster.name: cluster for cluster in both}.values())

    @property
    def port(self) -> int:
        """The PostgreSQL port, which is the same for both instances."""
        return self._instance(self.move.following).port

    def _instance(self, name: str) -> Instance:
        return self.topology.cluster_with_instance(name).instance(name)

    async def prepare(self, deployment: Deployment, old: Side, new: Side) -> None:
        """Before two instances swap VIPs, point their standbys at the primaries' node addresses instead."""
        with_vips(deployment.folder.read_topology(), self.found)  # fails early if the file can't be rewritten
        await together(*(self._lean(side, node) for side in (old, new) for node in side.others))

    async def _lean(self, side: Side, node: Node) -> None:
        """Point a standby at its primary's node address instead of the VIP, and wait until it streams from there."""
        address = str(self.topology.machine(side.machine.name).address)
        await psql(node, side.port, LEAN.format(address=address))

        async def streams() -> bool:
            return (await psql(node, side.port, FOLLOWS.format(address=address))).stdout == "1\n"

        await wait_until(streams, deadline_s=STREAM_S, interval_s=0.1, what=f"the replication to {node.name}")

    async def take_back(self, deployment: Deployment) -> None:
        """Undo ``prepare``: reset primary_conninfo on both instances' nodes, so standbys use the VIPs again."""
        instances = [self._instance(name) for name in (self.move.serving, self.move.following)]
        nodes = [(deployment.machine(name), instance.port) for instance in instances for name in instance.nodes]
        await together(*(psql(node, port, LEAN_NO_MORE) for node, port in nodes))

    async def home(self, deployment: Deployment) -> str:
        """Return the node with the subscriber's primary."""
        return (await side_of(deployment, self.move.following)).machine.name

    async def swap(self, deployment: Deployment, home: str) -> None:
        """Exchange two instances' VIPs: start each on its counterpart's node, then stop it on its old node.

        For a moment both nodes have it. That is safe, because neither admits clients, and those who still ask the old
        node are refused at once. ``home`` is unused; an upgrade's ``swap`` needs it.
        """
        states = [await stack_of(cluster).observe(deployment, cluster) for cluster in self.clusters]
        holders = {vip.name: vip.nodes for state in states for vip in state.vips}
        named = {
            vip.address: vip.name
            for cluster in self.clusters
            for instance in cluster.instances
            for vip in instance.vips
        }
        moves = [
            (str(vip.address), deployment.machine(old), deployment.machine(new))
            for address, vip in self.found.items()
            for old in holders[vip.name]
            for new in holders[named[address]]
        ]
        await together(*(_set_vip(deployment, new, "start", address) for address, _, new in moves))
        await together(*(_set_vip(deployment, old, "stop", address) for address, old, _ in moves))

    async def adopt(self, deployment: Deployment, home: str, progress: Progress) -> Deployment:
        """Write the exchanged VIPs into the stack, the nodes' files and the topology; return the new deployment."""
        exchanged = with_changes(self.topology, self.found)
        adopted = deployment.at(exchanged)
        for cluster in self.clusters:
            with progress.step("adopt", cluster.name) as note:
                await set_maintenance(deployment, cluster, "on", note)
                await put_files(deployment, cluster, exchanged)
                await reconfigurer_of(cluster).adopt_vips(deployment, cluster, exchanged.cluster(cluster.name))
        await self.take_back(deployment)
        for cluster in self.clusters:
            with progress.step("healthy", cluster.name) as note:
                after = exchanged.cluster(cluster.name)
                await set_maintenance(adopted, after, "off", note)
        text = deployment.folder.read_topology()
        keep_topology(deployment.folder, with_vips(text, self.found), deployment.snapshots())
        return adopted


async def _set_vip(deployment: Deployment, node: Node, action: Literal["start", "stop"], address: str) -> None:
    """Start or stop a VIP ``address`` on a node by the stack's own means, with the client subnet's prefix length."""
    stack = reconfigurer_of(deployment.topology.cluster_of(node.name))
    await stack.set_vip(node, action, address, find_client_subnet(deployment.topology, node.name).prefixlen)
