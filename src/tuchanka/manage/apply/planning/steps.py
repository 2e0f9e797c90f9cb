"""Turns a plan into the steps of ``apply``, in an order in which every step is safe, or refuses it. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import PARTS, ChangeImpact, Part, configuration_of
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.revision import refuse_newer
from tuchanka.manage.apply.planning import archive_removal, host_moves, move_order, proxies, update_order
from tuchanka.manage.apply.planning.membership import (
    Reshape,
    find_member_changes,
    list_cluster_versions,
    narrow_to_stable_part,
    refuse_unsafe_members,
)
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.parts import AT_LEAST, defer_start_files, plan_parts, plan_share, plan_write
from tuchanka.manage.apply.planning.rebuild import Rebuild, choose_rebuild, list_other_topologies, refuse_new_change
from tuchanka.manage.apply.planning.replacement import Replacement, find_replacement, refuse_unsafe_replacement
from tuchanka.manage.apply.planning.scope import ANEW, collect_standby_vips, find_refused_keys
from tuchanka.manage.apply.planning.step import Step
from tuchanka.manage.apply.planning.wanted import HOSTS, find_impact
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.renewal import Renewable
from tuchanka.services import registry
from tuchanka.services.base import Sql
from tuchanka.services.proxy.service import render_removal
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.links import list_rewired
from tuchanka.topology.types import Cluster, Instance, Topology

UPDATE_FIRST = "run 'tuchanka apply --take-over' with the unchanged topology first"
TAKE_OVER = "review the plan, add the changes that you want to keep to the topology, and pass --take-over"


@dataclass(frozen=True, slots=True)
class Work:
    """The steps of a change, the differences that they end, the differences that are left, and the clusters affected.

    Those that are ``serving`` have to be healthy first, and are measured. ``rebuilds`` says how each cluster gets
    the machines back that were lost during an unfinished change.
    """

    steps: tuple[Step, ...]
    taken: tuple[Difference, ...]
    left: tuple[Difference, ...]
    clusters: tuple[str, ...]
    serving: tuple[str, ...] = ()
    rebuilds: Mapping[str, Rebuild] = field(default_factory=dict)

    @property
    def is_partial(self) -> bool:
        """Whether the work only rebuilds machines, and leaves an unfinished change to the next plan."""
        return bool(self.rebuilds)


def decide_steps(
    plan: Plan,
    was: Topology,
    now: Topology,
    begun: Sequence[Topology] = (),
    *,
    take_over: bool = False,
    prune: bool = False,
    renew: Sequence[Renewable] = (),
) -> Work:
    """Return the steps for a plan, or refuse the plan; ``begun`` are the topologies of unfinished changes."""
    for machine, stamp in plan.stamps.items():
        refuse_newer(stamp, machine)
    earlier = (was, *begun)
    running = [cluster for cluster in now.clusters if cluster.name not in {*plan.new, *plan.idle}]
    _refuse_keys(plan, was, now, prune=prune)
    archive_removal.refuse_unsafe_removal(was, now, prune=prune)
    host_moves.refuse_unsafe_move(plan, earlier, now, prune=prune)
    proxies.refuse_new_breaches(was, now, plan.new)
    if not renew and (replacement := find_replacement(replace(now, clusters=tuple(running)), earlier)):
        refuse_unsafe_replacement(replacement, now, earlier, prune=prune)
        return _plan_succession(plan, replacement, now, earlier, take_over=take_over)
    for cluster in running:
        refuse_unsafe_members(now, cluster, earlier, prune=prune)
    _refuse_obstacles(plan, take_over=take_over)
    if renew:
        return _plan_renewal(plan, now, [cluster.name for cluster in running], renew)
    made = [Step("make", now.name, subjects=plan.bare)] if plan.bare else []
    keys = [change for other in earlier for change in find_key_changes(other, now)]
    repairs = [] if keys or plan.bare else [*_plan_repairs(plan, now)]
    if replaced := [*_plan_replacements(plan, now, running, earlier), *repairs]:
        touched = tuple(sorted({step.subjects[0] for step in replaced}))
        return Work(
            (*made, *replaced), (), plan.differences, touched, (), _choose_rebuilds(plan, now, earlier, replaced)
        )
    taken = [difference for difference in plan.differences if is_taken(difference, take_over=take_over)]
    left = [difference for difference in plan.differences if difference not in taken]
    _refuse_conflicts(taken, left)
    update_order.refuse_mixed_programs(taken, left)
    stable = narrow_to_stable_part(now, earlier)
    equips = any(
        change.kind in {"members", "services", "proxy", "machine", "repository", "replicas"} for change in keys
    ) or any(archive_removal.is_first_exchanged(other, now) for other in earlier)
    regroups = any(find_member_changes(cluster, earlier).regroups for cluster in running)
    regroups |= host_moves.is_witness_moved(earlier, now)
    files = _select_asked_files(plan, now, stable, taken, equips=equips, regroups=regroups)
    alone, joint = update_order.split_paths(now, update_order.find_outdated_paths(plan, taken))
    if plan.alone and not (keys or plan.bare):
        return _plan_lone_update(plan, now, taken, alone, joint)
    files = defer_start_files(
        running, earlier, {name: {**joint.get(name, {}), **files.get(name, {})} for name in {**files, **joint}}
    )
    steps = [
        *_plan_updates(plan, now, taken, left, alone),
        *made,
        *_plan_proxies(plan, now, earlier, taken),
        *(step for machine in files if not now.is_node(machine) for step in plan_write(machine, files[machine])),
    ]
    for cluster in (cluster for cluster in now.clusters if cluster.name not in plan.new):
        if keys or not _gets_slower_watchdogs(cluster, earlier):  # a longer wait alone is safe beside any timeouts
            _refuse_unknown_timeouts(plan, now, cluster)
        reshape = find_member_changes(cluster, earlier) if cluster in running else Reshape()
        parts = plan_parts(plan, cluster, stable.cluster(cluster.name), files, taken)
        if cluster in running:
            parts["nodes"] += _plan_sql(now, stable.cluster(cluster.name), was)
        if cluster.traits.sets_watchdog and _gets_slower_watchdogs(cluster, earlier):
            # Updates and migrations write its nodes' files, whose watchdog margin needs the longer lease.
            steps[:0], parts["shared"] = parts["shared"], []
        if reshape:
            steps += _plan_member_changes(cluster, reshape, parts)
        else:
            order = _order_parts(cluster, earlier, now, is_running=cluster in running)
            steps += (step for part in order for step in parts[part])
    steps += (Step("found", name) for name in plan.new)
    renamed = running if any(other.domain != now.domain for other in earlier) else ()
    steps += (Step("renew", cluster.name, subjects=(str(Renewable.CERTIFICATES),)) for cluster in renamed)
    witnesses = {other.witness.name for other in earlier if other.witness and not now.witness}
    steps += (Step("retire", name) for name in sorted(witnesses))
    steps = [*move_order.order_steps(plan, earlier, now, steps)]
    return _assemble_work(plan, now, _postpone_removals(steps, earlier, now), taken, left)


def _refuse_obstacles(plan: Plan, *, take_over: bool) -> None:
    for obstacle in plan.obstacles:
        raise DeploymentError(obstacle.what, where=obstacle.where, hint=obstacle.hint, code="obstacle")
    for owner in plan.former_owners:
        if owner.doubt and not take_over:
            what = f"belongs to another deployment, which may only be down: {owner.doubt}"
            hint = "if that deployment is lost for good, pass --take-over; otherwise use another machine"
            raise DeploymentError(what, where=owner.machine, hint=hint, code="other-deployment")


def _plan_succession(
    plan: Plan, change: Replacement, now: Topology, earlier: Sequence[Topology], *, take_over: bool
) -> Work:
    """Return the work that replaces a node. Only a cluster whose primary has to move must be healthy for it."""
    cluster, is_resumed = now.cluster(change.cluster), len(earlier) > 1
    _refuse_obstacles(plan, take_over=take_over)
    _refuse_unready_machines(plan, change, now, is_resumed=is_resumed)
    # An earlier attempt has left values that name both nodes, and so match no topology.
    asked = [difference for difference in plan.differences if difference.asked or difference.kind == "programs"]
    taken = [own for own in asked if is_taken(own, take_over=take_over or (is_resumed and own.kind == "shared"))]
    left = [difference for difference in plan.differences if difference not in taken]
    _refuse_conflicts(taken, left)
    update_order.refuse_mixed_programs(taken, left)
    programs, _ = update_order.split_paths(now, update_order.find_outdated_paths(plan, taken))
    steps = [Step("make", now.name, subjects=plan.bare)] if plan.bare else []
    steps += _plan_updates(plan, now, (), (), programs)
    steps += [Step("revive", cluster.name)] if is_resumed else []
    steps += _order_succession(change, cluster)
    steps += _plan_sql(now, narrow_to_stable_part(now, earlier).cluster(cluster.name), earlier[-1])
    for name in sorted(plan.asked.keys() - {*needed_by(now, [cluster]), *plan.silent}):
        steps += plan_write(name, {path: find_impact(now, name, path) for path in plan.asked[name]})
    steps += (Step("retire", name) for name in change.old)
    moves = not is_resumed and any(instance.name not in plan.primaries for instance in cluster.instances)
    return Work(tuple(steps), tuple(taken), tuple(left), (cluster.name,), (cluster.name,) if moves else ())


def _order_succession(change: Replacement, cluster: Cluster) -> Iterator[Step]:
    """Yield the steps of a replacement. A pair's new copy already confirms commits during the switchover."""
    if not change.is_decided:
        yield from (Step("admit copy", change.new), Step("build copies", change.new))
        if any(instance.is_pair for instance in cluster.instances):
            yield Step("stream", change.new)
    yield Step("move primaries", cluster.name, subjects=change.old)
    if not change.is_decided:
        yield Step("stream", change.new)
    yield Step("withdraw", cluster.name, subjects=change.old)
    yield Step("exchange voters", change.new, subjects=change.old)
    yield Step("admit candidate", change.new)


