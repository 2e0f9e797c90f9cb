"""What a repository has of an instance, and whether that is whole, as the primary's node sees it."""

import time
from dataclasses import dataclass, replace
from statistics import fmean

from tuchanka.base.runner import Runner
from tuchanka.node.archive.contents import WrittenLog, find_missing_wal, list_wal_files, read_written_wal
from tuchanka.node.archive.damage import read_marked_info
from tuchanka.node.archive.estimate import Estimate, Retention, estimate_archive
from tuchanka.node.archive.lineage import since_set_back
from tuchanka.node.archive.paths import FIRST
from tuchanka.node.archive.pgbackrest import NOTHING, Backup, Info, Unavailable
from tuchanka.node.archive.repositories import get_repository
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name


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
    repository: str = FIRST.name
    earlier: tuple[Backup, ...] = ()
    """The backups from before a major upgrade."""
    estimate: Estimate | None = None
    tested: float | None = None
    """When a test restore last succeeded, in seconds since 1970."""

    @property
    def serving(self) -> tuple[Backup, ...]:
        """The backups with which a restore can come to the primary's timeline."""
        return tuple(backup for backup in self.backups if backup.label not in self.given_up and not backup.damaged)

    @property
    def findings(self) -> tuple[str, ...]:
        """The problems that limit a restore from the archive, one line each; empty if there is none."""
        if self.unowned:
            return (self.unowned,)
        open_gaps = [gap for gap in self.gaps if not gap.known]
        return (
            *([f"the archive's storage can't be read: {self.problem}"] if self.problem else ()),
            *(["there is no backup yet"] if not self.backups and not self.problem else ()),
            *(f"the newest backup, {backup.label}, is damaged" for backup in self.backups[-1:] if backup.damaged),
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
    catalogue, problem = NOTHING, ""
    missing: tuple[Gap, ...] = ()
    lineage = log.way
    try:
        catalogue = await read_marked_info(machine, instance)
        served = replace(catalogue, backups=tuple(filter(lineage.has, catalogue.backups)))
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
        backups=catalogue.backups,
        gaps=missing,
        problem=problem,
        timeline=lineage.timeline,
        given_up=tuple(backup.label for backup in catalogue.backups if not lineage.has(backup)),
        window=since_set_back(catalogue, lineage),
        repository=get_repository(machine).name,
        earlier=catalogue.pre_upgrade_backups,
    )


async def _find_gaps(machine: Runner, instance: str, found: Info, log: WrittenLog, *, whole: bool) -> tuple[Gap, ...]:
    """Return the WAL ranges missing since the last backup in the catalogue ``found``; ``whole``: since the first."""
    size = log.segment_bytes
    if not found.backups:
        return ()
    begin = parse_segment((found.backups[0] if whole else found.backups[-1]).first, size)
    if begin is None:
        return ()
    missing, _ = await find_missing_wal(machine, instance, found.archive_id, log, begin)
    return group_gaps(missing, parse_segment(found.backups[-1].first, size), size)


def group_gaps(missing: tuple[Segment, ...], last_backup: Segment | None, size: int) -> tuple[Gap, ...]:
    """Group missing segments into ranges. A range that ends before ``last_backup`` begins is ``known``: harmless."""
    runs: list[list[Segment]] = []
    for segment in missing:
        if runs and segment.number == runs[-1][-1].number + 1:
            runs[-1].append(segment)
        else:
            runs.append([segment])
    return tuple(
        Gap(
            segment_name(run[0], size),
            segment_name(run[-1], size),
            len(run),
            known=last_backup is not None and run[-1].number < last_backup.number,
        )
        for run in runs
    )


async def measure_archive(machine: Runner, instance: str, found: Info, retention: Retention) -> Estimate | None:
    """Estimate a repository's size from how well its newest WAL compresses; ``None`` without WAL or backup."""
    size = found.segment_bytes
    if (newest := parse_segment(found.newest, size)) is None:
        return None
    files = await list_wal_files(machine, instance, found.archive_id, found.newest[:16], size)
    stored = [entry.get("size", size) for entry in files.values()] or [size]
    return estimate_archive(retention, found.backups, (newest.number + 1) * size, fmean(stored) / size, time.time())
