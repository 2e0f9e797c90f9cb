"""Switches an instance over, and restores nodes and clusters."""

from collections.abc import Callable, Coroutine, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from tuchanka.api.call import Call
from tuchanka.api.opening import lock_deployment
from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.cluster.archive.ownership import locate_own_archive
from tuchanka.cluster.blank import refuse_blank
from tuchanka.cluster.consent import ACCEPTED, Loss, LossNotConfirmed
from tuchanka.cluster.contract.operate import Switch
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.replicas import marks
from tuchanka.cluster.replicas.keepers import restore_replica
from tuchanka.machines.servers import without_login_retries
from tuchanka.manage.operations import forced_start, recovery, restore, up
from tuchanka.manage.operations.outage import Watched
from tuchanka.manage.operations.restore import RestoreRequest
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.manage.procedure.record import end_stopping_changes
from tuchanka.manage.procedure.tasks import carry_out
from tuchanka.migrations.servers.older_nodes import prepare_start
from tuchanka.postgres.prewarm import PREWARM_S
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster

type Work[T] = Callable[[Progress], Coroutine[Any, Any, T]]


def run_with_consent[T](call: Call, work: Work[T], resume: Work[T] | None = None) -> T:
    """Run ``work`` and return its result; if it would lose commits or a logical slot, ask the user first.

    The work stops with ``LossNotConfirmed``. After the confirmation, ``resume`` runs, or else the work is repeated.
    """
    accepted: frozenset[Loss] = frozenset()
    while True:
        try:
            with ACCEPTED.set(accepted), call.frontend.show_progress() as progress:
                return run(work(progress))
        except LossNotConfirmed as stop:
            call.frontend.confirm(stop.action)
            call.frontend.warn(f"this will {stop.action}")
            accepted, work = accepted.union(stop.losses), resume or work


def switch_primary(
    call: Call,
    instance: str,
    to: str | None,
    report: Callable[[Watched[Switch]], object],
    *,
    prewarm_s: float = PREWARM_S,
) -> Watched[Switch]:
    """Move an instance's primary to the node ``to`` or to the best standby, and wait until the cluster is healthy.

    ``report`` gets the result before that wait, which fails if the former primary doesn't return as a standby.
    """
    with lock_deployment(call) as deployment:
        cluster = deployment.topology.cluster_with_instance(instance)
        switch = partial(switch_over, deployment, cluster, cluster.instance(instance))
        done = run_with_consent(call, partial(switch, to=to, prewarm_s=prewarm_s, is_own_change=True))
        report(done)
        with call.frontend.show_progress() as progress:
            run(up.wait_healthy(deployment, cluster, progress))
    return done


@dataclass(frozen=True, slots=True)
class RestoreResult:
    """The steps of a restore. ``is_complete``: they are all that was done, so no step means that nothing was done."""

    steps: tuple[PlannedStep, ...]
    is_complete: bool = True


