"""Checks a change as far as that is possible before anything is changed."""

from collections.abc import Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.releases import with_minimums
from tuchanka.manage.apply.acting.copies import refuse_foreign_data
from tuchanka.manage.apply.ordering.refusals import refuse_low_standbys
from tuchanka.manage.apply.planning import bare
from tuchanka.manage.apply.planning.archive_place import refuse_other_versions
from tuchanka.manage.apply.planning.link_trial import try_links
from tuchanka.manage.apply.planning.membership import Copy, map_instances
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.repositories import refuse_losing_backups, refuse_other_passphrase
from tuchanka.manage.apply.planning.vip_trial import list_new_vips, try_vips
from tuchanka.manage.apply.single_server.access import list_standbys
from tuchanka.manage.apply.steps.base import Context, Work, select_steps
from tuchanka.manage.apply.steps.configuration import ChangeServices
from tuchanka.manage.apply.steps.updates import InstallRequirements
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install.firewall import has_firewall
from tuchanka.manage.install.needs import needs_of
from tuchanka.manage.install.own_files import must_have_own_files
from tuchanka.manage.install.supplies import check_joining_node, list_required
from tuchanka.node.archive.paths import REPOSITORIES, SECRETS
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.stacks.common.replication_tls import check_certificates
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import collect_second_addresses, has_two_networks, list_rewired


async def rehearse_work(transition: Transition, plan: Plan, work: Work, progress: Progress) -> list[str]:
    """Refuse work that is already known to fail or to do harm; return the clusters whose standbys must catch up.

    Raises:
        DeploymentError: a cluster isn't healthy, would do more than the plan says, or a server is unfit.
        InputError: PostgreSQL wouldn't start with the new files.
    """
    context, topology = Context(transition, plan, work, progress), transition.deployment.topology
    if any(step.reads_user_files for step in work.steps):
        must_have_own_files(topology)
    lagging_clusters = await _check_health(context)
    for step in work.steps:
        await step.check_directories(context)
        await _refuse_foreign_data(context, step.list_new_copies(topology))
    for instance in map_instances(topology).values():
        await _check_dependencies(context, instance)
    await _check_certificates(context)
    await _refuse_other_passphrase(context)
    await refuse_losing_backups(transition.deployment, transition.applied.topology)
    if not topology.environment.owns_machines:
        await try_network(context, are_firewalls_open=False)
        await _check_packages(context)
    if not work.is_rehearsed_late:
        # No rehearsal is cancelled by another's failure: each has a server to stop.
        _, refusals = await apart(*(step.rehearse(context) for step in work.steps))
        if refusals:
            raise refusals[0]
    return lagging_clusters


async def _check_health(context: Context) -> list[str]:
    """Refuse a serving cluster with any problem but lagging standbys; return the clusters whose standbys lag."""
    problems = {name: await context.transition.find_problems(name) for name in context.work.serving}
    for name, findings in problems.items():
        for finding in findings:
            if finding.code != "behind":
                hint = f"apply changes only a healthy cluster; see 'tuchanka status {name}'"
                raise DeploymentError(finding.text, where=name, hint=hint)
        for instance in context.transition.stable.topology.cluster(name).instances:
            refuse_low_standbys(context.plan, instance)
    return [name for name, findings in problems.items() if findings]


async def _refuse_foreign_data(context: Context, new_copies: Sequence[Copy]) -> None:
    """Refuse a new copy whose directory has other data than its instance's."""
    for instance, node in new_copies:
        if context.exists(node):
            others = tuple(other for other in instance.nodes if other != node and other not in context.plan.bare)
            await refuse_foreign_data(context.deployment, instance, node, others)


def _list_supplied_machines(work: Work) -> set[str]:
    """Return the machines on which the work installs required packages, locales or files; prechecks skip those."""
    return {step.machine for step in select_steps(work.steps, InstallRequirements)}


async def _check_dependencies(context: Context, instance: Instance) -> None:
    """Refuse nodes that lack what an instance's databases use or the topology names, and that will not get it."""
    deployment, plan, steps = context.deployment, context.plan, context.work.steps
    new_copies = (copy for step in steps for copy in step.list_new_copies(deployment.topology))
    joining = {node for copied, node in new_copies if copied.name == instance.name}
    sources = [node for node in instance.nodes if node not in {*joining, *plan.bare, *plan.silent}]
    for takeover in plan.takeovers:
        if takeover.instance == instance.name:
            joining, sources = {*list_standbys(instance)}, [takeover.node]
    for node in sorted(filter(context.exists, joining)):
        await check_joining_node(deployment, instance, node, sources)
    if any(step.uses_extensions_of(instance.name) for step in steps):
        skipped = {*plan.bare, *plan.silent, *_list_supplied_machines(context.work)}
        for node in sources:
            if node not in skipped:
                await check_named_extensions(deployment.machine(node), instance)


