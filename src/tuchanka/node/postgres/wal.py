"""Write-ahead log as files and records: which are there, what they reach, which checkpoints they hold. Pure.

Source: PostgreSQL, ``xlog_internal.h`` (file names), pg_waldump(1), and ``pg_rewind.c`` (what it needs of the log).
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tuchanka.node.postgres.controldata import ControlData, lsn

SEGMENT_BYTES = 16 << 20


@dataclass(frozen=True, slots=True)
class Segment:
    """A WAL segment: its timeline, and its first LSN divided by the segment size."""

    timeline: int
    number: int


def parse_segment(name: str, segment_bytes: int = SEGMENT_BYTES) -> Segment | None:
    """Read a file name such as ``000000020000000000000003``; ``None`` for any other file."""
    if not re.fullmatch(r"[0-9A-F]{24}", name):
        return None
    per_high = (1 << 32) // segment_bytes
    return Segment(int(name[:8], 16), int(name[8:16], 16) * per_high + int(name[16:], 16))


def segment_name(segment: Segment, segment_bytes: int = SEGMENT_BYTES) -> str:
    """Return the file name of a segment."""
    high, low = divmod(segment.number, (1 << 32) // segment_bytes)
    return f"{segment.timeline:08X}{high:08X}{low:08X}"


def segments(names: Iterable[str], segment_bytes: int = SEGMENT_BYTES) -> tuple[Segment, ...]:
    """Return the segments among the names in a folder."""
    found = (parse_segment(name, segment_bytes) for name in names)
    return tuple(segment for segment in found if segment is not None)


def newest_run(found: Iterable[Segment], timeline: int, position: int, segment_bytes: int) -> Segment | None:
    """Return where the unbroken run of a timeline's segments begins that holds ``position`` (in bytes).

    Files behind the position may be there already, under names that are to be used next; they don't matter.
    """
    numbers = {segment.number for segment in found if segment.timeline == timeline}
    first = position // segment_bytes
    if first not in numbers:
        return None
    while first - 1 in numbers:
        first -= 1
    return Segment(timeline, first)


def inherit_segments(found: Iterable[Segment], data: ControlData, history: Mapping[int, str]) -> list[Segment]:
    """Return the segments of the data's timeline, and under its number those that it continues."""
    ends = {timeline: lsn(left) // data.segment_bytes for timeline, left in history.items()}
    own = (
        segment
        for segment in found
        if segment.timeline == data.timeline or segment.number < ends.get(segment.timeline, 0)
    )
    return [Segment(data.timeline, segment.number) for segment in own]


def end_of_run(found: Iterable[int], first: int) -> int:
    """Return the number of the first segment that is missing from ``first`` on."""
    numbers = {*found}
    while first in numbers:
        first += 1
    return first


def holds(found: Iterable[Segment], lineage: set[int], begin: int, end: int, segment_bytes: int) -> bool:
    """Whether every segment from position ``begin`` to ``end`` (in bytes) is there, on timelines of the lineage.

    One that begins at the end has nothing yet, and its file may not be there: the log of a quiet server ends so.
    """
    numbers = {segment.number for segment in found if segment.timeline in lineage}
    last = end // segment_bytes - (end > begin and end % segment_bytes == 0)
    return all(number in numbers for number in range(begin // segment_bytes, last + 1))


@dataclass(frozen=True, slots=True)
class Log:
    """What pg_waldump found: the start of the last readable record (``""``: not known) and the checkpoints.

    ``checkpoints`` are pairs of positions: of the checkpoint's record, and from where its recovery begins. ``first``
    is a record without one before it: initdb writes such a one, and pg_resetwal.
    """

    last: str = ""
    checkpoints: tuple[tuple[str, str], ...] = ()
    first: str = ""
    is_unread: bool = False
    """pg_waldump has failed, so the WAL may go further than ``last``."""


NO_LOG = Log()
WALDUMP_FAILED = "could not (read from|open) file|pg_waldump was killed"
# An option of pg_waldump, and the filter that leaves the input of ``parse_waldump``.
CHECKPOINTS = "--rmgr=XLOG", f"grep -E 'CHECKPOINT_|error in WAL|{WALDUMP_FAILED}'"
FIRST_RECORD = "--limit=1", "grep CHECKPOINT_"
LAST_RECORD = "", f"sed -nE '/{WALDUMP_FAILED}/p; /^rmgr/h; ${{x; s/, prev .*//; s/.* lsn: /last record at /p}}'"


def parse_waldump(text: str) -> Log:
    """Read the checkpoint records and the last line of pg_waldump's output and errors.

    It names the last good record when it comes to the end of the log, as an error. That record's start is all that
    is needed: records begin where others end, so it is either before a parting of timelines or behind it.
    """
    end = re.search(r"(?:error in WAL|last) record at ([0-9A-F]+/[0-9A-F]+)", text)
    found = re.findall(r"lsn: ([0-9A-F]+/[0-9A-F]+).*CHECKPOINT_(?:ONLINE|SHUTDOWN) redo ([0-9A-F]+/[0-9A-F]+)", text)
    first = re.search(r"lsn: ([0-9A-F]+/[0-9A-F]+), prev 0/0+,", text)
    checkpoints, is_unread = tuple((record, redo) for record, redo in found), bool(re.search(WALDUMP_FAILED, text))
    return Log(end[1] if end else "", checkpoints, first[1] if first else "", is_unread)


def common_redo(log: Log, diverged: int, oldest: int) -> str | None:
    """Return from where pg_rewind reads the log: the last checkpoint before the timelines diverged.

    ``None`` if the log that is left, which begins at ``oldest``, has none. Positions are in bytes.
    """
    before = [redo for record, redo in log.checkpoints if lsn(record) < diverged and lsn(redo) >= oldest]
    return before[-1] if before else None