def _refuse_unready_machines(plan: Plan, change: Replacement, now: Topology, *, is_resumed: bool) -> None:
    first = "first run 'tuchanka apply' with the last applied topology"
    for name in needed_by(now, [now.cluster(change.cluster)]):
        if name in plan.silent:
            what, hint = f"is unreachable: {plan.silent[name]}", "start that machine, then run apply again"
            raise DeploymentError(what, where=name, hint=hint, code="node-unavailable")
        if name in plan.bare and name != change.new:
            raise DeploymentError("has lost its installation", where=name, hint=first, code="installation-lost")
    for name, what in () if is_resumed else plan.unseen:
        if name == change.cluster:
            raise DeploymentError(
                f"apply can't determine {what}", where=name, hint="run 'tuchanka status' for details"
            )


def _postpone_removals(steps: Sequence[Step], earlier: Sequence[Topology], now: Topology) -> Sequence[Step]:
    if not archive_removal.is_removed(earlier, now):
        return steps
    return sorted(steps, key=lambda step: step.action in archive_removal.LAST_ACTIONS)


def _plan_proxies(
    plan: Plan, now: Topology, earlier: Sequence[Topology], taken: Sequence[Difference]
) -> Iterator[Step]:
    """Yield the steps that keep a proxy from running while the servers have no rules for it."""
    gone = {machine.name for other in earlier for machine in other.services if not now.has_machine(machine.name)}
    gone |= {replica.name for other in earlier for replica in other.replicas if not now.has_machine(replica.name)}
    yield from (Step("retire", name) for name in sorted(gone))
    for instance in proxies.list_new_proxied(earlier[0], now, {*plan.new, *plan.idle}):
        for node in instance.nodes:
            rules = (own for own in proxies.select_proxy_rules(now, taken) if own.instance == instance.name)
            yield Step("admit proxies", node, instance.name, tuple(own.subject for own in rules if own.where == node))


