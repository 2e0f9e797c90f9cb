"""Chooses the archive that a cluster is restored from, and gives an instance a new archive of its own."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from tuchanka.base.errors import DeadlineExceeded, InputError, RestoreRefused
from tuchanka.base.files import File
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.archive_ids import make_archive_id, read_archive_ids, write_archive_ids
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.archive.contents import cannot_ask, info, require_archive
from tuchanka.node.archive.owner import StoredArchive, create_stanza, list_archives
from tuchanka.node.archive.paths import FIRST, Repository, keeper_unit, locate_archive
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.repositories import try_each
from tuchanka.services.archive.service import archive_of, archived_here, render_own_conf
from tuchanka.topology.instance import Instance

IDENTIFIER = 'LC_ALL=C "$1/pg_controldata" -D "$2" | sed -n "s/^Database system identifier: *//p"'
FORGET = """
systemctl stop "$1.service" "archive-check-$2.service"
systemctl reset-failed "$1.service" 2> /dev/null
rm -f "$3"-*
"""
"""Ends the work on an instance's former archive, and removes the reports about that archive."""


def locate_own_archive(deployment: Deployment, instance: str, repository: Repository = FIRST) -> str:
    """Return the path of the archive that the instance writes to."""
    return locate_archive(
        archive_of(deployment.topology).repositories[repository].path,
        read_archive_ids(deployment.folder).find_id(instance),
    )


def _describe(archive: StoredArchive) -> str:
    """Return an archive's path with its last backup and WAL segment, or with its problem if it has no backup."""
    if archive.found.last is None:
        return f"{archive.path} ({archive.problem})"
    ended = datetime.fromtimestamp(archive.found.last.ended, UTC)
    return f"{archive.path} (last backup {ended:%Y-%m-%d %H:%M} UTC, last WAL {archive.found.newest})"


def choose_source(
    instance: str, archives: Sequence[StoredArchive], own: str, origin: tuple[str, str] | None, asked: Collection[str]
) -> StoredArchive | None:
    """Return the archive to restore the instance from, or ``None`` if there is no backup. Pure.

    That is the archive that was ``asked`` for, else the ``own`` archive, else the only archive. If the ``origin`` of
    the own archive has grown since, this deployment is a rehearsal, and either archive may be meant.

    Raises:
        RestoreRefused: several archives may be meant.
    """
    candidates = [archive for archive in archives if archive.paths & {*asked}]
    if not candidates and any(own in archive.paths for archive in archives):
        path, newest = origin or ("", "")
        grown = [archive for archive in archives if path in archive.paths and archive.found.newest > newest]
        candidates = [*grown, *(archive for archive in archives if own in archive.paths)]
    candidates = candidates or [*archives]
    if len(candidates) > 1:
        raise RestoreRefused(
            f"{instance} has {len(candidates)} archives: {', '.join(map(_describe, candidates))}",
            hint="choose the archive with --archive-path PATH",
            code="archive-ambiguous",
        )
    return candidates[0] if candidates else None


async def find_foreign_sources(
    deployment: Deployment, instances: Sequence[Instance], asked: Collection[str]
) -> dict[str, StoredArchive]:
    """Return instance → another deployment's archive, for the instances that are not restored from their own.

    Raises:
        InputError: a path that was ``asked`` for has no backup.
        RestoreRefused: see ``choose_source``.
        DeploymentError: the storage can't be read.
    """
    if deployment.topology.archive is None:
        return {}
    instances = [instance for instance in instances if instance.archive]
    base, ids = deployment.topology.archive.path, read_archive_ids(deployment.folder)
    stored = {instance.name: await _list_for(deployment, instance) for instance in instances}
    known = sorted({path for archives in stored.values() for archive in archives for path in archive.paths})
    if unknown := [path for path in asked if path not in known]:
        hint = f"choose from: {', '.join(known)}" if known else f"check that the archive is in {base}"
        raise InputError(f"there is no backup in {unknown[0]}", hint=hint, code="no-backup")
    sources = {}
    for instance in instances:
        own_path = locate_own_archive(deployment, instance.name)
        source = choose_source(instance.name, stored[instance.name], own_path, ids.origins.get(instance.name), asked)
        if source is None:
            continue
        if source.problem:
            raise cannot_ask(instance.home, instance.name, Unavailable(source.problem))
        # Deployments without an ID share the base path. It is not the own archive of another database cluster.
        if own_path not in source.paths or (own_path == base and await _has_other_data(deployment, instance, source)):
            sources[instance.name] = source
    return sources


async def _list_for(deployment: Deployment, instance: Instance) -> list[StoredArchive]:
    """Return the instance's archives that the backup storage has, of any deployment; raise if it is unreachable."""
    with require_archive(instance.home, instance.name):
        return await list_archives(deployment.machine(instance.home), instance.name)


async def _has_other_data(deployment: Deployment, instance: Instance, archive: StoredArchive) -> bool:
    """Say whether the instance has data, and no copy has the system identifier of the archive."""
    command = ["sh", "-c", IDENTIFIER, "identifier", instance.paths.programs, instance.paths.data]
    answers = await together(*(deployment.machine(node).run(command, user="postgres") for node in instance.nodes))
    identifiers = {answer.stdout.strip() for answer in answers} - {""}
    return bool(identifiers) and archive.found.identifier not in identifiers


def render_own_confs(deployment: Deployment, node: str) -> dict[str, File]:
    """Return path → pgBackRest configuration for the node's instances that have moved to a new archive."""
    topology, files = deployment.topology, dict[str, File]()
    for instance in archived_here(topology.cluster_of(node), node) if topology.archive else ():
        if instance.name in read_archive_ids(deployment.folder).instances:
            for place in archive_of(topology).repositories:
                files |= render_own_conf(instance.name, locate_own_archive(deployment, instance.name, place), place)
    return files


async def switch_archive(deployment: Deployment, instance: Instance, origin: StoredArchive | None = None) -> None:
    """Give the instance a new archive path, and keep the old archive; ``origin`` is the one it was restored from."""
    ids = read_archive_ids(deployment.folder)
    origins = {name: recorded for name, recorded in ids.origins.items() if name != instance.name}
    if origin:
        origins[instance.name] = (origin.path, origin.found.newest)
    instances = {**ids.instances, instance.name: make_archive_id()}
    write_archive_ids(deployment.folder, replace(ids, instances=instances, origins=origins))

    async def switch(node: Node) -> None:
        await node.put(render_own_confs(deployment, node.name))
        for name in (place.qualify(instance.name) for place in archive_of(deployment.topology).repositories):
            await node.run(["sh", "-c", FORGET, "forget", keeper_unit(name), name, f"{PG_SOCKETS}/{name}.archive"])

    await together(*(switch(deployment.machine(node)) for node in instance.nodes))


async def create_archive(machine: Node, instance: str, *, is_running: bool) -> str:
    """Create the instance's pgBackRest stanza from a node with its data; return the error, or an empty string.

    Unless the server ``is_running``, the stanza is created offline.
    """

    async def create(client: Runner) -> None:
        await info(client, instance)  # it refuses an empty mount point
        await create_stanza(client, instance, *([] if is_running else ["--no-online"]))

    try:
        await try_each(machine, create)
    except (Unavailable, DeadlineExceeded) as error:
        return str(error)
    return ""
