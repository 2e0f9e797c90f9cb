"""Timelines: which of them an instance was on at a time, and which backups lead there. Pure.

A restore to an earlier moment begins a new timeline there. Backups and WAL that the old one has after that point stay
in the archive, but no recovery gets from them to the new one.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from tuchanka.node.archive.pgbackrest import Backup, Info
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.wal import parse_segment

# "before 2026-11-27 14:05:09.25+00" or "after LSN 0/3000060"; a promotion without a target says another thing.
SET_BACK = re.compile(r"^(\d+)\t\S+\t(?:before|after) (.*)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Lineage:
    """A timeline, and the position where each earlier one on the way to it was left.

    ``set_back`` maps those that were left by a restore to an earlier moment to that moment, in seconds since 1970 (0:
    not known).
    """

    timeline: int
    left: Mapping[int, str] = field(default_factory=dict)
    set_back: Mapping[int, float] = field(default_factory=dict)

    def has(self, backup: Backup) -> bool:
        """Say whether a recovery that begins with the backup can come to the timeline."""
        first = parse_segment(backup.first)
        if first is None or first.timeline == self.timeline:
            return first is not None
        left = self.left.get(first.timeline)
        return left is not None and backup.stop != "" and lsn(backup.stop) <= lsn(left)

    def last(self, found: Info) -> Backup | None:
        """Return the newest backup with which a recovery can come to the timeline."""
        return next((backup for backup in reversed(found.backups) if self.has(backup)), None)

    def keeps(self, at: float, ends: Mapping[int, float]) -> bool:
        """Say whether this way has what the instance had at a time: no restore has given that up.

        ``ends`` maps timelines to the last time at which something was written to them.
        """
        ways = sorted([*self.left, self.timeline])
        for timeline, since in self.set_back.items():
            following = ways[ways.index(timeline) + 1]
            until = max((end for number, end in ends.items() if number < following), default=0.0)
            if since < at <= until:
                return False
        return True


def since_set_back(found: Info, way: Lineage) -> str:
    """Say what can be restored where the newest backup doesn't lead to the timeline; empty if it does."""
    if found.last is None or way.has(found.last):
        return ""
    last = way.last(found)
    since = f"a restore begins with {last.label}" if last else "nothing can be restored"
    return f"the newest backup, {found.last.label}, is on an abandoned timeline: {since} until the next backup"


def read_lineage(timeline: int, history: str) -> Lineage:
    """Read the history of a timeline."""
    back = {int(number): _time(words) for number, words in SET_BACK.findall(history)}
    return Lineage(timeline, parse_history(history), back)


def _time(words: str) -> float:
    try:
        return datetime.fromisoformat(words.strip()).timestamp()
    except ValueError:
        return 0.0


def way_at(ways: Mapping[int, Lineage], ends: Mapping[int, float], at: float) -> Lineage:
    """Return the way to what an instance had at a time: the newest, unless that was given up since."""
    newest = max(ways)
    for timeline in sorted(ways, reverse=True):
        if ways[timeline].keeps(at, ends) and (timeline == newest or at <= ends.get(timeline, 0.0)):
            return ways[timeline]
    return ways[newest]
