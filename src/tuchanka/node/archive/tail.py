"""The end of an archive whose WAL files are pushed in parallel, and so arrive out of order.

While the primary runs, a hole among the last files closes within seconds. If the primary is lost, the hole stays:
PostgreSQL never counted the missing file, or any later file, as archived.
"""

import contextlib
from collections.abc import Mapping
from itertools import pairwise

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive.contents import find_last_segment, list_wal_files, list_wal_folders
from tuchanka.node.archive.paths import SETTINGS
from tuchanka.node.archive.pgbackrest import Info
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name

AHEAD_S, AHEAD_FOLDERS = 180.0, 4
"""How far pushes can get ahead of a file that doesn't arrive; pgBackRest's archive-timeout ends them before."""
ARRIVAL_S = 30.0


def find_open_hole(arrivals: Mapping[Segment, float], processes: int, floor: int) -> Segment | None:
    """Return the segment before the first missing one that parallel pushes may still deliver, or ``None``. Pure.

    ``arrivals`` maps the files of a timeline to the times when they came, in seconds. A hole that is older, or wider
    than the number of ``processes``, is a gap. Holes before the file number ``floor``, where a backup ends, are
    ignored.
    """
    files = sorted((file for file in arrivals if file.number >= floor), key=lambda file: file.number)
    holes = [(before, after) for before, after in pairwise(files) if after.number > before.number + 1]
    if not holes or sum(after.number - before.number - 1 for before, after in holes) > processes:
        return None
    before = holes[0][0]
    return before if max(arrivals.values()) - arrivals[before] <= AHEAD_S else None


async def find_end(
    machine: Runner, instance: str, found: Info, timeline: int, *, is_target: bool
) -> tuple[Segment | None, str]:
    """Return a timeline's last segment that a restore can count on, and the name of an open hole after it, or "".

    An open hole is a missing segment that parallel pushes have overtaken. ``found`` is the archive's catalogue.

    If the end of the archive ``is_target`` of the restore, the archive ends at an open hole, unless more files have
    passed the hole than are pushed at once: in a copy of the archive, the files' times make any gap look recent.
    Otherwise the missing files are waited for, and a restore that needs them is refused later.

    Raises:
        Unavailable: the archive can't be asked; why.
    """
    processes = (await machine.run(["sed", "-n", "s/^ASYNC=//p", SETTINGS], check=False)).stdout.strip()
    if not processes.isdecimal():
        return await find_last_segment(machine, instance, found, timeline), ""
    ends = (parse_segment(backup.last, found.segment_bytes) for backup in found.backups)
    floor = max((end.number for end in ends if end and end.timeline == timeline), default=0)
    arrivals = await _list_arrivals(machine, instance, found, timeline)
    last = max(arrivals, key=lambda file: file.number, default=None)
    before_hole = find_open_hole(arrivals, int(processes), floor)
    if last is None or before_hole is None:
        return last, ""
    if is_target and sum(file.number > before_hole.number for file in arrivals) <= int(processes):
        return before_hole, segment_name(Segment(timeline, before_hole.number + 1), found.segment_bytes)

    async def have_arrived() -> bool:
        numbers = {file.number for file in await _list_arrivals(machine, instance, found, timeline)}
        return numbers.issuperset(range(before_hole.number, last.number))

    with contextlib.suppress(DeadlineExceeded):  # the caller names the missing file
        await wait_until(
            have_arrived, deadline_s=ARRIVAL_S, interval_s=0.5, what="the archiving of the pending WAL files"
        )
    return last, ""


async def _list_arrivals(machine: Runner, instance: str, found: Info, timeline: int) -> dict[Segment, float]:
    """Return segment → time of archiving, for the last directories of a timeline's WAL."""
    folders = await list_wal_folders(machine, instance, found, timeline)
    arrivals = {}
    for folder in folders[-AHEAD_FOLDERS:]:
        files = await list_wal_files(machine, instance, found.archive_id, folder, found.segment_bytes)
        for file, entry in files.items():
            arrivals[file] = float(entry.get("time", 0))
    return arrivals
