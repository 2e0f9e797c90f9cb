"""Compares the contents of an archive with the WAL that the primary has written.

A function that reads the archive raises ``Unavailable`` if that fails, unless its docstring says otherwise.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.lineage import Lineage, read_lineage, since_set_back
from tuchanka.node.archive.paths import PROBE
from tuchanka.node.archive.pgbackrest import NOTHING, Backup, Info, Unavailable
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name, segments

NOWHERE = Segment(0, 0)


@dataclass(frozen=True, slots=True)
class ArchiveSeen:
    """WAL segments, and the newest backup: its label (empty: there is none), and the first file that it needs.

    ``problem``: why the archive could not be asked.
    """

    segments: frozenset[Segment] = frozenset()
    backup: str = ""
    begins: Segment = NOWHERE
    problem: str = ""


# --- Asks an archive what it has, from a node that may use it; a store that hangs costs a few seconds and no more

ASK_S = 15.0


async def info(machine: Runner, instance: str) -> Info:
    """Return the instance's backups and newest WAL. An unmounted file system counts as unavailable."""
    answer = await ask(machine, pgbackrest.info_command(instance))
    try:
        found = pgbackrest.parse_info(answer)
    except (ValueError, KeyError, TypeError) as error:
        raise Unavailable(f"the output of 'pgbackrest info' can't be parsed ({error!r})") from error
    if not found.exists:  # pgBackRest says the same of an empty mount point
        await ask(machine, probe_command(instance))
    return found


def probe_command(instance: str) -> list[str]:
    """Return the command that fails, with a reason, if a node can't use its archive directory or repository host."""
    return ["sh", "-c", '[ ! -x "$0" ] || exec "$0" "$1"', PROBE, instance]


async def must_answer(machine: Runner, node: str, instance: str) -> Info:
    """Return ``info``, or raise a ``DeploymentError`` that names the node."""
    try:
        return await info(machine, instance)
    except Unavailable as error:
        raise cannot_ask(node, instance, error) from error


def cannot_ask(node: str, instance: str, error: Unavailable) -> DeploymentError:
    """Return the error for an archive that a node can't ask."""
    return DeploymentError(
        f"the archive of {instance} can't be read: {error}",
        where=node,
        hint="run 'tuchanka status' to check the archive's storage",
        code="archive-unreadable",
    )


async def list_segments(
    machine: Runner, instance: str, archive_id: str, folders: Iterable[str], size: int
) -> frozenset[Segment]:
    """Return the archived WAL segments in these directories; ``size`` is the segment size in bytes."""
    found: frozenset[Segment] = frozenset()
    for folder in folders:
        answer = await ask(machine, pgbackrest.list_command(instance, archive_id, folder))
        found |= pgbackrest.parse_list(answer, size)
    return found


async def _has_history(machine: Runner, instance: str, found: Info, timeline: int) -> bool:
    command = pgbackrest.histories_command(instance, found.archive_id)
    return timeline == 1 or f"{timeline:08X}.history" in await list_folder(machine, command)


async def read_way(machine: Runner, instance: str, found: Info, timeline: int, timelines: Collection[int]) -> Lineage:
    """Return the lineage of a timeline; ``timelines`` are those whose history the archive has."""
    if timeline == 1 or timeline not in timelines:
        return Lineage(timeline)
    command = pgbackrest.history_command(instance, found.archive_id, timeline)
    return read_lineage(timeline, await ask(machine, command))


async def push_file(machine: Runner, instance: str, path: str, timeout: float = ASK_S) -> None:
    """Archive a WAL segment or a timeline history; a failure raises ``DeploymentError``."""
    try:
        await machine.run(pgbackrest.push_command(instance, path), user="postgres", timeout=timeout)
    except (CommandFailed, DeadlineExceeded) as error:
        why = pgbackrest.reason(error.output) if isinstance(error, CommandFailed) else "it does not answer"
        what = f"the archive of {instance} can't be written: {why}"
        hint = "run 'tuchanka status' to check the archive's storage"
        raise DeploymentError(what, where=machine.name, hint=hint, code="archive-unreadable") from error


