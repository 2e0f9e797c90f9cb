"""The target of a recovery: what a user asks for, and the position in the WAL that it stands for. Pure."""

import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Literal

from tuchanka.base.errors import InputError
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.paths import FIRST, Repository
from tuchanka.node.archive.pgbackrest import Backup, Info
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.wal import Segment

PAGE_BYTES, PAGE_HEADER_BYTES, SEGMENT_HEADER_BYTES = 8192, 24, 40
KINDS = {
    "PREPARE": "PREPARE TRANSACTION",
    "COMMIT_PREPARED": "COMMIT PREPARED",
    "ABORT_PREPARED": "ROLLBACK PREPARED",
}


@dataclass(frozen=True, slots=True)
class Target:
    """A time (UTC), an LSN, or the end of the archive; ``timeline`` chooses a timeline, also an abandoned one.

    ``backup`` is the label of the only backup that may be used.
    """

    kind: Literal["time", "lsn", "latest"]
    at: datetime | None = None
    position: str = ""
    timeline: int | None = None
    backup: str = ""

    def __str__(self) -> str:
        """Return the target in words, as in "restore up to …"."""
        on = f" on timeline {self.timeline}" if self.timeline else ""
        if self.at is not None:
            return f"{self.at:%Y-%m-%d %H:%M:%S.%f}".rstrip("0").rstrip(".") + f" UTC{on}"
        return (self.position or "the end of the archive") + on

    def format_options(self) -> list[str]:
        """Return the options of ``tuchanka archive restore`` that name this target."""
        point = (
            ["--at", self.at.isoformat()] if self.at else ["--lsn", self.position] if self.position else ["--latest"]
        )
        point += ["--backup", self.backup] if self.backup else []
        return [*point, "--timeline", str(self.timeline)] if self.timeline else point


LATEST = Target("latest")


def make_target(*, at: datetime | None, position: str | None, latest: bool, timeline: int | None = None) -> Target:
    """Return what the user asks for.

    Raises:
        InputError: the arguments are not exactly one target, or the LSN can't be read.
    """
    if [at is not None, position is not None, latest].count(True) != 1:
        raise InputError("no recovery target", hint="pass exactly one of --at TIME, --lsn POSITION and --latest")
    if at is not None:
        return Target("time", at=at, timeline=timeline)
    if position is not None:
        if not re.fullmatch(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}", position):
            raise InputError(f"{position!r} is not an LSN", hint='use the form "0/3000060"')
        return Target("lsn", position=position.upper(), timeline=timeline)
    return replace(LATEST, timeline=timeline)


def check_target(target: Target, info: Info, now: float, instance: str, way: Lineage | None = None) -> Backup:
    """Return the newest backup before the target; ``now`` is in seconds since 1970.

    With ``way``, only the backups that lead to its timeline count.

    Raises:
        InputError: no backup comes before the target, or the target is in the future.
    """
    if not info.backups:
        hint = "run 'tuchanka archive status' to list the archive's contents"
        raise InputError(f"{instance} has no backup in the archive", hint=hint, code="no-backup")
    usable = [backup for backup in info.backups if way is None or way.has(backup)]
    if way is not None and not usable:
        what = f"{instance} has no backup from which timeline {way.timeline} can be reached"
        hint = f"run 'tuchanka archive backup {instance}' to take a backup"
        raise InputError(what, hint=hint, code="timeline-unreachable")
    first = usable[0]
    if target.at is not None:
        if target.at.timestamp() > now:
            hint = "pass --latest to restore to the end of the archive"
            raise InputError(f"{target} is in the future", hint=hint, code="target-in-future")
        # The end of a backup is known to the second.
        usable = [backup for backup in usable if backup.ended + 1 <= target.at.timestamp()]
        begins = f"the earliest possible time is {datetime.fromtimestamp(first.ended + 1, UTC):%Y-%m-%d %H:%M:%S} UTC"
    elif target.position:
        usable = [backup for backup in usable if lsn(backup.stop or "0/0") <= lsn(target.position)]
        begins = f"the earliest possible LSN is {first.stop}"
    if not usable:
        named = f"backup {target.backup}" if target.backup else "first backup"
        raise InputError(f"{target} is before the end of the {named}", hint=begins, code="target-before-backup")
    return usable[-1]


