"""The order of the steps of ``apply``. Pure.

``decide_steps`` chooses the kind of work. ``order_steps`` has the order of an ordinary change, and a new step gets
its line there. The service must survive a crash of any machine, or a kill of the command, in each step.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from tuchanka.cluster.deployment.model import needed_by
from tuchanka.manage.apply.ordering import clusters, refusals, updates
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.ordering.files import Files, plan_write, select_files
from tuchanka.manage.apply.ordering.host_moves import add_host_moves
from tuchanka.manage.apply.ordering.rejoins import choose_rebuilds, plan_rejoins
from tuchanka.manage.apply.planning import archive_removal, proxies
from tuchanka.manage.apply.planning.membership import refuse_unsafe_members
from tuchanka.manage.apply.planning.model import Difference, Plan, is_taken
from tuchanka.manage.apply.planning.replacement import Replacement, find_replacement, refuse_unsafe_replacement
from tuchanka.manage.apply.planning.wanted import HOSTS, find_impact
from tuchanka.manage.apply.steps import replacement as replacing
from tuchanka.manage.apply.steps.base import Step, Work
from tuchanka.manage.apply.steps.configuration import ChangeFiles
from tuchanka.manage.apply.steps.credentials import AddAuthority, RenewCertificates, RenewPasswords, ReplaceKeys
from tuchanka.manage.apply.steps.databases import ChangeDatabases
from tuchanka.manage.apply.steps.machines import InstallMachines, RetireMachine
from tuchanka.manage.apply.steps.members import CreateCluster
from tuchanka.manage.apply.steps.servers import ConfigureServer
from tuchanka.manage.apply.steps.updates import AdmitProxies
from tuchanka.manage.install.renewal import Renewable
from tuchanka.topology.types import Cluster, Topology


def decide_steps(
    plan: Plan,
    applied: Topology,
    desired: Topology,
    unfinished: Sequence[Topology] = (),
    *,
    take_over: bool = False,
    prune: bool = False,
    renew: Sequence[Renewable] = (),
) -> Work:
    """Return the steps for a plan, or raise ``DeploymentError`` if it is unsupported, unconfirmed or unsafe.

    ``unfinished`` are the topologies of unfinished changes. ``take_over`` overwrites manual changes, ``prune``
    confirms removals, and ``renew`` names credentials to replace. An update that stops a cluster, the replacement
    of a node, a renewal and the rejoin of a reinstalled machine each exclude all other changes.
    """
    change = TopologyChange(plan, desired, (applied, *unfinished))
    refusals.refuse_unsupported_change(change, prune=prune)
    if paused := updates.find_paused_clusters(change):
        return _decide_pause(change, paused, take_over=take_over)
    replacement = find_replacement(replace(desired, clusters=change.running_clusters), change.earlier)
    if replacement and not renew:
        refuse_unsafe_replacement(replacement, desired, change.earlier, prune=prune)
        return _decide_replacement(change, replacement, take_over=take_over)
    for cluster in change.running_clusters:
        refuse_unsafe_members(desired, cluster, change.earlier, prune=prune)
    refusals.refuse_obstacles(plan, take_over=take_over)
    if renew:
        return _decide_renewal(change, renew)
    if rejoins := plan_rejoins(change):
        steps, names = (*_plan_installation(change), *rejoins), tuple(sorted({step.cluster for step in rejoins}))
        return Work(steps, (), plan.differences, names, rebuilds=choose_rebuilds(change, rejoins), skips_updates=True)
    return _decide_ordinary_change(change, take_over=take_over)


def order_steps(change: TopologyChange, files: Files) -> Iterator[Step]:
    """Yield in order the steps of a change that is no node replacement, credential renewal or rejoin.

    ``files`` maps machine → path → how to activate it, for the files to write.
    """
    yield from clusters.plan_longer_leases(change)

    yield from updates.plan_prerequisites(change)
    yield from updates.plan_migrations(change)
    yield from updates.plan_proxy_rule_updates(change)
    yield from updates.plan_program_updates(change)

    yield from _plan_installation(change)
    # No proxy may run while the servers have no rules for it.
    yield from _plan_removed_services_and_replicas(change)
    yield from _plan_proxy_access(change)
    yield from _plan_witness_and_services(change, files)
    yield from clusters.plan_existing_clusters(change, files)
    yield from map(CreateCluster, change.plan.new)
    yield from _plan_new_domain(change)
    yield from _plan_removed_witness(change)
    yield from _plan_databases(change)


def order_replacement(change: TopologyChange, replacement: Replacement) -> Iterator[Step]:
    """Yield the steps that replace a node, in their order."""
    cluster = change.desired.cluster(replacement.cluster)
    yield from _plan_installation(change)
    yield from updates.plan_all_migrations(change)
    yield from updates.plan_program_updates(change)
    if change.has_unfinished_change:
        yield replacing.StartStoppedNodes(replacement)
    if not replacement.is_decided:
        yield replacing.GrantAccess(replacement)
        yield replacing.CopyToNewNode(replacement)
        if any(instance.is_pair for instance in cluster.instances):  # it confirms commits during the switchover
            yield replacing.StartStreaming(replacement)
    yield replacing.MovePrimaries(replacement)
    if not replacement.is_decided:
        yield replacing.StartStreaming(replacement)
    yield replacing.StopOldNode(replacement)
    yield replacing.ExchangeVoters(replacement)
    yield replacing.AdmitCandidate(replacement)
    yield from clusters.plan_service_sql(change, cluster.name, since=change.earlier[-1])
    yield from _plan_other_machines(change, but={*needed_by(change.desired, [cluster]), *change.plan.silent})
    yield from map(RetireMachine, replacement.old)


def order_lone_update(change: TopologyChange) -> Iterator[Step]:
    """Yield the version updates without downtime, for a synchronous primary that runs without its only standby."""
    yield from updates.plan_prerequisites(change)
    yield from updates.plan_proxy_rule_updates(change)
    yield from updates.plan_program_updates(change)
    for name in change.plan.alone:
        yield from updates.plan_lone_timeouts(change, change.desired.cluster(name))
    yield from _plan_databases(change)  # a leaked password can't wait for the standby


def order_pause(change: TopologyChange, paused: Sequence[Cluster]) -> Iterator[Step]:
    """Yield the steps that update the ``paused`` clusters, whose old and new programs can't run side by side."""
    yield from updates.plan_prerequisites(change)
    yield from updates.plan_proxy_rule_updates(change)
    yield from updates.plan_paused_updates(change, paused)


