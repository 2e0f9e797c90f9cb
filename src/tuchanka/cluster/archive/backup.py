"""Backups on request, and what is refused or checked before: pgBackRest on the primary's node."""

from functools import partial

from tuchanka.base.errors import CommandFailed, DeploymentError, UnknownName
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import UNLIMITED_S, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import (
    find_missing_wal,
    must_answer,
    push_file,
    read_written_wal,
    require_archive,
)
from tuchanka.node.archive.damage import add_damage
from tuchanka.node.archive.owner import refuse_foreign_write
from tuchanka.node.archive.paths import Repository, keeper_unit
from tuchanka.node.archive.permit import refuse_without_permit
from tuchanka.node.archive.pgbackrest import Backup, Kind
from tuchanka.node.archive.recovery import REPORTING
from tuchanka.node.archive.repositories import get_repository, list_repositories, try_each, use_repository
from tuchanka.node.archive.timelines import publish_timeline
from tuchanka.node.postgres.long_work import STILL_S, Meter, psql_long
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.wal import parse_segment, segment_name
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import Command, Work, find_work, run_work, wait_for_work
from tuchanka.topology.instance import Instance


async def find_repository(machine: Runner, instance: str, name: str = "") -> Runner:
    """Return a runner for pgBackRest commands on the named repository, or else on the first that answers."""
    repositories = await list_repositories(machine)
    if name and Repository(name) not in repositories:
        raise UnknownName("repository", name, [repository.name for repository in repositories])
    if not name and repositories[1:]:
        ask = partial(must_answer, node=machine.name, instance=instance)
        repositories = (*(await try_each(machine, ask, repositories))[0],)
    return use_repository(machine, Repository(name) if name else repositories[0])


def must_be_archived(deployment: Deployment, instance: Instance) -> None:
    """Raise ``DeploymentError`` for an instance without an archive."""
    if deployment.topology.archive is None or not instance.archive:
        what = f"{instance.name} has no archive"
        hint = "see docs/backup.md to configure an archive"
        raise DeploymentError(what, where=deployment.topology.source, hint=hint, code="no-archive")


# --- Backups on request: pgBackRest on the primary's node

PUSH_S = 60.0
"""Without a file that arrives in the archive."""
IN_RECOVERY = "select pg_is_in_recovery()"
LANE = "backup"
BACKING_UP = r"pgbackrest .*--stanza={} .*\bbackup\b"
SIZE = "select sum(pg_database_size(oid)) from pg_database"
# What is archived last says little: it may be the history of a timeline, or a part of a file. The commit, of nothing,
# is later than every time that can be asked for: it proves to a recovery that no WAL is missing.
SWITCH = """
select from pg_current_xact_id();
select from pg_switch_wal();
select name from pg_ls_archive_statusdir() where name like '%.ready';
"""
DATA = "show data_directory"
IN_PG_WAL = "select name from pg_ls_waldir()"
PUSHED = "select count(*) from pg_ls_archive_statusdir() where name in ({names})"