async def find_last_segment(machine: Runner, instance: str, found: Info, timeline: int) -> Segment | None:
    """Return a timeline's last archived segment."""
    folders = await list_folder(machine, pgbackrest.folders_command(instance, found.archive_id, timeline))
    for folder in sorted(folders, reverse=True):  # in a file system, the last folder may have no complete file
        listed = await list_folder(machine, pgbackrest.list_command(instance, found.archive_id, folder))
        if files := pgbackrest.complete_files(listed, found.segment_bytes):
            return max(files, key=lambda file: file.number)
    return None


async def list_folder(machine: Runner, command: Sequence[str]) -> dict[str, Any]:
    """Return name → attributes for a directory of the archive."""
    answer = await ask(machine, command)
    try:
        return dict(json.loads(answer))
    except (ValueError, TypeError) as error:
        raise Unavailable(f"the output of 'pgbackrest repo-ls' can't be parsed ({error!r})") from error


async def ask(machine: Runner, command: Sequence[str], stdin: bytes = b"") -> str:
    """Return the output of a pgBackRest command, within ``ASK_S``."""
    try:
        return (await machine.run(command, stdin=stdin, user="postgres", timeout=ASK_S)).stdout
    except DeadlineExceeded as error:
        raise Unavailable(f"the archive's storage did not answer within {ASK_S:g} s") from error
    except CommandFailed as error:
        raise Unavailable(pgbackrest.reason(error.output)) from error
    except MachineError as error:
        raise Unavailable(error.what) from error


async def look_at_archive(
    machine: Runner, instance: str, way: Lineage, reached: int | None, last: int, *, size: int
) -> ArchiveSeen:
    """Return what the archive has for a copy whose WAL ends at segment number ``reached``, or the ``problem``.

    ``way`` is the primary's lineage, ``last`` its current segment number, and ``size`` the segment size in bytes.
    """
    try:
        found = await info(machine, instance)
        # Without the history of the primary's timeline, a backup would be recovered along an abandoned timeline.
        backup = (
            way.last(found)
            if found.archive_id and await _has_history(machine, instance, found, way.timeline)
            else None
        )
        begins = parse_segment(backup.first, size) if backup else None
        numbers = [number for number in (reached, begins.number if begins else None) if number is not None]
        if not found.archive_id or not numbers:
            return ArchiveSeen()
        files = list_expected_segments(Segment(0, min(numbers)), Segment(way.timeline, last + 1), way.left, size)
        folders = pgbackrest.folders(segment_name(segment, size) for segment in files)
        there = await list_segments(machine, instance, found.archive_id, folders, size)
    except Unavailable as error:
        return ArchiveSeen(problem=str(error))
    if backup is None or begins is None:
        return ArchiveSeen(there)
    return ArchiveSeen(there, backup.label, begins)


# --- Which WAL segments an archive lacks. Pure


