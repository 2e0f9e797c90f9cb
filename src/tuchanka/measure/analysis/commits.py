"""What was acknowledged to the heartbeat and to the load's clients, and what was found. Pure."""

import math
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.measure.analysis.beats import find_lost
from tuchanka.measure.analysis.trial_record import TrialRecord, Watched
from tuchanka.measure.events.kinds import CommitsCounted, LoadServed, Outcome
from tuchanka.measure.ranges import joined, length, numbers_in, to_ranges, without


@dataclass(frozen=True, slots=True)
class Commits:
    """The beats of one instance, compared with the last count of what its primary has.

    ``uncounted``: acknowledged, and written after the count.
    """

    lost: frozenset[int]
    warned_found: frozenset[int]
    indeterminate_found: frozenset[int]
    refused_found: frozenset[int]
    uncounted: int


def commits(watched: Watched) -> Commits | None:
    """Compare what was acknowledged with what was found; None if the commits weren't counted."""
    if not watched.counted:
        return None
    count = watched.counted[-1]

    acknowledged = seqs(watched, "acknowledged")
    calm = joined((one.first, one.last) for one in watched.served)
    after = ((count.up_to + 1, sys.maxsize),)
    return Commits(
        lost=numbers_in(find_lost((*calm, *to_ranges(acknowledged)), count.ranges, count.up_to)),
        warned_found=frozenset(seq for seq in seqs(watched, "warned") if has(count, seq)),
        indeterminate_found=frozenset(seq for seq in seqs(watched, "indeterminate") if has(count, seq)),
        refused_found=frozenset(seq for seq in seqs(watched, "refused") - acknowledged if has(count, seq)),
        uncounted=sum(1 for seq in acknowledged if seq > count.up_to) + length(calm) - length(without(calm, after)),
    )


def has(count: CommitsCounted, seq: int) -> bool:
    """Whether the row of that number was found."""
    return any(low <= seq <= high for low, high in count.ranges)


def seqs(watched: Watched, outcome: Outcome) -> frozenset[int]:
    """Return the numbers of the beats with an outcome."""
    return frozenset(one.seq for one in watched.writes if one.outcome == outcome)


# The load that a trial ran under.


@dataclass(frozen=True, slots=True)
class Served:
    """What clients got in a part of a trial: acknowledged transactions a second, and how long 99 of 100 waited.

    ``p99_s`` counts from when a transaction was due to the answer, also for those that were due while the service was
    away; None where none was answered.
    """

    per_second: float
    p99_s: float | None


@dataclass(frozen=True, slots=True)
class LoadFigures:
    """The load's transactions by their outcome, as ``CommitFigures`` has the heartbeat's; and what clients got.

    ``during`` is from the fault to stable service, ``after`` while the cluster is repaired; None where there was no
    such part.
    """

    acknowledged: int
    lost: int | None
    warned: int
    indeterminate: int
    indeterminate_survived: int | None
    refused: int
    before: Served | None
    during: Served | None
    after: Served | None


def load_figures(trial: TrialRecord) -> LoadFigures | None:
    """Return the figures of the load on the trial's instance; None where there was none."""
    own = trial.own
    if not own.load:
        return None
    found = load_commits(own)
    injected = math.inf if trial.injected is None else trial.injected
    stable = trial.end if trial.stable is None else trial.stable
    before = [one for one in own.load if one.t <= injected]
    after = [one for one in own.load if one.due >= stable and one.t > injected]
    during = [one for one in own.load if one.t > injected and one.due < stable]
    return LoadFigures(
        acknowledged=len(_numbers(own, "acknowledged")),
        lost=None if found is None else len(found.lost),
        warned=len(_numbers(own, "warned")),
        indeterminate=len(_numbers(own, "indeterminate")),
        indeterminate_survived=None if found is None else len(found.indeterminate_found),
        refused=len(_numbers(own, "refused")),
        before=served(before),
        during=served(during),
        after=served(after),
    )


def load_commits(watched: Watched) -> Commits | None:
    """Compare what the load's clients were told with what was found; None if the commits weren't counted."""
    if watched.load_counted is None:
        return None
    there = joined(watched.load_counted.ranges)

    def found(outcome: Outcome) -> frozenset[int]:
        numbers = _numbers(watched, outcome)
        return numbers - numbers_in(without(to_ranges(numbers), there))

    return Commits(
        lost=numbers_in(find_lost(to_ranges(_numbers(watched, "acknowledged")), watched.load_counted.ranges)),
        warned_found=found("warned"),
        indeterminate_found=found("indeterminate"),
        refused_found=found("refused"),
        uncounted=0,
    )


def _numbers(watched: Watched, outcome: Outcome) -> frozenset[int]:
    return numbers_in(pair for one in watched.load for pair in getattr(one, outcome))


def served(parts: Sequence[LoadServed]) -> Served | None:
    """Return what clients got in successive parts of the load; None where there is none."""
    seconds = sum(one.t - one.due for one in parts)
    if seconds <= 0:
        return None
    waits: Counter[float] = Counter()
    for one in parts:
        for wait, times in one.waits:
            waits[wait] += int(times)
    return Served(sum(map(acknowledged, parts)) / seconds, find_percentile(waits, 0.99))


def acknowledged(part: LoadServed) -> int:
    """Return how many transactions were acknowledged in a part."""
    return sum(last - first + 1 for first, last in part.acknowledged)


def find_percentile(waits: Counter[float], share: float) -> float | None:
    """Return the shortest wait that at least this share of them doesn't exceed."""
    enough, seen = share * waits.total(), 0
    for wait, times in sorted(waits.items()):
        seen += times
        if seen >= enough:
            return wait
    return None