def _order_parts(cluster: Cluster, earlier: Sequence[Topology], now: Topology, *, is_running: bool) -> Sequence[Part]:
    was, *begun = earlier
    order = configuration_of(cluster).order_parts(cluster.name, was, begun, now) if is_running else PARTS
    if moved := _list_vip_changes(cluster, earlier):  # the standbys follow a VIP only while it exists
        order = ("shared", "nodes", "quorum") if moved[0].has_vip else PARTS
    if cluster.nodes[0].name in list_rewired(now, earlier):  # the nodes restart with the links that all have loaded
        return sorted(order, key=lambda part: part != "quorum")
    return order


def _list_vip_changes(cluster: Cluster, earlier: Sequence[Topology]) -> list[Instance]:
    """Return the instances whose primary gains or loses its VIP."""
    before = {
        (one.name, one.has_vip) for was in list_cluster_versions(cluster.name, earlier) for one in was.instances
    }
    return [instance for instance in cluster.instances if (instance.name, not instance.has_vip) in before]


def _gets_slower_watchdogs(cluster: Cluster, earlier: Sequence[Topology]) -> bool:
    return any(before.reset_factor < cluster.reset_factor for before in list_cluster_versions(cluster.name, earlier))


def _plan_updates(
    plan: Plan,
    now: Topology,
    taken: Sequence[Difference],
    left: Sequence[Difference],
    files: Mapping[str, tuple[str, ...]],
) -> Iterator[Step]:
    """Yield the steps that bring the machines up to this version; no migration begins beside programs that stay."""
    machines = update_order.order_standbys_first(plan, now)
    for machine in machines:
        if unmet := tuple(own.subject for own in taken if (own.kind, own.where) == ("requirement", machine)):
            yield Step("supply", machine, subjects=unmet)
        if secrets := update_order.find_new_secrets(taken, machine):
            yield Step("give secrets", machine, subjects=secrets)
    staying = {difference.where for difference in left if difference.origin == "unknown"}
    for cluster, migration in plan.migrations:
        if not staying & {node.name for node in now.cluster(cluster).nodes}:
            yield Step("migrate", cluster, subjects=(migration.title,))
    outdated = (rules for rules in proxies.select_proxy_rules(now, taken) if rules.outdated)
    yield from (Step("update rules", rules.where, rules.instance, (rules.subject,)) for rules in outdated)
    yield from (Step("update", machine, subjects=files[machine]) for machine in machines if files.get(machine))