def list_expected_segments(
    begin: Segment, current: Segment, history: Mapping[int, str], segment_bytes: int
) -> tuple[Segment, ...]:
    """Return every WAL segment from ``begin`` up to the one that is written now, which isn't among them.

    ``history`` maps each earlier timeline of the primary to the position where it was left. The file in which a
    timeline was left belongs to the next one: of the old one the archive has it as ``.partial``.
    """
    left = sorted((timeline, lsn(position) // segment_bytes) for timeline, position in history.items())
    return tuple(
        Segment(next((timeline for timeline, number in left if at < number), current.timeline), at)
        for at in range(begin.number, current.number)
    )


def list_missing_segments(
    wanted: Collection[Segment], archived: Collection[Segment], waiting: Collection[Segment]
) -> tuple[Segment, ...]:
    """Return what the archive lacks, in order; what waits to be archived isn't missing."""
    there = {*archived, *waiting}
    return tuple(segment for segment in wanted if segment not in there)


def find_last_contiguous(wanted: Collection[Segment], archived: Collection[Segment]) -> Segment | None:
    """Return the last file up to which nothing is missing."""
    last = None
    for segment in wanted:
        if segment not in archived:
            break
        last = segment
    return last


# --- What a primary has written and not yet archived, and what of it the archive lacks

# What waits is looked at after the position: a file that was ended meanwhile isn't looked for.
WRITTEN = """
select json_build_object(
 'current', file,
 'segment', (select setting::bigint from pg_settings where name = 'wal_segment_size'),
 'history', coalesce(pg_read_file('pg_wal/' || left(file, 8) || '.history', 0, 1 << 20, true), ''),
 'archived', coalesce(last_archived_wal, ''),
 'age', extract(epoch from clock_timestamp() - last_archived_time),
 'failing', coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false),
 'waiting', (select coalesce(json_agg(left(name, 24)), '[]') from pg_ls_archive_statusdir()
             where name ~ '^[0-9A-F]{24}\\.ready$'))
from pg_stat_archiver, pg_walfile_name(pg_current_wal_insert_lsn()) as file
"""


@dataclass(frozen=True, slots=True)
class WrittenLog:
    """The WAL of a primary: the file that it writes now, and the bytes of one.

    ``history`` maps each earlier timeline to the position where it was left. ``waiting`` are the files that are still
    to be archived; ``archived`` was the last one that was, ``age_s`` ago. ``failing``: the last push has failed.
    """

    current: Segment
    segment_bytes: int
    history: Mapping[int, str]
    waiting: tuple[Segment, ...]
    archived: str
    age_s: float | None
    failing: bool

    @property
    def way(self) -> Lineage:
        """The primary's lineage."""
        return Lineage(self.current.timeline, self.history)


async def read_written_wal(machine: Runner, port: int) -> WrittenLog:
    """Query the machine's primary; raise ``DeploymentError`` if its timeline history is missing."""
    found = json.loads((await psql(machine, port, WRITTEN)).stdout)
    size = int(found["segment"])
    current = parse_segment(found["current"], size)
    if current is None or (current.timeline > 1 and not found["history"]):
        raise DeploymentError(
            f"the timeline history file for {found['current']} is not in pg_wal", where=machine.name
        )
    return WrittenLog(
        current=current,
        segment_bytes=size,
        history=parse_history(found["history"]),
        waiting=segments(found["waiting"], size),
        archived=found["archived"],
        age_s=None if found["age"] is None else round(float(found["age"]), 1),
        failing=bool(found["failing"]),
    )


async def find_missing_wal(
    machine: Runner, instance: str, archive_id: str, log: WrittenLog, begin: Segment
) -> tuple[tuple[Segment, ...], Segment | None]:
    """Return the missing segments since ``begin``, and the segment up to which the archive is complete."""
    wanted = list_expected_segments(begin, log.current, log.history, log.segment_bytes)
    folders = pgbackrest.folders(segment_name(segment, log.segment_bytes) for segment in wanted)
    archived = await list_segments(machine, instance, archive_id, folders, log.segment_bytes)
    return list_missing_segments(wanted, archived, log.waiting), find_last_contiguous(wanted, archived)


# --- What an archive has of an instance, and whether it is whole: asked of the node where the primary is


@dataclass(frozen=True, slots=True)
class Gap:
    """WAL segments that the archive lacks, from first to last; ``known``: a later backup makes up for it."""

    first: str
    last: str
    files: int
    known: bool


@dataclass(frozen=True, slots=True)
class ArchiveStatus:
    """The archive of one instance.

    ``archived``: the last WAL segment that it got, ``age_s`` ago. ``waiting``: how many wait, of
    ``waiting_bytes`` together. ``failing``: the last push has failed. ``problem``: why the store could not be asked.
    ``timeline`` is the primary's, and ``given_up`` are the labels of backups with which no restore comes to it.
    ``window`` says what can be restored where the newest is one of them. ``path`` is the archive's own path,
    and ``unowned`` says why the instance may not write to an archive.
    """

    instance: str
    node: str
    archived: str
    age_s: float | None
    waiting: int
    waiting_bytes: int
    failing: bool
    backups: tuple[Backup, ...]
    gaps: tuple[Gap, ...]
    problem: str = ""
    timeline: int = 1
    given_up: tuple[str, ...] = ()
    window: str = ""
    path: str = ""
    unowned: str = ""

    @property
    def serving(self) -> tuple[Backup, ...]:
        """The backups with which a restore can come to the primary's timeline."""
        return tuple(backup for backup in self.backups if backup.label not in self.given_up)

    @property
    def findings(self) -> tuple[str, ...]:
        """What keeps the archive from giving everything back, a line each; empty if nothing does."""
        if self.unowned:
            return (self.unowned,)
        open_gaps = [gap for gap in self.gaps if not gap.known]
        return (
            *([f"the archive's storage can't be read: {self.problem}"] if self.problem else ()),
            *(["there is no backup yet"] if not self.backups and not self.problem else ()),
            *([self.window] if self.window else ()),
            *(f"the WAL from {gap.first} on is missing, and no backup has been made since" for gap in open_gaps),
            *(["the last attempt to archive a WAL segment has failed"] if self.failing else ()),
            *(
                f"the backup {backup.label} has pages with wrong checksums"
                for backup in self.backups
                if backup.failed
            ),
        )


async def archive_status(
    machine: Runner, node: str, instance: str, port: int, *, whole: bool = False
) -> ArchiveStatus:
    """Return the status, even of an unavailable archive. ``whole`` looks for gaps since the first backup."""
    log = await read_written_wal(machine, port)
    found, problem = NOTHING, ""
    missing: tuple[Gap, ...] = ()
    way = log.way
    try:
        found = await info(machine, instance)
        served = replace(found, backups=tuple(filter(way.has, found.backups)))
        missing = await _find_gaps(machine, instance, served, log, whole=whole)
    except Unavailable as error:
        problem = str(error)
    return ArchiveStatus(
        instance=instance,
        node=node,
        archived=log.archived,
        age_s=log.age_s,
        waiting=len(log.waiting),
        waiting_bytes=len(log.waiting) * log.segment_bytes,
        failing=log.failing,
        backups=found.backups,
        gaps=missing,
        problem=problem,
        timeline=way.timeline,
        given_up=tuple(backup.label for backup in found.backups if not way.has(backup)),
        window=since_set_back(found, way),
    )


async def _find_gaps(machine: Runner, instance: str, found: Info, log: WrittenLog, *, whole: bool) -> tuple[Gap, ...]:
    size = log.segment_bytes
    if not found.backups:
        return ()
    begin = parse_segment((found.backups[0] if whole else found.backups[-1]).first, size)
    if begin is None:
        return ()
    missing, _ = await find_missing_wal(machine, instance, found.archive_id, log, begin)
    return group_gaps(missing, parse_segment(found.backups[-1].first, size), size)


def group_gaps(missing: tuple[Segment, ...], last_backup: Segment | None, size: int) -> tuple[Gap, ...]:
    """Return what is missing as ranges; one before the first file that the last backup needs is known."""
    found: list[list[Segment]] = []
    for segment in missing:
        if found and segment.number == found[-1][-1].number + 1:
            found[-1].append(segment)
        else:
            found.append([segment])
    return tuple(
        Gap(
            segment_name(part[0], size),
            segment_name(part[-1], size),
            len(part),
            known=last_backup is not None and part[-1].number < last_backup.number,
        )
        for part in found
    )
