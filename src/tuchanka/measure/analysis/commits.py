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
    """Compare the heartbeat client's test writes with the rows on the primary; None if those were never counted.

    The result has the numbers of the lost writes, and of the writes that survived without a clean acknowledgement.
    """
    if not watched.counted:
        return None
    count = watched.counted[-1]

    acknowledged = seqs(watched, "acknowledged")
    batched = joined((batch.first, batch.last) for batch in watched.served)
    counted = ((-sys.maxsize, count.up_to),)
    return Commits(
        lost=numbers_in(find_lost((*batched, *to_ranges(acknowledged)), count.ranges, count.up_to)),
        warned_found=frozenset(seq for seq in seqs(watched, "warned") if has(count, seq)),
        indeterminate_found=frozenset(seq for seq in seqs(watched, "indeterminate") if has(count, seq)),
        refused_found=frozenset(seq for seq in seqs(watched, "refused") - acknowledged if has(count, seq)),
        uncounted=sum(seq > count.up_to for seq in acknowledged) + length(without(batched, counted)),
    )


def has(count: CommitsCounted, seq: int) -> bool:
    """Say whether the test write with the sequence number ``seq`` is among the rows counted on the primary."""
    return any(low <= seq <= high for low, high in count.ranges)


def seqs(watched: Watched, outcome: Outcome) -> frozenset[int]:
    """Return the sequence numbers of the heartbeat client's test writes that ended with this outcome."""
    return frozenset(write.seq for write in watched.writes if write.outcome == outcome)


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
    """Return the test load's transactions by outcome, and its speed before, during and after the fault.

    None if the trial's instance had no load.
    """
    watched = trial.own
    if not watched.load:
        return None
    comparison = load_commits(watched)
    injected = math.inf if trial.injected is None else trial.injected
    stable = trial.end if trial.stable is None else trial.stable
    before = [part for part in watched.load if part.t <= injected]
    after = [part for part in watched.load if part.due >= stable and part.t > injected]
    during = [part for part in watched.load if part.t > injected and part.due < stable]
    return LoadFigures(
        acknowledged=len(_numbers(watched, "acknowledged")),
        lost=None if comparison is None else len(comparison.lost),
        warned=len(_numbers(watched, "warned")),
        indeterminate=len(_numbers(watched, "indeterminate")),
        indeterminate_survived=None if comparison is None else len(comparison.indeterminate_found),
        refused=len(_numbers(watched, "refused")),
        before=served(before),
        during=served(during),
        after=served(after),
    )


def load_commits(watched: Watched) -> Commits | None:
    """Compare the outcomes that the test load's clients saw with the rows on the primary; None if never counted."""
    if watched.load_counted is None:
        return None
    on_primary = joined(watched.load_counted.ranges)

    def found(outcome: Outcome) -> frozenset[int]:
        numbers = _numbers(watched, outcome)
        return numbers - numbers_in(without(to_ranges(numbers), on_primary))

    return Commits(
        lost=numbers_in(find_lost(to_ranges(_numbers(watched, "acknowledged")), watched.load_counted.ranges)),
        warned_found=found("warned"),
        indeterminate_found=found("indeterminate"),
        refused_found=found("refused"),
        uncounted=0,
    )


def _numbers(watched: Watched, outcome: Outcome) -> frozenset[int]:
    return numbers_in(pair for interval in watched.load for pair in getattr(interval, outcome))


def served(parts: Sequence[LoadServed]) -> Served | None:
    """Return the test load's commits per second and p99 latency over these intervals; None if they span no time."""
    seconds = sum(part.t - part.due for part in parts)
    if seconds <= 0:
        return None
    waits: Counter[float] = Counter()
    for part in parts:
        for wait, times in part.waits:
            waits[wait] += int(times)
    return Served(sum(map(acknowledged, parts)) / seconds, find_percentile(waits, 0.99))


def acknowledged(part: LoadServed) -> int:
    """Return how many of the test load's transactions were acknowledged in one recorded interval."""
    return sum(last - first + 1 for first, last in part.acknowledged)


def find_percentile(waits: Counter[float], share: float) -> float | None:
    """Return the percentile ``share`` (0 to 1) of a histogram of wait in seconds → count; None if it is empty."""
    enough, cumulative = share * waits.total(), 0
    for wait, times in sorted(waits.items()):
        cumulative += times
        if cumulative >= enough:
            return wait
    return None
