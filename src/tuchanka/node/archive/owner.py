"""Tells a deployment's own archive from the archives of other deployments with the same name.

All of them are below one base path. A node's configuration names only its own archive, so no program on the node
writes to another. A function that reads an archive raises ``Unavailable`` if that fails.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import ask, cannot_ask, info, list_folder
from tuchanka.node.archive.paths import CONF, DEPLOYMENTS, locate_archive, source_conf
from tuchanka.node.archive.pgbackrest import NOTHING, Info, Unavailable
from tuchanka.node.postgres.psql import psql

IDENTIFIER = "select system_identifier from pg_control_system()"
LOCK_S = 60.0


@dataclass(frozen=True, slots=True)
class ArchiveReader:
    """A ``Runner`` on which pgBackRest uses the archive at ``path``. It is only for commands that read.

    With the ``option`` CONFIG, ``path`` is that of a configuration file that names the archive.
    """

    machine: Runner
    path: str
    option: str = "REPO1_PATH"

    @property
    def name(self) -> str:
        """The machine's name."""
        return self.machine.name

    def _redirect(self, argv: Sequence[str]) -> list[str]:
        return ["env", f"PGBACKREST_{self.option}={self.path}", *argv]

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` on the machine."""
        return await self.machine.command(self._redirect(argv))

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 60,
        check: bool = True,
    ) -> Completed:
        """Run a command to its end; see ``Runner``."""
        return await self.machine.run(self._redirect(argv), stdin=stdin, user=user, timeout=timeout, check=check)


@dataclass(frozen=True, slots=True)
class StoredArchive:
    """An instance's archive at ``path``; ``problem`` says why it can't be read."""

    path: str
    found: Info = NOTHING
    problem: str = ""


async def read_option(machine: Runner, name: str) -> str:
    """Return an option of the node's pgbackrest.conf; ``repo1-path`` is the base path there."""
    return (await ask(machine, ["sed", "-n", f"s/^{name}=//p", CONF])).strip()


async def list_archives(machine: Runner, instance: str, base: str) -> list[StoredArchive]:
    """Return the archives below ``base`` that have a backup of the instance or can't be read, the oldest first."""
    listing = pgbackrest.command(instance, "--output=json", "repo-ls", DEPLOYMENTS)
    entries = await list_folder(ArchiveReader(machine, base), listing)
    names = sorted(name for name, entry in entries.items() if name != "." and entry.get("type") == "path")
    archives = []
    for path in (locate_archive(base, name) for name in ("", *names)):
        try:
            archives.append(StoredArchive(path, await info(ArchiveReader(machine, path), instance)))
        except Unavailable as error:
            archives.append(StoredArchive(path, problem=str(error)))
    return [archive for archive in archives if archive.found.backups or archive.problem]


def explain_waiting(instance: str, identifier: str, others: Sequence[StoredArchive]) -> str:
    """Say why an instance with this system identifier does not begin its archive by itself; empty if it does. Pure.

    The empty instance of a disaster recovery must get no backup, or that backup would be restored.
    """
    if not others or any(other.found.identifier == identifier for other in others):
        return ""
    other = others[-1]
    problem = f" ({other.problem})" if other.problem else ""
    return _describe_unarchived(instance, f"another deployment has an archive of {instance} in {other.path}{problem}")


def _describe_unarchived(instance: str, cause: str) -> str:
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
    """Say why the instance's running server may not write to the archive that has ``found``; empty if it may."""
    if (await machine.run(["ls", source_conf(instance)], check=False)).stdout:
        return (
            "no backups are taken, because a restore from another deployment's archive has not ended; "
            f"repeat that restore, or remove {source_conf(instance)}"
        )
    identifier = (await psql(machine, port, IDENTIFIER)).stdout.strip()
    if not found.exists:
        others = await list_archives(machine, instance, await read_option(machine, "repo1-path"))
        return explain_waiting(instance, identifier, others)
    if found.identifier == identifier or found.version != str(version):  # an upgrade changes the identifier
        return ""
    return _describe_unarchived(instance, f"the archive belongs to another database cluster ({found.identifier})")


async def refuse_foreign_write(machine: Runner, instance: str, port: int, version: int, found: Info) -> None:
    """Raise ``DeploymentError`` for what ``find_write_obstacle`` finds, and if the other archives can't be listed."""
    try:
        obstacle = await find_write_obstacle(machine, instance, port, version, found)
    except Unavailable as error:
        raise cannot_ask(machine.name, instance, error) from error
    if obstacle:
        what, _, hint = obstacle.rpartition("; ")
        raise DeploymentError(what, where=machine.name, hint=hint, code="no-own-archive")
