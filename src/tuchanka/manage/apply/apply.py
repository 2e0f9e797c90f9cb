"""Takes the steps of a plan while the clusters keep serving, and stops at the first failure."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from tuchanka.base.advice import Words
from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import machine_files, stack_of
from tuchanka.cluster.deployment.folder import keep_image, keep_topology
from tuchanka.cluster.deployment.model import Deployment, Lab, needed_by
from tuchanka.cluster.deployment.node_ids import record_ids
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD, with_record
from tuchanka.cluster.deployment.revision import REVISION, own_stamp, stamp_folder
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.recording import record_shared
from tuchanka.cluster.state_store.journal import ApplyEntry, ApplyRun, RotationEntry
from tuchanka.manage.apply import changes, rotation
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.rebuild import has_lost_voter
from tuchanka.manage.apply.acting.standby_limits import find_low_standbys, raise_limits
from tuchanka.manage.apply.ordering.files import find_outdated_paths
from tuchanka.manage.apply.planning import former_owner
from tuchanka.manage.apply.planning.membership import find_member_changes
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.plan import plan_deployment
from tuchanka.manage.apply.planning.replacement import find_replacement
from tuchanka.manage.apply.rehearsal import try_network
from tuchanka.manage.apply.steps.base import Context, Work, select_steps
from tuchanka.manage.apply.steps.credentials import Rotation
from tuchanka.manage.apply.steps.machines import UpdateReplica
from tuchanka.manage.apply.steps.replacement import ExchangeVoters
from tuchanka.manage.apply.transition import READY_S, SEE_STATUS, Transition, make_transition
from tuchanka.manage.install import renewal
from tuchanka.manage.install.firewall import has_firewall, list_openings, open_ports
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.operations import standby, up
from tuchanka.manage.operations.outage import Gap, watch_outages
from tuchanka.manage.procedure.record import end_stopping_changes
from tuchanka.manage.procedure.tasks import Act, Procedure, Task, carry_out
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.topology.differ import differences
from tuchanka.topology.endpoint import has_read_replicas, list_proxy_hosts
from tuchanka.topology.instance import Vip
from tuchanka.topology.links import list_rewired
from tuchanka.topology.types import AnyMachine, Topology


@dataclass(frozen=True, slots=True)
class Outcome:
    """The plan that is left after ``apply``, and instance → the outage that its clients saw."""

    plan: Plan
    gaps: dict[str, Gap]


async def settle_earlier_change(deployment: Lab | Servers, progress: Progress, *, only_wait: bool = False) -> None:
    """Restart what an interrupted ``apply`` left stopped, and wait for health; ``only_wait`` starts nothing."""
    transition = make_transition(deployment, deployment.topology)
    stable, node = transition.stable, changes.read_absent_node(deployment.path)
    unstarted = changes.list_unstarted_clusters(deployment)
    if only_wait and (node or unstarted):
        return
    for cluster in () if only_wait else deployment.topology.clusters:
        await renewal.catch_up(deployment, cluster, progress)
    for cluster in unstarted:
        await machines.start_new_cluster(deployment, cluster, progress)
    if node and not await has_lost_voter(stable, stable.topology.cluster_of(node)):
        cluster = stable.topology.cluster_of(node)
        await standby.end_planned_work(stable, cluster, "standby", node)
        await up.bring_up(stable, cluster, progress)
        changes.record_absent_node(deployment.path, "")
    unfinished = changes.read_unfinished_changes(deployment.path)
    if not unfinished:
        return
    if any(find_replacement(begun, transition.topologies) for begun in transition.topologies):
        return  # the cluster becomes healthy only with the remaining steps
    was_killed = unfinished[0].outcome == changes.UNFINISHED
    for cluster in stable.topology.clusters:
        state = await stack_of(cluster).observe(stable, cluster)
        standbys = await find_low_standbys(stable, cluster, state)
        if standbys and only_wait:
            continue  # they would never catch up
        for low in standbys:
            await raise_limits(stable, cluster, low, progress)
        is_running = all(node.stack_running for node in state.nodes)
        if (was_killed or standbys) and is_running and not await has_lost_voter(stable, cluster):
            await wait_healthy(transition, cluster.name, progress)


async def wait_healthy(transition: Transition, cluster: str, progress: Progress) -> None:
    """Wait until a cluster has no problem, for as long as its servers make progress."""
    wrong: tuple[str, ...] = ()
    servers = ServerProgress(transition.deployment, transition.stable.topology.cluster(cluster))
    with progress.step("healthy", cluster) as note:

        async def is_healthy() -> bool:
            nonlocal wrong
            wrong = tuple(problem.text for problem in await transition.find_problems(cluster, servers))
            note(next(iter(wrong), ""))
            return not wrong

        what = f"a healthy {cluster}"
        await wait_until(
            is_healthy,
            deadline_s=2 * READY_S,
            interval_s=0.5,
            what=what,
            why_not=lambda: wrong[0],
            remaining=servers.remaining,
            hint=SEE_STATUS,
        )


async def apply_topology(
    deployment: Lab | Servers,
    topology: Topology,
    text: str,
    plan: Plan,
    work: Work,
    options: Words,
    progress: Progress,
) -> Outcome:
    """Carry out the ``work`` while measuring write downtime, then record the topology and its ``text`` as applied.

    Return the plan of what still differs, and each instance's outage. ``options`` are the command-line options that a
    resumed run needs again.

    Raises:
        TuchankaError: a step failed; the deployment's topology is the old one still.
    """
    if differences(changes.parse_topology(deployment, text), topology):
        hint = f"use absolute paths, or keep the file in {deployment.folder.topology_folder}"
        what = "its relative paths would resolve to other files in the deployment"
        raise DeploymentError(what, where=topology.source, hint=hint)
    if isinstance(deployment, Lab):
        keep_image(deployment.folder)
    transition, gaps = make_transition(deployment, topology), dict[str, Gap]()
    change = _begin_change(deployment, topology, text, plan, work)
    procedure = describe_apply(transition, plan, work, change, options, progress, gaps.update)
    try:
        await carry_out(transition.deployment, procedure, progress)
    except TuchankaError as error:
        if changes.read_unfinished_changes(deployment.path):
            why = f"{error.where and f'{error.where}: '}{error.what}"
            changes.record_outcome(deployment.path, change, f"failed: {why}")
        raise
    await end_stopping_changes(transition.deployment, work.clusters)
    rotation.note_clients(deployment)
    remaining = await plan_deployment(transition.deployment, topology)
    return Outcome(await _stamp_current_machines(transition.deployment, remaining), gaps)


def describe_apply(
    transition: Transition,
    plan: Plan,
    work: Work,
    change: ApplyRun,
    options: Words,
    progress: Progress,
    report: Callable[[dict[str, Gap]], object],
) -> Procedure:
    """Build the resumable procedure that takes the steps; ``report`` gets each instance's measured write outage.

    Its tasks prepare the machines, take the steps of ``work``, wait for health, record the ``change`` as applied, and
    update the replicas. ``options`` are the command-line options that a resumed run needs again.
    """
    deployment, stable = transition.deployment, transition.stable
    context = Context(transition, plan, work, progress, change.number)

    async def prepare() -> None:
        await machines.rewire_lab(deployment, transition.topologies, is_adding=True)
        for owner in plan.former_owners:
            with progress.step("take over", owner.machine):
                await former_owner.release_machine(deployment, owner)
        if await _open_firewalls(deployment, plan, "add", progress):
            await try_network(context, are_firewalls_open=True)
        for step in work.steps:
            await step.prepare(context)

    async def measure(act: Act) -> None:
        instances = [instance for name in work.serving for instance in stable.topology.cluster(name).instances]
        report(await watch_outages(stable, instances, act, progress))

    async def record() -> None:
        await machines.rewire_lab(deployment, transition.topologies, is_adding=False)
        await _open_firewalls(deployment, plan, "only", progress)
        if plan.keys or deployment.topology.environment.shares_state:
            keep_topology(deployment.folder, change.topology, deployment.at(transition.topologies[0]).snapshots())
        await _end_change(deployment, work, change)

    tasks = [Task("prepare", prepare), *(task for step in work.steps for task in step.list_tasks(context))]
    if not work.is_partial:
        tasks += Task("healthy", partial(_wait_for_service, context), is_measured=True), Task("record", record)
    undo = ("apply", "--revert", "--prune") if plan.keys and (work.serving or work.is_partial) else ()
    tasks = [replace(task, undo=undo or task.undo) for task in tasks]
    if not work.is_partial:
        tasks += (task for replica in plan.replicas.items() for task in UpdateReplica(*replica).list_tasks(context))
    names = (cluster.name for cluster in deployment.topology.clusters)
    clusters = tuple(name for name in names if name in work.clusters or name not in plan.idle)
    resume = ("apply", "--resume", *options)
    procedure = Procedure(ApplyEntry(), clusters, resume, tasks, lambda: deployment, measure=measure)
    if work.is_partial:
        rest = OpenChange(ApplyEntry.SUBJECT, clusters, resume, undo, state="unfinished", step="compare")
        return replace(procedure, find_rest=lambda: rest)
    if select_steps(work.steps, Rotation):
        return replace(procedure, entry=RotationEntry(), find_rest=partial(rotation.find_rest, deployment, clusters))
    return procedure


async def _open_firewalls(
    deployment: Deployment, plan: Plan, verb: Literal["add", "only"], progress: Progress
) -> bool:
    """Open the topology's ports (``only`` also closes stale ones); say whether any server has a firewall."""
    topology = deployment.topology

    async def open_on(name: str) -> bool:
        if not await has_firewall(topology, deployment.machine(name)):
            return False
        with progress.step("firewall", name):
            await open_ports(topology, deployment.machine(name), verb, list_openings(topology, name))
        return True

    names = () if topology.environment.owns_machines else needed_by(topology, topology.clusters)
    return any(await together(*(open_on(name) for name in names if name not in plan.silent)))


