"""Chooses how a failed copy becomes a standby again. Pure; ``wording`` explains the choice."""

from dataclasses import dataclass, replace
from enum import Enum, auto

from tuchanka.node.archive.contents import ArchiveSeen
from tuchanka.node.postgres.controldata import ControlData, lsn, position_text
from tuchanka.node.postgres.pages import Fork
from tuchanka.node.postgres.wal import Segment, common_redo, holds, inherit_segments, newest_run, segment_name
from tuchanka.node.restore.facts import ALL_CAPABILITIES, Capabilities, Method, Seen


class Cause(Enum):
    """The fact about a copy that has decided its method."""

    FORCED = auto()
    NO_DATA = auto()
    INTERRUPTED_RESTORE = auto()
    # The copy is on none of the primary's timelines.
    OTHER_WAL = auto()
    NO_COMMON_HISTORY = auto()
    PROMOTED_BESIDE_PRIMARY = auto()
    # The copy's WAL is a part of the primary's history.
    BEHIND = auto()
    TOO_FAR_BEHIND = auto()
    CRASHED_PRIMARY = auto()
    STOPPED_PRIMARY = auto()
    RESTART_FAILED = auto()
    # The copy has, or may have, WAL that the primary lacks.
    DAMAGED_WAL = auto()
    AHEAD_OF_PRIMARY = auto()
    DIVERGED = auto()
    REWIND_FAILED = auto()
    NO_HINTS_IN_WAL = auto()
    NO_ACCESS_FROM_NODE = auto()
    NO_ACCOUNT_FOR_REWIND = auto()
    NO_COMMON_CHECKPOINT = auto()
    NO_WAL_SINCE_CHECKPOINT = auto()


class ArchiveState(Enum):
    """Whether the archive can supply a new copy."""

    NOT_CONSIDERED = auto()
    NO_BACKUP = auto()
    TOO_MUCH_WAL = auto()
    LACKS_WAL = auto()
    USABLE = auto()


@dataclass(frozen=True, slots=True)
class MethodChoice:
    """A method, and the facts that have led to it.

    The pages of a copy that is kept are checked against the ``fork``. ``damage`` says why a copy can't be kept.
    pg_rewind begins at the LSN ``redo``. The primary lacks WAL from the segment ``gap`` on, and the archive from
    ``archive_gap`` on.
    """

    method: Method
    cause: Cause
    fork: Fork | None = None
    damage: str = ""
    redo: str = ""
    gap: str = ""
    archive: ArchiveState = ArchiveState.NOT_CONSIDERED
    archive_gap: str = ""


def choose_method(seen: Seen, capabilities: Capabilities = ALL_CAPABILITIES) -> MethodChoice:
    """Choose the cheapest method that can make the copy a standby of its primary."""
    data = seen.copy.data
    if data is None:
        return MethodChoice("base-backup", Cause.NO_DATA)
    if seen.copy.half_rewound:
        return MethodChoice("base-backup", Cause.INTERRUPTED_RESTORE)
    diverged = seen.diverged
    if diverged is None or seen.is_foreign or seen.other_log is not False:
        return _choose_for_unrelated(seen, data, capabilities)
    if seen.ends_before(diverged):
        return _choose_for_lagging(seen, data, diverged, capabilities)
    damage = seen.copy.find_damage(diverged)
    if damage or data.timeline == seen.source.timeline:
        cause = Cause.DAMAGED_WAL if damage else Cause.AHEAD_OF_PRIMARY
        return replace(_choose_new_copy(seen, data, cause), damage=damage)
    return _choose_for_diverged(seen, data, diverged, capabilities)


def _choose_for_lagging(seen: Seen, data: ControlData, diverged: str, capabilities: Capabilities) -> MethodChoice:
    """Choose the restore method for a copy that is only behind the primary: a restart, if the later WAL is available.

    ``diverged`` is the LSN at which the primary left the copy's timeline, or the primary's LSN if it is still on it.
    """
    # An adopted copy can be neither recovered nor compared, and some agents promote without a new timeline.
    if not capabilities.owns_instances and data.crashed:
        return MethodChoice("base-backup", Cause.CRASHED_PRIMARY)
    if not capabilities.owns_instances and data.state == "shut down" and data.timeline == seen.source.timeline:
        return MethodChoice("base-backup", Cause.STOPPED_PRIMARY)
    if "restart" in seen.tried:
        return _choose_new_copy(seen, data, Cause.RESTART_FAILED)
    gap = _find_gap(seen, data, seen.reached)
    if gap and _find_gap(seen, data, seen.reached, with_archive=True):
        return replace(_choose_new_copy(seen, data, Cause.TOO_FAR_BEHIND), gap=gap)
    # A standby's control file vouches for its pages, but that of a crashed primary does not.
    fork = seen.copy.describe_fork(diverged) if data.crashed else None
    return MethodChoice("restart", Cause.BEHIND, fork, gap=gap)


