"""Makes backups, and restores from the archive: to a temporary server, in place (PITR), or after a total loss."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.waiting import together
from tuchanka.cluster.archive import ownership, refill
from tuchanka.cluster.archive.backup import make_backup, must_be_archived
from tuchanka.cluster.archive.refill import PlannedRefill, stays_behind
from tuchanka.cluster.contract.restore import PlannedStep, Refill
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.power import switch_on
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import make_ready
from tuchanka.manage.moves import record
from tuchanka.manage.moves.engine import end_revived
from tuchanka.manage.moves.guards import must_not_undo_hand_over
from tuchanka.manage.operations.up import prepare_boot
from tuchanka.manage.procedure.tasks import Procedure, Task, carry_out
from tuchanka.node.archive import aside as temporary
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.contents import ArchiveStatus, archive_status, info
from tuchanka.node.archive.owner import StoredArchive, find_write_obstacle
from tuchanka.node.archive.paths import keeper_unit
from tuchanka.node.archive.pgbackrest import Backup, Unavailable
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.archive.verify import verify_files
from tuchanka.topology.types import Cluster, Instance


def select_archived_instances(deployment: Deployment, name: str | None) -> tuple[tuple[Cluster, Instance], ...]:
    """Return the archived instance of this name, or all archived instances.

    Raises:
        DeploymentError: it isn't, or none is.
    """
    if name is not None:
        cluster = deployment.topology.cluster_with_instance(name)
        must_be_archived(deployment, cluster.instance(name))
        return ((cluster, cluster.instance(name)),)
    if deployment.topology.archive is None:
        hint = "see docs/how-to/archive.md to configure an archive"
        raise DeploymentError("has no archive", where=deployment.topology.source, hint=hint, code="no-archive")
    return tuple(
        (cluster, instance)
        for cluster in deployment.topology.clusters
        if any(deployment.made(node.name) for node in cluster.nodes)
        for instance in cluster.instances
        if instance.archive
    )


async def read_status(
    deployment: Deployment, cluster: Cluster, instance: Instance, *, whole: bool = False
) -> ArchiveStatus:
    """Return the archive's status as the primary sees it; ``whole`` looks for gaps since the first backup."""
    node = await find_primary_node(deployment, cluster, instance)
    machine = deployment.machine(node)
    status = await archive_status(machine, node, instance.name, instance.port, whole=whole)
    status = replace(status, path=ownership.locate_own_archive(deployment, instance.name))
    if status.problem:
        return status
    try:
        found = await info(machine, instance.name)
        obstacle = await find_write_obstacle(machine, instance.name, instance.port, instance.postgresql, found)
    except Unavailable as error:
        return replace(status, problem=str(error))
    return replace(status, unowned=obstacle)


async def begin_archive(deployment: Deployment, instance: Instance, primary: str, progress: Progress) -> str:
    """Give a running instance a new, empty archive, start its first backup, and return the archive's path."""
    with progress.step("begin", instance.name):
        await together(*(deployment.machine(node).run(["true"]) for node in instance.nodes))  # all or none switch
        await ownership.switch_archive(deployment, instance)
        await ownership.end_reading(deployment, instance)
        machine = deployment.machine(primary)
        if problem := await ownership.create_archive(machine, instance.name, is_running=True):
            what = f"the archive of {instance.name} can't be created: {problem}"
            hint = "correct the cause, then repeat the command"
            raise DeploymentError(what, where=primary, hint=hint, code="no-own-archive")
        await machine.run(["systemctl", "start", "--no-block", f"{keeper_unit(instance.name)}.service"])
    return ownership.locate_own_archive(deployment, instance.name)


async def back_up(
    deployment: Deployment, instance: Instance, primary: str, kind: pgbackrest.Kind, progress: Progress
) -> Backup:
    """Make a backup now, on the node with the primary."""
    with progress.step("backup", primary) as note:
        return await make_backup(
            deployment.machine(primary), primary, instance.name, kind, instance.postgresql, instance.port, note
        )


@dataclass(frozen=True, slots=True)
class Verification:
    """The archives that were read, instance → its damaged files, and why others could not be read."""

    seen: list[ArchiveStatus]
    damaged: dict[str, tuple[str, ...]]
    failed: list[TuchankaError]


