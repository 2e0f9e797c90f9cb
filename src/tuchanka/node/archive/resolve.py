"""Resolves a recovery target to a timeline and an LSN, by reading the archived WAL around the target.

PostgreSQL's own time target stops before the first later commit, so it replays whatever that transaction has done to
files, such as DROP DATABASE. It also can't tell a quiet database from an archive that ends too early. Here, a time is
reached only if a later commit proves that no WAL is missing, and the recovery stops after the last wanted commit.
"""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from tuchanka.base.errors import CommandFailed, DeploymentError, InputError, TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import PATHS
from tuchanka.node.archive import commits, pgbackrest
from tuchanka.node.archive.contents import require_archive
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.outage import outlast_outage
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.pgbackrest import Backup, Info, Unavailable
from tuchanka.node.archive.repositories import list_repositories
from tuchanka.node.archive.sources import Sources, StoredSegment, open_sources
from tuchanka.node.archive.target import LATEST, Commit, RecoveryPoint, Target, check_target
from tuchanka.node.archive.timelines import Timelines
from tuchanka.node.postgres.controldata import ControlData, lsn, position_text
from tuchanka.node.postgres.long_work import PYTHON, run_long
from tuchanka.node.postgres.wal import Segment, segment_name
from tuchanka.node.postgres.wal_reader import READER
from tuchanka.node.postgres.work_state import Note, ignore_note

SEARCH = Path(__file__).with_name("commits.py").read_text(encoding="utf-8")
DIRECTORY = f"{PATHS.home}/.wal-search"
BATCH_BYTES = 128 << 20
"""So much WAL is on the node's disk at a time."""
CLOCKS_S = 300
"""A segment that was archived so long before a time has no commit after that time, even if the clocks differ."""
UNLIMITED = 1 << 64
TELLING = {"archive-gap": 0, "target-after-archive": 1}
"""Where several lineages fail to reach a target, these reasons are reported first."""


class HistoryLost(DeploymentError):
    """The archive lacks a timeline's history file, or has only a part of it."""

    code = "archive-gap"


class ArchiveGap(DeploymentError):
    """The archived WAL has a gap before the target; a recovery can still get to ``reachable``."""

    code = "archive-gap"

    def __init__(self, what: str, reachable: Target, *, where: str, hint: str) -> None:
        super().__init__(what, where=where, hint=hint)
        self.reachable = reachable


@dataclass(frozen=True, slots=True)
class Scope:
    """What a recovery may use: these ``repositories`` or the machine's own, without the ``skipped`` backups.

    With ``reads_all``, all WAL since the backup is read, and thereby verified.
    """

    repositories: tuple[Repository, ...] = ()
    skipped: frozenset[tuple[str, str]] = frozenset()
    reads_all: bool = False

    def skip(self, repository: str, label: str = "") -> "Scope":
        """Return the scope without a backup, or without all backups of a repository."""
        return replace(self, skipped=self.skipped | {(repository, label)})

    def select(self, found: Info, target: Target) -> Info:
        """Return the archive's catalogue without the skipped backups; a target may name the only one. Pure."""
        named = (backup for backup in found.backups if target.backup in {"", backup.label})
        usable = (
            candidate
            for candidate in named
            if not self.skipped & {(candidate.repository, ""), (candidate.repository, candidate.label)}
        )
        return replace(found, backups=tuple(usable))


EVERYTHING = Scope()


@dataclass(frozen=True, slots=True)
class Search:
    """What one resolution reads, and where; ``paths`` has the programs of the archived major version."""

    machine: Runner
    paths: InstancePaths
    sources: Sources
    note: Note
    reads_all: bool


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """A segment, and its ``copies`` in the repositories. Its WAL counts up to the LSN ``end``."""

    segment: Segment
    copies: list[StoredSegment]
    end: int


