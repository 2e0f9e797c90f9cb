"""Finds the nodes, instances, copies, votes and fencing devices that a running cluster gains or loses. Pure.

``earlier`` are the last applied topology and those of unfinished changes. Whatever any of them lacks is added, and
whatever any of them has in excess is removed. So a change can be finished, or undone, from any point.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import Part, configuration_of
from tuchanka.topology.failover import Fencing
from tuchanka.topology.instance import NO_VIP, Instance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.network import Proxy
from tuchanka.topology.types import Cluster, Topology

Copy = tuple[Instance, str]
"""An instance, and a node of it."""


@dataclass(frozen=True, slots=True)
class Reshape:
    """The nodes, instances and copies that are added to a cluster or removed from it.

    ``coming`` and ``going`` are nodes, and ``new_copies`` belong to instances that stay. ``witness`` and ``devices``
    are 1 if those are added or changed, and -1 if they are removed.
    """

    coming: tuple[str, ...] = ()
    going: tuple[str, ...] = ()
    new_instances: tuple[Instance, ...] = ()
    old_instances: tuple[Instance, ...] = ()
    new_copies: tuple[Copy, ...] = ()
    old_copies: tuple[Copy, ...] = ()
    witness: int = 0
    devices: int = 0

    def __bool__(self) -> bool:
        """Say whether the cluster gains or loses any member."""
        return self != Reshape()

    @property
    def grows(self) -> bool:
        """Whether nodes, instances, copies or fencing devices are added, which need their files first."""
        return bool(self.coming or self.new_instances or self.new_copies or self.devices > 0)

    @property
    def shrinks(self) -> bool:
        """Whether the cluster loses nodes, copies or fencing devices; these need their files until the end."""
        return bool(self.going or self.old_copies or self.devices < 0)

    @property
    def regroups(self) -> bool:
        """Whether the set of voters changes: a node or the witness is added or removed."""
        return bool(self.coming or self.going or self.witness)

    @property
    def order(self) -> tuple[Part, ...]:
        """The safe order of changing the ``nodes``' files, the ``quorum`` membership and the ``shared`` CIB or DCS.

        Fencing must wait longer for as long as a witness votes.
        """
        if self.shrinks:
            return ("quorum", "shared", "nodes") if self.witness < 0 else ("shared", "nodes", "quorum")
        return ("nodes", "quorum", "shared") if self.witness < 0 else ("nodes", "shared", "quorum")


def list_cluster_versions(cluster: str, topologies: Sequence[Topology]) -> list[Cluster]:
    """Return the cluster of this name in each topology that has it."""
    return [version for topology in topologies for version in topology.clusters if version.name == cluster]


def map_instances(topology: Topology, but: Collection[str] = ()) -> dict[str, Instance]:
    """Return name → instance for all clusters except those in ``but``."""
    clusters = (cluster for cluster in topology.clusters if cluster.name not in but)
    return {instance.name: instance for cluster in clusters for instance in cluster.instances}


def changes_timeouts(old: Topology, new: Topology) -> bool:
    """Say whether two topologies differ in their timeouts, or in tuchanka's optional additions to Pacemaker."""
    return (old.profile, old.overrides, old.helpers) != (new.profile, new.overrides, new.helpers)


def _map_copies(cluster: Cluster) -> dict[tuple[str, str], Copy]:
    return {(instance.name, node): (instance, node) for instance in cluster.instances for node in instance.nodes}


def find_member_changes(desired: Cluster, earlier: Sequence[Topology]) -> Reshape:
    """Return what must be added to the cluster and removed from it."""
    versions = list_cluster_versions(desired.name, earlier)
    nodes, copies = [node.name for node in desired.nodes], _map_copies(desired)
    instances = {instance.name: instance for instance in desired.instances}
    old_nodes = [[node.name for node in version.nodes] for version in versions]
    old_instances = [{instance.name: instance for instance in version.instances} for version in versions]
    old_copies = [_map_copies(version) for version in versions]
    new_instances = _list_added(instances, old_instances)
    fencing = desired.fencing
    if any(device not in old.fencing.devices for old in versions for device in fencing.devices):
        devices = 1
    else:
        devices = -any(replace(old.fencing, commit_fence=fencing.commit_fence) != fencing for old in versions)
    return Reshape(
        coming=tuple(name for name in nodes if any(name not in names for names in old_nodes)),
        going=tuple(dict.fromkeys(name for names in old_nodes for name in names if name not in nodes)),
        new_instances=new_instances,
        old_instances=_list_removed(instances, old_instances),
        new_copies=tuple(copy for copy in _list_added(copies, old_copies) if copy[0] not in new_instances),
        old_copies=_list_removed(copies, old_copies),
        witness=next((desired.witness - old.witness for old in versions if old.witness != desired.witness), 0),
        devices=devices,
    )


def _list_added[K, V](desired: Mapping[K, V], earlier: Sequence[Mapping[K, V]]) -> tuple[V, ...]:
    """Return the desired values whose keys any earlier mapping lacks."""
    return tuple(value for key, value in desired.items() if any(key not in mapping for mapping in earlier))


def _list_removed[K, V](desired: Mapping[K, V], earlier: Sequence[Mapping[K, V]]) -> tuple[V, ...]:
    """Return a value for each key that any earlier mapping has, and the desired mapping lacks."""
    return tuple({key: value for mapping in earlier for key, value in mapping.items() if key not in desired}.values())


