"""How a failed copy is made a standby again, why so, and whether that may be done: a function of what was seen."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Literal

from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.sizes import size
from tuchanka.node.archive.contents import ArchiveSeen
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData, lsn, position_text
from tuchanka.node.postgres.copy_space import RESERVE_BYTES
from tuchanka.node.postgres.discarded_wal import DiscardedWal
from tuchanka.node.postgres.wal import NO_LOG, Log, Segment, common_redo, holds, newest_run, segment_name
from tuchanka.node.postgres.written import NO_TAIL, Tail

Method = Literal["restart", "rewind", "delta", "base-backup"]
# Beyond this a local copy of the data, to keep it, costs about what pg_rewind saves.
KEEP_COPY_BYTES = 1 << 30


@dataclass(frozen=True, slots=True)
class Room:
    """Bytes: of the node's data, free where it lies, and of the primary's data. Zeroes where it isn't known.

    ``estimated``: what the primary's data takes is taken from the node's own copy. ``others`` are the disks that have
    only tablespaces or the WAL, one of them at ``location``. ``free`` includes what a broken copy has left, which the
    next copy deletes first. ``wal`` is expected to arrive on this disk during a copy.
    """

    data: int = 0
    free: int = 0
    primary: int = 0
    estimated: bool = False
    location: str = ""
    others: tuple["Room", ...] = ()
    wal: int = 0

    @property
    def reserve(self) -> int:
        """What has to stay free beside the copy; nothing is written to a disk with only tablespaces meanwhile."""
        return self.wal + (0 if self.location else RESERVE_BYTES)

    @property
    def all_data(self) -> int:
        """The node's data with its tablespaces."""
        return self.data + sum(one.data for one in self.others)

    @property
    def too_small_for_both(self) -> "Room | None":
        """The disk, if there is one, that can't have a base backup beside the old data."""
        return next((one for one in (self, *self.others) if one.free < one.primary + one.reserve), None)

    @property
    def too_small(self) -> "Room | None":
        """The disk, if there is one, that can't have a base backup even once the old data is deleted."""
        return next((one for one in (self, *self.others) if one.free + one.data < one.primary + one.reserve), None)

    @property
    def for_copy(self) -> bool:
        """Whether a copy of the old data fits, and is cheap."""
        return self.all_data <= KEEP_COPY_BYTES and all(
            one.free >= one.data + one.reserve for one in (self, *self.others)
        )


NO_ROOM = Room()


@dataclass(frozen=True, slots=True)
class CopySeen:
    """A copy of an instance as its files show it; ``data`` is ``None`` where they can't be read.

    ``segments`` and ``log`` are its WAL. ``kept``: an unfinished restore has put the old data aside.
    ``half_rewound``: a pg_rewind did not come to its end. ``stray``: it was promoted by hand, beside the primary.
    ``server_runs``: PostgreSQL runs there. ``history``: which timelines its own comes from, and where each was left.
    ``written``: when its WAL last was. ``marks``: ``None`` unless it is a copy of a synchronous pair.
    """

    data: ControlData | None
    segments: tuple[Segment, ...] = ()
    log: Log = NO_LOG
    room: Room = NO_ROOM
    kept: bool = False
    half_rewound: bool = False
    stray: bool = False
    server_runs: bool = False
    history: Mapping[int, str] = field(default_factory=dict)
    written: str = ""
    marks: Marks | None = None


@dataclass(frozen=True, slots=True)
class PrimarySeen:
    """An instance's primary; ``history`` maps each earlier timeline to the position where it was left.

    ``segments`` is its WAL: ``None`` where a node itself asked, over the replication protocol, which doesn't say, and
    gives pg_rewind no access either. ``bytes``: of its data, 0 where that isn't known. ``tablespaces`` maps the
    location of each to its bytes, which count in ``bytes``. ``began`` maps a timeline to when it began, in UTC.
    """

    timeline: int
    position: str
    history: dict[int, str]
    system: str
    segments: tuple[Segment, ...] | None
    bytes: int = 0
    tablespaces: Mapping[str, int] = field(default_factory=dict)
    began: Mapping[int, str] = field(default_factory=dict)


