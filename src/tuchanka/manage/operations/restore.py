"""Makes failed nodes standbys again; a cluster without a running copy gets its primaries first."""

from dataclasses import dataclass

from tuchanka.base.errors import InputError, UnknownName
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Restore
from tuchanka.cluster.contract.stack import require_part, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import make_ready
from tuchanka.manage.install import renewal
from tuchanka.manage.operations.losses import require_consent_to_return
from tuchanka.manage.operations.up import prepare_boot
from tuchanka.migrations.servers.older_nodes import prepare_start
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.discarded_wal import WalVanished, find_discarded, save_wal
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """What to restore: an instance on a node, all on a node, or all nodes that need it.

    ``force``: also over data that may be the only copy.
    """

    cluster: Cluster
    node: str | None = None
    instance: str | None = None
    force: bool = False

    @property
    def nodes(self) -> list[str]:
        """The names of the nodes that may be restored."""
        return [node.name for node in self.cluster.nodes if self.node in {None, node.name}]


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """What is known before a restore. The user has to confirm ``cold``; the nodes are planned after it."""

    request: RestoreRequest
    cold: ColdStart | None = None
    of_node: Restore | None = None


async def plan_restore(deployment: Deployment, request: RestoreRequest, progress: Progress) -> RestorePlan:
    """Plan a restore. No data is changed, but machines are powered on and get pending passwords.

    Raises:
        InputError: the node hasn't the instance, or the stack leaves no such choice.
        RestoreRefused, DeploymentError: the restore could lose data, or would not help.
    """
    await renewal.catch_up(deployment, request.cluster, progress, request.nodes)
    return await _plan(deployment, request, progress)


async def _plan(deployment: Deployment, request: RestoreRequest, progress: Progress) -> RestorePlan:
    """Plan the restore of failed servers: a cold start if no server runs, else the steps of the named node.

    Without a node, the standbys' steps are planned later. Raises if a cold start could lose acknowledged commits,
    unless the request has ``force``.
    """
    cluster, stack = request.cluster, stack_of(request.cluster)
    if request.force or request.instance:
        _require_planned_restores(request)
    on_node = [instance.name for instance in cluster.instances if request.node in instance.nodes]
    if request.instance is not None and request.instance not in on_node:
        raise UnknownName("instance", request.instance, on_node)
    await prepare_boot(deployment, cluster, progress)
    cold = await stack.plan_cold_start(deployment, cluster, "restore", progress)
    if cold is not None and cold.refuse is not None and not request.force:
        cold.refuse()
    if cold is not None or request.node is None:
        return RestorePlan(request, cold)
    return RestorePlan(
        request,
        None,
        await stack.plan_restore(deployment, cluster, request.node, request.instance, force=request.force),
    )


async def preview_restore(
    deployment: Deployment, request: RestoreRequest, progress: Progress
) -> tuple[PlannedStep, ...]:
    """Return the steps of a restore, as far as they are known; refuse in the same cases as ``plan_restore``."""
    _require_planned_restores(request)
    plan = await _plan(deployment, request, progress)
    if first := plan.cold or plan.of_node:
        return first.steps
    return await stack_of(request.cluster).plan_restore_all(deployment, request.cluster, force=request.force)


async def plan_standalone(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> Restore:
    """Plan ``restore --standalone``, after which the last node serves without its cluster."""
    plan = require_part(stack_of(cluster).plan_standalone, cluster)
    await prepare_boot(deployment, cluster, progress)
    return await plan(deployment, cluster, node)


async def restore_copies(deployment: Deployment, plan: RestorePlan, progress: Progress) -> tuple[PlannedStep, ...]:
    """Carry out a planned restore, and return the steps that the nodes needed."""
    if plan.cold is not None:
        await promote_copies(deployment, plan.request.cluster, plan.cold, progress)
    elif plan.request.node is None:
        await prepare_start(deployment, plan.request.cluster, ())
    return await restore_standbys(deployment, plan, progress)


async def promote_copies(deployment: Deployment, cluster: Cluster, cold: ColdStart, progress: Progress) -> None:
    """Promote the copies that a cold start has chosen, and give the cluster its pending passwords."""
    await prepare_start(deployment, cluster, cold.away)
    await cold.carry_out(progress)
    await renewal.catch_up(deployment, cluster, progress)


async def restore_standbys(deployment: Deployment, plan: RestorePlan, progress: Progress) -> tuple[PlannedStep, ...]:
    """Restore the requested copies from the running primaries, and return the steps that the nodes needed."""
    request, stack = plan.request, stack_of(plan.request.cluster)
    await require_consent_to_return(deployment, request.cluster, request.nodes)
    saved = () if stack.plans_restores else await _save_discarded_wal(deployment, request, progress)
    if request.node is None:
        away = plan.cold.away if plan.cold else ()
        return (
            *saved,
            *await stack.restore_all(deployment, request.cluster, progress, force=request.force, away=away),
        )
    if plan.cold is not None and await _has_only_primaries(deployment, request):
        return saved
    of_node = plan.of_node or await stack.plan_restore(
        deployment, request.cluster, request.node, request.instance, force=request.force
    )
    await of_node.carry_out(progress)
    return (*saved, *of_node.steps)


async def _has_only_primaries(deployment: Deployment, request: RestoreRequest) -> bool:
    """Say whether every requested copy on the node is a primary, so that a cold start has left nothing to restore."""
    state = await stack_of(request.cluster).observe(deployment, request.cluster)
    on_node = [instance.name for instance in request.cluster.instances if request.node in instance.nodes]
    return {state.instance(name).primary for name in on_node if request.instance in {None, name}} == {request.node}


async def _save_discarded_wal(
    deployment: Deployment, request: RestoreRequest, progress: Progress
) -> tuple[PlannedStep, ...]:
    """Save the WAL of former primaries before they are started under a stack that rewinds them by itself."""
    state, steps = await stack_of(request.cluster).observe(deployment, request.cluster), []
    for instance in request.cluster.instances:
        primary = state.instance(instance.name).writable_primary
        for node in (node for node in instance.nodes if request.node in {None, node} and not state.node(node).silent):
            machine = deployment.machine(node)
            await make_ready(machine)
            await storage.run_as_root(machine, "mount", instance.paths.storage)
            await refuse_other_server(machine, instance.paths, instance.port)
            if primary is None:
                continue
            if wal := await find_discarded(machine, instance.paths, deployment.machine(primary.node), instance.port):
                with progress.step("restore", node) as note:
                    text = f"{instance.name}: {wal.description}"
                    note(text)
                    try:
                        await save_wal(machine, instance.paths, wal)
                    except WalVanished:  # a Patroni that starts on boot rewinds the data by itself
                        text += "; the saved WAL is incomplete, because the rewind had already begun"
                        note(text)
                steps.append(PlannedStep("save-wal", instance.name, text))
    return tuple(steps)


async def reinitialise_standby(
    deployment: Deployment, cluster: Cluster, instance: Instance, node: str, progress: Progress
) -> None:
    """Have the stack delete a standby's data, and copy it again from the primary."""
    with progress.step("base backup", node):
        await require_part(stack_of(cluster).reinitialise, cluster)(deployment, cluster, instance, node)


def _require_planned_restores(request: RestoreRequest) -> None:
    """Refuse an option of ``restore`` if the stack itself chooses the method."""
    if not stack_of(request.cluster).plans_restores:
        name = request.node or request.cluster.name
        what = (
            f"{request.cluster.stack.capitalize()} itself chooses the method of a restore, "
            "so this option is not supported"
        )
        raise InputError(what, where=name, hint=f"run 'tuchanka restore {name}'", code="unsupported")
