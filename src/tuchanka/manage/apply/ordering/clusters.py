"""The order of the steps inside one cluster. Pure.

A cluster's change has three parts: the files and servers of its ``nodes``, the files that all nodes reload together
(``quorum``), and the ``shared`` CIB or DCS. The safe order of the parts depends on what changes.

A standby can't replay the WAL of a primary that has a higher value of a parameter in ``AT_LEAST``. These are raised
on the standbys first, and lowered on the primary first. Lowering restarts the primary in place, since a promoted
standby would still have the old value. If one is raised and another lowered, the standbys restart twice: before the
primary with both higher values, and after it. A node gets its files only in its turn, so no crash starts it with a
new value too early.

Source: PostgreSQL, "Hot Standby", Administrator's Overview.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import PARTS, Part, configuration_of
from tuchanka.manage.apply.ordering.addresses import Parts, add_removals, order_new_addresses
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.ordering.files import Files, plan_write
from tuchanka.manage.apply.ordering.refusals import refuse_unknown_timeouts
from tuchanka.manage.apply.planning.addresses import list_address_changes
from tuchanka.manage.apply.planning.membership import Reshape, find_member_changes, list_cluster_versions
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.manage.apply.planning.server import AT_LEAST, SYSTEM
from tuchanka.manage.apply.steps import members
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import (
    ChangeSharedConfiguration,
    ReloadStack,
    RestartStack,
    RunServiceSql,
    find_new_sql,
)
from tuchanka.manage.apply.steps.machines import RetireMachine
from tuchanka.manage.apply.steps.servers import (
    ConfigureServer,
    RaiseLimits,
    RestartPrimary,
    RestartServer,
    RestartStandby,
    SwitchOver,
)
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import list_rewired
from tuchanka.topology.types import Cluster, Topology


def plan_existing_clusters(change: TopologyChange, files: Files) -> Iterator[Step]:
    """Yield the steps of each cluster that is not new, one cluster after the other.

    A cluster's steps form three parts: each node's ``files`` and servers (``nodes``), the files that all nodes reload
    together (``quorum``), and the CIB or DCS (``shared``). A pair is a two-node synchronous instance.
    """
    for cluster in change.desired.clusters:
        if cluster.name in change.plan.new:
            continue
        # A longer wait for slower watchdogs alone is safe beside any timeouts.
        if change.changed_keys or not _gets_slower_watchdogs(change, cluster):
            refuse_unknown_timeouts(change, cluster)
        parts: dict[Part, list[Step]] = {
            "nodes": [*_plan_nodes(change, cluster, files)],
            "quorum": [*_plan_stack_reload(cluster, files)],
            "shared": [] if _needs_longer_lease(change, cluster) else [*_plan_stack_keys(change, cluster)],
        }
        is_running = cluster in change.running_clusters
        addresses = tuple(list_address_changes(cluster, change.desired, change.earlier) if is_running else ())
        if any(address.new for address in addresses):
            yield from order_new_addresses(change, cluster, addresses, parts, files)
        elif is_running and (reshape := find_member_changes(cluster, change.earlier)):
            # A pair's keys leave the CIB before the nodes lose the pair's files, and return after these files.
            of_pairs = [*_plan_stack_keys(change, cluster, of_pairs=True)]
            parts["shared"] = [*_plan_stack_keys(change, cluster, of_pairs=False)] if of_pairs else parts["shared"]
            yield from () if cluster.fencing.commit_fence else of_pairs
            yield from _order_member_changes(cluster, reshape, add_removals(change, cluster, addresses, parts))
            yield from of_pairs if cluster.fencing.commit_fence else ()
        else:
            for part in order_parts(change, cluster):
                yield from add_removals(change, cluster, addresses, parts)[part]


def order_parts(change: TopologyChange, cluster: Cluster) -> Sequence[Part]:
    """Return the safe order of the three parts of a cluster's change, or raise if there is none.

    ``nodes`` are each node's files and servers, ``quorum`` the files that all nodes reload together, such as
    corosync.conf, and ``shared`` the CIB or DCS.
    """
    order = PARTS
    if cluster in change.running_clusters:
        order = configuration_of(cluster).order_parts(
            cluster.name, change.applied, change.earlier[1:], change.desired
        )
    if instances := _list_vip_changes(change, cluster):  # the standbys follow a VIP only while it exists
        order = ("shared", "nodes", "quorum") if instances[0].has_vip else PARTS
    if cluster.nodes[0].name in list_rewired(change.desired, change.earlier):
        # The nodes restart with the links that all have loaded.
        return sorted(order, key=lambda part: part != "quorum")
    return order


def _order_member_changes(cluster: Cluster, reshape: Reshape, parts: Parts) -> Iterator[Step]:
    """Yield a cluster's steps in a safe order, with those that add or remove the members in ``reshape``.

    ``parts`` has the other steps: for each node (``nodes``), the joint reload (``quorum``), and the CIB or DCS
    (``shared``). A restart among them is refused.
    """
    if any(isinstance(step, RestartServer | RestartStack) for step in parts["nodes"]):
        what = "a setting requires a restart, and the cluster's members change too"
        hint = "change the setting with a separate apply"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="no-safe-order")
    removed_copies = [(instance, node) for instance, node in reshape.old_copies if node not in reshape.going]
    yield from (members.LeaveCluster(node, cluster.name) for node in reshape.going)
    for instance, node in removed_copies:
        if instance not in reshape.old_instances:
            yield members.MovePrimaryAway(node, instance.name)
    for part in reshape.order:
        if part == "nodes":
            yield from (members.SetDataAside(node, instance.name) for instance, node in removed_copies)
            yield from parts[part]
            yield from (members.CreateInstance(cluster.name, instance.name) for instance in reshape.new_instances)
            yield from (members.CopyInstance(node, instance.name) for instance, node in reshape.new_copies)
        elif part == "quorum" and reshape.regroups:
            paths = tuple(path for step in parts[part] for path in step.written_paths)
            yield members.ChangeVoters(cluster.name, paths)
        else:
            yield from parts[part]
    yield from map(RetireMachine, reshape.going)


def _plan_nodes(change: TopologyChange, cluster: Cluster, files: Files) -> Iterator[Step]:
    """Yield the steps for the nodes' files and servers; the stack restarts last, since that moves primaries."""
    node_files = {node.name: files.get(node.name, {}) for node in cluster.nodes}
    for node, impacts in node_files.items():
        yield from plan_write(node, impacts)
    for instance in change.stable.cluster(cluster.name).instances:
        yield from _plan_instance(change, cluster, instance)
    paths = dict.fromkeys(path for impacts in node_files.values() for path in impacts if impacts[path].while_away)
    if paths:
        nodes = tuple(node for node, impacts in node_files.items() if impacts.keys() & paths)
        yield RestartStack(cluster.name, tuple(paths), nodes)
    if cluster in change.running_clusters:
        yield from plan_service_sql(change, cluster.name, since=change.applied)


