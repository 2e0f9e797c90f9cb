"""Explains the decisions of ``method`` and ``data_loss`` to an administrator. No decision depends on these texts."""

from tuchanka.base.sizes import size
from tuchanka.node.postgres.controldata import ControlData, lsn
from tuchanka.node.restore.data_loss import Doubt, OldData, OwnCommits, find_abandoned_fork
from tuchanka.node.restore.facts import Seen
from tuchanka.node.restore.method import ArchiveState, Cause, MethodChoice, measure_wal_since_backup


def explain_choice(seen: Seen, choice: MethodChoice) -> str:
    """Return why the restore method was chosen, as a clause that completes "…, because"."""
    data = seen.copy.data
    if choice.cause is Cause.FORCED:
        return "--force was given"
    if data is None:
        return f"{seen.node} has no readable data"
    return _explain_cause(seen, data, choice) + _explain_archive(seen, data, choice)


def _explain_cause(seen: Seen, data: ControlData, choice: MethodChoice) -> str:
    source = seen.source
    behind = f"its timeline {data.timeline} up to {seen.reached} is a part of the primary's history"
    forked = f"its timeline {data.timeline} ends at {seen.reached}, but the primary left that timeline at "
    forked += str(seen.diverged)
    promoted = f"it left the primary's timeline {source.timeline} at {seen.copy.history.get(source.timeline)}"
    holder = "the archive has" if choice.gap else "both have"
    return {
        Cause.INTERRUPTED_RESTORE: "an interrupted restore has left the data directory inconsistent",
        Cause.OTHER_WAL: f"its WAL {_describe_difference(seen)}",
        Cause.NO_COMMON_HISTORY: "its data shares no history with the primary's",
        Cause.PROMOTED_BESIDE_PRIMARY: f"{promoted}; {choice.damage}" if choice.damage else promoted,
        Cause.BEHIND: behind + _describe_replay(seen, data, choice.gap),
        Cause.TOO_FAR_BEHIND: f"{behind}, but {_describe_gap(seen, choice.gap)}",
        Cause.CRASHED_PRIMARY: "it was a primary that was not shut down",
        Cause.STOPPED_PRIMARY: "it was a primary, and the primary's history doesn't show where it ended",
        Cause.RESTART_FAILED: "the standby did not stream after a restart",
        Cause.DAMAGED_WAL: choice.damage,
        Cause.AHEAD_OF_PRIMARY: f"its WAL ends at {seen.reached}, which the primary has not reached",
        Cause.DIVERGED: f"{forked}; {holder} the WAL since the checkpoint before that ({choice.redo})",
        Cause.REWIND_FAILED: f"{forked}, and pg_rewind failed",
        Cause.NO_HINTS_IN_WAL: f"{forked}; pg_rewind needs data checksums or wal_log_hints",
        Cause.NO_ACCESS_FROM_NODE: f"{forked}; only 'tuchanka restore' has the access that pg_rewind needs",
        Cause.NO_ACCOUNT_FOR_REWIND: f"{forked}; no account of tuchanka's has the access that pg_rewind needs",
        Cause.NO_COMMON_CHECKPOINT: (
            f"{forked}; its WAL no longer has a checkpoint before that, where pg_rewind would begin"
        ),
        Cause.NO_WAL_SINCE_CHECKPOINT: f"{forked}; {_describe_gap(seen, choice.gap)}",
    }[choice.cause]


def _describe_replay(seen: Seen, data: ControlData, gap: str) -> str:
    """Return the end of a sentence on how much WAL a restarted standby has to replay.

    ``gap`` is the first segment that only the archive still has, or empty.
    """
    text = "" if data.timeline == seen.source.timeline else f", which left that timeline at {seen.diverged}"
    text += f"; {size(max(lsn(seen.source.position) - lsn(seen.reached), 0))} of WAL remain to be replayed"
    if seen.source.segments is None:
        text += ", if the primary still has that WAL"
    if gap:
        text += f"; the archive has the WAL that the primary has removed (from {gap} on)"
    return text


def _describe_gap(seen: Seen, segment: str) -> str:
    if seen.source.archive is None:
        return f"the primary no longer has {segment} of its WAL"
    problem = f" ({seen.source.archive.problem})" if seen.source.archive.problem else ""
    return f"neither the primary nor the archive{problem} has {segment} of its WAL"


def _describe_difference(seen: Seen) -> str:
    """Return the phrase that completes "its WAL …" for a copy whose WAL is not known to match the primary's."""
    return f"{'differs from' if seen.other_log else 'cannot be compared with'} the primary's"


