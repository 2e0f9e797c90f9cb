"""Finds the nodes, instances, copies, votes and fencing devices that a running cluster gains or loses. Pure.

``earlier`` are the last applied topology and those of unfinished changes. Whatever any of them lacks is added, and
whatever any of them has in excess is removed. So a change can be finished, or undone, from any point.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import Part, configuration_of
from tuchanka.topology.failover import Fencing
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.network import Proxy
from tuchanka.topology.types import NO_VIP, Cluster, Instance, Topology

Copy = tuple[Instance, str]
"""An instance, and a node of it."""


@dataclass(frozen=True, slots=True)
class Reshape:
    """The nodes, instances and copies that are added to a cluster or removed from it.

    ``new_copies`` are of instances that stay. ``witness`` and ``devices``: 1 where they come or change, -1 where
    they go.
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
        return self != Reshape()

    @property
    def grows(self) -> bool:
        """Whether something is added that needs its files first."""
        return bool(self.coming or self.new_instances or self.new_copies or self.devices > 0)

    @property
    def shrinks(self) -> bool:
        """Whether something is removed that needs its files until the end."""
        return bool(self.going or self.old_copies or self.devices < 0)

    @property
    def regroups(self) -> bool:
        """Whether the votes change."""
        return bool(self.coming or self.going or self.witness)

    @property
    def order(self) -> tuple[Part, ...]:
        """The order of the parts. Fencing waits longer with a witness, and must do so while the witness votes."""
        if self.shrinks:
            return ("quorum", "shared", "nodes") if self.witness < 0 else ("shared", "nodes", "quorum")
        return ("nodes", "quorum", "shared") if self.witness < 0 else ("nodes", "shared", "quorum")


def list_cluster_versions(cluster: str, topologies: Sequence[Topology]) -> list[Cluster]:
    """Return the cluster of this name in each topology that has it."""
    return [one for topology in topologies for one in topology.clusters if one.name == cluster]


def _copies(cluster: Cluster) -> dict[tuple[str, str], Copy]:
    return {(instance.name, node): (instance, node) for instance in cluster.instances for node in instance.nodes}


def find_member_changes(now: Cluster, earlier: Sequence[Topology]) -> Reshape:
    """Return what must be added to the cluster and removed from it."""
    before = list_cluster_versions(now.name, earlier)
    nodes, instances = [node.name for node in now.nodes], [instance.name for instance in now.instances]
    had_nodes = [[node.name for node in was.nodes] for was in before]
    had_instances = [{instance.name: instance for instance in was.instances} for was in before]
    had_copies = [_copies(was) for was in before]
    new = tuple(instance for instance in now.instances if any(instance.name not in had for had in had_instances))
    comes = any(device not in was.fencing.devices for was in before for device in now.fencing.devices)
    return Reshape(
        tuple(name for name in nodes if any(name not in had for had in had_nodes)),
        tuple({name: None for had in had_nodes for name in had if name not in nodes}),
        new,
        tuple({name: one for had in had_instances for name, one in had.items() if name not in instances}.values()),
        tuple(
            copy for key, copy in _copies(now).items() if copy[0] not in new and any(key not in h for h in had_copies)
        ),
        tuple({key: copy for had in had_copies for key, copy in had.items() if key not in _copies(now)}.values()),
        next((now.witness - was.witness for was in before if was.witness != now.witness), 0),
        1
        if comes
        else -any(replace(was.fencing, commit_fence=now.fencing.commit_fence) != now.fencing for was in before),
    )


def refuse_unsafe_members(now: Topology, cluster: Cluster, earlier: Sequence[Topology], *, prune: bool) -> None:
    """Refuse a change of members that would interrupt the service, or remove something without ``prune``."""
    for what, hint in _list_refusals(now, cluster, earlier, prune=prune):
        raise DeploymentError(what, where=cluster.name, hint=hint)