def _begin_change(deployment: Deployment, topology: Topology, text: str, plan: Plan, work: Work) -> ApplyRun:
    """Record and return a new run of ``apply`` for the topology and its ``text``, before any machine is touched."""
    others = (f"{difference.where}: {difference.subject}" for difference in work.taken if not difference.asked)
    installed = (f"{name}: installed" for name in plan.bare)
    of_steps = (entry for step in work.steps for entry in step.list_log_entries())
    changes.record_profile(deployment, topology)
    if not isinstance(deployment, Servers) or deployment.is_deployed:
        record_ids(deployment.path, deployment.topology, topology)
    change = changes.begin_change(deployment.path, (*plan.keys, *installed, *of_steps, *others), text)
    stamp_folder(deployment.path)
    if work.taken:
        changes.record_pending(deployment.path, find_outdated_paths(plan, work.taken))
    return change


async def _end_change(deployment: Deployment, work: Work, change: ApplyRun) -> None:
    """Record a change as done, with the CIB or DCS values that it has set, and delete its progress notes."""
    for name in {step.target for step in work.steps if step.changes_shared}:
        await record_shared(deployment, deployment.topology.cluster(name))
    changes.record_outcome(deployment.path, change, changes.DONE)
    changes.drop_notes(deployment.path)
    if not work.skips_updates:
        changes.record_pending(deployment.path, {})


