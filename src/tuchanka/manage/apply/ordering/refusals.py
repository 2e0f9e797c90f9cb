"""The reasons for which ``apply`` refuses a plan. Each function raises ``DeploymentError`` for the first. Pure."""

from collections.abc import Collection, Iterator, Sequence
from itertools import product

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.revision import refuse_newer
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.planning import archive_removal, host_moves, proxies
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import TAKE_OVER, Difference, Plan, refuse_first
from tuchanka.manage.apply.planning.replacement import Replacement
from tuchanka.manage.apply.planning.scope import collect_standby_vips, find_refused_keys
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.planning.wanted import PROGRAMS, find_impact
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

UPDATE_FIRST = "run 'tuchanka apply --take-over' with the unchanged topology first"


def refuse_unsupported_change(change: TopologyChange, *, prune: bool) -> None:
    """Refuse machines of a newer version, keys that can't change, and removals that ``prune`` does not confirm."""
    plan, applied, desired = change.plan, change.applied, change.desired
    for machine, stamp in plan.stamps.items():
        refuse_newer(stamp, machine)
    if refused := find_refused_keys(applied, desired, plan.new):
        (key, hint), *others = refused
        what = "apply can't change this key" + (f" (nor {len(others)} more)" if others else "")
        raise DeploymentError(what, where=f"{desired.source}: {key}", hint=hint, code="key-unchangeable")
    if not prune:
        _refuse_removals(change)
        _refuse_lockouts(plan)
    archive_removal.refuse_unsafe_removal(applied, desired, prune=prune)
    host_moves.refuse_unsafe_move(plan, change.earlier, desired, prune=prune)
    proxies.refuse_new_breaches(applied, desired, plan.new)


def _refuse_removals(change: TopologyChange) -> None:
    """Refuse to remove the settings that an instance has inherited, an address of clients, or a role's access."""
    source, desired_instances = change.desired.source, map_instances(change.desired)
    old_instances = map_instances(change.applied)
    for name, instance in desired_instances.items():
        old = old_instances.get(name)
        if old and old.data_from and old.inherited and not instance.data_from:
            what = f"without data_from, {name} loses the settings and rules of its single server"
            raise DeploymentError(what, where=source, hint="review the plan, and pass --prune to confirm that")
    if endpoints := [*_list_removed_endpoints(change.applied, change.desired, change.plan.new)]:
        what = f"clients may still use {' and '.join(endpoints)}"
        raise DeploymentError(what, where=source, hint="pass --prune to confirm the removal", code="needs-prune")
    for difference in change.plan.differences:
        if difference.origin == "removed":
            what = f"the topology takes access away ({difference.subject}: {difference.lines[0]})"
            hint = "pass --prune to confirm that"
            raise DeploymentError(what, where=difference.where, hint=hint, code="needs-prune")


def _refuse_lockouts(plan: Plan) -> None:
    """Refuse rules under which a connected client could not log in again."""
    for lockout in plan.lockouts:
        others = f", and {len(plan.lockouts) - 1} more that 'tuchanka plan' lists" if plan.lockouts[1:] else ""
        raise DeploymentError(lockout.what + others, where=lockout.where, hint=lockout.hint, code="client-locked-out")


def _list_removed_endpoints(applied: Topology, desired: Topology, new_clusters: Collection[str]) -> Iterator[str]:
    """Yield the names of the VIPs, proxies and replicas that clients lose."""
    yield from sorted(
        f"{vip.name} at {vip.address}" for _, vip in collect_standby_vips(applied) - collect_standby_vips(desired)
    )
    staying = map_instances(desired, but=new_clusters)
    for name, old in map_instances(applied).items():
        if name in staying and old.has_vip and old.primary_vip != staying[name].primary_vip:
            yield f"{old.primary_vip.name} at {old.primary_vip.address}"
    yield from proxies.list_removed_endpoints(applied, desired, new_clusters)
    yield from (replica.name for replica in applied.replicas if not desired.is_replica(replica.name))


def refuse_obstacles(plan: Plan, *, take_over: bool) -> None:
    """Raise the plan's first obstacle; without ``take_over``, also refuse a possibly live deployment's machine."""
    refuse_first(*plan.obstacles)
    for owner in plan.former_owners:
        if owner.doubt and not take_over:
            what = f"belongs to another deployment, which may only be down: {owner.doubt}"
            hint = "if that deployment is lost for good, pass --take-over; otherwise use another machine"
            raise DeploymentError(what, where=owner.machine, hint=hint, code="other-deployment")


def refuse_unobserved(plan: Plan, clusters: Collection[str]) -> None:
    """Refuse to change these clusters if the plan could not compare a part of one."""
    for part in plan.unseen:
        if part.cluster in clusters:
            hint = "run 'tuchanka status' for details"
            raise DeploymentError(f"apply can't determine {part.what}", where=part.cluster, hint=hint)


