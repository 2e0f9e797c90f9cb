"""Decides what the restore of a copy could lose, and what becomes of its old data. Pure; ``wording`` explains it."""

from enum import Enum, auto

from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.discarded_wal import ALL_WAL, DiscardedWal
from tuchanka.node.postgres.written import Tail
from tuchanka.node.restore.facts import Capabilities, Method, Seen


class OwnCommits(Enum):
    """Why a copy may have commits that exist nowhere else, and that no failover explains."""

    SOLE_WITHOUT_CONTROL_FILE = auto()
    OTHER_SYSTEM = auto()
    LATER_TIMELINE = auto()
    AHEAD_OF_PRIMARY = auto()
    UNRELATED_TIMELINE = auto()
    OTHER_WAL = auto()
    ACKNOWLEDGED_ALONE = auto()
    MAYBE_ACKNOWLEDGED = auto()
    WRITTEN_AFTER_FAILOVER = auto()


class Doubt(Enum):
    """Why only an administrator may replace a copy's data."""

    NOT_AUTOMATIC = auto()
    NO_DATA = auto()
    PROMOTED_BY_HAND = auto()
    CONFIRMED_TO_PUBLISHER = auto()
    MAYBE_ACKNOWLEDGED = auto()
    UNREADABLE_WAL = auto()
    NO_SPACE_FOR_BOTH = auto()


class OldData(Enum):
    """What becomes of the data directory that a restore replaces."""

    COPIED = auto()
    OVERWRITTEN = auto()
    MOVED_ASIDE = auto()
    DELETED = auto()
    ABSENT = auto()


def find_own_commits(seen: Seen) -> OwnCommits | None:
    """Return why a failed copy may have commits that the primary lacks and no failover explains; else ``None``.

    A failover explains what an old primary wrote in the moments before it was stopped: that was never replicated, and
    the new primary went on without it. It does not explain the writes to a server that ran on, or was started again.
    """
    data, pair_state, source = seen.copy.data, seen.copy.marks, seen.source
    if data is None:
        ran_alone = pair_state is not None and pair_state.sole
        return OwnCommits.SOLE_WITHOUT_CONTROL_FILE if ran_alone and seen.copy.written else None
    reason = None
    if seen.is_foreign:
        reason = OwnCommits.OTHER_SYSTEM
    elif data.timeline > source.timeline:
        reason = OwnCommits.LATER_TIMELINE
    elif data.timeline == source.timeline and lsn(seen.reached) > lsn(source.position):
        reason = OwnCommits.AHEAD_OF_PRIMARY
    elif data.timeline < source.timeline and data.timeline not in source.history:
        reason = OwnCommits.UNRELATED_TIMELINE
    elif seen.other_log is not False:
        reason = OwnCommits.OTHER_WAL
    elif pair_state is not None:
        reason = _find_acknowledged(pair_state, data.timeline, seen.tail)
    elif seen.tail.unexplained:
        reason = OwnCommits.WRITTEN_AFTER_FAILOVER
    return reason


def _find_acknowledged(marks: Marks, timeline: int, tail: Tail) -> OwnCommits | None:
    """Return why a synchronous pair's copy may have acknowledged commits that only it has; ``None`` if it has not.

    ``tail`` counts its commits after the fork. ``marks`` is pair-keeper's record, where ``sole`` means that the copy
    has committed without its standby.
    """
    if marks.has_waited_on(timeline) or not (tail.commits or tail.cut):
        return None
    return OwnCommits.ACKNOWLEDGED_ALONE if marks.sole else OwnCommits.MAYBE_ACKNOWLEDGED


def find_doubt(seen: Seen, method: Method, capabilities: Capabilities) -> Doubt | None:
    """Return why a node may not use the restore method without an administrator; ``None`` if it may.

    ``seen`` describes the failed copy and its primary. A restart keeps the data, and so is always allowed.
    """
    if method == "restart":
        return None
    copy, doubt = seen.copy, None
    has_commits = not copy.half_rewound and bool(seen.tail.commits or seen.tail.cut)
    if not capabilities.can_rewind:
        doubt = Doubt.NOT_AUTOMATIC
    elif copy.data is None and not (copy.half_rewound or copy.kept):
        doubt = Doubt.NO_DATA
    elif copy.stray:
        doubt = Doubt.PROMOTED_BY_HAND
    elif has_commits and not seen.accepts_loss and seen.tail.describe_confirmed(seen.source.origins):
        doubt = Doubt.CONFIRMED_TO_PUBLISHER
    elif has_commits and (seen.needed_standbys is None or seen.source.standbys < seen.needed_standbys):
        doubt = Doubt.MAYBE_ACKNOWLEDGED
    elif copy.log.is_unread and not copy.half_rewound:
        doubt = Doubt.UNREADABLE_WAL
    elif method == "base-backup" and copy.room.too_small_for_both:
        doubt = Doubt.NO_SPACE_FOR_BOTH
    return doubt


def has_waited_for_standbys(seen: Seen) -> bool:
    """Say whether it is proven that the commits which only the failed copy has were never acknowledged to clients.

    They were not if they waited for synchronous standbys. For a pair, pair-keeper's record (``marks``) shows that;
    otherwise enough standbys must stream from the new primary.
    """
    if seen.copy.marks and seen.copy.data:
        return seen.copy.marks.has_waited_on(seen.copy.data.timeline)
    return not seen.accepts_loss and seen.needed_standbys is not None and seen.source.standbys >= seen.needed_standbys


def decide_old_data(seen: Seen, method: Method) -> OldData:
    """Return what a rewind, a delta restore or a base backup does with the old data: keep it, if there is space."""
    room = seen.copy.room
    if method != "base-backup":
        return OldData.COPIED if room.for_copy and not seen.copy.kept else OldData.OVERWRITTEN
    if room.primary and room.too_small_for_both:
        return OldData.DELETED
    return OldData.MOVED_ASIDE if seen.copy.data else OldData.ABSENT


def find_discarded_wal(seen: Seen, method: Method) -> DiscardedWal | None:
    """Return the WAL that only this copy has, and that the method discards; ``None`` if there is none."""
    data = seen.copy.data
    if method == "restart" or data is None or seen.copy.half_rewound:
        return None
    is_related = data.system == seen.source.system and seen.other_log is False
    begin = (seen.diverged or seen.copy.history.get(seen.source.timeline)) if is_related else None
    if begin and seen.ends_before(begin):
        return None
    return DiscardedWal(seen.instance, data.system, data.timeline, begin or ALL_WAL, data.segment_bytes)


def find_abandoned_fork(seen: Seen) -> str | None:
    """Return the LSN at which the primary has left the copy's timeline, if the copy has WAL beyond that LSN."""
    fork = seen.source.history.get(seen.copy.data.timeline) if seen.copy.data else None
    return fork if fork and lsn(seen.reached) > lsn(fork) else None
