"""Compares the contents of an archive with the WAL that the primary has written.

A function that reads the archive raises ``Unavailable`` if that fails, unless its docstring says otherwise.
"""

import asyncio
import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.lineage import Lineage, read_lineage
from tuchanka.node.archive.paths import PROBE
from tuchanka.node.archive.pgbackrest import Info, Unavailable
from tuchanka.node.archive.repositories import get_repository, try_each, use_repository
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name, segments

LISTINGS_AT_ONCE = 4
NOWHERE = Segment(0, 0)
HISTORY = re.compile(r"((\d+\t[0-9A-F]+/[0-9A-F]+\t|#)[^\x00-\x1f\ufffd]*\n|\n)*")


@dataclass(frozen=True, slots=True)
class ArchiveSeen:
    """WAL segments, and the newest backup: its label (empty: there is none), and the first file that it needs.

    ``problem``: why the archive could not be asked, or is of no use.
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
        catalogue = pgbackrest.parse_info(answer, get_repository(machine).name)
    except (ValueError, KeyError, TypeError) as error:
        raise Unavailable(f"the output of 'pgbackrest info' can't be parsed ({error!r})") from error
    if not catalogue.exists:  # pgBackRest says the same of an empty mount point
        await ask(machine, probe_command(instance))
    return catalogue


def probe_command(instance: str) -> list[str]:
    """Return the command that fails, with a reason, if a node can't use its archive directory or repository host."""
    return ["sh", "-c", '[ ! -x "$0" ] || exec "$0" "$1"', PROBE, instance]


async def must_answer(machine: Runner, node: str, instance: str) -> Info:
    """Return the instance's catalogue from ``pgbackrest info``, or raise ``DeploymentError`` for ``node``."""
    with require_archive(node, instance):
        return await info(machine, instance)


async def choose_repository(machine: Runner, instance: str) -> tuple[Runner, Info]:
    """Return a runner for the readable repository with a backup and the newest WAL, and its catalogue."""
    stored, _ = await try_each(machine, partial(info, instance=instance))
    best = max(stored, key=lambda repository: (bool(stored[repository].backups), stored[repository].newest))
    return use_repository(machine, best), stored[best]


async def read_any_repository(machine: Runner, instance: str) -> Info:
    """Return the catalogue of the readable repository with a backup and the newest WAL; or ``DeploymentError``."""
    with require_archive(machine.name, instance):
        return (await choose_repository(machine, instance))[1]


@contextmanager
def require_archive(node: str, instance: str) -> Iterator[None]:
    """Raise a ``DeploymentError`` that names the node if the block finds the archive ``Unavailable``."""
    try:
        yield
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
    turns = asyncio.Semaphore(LISTINGS_AT_ONCE)

    async def list_one(folder: str) -> Iterable[Segment]:
        async with turns:
            return await list_wal_files(machine, instance, archive_id, folder, size)

    return frozenset().union(*await together(*map(list_one, folders)))


async def _has_history(machine: Runner, instance: str, found: Info, timeline: int) -> bool:
    return timeline == 1 or f"{timeline:08X}.history" in await list_history_files(machine, instance, found)


async def read_way(machine: Runner, instance: str, found: Info, timeline: int, timelines: Collection[int]) -> Lineage:
    """Return a timeline with its ancestors and switch points; ``timelines`` are those with an archived history.

    A damaged history counts as missing.
    """
    if timeline == 1 or timeline not in timelines:
        return Lineage(timeline)
    command = pgbackrest.history_command(instance, found.archive_id, timeline)
    history = await read_small_file(machine, command)
    return read_lineage(timeline, history if HISTORY.fullmatch(history.rstrip("\n") + "\n") else "")


async def find_reused_timeline(machine: Runner, instance: str, found: Info, way: Lineage) -> int:
    """Return a timeline ID whose archived history contradicts ``way``, the data's timeline ancestry; else 0.

    Another primary has then used that ID. The newest archived history decides: its writer has compared the earlier
    ones. ``found`` is the archive's catalogue.
    """
    if not way.left or not found.archive_id:
        return 0
    names = await list_history_files(machine, instance, found)
    timelines = [timeline for timeline in (way.timeline, *way.left) if f"{timeline:08X}.history" in names]
    for timeline in sorted(timelines, reverse=True):
        archived = await read_way(machine, instance, found, timeline, timelines)
        if archived.left:
            return timeline if way.contradicts(archived) else 0
    return 0


async def read_small_file(machine: Runner, command: Sequence[str]) -> str:
    """Return the output of ``repo-get``; empty if the file is missing, or can't be decrypted."""
    try:
        return await ask(machine, command)
    except Unavailable as error:
        cause = error.__cause__
        if not isinstance(cause, CommandFailed):
            raise
        if cause.status != pgbackrest.ABSENT and not pgbackrest.CORRUPT.search(cause.output):
            raise
        return ""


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
    """Return a timeline's last segment in the archive whose catalogue is ``found``; ``None`` if it has none."""
    folders = await list_wal_folders(machine, instance, found, timeline)
    for folder in reversed(folders):  # in a file system, the last folder may have no complete file
        if files := await list_wal_files(machine, instance, found.archive_id, folder, found.segment_bytes):
            return max(files, key=lambda file: file.number)
    return None


