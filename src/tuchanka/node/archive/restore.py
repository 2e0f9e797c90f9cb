"""Restores from an archive: up to where, into a data directory, into a cluster's, or into a server beside it."""

import contextlib
import re
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Literal, Protocol
from zoneinfo import ZoneInfo

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, InputError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive import apart, pgbackrest
from tuchanka.node.archive.contents import (
    MOST_FOLDERS,
    cannot_ask,
    list_expected_segments,
    list_segments,
    must_answer,
    push_histories,
    way_to,
)
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.pgbackrest import Backup, Info, Unavailable
from tuchanka.node.archive.recovery import (
    STRIP,
    forget_restore,
    mark_half_changed,
    remember_command,
    replay_wal,
    restore_backup,
    resume_restore,
    select_backup,
    strip_command,
    unmark_command,
)
from tuchanka.node.archive.tail import find_end
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.complaints import last_complaint
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.long_work import STILL_S, run_long, wait_for_servers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment, parse_segment, segment_name
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command, stop_work

# --- Up to where log is replayed: what a user asks for, and whether the archive can have it. Pure

EXAMPLE = 'use the form "2026-11-27 14:05:00", or with a time zone like "2026-11-27T14:05:00+01:00"'


@dataclass(frozen=True, slots=True)
class Target:
    """A point in the log: a time (UTC), a position, or the end of what the archive has.

    ``timeline``: one that was given up; without it the newest is followed.
    """

    kind: Literal["time", "lsn", "latest"]
    at: datetime | None = None
    position: str = ""
    timeline: int | None = None

    def __str__(self) -> str:
        """Return it in words, as in "restore up to …"."""
        on = f" on timeline {self.timeline}" if self.timeline else ""
        if self.at is not None:
            return f"{self.at:%Y-%m-%d %H:%M:%S.%f}".rstrip("0").rstrip(".") + f" UTC{on}"
        return (self.position or "the end of the archive") + on

    @property
    def options(self) -> list[str]:
        """PgBackRest's options; the server ends its recovery there and takes writes."""
        if self.at is not None:
            return ["--type=time", f"--target={self.at:%Y-%m-%d %H:%M:%S.%f}+00", "--target-action=promote"]
        if self.position:
            return ["--type=lsn", f"--target={self.position}", "--target-action=promote"]
        return ["--type=default"]


LATEST = Target("latest")


def make_target(
    *, at: str | None, position: str | None, latest: bool, timezone: str, timeline: int | None = None
) -> Target:
    """Return what the user asks for; a time without a zone is one of ``timezone``.

    Raises:
        InputError: it isn't exactly one of the three, or can't be read.
    """
    if [at is not None, position is not None, latest].count(True) != 1:
        raise InputError("no recovery target", hint="pass exactly one of --at TIME, --lsn POSITION and --latest")
    if at is not None:
        try:
            time = datetime.fromisoformat(at)
        except ValueError as error:
            raise InputError(f"{at!r} is not a valid time", hint=EXAMPLE, code="invalid-time") from error
        zoned = time if time.tzinfo else time.replace(tzinfo=ZoneInfo(timezone))
        return Target("time", at=zoned.astimezone(UTC), timeline=timeline)
    if position is not None:
        if not re.fullmatch(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}", position):
            raise InputError(f"{position!r} is not an LSN", hint='use the form "0/3000060"')
        return Target("lsn", position=position.upper(), timeline=timeline)
    return replace(LATEST, timeline=timeline)


