"""Checks a change as far as that is possible before anything is changed."""

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.releases import with_minimums
from tuchanka.manage.apply.acting import copies
from tuchanka.manage.apply.changes import is_set_up
from tuchanka.manage.apply.planning import bare
from tuchanka.manage.apply.planning.archive_place import refuse_other_versions
from tuchanka.manage.apply.planning.link_trial import try_links
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.parts import refuse_low_standbys
from tuchanka.manage.apply.planning.repositories import refuse_losing_backups, refuse_other_passphrase
from tuchanka.manage.apply.planning.step import Step
from tuchanka.manage.apply.planning.steps import Work
from tuchanka.manage.apply.planning.trial import try_configuration
from tuchanka.manage.apply.planning.vip_trial import list_new_vips, try_vips
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.single_server.access import list_standbys
from tuchanka.manage.apply.single_server.standbys import refuse_other_data
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install.firewall import has_firewall
from tuchanka.manage.install.needs import instances_on, needs_of
from tuchanka.manage.install.own_files import must_have_own_files
from tuchanka.manage.install.supplies import check_joining_node, list_required
from tuchanka.node.archive.paths import REPOSITORIES, SECRETS
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.stacks.common.replication_tls import check_certificates
from tuchanka.topology.links import collect_second_addresses, has_two_networks, list_rewired


async def rehearse_work(transition: Transition, plan: Plan, work: Work, progress: Progress) -> list[str]:
    """Refuse work that is already known to fail or to do harm; return the clusters whose standbys must catch up.

    Raises:
        DeploymentError: a cluster isn't healthy, would do more than the plan says, or a server is unfit.
        InputError: PostgreSQL wouldn't start with the new files.
    """
    if plan.bare or any(step.action in {"equip", "renew"} for step in work.steps):
        must_have_own_files(transition.deployment.topology)
    problems = {name: await transition.find_problems(name) for name in work.serving}
    for name, found in problems.items():
        if wrong := [problem.text for problem in found if problem.code != "behind"]:
            hint = f"apply changes only a healthy cluster; see 'tuchanka status {name}'"
            raise DeploymentError(wrong[0], where=name, hint=hint)
        for instance in transition.stable.topology.cluster(name).instances:
            refuse_low_standbys(plan, instance)
    for step in work.steps:
        await _refuse_data(transition, plan, step)
    await _check_dependencies(transition.deployment, plan, work)
    await _check_certificates(transition.deployment, plan, work)
    await _refuse_other_passphrase(transition, plan, work)
    await refuse_losing_backups(transition.deployment, transition.topologies[0])
    if not transition.deployment.topology.environment.owns_machines:
        await _try_servers(transition, plan, work, progress)

    async def try_early(step: Step) -> None:
        if step.action == "configure":
            with progress.step("try", step.where):
                await try_step(transition, step)
        else:
            await try_step(transition, step)

    # None is cancelled by another's failure: each has a server to stop.
    _, refusals = await apart(*map(try_early, () if is_tried_late(work) else work.steps))
    if refusals:
        raise refusals[0]
    return [name for name, found in problems.items() if found]


def is_tried_late(work: Work) -> bool:
    """Say whether steps depend on earlier steps, as on a certificate, so that each is tried only in its turn."""
    return any(step.action in {"equip", "regroup", "hand over", "give secrets", "supply"} for step in work.steps)


async def try_step(transition: Transition, step: Step) -> None:
    """Have PostgreSQL or the stack try the configuration of a step; nothing is changed."""
    deployment = transition.deployment
    if step.action == "configure":
        instance = deployment.topology.cluster_of(step.where).instance(step.instance)
        await try_configuration(
            deployment.machine(step.where), instance, render_wanted(step.where, deployment.topology, (), {}).files
        )
    elif step.action == "share":
        cluster = deployment.topology.cluster(step.where)
        await configuration_of(cluster).try_shared(deployment, cluster, step.subjects)
    elif step.action == "restart stack":
        stable = transition.stable
        cluster = stable.topology.cluster(step.where)
        for node in cluster.nodes:
            await stack_of(cluster).plan_absence(stable, cluster, node.name)


async def _refuse_data(transition: Transition, plan: Plan, step: Step) -> None:
    """Refuse a step that would fill a directory which has other data."""
    deployment, topology = transition.deployment, transition.deployment.topology

    def is_there(name: str) -> bool:
        return not topology.environment.owns_machines or name not in plan.bare

    if step.action == "create" or (
        step.action == "found" and not is_set_up(deployment, topology.cluster(step.where))
    ):
        for instance in topology.cluster(step.where).instances:
            if instance.data_from and step.action == "found":
                await together(*(refuse_other_data(deployment, instance, node) for node in list_standbys(instance)))
            elif step.instance in {"", instance.name}:
                await copies.refuse_occupied_directories(deployment, instance, filter(is_there, instance.nodes))
    elif step.action in {"copy", "replace", "build copies"} and is_there(step.where):
        for instance in instances_on(topology, step.where):
            others = tuple(node for node in instance.nodes if node != step.where and node not in plan.bare)
            if step.instance in {"", instance.name}:
                await copies.refuse_foreign_data(deployment, instance, step.where, others)


