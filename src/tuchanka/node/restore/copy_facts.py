"""What the files of a copy show: its control data, its WAL, its free space, and what a restore left there.

Asked by commands on the copy's machine, from outside or by the machine itself.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.sections import read_sections
from tuchanka.node.pair.settings import find_settings_file
from tuchanka.node.postgres import replicator, storage
from tuchanka.node.postgres.controldata import ControlData, lsn, parse_controldata, parse_history, position_text
from tuchanka.node.postgres.copy_checks import has_later_pages
from tuchanka.node.postgres.copy_space import estimate_wal
from tuchanka.node.postgres.discarded_wal import list_unsaved
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.pg_ctl import runs
from tuchanka.node.postgres.probes import explain_failed_probe, render_controldata
from tuchanka.node.postgres.wal import (
    NO_LOG,
    Log,
    Segment,
    common_redo,
    newest_run,
    parse_checkpoints,
    segment_name,
    segments,
)
from tuchanka.node.postgres.wal_reader import VERDICT, read_wal
from tuchanka.node.postgres.written import NO_TAIL, STOPPED_BYTES, Tail, written_after
from tuchanka.node.restore.data_loss import find_discarded_wal
from tuchanka.node.restore.facts import Capabilities, CopySeen, PrimarySeen, Room, Seen
from tuchanka.node.restore.method import choose_method
from tuchanka.node.restore.pair_marks import KEEPER, parse_marks

RECORD_HEADER_BYTES = 24
"""A WAL record's header ends with the checksum of the record."""
# Where a folder isn't there yet, its disk is that of the nearest one above that is.
NEAREST = 'nearest() { there=$1; while [ ! -e "$there" ]; do there=${there%/*}; there=${there:-/}; done; }'
DISKS = (
    NEAREST
    + r"""
version=$1 name=$2; shift 2
for place in "$@"; do
    nearest "$place"
    used=$(du -sbc "$place"/PG_"$version"_* 2>/dev/null | tail -n 1 | cut -f1)
    left=$(du -sbc "$place/$name.copying" "$place.copying" 2>/dev/null | tail -n 1 | cut -f1)
    echo "$(stat -L -c %d "$there") $(df -B1 --output=avail "$there" | tail -n 1) ${used:-0} ${left:-0}"
done
"""
)


def render_script(paths: InstancePaths) -> str:
    """Return the shell script that inspects a data directory: control data, WAL files, sizes and restore leftovers.

    Each section of its output begins with ``@@NAME``. For a synchronous pair, it also prints pair-keeper's state.
    """
    show_state = f"{' '.join(KEEPER)} {paths.instance} show || echo {{}}"  # unreadable state proves nothing
    histories = f"grep -l '^[0-9]' {paths.data}/pg_wal/*.history | tail -n 10"
    sections = {
        "control": f"{render_controldata(paths)} || exit 1",
        "wal": f"[ ! -e {paths.data}/pg_wal ] || ls {paths.data}/pg_wal || exit 1",
        "server": f"pgrep -x postgres >/dev/null; [ $? -le 1 ] || exit 1; {runs(paths.data)} && echo runs",
        "data": f"du -sb {paths.data} | cut -f1",
        "leftovers": f"du -sbc {paths.copying} {paths.old}.half 2>/dev/null | tail -n 1 | cut -f1",
        "history": f"for file in $({histories}); do echo $file; cat $file || exit 1; done",
        "free": f"{NEAREST}; nearest {paths.data}; df -B1 --output=avail $there | grep '[0-9]' || exit 1",
        "written": f"TZ=UTC ls -l --time-style='+%F %T UTC' -t {paths.data}/pg_wal/ | grep -m 1 ^-",
        "kept": f"[ ! -e {paths.old} ] || echo yes",
        "rewinding": f"[ ! -e {paths.rewinding} ] || echo yes",
        "backup": f"[ ! -e {paths.data}/backup_label ] || echo yes",
        "stray": f"[ ! -e {paths.stray} ] || echo yes",
        "pair": f"if [ -e {find_settings_file(paths.instance)} ]; then INSPECTED_DATA={paths.data} {show_state}; fi",
    }
    lines = (f"echo '@@{name}'; {command} 2>/dev/null" for name, command in sections.items())
    return "\n".join(("cd /", *lines, "true"))