@dataclass(frozen=True, slots=True)
class Commit:
    """A WAL record that a client's COMMIT, or a step of a two-phase commit, has written.

    ``kind`` is pg_waldump's name for the record, ``begin`` its LSN as a number, and ``length`` its size in bytes.
    ``time`` is by the primary's clock, in UTC.
    """

    kind: str
    transaction: int
    begin: int
    length: int
    time: str

    @property
    def position(self) -> str:
        """The record's LSN."""
        return position_text(self.begin)

    @property
    def timestamp(self) -> float:
        """The time in seconds since 1970."""
        return datetime.fromisoformat(f"{self.time}+00:00").timestamp()

    def __str__(self) -> str:
        statement = f" ({KINDS[self.kind]})" if self.kind in KINDS else ""
        return f"{self.time} UTC, transaction {self.transaction}{statement}"

    def find_last_segment(self, segment_bytes: int) -> int:
        """Return the number of the segment in which the record ends; the headers of pages interrupt a record."""
        position, left = self.begin, self.length
        while left > (room := PAGE_BYTES - position % PAGE_BYTES):
            position, left = position + room, left - room
            position += PAGE_HEADER_BYTES if position % segment_bytes else SEGMENT_HEADER_BYTES
        return position // segment_bytes


@dataclass(frozen=True, slots=True)
class RecoveryPoint:
    """A ``target``, resolved to a ``backup`` and the WAL ``segments`` that lead from that backup to the target.

    The recovery stops after the commit ``kept``, or at the end of the backup if no wanted commit comes later.
    ``kept`` is ``None`` if the last wanted commit is older than the backup, and ``discarded`` if the archive has no
    later commit that can be read. ``newest_timeline`` is the highest timeline number that is in use.
    ``unused`` describes archived WAL that may have later commits, although the target is the end of the archive.
    The first of the ``repositories`` has the backup, and all of them may have the WAL. ``version`` and
    ``identifier`` are the backup's major version and system identifier.
    """

    target: Target
    backup: Backup
    segments: tuple[Segment, ...]
    segment_bytes: int
    kept: Commit | None
    discarded: Commit | None
    newest_timeline: int
    unused: str = ""
    repositories: tuple[Repository, ...] = (FIRST,)
    version: int = 0
    identifier: str = ""

    @property
    def timeline(self) -> int:
        """The timeline that the recovery follows."""
        return self.segments[-1].timeline

    @property
    def is_end_of_backup(self) -> bool:
        """Whether the recovery stops as soon as the backup is consistent."""
        return self.kept is None or self.kept.begin < lsn(self.backup.stop)

    @property
    def position(self) -> str:
        """The LSN of the last commit that is replayed, or of the backup's end."""
        return self.backup.stop if self.kept is None or self.is_end_of_backup else self.kept.position

    @property
    def options(self) -> list[str]:
        """PgBackRest's options for the restore."""
        stop = [f"--target-timeline={self.timeline}", "--type=lsn", f"--target={self.position}"]
        stop = ["--type=immediate"] if self.is_end_of_backup else stop
        return [f"--set={self.backup.label}", *stop, "--target-action=promote"]

    def describe(self, verb: str = "will end") -> str:
        """Return three lines that tell an administrator exactly where the recovery ends."""
        kept = self.kept or f"before the backup {self.backup.label}"
        return (
            f"the recovery {verb} on timeline {self.timeline} at LSN {self.position}\n"
            f"  last commit kept:      {kept}\n"
            f"  first commit not kept: {self.discarded or self.unused or 'none in the archive'}"
        )

    def summarize(self) -> dict[str, Any]:
        """Return the same facts for JSON."""

        def summarize_commit(commit: Commit | None) -> dict[str, Any] | None:
            if commit is None:
                return None
            time = f"{commit.time.replace(' ', 'T')}+00:00"
            return {"kind": commit.kind, "transaction": commit.transaction, "position": commit.position, "time": time}

        return {
            "backup": self.backup.label,
            "repository": self.backup.repository,
            "timeline": self.timeline,
            "position": self.position,
            "last_kept": summarize_commit(self.kept),
            "first_discarded": summarize_commit(self.discarded),
            **({"unused_wal": self.unused} if self.unused else {}),
        }


def find_deviation(point: RecoveryPoint, timeline: int, history: str) -> str:
    """Return how a recovery has missed its point, by the ``history`` of the ``timeline`` that it has begun.

    PostgreSQL records there where it has stopped, and why, in words that are never translated (``xlogrecovery.c``).
    The result is empty only if the recovery has ended exactly at the point.
    """
    entries = re.findall(r"^(\d+)\t(\S+)\t(.*)$", history, re.MULTILINE)
    if timeline <= point.newest_timeline or not entries:
        return f"the server is on timeline {timeline}, which is not a new timeline"
    parent, end, reason = entries[-1]
    if point.is_end_of_backup:
        stop = end if reason == "reached consistency" else ""
    else:
        stop = reason.removeprefix("after LSN ") if reason.startswith("after LSN ") else ""
    if int(parent) == point.timeline and stop and lsn(stop) == lsn(point.position):
        return ""
    wanted = f"{point.position} on timeline {point.timeline}"
    return f"the replay has ended at {end} on timeline {parent} ({reason}), instead of {wanted}"