@dataclass(slots=True)
class ArchivedWal:
    """The unbroken run of segments from a backup along a lineage, which is listed only as far as it is needed.

    ``last`` is the number of the last segment that the lineage has in the archive. ``open_hole`` names the next
    segment, if parallel pushes have got ahead of it.
    """

    search: Search
    found: Info
    way: Lineage
    first: int
    last: int
    open_hole: str = ""
    files: list[ArchivedFile] = field(default_factory=list)
    listings: dict[str, dict[Segment, list[StoredSegment]]] = field(default_factory=dict)

    @property
    def end(self) -> int:
        """The LSN at which the contiguous segments that were listed so far end."""
        return self.files[-1].end if self.files else self.first * self.found.segment_bytes

    async def get(self, number: int) -> ArchivedFile | None:
        """Return the segment with this number, listing the archive as needed; ``None`` after a gap or the end."""
        while number >= (following := self.first + len(self.files)):
            is_whole = self.end == following * self.found.segment_bytes
            file = await self._find(following) if is_whole else None
            if file is None:
                return None
            self.files.append(file)
        return self.files[number - self.first]

    async def _find(self, number: int) -> ArchivedFile | None:
        """Return the archived segment with this number on the timeline's lineage, or ``None`` if it is missing."""
        size = self.found.segment_bytes
        for timeline, end in self.way.list_sources(number, size):
            segment = Segment(timeline, number)
            folder = segment_name(segment, size)[:16]
            if folder not in self.listings:
                self.listings[folder] = await self.search.sources.list_segments(folder)
            if copies := self.listings[folder].get(segment):
                return ArchivedFile(segment, copies, end)
        return None

    def find_gap(self) -> Segment | None:
        """Return the first missing segment after those listed so far; ``None`` if the archive has no later WAL."""
        size = self.found.segment_bytes
        number = self.end // size
        return Segment(self.way.list_sources(number, size)[0][0], number) if number <= self.last else None


@dataclass(frozen=True, slots=True)
class Reading:
    """The commits around a target. Without a ``discarded`` commit, the WAL has been read up to the LSN ``end``.

    ``failure`` says why the WAL after ``end`` can't be read; it is empty if the run of segments ends there.
    """

    kept: Commit | None = None
    discarded: Commit | None = None
    end: int = 0
    failure: str = ""


async def check_archive(machine: Runner, paths: InstancePaths, target: Target, scope: Scope = EVERYTHING) -> Backup:
    """Return the newest backup before the target; raise at once if none leads there, or the archive is unreadable."""
    with require_archive(machine.name, paths.instance):
        sources = await open_sources(machine, paths.instance, paths.version, target, scope.repositories)
    with _explaining_refusals(sources):
        return check_target(target, scope.select(sources.found, target), time.time(), paths.instance)


@contextmanager
def _explaining_refusals(sources: Sources) -> Iterator[None]:
    """Append the problems of the repositories to the message of a refusal that the block raises."""
    try:
        yield
    except (InputError, DeploymentError) as refusal:
        refusal.what = ", and ".join((refusal.what, *sources.problems))
        raise


async def resolve_target(
    machine: Runner,
    paths: InstancePaths,
    target: Target,
    note: Note = ignore_note,
    copy: ControlData | None = None,
    scope: Scope = EVERYTHING,
) -> RecoveryPoint:
    """Return the point that the target stands for; nothing is changed, and an outage of the archive is waited out.

    With ``copy``, the recovery continues the data of that stopped standby instead of a backup. A backup that is
    recorded as damaged is chosen only if no other backup reaches the target.

    Raises:
        InputError: the target is before the first backup, or after the end of the archive.
        DeploymentError: the archive can't be read, or lacks WAL that the target needs.
    """
    repositories = scope.repositories or await list_repositories(machine)

    async def resolve() -> RecoveryPoint:
        sources = await open_sources(machine, paths.instance, paths.version, target, repositories)
        catalogue = scope.select(sources.found, target)
        search = Search(machine, await _find_programs(machine, paths, catalogue), sources, note, scope.reads_all)
        if catalogue != catalogue.without_damaged() and not copy:
            with suppress(InputError, DeploymentError):  # the search with all backups gives the reason
                return await _resolve(search, catalogue.without_damaged(), target, copy)
        with _explaining_refusals(sources):
            return await _resolve(search, catalogue, target, copy)

    with require_archive(machine.name, paths.instance):
        return await outlast_outage(machine, paths.instance, resolve, note, repositories)


async def _find_programs(machine: Runner, paths: InstancePaths, found: Info) -> InstancePaths:
    """Return the paths for the backups' major version of PostgreSQL; raise if that is not installed."""
    if not found.backups or found.version == str(paths.version):
        return paths
    former = InstancePaths(int(found.version), paths.instance)
    if (await machine.run(["test", "-x", f"{former.programs}/pg_waldump"], check=False)).status:
        what = f"the backup before the target is of PostgreSQL {found.version}, which is not in {former.programs}"
        raise DeploymentError(what, where=machine.name, hint="install that version again", code="version-missing")
    return former