def restore_target(
    call: Call,
    target: str,
    instance: str | None = None,
    *,
    force: bool = False,
    from_archive: bool = False,
    archive_paths: Sequence[str] = (),
    standalone: bool = False,
    dry_run: bool = False,
    announce: Callable[[tuple[PlannedStep, ...]], object] = lambda _: None,
) -> RestoreResult:
    """Restore a node as a standby, or all nodes of a cluster that need it.

    The frontend has to confirm a restore that may lose data. ``announce`` gets a node's steps if they are known
    before the restore starts. A ``dry_run`` does not wait for a server that cannot be reached.

    Raises:
        RestoreRefused: the restore could destroy the only copy of some data; ``force`` overrides that.
    """
    with without_login_retries() if dry_run else nullcontext(), lock_deployment(call) as deployment:
        run(refuse_blank(deployment, target))
        if deployment.topology.is_replica(target) and not (from_archive or archive_paths or standalone):
            return _restore_replica(call, deployment, target, instance, force=force, dry_run=dry_run)
        is_cluster = any(cluster.name == target for cluster in deployment.topology.clusters)
        cluster = deployment.topology.cluster(target) if is_cluster else deployment.topology.cluster_of(target)
        if is_cluster and instance is not None:
            what = f"{target} is a cluster, but an instance can be named only after a node"
            raise InputError(what, hint="run 'tuchanka restore NODE INSTANCE'")
        if from_archive and not is_cluster:
            raise InputError(
                f"{target} is a node; --from-archive is for clusters",
                hint=f"pass the name of its cluster, {cluster.name}",
            )
        if archive_paths and not from_archive:
            raise InputError("--archive-path is only for --from-archive", hint="pass --from-archive, too")
        if standalone and (is_cluster or instance or from_archive):
            raise InputError("--standalone is for one whole node", hint="run 'tuchanka restore NODE --standalone'")
        if not dry_run:
            require_start_permit(call, deployment, cluster)
        if standalone:
            return _run_standalone(call, deployment, cluster, target, dry_run=dry_run)
        request = RestoreRequest(cluster, None if is_cluster else target, instance, force)
        if from_archive:
            return _restore_from_archive(
                call, deployment, request, [path.rstrip("/") for path in archive_paths], dry_run=dry_run
            )
        with call.frontend.show_progress() as progress:
            if dry_run:
                return RestoreResult(run(restore.preview_restore(deployment, request, progress)))
            plan = run(restore.plan_restore(deployment, request, progress))
        _confirm_cold_start(call, deployment, cluster, plan.cold)
        if plan.of_node and plan.of_node.steps:
            announce(plan.of_node.steps)
        plan_again = partial(restore.restore_standbys, deployment, replace(plan, of_node=None))
        steps = run_with_consent(call, partial(_take_restore, deployment, plan), plan_again)
        run(recovery.discard_successors(deployment, cluster))
        run(end_stopping_changes(deployment, [cluster.name]))
        if is_cluster:
            _report_absent_nodes(call, cluster, plan.cold.away if plan.cold else ())
        return RestoreResult(steps, stack_of(cluster).plans_restores and plan.cold is None)


async def _take_restore(
    deployment: Deployment, plan: restore.RestorePlan, progress: Progress
) -> tuple[PlannedStep, ...]:
    """Carry out a confirmed restore, and return its steps; a start without any running copy is journaled."""
    if plan.cold is None:
        return await restore.restore_copies(deployment, plan, progress)
    steps: list[PlannedStep] = []
    procedure = forced_start.describe_restore(deployment, plan.request, plan.cold, progress, steps.extend)
    await carry_out(deployment, procedure, progress)
    return tuple(steps)


def start_cluster(call: Call, name: str) -> None:
    """Start a cluster on every node, and wait until it is healthy. The frontend has to confirm a possible loss."""
    with lock_deployment(call) as deployment:
        cluster = deployment.topology.cluster(name)
        require_start_permit(call, deployment, cluster)
        with call.frontend.show_progress() as progress:
            cold = run(up.plan_start(deployment, cluster, progress))
        _confirm_cold_start(call, deployment, cluster, cold)

        async def start(progress: Progress) -> None:
            if cold is None:
                await up.start_cluster(deployment, cluster, None, progress)
            else:
                procedure = forced_start.describe_cluster_start(deployment, cluster, cold, progress)
                await carry_out(deployment, procedure, progress)

        run_with_consent(call, start, partial(up.finish_cold_start, deployment, cluster, cold) if cold else None)
        run(end_stopping_changes(deployment, [name]))
        _report_absent_nodes(call, cluster, cold.away if cold else ())


def _restore_replica(
    call: Call, deployment: Deployment, name: str, instance: str | None, *, force: bool, dry_run: bool
) -> RestoreResult:
    """Make the replica ``name`` follow its cluster again, for one ``instance`` or all; return the steps.

    ``force`` discards data that only the replica has, and ``dry_run`` only plans.
    """
    cluster = deployment.topology.find_replica(name)[0]
    instances = [cluster.instance(instance)] if instance else cluster.instances
    with call.frontend.show_progress() as progress:
        return RestoreResult(
            run(restore_replica(deployment, name, instances, progress, force=force, dry_run=dry_run))
        )