def _choose_for_unrelated(seen: Seen, data: ControlData, capabilities: Capabilities) -> MethodChoice:
    """Choose the restore method for a copy whose WAL is not known to be in the primary's history.

    That is a base backup, unless the copy was promoted from the primary's timeline and pg_rewind can undo that.
    """
    if seen.other_log is not False:
        return MethodChoice("base-backup", Cause.OTHER_WAL)
    promoted_at = seen.copy.history.get(seen.source.timeline)
    if seen.is_foreign or not promoted_at:
        return MethodChoice("base-backup", Cause.NO_COMMON_HISTORY)
    can_rewind = capabilities.can_rewind and data.traceable and not _find_gap(seen, data, promoted_at)
    if not can_rewind or "rewind" in seen.tried:
        return MethodChoice("base-backup", Cause.PROMOTED_BESIDE_PRIMARY)
    if damage := seen.copy.find_damage(promoted_at):
        return MethodChoice("base-backup", Cause.PROMOTED_BESIDE_PRIMARY, damage=damage)
    return MethodChoice("rewind", Cause.PROMOTED_BESIDE_PRIMARY, seen.copy.describe_fork(promoted_at))


def _choose_for_diverged(seen: Seen, data: ControlData, diverged: str, capabilities: Capabilities) -> MethodChoice:
    """Choose the restore method for a copy with WAL beyond the fork LSN ``diverged``: pg_rewind, else a new copy."""
    if "rewind" in seen.tried:
        return _choose_new_copy(seen, data, Cause.REWIND_FAILED)
    if not data.traceable:
        return _choose_new_copy(seen, data, Cause.NO_HINTS_IN_WAL)
    if not capabilities.can_rewind:
        cause = Cause.NO_ACCESS_FROM_NODE if capabilities.owns_instances else Cause.NO_ACCOUNT_FOR_REWIND
        return MethodChoice("base-backup", cause)
    segments = inherit_segments(seen.copy.segments, data, seen.copy.history)
    oldest = newest_run(segments, data.timeline, lsn(diverged), data.segment_bytes)
    redo = common_redo(seen.copy.log, lsn(diverged), oldest.number * data.segment_bytes) if oldest else None
    if redo is None:
        return _choose_new_copy(seen, data, Cause.NO_COMMON_CHECKPOINT)
    gap = _find_gap(seen, data, redo)
    if gap and _find_gap(seen, data, redo, with_archive=True):
        return replace(_choose_new_copy(seen, data, Cause.NO_WAL_SINCE_CHECKPOINT), gap=gap)
    return MethodChoice("rewind", Cause.DIVERGED, seen.copy.describe_fork(diverged), redo=redo, gap=gap)


def _choose_new_copy(seen: Seen, data: ControlData, cause: Cause) -> MethodChoice:
    """Choose between a delta restore from the archive, if that transfers less, and a base backup from the primary.

    ``cause`` is why the failed copy's data can't be kept.
    """
    archive = seen.source.archive
    if archive is None or "delta" in seen.tried:
        return MethodChoice("base-backup", cause)
    if archive.problem or not archive.backup:
        return MethodChoice("base-backup", cause, archive=ArchiveState.NO_BACKUP)
    if measure_wal_since_backup(seen, data, archive) > seen.copy.room.data:
        return MethodChoice("base-backup", cause, archive=ArchiveState.TOO_MUCH_WAL)
    backup_start = position_text(archive.begins.number * data.segment_bytes)
    if gap := _find_gap(seen, data, backup_start, with_archive=True):
        return MethodChoice("base-backup", cause, archive=ArchiveState.LACKS_WAL, archive_gap=gap)
    return MethodChoice("delta", cause, archive=ArchiveState.USABLE)


def measure_wal_since_backup(seen: Seen, data: ControlData, archive: ArchiveSeen) -> int:
    """Return the bytes of WAL that the primary has written since the archive's last backup began."""
    return lsn(seen.source.position) - archive.begins.number * data.segment_bytes


def _find_gap(seen: Seen, data: ControlData, begin: str, *, with_archive: bool = False) -> str:
    """Return the name of the segment at the LSN ``begin`` if the primary lacks any WAL from there on.

    The result is empty if that WAL is complete, or if the primary's segments are unknown.
    """
    if seen.source.segments is None:
        return ""
    segments = {*seen.source.segments}
    if with_archive and seen.source.archive:
        segments.update(seen.source.archive.segments)
    lineage = {seen.source.timeline, *seen.source.history}
    if holds(segments, lineage, lsn(begin), lsn(seen.source.position), data.segment_bytes):
        return ""
    return segment_name(Segment(data.timeline, lsn(begin) // data.segment_bytes), data.segment_bytes)