async def verify_archives(deployment: Deployment, name: str | None, progress: Progress) -> Verification:
    """Verify every file in the archive of the named instance, or of all instances."""
    found = Verification([], {}, [])
    for cluster, instance in select_archived_instances(deployment, name):
        try:
            node = await find_primary_node(deployment, cluster, instance)
            with progress.step("verify", instance.name):
                found.damaged[instance.name] = await verify_files(deployment.machine(node), node, instance.name)
                found.seen.append(await read_status(deployment, cluster, instance, whole=True))
        except TuchankaError as error:
            found.failed.append(error)
    return found


async def plan_aside(
    deployment: Deployment,
    instance: Instance,
    target: Target,
    aside: Aside,
    progress: Progress,
    *,
    dry_run: bool,
    path: str = "",
) -> RecoveryPoint | None:
    """Resolve the target of a temporary server, or refuse what the archive or the node can't provide."""
    if path and (sources := await ownership.find_foreign_sources(deployment, [instance], [path])):
        point = await refill.resolve_in(deployment, instance, sources[instance.name], target, progress)
        await temporary.check_aside(deployment.machine(aside.node), aside, point.backup.size)
        return point
    backup_bytes = await refill.check_backups(deployment, instance, aside.node, target)
    await temporary.check_aside(deployment.machine(aside.node), aside, backup_bytes)
    return await refill.find_point(deployment, instance, aside.node, target, progress, dry_run=dry_run)


async def restore_aside(
    deployment: Deployment, instance: Instance, target: Target, aside: Aside, progress: Progress, *, path: str = ""
) -> Recovered:
    """Recover to a temporary server, from the instance's own archive or from the archive at ``path``."""
    point = await plan_aside(deployment, instance, target, aside, progress, dry_run=False, path=path)
    assert point is not None  # noqa: S101 - only a dry run leaves a target unresolved
    with progress.step("aside", aside.node) as note:
        subnet = str(deployment.topology.subnet_of(aside.node))
        return await temporary.make_aside(deployment.machine(aside.node), aside, point, subnet, note, path)