def _plan_instance(change: TopologyChange, cluster: Cluster, instance: Instance) -> Iterator[Step]:
    """Yield the steps that change an instance's settings: those in the DCS, then one server after the other."""
    differences = [difference for difference in change.taken if difference.instance == instance.name]
    if not differences:
        return
    if instance.name not in change.plan.primaries and _needs_restart(differences):
        hint = f"run 'tuchanka up {cluster.name}' to start it, then run apply again"
        raise DeploymentError("has no primary", where=instance.name, hint=hint, code="no-primary")
    # Reloads are safe in any order, and the primary may be on a node that is being removed.
    primary = change.plan.primaries.get(instance.name, instance.nodes[0])
    standbys = [node for node in instance.nodes if node != primary]
    is_primary_first = _must_primary_go_first(differences, primary, standbys)
    raised = {node: _list_early_limits(differences, primary, node) for node in standbys if is_primary_first}
    yield from _plan_shared_keys(cluster, differences)
    yield from (RaiseLimits(node, instance.name, limits) for node, limits in raised.items() if limits)
    for node in [primary, *standbys] if is_primary_first else [*standbys, primary]:
        on_node = [
            difference for difference in differences if difference.where == node and difference.kind != "shared"
        ]
        if on_node:
            paths = tuple(difference.subject for difference in on_node if difference.kind == "file")
            resets = [(file, difference.subject) for difference in on_node for file in difference.overrides]
            resets += ((f"{instance.paths.data}/{SYSTEM}", limit) for limit in raised.get(node, ()))
            yield ConfigureServer(node, instance.name, paths, tuple(dict.fromkeys(resets)))
        if not _needs_restart(on_node):
            continue
        if node != primary:
            yield RestartStandby(node, instance.name)
        elif is_primary_first or not standbys or instance.failback == "automatic":
            yield RestartPrimary(node, instance.name)
        else:
            yield SwitchOver(node, instance.name)


def _needs_restart(differences: Iterable[Difference]) -> bool:
    return any(difference.consequence == "restart" for difference in differences)