def check_target(target: Target, info: Info, now: float, instance: str, way: Lineage | None = None) -> Backup:
    """Return the backup from which a restore gets to the target soonest; ``now`` is in seconds since 1970.

    ``way``: to the timeline that is followed; without it all backups count.

    Raises:
        InputError: the archive can't have the target: there is no backup on the way to it, or it is in the future.
    """
    if not info.backups:
        hint = "run 'tuchanka archive status' to list the archive's contents"
        raise InputError(f"{instance} has no backup in the archive", hint=hint, code="no-backup")
    there = [one for one in info.backups if way is None or way.has(one)]
    if way is not None and not there:
        what = f"{instance} has no backup from which timeline {way.timeline} can be reached"
        hint = f"run 'tuchanka archive backup {instance}' to take a backup"
        raise InputError(what, hint=hint, code="timeline-unreachable")
    first = there[0]
    if target.at is not None:
        if target.at.timestamp() > now:
            hint = "pass --latest to restore to the end of the archive"
            raise InputError(f"{target} is in the future", hint=hint, code="target-in-future")
        # The end of a backup is known to the second.
        there = [one for one in there if one.ended + 1 <= target.at.timestamp()]
        begins = f"the earliest possible time is {datetime.fromtimestamp(first.ended + 1, UTC):%Y-%m-%d %H:%M:%S} UTC"
    elif target.position:
        there = [one for one in there if lsn(one.stop or "0/0") <= lsn(target.position)]
        begins = f"the earliest possible LSN is {first.stop}"
    if not there:
        raise InputError(f"{target} is before the end of the first backup", hint=begins, code="target-before-backup")
    return there[-1]


@dataclass(frozen=True, slots=True)
class Start:
    """With which backup a restore begins, and the way from there. ``newest``: the last file of the log on it."""

    backup: Backup
    way: Lineage
    newest: Segment

    @property
    def options(self) -> list[str]:
        """PgBackRest's options."""
        return select_backup(self.backup, self.way)