async def discard_aside(deployment: Deployment, instance: Instance, node: str, progress: Progress) -> bool:
    """Delete the temporary server on the node, and say whether there was one."""
    with progress.step("discard", node):
        aside = Aside(instance.name, instance.postgresql, node, 0, instance.paths.found)
        return await temporary.discard_aside(deployment.machine(node), aside)


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The copies to restore from the archive and promote, up to ``target`` or to the end of the archive.

    ``points`` says for each instance where its recovery will end, and ``outside`` what doesn't go back with it.
    ``sources`` has the archive of each instance that is not restored from its own archive.
    """

    cluster: Cluster
    refills: tuple[Refill, ...]
    points: Mapping[str, RecoveryPoint]
    steps: tuple[PlannedStep, ...]
    target: Target | None = None
    outside: tuple[str, ...] = ()
    sources: Mapping[str, StoredArchive] = field(default_factory=dict)
    away: tuple[str, ...] = ()
    """The nodes without which the cluster is recovered."""
    is_forced: bool = False

    @property
    def discards(self) -> str:
        """A description of the data that the recovery discards."""
        return (
            "; ".join(copy.discards for copy in self.refills if copy.discards)
            or "all changes that are not in the archive"
        )


async def plan_total_loss(
    deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool = False, paths: Collection[str] = ()
) -> RecoveryPlan:
    """Power the machines on, and plan the restore of a cluster that has no copy left; ``paths`` choose archives.

    Raises:
        RestoreRefused: a copy is left, which ``force`` gives up; or several archives may be meant.
    """
    await prepare_boot(deployment, cluster, progress)
    away: tuple[str, ...] = ()
    if stack_of(cluster).plans_restores:  # see start_from_archive
        away = await switch_on(deployment, cluster)
    else:
        await together(*map(make_ready, deployment.machines_of((cluster,))))
    reachable = [refill.leave_nodes_out(instance, away) for instance in cluster.instances]
    sources = await ownership.find_foreign_sources(deployment, reachable, paths)
    planned = await refill.plan_total_loss(deployment, cluster, progress, force=force, sources=sources, away=away)
    return replace(_make_plan(deployment, cluster, planned, sources), away=away, is_forced=force)


async def plan_point_in_time(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    target: Target,
    progress: Progress,
    *,
    dry_run: bool = False,
    path: str = "",
) -> RecoveryPlan:
    """Plan the point-in-time recovery of a whole instance, from its archive or that at ``path``; change no data."""
    if target != LATEST:
        must_not_undo_hand_over(record.read_all(deployment.path), instance.name, target.at)
    sources = await ownership.find_foreign_sources(deployment, [instance], [path]) if path else {}
    source = sources.get(instance.name)
    planned = await refill.plan_point_in_time(deployment, instance, target, progress, dry_run=dry_run, source=source)
    outside = await _find_left_behind(deployment, cluster, instance)
    return replace(_make_plan(deployment, cluster, [planned], sources), target=target, outside=outside)


async def recover_from_archive(
    deployment: Deployment, plan: RecoveryPlan, progress: Progress
) -> dict[str, Recovered]:
    """Carry out a recovery, wait until the cluster is healthy, and return the result for each instance."""
    results: dict[str, Recovered] = {}
    await carry_out(deployment, describe_recovery(deployment, plan, progress, results.update), progress)
    return results


def describe_recovery(
    deployment: Deployment, plan: RecoveryPlan, progress: Progress, report: Callable[[dict[str, Recovered]], object]
) -> Procedure:
    """Return the procedure of a recovery; ``report`` gets the result for each instance."""
    cluster, names, warnings = plan.cluster, [copy.instance for copy in plan.refills], []

    async def push() -> None:
        for name in names:  # an interrupted restore may have left the node reading another archive
            if name not in plan.sources:
                await ownership.end_reading(deployment, refill.leave_nodes_out(cluster.instance(name), plan.away))
        if plan.target is not None:
            # The commits after the target stay in the archive, if the archive takes them.
            with progress.step("push", names[0]) as note:
                if failure := await refill.archive_current_wal(deployment, cluster.instance(names[0]), note):
                    warnings.append(f"{failure}, so its commits can't be recovered any more")

    async def recover() -> None:
        results = await stack_of(cluster).start_from_archive(deployment, cluster, plan.refills, progress, plan.away)
        if plan.target is not None:
            warnings.extend(await end_revived(deployment, names[0]))
        warned = (replace(result, warnings=(*result.warnings, *warnings)) for result in results)
        report(dict(zip(names, warned, strict=True)))

    if plan.target is None:
        resume, undo = ["restore", cluster.name, "--from-archive", *["--force"] * plan.is_forced], list[str]()
    else:
        resume, undo = ["archive", "restore", names[0], *plan.target.format_options()], ["restore", cluster.name]
    resume += dict.fromkeys(f"--archive-path={source.path}" for source in plan.sources.values())
    tasks = (
        Task("push", push, undo=(*undo,), is_preparation=True),
        Task("recover", recover, ("stopped servers", "paused healing"), (*undo,), has_control=True),
    )
    return Procedure(f"recovery of {cluster.name}", (cluster.name,), (*resume,), tasks, lambda: deployment)


def _make_plan(
    deployment: Deployment, cluster: Cluster, planned: Sequence[PlannedRefill], sources: Mapping[str, StoredArchive]
) -> RecoveryPlan:
    points = {copy.refill.instance: copy.point for copy in planned if copy.point}
    refills = {copy.refill.instance: copy.refill for copy in planned}
    stop, *steps = _list_steps(deployment, cluster, [*refills.values()])
    for name, source in sources.items():
        fill = partial(ownership.fill_from, deployment, cluster.instance(name), source, refills[name])
        refills[name] = replace(refills[name], fill=fill)
        text = f"{name}: only read the archive {source.path}, and begin a new archive"
        steps.insert(0, PlannedStep("begin-archive", name, text))
    return RecoveryPlan(cluster, tuple(refills.values()), points, (stop, *steps), sources=sources)


def _list_steps(deployment: Deployment, cluster: Cluster, refills: Sequence[Refill]) -> tuple[PlannedStep, ...]:
    whole = stack_of(cluster).refills_stop_cluster
    stopped = cluster.name if whole else " and ".join(copy.instance for copy in refills)
    filled = [
        PlannedStep(
            "refill",
            copy.instance,
            f"{copy.instance}: restore {copy.node} from the archive up to {copy.until}"
            + (f"; this gives up {copy.discards}" if copy.discards else ""),
        )
        for copy in refills
    ]
    return (
        PlannedStep("stop-cluster", "", f"stop {stopped} on every node"),
        *filled,
        PlannedStep(
            "start-cluster", "", "start the cluster with the restored node, and rebuild the standbys from that node"
        ),
    )


async def _find_left_behind(deployment: Deployment, cluster: Cluster, instance: Instance) -> tuple[str, ...]:
    """List the subscriptions and slots that a recovery doesn't set back, if a primary can be asked."""
    primary = (await stack_of(cluster).observe(deployment, cluster)).instance(instance.name).primary
    return await stays_behind(deployment.machine(primary), instance.port) if primary else ()