async def list_history_files(machine: Runner, instance: str, found: Info) -> dict[str, Any]:
    """Return name → attributes for the archive's timeline history files, and its record of the chosen timeline."""
    only = f"--filter=^([0-9A-F]{{8}}\\.history|{pgbackrest.CHOICE})$"
    return await list_folder(machine, instance, f"archive/{instance}/{found.archive_id}", only)


async def list_wal_folders(machine: Runner, instance: str, found: Info, timeline: int) -> list[str]:
    """Return the sorted names of the directories with a timeline's WAL segments."""
    only = f"--filter=^{timeline:08X}[0-9A-F]{{8}}$"
    return sorted(await list_folder(machine, instance, f"archive/{instance}/{found.archive_id}", only))


async def list_wal_files(
    machine: Runner, instance: str, archive_id: str, folder: str, size: int
) -> dict[Segment, Any]:
    """Return segment → attributes for the complete files in a WAL directory; a segment has ``size`` bytes."""
    listed = await list_folder(machine, instance, f"archive/{instance}/{archive_id}/{folder}")
    return pgbackrest.complete_files(listed, size)


async def list_folder(machine: Runner, instance: str, path: str, *options: str) -> dict[str, Any]:
    """Return name → attributes for a directory of the archive; the ``options`` are those of ``repo-ls``."""
    answer = await ask(machine, pgbackrest.command(instance, "--output=json", "repo-ls", *options, path))
    try:
        return dict(json.loads(answer))
    except (ValueError, TypeError) as error:
        raise Unavailable(f"the output of 'pgbackrest repo-ls' can't be parsed ({error!r})") from error


async def ask(machine: Runner, command: Sequence[str], stdin: bytes = b"") -> str:
    """Run a pgBackRest command as postgres, and return its output; a failure or a timeout raises ``Unavailable``."""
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
        machine, catalogue = await choose_repository(machine, instance)
        if reused := await find_reused_timeline(machine, instance, catalogue, way):
            return ArchiveSeen(problem=f"has another primary's timeline {reused}")
        # Without the history of the primary's timeline, a backup would be recovered along an abandoned timeline.
        backup = (
            way.last(catalogue)
            if catalogue.archive_id and await _has_history(machine, instance, catalogue, way.timeline)
            else None
        )
        begins = parse_segment(backup.first, size) if backup else None
        numbers = [number for number in (reached, begins.number if begins else None) if number is not None]
        if not catalogue.archive_id or not numbers:
            return ArchiveSeen()
        files = list_expected_segments(Segment(0, min(numbers)), Segment(way.timeline, last + 1), way.left, size)
        folders = pgbackrest.folders(segment_name(segment, size) for segment in files)
        archived = await list_segments(machine, instance, catalogue.archive_id, folders, size)
    except Unavailable as error:
        return ArchiveSeen(problem=str(error))
    if backup is None or begins is None:
        return ArchiveSeen(archived)
    return ArchiveSeen(archived, backup.label, begins)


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
    present = {*archived, *waiting}
    return tuple(segment for segment in wanted if segment not in present)


def find_last_contiguous(wanted: Collection[Segment], archived: Collection[Segment]) -> Segment | None:
    """Return the last of the ordered ``wanted`` segments before the first that is not archived, or ``None``."""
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
        """The primary's timeline, with its ancestors and the LSNs at which they were left."""
        return Lineage(self.current.timeline, self.history)


def list_inherited_segments(local: Iterable[Segment], found: Info, log: WrittenLog) -> list[Segment]:
    """Return the ``local`` segments of earlier timelines that a recovery from any backup may need.

    ``found`` is the archive's catalogue, and ``log`` the primary's WAL state. A former primary may not have archived
    these segments, even if they precede the last backup: a manual backup can end before archive-keeper's first run
    after a failover.
    """
    firsts = segments((backup.first for backup in found.backups if log.way.has(backup)), log.segment_bytes)
    oldest = min((first.number for first in firsts), default=log.current.number)
    return [segment for segment in local if segment.timeline in log.history and segment.number >= oldest]


async def read_written_wal(machine: Runner, port: int) -> WrittenLog:
    """Query a primary's current segment, timeline history and archiver; ``DeploymentError`` if it has no history."""
    row = json.loads((await psql(machine, port, WRITTEN)).stdout)
    size = int(row["segment"])
    current = parse_segment(row["current"], size)
    if current is None or (current.timeline > 1 and not row["history"]):
        raise DeploymentError(f"the timeline history file for {row['current']} is not in pg_wal", where=machine.name)
    return WrittenLog(
        current=current,
        segment_bytes=size,
        history=parse_history(row["history"]),
        waiting=segments(row["waiting"], size),
        archived=row["archived"],
        age_s=None if row["age"] is None else round(float(row["age"]), 1),
        failing=bool(row["failing"]),
    )


async def find_missing_wal(
    machine: Runner, instance: str, archive_id: str, log: WrittenLog, begin: Segment
) -> tuple[tuple[Segment, ...], Segment | None]:
    """Return the missing segments since ``begin``, and the segment up to which the archive is complete."""
    wanted = list_expected_segments(begin, log.current, log.history, log.segment_bytes)
    folders = pgbackrest.folders(segment_name(segment, log.segment_bytes) for segment in wanted)
    archived = await list_segments(machine, instance, archive_id, folders, log.segment_bytes)
    return list_missing_segments(wanted, archived, log.waiting), find_last_contiguous(wanted, archived)
