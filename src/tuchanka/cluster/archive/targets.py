"""Resolves the target of a recovery in an archive, and has the primary archive the WAL that the target needs."""

from functools import partial

from tuchanka.base.errors import DeploymentError, InputError, TuchankaError
from tuchanka.cluster.archive.backup import list_skipped_wal, must_be_archived, push_all
from tuchanka.cluster.contract.stack import observe_for_decision
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.node.archive.owner import StoredArchive
from tuchanka.node.archive.repositories import try_each
from tuchanka.node.archive.resolve import EVERYTHING, HistoryLost, Scope, check_archive, resolve_target
from tuchanka.node.archive.target import RecoveryPoint, Target
from tuchanka.topology.instance import Instance


async def check_backups(
    deployment: Deployment, instance: Instance, node: str, target: Target, scope: Scope = EVERYTHING
) -> int:
    """Raise if no backup precedes the recovery target; else return the size in bytes of the last one that does.

    ``node`` reads the archive, and ``scope`` limits the repositories and backups.
    """
    must_be_archived(deployment, instance)
    return (await check_archive(deployment.machine(node), instance.paths, target, scope)).size


async def resolve_archived_target(
    deployment: Deployment, instance: Instance, source: StoredArchive | None, target: Target, progress: Progress
) -> RecoveryPoint:
    """Return the recovery point for a target, in the instance's archive or in another deployment's ``source``.

    No WAL is archived first.
    """
    must_be_archived(deployment, instance)
    machine, scope = deployment.machine(instance.home), Scope(source.repositories if source else ())
    await check_archive(machine, instance.paths, target, scope)
    with progress.step("target", instance.name) as note:
        return await resolve_target(machine, instance.paths, target, note, scope=scope)


async def find_point(
    deployment: Deployment,
    instance: Instance,
    node: str,
    target: Target,
    progress: Progress,
    *,
    dry_run: bool,
    scope: Scope = EVERYTHING,
) -> RecoveryPoint | None:
    """Return the backup and the WAL segments that lead to a recovery target; ``node`` reads the archive.

    The primary archives its current WAL only if the target needs that WAL. A ``dry_run`` archives nothing, and
    returns ``None`` for such a target.
    """
    machine = deployment.machine(node)
    with progress.step("target", instance.name) as note:
        if dry_run or target.kind != "latest":
            try:
                return await resolve_target(machine, instance.paths, target, note, scope=scope)
            except (InputError, DeploymentError) as error:
                if not await _can_primary_supply(deployment, instance, error):
                    raise
            if dry_run:
                return None
        failure = await archive_current_wal(deployment, instance, note)
        try:
            return await resolve_target(machine, instance.paths, target, note, scope=scope)
        except (InputError, DeploymentError) as error:
            error.what += f", and {failure}" if failure else ""
            raise


async def _can_primary_supply(deployment: Deployment, instance: Instance, refusal: TuchankaError) -> bool:
    """Say whether a primary has unarchived WAL that may make a refused target reachable."""
    if refusal.code not in {"target-after-archive", "archive-gap"}:
        return False
    primary = await _find_primary(deployment, instance)
    if primary is None:
        return False
    if refusal.code == "target-after-archive" or isinstance(refusal, HistoryLost):
        return True
    list_skipped = partial(list_skipped_wal, instance=instance.name, port=instance.port)
    skipped_by_repository, _ = await try_each(deployment.machine(primary), list_skipped)
    return any(skipped_by_repository.values())


async def archive_current_wal(deployment: Deployment, instance: Instance, note: Note) -> str:
    """Have the primary archive all its WAL, if there is a primary. Return why that has failed, or an empty text."""
    primary = await _find_primary(deployment, instance)
    if primary is None:
        return ""
    note(f"archiving the current WAL of {primary}")
    try:
        await push_all(deployment.machine(primary), primary, instance.name, instance.port)
    except TuchankaError as error:
        failure = f"the latest WAL of {primary} could not be archived ({error.what})"
        note(failure)
        return failure
    return ""


async def _find_primary(deployment: Deployment, instance: Instance) -> str | None:
    """Return the node that has the instance's primary; raise if a node's answer is missing."""
    cluster = deployment.topology.cluster_with_instance(instance.name)
    return (await observe_for_decision(deployment, cluster)).instance(instance.name).primary