async def make_backup(
    machine: Runner, node: str, instance: str, kind: Kind, postgresql: int, port: int = 5432, note: Note = ignore_note
) -> Backup:
    """Back up the instance with pgBackRest in a systemd unit on the primary's node, and return the backup.

    ``postgresql`` is the major version. A running backup of the same kind is joined; any other is waited for first.
    If the archive is missing, or of an older major version, the service archive-keeper creates it with a full backup.
    If the last full backup is damaged, a full backup is made, whatever ``kind`` says.

    Raises:
        DeploymentError: it failed; why.
    """
    repository = get_repository(machine)
    paths, others = InstancePaths(postgresql, instance), Meter(machine, commands=[BACKING_UP.format(instance)])

    async def made(*options: str) -> bool:
        backup = pgbackrest.backup_command(instance, kind, REPORTING, *options, version=postgresql)
        try:
            await run_work(machine, make_work([Command(repository.redirect(backup))]), note)
        except CommandFailed as error:
            if pgbackrest.STANDBY_LATE in error.output and not options:
                note("the standby is behind, so the backup reads the primary")
                return await made(pgbackrest.FROM_PRIMARY)
            if pgbackrest.LOCKED in error.output:
                note("waiting for another backup")
                await others.measure()
                return False
            if (await psql(machine, port, IN_RECOVERY, check=False)).stdout.strip() != "f":
                raise DeploymentError(
                    f"the backup of {instance} ended, because the primary left the node",
                    where=node,
                    hint=f"run 'tuchanka archive backup {instance}' to take a backup on the new primary",
                    code="primary-moved",
                ) from error
            raise DeploymentError(
                f"the backup of {instance} failed: {pgbackrest.reason(error.output)}",
                where=node,
                hint="run 'tuchanka archive status' for details",
                code="backup-failed",
            ) from error
        return True

    # pgBackRest tries for long where the store refuses, and says less of why.
    archive = await must_answer(machine, node, instance)
    await refuse_foreign_write(machine, instance, port, postgresql, archive)
    await refuse_without_permit(machine, instance, (await psql(machine, port, DATA)).stdout.strip())
    for _ in range(2):  # the first start may merely join a run that still asks the archive's former host
        if archive.version == str(postgresql):
            break
        keeper = ["systemctl", "start", f"{keeper_unit(repository.qualify(instance))}.service"]
        await others.watch(machine.run(keeper, timeout=UNLIMITED_S, check=False), what="the first backup")
        archive = await must_answer(machine, node, instance)
        if archive.last_full:
            return archive.last_full
    with require_archive(node, instance):
        full = (await add_damage(machine, instance, archive)).last_full
    kind = "full" if full and full.damaged else kind
    name, lane = f"{kind} backup", repository.qualify(LANE)
    if (running := await find_work(machine, paths, lane=lane)) and running.kind != name:
        await wait_for_work(machine, paths, note, lane=lane)
    await psql_long(machine, port, pgbackrest.BEFORE, what="the checkpoint")
    total = int((await psql_long(machine, port, SIZE, what="the size")).stdout or 0) if kind == "full" else 0
    make_work = partial(
        Work, name, paths, lane=lane, program="pgbackrest", counter="rchar", total_bytes=total, throttled=True
    )
    what = "the end of another backup"
    await wait_until(made, deadline_s=STILL_S, interval_s=1.0, what=what, remaining=lambda: others.remaining)
    last = (await must_answer(machine, node, instance)).last
    assert last is not None  # noqa: S101 - it was made just now
    return last


async def list_skipped_wal(machine: Runner, instance: str, port: int) -> list[str]:
    """Return the primary's WAL segments that the archive lacks, and that PostgreSQL will never archive.

    A former primary leaves its last segments unarchived, and its standby has marked them as archived.
    """
    present = {*(await psql(machine, port, IN_PG_WAL)).stdout.split()}
    if not any(name.endswith(".history") for name in present):
        return []
    archive = await must_answer(machine, machine.name, instance)
    log = await read_written_wal(machine, port)
    backup = log.way.last(archive)
    first = parse_segment(backup.first, log.segment_bytes) if backup else None
    if first is None:
        return []
    with require_archive(machine.name, instance):
        missing, _ = await find_missing_wal(machine, instance, archive.archive_id, log, first)
    return sorted(present.intersection(segment_name(segment, log.segment_bytes) for segment in missing))


async def push_all(machine: Runner, node: str, instance: str, port: int, still_s: float = PUSH_S) -> None:
    """Switch the primary's WAL segment, and wait until all WAL so far is archived in at least one repository.

    Timeline histories and segments that a failover has left unarchived are pushed first.

    Raises:
        DeploymentError: the archive refuses a timeline's history or a segment.
        DeadlineExceeded: no WAL segment has arrived for ``still_s`` seconds.
    """
    waiting = (await psql(machine, port, SWITCH)).stdout.split()
    data = (await psql(machine, port, DATA)).stdout.strip()
    timeline_history = (await read_written_wal(machine, port)).way

    async def push_skipped(client: Runner) -> None:
        await publish_timeline(client, instance, data, timeline_history)
        for name in await list_skipped_wal(client, instance, port):
            await push_file(client, instance, f"{data}/pg_wal/{name}", PUSH_S)

    await try_each(machine, push_skipped)
    if not waiting:
        return
    question = PUSHED.format(names=",".join(map(literal, waiting)))
    left = len(waiting)

    async def pushed() -> bool:
        nonlocal left
        left = int((await psql(machine, port, question)).stdout)
        return left == 0

    await wait_until(
        pushed,
        deadline_s=still_s,
        interval_s=0.2,
        remaining=lambda: {"segments": left},
        what=f"the archiving of the WAL of {instance} from {node}",
        hint="run 'tuchanka archive status' for details",
    )