def _plan_lone_update(
    plan: Plan,
    now: Topology,
    taken: Sequence[Difference],
    files: Mapping[str, tuple[str, ...]],
    joint: Mapping[str, Mapping[str, ChangeImpact]],
) -> Work:
    """Return the work while a pair is running alone: what the machines can get while they serve."""
    steps = [step for step in _plan_updates(plan, now, taken, (), files) if step.action != "migrate"]
    steps += (step for name in plan.alone for step in _plan_lone_timeouts(plan, now.cluster(name), taken, joint))
    written = {(place, path) for step in steps for place in step.nodes or [step.where] for path in step.subjects}
    ended = [
        difference
        for difference in taken
        if all((difference.where, path) in written for path in difference.paths or [difference.subject])
    ]
    left = [difference for difference in plan.differences if difference not in ended]
    work = _assemble_work(replace(plan, unseen=()), now, steps, ended, left)
    return replace(work, serving=tuple(name for name in work.serving if name not in plan.alone))


def _plan_lone_timeouts(
    plan: Plan, cluster: Cluster, taken: Sequence[Difference], joint: Mapping[str, Mapping[str, ChangeImpact]]
) -> Iterator[Step]:
    """Yield this version's shared keys, and then the reload that relies on them; neither if a key has to wait."""
    shared = [difference for difference in taken if (difference.kind, difference.where) == ("shared", cluster.name)]
    if any(name == cluster.name and configuration_of(cluster).shared_name in what for name, what in plan.unseen):
        return
    if any(difference.consequence != "nothing" or difference.instance for difference in shared):
        return
    yield from plan_share(cluster, shared)
    nodes = tuple(node.name for node in cluster.nodes if node.name not in plan.silent)
    if paths := {path for node in nodes for path, usage in joint.get(node, {}).items() if usage.together}:
        yield Step("reload stack", cluster.name, subjects=tuple(sorted(paths)), nodes=nodes)