NO_PRIMARY = PrimarySeen(0, "0/0", {}, "", ())


@dataclass(frozen=True, slots=True)
class Seen:
    """One instance as a restore finds it: the failed node's copy, and the primary that it would be copied from.

    ``takes_writes``: the server there is no standby. ``tried``: what has failed already. ``archive``: ``None`` where
    there is none. ``tail``: what was written here after the primary left this timeline. ``other_log``: the WAL here
    isn't the primary's, though timeline and position would fit.
    """

    instance: str
    node: str
    copy: CopySeen
    primary: str | None
    source: PrimarySeen = NO_PRIMARY
    streaming: bool = False
    stack_running: bool = False
    takes_writes: bool = False
    tried: frozenset[Method] = frozenset()
    archive: ArchiveSeen | None = None
    tail: Tail = NO_TAIL
    other_log: bool = False

    @property
    def reached(self) -> str:
        """How far the node's data goes at least: what it vouches for, or the last record in its WAL."""
        assert self.copy.data is not None  # noqa: S101 - asked only of data that is there
        return max(self.copy.data.position, self.copy.log.last or "0/0", key=lsn)

    @property
    def diverged(self) -> str | None:
        """Where the primary left the node's timeline, or, if it is still on it, where the primary is."""
        assert self.copy.data is not None  # noqa: S101 - asked only of data that is there
        if self.copy.data.timeline == self.source.timeline:
            return self.source.position
        return self.source.history.get(self.copy.data.timeline)


@dataclass(frozen=True, slots=True)
class MethodChoice:
    """The method and the reason, which completes "…, because"."""

    method: Method
    why: str


def choose(seen: Seen) -> MethodChoice:
    """Choose the cheapest method that can work; the reason says what was looked at."""
    data = seen.copy.data
    if data is None:
        return MethodChoice("base-backup", f"{seen.node} has no readable data")
    if seen.copy.half_rewound:
        return MethodChoice("base-backup", "an interrupted restore has left the data directory inconsistent")
    diverged = seen.diverged
    foreign = seen.source.system and data.system and data.system != seen.source.system
    if diverged is None or foreign or seen.other_log:
        return _apart(seen, data, None if foreign else seen.copy.history.get(seen.source.timeline))
    # A position that the data vouches for is the end of a record; that of the log is the start of its last one.
    if lsn(data.position) <= lsn(diverged) and lsn(seen.copy.log.last or "0/0") < lsn(diverged):
        return _behind(seen, data, diverged)
    if data.timeline == seen.source.timeline:
        return _copy(seen, data, f"its WAL ends at {seen.reached}, which the primary has not reached")
    return _diverged(seen, data, diverged)


def _behind(seen: Seen, data: ControlData, diverged: str) -> MethodChoice:
    """Of data that is a part of the primary's own past: it only has to catch up, if the primary still has the WAL."""
    if "restart" in seen.tried:
        return _copy(seen, data, "the standby did not stream after a restart")
    missing = _missing(seen, data, seen.reached)
    past = f"its timeline {data.timeline} up to {seen.reached} is a part of the primary's history"
    if missing and _missing(seen, data, seen.reached, archive=True):
        return _copy(seen, data, f"{past}, but {_lacks(seen, missing)}")
    left = "" if data.timeline == seen.source.timeline else f", which left that timeline at {diverged}"
    unsure = ", if the primary still has that WAL" if seen.source.segments is None else ""
    to_come = max(lsn(seen.source.position) - lsn(seen.reached), 0)
    of_archive = f"; the archive has the WAL that the primary has removed (from {missing} on)" if missing else ""
    return MethodChoice("restart", f"{past}{left}; {size(to_come)} of WAL remain to be replayed{unsure}{of_archive}")


