"""Replays the archived WAL up to a recovery point, verifies the result, and leaves a copy that a cluster can promote.

The replaying server runs outside the cluster: it listens on no address, and archives nothing. Its new timeline
becomes known only after the verification, so a failed recovery leaves no trace outside its own directory.
"""

import contextlib
import re
import shlex
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby
from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import paced
from tuchanka.node.archive import apart, outage
from tuchanka.node.archive.lineage import Lineage, read_lineage
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.permit import waive_permit
from tuchanka.node.archive.recovery import (
    STRIP,
    BackupDamaged,
    forget_restore,
    mark_half_changed,
    mark_stale_tablespaces,
    remember_command,
    restore_backup,
    resume_restore,
    strip_command,
    unmark_command,
)
from tuchanka.node.archive.repositories import try_each, use_repository
from tuchanka.node.archive.target import RecoveryPoint, find_deviation
from tuchanka.node.archive.timelines import publish_timeline
from tuchanka.node.postgres import pg_ctl, psql, storage
from tuchanka.node.postgres.complaints import complaints
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.copy_checks import make_prepared_command
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.wal import Segment, segment_name
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command, Work, run_work, stop_work

RESERVE_BYTES = 256 << 20
FETCH_PLANNED = Path(__file__).with_name("fetch_planned.sh").read_text(encoding="utf-8")
WAIT_FOR_REPLAY = Path(__file__).with_name("wait_for_replay.sh").read_text(encoding="utf-8")
FETCHER = "tuchanka.fetch"
"""The recovery's restore_command, in the data directory."""
SET_ASIDE = "tuchanka.set-aside"
"""Marks old data that waits for the result of a recovery; data_files.sh sets and respects the mark."""
HAS_OLD = f'if [ -e "$0.old/{SET_ASIDE}" ] && {{ [ -e "$0.rewinding" ] || [ ! -e "$0" ]; }}; then echo old; fi'
UNATTENDED = {
    "listen_addresses": "",
    "hot_standby": "off",
    "log_destination": "stderr",
    "lc_messages": "C",
    **apart.REPLAYING,
}
# No commit may precede the swap: a later recovery takes the first commit for the time when the timeline began.
RESULT = """
select left(file, 8), coalesce(pg_read_file('pg_wal/' || left(file, 8) || '.history', 0, 1 << 20, true), '')
  from pg_walfile_name(pg_current_wal_insert_lsn()) as file;
"""
IS_REMOVED = 'cd "$0/pg_wal"; [ -e "$1" ] || echo removed'
NO_SPACE = "the disk is nearly full"
"""The mark with which ``fetch_planned.sh`` reports a lack of space through the server's log."""
BAD_PAGES = re.compile(r"invalid pages?\b|could not read blocks? ")
HALF_DROPPED = "select quote_ident(datname) from pg_database where datconnlimit = -2 order by 1"


@dataclass(frozen=True, slots=True)
class Recovered:
    """A recovery that has verifiably ended at its ``point``; ``warnings`` say what an administrator has to know.

    ``way`` is the lineage of the timeline that the recovery has begun. ``tablespaces`` maps the OIDs of an isolated
    copy's tablespaces to their locations in the instance.
    """

    point: RecoveryPoint
    warnings: tuple[str, ...] = ()
    way: Lineage = field(default=Lineage(1), compare=False)
    tablespaces: Mapping[str, str] = field(default_factory=dict, compare=False)

    def __str__(self) -> str:
        return self.point.describe("has ended") + "".join(f"\n  warning: {warning}" for warning in self.warnings)


