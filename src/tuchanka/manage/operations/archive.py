"""Makes backups, and restores from the archive: to a temporary server, in place (PITR), or after a total loss."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.cluster.archive import refill
from tuchanka.cluster.archive.backup import make_backup, must_be_archived
from tuchanka.cluster.archive.refill import PlannedRefill, stays_behind
from tuchanka.cluster.contract.restore import PlannedStep, Refill
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.moves import record
from tuchanka.manage.moves.engine import end_revived
from tuchanka.manage.moves.guards import must_not_undo_hand_over
from tuchanka.manage.operations.up import prepare_boot
from tuchanka.node.archive import aside as temporary
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.contents import ArchiveStatus, archive_status
from tuchanka.node.archive.pgbackrest import Backup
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
    return await archive_status(deployment.machine(node), node, instance.name, instance.port, whole=whole)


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
    deployment: Deployment, instance: Instance, target: Target, aside: Aside, progress: Progress, *, dry_run: bool
) -> RecoveryPoint | None:
    """Resolve the target of a temporary server, or refuse what the archive or the node can't provide."""
    backup_bytes = await refill.check_backups(deployment, instance, aside.node, target)
    await temporary.check_aside(deployment.machine(aside.node), aside, backup_bytes)
    return await refill.find_point(deployment, instance, aside.node, target, progress, dry_run=dry_run)


async def restore_aside(
    deployment: Deployment, instance: Instance, target: Target, aside: Aside, progress: Progress
) -> Recovered:
    """Recover to a temporary server."""
    point = await plan_aside(deployment, instance, target, aside, progress, dry_run=False)
    assert point is not None  # noqa: S101 - only a dry run leaves a target unresolved
    with progress.step("aside", aside.node) as note:
        subnet = str(deployment.topology.subnet_of(aside.node))
        return await temporary.make_aside(deployment.machine(aside.node), aside, point, subnet, note)


async def discard_aside(deployment: Deployment, instance: Instance, node: str, progress: Progress) -> bool:
    """Delete the temporary server on the node, and say whether there was one."""
    with progress.step("discard", node):
        aside = Aside(instance.name, instance.postgresql, node, 0, instance.paths.found)
        return await temporary.discard_aside(deployment.machine(node), aside)


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The copies to restore from the archive and promote, up to ``target`` or to the end of the archive.

    ``points`` says for each instance where its recovery will end, and ``outside`` what doesn't go back with it.
    """

    cluster: Cluster
    refills: tuple[Refill, ...]
    points: Mapping[str, RecoveryPoint]
    steps: tuple[PlannedStep, ...]
    target: Target | None = None
    outside: tuple[str, ...] = ()

    @property
    def discards(self) -> str:
        """A description of the data that the recovery discards."""
        return (
            "; ".join(copy.discards for copy in self.refills if copy.discards)
            or "all changes that are not in the archive"
        )


async def plan_total_loss(
    deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool = False
) -> RecoveryPlan:
    """Power the machines on, and plan the restore of a cluster that has no copy left.

    Raises:
        RestoreRefused: a copy is left; ``force`` gives it up.
    """
    await prepare_boot(deployment, cluster, progress)
    return _make_plan(deployment, cluster, await refill.plan_total_loss(deployment, cluster, progress, force=force))


async def plan_point_in_time(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    target: Target,
    progress: Progress,
    *,
    dry_run: bool = False,
) -> RecoveryPlan:
    """Plan the point-in-time recovery of a whole instance; no data is changed."""
    if target != LATEST:
        must_not_undo_hand_over(record.read_all(deployment.path), instance.name, target.at)
    planned = await refill.plan_point_in_time(deployment, instance, target, progress, dry_run=dry_run)
    outside = await _find_left_behind(deployment, cluster, instance)
    return replace(_make_plan(deployment, cluster, [planned]), target=target, outside=outside)


async def recover_from_archive(
    deployment: Deployment, plan: RecoveryPlan, progress: Progress
) -> dict[str, Recovered]:
    """Carry out a recovery, wait until the cluster is healthy, and return the result for each instance."""
    names, warnings = [copy.instance for copy in plan.refills], []
    if plan.target is not None:
        # The commits after the target stay in the archive, if the archive takes them.
        with progress.step("push", names[0]) as note:
            if failure := await refill.archive_current_wal(deployment, plan.cluster.instance(names[0]), note):
                warnings.append(f"{failure}, so its commits can't be recovered any more")
    results = await stack_of(plan.cluster).start_from_archive(deployment, plan.cluster, plan.refills, progress)
    if plan.target is not None:
        warnings += await end_revived(deployment, names[0])
    return {
        name: replace(result, warnings=(*result.warnings, *warnings))
        for name, result in zip(names, results, strict=True)
    }


def _make_plan(deployment: Deployment, cluster: Cluster, planned: Sequence[PlannedRefill]) -> RecoveryPlan:
    refills = tuple(copy.refill for copy in planned)
    points = {copy.refill.instance: copy.point for copy in planned if copy.point}
    return RecoveryPlan(cluster, refills, points, _list_steps(deployment, cluster, refills))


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
