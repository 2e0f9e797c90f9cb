"""Which acknowledged commits each count found missing for the first time, and how many seconds they span. Pure."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from tuchanka.measure.analysis.beats import Ledger
from tuchanka.measure.events.kinds import CommitsCounted, Write, WritesServed
from tuchanka.measure.ranges import Range, joined, length


@dataclass(frozen=True, slots=True)
class Loss:
    """The commits that the count at ``t`` missed and the count before it did not; usually none.

    ``seconds`` is how long the heartbeat took to write these commits.
    """

    t: float
    trial: int
    ranges: tuple[Range, ...]
    seconds: float

    @property
    def commits(self) -> int:
        """The number of lost commits."""
        return length(self.ranges)


def find_losses(
    writes: Sequence[Write], served: Sequence[WritesServed], counts: Iterable[CommitsCounted]
) -> tuple[Loss, ...]:
    """Return a loss for each count of one heartbeat, in order of time.

    A measurement records its last count for every trial; what only that count misses belongs to the last trial.
    """
    singles = ((write.seq, write.seq) for write in writes if write.outcome == "acknowledged")
    ledger = Ledger(joined((*singles, *((stretch.first, stretch.last) for stretch in served))))
    times = sorted(
        {(write.seq, write.due) for write in writes}
        | {end for stretch in served for end in ((stretch.first, stretch.due), (stretch.last, stretch.t))}
    )
    losses = []
    for count in sorted(counts, key=lambda count: (count.t, -count.trial)):
        ranges = ledger.compare(count.ranges, count.up_to)
        seconds = sum(_find_due(times, last + 1) - _find_due(times, first) for first, last in ranges)
        losses.append(Loss(count.t, count.trial, ranges, seconds))
    return tuple(losses)


def _find_due(times: Sequence[tuple[int, float]], seq: int) -> float:
    """Return when a beat was due, interpolated between the beats whose times were kept."""
    index = min(bisect_left(times, (seq,)), len(times) - 1)
    (before, earlier), (after, later) = times[max(0, index - 1)], times[index]
    return later if after == before else earlier + (later - earlier) * (seq - before) / (after - before)