def _explain_archive(seen: Seen, data: ControlData, choice: MethodChoice) -> str:
    """Return the clause that says why a new copy does or does not come from the archive; empty without one."""
    archive = seen.source.archive
    if archive is None or choice.archive is ArchiveState.NOT_CONSIDERED:
        return ""
    if choice.archive is ArchiveState.NO_BACKUP:
        return f"; the archive {archive.problem or 'has no backup'}"
    if choice.archive is ArchiveState.LACKS_WAL:
        return f"; the archive lacks {choice.archive_gap} after its last backup"
    wal = size(measure_wal_since_backup(seen, data, archive))
    if choice.archive is ArchiveState.TOO_MUCH_WAL:
        return f"; since the archive's last backup {wal} of WAL were written"
    return f"; the archive has the backup {archive.backup} and the {wal} of WAL written since"


def explain_own_commits(seen: Seen, reason: OwnCommits) -> str:
    """Return a clause that says why the copy may have the only copy of some commits."""
    data, source, commits = seen.copy.data, seen.source, seen.tail.words
    if data is None:
        return "it was running alone, and has WAL but no control file"
    took = f", and took {commits}" if seen.tail.commits else ""
    wal = size(max(lsn(seen.reached) - lsn(seen.diverged or seen.reached), 0))
    return {
        OwnCommits.OTHER_SYSTEM: (
            f"its data has another system identifier ({data.system}, the primary's is {source.system})"
        ),
        OwnCommits.LATER_TIMELINE: f"it is on timeline {data.timeline}, the primary on {source.timeline}{took}",
        OwnCommits.AHEAD_OF_PRIMARY: (
            f"its WAL ends at {seen.reached}, but the primary's WAL ends at {source.position}"
        ),
        OwnCommits.UNRELATED_TIMELINE: f"the primary does not descend from its timeline {data.timeline}",
        OwnCommits.OTHER_WAL: (
            f"its WAL up to {seen.reached} {_describe_difference(seen)}, "
            f"although both are on timeline {data.timeline}"
        ),
        OwnCommits.ACKNOWLEDGED_ALONE: f"it was running alone, and has acknowledged {commits} that the primary lacks",
        OwnCommits.MAYBE_ACKNOWLEDGED: f"it {explain_doubt(seen, Doubt.MAYBE_ACKNOWLEDGED)}",
        OwnCommits.WRITTEN_AFTER_FAILOVER: (
            f"it {seen.tail.unexplained} the failover, and took {commits} ({wal} of WAL)"
        ),
    }[reason]


def explain_doubt(seen: Seen, doubt: Doubt) -> str:
    """Return why a copy may not be restored automatically, as a phrase that follows the instance's name."""
    confirmed = seen.tail.describe_confirmed(seen.source.origins)
    return {
        Doubt.NOT_AUTOMATIC: "needs a rewind or a new copy, and an administrator must decide this",
        Doubt.NO_DATA: "has no readable data directory, so its disk may be damaged or not mounted",
        Doubt.PROMOTED_BY_HAND: "was promoted by hand",
        Doubt.CONFIRMED_TO_PUBLISHER: (
            f"has {confirmed} that the primary lacks, and that the publisher may not send again"
        ),
        Doubt.MAYBE_ACKNOWLEDGED: (
            f"has {seen.tail.words} that the primary lacks, and that may have been acknowledged"
        ),
        Doubt.UNREADABLE_WAL: "has WAL that can't be read",
        Doubt.NO_SPACE_FOR_BOTH: "needs a new copy, which does not fit beside the old data",
    }[doubt]


def describe_old_data(seen: Seen, old_data: OldData) -> str:
    """Say whether, and for how long, the data from before the restore is kept."""
    room = seen.copy.room
    if seen.copy.kept:
        return "the data from before the unfinished restore is still kept"
    return {
        OldData.COPIED: "that copy is kept until the standby streams",
        OldData.OVERWRITTEN: (
            f"the old data is not kept: a copy would need {size(room.all_data)}, and {size(room.free)} are free"
        ),
        OldData.MOVED_ASIDE: "the old data is kept until the standby streams",
        OldData.DELETED: "the old data is not kept",
        OldData.ABSENT: "the node has no data to keep",
    }[old_data]


def describe_discarded(seen: Seen) -> str:
    """Return a clause that says which of the copy's data and unreplicated WAL a restore discards."""
    if seen.copy.data is None:
        return "the node has no data"
    fork = find_abandoned_fork(seen)
    if fork is None:
        return f"replaces its data of timeline {seen.copy.data.timeline}"
    wal_bytes = lsn(seen.reached) - lsn(fork)
    text = f"discards at least {wal_bytes} bytes of WAL that were never replicated, written after {fork}"
    if seen.tail.commits:
        text += f", with {seen.tail.words}"
    if confirmed := seen.tail.describe_confirmed(seen.source.origins):
        text += f"; the publisher may not send {confirmed} again"
    return text
