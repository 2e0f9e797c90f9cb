"""The steps that change files and settings on machines that stay, with their reloads and restarts."""

from collections.abc import Sequence
from contextlib import nullcontext

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart, together, wait_until
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress, Silent
from tuchanka.cluster.health import against
from tuchanka.cluster.proxies import pause_clients
from tuchanka.manage.apply import changes, pending
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.files import activate_files, reset_and_reload, write_files
from tuchanka.manage.apply.planning.membership import find_member_changes
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.observe import observe_machine
from tuchanka.manage.apply.planning.plan import compare_machine
from tuchanka.manage.apply.planning.rehearsal import is_tried_late, try_step
from tuchanka.manage.apply.planning.step import Step
from tuchanka.manage.apply.planning.steps import Work, find_new_sql
from tuchanka.manage.apply.planning.update_order import RELOAD_UNITS
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.operations import up, update
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.stacks.common.replication_tls import secure_replication
from tuchanka.topology.types import Cluster, Instance

READY_S = 60.0
SEE_STATUS = "check 'tuchanka status'"


async def take_step_in_place(transition: Transition, step: Step, plan: Plan, work: Work, note: Note) -> None:
    """Take a step during which every node stays in its cluster."""
    deployment, stable = transition.deployment, transition.stable
    if is_tried_late(work):
        await try_step(transition, step)
    if step.action == "write":
        await write_files(deployment.machine(step.where), deployment.topology, step.subjects)
        await activate_files(deployment.machine(step.where), deployment.topology, step.subjects)
    elif step.action == "equip":
        await machines.equip_machine(deployment, [*transition.earlier.values()], step.where, step.subjects)
        await activate_files(deployment.machine(step.where), deployment.topology, step.subjects)
    elif step.action == "reload stack" and step.nodes:
        await _reload_lone_stack(deployment, step)
    elif step.action == "reload stack":
        await _reload_stack(deployment, stable, step, note)
    elif step.action == "share":
        cluster = deployment.topology.cluster(step.where)
        if find_member_changes(cluster, transition.topologies).devices > 0:
            await machines.ask_devices(deployment, cluster, Silent())
        await configuration_of(cluster).write_shared(deployment, cluster, step.subjects)
    elif step.action == "run sql":
        cluster = stable.topology.cluster(step.where)
        instance = cluster.instance(step.instance)
        primary = deployment.machine(await find_primary_node(stable, cluster, instance))
        for sql in find_new_sql(
            deployment.topology, transition.topologies[0], instance.name, deployment.secrets().services
        ):
            await psql(
                primary, instance.port, sql.statements, database=sql.database, programs=instance.paths.programs
            )
    else:
        await _take_server_step(deployment, stable, step, plan, work.taken, note)


async def _reload_stack(deployment: Deployment, stable: Deployment, step: Step, note: Note) -> None:
    cluster = stable.topology.cluster(step.where)
    stack, nodes = stack_of(cluster), deployment.nodes(cluster)
    await stack.wait_healthy(stable, cluster, note)
    await together(*(write_files(node, deployment.topology, step.subjects) for node in nodes))
    # A node that is lost now comes back with the new files, so the others must not go on with the old ones.
    _, failures = await apart(
        *(activate_files(node, deployment.topology, step.subjects, together=True) for node in nodes)
    )
    if failures:
        raise failures[0]
    for node in nodes:
        await activate_files(node, deployment.topology, step.subjects)
        pending.mark_done(deployment.path, node.name, step.subjects)
        await stack.wait_healthy(stable, cluster, note)


async def _reload_lone_stack(deployment: Deployment, step: Step) -> None:
    """Write the files on the nodes that answer; a node whose stack is stopped reads them when it starts."""
    topology, cluster = deployment.topology, deployment.topology.cluster(step.where)
    await together(*(write_files(deployment.machine(name), topology, step.subjects) for name in step.nodes))
    for node in (await stack_of(cluster).observe(deployment, cluster)).nodes:
        if node.name in step.nodes and (node.stack_running or node.silent):
            await activate_files(deployment.machine(node.name), topology, step.subjects, together=True)
            await activate_files(deployment.machine(node.name), topology, step.subjects)


async def restart_stack(deployment: Deployment, stable: Deployment, step: Step, progress: Progress) -> None:
    """Have each node leave the cluster, take the step's files, and rejoin."""
    cluster = stable.topology.cluster(step.where)
    for node in update.order_nodes(await up.wait_healthy(stable, cluster, progress)):
        if node not in step.nodes:
            continue
        absence = await stack_of(cluster).plan_absence(stable, cluster, node)
        changes.record_absent_node(deployment.path, node)
        await absence.leave(progress)
        with progress.step("rejoin", node) as note:
            await write_files(deployment.machine(node), deployment.topology, step.subjects)
            await deployment.machine(node).run(RELOAD_UNITS.split())
            await activate_files(deployment.machine(node), deployment.topology, step.subjects)
            pending.mark_done(deployment.path, node, step.subjects)
            await absence.rejoin(note)
        changes.record_absent_node(deployment.path, "")