def way_through(start: Start, target: Target, backups: Sequence[Backup]) -> tuple[Segment, ...]:
    """Return the files of the log that a restore reads for sure. Pure."""
    begin = parse_segment(start.backup.first)
    end = start.newest
    if target.position:
        end = min(end, Segment(start.way.timeline, lsn(target.position) // SEGMENT_BYTES), key=lambda one: one.number)
    for one in backups:
        later = parse_segment(one.first)
        if target.at and later and one.begun > target.at.timestamp() and start.way.has(one):
            end = min(end, later, key=lambda one: one.number)
    return (
        list_expected_segments(begin, replace(end, timeline=start.way.timeline), start.way.left, SEGMENT_BYTES)
        if begin
        else ()
    )


async def find_start(
    machine: Runner, node: str, instance: str, target: Target, now: float, *, whole: bool = True
) -> Start:
    """Ask the archive for the backup to begin with, and whether the way from there to the target is whole.

    ``whole``: it has everything that was written up to now.

    Raises:
        InputError: the archive can't have the target.
        DeploymentError: the store doesn't answer, or the log has a gap there.
    """
    found = await must_answer(machine, node, instance)
    try:
        at = target.at.timestamp() if target.at else None
        way = await way_to(machine, instance, found, at=at, timeline=target.timeline)
        backup = check_target(target, found, now, instance, way)
        written = await find_end(machine, instance, found, way.timeline, is_target=target.kind == "latest")
        # Of a new timeline the archive has no file yet.
        left = max(map(lsn, way.left.values()), default=0) // SEGMENT_BYTES
        start = Start(backup, way, written or Segment(way.timeline, left))
        if whole and lsn(target.position or "0/0") // SEGMENT_BYTES > start.newest.number:
            hint = "pass --latest to restore to the end of the archive"
            raise InputError(f"{target} is after the end of the archive", hint=hint, code="target-after-archive")
        wanted = way_through(start, target, found.backups)
        folders = pgbackrest.folders(segment_name(one) for one in wanted)[:MOST_FOLDERS]
        there = await list_segments(machine, instance, found.archive_id, folders, SEGMENT_BYTES)
    except Unavailable as error:
        raise cannot_ask(node, instance, error) from error
    for one in wanted:
        if one not in there and segment_name(one)[:16] in folders:
            what = f"the archive of {instance} lacks {segment_name(one)}, and {target} comes after that segment"
            hint = f"pass '--lsn {position_text(one.number * SEGMENT_BYTES)}' to recover up to the gap"
            raise DeploymentError(what, where=node, hint=hint, code="archive-gap")
    return start


# --- Restores a standby's data directory


# --- Fills a data directory from an archive, outside the cluster, and makes it one that a cluster can be started with
#
# The server is started by hand for as long as it replays; it takes no connections meanwhile, and gives nothing to the
# archive. It ends as a stopped standby, never as a second primary. All of it can be repeated.

ENDED_S = 2.0
"""When a server has replayed all whole files and then nothing for so long, it has the rest of the last one, too."""
STUCK_S = 120.0
AWAY = "-c archive_mode=off -c primary_conninfo= -c synchronous_standby_names="
TOO_SHORT = "recovery ended before configured recovery target was reached"
"""What a server says that has replayed everything, and has seen nothing that is later than the target."""
NO_TARGET = r"sed -i '/^recovery_target_\(time\|lsn\|action\)/d' "


@dataclass(frozen=True, slots=True)
class Recovery:
    """A server that replays the archive's WAL from a backup up to a target; ``options`` are pgBackRest's."""

    machine: Runner
    paths: InstancePaths
    port: int
    start: Start
    target: Target
    options: tuple[str, ...]
    note: Note

    async def replay(self, starting: Command, *, until: str = "", still_s: float = STILL_S) -> Completed:
        """Run ``data_directory.replay_wal``."""
        first = lsn(self.start.backup.start or "0/0") // SEGMENT_BYTES
        last = lsn(self.target.position) // SEGMENT_BYTES if self.target.position else self.start.newest.number
        self.note("replaying the WAL")
        return await replay_wal(
            *(self.machine, self.paths, self.port, starting, self.note),
            options=self.options,
            segments=(first, max(first, last)),
            until=until,
            still_s=still_s,
        )

    @contextlib.asynccontextmanager
    async def resumable(self) -> AsyncIterator[None]:
        """Let the next call continue the replay if the block is interrupted, but not if it succeeds or fails."""
        try:
            yield
        except (DeploymentError, CommandFailed, DeadlineExceeded):
            await forget_restore(self.machine, self.paths)
            raise
        await forget_restore(self.machine, self.paths)


async def refill(machine: Runner, paths: InstancePaths, port: int, target: Target, note: Note) -> None:
    """Make the stopped instance's data that of the archive up to the target; an interrupted call is continued.

    Raises:
        DeploymentError: the WAL ends before the target.
        CommandFailed, DeadlineExceeded: the restore failed; it can be repeated.
    """
    start = await find_start(machine, machine.name, paths.instance, target, time.time())
    to_the_end = target.kind == "latest" and target.timeline is None
    options = (*start.options, *(["--type=standby"] if to_the_end else target.options))
    if not await resume_restore(machine, paths, options, note):
        await pg_ctl.stop(machine, paths, check=False)  # a server that an interrupted run left
        await mark_half_changed(machine, paths)
        note(f"copying the backup {start.backup.label}")
        remember = [remember_command(paths, options)]
        await restore_backup(machine, paths, options, note, total_bytes=start.backup.size, afterwards=remember)
    recovery = Recovery(machine, paths, port, start, target, options, note)
    async with recovery.resumable():
        await (_replay_all if to_the_end else _replay_to)(recovery)
        await pg_ctl.stop(machine, paths)
    await machine.run(strip_command(paths).argv, stdin=STRIP.encode(), user="postgres")
    await push_histories(machine, paths.instance, paths.data)
    await machine.run(["touch", f"{paths.data}/standby.signal"], user="postgres")
    await run_long(machine, unmark_command(paths).argv, user="postgres", what="the sync of the data directory")


async def _replay_to(recovery: Recovery) -> None:
    """Start the server and wait until it has replayed up to the target and takes writes."""
    machine, paths, target = recovery.machine, recovery.paths, recovery.target
    if not await _replay_alone(recovery):
        said = await last_words(machine, paths)
        if TOO_SHORT not in said:
            raise _not_reached(machine, paths, target, said)
        await machine.run(["sh", "-c", f"{NO_TARGET} {paths.data}/postgresql.auto.conf"], user="postgres")
        if not await _replay_alone(recovery):
            raise _not_reached(machine, paths, target, await last_words(machine, paths))
    await must_have_all(machine, paths, recovery.port, target, recovery.start)


async def _replay_alone(recovery: Recovery) -> bool:
    """Start the server, and say whether it comes to the end of its recovery; if not, its log says why."""
    alone = " ".join(f"-c {name}={value}" for name, value in apart.ALONE.items())
    await recovery.replay(Command(pg_ctl.start_command(recovery.paths, f"{alone} -c hot_standby=off")))
    return await takes_writes(recovery.machine, recovery.port)


def _not_reached(machine: Runner, paths: InstancePaths, target: Target, why: str) -> DeploymentError:
    return DeploymentError(
        f"{paths.instance}: the recovery did not reach {target}: {why}",
        where=machine.name,
        hint="run 'tuchanka archive status' to see where the archived WAL ends",
        code="target-not-reached",
    )


async def takes_writes(machine: Runner, port: int) -> bool:
    """Say whether a server runs, and has ended its recovery."""
    return (await psql(machine, port, "select pg_is_in_recovery()", check=False)).stdout.strip() == "f"


async def must_have_all(machine: Runner, paths: InstancePaths, port: int, target: Target, start: Start) -> None:
    """Find a recovery that ended early: PostgreSQL takes a file that the store didn't give for the end of the log.

    Raises:
        DeploymentError: it did.
    """
    if target.kind != "latest":
        return
    end = (await psql(machine, port, "select pg_current_wal_lsn()")).stdout.strip()
    if lsn(end) < start.newest.number * SEGMENT_BYTES:
        raise _not_reached(machine, paths, target, f"the recovery ended at {end}, although the archive has later WAL")


async def _replay_all(recovery: Recovery) -> None:
    """Start the server as a standby, and wait until it has replayed everything that the archive has.

    Raises:
        CommandFailed: the server does not start.
        DeadlineExceeded: the replay gets no further although the archive has more.
    """
    machine, paths, least = recovery.machine, recovery.paths, recovery.start.newest.number * SEGMENT_BYTES
    starting = Command(pg_ctl.explain_start(paths, pg_ctl.start_command(paths, AWAY)))
    hint = f"run 'journalctl -t postgres-{paths.instance}' on that node for the cause"
    try:
        done = await recovery.replay(starting, until=position_text(least), still_s=STUCK_S)
    except DeadlineExceeded as error:
        raise DeadlineExceeded(
            f"{error.what}, although the archive has later WAL", where=machine.name, hint=hint
        ) from error
    if done.status:
        raise CommandFailed(machine.name, "pg_ctl start", done.status, done.stderr or done.stdout)
    last, since = 0, time.monotonic()

    async def has_ended() -> bool:
        nonlocal last, since
        replayed = lsn((await psql(machine, recovery.port, "select pg_last_wal_replay_lsn()")).stdout.strip())
        if replayed != last:
            last, since = replayed, time.monotonic()
        return time.monotonic() - since >= ENDED_S and last >= least

    what = f"the end of {paths.instance}'s WAL"
    await wait_until(
        has_ended, deadline_s=STUCK_S, interval_s=0.3, what=what, remaining=lambda: {"replay": -last}, hint=hint
    )


async def last_words(machine: Runner, paths: InstancePaths) -> str:
    """Return what the server said last that was fatal."""
    lines = f"journalctl -t postgres-{paths.instance} -n 200 -o cat"
    command = f"{lines} | grep -o 'FATAL: .*' | grep -v 'the database system is' | tail -n 1"
    done = await machine.run(["sh", "-c", command], check=False)
    return done.stdout.strip().removeprefix("FATAL:").strip() or "it doesn't say why"


# --- A second server beside an instance, as it was at an earlier time: to look at, and to copy rows back from
#
# It has a folder, a configuration and a port of its own, gives nothing to the archive, is no part of the cluster, and
# ends with its machine; its files stay until they are discarded. ``apart`` keeps it from everything else.

RESERVE_BYTES = 256 << 20
ASIDE_HBA = """\
local   all   all                 peer
host    all   all   {subnet}   scram-sha-256
"""


class AsideHost(Runner, Protocol):
    """The machine where it runs."""

    async def put(self, files: Mapping[str, File]) -> None:
        """Write the files."""


@dataclass(frozen=True, slots=True)
class Aside:
    """Which server, and where. The ``kind`` keeps a test restore apart from an administrator's server."""

    instance: str
    postgresql: int
    node: str
    port: int
    directories: Mapping[str, str] = field(default_factory=dict, hash=False)
    kind: Literal["aside", "check"] = "aside"

    @property
    def original(self) -> InstancePaths:
        """The instance's folders, of which ``directories`` has those that the topology names."""
        return InstancePaths(self.postgresql, self.instance, found=self.directories)

    @property
    def paths(self) -> InstancePaths:
        """Its own folders."""
        return self.original.beside(f".{self.kind}")

    @property
    def unit(self) -> str:
        """Its unit of systemd."""
        return f"postgres-{self.instance}-{self.kind}"

    @property
    def making(self) -> str:
        """The file that is there until it serves."""
        return f"{self.paths.data}.making"


async def check_aside(machine: Runner, aside: Aside, size: int) -> None:
    """Refuse what can't be: there is one already, the port is taken, or there is no room for ``size`` bytes.

    Raises:
        DeploymentError: which of them.
    """
    data = aside.paths.data
    disk = data.rpartition("/")[0]
    # What a killed run has left is no server.
    there = f"[ -e {aside.making} ] || ls -d {data}"
    # If the server had already started, its port does not count as taken either.
    ours = f'[ -e {aside.making} ] && [ "$(sed -n 4p {data}/postmaster.pid 2>/dev/null)" = {aside.port} ]'
    taken = f"{ours} || ss -Hltn 'sport = :{aside.port}'"
    # Nor does it take up room: the next run continues with it, or deletes it.
    leftovers = f"du -sbc {data} {data}.tablespaces 2>/dev/null | tail -n 1 | cut -f1"
    script = f"{there}; echo @@; {taken}; echo @@; df -B1 --output=avail {disk} | tail -n 1; {leftovers}"
    done = await run_long(machine, ["sh", "-c", script], what="the check of the disk space", check=False)
    found, port, free = (part.strip() for part in done.stdout.split("@@"))
    if found:
        what = f"{aside.instance} already has a temporary server on this node"
        hint = f"run 'tuchanka archive discard {aside.instance} {aside.node}' to remove that server"
        raise DeploymentError(what, where=aside.node, hint=hint, code="temporary-server-exists")
    if port:
        raise DeploymentError(f"the port {aside.port} is taken", where=aside.node, hint="choose another port")
    available = sum(map(int, free.split()))
    if available < size + RESERVE_BYTES:
        what = f"the backup needs {size >> 20} MiB, but only {available >> 20} MiB are free"
        raise DeploymentError(what, where=aside.node, hint="free disk space", code="no-space")


async def make_aside(machine: AsideHost, aside: Aside, target: Target, subnet: str, note: Note) -> tuple[str, str]:
    """Restore the server and start it; return how far it is: a position, and the time of its last commit.

    An interrupted call with the same target is continued; what any other call has left is deleted first.

    Raises:
        DeploymentError: the log ends before the target.
        CommandFailed, DeadlineExceeded: it came to nothing.
    """
    paths, original = aside.paths, aside.original
    start = await find_start(machine, aside.node, aside.instance, target, time.time())
    options = (*start.options, *target.options)
    if not await _resume_aside(machine, aside, options, note):
        await discard_aside(machine, aside)
        await storage.make_parents(machine, paths)
        await machine.run(["touch", aside.making], user="postgres")
        await storage.run_as_root(machine, "give", (paths.config,))
        note(f"copying the backup {start.backup.label}")
        move = Command(["mv", "-T", f"{paths.data}/postgresql.auto.conf", apart.altered(paths)])
        finish, total = (move, remember_command(paths, options)), start.backup.size
        await restore_backup(machine, original, options, note, total_bytes=total, afterwards=finish, aside=paths)
    await machine.put(
        {
            f"{paths.config}/postgresql.conf": _file(apart.conf(original, paths, aside.port)),
            f"{paths.config}/pg_hba.conf": _file(ASIDE_HBA.format(subnet=subnet)),
        }
    )
    recovery = Recovery(machine, paths, aside.port, start, target, options, note)
    async with recovery.resumable():
        later = await _replay_apart(recovery)
    await must_have_all(machine, paths, aside.port, target, start)
    sql = "select pg_current_wal_lsn(), coalesce(pg_last_xact_replay_timestamp()::text, '')"
    answer = (await psql(machine, aside.port, sql)).stdout.strip()
    await psql(machine, aside.port, apart.CUT_OFF)
    await pg_ctl.stop(machine, paths)
    await machine.run(apart.lead_home(paths, later), user="postgres")
    await _serve(machine, aside)
    await storage.remove(machine, aside.making)
    position, _, last = answer.partition("|")
    return position, last


async def _resume_aside(machine: Runner, aside: Aside, options: Sequence[str], note: Note) -> bool:
    """Say whether the replay can go on; not with another port, nor with tablespaces that only the replay knew."""
    if not await resume_restore(machine, aside.paths, options, note):
        return False
    later = await machine.run(["test", "-e", f"{aside.paths.data}.tablespaces/later-1"], check=False)
    return later.status != 0 and await pg_ctl.port(machine, aside.paths) in {None, aside.port}


async def _replay_apart(recovery: Recovery) -> list[str]:
    """Replay up to the target; return where tablespaces are that were made later than the backup.

    Raises:
        DeploymentError: the replay doesn't come to the target; in the server's own words.
    """
    machine, paths, target = recovery.machine, recovery.paths, recovery.target
    later, shorter = list[str](), False
    while True:
        done = await recovery.replay(Command(apart.replay(paths, later), user=None))
        if await takes_writes(machine, recovery.port):
            return later
        log = (await machine.run(["cat", f"{paths.data}/server.log"], user="postgres", check=False)).stdout
        location = apart.unknown_tablespace(log)
        if location and location not in later:
            await storage.run_as_root(machine, "tablespace", (location,))
            later.append(location)
        elif TOO_SHORT in log and not shorter:
            shorter = True
            await machine.run(["sh", "-c", f"{NO_TARGET} {apart.altered(paths)}"], user="postgres")
        else:
            raise _not_reached(machine, paths, target, last_complaint(log) or done.stderr.strip() or "no reason")


def _file(text: str) -> File:
    return File(text, mode=0o640, owner="postgres", group="postgres")


async def _serve(machine: Runner, aside: Aside) -> None:
    """Start it as a unit of its own: it outlives the command, and ends with its machine."""
    paths = aside.paths
    start = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, *pg_ctl.WAIT, "-l", f"{paths.data}/server.log"]
    properties = {"Type": "forking", "TimeoutStartSec": "infinity", **apart.unit_properties(paths)}
    command = ["systemd-run", "--quiet", f"--unit={aside.unit}", "--uid=postgres", "--gid=postgres", "--collect"]
    command += [f"--property={name}={value}" for name, value in properties.items()]
    await wait_for_servers(machine, [*command, "--", *start], [paths.data], what=f"the start of {paths.instance}")


async def discard_aside(machine: Runner, aside: Aside) -> bool:
    """Stop the server and delete its files; say whether there was one. Safe to repeat."""
    paths = aside.paths
    there = (await machine.run(["test", "-e", paths.data], check=False)).status == 0
    stop = ["systemctl", "stop", f"{aside.unit}.service"]
    await wait_for_servers(machine, stop, [paths.data], what=f"the stop of {paths.instance}", check=False)
    if there:
        # Of a run that was killed: its copy, or the server that replayed.
        await stop_work(machine, paths)
        await pg_ctl.stop(machine, paths, check=False)
    await storage.remove_config(machine, paths)
    await storage.remove(machine, paths.data, f"{paths.data}.tablespaces", aside.making)
    return there