async def _wait_for_service(context: Context) -> None:
    """Wait until the changed clusters are healthy, and serve under each of their new names and proxies."""
    deployment, plan, topology = context.deployment, context.plan, context.deployment.topology
    for cluster in context.list_serving_clusters():
        if find_member_changes(cluster, context.transition.topologies):  # an old copy may need a restore
            await up.bring_up(deployment, cluster, context.progress)
        else:
            await up.wait_healthy(deployment, cluster, context.progress)
    await _certify_new_names(context)
    proxies = {host.name for host in list_proxy_hosts(topology)} - {*plan.silent}
    if any(step.target in proxies or step.changes_proxy_access for step in context.work.steps):
        clusters = [cluster for cluster in topology.clusters if cluster.name not in {*plan.alone, *plan.idle}]
        await up.wait_for_proxies(deployment, proxies, clusters, context.progress)


async def _certify_new_names(context: Context) -> None:
    """Renew the running clusters' certificates if clients can reach the nodes under a new name or address."""
    deployment, earlier, work = context.deployment, context.transition.topologies, context.work
    running = work.clusters if select_steps(work.steps, ExchangeVoters) else work.serving
    new_endpoints = _collect_endpoints(deployment.topology) - set.intersection(*map(_collect_endpoints, earlier))
    if running and (new_endpoints or list_rewired(deployment.topology, earlier)):
        renewal.renew(deployment, Renewable.CERTIFICATES)
        for cluster in map(deployment.topology.cluster, running):
            await renewal.complete(deployment, cluster, context.progress)


def _collect_endpoints(topology: Topology) -> set[Vip | AnyMachine | str]:
    """Return the VIPs and the proxies, which certificates name, and the clusters whose replicas need those names."""
    vips = {vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips}
    reading = (cluster.name for cluster in topology.clusters if has_read_replicas(cluster))
    return {*vips, *list_proxy_hosts(topology), *reading}


async def _stamp_current_machines(deployment: Deployment, plan: Plan) -> Plan:
    """Record this tuchanka version on each older machine without differences; return the plan with those stamps."""
    differing = {difference.where for difference in plan.differences}
    current = [name for name, stamp in plan.stamps.items() if stamp.revision < REVISION and name not in differing]
    for name in current:
        await deployment.machine(name).put({RECORD: with_record(machine_files(deployment.topology, name))[RECORD]})
    return replace(plan, stamps={**plan.stamps, **dict.fromkeys(current, own_stamp())})