async def _resolve(search: Search, found: Info, target: Target, copy: ControlData | None) -> RecoveryPoint:
    """Return the recovery point for ``target`` among the backups of the catalogue ``found``, or raise why none fits.

    The newest timeline is searched first, then abandoned ones, for a time that a PITR has cut out. With ``copy``, the
    pg_control of a stopped standby, the recovery continues that standby's data.
    """
    timelines = await search.sources.read_timelines()
    newest, unused = max(timelines.own), ""
    if not target.timeline and newest > max(timelines.choice.chosen, 1):
        newest, unused = await _find_last_written(search, timelines)
    if copy:
        earlier = (backup for backup in found.backups if lsn(backup.stop or "0/0") <= lsn(copy.position))
        found = replace(found, backups=tuple(earlier))
    refusals: list[TuchankaError] = []
    timeline: int | None = target.timeline or newest
    while timeline:
        lineage = await search.sources.read_way(timeline, timelines)
        timeline = lineage.find_abandoned(timelines.own) if target.at and not target.timeline else None
        if lineage.timeline > 1 and not lineage.left and found.backups:
            refusals.append(_explain_lost_history(search, lineage.timeline))
            if target.at and not target.timeline:  # a later commit proves that the target is on an earlier timeline
                timeline = max((number for number in timelines.own if number < lineage.timeline), default=None)
            continue
        try:
            backup, wal, reading = await _search_lineage(search, found, lineage, target)
        except InputError as refusal:
            refusals.append(refusal)
            continue
        stop = max(lsn(backup.stop), reading.kept.begin if reading.kept else 0)
        if not lineage.is_set_back_between(stop, reading.discarded.begin if reading.discarded else UNLIMITED):
            timeline = None
        if shortfall := _find_shortfall(wal, backup, reading, target, is_newest=lineage.timeline == newest):
            refusals.append(shortfall)
        elif not timeline:
            point = _make_point(wal, backup, reading, target, timelines.highest)
            unused = unused or "".join(f"unknown; {problem}" for problem in search.sources.problems)
            point = replace(point, unused=point.unused or unused) if target.kind == "latest" else point
            return _continue_copy(point, wal, copy) if copy else point
    raise min(reversed(refusals), key=lambda refusal: TELLING.get(refusal.code, len(TELLING)))


def _explain_lost_history(search: Search, timeline: int) -> DeploymentError:
    instance = search.sources.instance
    what = f"the archive of {instance} lacks a whole {timeline:08X}.history"
    hint = f"run 'tuchanka archive verify {instance}' to archive the primary's copy, or pass an earlier --timeline"
    return HistoryLost(what, where=search.machine.name, hint=hint)


async def _find_last_written(search: Search, timelines: Timelines) -> tuple[int, str]:
    """Return the timeline to recover if no primary has confirmed the newest, and a note on WAL that is left out.

    The newest timeline is foreign if another timeline went on committing after it.
    """
    sources, catalogue = search.sources, search.sources.found
    newest = await sources.read_way(max(timelines.own), timelines)
    rivals = []
    for timeline in sorted(timelines.own, reverse=True)[1:]:
        if timeline < max(timelines.choice.chosen, max(newest.left, default=newest.timeline)):
            break
        last_number = await sources.find_last_number(timeline)
        if last_number >= lsn(newest.left.get(timeline, "0/0")) // catalogue.segment_bytes:
            rivals.append(await sources.read_way(timeline, timelines))
    last_commits, last_used = {}, timelines.arrived + 1  # a file's time is known to the second
    for lineage in (lineage for lineage in (newest, *rivals) if rivals and lineage.last(catalogue)):
        backup, _, reading = await _search_lineage(search, catalogue, lineage, LATEST)
        last_commits[lineage.timeline] = reading.kept.timestamp if reading.kept else backup.begun
        if lineage is newest and reading.kept and reading.kept.begin >= max(map(lsn, lineage.left.values())):
            last_used = reading.kept.timestamp
    rival = max(last_commits, key=last_commits.__getitem__, default=newest.timeline)
    if rival == newest.timeline:
        return rival, ""
    if last_commits[rival] > last_used:
        return rival, f"none on this timeline, which was in use after timeline {newest.timeline}"
    return newest.timeline, f"on the abandoned timeline {rival}; to keep it, pass --timeline {rival}"