def refuse_unsafe_members(desired: Topology, cluster: Cluster, earlier: Sequence[Topology], *, prune: bool) -> None:
    """Refuse a change of members that would interrupt the service, or remove something without ``prune``."""
    for what, hint in _list_refusals(desired, cluster, earlier, prune=prune):
        raise DeploymentError(what, where=cluster.name, hint=hint)


def _list_refusals(
    desired: Topology, cluster: Cluster, earlier: Sequence[Topology], *, prune: bool
) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with the change of a cluster's members, and what to do instead."""
    reshape, before = find_member_changes(cluster, earlier), list_cluster_versions(cluster.name, earlier)
    if not reshape:
        return
    if reshape.grows and reshape.shrinks:
        hint = "replace one node per apply, and add or remove other members with a separate apply"
        yield "the change both adds and removes members", hint
    if any(changes_timeouts(old, desired) for old in earlier):
        hint = "change the timeouts or helpers with a separate apply"
        yield "timeouts or helpers would change together with the cluster's members", hint
    yield from filter(None, (configuration_of(cluster).members.refusal(old, cluster) for old in before))
    for instance in reshape.new_instances:
        if any(instance.name == applied.name for applied in before[0].instances):
            hint = "finish that apply first; the data directory is kept"
            yield f"the removal of {instance.name} has already begun", hint
    for instance in narrow_to_stable_part(desired, earlier).cluster(cluster.name).instances:
        modes = (version.instance(instance.name).synchronous for version in (cluster, *before))
        if not instance.nodes:
            hint = "add the new node with one apply, then remove the old node with a second"
            yield f"no existing copy of {instance.name} would remain", hint
        if max((mode.count for mode in modes if mode), default=0) >= len(instance.nodes):
            what = f"commits of {instance.name} would wait for a standby that is being added or removed"
            yield what, "change 'synchronous' with a separate apply"
        becomes_pair = cluster.instance(instance.name).is_pair and not before[0].instance(instance.name).is_pair
        if becomes_pair and reshape.regroups and cluster.traits.fences:
            hint = "change the voters with synchronous = false, then remove that key with a second apply"
            yield f"{instance.name} would become a synchronous pair while the cluster's voters change", hint
    gone = [*reshape.going, *(instance.name for instance in reshape.old_instances)]
    gone = gone or [f"{instance.name} on {node}" for instance, node in reshape.old_copies]
    if gone and not prune:
        hint = "pass --prune to confirm the removal; the data directories are kept"
        yield f"{' and '.join(gone)} would be removed", hint


def narrow_to_stable_part(topology: Topology, others: Sequence[Topology], but: Collection[str] = ()) -> Topology:
    """Return the topology with only the members and VIPs that the ``others`` have too, and the nodes in ``but``."""
    clusters = (
        _narrow_cluster(cluster, list_cluster_versions(cluster.name, others), but) for cluster in topology.clusters
    )
    return replace(topology, clusters=tuple(clusters))


def _narrow_proxy(desired: Proxy | None, earlier: Sequence[Proxy | None], cluster: Cluster) -> Proxy | None:
    """Return the proxies that serve throughout the change, on the same port and with the same pooling."""
    versions = [proxy for proxy in (desired, *earlier) if proxy]
    if not desired or not all(earlier):
        return None
    machines = tuple(name for name in desired.machines if all(name in version.machines for version in versions))
    vip = desired.vip if all(version.vip == desired.vip for version in versions) else None
    stable = replace(desired, machines=machines, vip=vip)
    nodes = {node.name for node in cluster.nodes}
    modes = {(proxy.pooling, proxy.port or nodes.isdisjoint(proxy.machines)) for proxy in (stable, *versions)}
    return stable if stable.machines and len(modes) == 1 else None


def _narrow_cluster(cluster: Cluster, others: Sequence[Cluster], but: Collection[str]) -> Cluster:
    """Return the cluster with only the members, VIPs and proxies that its ``others`` versions all have, too.

    That part is unaffected by the change. The nodes in ``but`` are kept regardless.
    """

    def narrow(instance: Instance) -> Instance:
        versions = [other.instance(instance.name) for other in others]
        keeps_vip = all(old.primary_vip == instance.primary_vip for old in versions)
        keeps_mode = all(old.synchronous == instance.synchronous for old in versions)
        return replace(
            instance,
            nodes=tuple(node for node in instance.nodes if node in but or all(node in old.nodes for old in versions)),
            primary_vip=instance.primary_vip if keeps_vip else NO_VIP,
            proxy=_narrow_proxy(instance.proxy, [version.proxy for version in versions], cluster),
            standby_vips=tuple(
                vip for vip in instance.standby_vips if all(vip in old.standby_vips for old in versions)
            ),
            synchronous=instance.synchronous if keeps_mode else None,
        )

    node_names = {node.name for node in cluster.nodes}
    instance_names = {instance.name for instance in cluster.instances}
    devices = cluster.fencing.devices
    for other in others:
        node_names &= {node.name for node in other.nodes}
        instance_names &= {instance.name for instance in other.instances}
        devices = tuple(device for device in devices if device in other.fencing.devices)
    if not all(map(has_two_networks, others)):
        cluster = replace(cluster, nodes=tuple(replace(node, client_address=None) for node in cluster.nodes))
    return replace(
        cluster,
        nodes=tuple(node for node in cluster.nodes if node.name in {*but, *node_names}),
        instances=tuple(narrow(instance) for instance in cluster.instances if instance.name in instance_names),
        witness=all(other.witness for other in (cluster, *others)),
        fencing=Fencing(cluster.fencing.levels, devices),
    )