def _take_differences(change: TopologyChange, *, take_over: bool) -> TopologyChange:
    """Select the differences to remove, manual ones only with ``take_over``; refuse conflicting manual changes."""
    taken = (difference for difference in change.plan.differences if is_taken(difference, take_over=take_over))
    change = replace(change, taken=tuple(taken))
    refusals.refuse_manual_changes(change)
    return change


def _decide_pause(change: TopologyChange, paused: Sequence[Cluster], *, take_over: bool) -> Work:
    """Return the update that stops the ``paused`` clusters. They may be unhealthy, as after a killed run."""
    refusals.refuse_obstacles(change.plan, take_over=take_over)
    change = _take_differences(change, take_over=take_over)
    return replace(_assemble_updates(change, [*order_pause(change, paused)]), serving=(), is_pause=True)


def _decide_ordinary_change(change: TopologyChange, *, take_over: bool) -> Work:
    """Return the steps that correct the plan's differences; ``take_over`` also overwrites manual changes.

    While a synchronous primary runs without its only standby (``alone``), and neither a key changes nor a machine is
    new, only the updates without downtime are returned, and its cluster need not be healthy.
    """
    plan = change.plan
    change = _take_differences(change, take_over=take_over)
    files = select_files(change)
    if plan.alone and not (change.changed_keys or plan.bare):
        work = _assemble_updates(change, [*order_lone_update(change)])
        return replace(work, serving=tuple(name for name in work.serving if name not in plan.alone))
    steps = add_host_moves(change, [*order_steps(change, files)])
    if archive_removal.is_removed(change.earlier, change.desired):
        # Files go only after the servers' restarts: a standby exits if its restore_command does not exist.
        steps.sort(key=lambda step: isinstance(step, ChangeFiles | RetireMachine))
    work = _assemble_work(change, steps)
    refusals.refuse_unobserved(plan, work.serving)
    return work


def _assemble_updates(change: TopologyChange, steps: Sequence[Step]) -> Work:
    """Bundle version-update steps into a ``Work``; a difference that no step covers is listed as left in place."""
    changed = {subject for step in steps for subject in step.list_subjects()}

    def is_removed(difference: Difference) -> bool:
        return all((difference.where, subject) in changed for subject in difference.paths or [difference.subject])

    return _assemble_work(replace(change, taken=tuple(filter(is_removed, change.taken))), steps)


def _decide_replacement(change: TopologyChange, replacement: Replacement, *, take_over: bool) -> Work:
    """Return the steps that replace a node, or raise if that is unsafe; ``take_over`` overwrites manual changes.

    The cluster must be healthy first only if a primary has to move.
    """
    plan, cluster = change.plan, change.desired.cluster(replacement.cluster)
    refusals.refuse_obstacles(plan, take_over=take_over)
    refusals.refuse_unready_machines(change, replacement)

    def belongs_to_replacement(difference: Difference) -> bool:
        # An earlier attempt has left shared values that name both nodes, and so match no topology.
        is_from_attempt = change.has_unfinished_change and difference.kind == "shared"
        is_needed = difference.asked or difference.kind == "programs"
        return is_needed and is_taken(difference, take_over=take_over or is_from_attempt)

    change = replace(change, taken=tuple(filter(belongs_to_replacement, plan.differences)))
    refusals.refuse_manual_changes(change)
    # The plan does not observe the old node, so a primary that it lacks may be there.
    moves_primary = not (change.has_unfinished_change or plan.has_all_primaries(cluster))
    serving = (cluster.name,) if moves_primary else ()
    return Work(tuple(order_replacement(change, replacement)), change.taken, change.left, (cluster.name,), serving)


