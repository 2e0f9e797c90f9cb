"""Inspects and verifies the archive, makes backups, and recovers to a temporary server."""

from dataclasses import dataclass, field, replace

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import both, together
from tuchanka.cluster.archive import ownership, targets
from tuchanka.cluster.archive.backup import find_repository, make_backup, must_be_archived
from tuchanka.cluster.archive.placement import describe_place
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.quick_primary import locate_primary
from tuchanka.migrations.servers.older_nodes import prepare_start
from tuchanka.node.archive import aside as temporary
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.contents import info
from tuchanka.node.archive.outcomes import Check, Outcome, read_outcomes
from tuchanka.node.archive.owner import find_write_obstacle
from tuchanka.node.archive.paths import FIRST, keeper_unit
from tuchanka.node.archive.pgbackrest import Backup, Info, Unavailable
from tuchanka.node.archive.repositories import get_repository, use_repository
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.status import ArchiveStatus, archive_status, measure_archive
from tuchanka.node.archive.target import RecoveryPoint, Target
from tuchanka.node.archive.verify import verify_files
from tuchanka.services.archive.service import archive_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_subnet
from tuchanka.topology.types import Cluster


def select_archived_instances(deployment: Deployment, name: str | None) -> tuple[tuple[Cluster, Instance], ...]:
    """Return the named instance, or all archived ones; raise ``DeploymentError`` if there is no archive for it."""
    if name is not None:
        cluster = deployment.topology.cluster_with_instance(name)
        must_be_archived(deployment, cluster.instance(name))
        return ((cluster, cluster.instance(name)),)
    if deployment.topology.archive is None:
        hint = "see docs/backup.md to configure an archive"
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
) -> list[ArchiveStatus]:
    """Return each repository's status as the primary sees it; ``whole`` looks for gaps since the first backup."""
    machine = deployment.machine(await locate_primary(deployment, cluster, instance))
    clients = (use_repository(machine, place) for place in archive_of(deployment.topology).repositories)
    return [*await together(*(_read_repository(deployment, instance, client, whole=whole) for client in clients))]


async def _read_repository(
    deployment: Deployment, instance: Instance, machine: Runner, *, whole: bool
) -> ArchiveStatus:
    """Return an instance's archiving status, path and space estimate in the repository that ``machine`` is set to.

    With ``whole``, look for WAL gaps since the first backup.
    """

    async def read_details() -> tuple[Info, str, dict[Check, Outcome]] | Unavailable:
        try:
            contents, outcomes = await both(info(machine, instance.name), read_outcomes(machine, instance.name))
            port, version = instance.port, instance.postgresql
            return contents, await find_write_obstacle(machine, instance.name, port, version, contents), outcomes
        except Unavailable as error:
            return error

    reading = archive_status(machine, machine.name, instance.name, instance.port, whole=whole)
    status, details = await both(reading, read_details())
    status = replace(status, path=ownership.locate_own_archive(deployment, instance.name, get_repository(machine)))
    if status.problem:
        return status
    if isinstance(details, Unavailable):
        return replace(status, problem=str(details))
    contents, obstacle, outcomes = details
    tested = outcomes["restore"].passed if "restore" in outcomes else 0
    try:
        retention, usable = archive_of(deployment.topology).retention, replace(contents, backups=status.serving)
        estimate = await measure_archive(machine, instance.name, usable, retention)
    except Unavailable as error:
        return replace(status, problem=str(error))
    return replace(status, unowned=obstacle, estimate=estimate, tested=tested or None)


async def begin_archive(deployment: Deployment, instance: Instance, primary: str, progress: Progress) -> str:
    """Give a running instance a new, empty archive, start its first backup, and return the archive's path."""
    with progress.step("begin", instance.name):
        await together(*(deployment.machine(node).run(["true"]) for node in instance.nodes))  # all or none switch
        await ownership.switch_archive(deployment, instance)
        await prepare_start(deployment, deployment.topology.cluster_with_instance(instance.name))
        machine = deployment.machine(primary)
        if problem := await ownership.create_archive(machine, instance.name, is_running=True):
            what = f"the archive of {instance.name} can't be created: {problem}"
            hint = "correct the cause, then repeat the command"
            raise DeploymentError(what, where=primary, hint=hint, code="no-own-archive")
        await machine.run(["systemctl", "start", "--no-block", f"{keeper_unit(instance.name)}.service"])
    return ownership.locate_own_archive(deployment, instance.name)


