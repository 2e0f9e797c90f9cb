"""The sequences of ``detach``: planned, after a disaster, and the rescue of a delayed replica."""

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from tuchanka.api.call import Call
from tuchanka.api.opening import load_topology, lock_deployment, lock_servers, require_recent_nodes
from tuchanka.api.recovery_times import read_recovery_time
from tuchanka.api.running import run
from tuchanka.base.errors import InputError, TuchankaError
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.replicas.keepers import read_mark
from tuchanka.cluster.replicas.marks import OLD_AUTHORITY
from tuchanka.machines.servers import without_login_retries
from tuchanka.manage.procedure.record import end_stopping_changes
from tuchanka.manage.procedure.tasks import carry_out
from tuchanka.manage.replicas import disaster, handover, promotion, rescue


@dataclass(frozen=True, slots=True)
class Detachment:
    """What a detach does and loses; it is ``detached`` when that is done."""

    cluster: str
    steps: Sequence[str] = ()
    losses: Sequence[str] = ()
    detached: bool = False


Review = Callable[[Detachment], bool]
"""Shows a plan, and says whether it is carried out."""


def detach_replica(call: Call, name: str, review: Review, *, is_disaster: bool, force: bool = False) -> Detachment:
    """Promote a replica to a single server in place of its cluster, if ``review`` accepts; return the plan.

    With ``is_disaster``, the nodes are lost. ``force`` then accepts an unpromotable replica, or lost archived WAL.
    """
    topology, _ = load_topology(call)
    cluster, replica = topology.find_replica(name)
    if not topology.on_servers:
        hint = "a lab supports only --at, for a delayed replica"
        raise InputError("only a replica on servers can take over", where=name, hint=hint, code="unsupported")
    disaster.check_successor(replica, is_disaster=is_disaster, force=force)
    servers = run(promotion.open_replica(topology, name, force=force))
    if servers is None:
        return Detachment(cluster.name, detached=True)
    plan = Detachment(cluster.name, [f"{name}: promote the replica, and leave it as a plain PostgreSQL service"])
    if run(read_mark(servers.machine(name), OLD_AUTHORITY)):  # after this mark, only the replica is needed
        plan = _take_if_accepted(call, plan, review, partial(promotion.finish_detach, servers, name))
        if plan.detached and not is_disaster:
            _end_record(call, plan.cluster)
        return plan
    if is_disaster:
        return _abandon(call, servers, name, plan, review, force=force)
    return _hand_over(call, servers, name, plan, review)


def _take_if_accepted(
    call: Call, plan: Detachment, review: Review, work: Callable[[Progress], Coroutine[Any, Any, object]]
) -> Detachment:
    """Do the ``work`` of a plan if ``review`` accepts it; return the plan, marked as ``detached`` in that case."""
    if not review(plan):
        return plan
    with call.frontend.show_progress() as progress:
        run(work(progress))
    return replace(plan, detached=True)


def _end_record(call: Call, cluster: str) -> None:
    """Record on the old nodes that an interrupted detach (a replica's takeover) is complete, or else only warn."""
    try:
        with without_login_retries(), lock_servers(call) as servers:
            run(end_stopping_changes(servers, [cluster]))
    except TuchankaError as error:
        call.frontend.warn(f"the old nodes may still show the detach as unfinished: {error.what}")


def _hand_over(call: Call, replica: Servers, name: str, plan: Detachment, review: Review) -> Detachment:
    """If ``review`` accepts, stop the cluster for good and promote the replica ``name`` once it has all WAL."""

    async def work(progress: Progress) -> None:
        await carry_out(servers, handover.describe_detach(servers, replica, name, progress), progress)

    with lock_servers(call) as servers:
        require_recent_nodes(call, servers)
        first = f"{plan.cluster}: stop the cluster for good", f"{name}: replay all WAL, so that no commit is lost"
        plan = replace(plan, steps=[*first, *plan.steps], losses=run(handover.check_planned(servers, name)))
        return _take_if_accepted(call, plan, review, work)


def _abandon(call: Call, servers: Servers, name: str, plan: Detachment, review: Review, *, force: bool) -> Detachment:
    """If ``review`` accepts the losses, promote the replica ``name`` without the lost nodes and their lock."""

    async def work(progress: Progress) -> None:
        await carry_out(servers, disaster.describe_disaster(servers, name, progress, force=force), progress)

    with call.frontend.show_progress() as progress, progress.step("inspect", name) as note:
        plan = replace(plan, losses=run(disaster.check_disaster(servers, name, note, force=force)))
    return _take_if_accepted(call, plan, review, work)


def rescue_replica(call: Call, name: str, time: str, review: Review) -> Detachment:
    """If ``review`` accepts the plan, recover a delayed replica to a time as an isolated copy; return the plan."""
    topology, _ = load_topology(call)
    cluster, replica = topology.find_replica(name)
    at = read_recovery_time(call, time, topology.timezone)
    if not (replica.delay_s and at):
        hint = "run 'tuchanka archive restore INSTANCE --at TIME' for an earlier time"
        raise InputError(
            "has no delay, so it has already replayed that time", where=name, hint=hint, code="unsupported"
        )
    plan = Detachment(cluster.name, [f"{name}: recover to {rescue.format_target(at)}, and serve an isolated copy"])
    with lock_deployment(call) as deployment:
        plan = replace(plan, losses=run(rescue.check_rescue(deployment, name, at)))
        if not review(plan):
            return plan
        with call.frontend.show_progress() as progress:
            results = run(rescue.rescue_replica(deployment, name, at, progress))
    for instance, result in results.items():
        call.frontend.inform(f"{instance}: {result}")
    return replace(plan, detached=True)
