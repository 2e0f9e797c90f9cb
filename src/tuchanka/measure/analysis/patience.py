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
        """Whether this interruption of the primary led to a failover or a node's reset."""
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
        """The fraction of these interruptions of the primary that led to a failover or a node's reset."""
        return self.reacted / self.count


def shares(interruptions: Iterable[Interruption]) -> tuple[Share, ...]:
    """Group interruptions of a primary by kind and duration; return how often each group caused failover or reset."""
    every = tuple(interruptions)
    groups = []
    for kind in KINDS:
        for least, most in pairwise(EDGES):
            group = [one for one in every if one.kind == kind and least <= one.seconds < most]
            if group:
                reacted = sum(one.reacted for one in group)
                downtimes = [one.away for one in group if one.away is not None]
                away = round(median(downtimes), 2) if downtimes else None
                groups.append(Share(kind, least, most, len(group), reacted, *wilson(reacted, len(group)), away))
    return tuple(groups)


def without_writes(acknowledged: Sequence[float]) -> float:
    """Return the longest time between two of the moments at which a write was acknowledged."""
    return max((after - before for before, after in pairwise(acknowledged)), default=0.0)


def limits(interruptions: Iterable[Interruption], kind: Kind) -> tuple[float, float] | None:
    """Return the seconds of the longest tolerated interruption, and of the shortest that caused failover or reset.

    Only the primary's interruptions of this ``kind`` count. The first value exceeds the second where chance decides.
    None unless there was one of each.
    """
    of_kind = [interruption for interruption in interruptions if interruption.kind == kind]
    tolerated = [interruption.seconds for interruption in of_kind if not interruption.reacted]
    noticed = [interruption.seconds for interruption in of_kind if interruption.reacted]
    return (max(tolerated), min(noticed)) if tolerated and noticed else None


def wilson(hits: int, count: int) -> tuple[float, float]:
    """Return the 95 % confidence interval (low, high) of the proportion ``hits`` / ``count``, by Wilson's score.

    Source: E. B. Wilson, "Probable inference, the law of succession, and statistical inference" (1927).
    """
    share, square = hits / count, LEVEL_Z**2
    middle = (share + square / (2 * count)) / (1 + square / count)
    half = LEVEL_Z / (1 + square / count) * math.sqrt(share * (1 - share) / count + square / (4 * count**2))
    return max(0.0, middle - half), min(1.0, middle + half)
