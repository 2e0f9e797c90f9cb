"""Tracks which beats still lack an outcome, and finds acknowledged commits that a primary has lost. Pure.

Trials, planned operations and ``tuchanka measure`` all count with these.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from tuchanka.measure.ranges import Range, joined, without

STABLE_S = 3.0
"""The service counts as back when nothing has failed for this long."""


class OpenBeats:
    """The beats that have begun and have no outcome yet. Beats overlap, and are numbered from 1."""

    def __init__(self) -> None:
        self._last = 0
        self._due: dict[int, float] = {}

    def begin(self, seq: int, due: float) -> None:
        """Record that a beat, which was due at this monotonic time, has begun."""
        self._last, self._due[seq] = seq, due

    def end(self, seq: int) -> None:
        """Record that a beat has its outcome; beats before it whose begin was not recorded are open from now on."""
        self._due.update(dict.fromkeys(range(self._last + 1, seq), math.inf))
        self._last = max(self._last, seq)
        self._due.pop(seq, None)

    @property
    def settled(self) -> int:
        """The number up to which every beat has its outcome."""
        return min(self._due, default=self._last + 1) - 1

    def find_oldest_due(self, default: float) -> float:
        """Return when the oldest open beat was due, or ``default`` if no beat is open."""
        return min(self._due.values(), default=default)


@dataclass
class Ledger:
    """The commits of one heartbeat that were ``acknowledged``, and those that the latest count has found ``lost``."""

    acknowledged: tuple[Range, ...] = ()
    lost: tuple[Range, ...] = ()

    def acknowledge(self, first: int, last: int) -> None:
        """Record that a closed range of commits was acknowledged."""
        self.acknowledged = joined((*self.acknowledged, (first, last)))

    def compare(self, found: Iterable[Sequence[int]], up_to: int) -> tuple[Range, ...]:
        """Compare with what a primary has; return the commits that are lost now and weren't at the previous count."""
        before, self.lost = self.lost, find_lost(self.acknowledged, found, up_to)
        return without(self.lost, before)


def find_lost(
    acknowledged: Iterable[Sequence[int]], found: Iterable[Sequence[int]], up_to: int | None = None
) -> tuple[Range, ...]:
    """Return the acknowledged commits that were not found on the primary; all are closed ranges of numbers.

    Commits after ``up_to`` may have been written after the primary was asked, and don't count as lost.
    """
    lost = without(joined(acknowledged), joined(found))
    if up_to is None:
        return lost
    return tuple((first, min(last, up_to)) for first, last in lost if first <= up_to)
