"""Estimates the space that an archive needs, and the duration of a recovery. Pure."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.archive.schedule import DAY_S
from tuchanka.node.postgres.controldata import lsn

SEGMENT_S = 0.25
"""The assumed time in which a recovery fetches and replays 16 MiB of WAL."""
TYPICAL_FULL, TYPICAL_DAY, TYPICAL_WAL = 0.3, 0.02, 0.03
"""Shares of a database's size: a compressed backup, the pages that change in a day, and a day's compressed WAL."""


@dataclass(frozen=True, slots=True)
class Retention:
    """The intervals of the backups, and how long a time stays recoverable, in seconds."""

    full_s: int
    differential_s: int
    keep_s: int

    @property
    def full_backups(self) -> int:
        """The most full backups at a time; the oldest precedes the retention period."""
        return math.ceil(self.keep_s / self.full_s) + 1

    @property
    def span_s(self) -> int:
        """The age of the oldest backup when it expires."""
        return self.keep_s + self.full_s

    @property
    def differential_backups(self) -> int:
        """The most differential backups at a time."""
        return (math.ceil(self.full_s / self.differential_s) - 1) * self.span_s // self.full_s

    def sum_up(self, full: float, differential: float, wal_per_s: float) -> float:
        """Return the largest size of the archive, for these sizes of its parts."""
        return self.full_backups * full + self.differential_backups * differential + self.span_s * wal_per_s

    def describe(self, *, is_block_incremental: bool) -> str:
        """Say how much space to provide, before anything is known about the data."""
        changed = min(TYPICAL_DAY * self.full_s / DAY_S / 2, 1) if is_block_incremental else 0.5
        least, most = (self.sum_up(TYPICAL_FULL, TYPICAL_FULL * share, TYPICAL_WAL / DAY_S) for share in (changed, 1))
        return (
            f"the archive keeps up to {self.full_backups} full and {self.differential_backups} differential "
            f"backups, and {math.ceil(self.span_s / DAY_S)} days of WAL: about {math.ceil(least)} times the "
            f"data's size, or {math.ceil(most)} times if the changes touch most pages"
        )


@dataclass(frozen=True, slots=True)
class Estimate:
    """The size at which a repository will level off, and the seconds that a recovery to the present takes."""

    space_bytes: int
    recovery_s: int


def estimate_archive(
    retention: Retention, backups: Sequence[Backup], position: int, compression: float, now: float
) -> Estimate | None:
    """Extrapolate from the backups and the WAL up to the LSN ``position``, of which ``compression`` is stored."""
    full = next((backup for backup in reversed(backups) if backup.kind == "full" and backup.start), None)
    if full is None:
        return None
    differential = fmean([backup.stored for backup in backups if backup.kind != "full"] or [full.stored / 2])
    written, pending = (max(position - lsn(backup.start or full.start), 0) for backup in (backups[0], backups[-1]))
    # Less than a day of history may be an initial load.
    space = retention.sum_up(full.stored, differential, written * compression / max(now - backups[0].begun, DAY_S))
    restore_s = max(full.ended - full.begun, 1) * backups[-1].size / max(full.size, 1)
    return Estimate(round(space), math.ceil(restore_s + SEGMENT_S * pending / (16 << 20)))