def _plan_renewal(plan: Plan, now: Topology, clusters: Sequence[str], what: Sequence[Renewable]) -> Work:
    """Return the work for new passwords or certificates: it is done by itself, and on all machines."""
    if plan.keys or plan.bare or plan.migrations or not clusters:
        raise DeploymentError(
            "--renew can't be combined with other changes",
            where=now.source,
            hint="run apply without --renew first",
            code="conflicting-options",
        )
    for machine, why in plan.silent.items():
        raise DeploymentError(
            f"is unavailable, so its credentials can't be rotated: {why}",
            where=machine,
            hint="run 'tuchanka up' to start it",
            code="node-unavailable",
        )
    kinds = {*what, Renewable.PASSWORDS} - {Renewable.CERTIFICATES} if Renewable.KEYS in what else {*what}
    steps = tuple(Step("renew", now.name, subjects=(str(kind),)) for kind in Renewable if kind in kinds)
    return Work(steps, (), plan.differences, tuple(clusters), tuple(clusters))


def _assemble_work(
    plan: Plan, now: Topology, steps: Sequence[Step], taken: Sequence[Difference], left: Sequence[Difference]
) -> Work:
    secrets = {difference.subject for difference in taken if difference.kind == "secret"}

    def clusters(chosen: Iterable[Step]) -> tuple[str, ...]:
        places = {step.where for step in chosen if step.action != "make" and step.subjects != (HOSTS,)}
        return tuple(one.name for one in now.clusters if places & {one.name, *(node.name for node in one.nodes)})

    # A wrong password or a missing library keeps a cluster from being healthy.
    disturbing = (
        step
        for step in steps
        if step.action not in {"found", "supply"} and not (step.subjects and secrets >= {*step.subjects})
    )
    serving = tuple(name for name in clusters(disturbing) if name not in plan.idle)
    for name, what in plan.unseen:
        if name in serving:
            raise DeploymentError(
                f"apply can't determine {what}", where=name, hint="run 'tuchanka status' for details"
            )
    return Work(tuple(steps), tuple(taken), tuple(left), clusters(steps), serving)


def _plan_replacements(
    plan: Plan, now: Topology, running: Sequence[Cluster], earlier: Sequence[Topology]
) -> Iterator[Step]:
    """Yield a step for each machine of a running cluster that was reinstalled."""
    for cluster in running:
        had = (needed_by(other, list_cluster_versions(cluster.name, [other])) for other in (*earlier, now))
        for name in sorted({*plan.bare}.intersection(*had) - {*host_moves.list_readdressed(earlier, now)}):
            refuse_new_change(name, earlier, now)
            _refuse_without_installed_node(plan, cluster)
            yield Step("replace", name, subjects=(cluster.name,))


def _choose_rebuilds(
    plan: Plan, now: Topology, earlier: Sequence[Topology], steps: Sequence[Step]
) -> dict[str, Rebuild]:
    """Return cluster → how it gets the machines of these steps back; nothing unless a change is unfinished."""
    if not (plan.bare and earlier[1:] and list_other_topologies(earlier, now)):
        return {}
    rebuilds: dict[str, Rebuild] = {}
    for step in steps:
        cluster = now.cluster(step.subjects[0])
        if any(machine.name == step.where for machine in now.services):  # it has no vote and no timeouts
            rebuilds.setdefault(cluster.name, Rebuild(now, cluster, now))
            continue
        _refuse_unknown_timeouts(plan, now, cluster)
        if find_member_changes(cluster, earlier):  # a node needs what the shared configuration still names
            order: Sequence[Part] = ("shared", "nodes", "quorum")
        else:
            order = _order_parts(cluster, earlier, now, is_running=True)
        rebuilds[cluster.name] = choose_rebuild(plan, step.where, cluster, earlier, now, order)
    return rebuilds