def read_copy(text: str, *, where: str) -> CopySeen:
    """Parse the output of ``render_script``, which inspects a data directory; ``where`` names the machine in errors.

    WAL records are not read yet. The timeline is that of the newest usable WAL segment, because a standby may have
    received it before its control file says so.
    """
    sections = read_sections(text)
    data = parse_controldata(sections["control"], where=where) if sections.get("control") else None
    if data and sections.get("backup"):
        # A base backup that was never started: its control file is that of the running server it was copied from.
        data = replace(data, state="shut down in recovery")
    files = segments(sections.get("wal", "").split(), data.segment_bytes) if data else ()
    histories = sections.get("history", "")
    if data:
        files = tuple(segment for segment in files if _can_follow(data, _read_history(histories, segment.timeline)))
        data = replace(data, timeline=max((data.timeline, *(segment.timeline for segment in files))))
    free = sum(int(sections.get(name) or 0) for name in ("free", "leftovers"))
    return CopySeen(
        data=data,
        segments=files,
        room=Room(data=int(sections.get("data") or 0), free=free),
        kept=bool(sections.get("kept")),
        half_rewound=bool(sections.get("rewinding")),
        stray=bool(sections.get("stray")),
        marks=parse_marks(sections["pair"]) if sections.get("pair") else None,
        server_runs=bool(sections.get("server")),
        written=" ".join(sections.get("written", "").split()[5:8]),
        history=_read_history(histories, data.timeline) if data else {},
    )


def _can_follow(data: ControlData, history: Mapping[int, str]) -> bool:
    """Say whether the data can still switch to the timeline with this ``history`` (earlier timeline → fork LSN).

    It cannot once it has passed the fork. A standby fetches the segments of later timelines even then.
    """
    return lsn(data.position) <= lsn(history.get(data.timeline, data.position))


def _read_history(text: str, timeline: int) -> dict[int, str]:
    """Return earlier timeline → fork LSN from one timeline's file, out of concatenated history files."""
    rest = text.partition(f"/{timeline:08X}.history\n")[2]
    return parse_history(rest.partition(".history\n")[0])


async def inspect_copy(machine: Runner, paths: InstancePaths, *, is_sealed: bool = False) -> CopySeen:
    """Return a copy's control data, segments and free space, with the checkpoints and the end of its WAL.

    ``is_sealed``: its postmaster is suspended and admits no client. Such a server continues without a recovery, so
    the WAL before its last record is not read.
    """
    copy = await inspect_files(machine, paths)
    data = copy.data
    if data and is_sealed and (last := (await read_wal(machine, paths, data.timeline, None, "--quiet")).last):
        data = replace(data, redo=position_text(last))
    return replace(copy, log=await scan_wal(machine, paths, replace(copy, data=data)))


async def inspect_candidate(machine: Runner, paths: InstancePaths, *, is_sealed: bool = False) -> CopySeen:
    """Inspect a copy that may become the primary of a stopped cluster; set ``log.is_gone`` if it has lost WAL.

    Crash recovery ends at a hole in the WAL. A power loss leaves holes only in WAL that was never flushed, so a data
    page beyond a hole means damage. ``is_sealed``: the copy's postmaster is suspended, and needs no recovery.
    """
    copy = await inspect_copy(machine, paths, is_sealed=is_sealed)
    has_hole = copy.data and copy.data.crashed and copy.log.later and not (copy.server_runs or copy.half_rewound)
    if has_hole and await has_later_pages(machine, paths, copy.describe_fork(copy.log.end)):
        return replace(copy, log=replace(copy.log, is_gone=True))
    return copy