async def _search_lineage(
    search: Search, found: Info, way: Lineage, target: Target
) -> tuple[Backup, ArchivedWal, Reading]:
    """Return the backup to start from, its WAL, and the commits around the target, on the timeline ancestry ``way``.

    ``found`` is the archive's catalogue. The search goes further back until it finds a commit before the target.
    """
    size, backup = found.segment_bytes, check_target(target, found, time.time(), search.sources.instance, way)
    last, hole = await search.sources.find_end(way.timeline, is_target=target.kind == "latest")
    # A new timeline has no file yet, and its first segment was not complete on the earlier timeline.
    last_number = last.number if last else max(map(lsn, way.left.values()), default=0) // size - 1
    wal = ArchivedWal(search, found, way, lsn(backup.start) // size, last_number, hole)
    start, step = wal.first if search.reads_all else await _find_first_to_read(wal, target), 1
    while (reading := await _read(wal, start, target, search.note)).kept is None and start > wal.first:
        start, step = max(start - step, wal.first), step * 4
    if reading.discarded and reading.discarded.begin < lsn(backup.stop):  # the clock was set back during the backup
        earlier = replace(found, backups=found.backups[: found.backups.index(backup)])
        return await _search_lineage(search, earlier, way, target)
    return backup, wal, reading


async def _find_first_to_read(wal: ArchivedWal, target: Target) -> int:
    """Return the number of a segment shortly before the target, so that the search does not grow with the archive."""
    number = wal.first
    while file := await wal.get(number):
        if target.at and min(copy.arrived for copy in file.copies) > target.at.timestamp() - CLOCKS_S:
            return number
        if target.position and file.end > lsn(target.position):
            return number
        number += 1
    return max(number - 1, wal.first)


async def _read(wal: ArchivedWal, start: int, target: Target, note: Note) -> Reading:
    """Read the archived WAL from segment number ``start`` until a commit is after the target, or the WAL ends.

    Return the last commit to keep, the first to discard, and the LSN reached. Unreadable WAL before the target raises
    ``Unavailable``.
    """
    size, unread, count = wal.found.segment_bytes, start, 2
    reading = Reading(end=start * size)
    while not (reading.discarded or reading.failure) and await wal.get(unread):
        await wal.get(unread + count - 1)
        files = wal.files[start - wal.first : unread + count - wal.first]
        note(f"reading the WAL from {segment_name(files[0].segment, size)}")
        result = await _search_files(wal, files, target)
        kept, discarded = (result[key] and Commit(**result[key]) for key in ("kept", "discarded"))
        end, failure = min(result["unread"] * size, files[-1].end), ""
        if result["damage"]:
            end, failure = reading.end, result["damage"]
        elif result["unread"] <= files[-1].segment.number:
            failure = f"{files[result['unread'] - start].copies[0].name[:24]}: {pgbackrest.reason(result['failure'])}"
        reading = Reading(kept or reading.kept, discarded, end, failure)
        start, unread, count = result["resume"], result["unread"], min(2 * count, max(BATCH_BYTES // size - 1, 1))
    if reading.failure and not _is_reached(reading, target):
        raise Unavailable(reading.failure)
    return reading


async def _search_files(wal: ArchivedWal, files: list[ArchivedFile], target: Target) -> Any:
    """Run ``commits.py`` on the node to find the commits around the target in these segments; return its JSON."""
    machine, instance = wal.search.machine, wal.search.sources.instance
    request = commits.Request(
        directory=DIRECTORY,
        reader=["perl", "-e", READER, wal.search.paths.programs],
        segment_bytes=wal.found.segment_bytes,
        first=files[0].segment.number,
        files=[(file.copies[0].name, file.copies[0].command) for file in files],
        spares=[(copy.name, copy.command) for file in files for copy in file.copies[1:]],
        end=files[-1].end,
        time=f"{target.at:%Y-%m-%d %H:%M:%S.%f}" if target.at else "9999",
        position=lsn(target.position) if target.position else UNLIMITED,
    )
    program = f"{SEARCH}\nprint_result({json.dumps(request._asdict())!a})\n".encode()
    try:
        done = await run_long(machine, PYTHON, stdin=program, user="postgres", what="the search in the WAL")
    except CommandFailed as error:
        why = error.output.strip().rpartition("\n")[2] or f"status {error.status}"
        what = f"the archived WAL of {instance} can't be searched: {why}"
        raise DeploymentError(what, where=machine.name, hint="correct the cause on that node") from error
    return json.loads(done.stdout)


def _is_reached(reading: Reading, target: Target) -> bool:
    """Say whether the WAL that was read proves that it has every commit up to a time or an LSN."""
    return reading.discarded is not None or (bool(target.position) and reading.end >= lsn(target.position))


def _find_shortfall(
    wal: ArchivedWal, backup: Backup, reading: Reading, target: Target, *, is_newest: bool
) -> TuchankaError | None:
    """Return the error if the WAL ends before the target, with a reachable target as its hint; else ``None``."""
    if _is_reached(reading, target):
        return None
    instance, gap = wal.search.sources.instance, wal.find_gap()
    timeline = "" if is_newest else f" --timeline {wal.way.timeline}"
    timeline += f" --backup {backup.label}" if wal.search.sources.is_former else ""
    is_consistent = reading.end >= lsn(backup.stop)
    if target.kind == "latest" and is_consistent and gap is None:
        return None
    if gap or not is_consistent:
        name = segment_name(gap, wal.found.segment_bytes) if gap else backup.last
        what = f"the archive of {instance} lacks {name}, which the recovery to {target} needs"
        if is_consistent:
            end = Target("lsn", position=position_text(reading.end), timeline=None if is_newest else wal.way.timeline)
            hint = f"pass '--lsn {end.position}{timeline}' to recover up to the gap"
            return ArchiveGap(what, end, where=wal.search.machine.name, hint=hint)
        hint = f"choose a target before the backup {backup.label}"
        return DeploymentError(what, where=wal.search.machine.name, hint=hint, code="archive-gap")
    last = f", whose last commit is at {reading.kept.time} UTC" if reading.kept else ""
    hint = f"pass '--latest{timeline}' to restore to the end of the archive"
    return InputError(f"{target} is after the end of the archive{last}", hint=hint, code="target-after-archive")


def _continue_copy(point: RecoveryPoint, wal: ArchivedWal, copy: ControlData) -> RecoveryPoint:
    """Return the point with a stopped standby's data in place of the backup; raise if it has passed the target.

    PostgreSQL reads one record past an immediate stop, so the segments include the first discarded commit.
    """
    reached, size = lsn(copy.position), point.segment_bytes
    first = segment_name(Segment(copy.timeline, reached // size), size)
    backup = replace(point.backup, first=first, stop=copy.position)
    if not (wal.way.has(backup) and point.discarded and reached <= point.discarded.begin):
        raise InputError(f"the copy has replayed WAL after {point.target}", code="target-passed")
    files = wal.files[reached // size - wal.first : point.discarded.find_last_segment(size) + 1 - wal.first]
    return replace(point, backup=backup, segments=tuple(file.segment for file in files))


def _make_point(wal: ArchivedWal, backup: Backup, reading: Reading, target: Target, newest: int) -> RecoveryPoint:
    """Return the recovery point: the backup, and the segments up to the last commit that ``reading`` keeps.

    ``newest`` is the highest timeline in the archive.
    """
    size = wal.found.segment_bytes
    last = max((lsn(backup.stop) - 1) // size, reading.kept.find_last_segment(size) if reading.kept else 0)
    segments = tuple(file.segment for file in wal.files[: last + 1 - wal.first])
    unused = wal.open_hole and f"unknown; {wal.open_hole} is missing before later WAL"
    point = RecoveryPoint(target, backup, segments, size, reading.kept, reading.discarded, newest, unused)
    repositories = wal.search.sources.rank_repositories(backup.repository)
    point = replace(point, repositories=repositories, version=int(wal.found.version), identifier=wal.found.identifier)
    if point.is_end_of_backup:  # pgBackRest then stays on the backup's timeline, which has all of that backup's WAL
        moved = (replace(segment, timeline=int(backup.first[:8], 16)) for segment in segments)
        return replace(point, segments=tuple(moved))
    return point