def _refuse_without_installed_node(plan: Plan, cluster: Cluster) -> None:
    """A silent node may be blank, too, and a cluster that has lost all nodes is deployed anew."""
    others = [node.name for node in cluster.nodes if node.name not in plan.bare]
    if others and all(name in plan.silent for name in others):
        what, hint = plan.silent[others[0]], "then run apply again"
        raise DeploymentError(what, where=others[0], hint=hint, code="node-unavailable")


def _plan_repairs(plan: Plan, now: Topology) -> Iterator[Step]:
    """Yield a step for each node without data, and for a witness without certificates.

    New certificates interrupt the witness's vote, so they wait until no cluster depends on that vote.
    """
    for node in dict.fromkeys(difference.where for difference in plan.differences if difference.kind == "data"):
        cluster = now.cluster_of(node)
        if all(instance.name in plan.primaries for instance in cluster.instances):
            yield Step("replace", node, subjects=(cluster.name,))
    if now.witness and not (plan.silent or plan.unseen or plan.alone):
        clusters = (difference.where for difference in plan.differences if difference.kind == "trust")
        yield from (Step("replace", now.witness.name, subjects=(name,)) for name in clusters)


def _plan_member_changes(cluster: Cluster, reshape: Reshape, parts: Mapping[Part, list[Step]]) -> Iterator[Step]:
    """Yield the steps for a cluster whose members change."""
    if any(step.action.startswith(("restart", "switchover")) for step in parts["nodes"]):
        what = "a setting requires a restart, and the cluster's members change too"
        hint = "change the setting with a separate apply"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="no-safe-order")
    staying = [(instance, node) for instance, node in reshape.old_copies if node not in reshape.going]
    yield from (Step("leave", node) for node in reshape.going)
    yield from (Step("hand over", node, one.name) for one, node in staying if one not in reshape.old_instances)
    for part in reshape.order:
        if part == "nodes":
            yield from (Step("set aside", node, instance.name) for instance, node in staying)
        if part == "quorum" and reshape.regroups:
            yield Step(
                "regroup", cluster.name, subjects=tuple(path for step in parts[part] for path in step.subjects)
            )
        else:
            yield from parts[part]
        if part == "nodes":
            yield from (Step("create", cluster.name, instance.name) for instance in reshape.new_instances)
            yield from (Step("copy", node, instance.name) for instance, node in reshape.new_copies)
    yield from (Step("retire", node) for node in reshape.going)


def _plan_sql(now: Topology, cluster: Cluster, was: Topology) -> Iterator[Step]:
    for instance in cluster.instances:
        if find_new_sql(now, was, instance.name, defaultdict(str)):
            yield Step("run sql", cluster.name, instance.name)


def find_new_sql(now: Topology, was: Topology, instance: str, passwords: Mapping[str, str]) -> list[Sql]:
    """Return the SQL that the services need in an instance, and did not need before the change."""
    new, old = (topology.cluster_with_instance(instance).instance(instance) for topology in (now, was))
    wanted = (*registry.sql(now, new, passwords), Sql("postgres", render_removal(old, new)))
    done = registry.sql(was, old, defaultdict(str, passwords))  # a removed service has no password any more
    return [sql for sql in wanted if sql.statements and sql not in done]


def is_taken(difference: Difference, *, take_over: bool) -> bool:
    """Say whether ``apply`` ends a difference: in PostgreSQL's settings, in a changed key, or in an outdated file."""
    is_ours = difference.instance or difference.asked or difference.outdated or difference.origin == "given"
    return bool(is_ours) and (take_over or not difference.by_hand)