async def back_up(
    deployment: Deployment,
    instance: Instance,
    primary: str,
    kind: pgbackrest.Kind,
    progress: Progress,
    repository: str = "",
) -> Backup:
    """Make a pgBackRest backup of this ``kind`` on the node ``primary``, into ``repository`` if one is named."""
    with progress.step("backup", primary) as note:
        client = await find_repository(deployment.machine(primary), instance.name, repository)
        return await make_backup(client, primary, instance.name, kind, instance.postgresql, instance.port, note)


async def archive_last_wal(deployment: Deployment, name: str, progress: Progress) -> None:
    """Archive an instance's current WAL before an upgrade, after which the archive takes no WAL of that version."""
    instance = deployment.topology.cluster_with_instance(name).instance(name)
    if deployment.topology.archive and instance.archive:
        with progress.step("push", name) as note:
            await targets.archive_current_wal(deployment, instance, note)


@dataclass(frozen=True, slots=True)
class Verification:
    """The archives that were read, instance → its damaged files, and why others could not be read."""

    seen: list[ArchiveStatus]
    damaged: dict[str, tuple[str, ...]]
    failed: list[TuchankaError]
    repaired: list[str] = field(default_factory=list)


async def verify_archives(deployment: Deployment, name: str | None, progress: Progress) -> Verification:
    """Verify every file in the archive of the named instance, or of all instances."""
    verification = Verification([], {}, [])
    for cluster, instance in select_archived_instances(deployment, name):
        try:
            node = await find_primary_node(deployment, cluster, instance)
            for place in archive_of(deployment.topology).repositories:
                await _verify_repository(
                    use_repository(deployment.machine(node), place), instance, verification, progress
                )
            if instance.name in verification.damaged:
                verification.seen.extend(await read_status(deployment, cluster, instance, whole=True))
        except TuchankaError as error:
            verification.failed.append(error)
    return verification


async def _verify_repository(client: Runner, instance: Instance, found: Verification, progress: Progress) -> None:
    """Verify an instance's files in one repository, and add the damage, the repairs or the error to ``found``."""
    repository, name = get_repository(client), instance.name
    where = "" if repository == FIRST else f"{repository}: "
    try:
        with progress.step("verify", repository.qualify(name)):
            damage = await verify_files(client, name, instance.paths.data)
    except TuchankaError as error:
        error.what = where + error.what
        found.failed.append(error)
    else:
        found.damaged[name] = (*found.damaged.get(name, ()), *(where + line for line in damage.lines))
        found.repaired.extend(f"{name}: {where}repaired {file}" for file in damage.repaired)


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
    """Check a point-in-time recovery into the temporary server ``aside``, and return the point that it will reach.

    ``path`` selects another archive than the instance's own. Only a ``dry_run`` may leave the target unresolved, and
    return None.
    """
    instance = replace(instance, home=aside.node)  # the home node may be lost
    if path and (sources := await ownership.find_foreign_sources(deployment, [instance], [path])):
        point = await targets.resolve_archived_target(deployment, instance, sources[instance.name], target, progress)
        await temporary.check_aside(deployment.machine(aside.node), aside, point.backup.size)
        return point
    backup_bytes = await targets.check_backups(deployment, instance, aside.node, target)
    await temporary.check_aside(deployment.machine(aside.node), aside, backup_bytes)
    return await targets.find_point(deployment, instance, aside.node, target, progress, dry_run=dry_run)


async def restore_aside(
    deployment: Deployment, instance: Instance, target: Target, aside: Aside, progress: Progress, *, path: str = ""
) -> Recovered:
    """Recover an instance to ``target`` in the temporary server ``aside``, beside production, which is untouched.

    ``path`` selects another archive than the instance's own.
    """
    point = await plan_aside(deployment, instance, target, aside, progress, dry_run=False, path=path)
    assert point is not None  # noqa: S101 - only a dry run leaves a target unresolved
    with progress.step("aside", aside.node) as note:
        subnet = str(find_client_subnet(deployment.topology, aside.node))
        return await temporary.make_aside(deployment.machine(aside.node), aside, point, subnet, note)


async def discard_aside(deployment: Deployment, instance: Instance, node: str, progress: Progress) -> bool:
    """Delete both data directories that a recovery can create beside a node's own; say whether either existed.

    One belongs to the temporary server of ``--aside``, and the other to an unfinished recovery of the live instance.
    """
    with progress.step("discard", node):
        places = describe_place(instance, node, "aside"), describe_place(instance, node)
        return any(await together(*(temporary.discard_aside(deployment.machine(node), place) for place in places)))