def _apart(seen: Seen, data: ControlData, parted: str | None) -> MethodChoice:
    """Of data on no timeline of the primary's: what was promoted while the primary went on, pg_rewind takes back.

    It finds the last checkpoint before the parting itself.
    """
    if seen.other_log:
        return MethodChoice("base-backup", "its WAL differs from the primary's")
    if not parted:
        return MethodChoice("base-backup", "its data shares no history with the primary's")
    can = data.traceable and seen.source.segments is not None and not _missing(seen, data, parted)
    past = f"it left the primary's timeline {seen.source.timeline} at {parted}"
    return MethodChoice("rewind" if can and "rewind" not in seen.tried else "base-backup", past)


def _diverged(seen: Seen, data: ControlData, diverged: str) -> MethodChoice:
    """Of data that went on by itself after the parting: pg_rewind, if it has what it needs."""
    past = f"its timeline {data.timeline} ends at {seen.reached}, but the primary left that timeline at {diverged}"
    if "rewind" in seen.tried:
        return _copy(seen, data, f"{past}, and pg_rewind failed")
    if not data.traceable:
        return _copy(seen, data, f"{past}; pg_rewind needs data checksums or wal_log_hints")
    if seen.source.segments is None:
        return MethodChoice("base-backup", f"{past}; only 'tuchanka restore' has the access that pg_rewind needs")
    run = newest_run(seen.copy.segments, data.timeline, lsn(diverged), data.segment_bytes)
    redo = common_redo(seen.copy.log, lsn(diverged), run.number * data.segment_bytes) if run else None
    if redo is None:
        return _copy(
            seen, data, f"{past}; its WAL no longer has a checkpoint before that, where pg_rewind would begin"
        )
    missing = _missing(seen, data, redo)
    if missing and _missing(seen, data, redo, archive=True):
        return _copy(seen, data, f"{past}; {_lacks(seen, missing)}")
    both = "the archive has" if missing else "both have"
    return MethodChoice("rewind", f"{past}; {both} the WAL since the checkpoint before that ({redo})")


def _copy(seen: Seen, data: ControlData, why: str) -> MethodChoice:
    """Return how data is replaced that can't be kept: from the archive, if that has less to give than the primary."""
    archive = seen.archive
    if archive is None or "delta" in seen.tried:
        return MethodChoice("base-backup", why)
    if archive.problem or not archive.backup:
        return MethodChoice("base-backup", f"{why}; the archive {archive.problem or 'has no backup'}")
    first = archive.begins.number * data.segment_bytes
    log = lsn(seen.source.position) - first
    if log > seen.copy.room.data:
        return MethodChoice("base-backup", f"{why}; since the archive's last backup {size(log)} of WAL were written")
    if missing := _missing(seen, data, position_text(first), archive=True):
        return MethodChoice("base-backup", f"{why}; the archive lacks {missing} after its last backup")
    return MethodChoice(
        "delta", f"{why}; the archive has the backup {archive.backup} and the {size(log)} of WAL written since"
    )


def _lacks(seen: Seen, missing: str) -> str:
    """Say that a file of the primary's WAL can't be had."""
    if seen.archive is None:
        return f"the primary no longer has {missing} of its WAL"
    problem = f" ({seen.archive.problem})" if seen.archive.problem else ""
    return f"neither the primary nor the archive{problem} has {missing} of its WAL"


