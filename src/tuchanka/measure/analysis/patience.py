"""How long a primary may be silent before it is replaced: the share of interruptions that led to that. Pure."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median
from typing import Literal

Kind = Literal["pause", "cut", "storage"]
"""``pause``: its machine was paused, as a hypervisor does. ``cut``: its link was down. ``storage``: its data disk
answered nothing."""

KINDS: tuple[Kind, ...] = ("pause", "cut", "storage")

EDGES = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6)
"""Seconds between which interruptions are counted together."""
LEVEL_Z = 1.96


@dataclass(frozen=True, slots=True)
class Interruption:
    """One interruption of a primary: how long it lasted, and whether it led to another primary, or to a reset.

    ``away``: for how long no write was acknowledged, which is what it cost; ``None``: not recorded.
    """

    kind: Kind
    seconds: float
    failover: bool
    reset: bool
    away: float | None = None

    @property
    def reacted(self) -> bool:
        """Whether the cluster did anything."""
        return self.failover or self.reset


@dataclass(frozen=True, slots=True)
class Share:
    """Of ``count`` interruptions between two durations so many led to a failover or a reset.

    ``low`` and ``high`` are where the share lies with 95 % (Wilson's interval). ``away`` is the median of the seconds
    without a write.
    """

    kind: Kind
    least: float
    most: float
    count: int
    reacted: int
    low: float
    high: float
    away: float | None = None

    @property
    def share(self) -> float:
        """The share that was seen."""
        return self.reacted / self.count


def shares(interruptions: Iterable[Interruption]) -> tuple[Share, ...]:
    """Return the share for each kind and span of durations of which there was any."""
    every = tuple(interruptions)
    found = []
    for kind in KINDS:
        for least, most in pairwise(EDGES):
            ours = [one for one in every if one.kind == kind and least <= one.seconds < most]
            if ours:
                reacted = sum(1 for one in ours if one.reacted)
                away = [one.away for one in ours if one.away is not None]
                cost = round(median(away), 2) if away else None
                found.append(Share(kind, least, most, len(ours), reacted, *wilson(reacted, len(ours)), cost))
    return tuple(found)


def without_writes(acknowledged: Sequence[float]) -> float:
    """Return the longest time between two of the moments at which a write was acknowledged."""
    return max((after - before for before, after in pairwise(acknowledged)), default=0.0)


def limits(interruptions: Iterable[Interruption], kind: Kind) -> tuple[float, float] | None:
    """Return the seconds of the longest interruption without a reaction, and of the shortest with one.

    The first is above the second where chance decides. None unless there was one of each.
    """
    ours = [one for one in interruptions if one.kind == kind]
    passed = [one.seconds for one in ours if not one.reacted]
    noticed = [one.seconds for one in ours if one.reacted]
    return (max(passed), min(noticed)) if passed and noticed else None


def wilson(hits: int, count: int) -> tuple[float, float]:
    """Return where a share lies with 95 %, of which ``hits`` of ``count`` were seen.

    Source: E. B. Wilson, "Probable inference, the law of succession, and statistical inference" (1927).
    """
    share, square = hits / count, LEVEL_Z**2
    middle = (share + square / (2 * count)) / (1 + square / count)
    half = LEVEL_Z / (1 + square / count) * math.sqrt(share * (1 - share) / count + square / (4 * count**2))
    return max(0.0, middle - half), min(1.0, middle + half)
