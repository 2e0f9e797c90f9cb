"""Tells a deployment's own archive from the archives of other deployments with the same name.

All of them are below one base path. A node's configuration names only its own archive, so no program on the node
writes to another. A function that reads an archive raises ``Unavailable`` if that fails.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import ask, find_reused_timeline, info, list_folder, require_archive
from tuchanka.node.archive.lineage import Lineage, read_lineage
from tuchanka.node.archive.paths import CONF, DEPLOYMENTS, Repository, locate_archive
from tuchanka.node.archive.pgbackrest import NOTHING, Info, Unavailable
from tuchanka.node.archive.repositories import get_repository, list_repositories, try_each, use_repository
from tuchanka.node.postgres.psql import psql

IDENTIFIER = "select system_identifier from pg_control_system()"
PRIMARY_HISTORY = """
select timeline, pg_read_file('pg_wal/' || timeline || '.history', 0, 1 << 20, true)
  from left(case when not pg_is_in_recovery() then pg_walfile_name(pg_current_wal_lsn()) end, 8) as timeline
"""
"""A standby answers with two nulls."""
LOCK_S = 60.0


@dataclass(frozen=True, slots=True)
class StoredArchive:
    """An instance's archive at ``path``; ``problem`` says why it can't be read.

    ``repositories`` has its path in each repository.
    """

    path: str
    found: Info = NOTHING
    problem: str = ""
    repositories: tuple[Repository, ...] = ()

    @property
    def paths(self) -> set[str]:
        """All paths by which the archive can be named."""
        return {self.path, *(repository.path for repository in self.repositories)}


async def read_option(machine: Runner, name: str) -> str:
    """Return an option of the repository's pgbackrest.conf, or "". Its ``repo1-path`` is above all archives."""
    return (await ask(machine, ["sed", "-n", f"s/^{name}=//p", get_repository(machine).locate(CONF)])).strip()


async def list_archives(machine: Runner, instance: str, *, needs_all: bool = False) -> list[StoredArchive]:
    """Return all deployments' archives of an instance, the oldest first; ``needs_all``: raise if a repository fails.

    Only those that have a backup or can't be read are listed.
    """
    repositories = await list_repositories(machine)
    bases = {place: await read_option(use_repository(machine, place), "repo1-path") for place in repositories}

    async def list_stored(client: Runner) -> dict[str, StoredArchive]:
        return await _list_below(client, instance, bases[get_repository(client)])

    stored, problems = await try_each(machine, list_stored, repositories)
    archives = []
    for name in sorted({name for listed in stored.values() for name in listed}):
        best = max((listed[name] for listed in stored.values() if name in listed), key=lambda own: own.found.newest)
        places = (replace(place, path=locate_archive(base, name)) for place, base in bases.items())
        archives.append(replace(best, repositories=tuple(places)))
    if problems and (needs_all or not archives):
        raise Unavailable(problems[0])
    return archives


async def _list_below(machine: Runner, instance: str, base: str) -> dict[str, StoredArchive]:
    """Return ID → archive for the archives below ``base`` in one repository that have backups or can't be read."""

    def open_path(path: str) -> Runner:
        return use_repository(machine, replace(get_repository(machine), path=path))

    entries = await list_folder(open_path(base), instance, DEPLOYMENTS)
    archives = {}
    for name in ("", *(name for name, entry in entries.items() if name != "." and entry.get("type") == "path")):
        path = locate_archive(base, name)
        try:
            archives[name] = StoredArchive(path, await info(open_path(path), instance))
        except Unavailable as error:
            archives[name] = StoredArchive(path, problem=str(error))
    return {
        name: archive
        for name, archive in archives.items()
        if archive.found.backups or archive.found.pre_upgrade_backups or archive.problem
    }


def explain_waiting(instance: str, identifier: str, others: Sequence[StoredArchive]) -> str:
    """Return why an instance must not begin an archive, or "" if it may. Pure.

    It must not if the ``others`` exist, and none has its system ``identifier``: the empty instance of a disaster
    recovery must get no backup, or that backup would be restored.
    """
    if not others or any(other.found.identifier == identifier for other in others):
        return ""
    other = others[-1]
    problem = f" ({other.problem})" if other.problem else ""
    return _describe_unarchived(instance, f"another deployment has an archive of {instance} in {other.path}{problem}")


def _describe_unarchived(instance: str, cause: str) -> str:
    """Return the message that archiving is off for ``cause``, with the two commands that resolve that."""
    restore, begin = "tuchanka restore CLUSTER --from-archive --force", f"tuchanka archive begin {instance}"
    return f"nothing is archived, because {cause}; run '{restore}' to recover its data, or else '{begin}'"


async def create_stanza(machine: Runner, instance: str, *options: str) -> None:
    """Create the instance's own archive. An asynchronous push, which fails until then, holds the lock briefly."""

    async def is_created() -> bool:
        try:
            await ask(machine, pgbackrest.command(instance, *options, "stanza-create"))
        except Unavailable as error:
            if pgbackrest.LOCKED not in str(error):
                raise
            return False
        return True

    await wait_until(is_created, deadline_s=LOCK_S, interval_s=0.5, what=f"the lock of the archive of {instance}")


async def find_write_obstacle(machine: Runner, instance: str, port: int, version: int, found: Info) -> str:
    """Return why the running server may not write to the archive that ``found`` describes, or "" if it may."""
    identifier = (await psql(machine, port, IDENTIFIER)).stdout.strip()
    if not found.exists:
        for other in {*await list_repositories(machine)} - {get_repository(machine)}:
            if (await info(use_repository(machine, other), instance)).identifier == identifier:
                return ""
        return explain_waiting(instance, identifier, await list_archives(machine, instance, needs_all=True))
    if found.version != str(version):  # an upgrade changes the identifier
        return ""
    if found.identifier == identifier:
        timeline, _, history = (await psql(machine, port, PRIMARY_HISTORY)).stdout.strip().partition("|")
        lineage = read_lineage(int(timeline, 16), history) if history else Lineage(1)
        return await explain_reused_timeline(machine, instance, found, lineage)
    return _describe_unarchived(instance, f"the archive belongs to another database cluster ({found.identifier})")


async def explain_reused_timeline(machine: Runner, instance: str, found: Info, way: Lineage) -> str:
    """Return why data with the timeline ancestry ``way`` may not be archived; "" if the archived histories agree."""
    if reused := await find_reused_timeline(machine, instance, found, way):
        cause = f"the archive has another primary's timeline {reused}"
        return f"nothing is archived, because {cause}; run 'tuchanka archive begin {instance}'"
    return ""


def raise_obstacle(node: str, obstacle: str) -> None:
    """Raise ``DeploymentError`` for a reason why an archive may not be written, unless that reason is empty."""
    if obstacle:
        what, _, hint = obstacle.rpartition("; ")
        raise DeploymentError(what, where=node, hint=hint, code="no-own-archive")


async def refuse_foreign_write(machine: Runner, instance: str, port: int, version: int, found: Info) -> None:
    """Raise ``DeploymentError`` if the server on ``port`` may not write to the archive with the catalogue ``found``.

    It may not if the archive is another cluster's or has another primary's timeline, or if the archives can't be
    listed. ``version`` is the server's major version.
    """
    with require_archive(machine.name, instance):
        obstacle = await find_write_obstacle(machine, instance, port, version, found)
    raise_obstacle(machine.name, obstacle)
