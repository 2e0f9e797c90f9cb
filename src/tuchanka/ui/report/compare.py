"""Two runs beside each other: is a median greater, can so few trials say so, and which helpers differ? Pure."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import product

from tuchanka.measure.events.kinds import RunStarted
from tuchanka.ui.report.findings import describe_found_loss
from tuchanka.ui.report.groups import (
    ENOUGH,
    Group,
    Interval,
    Key,
    Spread,
    difference_interval,
    pools,
)
from tuchanka.ui.report.runs import Report, Run
from tuchanka.ui.report.wording import seconds, signed


@dataclass(frozen=True, slots=True)
class Difference:
    """The write reactions (seconds) of one kind of trial in two runs; None where a run has no such trial.

    ``change`` is by how much the second median is greater, ``ratio`` how many times as great it is (None where one of
    them is infinite, or the first 0); ``meaning`` says in words what that shows.
    """

    key: Key
    before_spread: Spread | None
    after_spread: Spread | None
    change: float | None
    ratio: float | None
    interval: Interval | None
    meaning: str
    tone: str = ""  # "good": the second is faster, "bad": it is slower, or commits were lost


def differences(report: Report) -> tuple[Difference, ...]:
    """Compare each later run's write outages with the first run's, by group of trials; empty unless comparing."""
    if not report.compare:
        return ()
    first, *others = ({replace(group.key, run=""): group for group in groups} for groups in pools(report))
    names = [run.name for run in report.runs[1:]]
    return tuple(
        _difference(replace(kind, run=name), first.get(before), other.get(after))
        for name, other in zip(names, others, strict=True)
        for kind, before, after in _beside(first, other)
    )


def _beside(first: Mapping[Key, Group], other: Mapping[Key, Group]) -> Iterator[tuple[Key, Key, Key]]:
    """Pair up two runs' groups of trials for comparison: yield (key to show, key in ``first``, key in ``other``).

    Groups match by cluster, fault and role. If the runs have no cluster in common, such as a lab and a cluster
    measured by its connection string, they match by fault and role only. A key may be absent from its run.
    """
    if {key.cluster for key in first} & {key.cluster for key in other}:
        yield from ((kind, kind, kind) for kind in sorted({*first, *other}))
        return
    for fault, role in sorted({(key.fault, key.role) for key in (*first, *other)}):
        absent = Key("", fault, role)
        befores = [key for key in sorted(first) if (key.fault, key.role) == (fault, role)] or [absent]
        afters = [key for key in sorted(other) if (key.fault, key.role) == (fault, role)] or [absent]
        for before, after in product(befores, afters):
            name = " and ".join(filter(None, (before.cluster, after.cluster)))
            yield Key(name, fault, role), before, after


def _difference(key: Key, before: Group | None, after: Group | None) -> Difference:
    """Compare the median write outage of a group of trials in two runs; a group is None if its run lacks it."""
    outages_before, outages_after = before.writes if before else (), after.writes if after else ()
    first, second = before.write_spread if before else None, after.write_spread if after else None
    change = ratio = None
    if first and second and math.isfinite(first.median) and math.isfinite(second.median):
        change = second.median - first.median
        ratio = second.median / first.median if first.median else None
    interval = difference_interval(outages_before, outages_after)
    meaning, tone = _meaning(first, second, interval)
    if before and after and not (first and second):
        meaning = "the write outage of a run is unknown"
    for group in filter(None, (before, after)):  # no gain in speed outweighs lost commits
        if loss := describe_found_loss(group.trials):
            meaning, tone = f"{loss} in {group.key.run}; {meaning}", "bad"
    return Difference(key, first, second, change, ratio, interval, meaning, tone)


def _meaning(first: Spread | None, second: Spread | None, interval: Interval | None) -> tuple[str, str]:
    """Return the conclusion of comparing two samples of write outages, and its rating: "good", "bad" or "".

    ``interval`` is the confidence interval of the second median minus the first; None if there are too few trials.
    """
    if first is None or second is None:
        return "only in one of the two", ""
    if first.never or second.never:
        return f"writes never came back in {first.never} and {second.never} trials", ""
    if interval is None:
        return f"not enough trials: {first.count} and {second.count}; each run needs {ENOUGH}", ""
    low, high = interval
    if low > 0:
        return f"slower, by {seconds(low)} to {seconds(high)}", "bad"
    if high < 0:
        return f"faster, by {seconds(-high)} to {seconds(-low)}", "good"
    return f"no difference shown: {signed(low)} to {signed(high)}", ""


# Which helpers were on in one run and off in another: the runs' differences are their gain.


@dataclass(frozen=True, slots=True)
class HelperGain:
    """A later run beside the first: the helpers that are on only in the one or in the other.

    ``recorded`` is False where one history doesn't say which were on; ``besides`` is what else differs between the
    runs, so that the helpers alone don't account for the differences.
    """

    first: str
    later: str
    only_first: tuple[str, ...]
    only_later: tuple[str, ...]
    besides: tuple[str, ...] = ()
    recorded: bool = True

    def __str__(self) -> str:
        """Say which helpers (tuchanka's optional additions to Pacemaker) were on in only one of two compared runs."""
        if not self.recorded:
            return (
                f"Not every history records which helpers were enabled, so the helpers of {self.later} are unknown."
            )
        sides = ((self.only_first, self.first, self.later), (self.only_later, self.later, self.first))
        listing = "; ".join(
            f"on in {on_in}, off in {off_in}: {', '.join(names)}" for names, on_in, off_in in sides if names
        )
        whose = "this helper gains" if len(self.only_first + self.only_later) == 1 else "these helpers gain together"
        if self.only_first and self.only_later:
            whose = "the one set of helpers gains over the other"
        also = f", as far as it is not due to what else differs: {', '.join(self.besides)}" if self.besides else ""
        return f"Helpers {listing}. The differences are what {whose}{also}."


def helper_gains(report: Report) -> tuple[HelperGain, ...]:
    """Return how each later lab run differs from the first in its helpers (tuchanka's additions to Pacemaker).

    Runs with the same helpers are omitted. The result is empty unless the report is a comparison.
    """
    if not report.compare:
        return ()
    first, *others = report.runs
    labs = [other for other in others if all(run.started and run.started.provider for run in (first, other))]
    return tuple(_gain(first, other) for other in labs if _helpers(first) != _helpers(other))


def _gain(first: Run, later: Run) -> HelperGain:
    """Return which helpers (tuchanka's additions to Pacemaker), and what else, differed between two runs."""
    before, after = _helpers(first), _helpers(later)
    return HelperGain(
        first=first.name,
        later=later.name,
        only_first=tuple(sorted(name for name, on in before.items() if on and not after.get(name))),
        only_later=tuple(sorted(name for name, on in after.items() if on and not before.get(name))),
        besides=_besides(first.started, later.started),
        recorded=bool(before and after),
    )


def _helpers(run: Run) -> dict[str, bool]:
    """Return name → enabled for tuchanka's optional additions to Pacemaker (helpers) in a run; empty if unknown."""
    return run.started.helpers if run.started else {}


def _besides(first: RunStarted | None, later: RunStarted | None) -> tuple[str, ...]:
    """Return which of timing profile, provider, cores and versions differ between two runs; empty if unknown."""
    if first is None or later is None:
        return ()
    facts = {
        "timing profile": (first.profile, later.profile),
        "provider": (first.provider, later.provider),
        "cores of the host": (first.cores, later.cores),
        "versions": (first.versions, later.versions),
    }
    return tuple(name for name, (before, after) in facts.items() if before != after)