def _missing(seen: Seen, data: ControlData, begin: str, *, archive: bool = False) -> str:
    """Name the file from which on the primary's log is not whole; empty if it is, or if that isn't known.

    ``archive``: what the archive has counts as well.
    """
    if seen.source.segments is None:
        return ""
    lineage = {seen.source.timeline, *seen.source.history}
    segment_bytes = data.segment_bytes
    there = {*seen.source.segments, *(seen.archive.segments if archive and seen.archive else ())}
    if holds(there, lineage, lsn(begin), lsn(seen.source.position), segment_bytes):
        return ""
    return segment_name(Segment(data.timeline, lsn(begin) // segment_bytes), segment_bytes)


Action = Literal[
    "attach",
    "stop-cluster",
    "stop-server",
    "restart",
    "recover",
    "save-wal",
    "keep-copy",
    "delete-data",
    "rewind",
    "delta",
    "base-backup",
    "forget-score",
    "clean-up",
    "start-cluster",
    "drop-old",
    "first",
    "refill",
]


Mode = Literal["", "standby", "maintenance"]
END_MODE = {
    "standby": "'tuchanka unstandby {}' ends standby mode, and restores the node",
    "maintenance": "end the maintenance first",
}


@dataclass(frozen=True, slots=True)
class RestoreStep:
    """One step, in words for people and with what it acts on. ``why`` is the reason for what was chosen."""

    action: Action
    instance: str
    text: str
    why: str = ""
    wal: DiscardedWal | None = None


def make_plan(
    seen: tuple[Seen, ...],
    node: str,
    *,
    force: bool,
    quorum_without: bool = True,
    primaries: Collection[str] = (),
    given_up: Collection[str] = (),
    mode: Mode = "",
) -> tuple[RestoreStep, ...]:
    """Return the steps that make the node's copies standbys again; none if they are.

    ``quorum_without``: the others keep their quorum while the cluster is stopped on the node. ``primaries`` are the
    instances whose primary the node holds, ``given_up`` those that Pacemaker has stopped there after failures, and
    won't start before a cleanup: such copies are restored beside a primary of another instance, in a running cluster.
    ``mode``: why Pacemaker would start nothing on the node.

    Raises:
        DeploymentError: an instance has no primary to copy from, there is no room, no quorum to spare, or the node
            is in a mode in which nothing is started there.
        RestoreRefused: the node holds the primary, or data that the primary's timeline doesn't explain; or the room
            can't be compared, beside a primary of another instance.
    """
    held = sorted({one.instance for one in seen if one.primary == node} | set(primaries))
    broken = tuple(one for one in seen if not one.streaming and one.instance not in held)
    for one in broken:
        check(one, force=force)
    # Where there is no data, Pacemaker has found out that it can't start anything.
    idle = [one for one in broken if one.instance in given_up or one.copy.data is None]
    if held and not (broken and idle == [*broken] and not any(one.copy.server_runs for one in broken)):
        raise RestoreRefused(
            f"it holds the primary of {', '.join(held)}",
            where=node,
            hint="run a switchover first; --force does not help",
        )
    left_over = tuple(drop_old(one) for one in seen if one.streaming and one.copy.kept)
    if mode and (broken or left_over):
        raise DeploymentError(
            f"it is in {mode}, so Pacemaker would start nothing there", where=node, hint=END_MODE[mode].format(node)
        )
    if not broken:
        return left_over
    steps = []
    if not held and any(one.stack_running for one in seen):
        if not quorum_without:
            raise DeploymentError(
                "the cluster can't be stopped there: the other nodes would lose their quorum",
                where=node,
                hint="first restore the nodes that are down",
            )
        steps.append(RestoreStep("stop-cluster", "", f"stop the cluster on {node}"))
    drop = list(left_over)
    for one in broken:
        choice = choose(one)
        if one.copy.server_runs and not one.stack_running:
            steps.append(
                _about(one, "stop-server", "stop the PostgreSQL server that runs outside the cluster's control")
            )
        if held and not force and choice.method == "base-backup":
            _refuse_unknown_size(one, held)
        made, keeps = of_copy(one, choice)
        steps += (*_save_wal(one, choice), *made)
        if keeps:
            drop.append(drop_old(one))
        steps += [
            _about(one, "forget-score", f"delete Pacemaker's promotion score of {node}"),
            _about(one, "clean-up", f"reset Pacemaker's fail count on {node}"),
        ]
    if not held:
        steps.append(RestoreStep("start-cluster", "", f"start the cluster on {node}"))
    return (*steps, *drop)


def _save_wal(one: Seen, choice: MethodChoice) -> list[RestoreStep]:
    """Return the step that saves the WAL which only this copy has, if the method discards any."""
    data = one.copy.data
    if choice.method == "restart" or data is None or one.copy.half_rewound:
        return []
    related = data.system == one.source.system and not one.other_log
    begin = (one.diverged or one.copy.history.get(one.source.timeline)) if related else None
    if begin and lsn(data.position) <= lsn(begin) and lsn(one.copy.log.last or "0/0") < lsn(begin):
        return []
    wal = DiscardedWal(one.instance, data.system, data.timeline, begin or "0/0", data.segment_bytes)
    return [RestoreStep("save-wal", one.instance, f"{one.instance}: {wal.description}", wal=wal)]


def _refuse_unknown_size(one: Seen, held: list[str]) -> None:
    """Refuse a copy that could fill the disk under a running primary of another instance."""
    if not one.copy.room.primary:
        raise RestoreRefused(
            f"{one.instance}: the size of the data is unknown, and the copy shares a disk with the primary of "
            f"{', '.join(held)}",
            where=one.node,
            hint=f"compare the data's size on {one.primary} with the free disk space on this node, then use --force",
        )


def of_copy(one: Seen, choice: MethodChoice) -> tuple[list[RestoreStep], bool]:
    """Return the steps that make one copy's data right, and whether they leave the old data aside.

    Raises:
        DeploymentError: there is no room.
    """
    name = one.instance
    steps: list[RestoreStep] = []
    if choice.method == "restart":
        steps = [RestoreStep("restart", name, f"{name}: keep the data as it is: {choice.why}", choice.why)]
        if one.copy.data and one.copy.data.crashed:
            steps.append(RestoreStep("recover", name, f"{name}: run crash recovery, as a standby"))
        return steps, one.copy.kept
    if choice.method == "rewind":
        return _in_place(one, choice, f"rewind the data to {one.primary} with pg_rewind{_discarded(one)}")
    if choice.method == "delta":
        return _in_place(one, choice, f"restore the data from the archive's last backup{_discarded(one)}")
    room, old = one.copy.room, one.copy.data is not None and not one.copy.kept
    tight = room.too_small_for_both if room.primary else None
    if tight and (small := room.too_small):
        there = f" in {small.location}" if small.location else ""
        wal = f", and about {size(small.wal)} of WAL arrives meanwhile" if small.wal else ""
        raise DeploymentError(
            f"{name}: the copy{there} needs {'about ' * small.estimated}{size(small.primary)}{wal}; "
            f"only {size(small.free + small.data)} is available",
            where=one.node,
            hint="free disk space" + (", or restore when the primary writes less" if small.wal else ""),
        )
    aside = (
        "the data from before the unfinished restore is still kept"
        if one.copy.kept
        else "the node has no data to keep"
    )
    if tight:
        # What an unfinished restore left is worth nothing; what it kept stays.
        steps.append(
            RestoreStep(
                "delete-data",
                name,
                f"{name}: delete the old data first: {size(tight.free)} of free disk space can't hold both copies",
            )
        )
        aside = aside if one.copy.kept else "the old data is not kept"
    elif old:
        aside = "the old data is kept until the standby streams"
    text = f"{name}: copy the data from {one.primary}{_discarded(one)}; {aside}; {choice.why}"
    steps.append(RestoreStep("base-backup", name, text, choice.why))
    # Tablespaces on another disk may have outlived the data directory.
    return steps, one.copy.kept or (len(steps) == 1 and (old or (one.copy.data is None and room.all_data > 0)))


def _in_place(one: Seen, choice: MethodChoice, what: str) -> tuple[list[RestoreStep], bool]:
    """Return the steps of a method that changes the data where it is."""
    name, takes = one.instance, size(one.copy.room.all_data)
    steps: list[RestoreStep] = []
    if one.copy.kept:
        aside = "the data from before the unfinished restore is still kept"
    elif one.copy.room.for_copy:
        steps.append(RestoreStep("keep-copy", name, f"{name}: keep a copy of the old data ({takes})"))
        aside = "that copy is kept until the standby streams"
    else:
        aside = f"the old data is not kept: a copy would need {takes}, and {size(one.copy.room.free)} are free"
    text = f"{name}: {what}; {aside}; {choice.why}"
    action: Action = "rewind" if choice.method == "rewind" else "delta"
    return [*steps, RestoreStep(action, name, text, choice.why)], one.copy.kept or bool(steps)


def drop_old(one: Seen) -> RestoreStep:
    """Return the step that ends a restore."""
    return _about(one, "drop-old", "delete the old data once the standby streams")


def _about(one: Seen, action: Action, text: str) -> RestoreStep:
    return RestoreStep(action, one.instance, f"{one.instance}: {text}")


def check(seen: Seen, *, force: bool) -> None:
    """Refuse what could destroy the only copy of something.

    Data of a timeline that the primary descends from is explained by the failover, with what was written there in the
    moments after the two diverged: it was never replicated, and the primary went on without it. Anything else isn't:
    nor are writes to a server that was started again, or went on, after the failover.
    """
    if seen.primary is None:
        until = f" (its own data was last written at {seen.copy.written})" if seen.copy.written else ""
        raise DeploymentError(
            f"{seen.instance} has no primary to copy from{until}",
            where=seen.node,
            hint="run 'tuchanka status', or 'mon' on a node, for the cause; another node may have been promoted "
            "since then, so bring that node back before you start this node alone",
        )
    data = seen.copy.data
    # After an unfinished restore the data is the primary's own, and what it was before is kept, or was judged then.
    if seen.primary == seen.node or data is None or seen.copy.half_rewound:
        return
    reason = ""
    if seen.source.system and data.system and data.system != seen.source.system:
        reason = f"its data has another system identifier ({data.system}, the primary's is {seen.source.system})"
    elif data.timeline > seen.source.timeline:
        took = f", and took {seen.tail.words}" if seen.tail.commits else ""
        reason = f"it is on timeline {data.timeline}, the primary on {seen.source.timeline}{took}"
    elif data.timeline == seen.source.timeline and lsn(seen.reached) > lsn(seen.source.position):
        reason = f"its WAL ends at {seen.reached}, but the primary's WAL ends at {seen.source.position}"
    elif data.timeline < seen.source.timeline and data.timeline not in seen.source.history:
        reason = f"the primary does not descend from its timeline {data.timeline}"
    elif seen.other_log:
        reason = (
            f"its WAL up to {seen.reached} differs from the primary's, although both are on timeline {data.timeline}"
        )
    elif seen.copy.marks is not None:
        reason = _find_acknowledged(seen.copy.marks, data.timeline, seen.tail)
    elif seen.tail.unexplained:
        left = seen.diverged or seen.reached
        log = size(max(lsn(seen.reached) - lsn(left), 0))
        reason = f"it {seen.tail.unexplained} the failover, and took {seen.tail.words} ({log} of WAL)"
    if reason and seen.takes_writes:
        raise RestoreRefused(
            f"its server holds a primary of {seen.instance} outside the cluster, and {reason}",
            where=seen.node,
            hint="stop that server first; --force does not help",
        )
    if reason and not force:
        raise RestoreRefused(
            f"{seen.instance}: {reason}, so it may have the only copy of some commits",
            where=seen.node,
            hint="save its data directory first, then use --force",
        )


def _find_acknowledged(marks: Marks, timeline: int, tail: Tail) -> str:
    """Return why the commits that only this copy of a pair has may have been acknowledged; empty if none was."""
    if marks.has_waited_on(timeline) or not (tail.commits or tail.cut):
        return ""
    if marks.sole:
        return f"it was running alone, and has acknowledged {tail.words} that the primary lacks"
    return f"it has {tail.words} that the primary lacks, and that may have been acknowledged"


def _discarded(seen: Seen) -> str:
    """Say what of the node's own data is replaced."""
    if seen.copy.data is None:
        return " (the node has no data)"
    left = seen.source.history.get(seen.copy.data.timeline)
    if left and lsn(seen.reached) > lsn(left):
        beyond = lsn(seen.reached) - lsn(left)
        counted = f", with {seen.tail.words}" if seen.tail.commits else ""
        return f" (discards at least {beyond} bytes of WAL that were never replicated, written after {left}{counted})"
    return f" (replaces its data of timeline {seen.copy.data.timeline})"