def _decide_renewal(change: TopologyChange, kinds: Collection[Renewable]) -> Work:
    """Return the work for ``--renew``, which concerns all running clusters. New keys include new passwords."""
    refusals.refuse_unsafe_renewal(change)
    deployment, replaces_keys = change.desired.name, Renewable.KEYS in kinds
    steps: list[Step] = []
    if Renewable.PASSWORDS in kinds or replaces_keys:
        steps.append(RenewPasswords(deployment))
    if Renewable.CERTIFICATES in kinds and not replaces_keys:
        steps.append(RenewCertificates(deployment))
    if Renewable.AUTHORITY in kinds:
        steps.append(AddAuthority(deployment))
    if replaces_keys:
        steps.append(ReplaceKeys(deployment))
    names = tuple(cluster.name for cluster in change.running_clusters)
    return Work(tuple(steps), (), change.plan.differences, names, names, skips_updates=True)


def _assemble_work(change: TopologyChange, steps: Sequence[Step]) -> Work:
    """Bundle the steps into a ``Work``, with the clusters that they change, and those that must be healthy first."""
    secrets = {difference.subject for difference in change.taken if difference.kind == "secret"}

    def needs_healthy_cluster(step: Step) -> bool:
        writes_only_secrets = bool(step.written_paths) and secrets.issuperset(step.written_paths)
        return step.needs_healthy_cluster and not writes_only_secrets  # a wrong password may be the problem

    changing = [step for step in steps if step.written_paths != (HOSTS,) and not isinstance(step, InstallMachines)]
    changed, serving = [], []
    for cluster in change.desired.clusters:
        cluster_steps = [step for step in changing if step.concerns(cluster)]
        if cluster_steps:
            changed.append(cluster.name)
        if any(map(needs_healthy_cluster, cluster_steps)) and cluster.name not in change.plan.idle:
            serving.append(cluster.name)
    return Work(tuple(steps), change.taken, change.left, tuple(changed), tuple(serving))


def _plan_installation(change: TopologyChange) -> Iterator[Step]:
    """Yield the step that installs all new or wiped (``bare``) machines, if there are any."""
    if change.plan.bare:
        yield InstallMachines(change.desired.name, change.plan.bare)


def _plan_removed_services_and_replicas(change: TopologyChange) -> Iterator[Step]:
    """Return the steps that uninstall the removed replicas and auxiliary machines, such as proxy hosts."""
    names = {machine.name for topology in change.earlier for machine in topology.services}
    names |= {replica.name for topology in change.earlier for replica in topology.replicas}
    return (RetireMachine(name) for name in sorted(names) if not change.desired.has_machine(name))


def _plan_proxy_access(change: TopologyChange) -> Iterator[Step]:
    """Yield a step for each server of a running instance that gains proxies or pooling."""
    hba_files = proxies.select_proxy_rules(change.desired, change.taken)
    for instance in proxies.list_new_proxied(change.applied, change.desired, {*change.plan.new, *change.plan.idle}):
        for node in instance.nodes:
            paths = tuple(file.subject for file in hba_files if (file.where, file.instance) == (node, instance.name))
            yield AdmitProxies(node, instance.name, paths)


def _plan_witness_and_services(change: TopologyChange, files: Files) -> Iterator[Step]:
    """Yield the steps that write the ``files`` of the machines that are no nodes, such as the witness or proxies."""
    for machine, impacts in files.items():
        if not change.desired.is_node(machine):
            yield from plan_write(machine, impacts)


def _plan_other_machines(change: TopologyChange, but: Collection[str]) -> Iterator[Step]:
    """Yield the steps that write the topology's changed files on all machines except ``but``, with any reloads."""
    for machine, paths in sorted(change.plan.asked.items()):
        if machine not in but:
            impacts = {path: find_impact(change.desired, machine, path) for path in paths}
            yield from plan_write(machine, impacts)
            for path in (path for path in paths if impacts[path].instance and path.endswith("/pg_hba.conf")):
                yield ConfigureServer(machine, impacts[path].instance, (path,), ())  # it names every cluster's nodes


def _plan_databases(change: TopologyChange) -> Iterator[Step]:
    """Yield a step for each instance whose declared databases or roles are to be changed."""
    of_databases = [difference for difference in change.taken if difference.kind == "database"]
    for cluster in change.desired.clusters:
        for instance in cluster.instances:
            if differences := [difference for difference in of_databases if difference.where == instance.name]:
                taken_over = dict.fromkeys(difference.subject for difference in differences if difference.by_hand)
                yield ChangeDatabases(cluster.name, instance.name, tuple(taken_over))


def _plan_new_domain(change: TopologyChange) -> Iterator[Step]:
    """Yield the steps that put a changed domain into the certificates of the running clusters."""
    if any(topology.domain != change.desired.domain for topology in change.earlier):
        yield from (RenewCertificates(cluster.name) for cluster in change.running_clusters)


def _plan_removed_witness(change: TopologyChange) -> Iterator[Step]:
    """Yield the steps that uninstall the former witnesses, if the desired topology has no witness."""
    if not change.desired.witness:
        witnesses = {topology.witness.name for topology in change.earlier if topology.witness}
        yield from map(RetireMachine, sorted(witnesses))