def _refuse_keys(plan: Plan, was: Topology, now: Topology, *, prune: bool) -> None:
    if found := find_refused_keys(was, now, plan.new):
        (key, instead), more = found[0], f" (nor {len(found) - 1} more)" if found[1:] else ""
        what = f"apply can't change this key{more}"
        raise DeploymentError(what, where=f"{now.source}: {key}", hint=instead, code="key-unchangeable")
    inheriting = {
        one.name for cluster in was.clusters for one in cluster.instances if one.data_from and one.inherited
    }
    for instance in (one for cluster in now.clusters for one in cluster.instances if one.name in inheriting):
        if not (instance.data_from or prune):
            what = f"without data_from, {instance.name} loses the settings and rules of its single server"
            raise DeploymentError(what, where=now.source, hint="review the plan, and pass --prune to confirm that")
    gone = sorted(vip.name for _, vip in collect_standby_vips(was) - collect_standby_vips(now))
    kept = {one.name: one for cluster in now.clusters if cluster.name not in plan.new for one in cluster.instances}
    for old in (one for cluster in was.clusters for one in cluster.instances if one.name in kept):
        gone += [old.primary_vip.name] if old.has_vip and not kept[old.name].has_vip else []
    gone += proxies.list_removed_endpoints(was, now, plan.new)
    gone += (replica.name for replica in was.replicas if not now.is_replica(replica.name))
    if gone and not prune:
        hint = "pass --prune to confirm the removal"
        what = f"clients may still use {' and '.join(gone)}"
        raise DeploymentError(what, where=now.source, hint=hint, code="needs-prune")


def _refuse_conflicts(taken: Sequence[Difference], left: Sequence[Difference]) -> None:
    for difference in left:
        beside = {other.subject for other in taken if other.instance and other.instance == difference.instance}
        conflicts = (
            (difference.asked, "the topology also changes it"),
            (difference.dormant and bool(beside), "a reload or restart would activate the change"),
            (difference.subject in AT_LEAST & beside, "a standby's value must not be lower than the primary's"),
        )
        if why := next((text for holds, text in conflicts if holds), ""):
            who = "by hand" if difference.origin == "hand" else "by hand or by an earlier version"
            what = f"{difference.subject} was changed {who}, and {why}"
            raise DeploymentError(what, where=difference.where, hint=TAKE_OVER, code="changed-by-hand")


def _refuse_unknown_timeouts(plan: Plan, topology: Topology, cluster: Cluster) -> None:
    """Refuse to change fencing timeouts that match no topology, since no order is known to be safe then."""
    nodes, find_key_impact = {node.name for node in cluster.nodes}, configuration_of(cluster).find_key_impact
    fencing = [
        difference
        for difference in plan.differences
        if (difference.where in nodes and find_impact(topology, difference.where, difference.subject).fences)
        or (difference.where == cluster.name and find_key_impact(cluster, difference.subject).fences)
    ]
    if not any(difference.asked for difference in fencing):
        return
    for difference in fencing:
        if difference.origin not in {"topology", "version"}:
            what = (
                f"{difference.subject} matches no applied topology, so the timeouts can't be changed in a safe order"
            )
            hint = (
                "review the plan, and undo the manual change first" if difference.origin == "hand" else UPDATE_FIRST
            )
            raise DeploymentError(what, where=difference.where, hint=hint, code="no-safe-order")


def _select_asked_files(
    plan: Plan, topology: Topology, stable: Topology, taken: Sequence[Difference], *, equips: bool, regroups: bool
) -> dict[str, dict[str, ChangeImpact]]:
    """Return machine → the changed files that no running server reads, whether or not they are written already.

    Where the change ``equips`` machines, services may get files that nothing else puts in force.
    """
    found = {}
    for machine, paths in plan.asked.items():
        if paths and machine in plan.silent:
            what = "is unreachable, so its files can't be changed"
            hint = "run 'tuchanka up' to start it; if it is lost, first replace it (docs/how-to/replace.md)"
            raise DeploymentError(what, where=machine, hint=hint, code="node-unavailable")
        serves = {instance.name for instance in instances_on(stable, machine)}
        usages = {path: find_impact(topology, machine, path) for path in paths}
        found[machine] = {
            path: ChangeImpact("service") if usage.instance else usage
            for path, usage in usages.items()
            if usage.instance not in serves
        }
        for path, usage in found[machine].items():
            comes_along = regroups if usage.of_voters else equips and usage.consequence == "service"
            if usage.activation is None and not comes_along:
                raise DeploymentError(f"apply can't change {path}", where=machine, hint=ANEW)
        found[machine] |= {
            one.subject: ChangeImpact("service")
            for one in taken
            if (one.kind, one.where) == ("secret", machine) and not one.outdated
        }
    return {machine: usages for machine, usages in found.items() if machine not in plan.bare}