async def inspect_files(machine: Runner, paths: InstancePaths) -> CopySeen:
    """Return what a copy's files show (control data, segments, free space), whether or not its server runs.

    An unmounted disk raises ``DeploymentError``: the copy would pass for lost, and an older one could be promoted.
    """
    await storage.run_as_root(machine, "mount", paths.storage)
    done = await run_long(
        machine, ["sh"], stdin=render_script(paths).encode(), what="the inspection of the data directory", check=False
    )
    if done.status:  # a missing section would pass for missing data, or for a full disk
        raise explain_failed_probe(machine, f"the inspection of {paths.instance}", done)
    return read_copy(done.stdout, where=machine.name)


async def scan_wal(machine: Runner, paths: InstancePaths, seen: CopySeen) -> Log:
    """Return the checkpoints and the end of a copy's WAL, read from its last checkpoint on.

    The first checkpoint after a promotion takes minutes. Until then, pg_rewind begins on an earlier timeline.
    """
    data = seen.data
    if data is None:
        return NO_LOG
    numbers = sorted(segment.number for segment in seen.segments if segment.timeline == data.timeline)
    if not numbers:
        return Log(is_gone=data.crashed)
    size = data.segment_bytes
    run = newest_run(seen.segments, data.timeline, lsn(data.position) - 1, size)
    oldest = run.number if run else numbers[0]
    first = max(oldest, lsn(data.redo) // size) if run else oldest
    log = await _read_checkpoints(machine, paths, data.timeline, first * size, "--rmgr=XLOG")
    log = replace(log, is_gone=data.crashed and lsn(log.last or "0/0") < lsn(data.redo))
    if oldest < first:
        head = await _read_checkpoints(machine, paths, data.timeline, oldest * size, "--limit=1")
        return replace(log, first=head.first)
    for timeline, fork in sorted(seen.history.items(), reverse=True):
        if len(log.checkpoints) > 1 or lsn(fork) // size < first:  # the last checkpoint may have diverged
            break
        if run := newest_run(seen.segments, timeline, first * size - 1, size):
            end = f"--end={position_text(first * size)}"
            earlier = await _read_checkpoints(machine, paths, timeline, run.number * size, "--rmgr=XLOG", end)
            log, first = replace(log, checkpoints=earlier.checkpoints + log.checkpoints), run.number
    return log


async def scan_back_to_fork(machine: Runner, paths: InstancePaths, copy: CopySeen, primary: PrimarySeen) -> CopySeen:
    """Return the copy with all its checkpoints, if its last checkpoint is not shared with the primary."""
    fork = _find_fork(copy, primary)
    if copy.data is None or fork is None or common_redo(copy.log, lsn(fork), 0):
        return copy
    whole = await scan_wal(machine, paths, replace(copy, data=replace(copy.data, redo="0/0")))
    return replace(copy, log=replace(copy.log, checkpoints=whole.checkpoints))


def note_lost_wal(copy: CopySeen, primary: PrimarySeen, *, has_failed_check: bool) -> CopySeen:
    """Return the copy, marked as having lost WAL if its pages failed the check or its WAL ends too early. Pure.

    A primary sends only WAL that it has flushed, so a former primary's WAL reaches its successor's fork.
    """
    data, end = copy.data, copy.log.end
    fork = primary.history.get(data.timeline) if data and data.crashed else None
    is_short = bool(fork and end and lsn(end) < lsn(fork))
    return replace(copy, log=replace(copy.log, is_gone=True)) if is_short or has_failed_check else copy


def _find_fork(copy: CopySeen, primary: PrimarySeen) -> str | None:
    """Return the LSN at which the timelines of the copy and the primary have forked; ``None`` if unknown."""
    return primary.history.get(copy.data.timeline, copy.history.get(primary.timeline)) if copy.data else None


async def _read_checkpoints(machine: Runner, paths: InstancePaths, timeline: int, start: int, *options: str) -> Log:
    """Read a timeline's WAL from the LSN ``start`` with the reader's ``options``; return its checkpoints and end."""
    wal = await read_wal(machine, paths, timeline, start, *options, through=f"grep -aE 'CHECKPOINT_|{VERDICT}'")
    last, end, later = (position_text(position) if position else "" for position in (wal.last, wal.end, wal.later))
    return replace(parse_checkpoints(wal.records), last=last, end=end, later=later, is_unread=bool(wal.failure))


async def has_other_wal(
    machine: Runner, paths: InstancePaths, copy: CopySeen, primary: PrimarySeen, address: str, port: int
) -> bool | None:
    """Say whether the copy's WAL differs from the primary's on a timeline of the same number; ``None`` if unknown.

    Two servers may have been promoted to that number, or have gone on with it. The end of the WAL that both should
    have is compared with the primary at ``address``; a failure raises ``NotCompared``. If that WAL is gone, the
    result is ``None`` for a former primary whose timeline went on without it, and otherwise false.
    """
    data = copy.data
    if data is None or copy.half_rewound or data.system != primary.system:
        return False
    if any(primary.history.get(timeline, left) != left for timeline, left in copy.history.items()):
        return True
    segment, end = find_shared_end(copy, data, primary)
    if copy.log.last and segment in copy.segments:
        differs = await replicator.differs(machine, paths, address, port, segment, end, data.segment_bytes)
        if differs is not None:
            return differs
    was_primary = data.crashed or data.state == "shut down"
    went_on = bool(copy.log.end) and lsn(copy.log.end) < _find_extent(primary, data.timeline)
    return None if was_primary and went_on else False


def _find_extent(primary: PrimarySeen, timeline: int) -> int:
    """Return the LSN up to which a timeline is part of the primary's history, or 0."""
    return lsn(primary.position if timeline == primary.timeline else primary.history.get(timeline, "0/0"))


def find_shared_end(copy: CopySeen, data: ControlData, primary: PrimarySeen) -> tuple[Segment, int]:
    """Return the segment and the LSN at which the WAL ends that a copy and the primary should both have.

    That segment may be of an earlier timeline: a standby may have a file of its new timeline that is still empty.
    """
    copy_end = lsn(copy.log.last) + RECORD_HEADER_BYTES if copy.log.last else lsn(data.position)
    end = min(_find_extent(primary, data.timeline), copy_end)
    older = (timeline for timeline, position in sorted(copy.history.items()) if end <= lsn(position))
    return Segment(next(older, data.timeline), (end - 1) // data.segment_bytes), end


async def hash_wal(machine: Runner, paths: InstancePaths, data: ControlData, end: int) -> str:
    """Return a hash of the copy's WAL before a position (in bytes); empty where it doesn't have it."""
    file = segment_name(Segment(data.timeline, end // data.segment_bytes), data.segment_bytes)
    begin = max(end % data.segment_bytes - replicator.COMPARED_BYTES, 0)
    script = '[ -e "$1" ] && [ "$3" -gt 0 ] || exit 0; tail -c "+$(($2 + 1))" "$1" | head -c "$3" | sha256sum'
    arguments = [f"{paths.data}/pg_wal/{file}", str(begin), str(end % data.segment_bytes - begin)]
    return (await machine.run(["sh", "-c", script, "hash", *arguments])).stdout.partition(" ")[0]


async def count_own_commits(machine: Runner, paths: InstancePaths, copy: CopySeen, primary: PrimarySeen) -> Tail:
    """Return the commits in the copy's WAL after its fork from the primary, which a restore would discard.

    In the result, ``cut`` means that some of that WAL could not be read, so there may be more commits.
    """
    data = copy.data
    if copy.log.is_unread:
        return Tail(cut=True)
    fork = _find_fork(copy, primary)
    reached = max(lsn(data.position) if data else 0, lsn(copy.log.last or "0/0"))
    if data is None or fork is None:
        return NO_TAIL
    if reached < lsn(fork):
        return Tail(cut=copy.log.may_hide(fork))
    # pg_resetwal needs a stopped server, so no failover explains the commits after it.
    reset = lsn(copy.log.first or "0/0") > lsn(fork)
    stops = (lsn(record) for record, redo in copy.log.checkpoints if lsn(record) == lsn(redo))
    stopped = reset or any(0 <= lsn(fork) - stop <= STOPPED_BYTES for stop in stops)
    later = [when for timeline, when in sorted(primary.began.items()) if timeline > data.timeline]
    since = later[0] if later and not reset else ""
    begin = find_readable_start(copy.segments, data, lsn(fork), reached)
    tail = await written_after(machine, paths, data.timeline, position_text(begin), stopped=stopped, since=since)
    return replace(tail, cut=tail.cut or copy.log.is_gone or (begin > lsn(fork) and not reset))


def find_readable_start(found: Iterable[Segment], data: ControlData, position: int, reached: int) -> int:
    """Return the first LSN from ``position`` on from which the segments ``found`` have no gap up to ``reached``.

    If the segment of the LSN ``reached`` is itself missing, ``position`` is returned.
    """
    run = newest_run(found, data.timeline, reached, data.segment_bytes)
    return max(position, run.number * data.segment_bytes) if run else position


async def measure_free_space(machine: Runner, paths: InstancePaths, copy: CopySeen, primary: PrimarySeen) -> Room:
    """Return the free space for a copy of the primary, on each disk that it needs."""
    room = replace(copy.room, primary=primary.bytes)
    if copy.data and not primary.bytes:
        room = replace(room, primary=room.data, estimated=True)
    if not (primary.tablespaces or paths.wal):
        return room
    parent, _, name = paths.data.rpartition("/")
    extra_directories = {**primary.tablespaces, **({paths.wal: 0} if paths.wal else {})}
    places = [parent, *extra_directories]
    argv = ["sh", "-c", DISKS, "disks", str(paths.version), name, *places]
    done = await run_long(machine, argv, what="the check of the disk space", check=False)
    disks = [[int(number) for number in line.split()] for line in done.stdout.splitlines()]
    if [len(disk) for disk in disks] != [4] * len(places):  # or the old data could be deleted to make space
        raise explain_failed_probe(machine, f"the check of the disk space for {paths.instance}", done)
    others: dict[int, Room] = {}
    for (disk, free, used, leftovers), (location, needed) in zip(disks[1:], extra_directories.items(), strict=True):
        if disk == disks[0][0]:
            room = replace(room, free=room.free + leftovers)
            room = replace(room, data=room.data + used, primary=room.primary + (0 if primary.bytes else used))
            continue
        space = others.get(disk, Room(free=free, estimated=not primary.bytes, location=location))
        space = replace(
            space, free=space.free + leftovers, location=location if location == paths.wal else space.location
        )
        others[disk] = replace(
            space, data=space.data + used, primary=space.primary + (needed if primary.bytes else used)
        )
        room = replace(room, primary=room.primary - (needed if primary.bytes else 0))
    return replace(room, others=tuple(others.values()))


async def subtract_saved_wal(machine: Runner, seen: Seen, paths: InstancePaths, capabilities: Capabilities) -> Seen:
    """Return the restore's facts ``seen``, less the free space that saving the copy's diverged WAL will take."""
    room = seen.copy.room
    if wal := find_discarded_wal(seen, choose_method(seen, capabilities).method):
        unsaved = await list_unsaved(machine, paths, wal)
        if unsaved.shares_disk:
            room = replace(room, free=max(room.free - unsaved.bytes, 0))
    return replace(seen, copy=replace(seen.copy, room=room))


async def add_expected_wal(
    seen: Seen, paths: InstancePaths, ask_position: Callable[[], Awaitable[str]], capabilities: Capabilities
) -> Seen:
    """Return the restore's facts ``seen`` with space reserved for the WAL that would arrive during a base backup.

    They are unchanged if no base backup is needed. ``ask_position`` returns the primary's current LSN.
    """
    if choose_method(seen, capabilities).method != "base-backup":
        return seen
    room = seen.copy.room
    wal = await estimate_wal(room.primary + sum(other.primary for other in room.others), ask_position)
    others = tuple(replace(other, wal=wal) if other.location == paths.wal else other for other in room.others)
    on_own_disk = any(other.location == paths.wal for other in others)
    return replace(seen, copy=replace(seen.copy, room=replace(room, others=others, wal=0 if on_own_disk else wal)))
