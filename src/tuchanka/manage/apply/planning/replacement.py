"""Recognizes a change that replaces one node by another machine, and refuses what cannot go with it. Pure.

The new node becomes a copy first. It becomes a voter in the moment in which the old node stops being one, so the
number of voters never changes, and then a candidate.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.planning.membership import find_member_changes, list_cluster_versions
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

ACCOMPANYING_KEYS = (
    r"(sites|ssh|clusters\.{cluster}\.(nodes|fencing\.devices|instances\.[^.]+\.(home|nodes|proxy\.\w+)))\b"
)
END_FIRST = "first run 'tuchanka apply --revert --prune'; for that, reinstall a lost node with its name and address"


@dataclass(frozen=True, slots=True)
class Replacement:
    """The ``new`` node of a cluster, and those ``staying``. The ``old`` nodes include an abandoned new node.

    ``is_decided``: the applied topology has the new node.
    """

    cluster: str
    new: str
    old: tuple[str, ...]
    staying: tuple[str, ...]
    is_decided: bool


def find_replacement(desired: Topology, earlier: Sequence[Topology]) -> Replacement | None:
    """Return the change's first swap of a node for a new one, or ``None``; ``earlier[0]`` is the applied state."""
    for cluster in desired.clusters:
        reshape, before = find_member_changes(cluster, earlier), list_cluster_versions(cluster.name, earlier)
        if len(reshape.coming) == 1 and all(len(version.nodes) == len(cluster.nodes) for version in before):
            (new,) = reshape.coming
            staying = tuple(node.name for node in cluster.nodes if node.name != new)
            return Replacement(cluster.name, new, reshape.going, staying, earlier[0].is_node(new))
    return None


def refuse_unsafe_replacement(
    replacement: Replacement, desired: Topology, earlier: Sequence[Topology], *, prune: bool
) -> None:
    """Refuse a replacement that is mixed with other changes, would block commits, or lacks ``prune``."""
    for what, hint in _list_refusals(replacement, desired, earlier):
        raise DeploymentError(what, where=replacement.cluster, hint=hint, code="no-safe-order")
    if not prune:
        what = f"{replacement.new} would replace {' and '.join(replacement.old)}"
        hint = "pass --prune to confirm the removal; the data directories are kept"
        raise DeploymentError(what, where=replacement.cluster, hint=hint, code="needs-prune")


def _list_refusals(
    replacement: Replacement, desired: Topology, earlier: Sequence[Topology]
) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with a replacement, and what to do instead."""
    cluster, new = desired.cluster(replacement.cluster), replacement.new
    for other in earlier:
        hint = "replace the node first, then change that key" if other is earlier[0] else END_FIRST
        for key in (changed.key for changed in find_key_changes(other, desired)):
            if not re.match(ACCOMPANYING_KEYS.format(cluster=re.escape(cluster.name)), key):
                yield f"{key} would change while a node is replaced", hint
    for version in list_cluster_versions(cluster.name, earlier):
        for old in (node for node in version.nodes if node.name in replacement.old):
            if old.address == cluster.node(replacement.new).address:
                yield f"{new} has the address of {old.name}", f"use another address, or the name {old.name}"
        for instance in cluster.instances:
            copies = {new if node in replacement.old else node for node in version.instance(instance.name).nodes}
            if copies != {*instance.nodes}:
                hint = f"first give {replacement.new} exactly the copies of the node that it replaces"
                yield f"other copies of {instance.name} would change while a node is replaced", hint
    for instance in (instance for instance in cluster.instances if replacement.new in instance.nodes):
        if instance.nodes == (replacement.new,):
            yield f"no existing copy of {instance.name} would remain", "first give it a copy on a node that stays"


def list_pauses(cluster: Cluster, new_node: str) -> Iterator[str]:
    """Yield the interruptions that a replacement causes beside a switchover."""
    instances = [instance for instance in cluster.instances if not (instance.is_pair or cluster.traits.has_etcd)]
    if instances and cluster.witness and len(cluster.nodes) == 2:
        yield "write downtime while the remaining node restarts its stack"
    for instance in instances:
        needs_all_standbys = instance.synchronous and instance.synchronous.count == len(instance.nodes) - 1
        if needs_all_standbys and new_node in instance.nodes:
            yield f"commits of {instance.name} wait until {new_node} has joined"


def join_topologies(replacement: Replacement, desired: Topology, earlier: Sequence[Topology]) -> Topology:
    """Return the interim topology of a node's replacement, which has both the old and the new nodes.

    It is for access rules and fencing, and never decides who votes.
    """
    cluster, before = desired.cluster(replacement.cluster), list_cluster_versions(replacement.cluster, earlier)
    nodes = {node.name: node for version in (*before, cluster) for node in version.nodes}
    devices = {device.node: device for version in (*before, cluster) for device in version.fencing.devices}
    order = (*replacement.old, replacement.new, *replacement.staying)  # commands ask the last nodes first

    def join_copies(instance: Instance) -> Instance:
        copies = tuple(
            name for name in order if (replacement.new if name in replacement.old else name) in instance.nodes
        )
        home = before[0].instance(instance.name).home if instance.failback == "automatic" else copies[-1]
        return replace(instance, nodes=copies, home=home)

    joint = replace(
        cluster,
        nodes=tuple(nodes[name] for name in order),
        instances=tuple(map(join_copies, cluster.instances)),
        fencing=replace(cluster.fencing, devices=tuple(devices.values())),
    )
    hosts = {name: host for version in (*earlier, desired) for name, host in version.ssh.hosts.items()}
    return replace(
        desired,
        clusters=tuple(joint if other is cluster else other for other in desired.clusters),
        sites=tuple({site.name: site for version in (*earlier, desired) for site in version.sites}.values()),
        ssh=replace(desired.ssh, hosts=hosts),
    )