async def _check_dependencies(deployment: Deployment, plan: Plan, work: Work) -> None:
    """Refuse nodes that lack what the databases use or the topology names, and that will not get it."""
    topology = deployment.topology
    changing = {*plan.bare, *plan.silent, *(step.where for step in work.steps if step.action == "supply")}
    for instance in (instance for cluster in topology.clusters for instance in cluster.instances):
        steps = [step for step in work.steps if step.instance in {"", instance.name}]
        joining = {step.where for step in steps if step.action in {"copy", "replace", "build copies"}} & {
            *instance.nodes
        }
        sources = [node for node in instance.nodes if node not in {*joining, *plan.bare, *plan.silent}]
        for takeover in (takeover for takeover in plan.takeovers if takeover.instance == instance.name):
            joining, sources = {*list_standbys(instance)}, [takeover.node]
        for node in sorted(joining - {*plan.bare} if topology.environment.owns_machines else joining):
            await check_joining_node(deployment, instance, node, sources)
        if any(step.action in {"configure", "run sql"} for step in steps):
            for node in (node for node in sources if node not in changing):
                await check_named_extensions(deployment.machine(node), instance)


async def _check_certificates(deployment: Deployment, plan: Plan, work: Work) -> None:
    """Refuse the user's certificates if standbys could not verify them."""
    topology = deployment.topology
    if not any(
        step.action in {"found", "create", "copy", "build copies", "replace", "configure", "migrate"}
        for step in work.steps
    ):
        return
    skipped = {*plan.silent, *(step.where for step in work.steps if step.action == "supply")}
    if topology.environment.owns_machines:
        skipped.update(plan.bare)
    for name in (name for name in work.clusters if name not in plan.idle):
        for instance in topology.cluster(name).instances:
            nodes = [deployment.machine(node) for node in instance.nodes if node not in skipped]
            await check_certificates(nodes, instance)


async def _refuse_other_passphrase(transition: Transition, plan: Plan, work: Work) -> None:
    """Refuse a passphrase other than the one that the archive was begun with."""
    deployment, secrets = transition.deployment, {repository.locate(SECRETS) for repository in REPOSITORIES}
    is_given = any(step.action in {"equip", "make"} or secrets & {*step.subjects} for step in work.steps)
    if not is_given and transition.topologies[0].archive == deployment.topology.archive:
        return
    nodes = [deployment.machine(name) for name in plan.asked if name not in {*plan.silent, *plan.bare}]
    await refuse_other_passphrase(deployment, transition.topologies[0], nodes)


async def try_network(
    transition: Transition, plan: Plan, work: Work, progress: Progress, *, are_opened: bool
) -> None:
    """Check that the servers reach new ports and VIPs; until the firewalls ``are_opened``, not those behind them."""
    deployment, topology = transition.deployment, transition.deployment.topology
    growing = {step.where for step in work.steps if step.action in {"create", "copy", "regroup", "equip"}}
    linked = collect_second_addresses(topology).keys() & list_rewired(topology, transition.topologies)
    unlinked = linked.difference(*map(collect_second_addresses, transition.topologies))
    growing.update(plan.bare, linked)
    for cluster in topology.clusters:
        machines = [name for name in needed_by(topology, [cluster]) if name not in plan.silent]
        vips = list_new_vips(cluster, () if cluster.name in plan.new else transition.topologies)
        if not (vips or growing & {cluster.name, *machines}):
            continue
        if has_two_networks(cluster) and {*plan.bare, *linked}.intersection(machines):
            with progress.step("links", cluster.name):
                await try_links(deployment, cluster, machines)
        with progress.step("ports", cluster.name):
            closed = [
                own for own in machines if not are_opened and await has_firewall(topology, deployment.machine(own))
            ]
            await bare.try_ports(deployment, machines, plan.bare, closed, unlinked)
        if vips := [(instance, vip) for instance, vip in vips if {*closed, *plan.silent}.isdisjoint(instance.nodes)]:
            with progress.step("VIPs", cluster.name):
                await try_vips(deployment, vips, plan.bare)


async def _try_servers(transition: Transition, plan: Plan, work: Work, progress: Progress) -> None:
    """Check the ports, and that all packages are available. A cluster that runs may keep its older versions."""
    deployment, topology = transition.deployment, transition.deployment.topology
    await try_network(transition, plan, work, progress, are_opened=False)
    founding = needed_by(topology, [*map(topology.cluster, plan.new)])

    async def ask_for_packages(name: str) -> None:
        with progress.step(system_of(topology).installer.name, name):
            packages = (*needs_of(topology, name).packages, *list_required(topology, name).packages)
            wanted = with_minimums(system_of(topology), packages) if name in founding else packages
            await system_of(topology).installer.find_missing(deployment.machine(name), wanted)

    equipped = {*plan.bare, *(step.where for step in work.steps if step.action == "equip")}
    supplied = {step.where for step in work.steps if step.action == "supply"}
    await together(*map(ask_for_packages, equipped | supplied))
    if not plan.silent:
        await refuse_other_versions(deployment, equipped)