def _list_refusals(
    now: Topology, cluster: Cluster, earlier: Sequence[Topology], *, prune: bool
) -> Iterator[tuple[str, str]]:
    reshape, before = find_member_changes(cluster, earlier), list_cluster_versions(cluster.name, earlier)
    if not reshape:
        return
    if reshape.grows and reshape.shrinks:
        yield (
            "the change both adds and removes members",
            "replace one node per apply, and add or remove other members with a separate apply",
        )
    if any((was.profile, was.overrides, was.helpers) != (now.profile, now.overrides, now.helpers) for was in earlier):
        yield (
            "timeouts or helpers would change together with the cluster's members",
            "change the timeouts or helpers with a separate apply",
        )
    yield from filter(None, (configuration_of(cluster).members.refusal(was, cluster) for was in before))
    for instance in reshape.new_instances:
        if any(instance.name == kept.name for kept in before[0].instances):
            yield (
                f"the removal of {instance.name} has already begun",
                "finish that apply first; the data directory is kept",
            )
    for instance in narrow_to_stable_part(now, earlier).cluster(cluster.name).instances:
        wanted = (one.instance(instance.name).synchronous for one in (cluster, *before))
        if not instance.nodes:
            yield (
                f"no existing copy of {instance.name} would remain",
                "add the new node with one apply, then remove the old node with a second",
            )
        if max((one.count for one in wanted if one), default=0) >= len(instance.nodes):
            what = f"commits of {instance.name} would wait for a standby that is being added or removed"
            yield what, "change 'synchronous' with a separate apply"
    gone = [*reshape.going, *(instance.name for instance in reshape.old_instances)]
    gone = gone or [f"{instance.name} on {node}" for instance, node in reshape.old_copies]
    if gone and not prune:
        yield (
            f"{' and '.join(gone)} would be removed",
            "pass --prune to confirm the removal; the data directories are kept",
        )


def narrow_to_stable_part(topology: Topology, others: Sequence[Topology], but: Collection[str] = ()) -> Topology:
    """Return the topology without what is added or removed, except for the nodes in ``but``."""
    clusters = (
        _narrow_cluster(cluster, list_cluster_versions(cluster.name, others), but) for cluster in topology.clusters
    )
    return replace(topology, clusters=tuple(clusters))


def _narrow_proxy(now: Proxy | None, before: Sequence[Proxy | None], cluster: Cluster) -> Proxy | None:
    """Return the proxies that serve throughout, on the same port and with the same programs."""
    versions = [proxy for proxy in (now, *before) if proxy]
    if not now or not all(before):
        return None
    kept = replace(
        now, machines=tuple(name for name in now.machines if all(name in was.machines for was in versions))
    )
    nodes = {node.name for node in cluster.nodes}
    ways = {(proxy.pooling, proxy.port or nodes.isdisjoint(proxy.machines)) for proxy in (kept, *versions)}
    return kept if kept.machines and len(ways) == 1 else None


def _narrow_cluster(cluster: Cluster, others: Sequence[Cluster], but: Collection[str]) -> Cluster:
    def narrow(instance: Instance) -> Instance:
        before = [other.instance(instance.name) for other in others]
        return replace(
            instance,
            nodes=tuple(node for node in instance.nodes if node in but or all(node in was.nodes for was in before)),
            primary_vip=instance.primary_vip if all(was.has_vip for was in before) else NO_VIP,
            proxy=_narrow_proxy(instance.proxy, [was.proxy for was in before], cluster),
            standby_vips=tuple(
                vip for vip in instance.standby_vips if all(vip in was.standby_vips for was in before)
            ),
            synchronous=instance.synchronous
            if all(was.synchronous == instance.synchronous for was in before)
            else None,
        )

    nodes = {node.name for node in cluster.nodes}.intersection(*([n.name for n in one.nodes] for one in others))
    kept = {one.name for one in cluster.instances}.intersection(*([i.name for i in one.instances] for one in others))
    devices = tuple(one for one in cluster.fencing.devices if all(one in other.fencing.devices for other in others))
    if not all(map(has_two_networks, others)):
        cluster = replace(cluster, nodes=tuple(replace(node, client_address=None) for node in cluster.nodes))
    return replace(
        cluster,
        nodes=tuple(node for node in cluster.nodes if node.name in {*but, *nodes}),
        instances=tuple(narrow(instance) for instance in cluster.instances if instance.name in kept),
        witness=all(other.witness for other in (cluster, *others)),
        fencing=Fencing(cluster.fencing.levels, devices),
    )