async def _check_certificates(context: Context) -> None:
    """Refuse the user's certificates if standbys could not verify them."""
    deployment, plan, work = context.deployment, context.plan, context.work
    if not any(step.starts_replication for step in work.steps):
        return
    skipped = {*plan.silent, *_list_supplied_machines(work)}
    for name in (name for name in work.clusters if name not in plan.idle):
        for instance in deployment.topology.cluster(name).instances:
            nodes = (node for node in instance.nodes if context.exists(node) and node not in skipped)
            await check_certificates([*map(deployment.machine, nodes)], instance)


def _list_equipped_machines(context: Context) -> set[str]:
    """Return the machines that get packages and secrets: uninstalled ones, and those whose services change."""
    return {*context.plan.bare, *(step.machine for step in select_steps(context.work.steps, ChangeServices))}


async def _refuse_other_passphrase(context: Context) -> None:
    """Refuse to give any machine a passphrase other than the one with which the archive was begun."""
    deployment, plan, applied = context.deployment, context.plan, context.transition.applied.topology
    passphrase_files = {repository.locate(SECRETS) for repository in REPOSITORIES}
    writes_passphrase = any(passphrase_files.intersection(step.written_paths) for step in context.work.steps)
    if writes_passphrase or _list_equipped_machines(context) or applied.archive != deployment.topology.archive:
        nodes = [deployment.machine(name) for name in plan.asked if name not in {*plan.silent, *plan.bare}]
        await refuse_other_passphrase(deployment, applied, nodes)


async def try_network(context: Context, *, are_firewalls_open: bool) -> None:
    """Check that the servers reach new ports and VIPs; those behind a firewall only if ``are_firewalls_open``."""
    deployment, topology, plan = context.deployment, context.deployment.topology, context.plan
    earlier, progress = context.transition.topologies, context.progress
    rewired = collect_second_addresses(topology).keys() & list_rewired(topology, earlier)
    newly_linked = rewired.difference(*map(collect_second_addresses, earlier))
    with_new_ports = {*plan.bare, *rewired, *(step.target for step in context.work.steps if step.opens_ports)}
    for cluster in topology.clusters:
        machines = [name for name in needed_by(topology, [cluster]) if name not in plan.silent]
        vips = list_new_vips(cluster, () if cluster.name in plan.new else earlier)
        if not (vips or with_new_ports & {cluster.name, *machines}):
            continue
        if has_two_networks(cluster) and {*plan.bare, *rewired}.intersection(machines):
            with progress.step("links", cluster.name):
                await try_links(deployment, cluster, machines)
        with progress.step("ports", cluster.name):
            unopened = () if are_firewalls_open else machines
            closed = [name for name in unopened if await has_firewall(topology, deployment.machine(name))]
            await bare.try_ports(deployment, machines, plan.bare, closed, newly_linked)
        if vips := [(instance, vip) for instance, vip in vips if {*closed, *plan.silent}.isdisjoint(instance.nodes)]:
            with progress.step("VIPs", cluster.name):
                await try_vips(deployment, vips, plan.bare)


async def _check_packages(context: Context) -> None:
    """Raise unless the machines that get packages can install them; only new clusters need the minimum versions."""
    deployment, topology = context.deployment, context.deployment.topology
    system = system_of(topology)
    of_new_clusters = needed_by(topology, [*map(topology.cluster, context.plan.new)])

    async def check_machine(name: str) -> None:
        with context.progress.step(system.installer.name, name):
            packages = (*needs_of(topology, name).packages, *list_required(topology, name).packages)
            wanted = with_minimums(system, packages) if name in of_new_clusters else packages
            await system.installer.find_missing(deployment.machine(name), wanted)

    equipped = _list_equipped_machines(context)
    await together(*map(check_machine, equipped | _list_supplied_machines(context.work)))
    if not context.plan.silent:
        await refuse_other_versions(deployment, equipped)