def require_start_permit(call: Call, deployment: Deployment, cluster: Cluster) -> None:
    """Before a cluster starts, raise if a replica was promoted in its place, and warn if a replica is silent.

    A replica's takeover (``detach``) that has not promoted yet is cancelled.
    """
    for name in run(marks.permit_start(deployment, cluster)):
        call.frontend.warn(f"the replica {name} does not answer; if it was promoted, there will be two primaries")


def _run_standalone(
    call: Call, deployment: Deployment, cluster: Cluster, node: str, *, dry_run: bool
) -> RestoreResult:
    """After a confirmation, promote a node's copies without the cluster manager, a VIP or failover."""
    with call.frontend.show_progress() as progress:
        plan = run(restore.plan_standalone(deployment, cluster, node, progress))
    if not dry_run:
        steps = "; ".join(step.text for step in plan.steps)
        call.frontend.confirm(f"{steps}. The other nodes must be off, or there are two primaries")
        run(prepare_start(deployment, cluster, away={other.name for other in cluster.nodes} - {node}))
        with call.frontend.show_progress() as progress:
            procedure = forced_start.describe_standalone(deployment, cluster, node, plan, progress)
            run(carry_out(deployment, procedure, progress))
        call.frontend.inform(
            f"{node} accepts writes at {find_client_address(cluster.node(node))}, "
            "without a VIP and without failover: "
            f"run 'tuchanka up {cluster.name}' when the other machines are back"
        )
    return RestoreResult(plan.steps)


def _restore_from_archive(
    call: Call, deployment: Deployment, request: RestoreRequest, paths: Sequence[str], *, dry_run: bool
) -> RestoreResult:
    """After a confirmation, recover a whole cluster from its archive, or from the archives at ``paths``."""
    with call.frontend.show_progress() as progress:
        plan = run(recovery.plan_total_loss(deployment, request.cluster, progress, force=request.force, paths=paths))
    for name, point in plan.points.items():
        call.frontend.inform(f"{name}: {point.describe()}")
    if not dry_run:
        others = ", ".join(dict.fromkeys(source.path for source in plan.sources.values()))
        whose = f"the archive {others}" if others else "its archive"
        off = f". {' and '.join(plan.away)} must be off, or there are two primaries" if plan.away else ""
        call.frontend.confirm(f"restore {request.cluster.name} from {whose}; this discards {plan.discards}{off}")
        with call.frontend.show_progress() as progress:
            results = run(recovery.recover_from_archive(deployment, plan, progress))
        for name, result in results.items():
            call.frontend.inform(f"{name}: {result}")
        for name in plan.sources:
            new_archive = locate_own_archive(deployment, name)
            call.frontend.inform(
                f"{name}: the new archive is {new_archive}; 'tuchanka archive status' shows its backups"
            )
        _report_absent_nodes(call, request.cluster, plan.away)
    return RestoreResult(tuple(plan.steps))


def _confirm_cold_start(call: Call, deployment: Deployment, cluster: Cluster, cold: ColdStart | None) -> None:
    """If there is a plan ``cold`` to start a cluster without a primary, have the user confirm its chosen copies."""
    if cold is not None:
        for line in run(marks.describe_replicas(deployment, cluster)):
            call.frontend.warn(line)
        loss = "commits that only other nodes have are lost"
        call.frontend.confirm(f"start {cluster.name}, which has no primary, with {cold.choice}: {loss}")


def _report_absent_nodes(call: Call, cluster: Cluster, away: Sequence[str]) -> None:
    if absent := ", ".join(away):
        call.frontend.inform(
            f"{cluster.name} runs without {absent}: run 'tuchanka restore {cluster.name}' when the node is reachable"
        )