def _must_primary_go_first(differences: Sequence[Difference], primary: str, standbys: Iterable[str]) -> bool:
    """Say whether the primary must be changed before the standbys, since it has a higher limit than they will get.

    After an interrupted change, that value may be only in its files, with which it would start after a crash.
    """
    if _needs_restart(difference for difference in differences if difference.where == primary):
        return bool(_list_changed_limits(differences, primary, direction=-1))
    return any(_list_changed_limits(differences, node, direction=-1) for node in standbys)


def _list_early_limits(differences: Sequence[Difference], primary: str, standby: str) -> tuple[str, ...]:
    """Return the limits that a standby must raise before its primary restarts.

    A limit that rises only on the primary counts, too, unless the standby has it in postgresql.auto.conf: after an
    interrupted change, the standby may run with the higher value, but have the lower value in its file.
    """
    kept = {setting.subject for setting in differences if (setting.where, setting.origin) == (standby, "first aid")}
    of_primary = {*_list_changed_limits(differences, primary, direction=1)} - kept
    return tuple(sorted({*of_primary, *_list_changed_limits(differences, standby, direction=1)}))


def _list_changed_limits(differences: Iterable[Difference], node: str, *, direction: int) -> tuple[str, ...]:
    """Return the limits, such as max_connections, that go up (``direction`` 1) or down (-1) on a node's server."""
    changing = (difference for difference in differences if difference.direction == direction)
    return tuple(limit.subject for limit in changing if limit.where == node and limit.subject in AT_LEAST)


def plan_service_sql(change: TopologyChange, cluster: str, *, since: Topology) -> Iterator[Step]:
    """Yield a step for each existing instance whose optional services, such as proxies, need new SQL.

    The SQL is new if the earlier topology ``since`` did not need it.
    """
    for instance in change.stable.cluster(cluster).instances:
        if find_new_sql(change.desired, since, instance.name, defaultdict(str)):
            yield RunServiceSql(cluster, instance.name)


def _plan_stack_reload(cluster: Cluster, files: Files) -> Iterator[Step]:
    """Yield the step for the files that all nodes of the cluster reload together, if there are any."""
    paths = (path for node in cluster.nodes for path, impact in files.get(node.name, {}).items() if impact.together)
    if distinct_paths := tuple(dict.fromkeys(paths)):
        yield ReloadStack(cluster.name, distinct_paths)


def _plan_stack_keys(change: TopologyChange, cluster: Cluster, *, of_pairs: bool | None = None) -> Iterator[Step]:
    """Yield the step that changes the keys of the CIB or DCS, other than PostgreSQL settings, if any differ.

    ``of_pairs`` selects only the keys that need the files of a two-node synchronous pair (true), or only the others
    (false); ``None`` selects all.
    """
    find_impact = configuration_of(cluster).find_key_impact
    keys = (difference for difference in change.taken if not difference.instance)
    return _plan_shared_keys(
        cluster, (key for key in keys if of_pairs in {None, find_impact(cluster, key.subject).of_pairs})
    )


def _plan_shared_keys(cluster: Cluster, differences: Iterable[Difference]) -> Iterator[Step]:
    """Yield the step for those of the differences that are in the cluster's CIB or DCS, if there are any."""
    if keys := tuple(key.subject for key in differences if (key.kind, key.where) == ("shared", cluster.name)):
        yield ChangeSharedConfiguration(cluster.name, keys)


def plan_longer_leases(change: TopologyChange) -> Iterator[Step]:
    """Yield the DCS changes of each cluster whose leader lease must grow before any node gets its new files."""
    for cluster in reversed(change.desired.clusters):
        if cluster.name not in change.plan.new and _needs_longer_lease(change, cluster):
            yield from _plan_stack_keys(change, cluster)


def _needs_longer_lease(change: TopologyChange, cluster: Cluster) -> bool:
    """Say whether Patroni's leader lease must grow before the nodes get their settings for slower watchdogs."""
    return cluster.traits.sets_watchdog and _gets_slower_watchdogs(change, cluster)


def _gets_slower_watchdogs(change: TopologyChange, cluster: Cluster) -> bool:
    """Say whether the change allows the cluster's watchdogs more time for a reset than an earlier topology did."""
    return any(old.reset_factor < cluster.reset_factor for old in list_cluster_versions(cluster.name, change.earlier))


def _list_vip_changes(change: TopologyChange, cluster: Cluster) -> list[Instance]:
    """Return the instances whose primary gains or loses its VIP."""
    versions = list_cluster_versions(cluster.name, change.earlier)
    had_vip = {(instance.name, instance.has_vip) for version in versions for instance in version.instances}
    return [instance for instance in cluster.instances if (instance.name, not instance.has_vip) in had_vip]