def refuse_unready_machines(change: TopologyChange, replacement: Replacement) -> None:
    """Refuse to replace a node unless all machines that stay in its cluster are reachable and installed."""
    plan = change.plan
    for name in needed_by(change.desired, [change.desired.cluster(replacement.cluster)]):
        if name in plan.silent:
            what, hint = f"is unreachable: {plan.silent[name]}", "start that machine, then run apply again"
            raise DeploymentError(what, where=name, hint=hint, code="node-unavailable")
        if name in plan.bare and name != replacement.new:
            hint = "first run 'tuchanka apply' with the last applied topology"
            raise DeploymentError("has lost its installation", where=name, hint=hint, code="installation-lost")
    if not change.has_unfinished_change:
        refuse_unobserved(plan, [replacement.cluster])


def refuse_unsafe_renewal(change: TopologyChange) -> None:
    """Refuse ``--renew`` together with other changes, or while a machine could not get its new credentials."""
    plan = change.plan
    if plan.keys or plan.bare or plan.migrations or not change.running_clusters:
        what, hint = "--renew can't be combined with other changes", "run apply without --renew first"
        raise DeploymentError(what, where=change.desired.source, hint=hint, code="conflicting-options")
    for machine, why in plan.silent.items():
        what, hint = f"is unavailable, so its credentials can't be rotated: {why}", "run 'tuchanka up' to start it"
        raise DeploymentError(what, where=machine, hint=hint, code="node-unavailable")


def refuse_manual_changes(change: TopologyChange) -> None:
    """Refuse to leave a manual change in place if it conflicts with the differences that are removed."""
    for difference in change.left:
        if conflict := _find_conflict(difference, change.taken):
            who = "by hand" if difference.origin == "hand" else "by hand or by an earlier version"
            what = f"{difference.subject} was changed {who}, and {conflict}"
            raise DeploymentError(what, where=difference.where, hint=TAKE_OVER, code="changed-by-hand")
    updated = {programs.where for programs in change.taken if programs.kind == "programs" and programs.outdated}
    for difference in change.left:
        if difference.where in updated and difference.subject.startswith(PROGRAMS) and difference.outdated:
            what = f"{difference.subject} was changed by hand, and is incompatible with the programs of this version"
            hint = "use --take-over; the replaced file is kept"
            raise DeploymentError(what, where=difference.where, hint=hint, code="changed-by-hand")


def _find_conflict(manual: Difference, taken: Sequence[Difference]) -> str | None:
    """Return why a ``manual`` change can't stay while ``apply`` corrects the ``taken`` ones; ``None`` if it can."""
    changed_settings = {other.subject for other in taken if other.instance and other.instance == manual.instance}
    if manual.asked:
        return "the topology also changes it"
    if manual.dormant and changed_settings:
        return "a reload or restart would activate the change"
    if manual.subject in AT_LEAST & changed_settings:
        return "a standby's value must not be lower than the primary's"
    return None


def refuse_unknown_timeouts(change: TopologyChange, cluster: Cluster) -> None:
    """Refuse to change fencing timeouts that match no topology, since no order is known to be safe then."""

    def is_fencing_timeout(difference: Difference) -> bool:
        if difference.where == cluster.name:
            return configuration_of(cluster).find_key_impact(cluster, difference.subject).fences
        is_on_node = any(node.name == difference.where for node in cluster.nodes)
        return is_on_node and find_impact(change.desired, difference.where, difference.subject).fences

    timeouts = [*filter(is_fencing_timeout, change.plan.differences)]
    if not any(timeout.asked for timeout in timeouts):
        return
    for timeout in timeouts:
        if timeout.origin not in {"topology", "version"}:
            what = f"{timeout.subject} matches no applied topology, so the timeouts can't be changed in a safe order"
            hint = "review the plan, and undo the manual change first" if timeout.origin == "hand" else UPDATE_FIRST
            raise DeploymentError(what, where=timeout.where, hint=hint, code="no-safe-order")


def refuse_low_standbys(plan: Plan, instance: Instance) -> None:
    """Refuse a standby with a lower limit, such as max_connections, than its primary: it would never catch up."""
    primary = plan.primaries.get(instance.name)
    if primary is None:
        return
    differences = (difference for difference in plan.differences if difference.instance == instance.name)
    directions = {(difference.where, difference.subject): difference.direction for difference in differences}
    for node, name in product(instance.nodes, sorted(AT_LEAST)):
        if directions.get((node, name), 0) > directions.get((primary, name), 0):
            what = f"{instance.name} can't replay WAL, because its {name} is lower than the primary's"
            raise DeploymentError(what, where=node, hint="run 'tuchanka status' for the remedy", code="unhealthy")