async def has_unarchived_wal(machine: Runner, paths: InstancePaths, recovered: Recovered) -> bool:
    """Say whether a copy still has all WAL of its new timeline, which it has written without archiving.

    Without that WAL, no earlier backup leads to the copy's later commits. A checkpoint removes the oldest segments.
    """
    lineage, size = recovered.way, recovered.point.segment_bytes
    first = Segment(lineage.timeline, max(map(lsn, lineage.left.values())) // size)
    result = await machine.run(["sh", "-ec", IS_REMOVED, paths.data, segment_name(first, size)], user="postgres")
    return result.stdout.strip() != "removed"


async def check_unarchived_wal(machine: Runner, paths: InstancePaths, recovered: Recovered) -> None:
    """Raise ``DeploymentError`` if the recovered copy has removed WAL of its new timeline before archiving it."""
    if not await has_unarchived_wal(machine, paths, recovered):
        what = f"the recovered copy in {paths.data} has removed WAL that was never archived"
        hint = "repeat the command to recover a new copy"
        raise DeploymentError(what, where=machine.name, hint=hint, code="unarchived-wal-removed")


def measure_reserve(backup_bytes: int) -> int:
    """Return the bytes that must stay free beside a second copy, for its replay and for the live server. Pure."""
    return RESERVE_BYTES + backup_bytes // 10


def list_options(point: RecoveryPoint) -> tuple[str, ...]:
    """Return pgBackRest's options for the restore of the point's backup."""
    return (*point.options, f"--recovery-option=restore_command=sh {FETCHER} %f %p")


def render_fetcher(stanza: str, point: RecoveryPoint, floor_bytes: int = 0) -> str:
    """Return the ``restore_command`` that fetches the point's segments, while ``floor_bytes`` are free."""
    runs = ([*run] for _, run in groupby(point.segments, key=lambda segment: segment.timeline))
    segments = (" ".join(segment_name(end, point.segment_bytes) for end in (run[0], run[-1])) for run in runs)
    return with_variables(
        FETCH_PLANNED,
        stanza=stanza,
        floor_bytes=floor_bytes,
        no_space=NO_SPACE,
        repositories="\n".join(shlex.join(["env", *place.environment]) for place in point.repositories),
        timeline=point.timeline,
        newest=point.newest_timeline,
        outage_s=round(paced(outage.OUTAGE_S)),
        segments="\n".join(segments),
    )


@dataclass(frozen=True, slots=True)
class Recovery:
    """A server that replays the WAL of the archive ``stanza`` up to a point, and writes to the file ``log``."""

    machine: Runner
    paths: InstancePaths
    stanza: str
    port: int
    point: RecoveryPoint
    log: str
    note: Note
    floor_bytes: int = 0

    async def replay(self, start: Command) -> str:
        """Start the server unless it runs, and wait for its recovery to end; return its log on failure, else empty.

        A replay without progress is killed, and raises ``DeadlineExceeded``.
        """
        machine, paths, segments = self.machine, self.paths, self.point.segments
        self.note("replaying the WAL")
        write = ["sh", "-c", 'cat > "$0.new" && mv "$0.new" "$0"', f"{paths.data}/{FETCHER}"]
        unless_running = ["sh", "-c", f'{pg_ctl.runs(paths.data)} || exec "$@"', "pg_ctl", *start.argv]
        span = map(str, (segments[0].number, segments[-1].number, self.point.segment_bytes >> 10))
        wait = ["sh", "-c", WAIT_FOR_REPLAY, "wait_for_replay", paths.data, *span]
        commands = (
            Command(write, stdin=render_fetcher(self.stanza, self.point, self.floor_bytes)),
            make_prepared_command(paths.programs, paths.data, ["sh", FETCHER]),
            Command(unless_running, user=start.user),
            Command([*wait, *psql.command(self.port, programs=paths.programs)]),
        )
        work = Work("replay", paths, commands, list_options(self.point), server=paths.data)
        done = await run_work(machine, work, self.note, check=False)
        if done.status == 0:
            return ""
        log = await machine.run(["tail", "-n", "200", self.log], user="postgres", check=False)
        return log.stdout or f"FATAL:  {done.stderr.strip() or 'the server has not started'}"

    async def replay_with_tablespaces(self, start: Callable[[Sequence[str]], Command]) -> list[str]:
        """Replay the WAL, and make the directory of each tablespace that stops the replay; return these locations.

        ``start`` maps the locations so far to the server's start command. Other failures raise ``DeploymentError``.
        """
        later: list[str] = []
        while log := await self.replay(start(later)):
            location = apart.unknown_tablespace(log)
            if not location or location in later:
                raise self.explain_failure(log)
            await storage.run_as_root(self.machine, "tablespace", (location,))
            later.append(location)
        return later

    def explain_failure(self, log: str) -> DeploymentError:
        """Return the error for a failed replay. The first fatal message is the cause of the later messages."""
        causes = complaints(log)
        if causes and BAD_PAGES.search(str(causes[0])):
            return BackupDamaged(self.point.backup.label, str(causes[0]), self.machine.name)
        if causes and NO_SPACE in str(causes[0]):
            hint = "free disk space, or recover the live instance with --in-place"
            return DeploymentError(f"{self.stanza}: {causes[0]}", where=self.machine.name, hint=hint, code="no-space")
        return self._refuse(str(causes[0]) if causes else f"the server has stopped; see {self.log}")

    async def verify(self) -> Recovered:
        """Return the recovery's result; stop the server and raise ``DeploymentError`` if it missed the point."""
        timeline, _, history = (await psql.psql(self.machine, self.port, RESULT)).stdout.strip().partition("|")
        if deviation := find_deviation(self.point, int(timeline, 16), history):
            await pg_ctl.stop(self.machine, self.paths)
            raise self._refuse(deviation)
        invalid = (await psql.psql(self.machine, self.port, HALF_DROPPED)).stdout.splitlines()
        warning = "the database {} is invalid, because DROP DATABASE had begun; choose an earlier target to keep it"
        return Recovered(self.point, tuple(map(warning.format, invalid)), read_lineage(int(timeline, 16), history))

    def _refuse(self, why: str) -> DeploymentError:
        return DeploymentError(
            f"{self.stanza}: the recovery did not reach {self.point.target}: {why}",
            where=self.machine.name,
            hint="run 'tuchanka archive status' to check the archive, then repeat the command",
            code="target-not-reached",
        )

    @contextlib.asynccontextmanager
    async def resumable(self) -> AsyncIterator[None]:
        """Delete the marker of the restored backup when the block succeeds or fails, but not if it is interrupted.

        After an interruption, the next call can then continue the WAL replay.
        """
        try:
            yield
        except (DeploymentError, CommandFailed, DeadlineExceeded):
            await self._forget()
            raise
        await self._forget()

    async def _forget(self) -> None:
        """Remove the record of the restore and its ``restore_command``, so that the next call starts anew."""
        await forget_restore(self.machine, self.paths)
        fetcher = f"{self.paths.data}/{FETCHER}"
        await self.machine.run(["rm", "-f", fetcher, f"{fetcher}.last"], user="postgres")


async def refill(
    machine: Runner,
    paths: InstancePaths,
    port: int,
    point: RecoveryPoint,
    note: Note,
    *,
    is_foreign: bool = False,
) -> Recovered:
    """Recover the stopped instance's data to the point, as a stopped standby; an interrupted call is continued.

    Until the verification, the data is marked as half changed, so that no cluster starts it.
    Data that ``is_foreign`` comes from another deployment, and gets its subscriptions disabled.

    Raises:
        DeploymentError: the archive can't be read, or the recovery has not ended at the point.
        CommandFailed, DeadlineExceeded: the restore failed; it can be repeated.
    """
    recovered = await _recover(machine, paths, port, point, note, is_foreign=is_foreign)
    await machine.run(["touch", f"{paths.data}/standby.signal"], user="postgres")
    await waive_permit(machine, paths.data)
    # From here on, no later failure may put the old data back.
    unmark = unmark_command(paths, f"{paths.old}/{SET_ASIDE}")
    await run_long(machine, unmark.argv, user="postgres", what="the sync of the data directory")
    return recovered


async def disable_subscriptions(machine: Runner, port: int, recovered: Recovered) -> Recovered:
    """Disable the subscriptions in another deployment's data, because that deployment may still use their slots."""
    names = (await psql.psql(machine, port, apart.DISABLE)).stdout.strip()
    return replace(recovered, warnings=(*recovered.warnings, apart.DISABLED.format(names))) if names else recovered


async def publish_recovery(machine: Runner, paths: InstancePaths, recovered: Recovered, note: Note) -> None:
    """Push the new timeline's history to the archive. A failure is only noted: archive-keeper retries later."""
    publish = partial(publish_timeline, instance=paths.instance, data=paths.data, way=recovered.way)
    try:
        await try_each(machine, publish, [Repository(place.name) for place in recovered.point.repositories])
    except (DeploymentError, CommandFailed) as error:
        note(f"the new timeline will be archived later, because {error.what}")


async def has_old_data(machine: Runner, paths: InstancePaths) -> bool:
    """Say whether an unfinished recovery has set the old data aside."""
    return (await machine.run(["sh", "-c", HAS_OLD, paths.data])).stdout.strip() == "old"


async def locate_copy(machine: Runner, paths: InstancePaths) -> InstancePaths:
    """Mount the disks, and return the paths of the data to inspect: the old data if a recovery has set it aside."""
    await storage.run_as_root(machine, "mount", paths.storage)
    return replace(paths, found={**paths.found, "data": paths.old}) if await has_old_data(machine, paths) else paths


async def put_old_data_back(machine: Runner, paths: InstancePaths) -> bool:
    """Replace an unfinished recovery with the data that it has set aside; say whether there was such data."""
    if not await has_old_data(machine, paths):
        return False
    await stop_recovery(machine, paths)
    await handle(machine, paths, "put-back")
    return True


async def abandon_recovery(machine: Runner, paths: InstancePaths) -> None:
    """Delete the data of an unfinished recovery, and put the old data back if that was set aside."""
    if not await put_old_data_back(machine, paths):
        await stop_recovery(machine, paths)
        await handle(machine, paths, "delete")
        await machine.run(["rm", "-f", paths.rewinding], user="postgres")


async def stop_recovery(machine: Runner, paths: InstancePaths) -> None:
    """End the work and the server that an interrupted or failed run has left."""
    await stop_work(machine, paths)
    await pg_ctl.stop(machine, paths, check=False)


async def _recover(
    machine: Runner, paths: InstancePaths, port: int, point: RecoveryPoint, note: Note, *, is_foreign: bool
) -> Recovered:
    """Restore the backup unless that was done, replay the WAL to the point, verify that, and stop the server."""
    options = list_options(point)
    if not await resume_restore(machine, paths, options, note):
        await stop_recovery(machine, paths)
        await mark_half_changed(machine, paths)
        note(f"copying the backup {point.backup.label}")
        client, remember = use_repository(machine, point.repositories[0]), [remember_command(paths, options)]
        await restore_backup(client, paths, options, note, backup=point.backup, afterwards=remember)
    recovery = Recovery(machine, paths, paths.instance, port, point, paths.log, note)
    settings = shlex.join(f"--{name}={value}" for name, value in (apart.ALONE | UNATTENDED).items())
    async with recovery.resumable():
        await recovery.replay_with_tablespaces(lambda _: Command(pg_ctl.start_command(paths, settings)))
        if stale := await mark_stale_tablespaces(machine, paths):
            note(f"{', '.join(stale)} had files of the lost data; repeating the recovery without them")
            return await _recover(machine, paths, port, point, note, is_foreign=is_foreign)
        recovered = await recovery.verify()
        if is_foreign:
            recovered = await disable_subscriptions(machine, port, recovered)
        await pg_ctl.stop(machine, paths)
        await check_unarchived_wal(machine, paths, recovered)
    await machine.run(strip_command(paths).argv, stdin=STRIP.encode(), user="postgres")
    return recovered
