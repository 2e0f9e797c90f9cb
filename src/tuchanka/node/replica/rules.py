"""The decisions about a replica: its server's options, what it may discard, and whether it is behind. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import RestoreRefused
from tuchanka.base.sizes import size
from tuchanka.node.archive.apart import ALONE
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.written import NO_TAIL
from tuchanka.node.replica.files import PARAMETER, ReplicaSettings, WatchedReplica
from tuchanka.node.restore.facts import Seen
from tuchanka.node.restore.plan import check_copy


def choose_options(settings: ReplicaSettings, limits: Mapping[str, int], rescue: str) -> dict[str, str]:
    """Return a replica's command-line parameters, which no ALTER SYSTEM of the primary can override.

    ``limits`` are the primary's max_connections and the like, as the WAL has told them. ``rescue`` is the time to
    which ``tuchanka detach`` has recovered the copy, which then runs in isolation; otherwise it is empty.
    """
    options = {PARAMETER: settings.name, "archive_mode": "off", "synchronous_standby_names": ""}
    options |= {name: str(max(value, settings.limits.get(name, 0))) for name, value in limits.items()}
    if rescue:
        return options | ALONE
    if settings.delay_s:
        return options | {"recovery_min_apply_delay": f"{settings.delay_s}s", "primary_conninfo": ""}
    return options


def refuse_unreadable(seen: Seen, *, has_control_file: bool) -> None:
    """Raise ``RestoreRefused`` for a copy that only seems to be missing, because pg_controldata has failed."""
    if has_control_file and seen.copy.data is None and not seen.copy.half_rewound:
        what = f"the control file of {seen.instance} can't be read, so the copy can't be compared with the primary"
        raise RestoreRefused(what, where=seen.node, hint="save what you need, then use --force", code="only-copy")


def refuse_loss(seen: Seen, way: Lineage, followed: str | None, forced: str) -> None:
    """Raise ``RestoreRefused`` if a replica has commits that the primary lacks, unless a failover explains them.

    ``way`` is the primary's timeline history. ``forced`` identifies the primary's last forced start, and ``followed``
    was that value when the replica last streamed; ``None`` if it has never been this cluster's replica.
    """
    check_copy(replace(seen, tail=NO_TAIL), force=False)
    data = seen.copy.data
    if data is None or seen.copy.half_rewound or not (seen.tail.commits or seen.tail.cut):
        return
    if followed is None:
        cause = "it was not a replica of this cluster then"
    elif any(timeline >= data.timeline for timeline in way.set_back):
        cause = "the primary was recovered to an earlier time"
    elif forced not in {"", followed}:
        cause = "the primary was started by force"
    else:
        return
    what = f"{seen.instance} has {seen.tail.words} that the primary lacks, and {cause}"
    raise RestoreRefused(what, where=seen.node, hint="save what you need, then use --force", code="only-copy")


def choose_delayed_backup(backups: Sequence[Backup], way: Lineage, before: float) -> Backup | None:
    """Return the backup from which a delayed replica starts: the newest that has ended ``before`` a time.

    Only backups in the timeline history ``way`` count. If all are too new, the oldest is chosen; without any,
    ``None``.
    """
    usable = [backup for backup in backups if way.has(backup)]
    return next((backup for backup in reversed(usable) if backup.ended <= before), usable[0] if usable else None)


def has_left(way: Lineage, timeline: int, replayed: str) -> bool:
    """Say whether a copy has diverged from the primary, whose timeline history is ``way``.

    That is so if its replay LSN ``replayed`` is beyond the point where the primary left the copy's ``timeline``.
    """
    return timeline != way.timeline and lsn(replayed) > lsn(way.left.get(timeline, "0/0"))


@dataclass(frozen=True, slots=True)
class Answer:
    """What the server at a replica's address tells a node. Only a server that a keeper has started has a ``name``."""

    name: str
    in_recovery: bool
    streams: bool
    replayed: int

    def is_replica(self, name: str) -> bool:
        """Say whether the server is still this replica; a standby of another cluster is not."""
        return self.in_recovery and self.name == name


def judge_replica(replica: WatchedReplica, answer: Answer | None, due: int, segment_bytes: int) -> str:
    """Return a replica's problem as a phrase, or empty if it is healthy; ``answer`` is its server's reply, if any.

    ``due`` is the LSN that it must have replayed: where the primary was ``replica.allowed_s`` seconds ago.
    """
    if answer is None:
        return "does not answer"
    if not answer.is_replica(replica.name):
        return "was promoted, and no longer follows the primary"
    if not (replica.is_delayed or answer.streams):
        return "does not stream from the primary"
    # An idle primary never archives its last segment.
    missing = due - (due % segment_bytes if replica.is_delayed else 0) - answer.replayed
    return f"has not replayed {size(missing)} of WAL that is older than {replica.allowed_s} s" if missing > 0 else ""