async def _take_server_step(
    deployment: Deployment, stable: Deployment, step: Step, plan: Plan, taken: Sequence[Difference], note: Note
) -> None:
    cluster, primary = stable.topology.cluster_of(step.where), plan.primaries.get(step.instance, "")
    instance, stack, machine = cluster.instance(step.instance), stack_of(cluster), deployment.machine(step.where)
    own = [
        difference for difference in taken if (difference.where, difference.instance) == (step.where, step.instance)
    ]
    if step.action == "configure":
        await secure_replication(deployment, deployment.topology.cluster_of(step.where).instance(instance.name))
        restarts = any(difference.consequence == "restart" for difference in own)
        if restarts:
            await _checkpoint(deployment, instance, primary, step.where)
        await write_files(machine, deployment.topology, step.subjects)
        await reset_and_reload(machine, instance, step.resets)
        await _wait_in_force(deployment, instance, step.where, own, restarted=False)
        return
    await _wait_ready(stable, cluster, instance, primary, step.where, note)
    if step.action == "switchover":
        await switch_over(stable, cluster, instance, Silent(), measure=False)
    else:
        async with pause_clients(stable, instance, primary) if step.action == "restart primary" else nullcontext():
            await configuration_of(cluster).restart_in_place(stable, cluster, instance, step.where)
    await _wait_in_force(deployment, instance, step.where, own, restarted=True)
    await stack.wait_healthy(stable, cluster, note)


async def _checkpoint(deployment: Deployment, instance: Instance, primary: str, node: str) -> None:
    """Make a checkpoint, so that the node's next start is short and replays no WAL with higher settings.

    Raises:
        CommandFailed: the primary is one no more.
    """

    async def ask(name: str, statements: str) -> str:
        machine, programs = deployment.machine(name), instance.paths.programs
        return (await psql(machine, instance.port, statements, programs=programs)).stdout.strip()

    await checkpoint(deployment.machine(primary), instance.paths, instance.port)
    position, replayed = lsn(await ask(primary, "select pg_current_wal_flush_lsn();\n")), 0

    async def has_replayed() -> bool:
        nonlocal replayed
        replayed = lsn(await ask(node, "select coalesce(pg_last_wal_replay_lsn(), '0/0');\n"))
        return replayed >= position

    if node != primary:
        what = f"the replay of a checkpoint on {node}"
        await wait_until(
            has_replayed,
            deadline_s=READY_S,
            what=what,
            remaining=lambda: {node: position - replayed},
            hint=SEE_STATUS,
        )
        await checkpoint(deployment.machine(node), instance.paths, instance.port)


async def _wait_ready(
    deployment: Deployment, cluster: Cluster, instance: Instance, primary: str, node: str, note: Note
) -> None:
    """Wait until the node's server could be started again, and the other standbys could take over.

    Raises:
        DeploymentError: the primary has moved, so the order of the steps holds no longer.
    """
    why = ""

    async def is_ready() -> bool:
        nonlocal why
        state = await stack_of(cluster).observe(deployment, cluster, thorough=True)
        seen = state.instance(instance.name)
        if seen.primary not in {primary, None}:
            raise DeploymentError(
                f"the primary has moved to {seen.primary} meanwhile",
                where=instance.name,
                hint=SEE_STATUS,
                code="primary-moved",
            )
        reasons = [] if seen.primary else ["there is no primary"]
        for copy in seen.copies:
            if copy.node == node:
                reasons += [f"{node} {reason.says}" for reason in copy.found if reason.kind == "configuration"]
            elif copy.node != primary:
                found = against(state, instance.name, copy, planned=True)
                reasons += [f"{copy.node} {reason.says}" for reason in found if reason != copy.passed_over]
        why = next(iter(reasons), "")
        note(why)
        return not why

    what = f"readiness for a restart on {node}"
    await wait_until(is_ready, deadline_s=READY_S, interval_s=1, what=what, why_not=lambda: why, hint=SEE_STATUS)


async def _wait_in_force(
    deployment: Deployment, instance: Instance, node: str, taken: Sequence[Difference], *, restarted: bool
) -> None:
    """Wait until the differences are gone or, before a restart, until they need only the restart."""
    wanted, why = render_wanted(node, deployment.topology, (), {}), ""
    subjects = {(difference.instance, difference.subject) for difference in taken}

    async def is_in_force() -> bool:
        nonlocal why
        observed = await observe_machine(deployment.machine(node), wanted, [instance])
        left = [
            f"{difference.subject} {difference.lines[-1]}"
            for difference in compare_machine(deployment.topology, wanted, observed)
            if (difference.instance, difference.subject) in subjects
            and (restarted or (difference.origin, difference.consequence) != ("pending", "restart"))
        ]
        why = next(iter(left), "") if observed.servers else "the server doesn't answer"
        return not why

    what = f"the change of {instance.name} on {node}"
    await wait_until(is_in_force, deadline_s=READY_S, interval_s=0.5, what=what, why_not=lambda: why, hint=SEE_STATUS)
