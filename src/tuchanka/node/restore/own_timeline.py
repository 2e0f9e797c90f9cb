"""Prepares the copy that a cold start promotes: it starts on its own timeline, and continues above all known ones."""

from collections.abc import Collection
from dataclasses import dataclass

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive.contents import info
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.timelines import read_timelines
from tuchanka.node.restore.copy_facts import inspect_files

UNSEEN = 16
"""So many numbers are left to a lost node, whose promotions an unavailable archive may have."""
# The segments go before their history, which explains them. fetch.pl reads the file with the number.
PREPARE = r"""
cd "$1"
taken=$3 record=tuchanka.taken-timeline
for history in pg_wal/????????.history; do
    name=${history#*/} && name=${name%.*}
    [ -e "$history" ] && [ $((0x$name)) -gt "$2" ] || continue
    [ $((0x$name)) -le "$taken" ] || taken=$((0x$name))
    rm -f "pg_wal/$name"???????????????? "pg_wal/archive_status/$name"* "$history"
done
[ "$taken" -gt "$2" ] || exit 0
{ grep -sxE '[0-9]+' $record || :; echo "$taken"; } | sort -n | tail -n 1 > $record.new
sync $record.new
mv $record.new $record
sync . pg_wal/
"""


@dataclass(frozen=True, slots=True)
class KnownTimelines:
    """The highest number that may be ``taken``, and the cluster's newest ``archived`` timeline, or 0."""

    taken: int
    archived: int = 0


async def ask_archive(machine: Runner, instance: str, seen: Collection[int]) -> KnownTimelines:
    """Add to the timelines that were ``seen`` on the nodes those that a lost copy has begun."""
    try:
        timelines = await read_timelines(machine, instance, await info(machine, instance))
    except Unavailable:
        return KnownTimelines(max(seen) + UNSEEN)
    return KnownTimelines(max(*seen, timelines.highest), max(timelines.own))


async def prepare_timeline(machine: Runner, paths: InstancePaths, taken: int) -> None:
    """Remove the later timelines that a stopped copy has not replayed, and reserve the numbers up to ``taken``."""
    copy = await inspect_files(machine, paths)  # the copy may have run since the plan
    if copy.data and not copy.server_runs:
        arguments = paths.data, str(copy.data.timeline), str(taken)
        await machine.run(["sh", "-ec", PREPARE, "timeline", *arguments], user="postgres")
