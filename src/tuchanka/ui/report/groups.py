"""Trials of one kind together: the same cluster, fault and role of the target; and what a few say about all. Pure.

A value is in seconds, 0 where there was no outage, and infinite where the service never came back: leaving either
out would make a cluster look better or worse than it is.
"""

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from statistics import median, quantiles

from tuchanka.measure.analysis.verdict import AnatomySum, Verdict, sum_phases
from tuchanka.ui.report.other_systems import OtherFigure
from tuchanka.ui.report.runs import Report, ReportedTrial

# With fewer values than this no interval can hold the median of all with 95 %: of 4 values even the whole range, from
# the least to the worst, holds it only in 1 - 2 * (1/2)^4 = 88 % of all cases (of 5 in 94 %).
ENOUGH = 5
LEVEL = 0.95
RESAMPLES = 2000
SEED = 20140929

Interval = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Spread:
    """A sample in short: seconds. ``low`` and ``high`` are the quartiles; ``interval`` is that of the median.

    ``away`` is how many values aren't 0, ``never`` how many are infinite.
    """

    count: int
    away: int
    never: int
    median: float
    low: float
    high: float
    least: float
    worst: float
    interval: Interval | None


def spread(values: Sequence[float]) -> Spread | None:
    """Return the median, quartiles, range and confidence interval of outages in seconds; None without values."""
    if not values:
        return None
    low, high = _quartiles(values)
    return Spread(
        count=len(values),
        away=sum(1 for value in values if value > 0),
        never=sum(1 for value in values if math.isinf(value)),
        median=median(values),
        low=low,
        high=high,
        least=min(values),
        worst=max(values),
        interval=median_interval(values),
    )


def may_still_be(trials: int) -> float:
    """Return the 95 % upper confidence bound on the probability of an event that none of ``trials`` trials showed.

    A share p is missed by all of them with the probability (1 - p)^trials; this is the p where that is 5 %. Source:
    the exact form of the "rule of three", Clopper and Pearson's upper bound for nothing seen.
    """
    return 1 - math.pow(1 - LEVEL, 1 / trials)


def median_interval(values: Sequence[float]) -> Interval | None:
    """Return the 95 % bootstrap interval (percentile method) of the median; None where there are too few values."""
    if len(values) < ENOUGH:
        return None
    return _middle(_medians(values, SEED))


def difference_interval(before: Sequence[float], after: Sequence[float]) -> Interval | None:
    """Return the 95 % bootstrap interval of how much greater the median of ``after`` is than that of ``before``.

    None where there are too few values in one of them, or one is infinite: then there is no difference.
    """
    if min(len(before), len(after)) < ENOUGH or not all(map(math.isfinite, (*before, *after))):
        return None
    firsts, seconds = _medians(before, SEED), _medians(after, SEED + 1)
    return _middle([second - first for first, second in zip(firsts, seconds, strict=True)])


def _medians(values: Sequence[float], seed: int) -> list[float]:
    """Return the medians of as many samples as RESAMPLES, drawn from the values with replacement."""
    ordered = sorted(values)
    return [(ordered[low] + ordered[high]) / 2 for low, high in _in_the_middle(len(values), seed)]


@cache
def _in_the_middle(size: int, seed: int) -> tuple[tuple[int, int], ...]:
    """Draw bootstrap resamples of ``size`` sorted values; return the two indexes that give each resample's median."""
    chance = random.Random(seed)  # noqa: S311 - draws a sample, keeps no secret
    drawn = (sorted(chance.choices(range(size), k=size)) for _ in range(RESAMPLES))
    return tuple((indexes[(size - 1) // 2], indexes[size // 2]) for indexes in drawn)


def _middle(found: list[float]) -> Interval:
    """Return the bounds of the central 95 % (``LEVEL``) of bootstrap estimates: their confidence interval."""
    ordered = sorted(found)
    outside = math.floor(len(ordered) * (1 - LEVEL) / 2)
    return ordered[outside], ordered[-1 - outside]


def _quartiles(values: Sequence[float]) -> Interval:
    """Return the quartiles; between a finite and an infinite value nothing is interpolated."""
    if len(values) == 1:
        return values[0], values[0]
    if all(map(math.isfinite, values)):
        first, _, third = quantiles(values, n=4, method="inclusive")
        return first, third
    ordered = sorted(values)
    last = len(ordered) - 1
    return ordered[last // 4], ordered[math.ceil(last * 3 / 4)]


@dataclass(frozen=True, slots=True, order=True)
class Key:
    """What the trials of a group have in common. ``run`` is empty where the runs are pooled."""

    cluster: str
    fault: str
    role: str
    run: str = ""

    @property
    def target(self) -> str:
        """The label of the fault's target: its role, followed by the run's name if runs are compared."""
        return f"{self.role}, {self.run}" if self.run else self.role


@dataclass(frozen=True, slots=True)
class Group:
    """Trials of one kind. ``writes`` are the write outages, in seconds, of those that have one.

    ``write_spread`` is the same in short, and ``read_spread`` that of the reads. ``lost`` is None where one trial's
    loss is unknown; ``judged`` is how many acknowledged commits were looked for.
    """

    key: Key
    trials: tuple[ReportedTrial, ...]
    writes: tuple[float, ...]
    write_spread: Spread | None
    read_spread: Spread | None
    lost: int | None
    judged: int
    failed: int
    anatomy: AnatomySum

    @property
    def verdicts(self) -> tuple[Verdict, ...]:
        """The verdict on each trial."""
        return tuple(trial.verdict for trial in self.trials)

    @property
    def predicted_s(self) -> float | None:
        """The predicted write outage of this group of trials, in seconds; None without a prediction."""
        return self.anatomy.whole.predicted_s


def figures_elsewhere(report: Report, group: Group) -> list[OtherFigure | None]:
    """Return each other HA system's outage for this group's cluster, fault and role; None where it has no figure."""
    return [system.of(group.key.cluster, group.key.fault, group.key.role) for system in report.other_systems]


def groups_of(report: Report) -> tuple[Group, ...]:
    """Return a report's trials grouped by cluster, fault and target role; in a comparison, run after run."""
    return tuple(group for run in pools(report) for group in run)


def pools(report: Report) -> tuple[tuple[Group, ...], ...]:
    """Group the trials by cluster, fault and target role: a tuple of groups per compared run, or one for all runs."""
    if report.compare:
        return tuple(_grouped(run.trials, run.name) for run in report.runs)
    return (_grouped(report.trials, ""),)


def _grouped(trials: Sequence[ReportedTrial], run: str) -> tuple[Group, ...]:
    """Group trials by cluster, fault and target role, in that order; ``run`` becomes a part of each group's key."""
    by_key: dict[Key, list[ReportedTrial]] = {}
    for trial in trials:
        subject = trial.verdict.subject
        by_key.setdefault(Key(subject.cluster, subject.fault, subject.target_role, run), []).append(trial)
    return tuple(_group(key, by_key[key]) for key in sorted(by_key))


def _group(key: Key, trials: list[ReportedTrial]) -> Group:
    """Aggregate the outages, lost commits and failover phases of trials with the same cluster, fault and role."""
    verdicts = [trial.verdict for trial in trials]
    lost = [one.commits.lost for one in verdicts]
    known = [one for one in lost if one is not None]
    writes = tuple(verdict.write_outage_s for verdict in verdicts if verdict.write_outage_s is not None)
    reads = tuple(verdict.read_outage_s for verdict in verdicts if verdict.read_outage_s is not None)
    return Group(
        key=key,
        trials=tuple(trials),
        writes=writes,
        write_spread=spread(writes),
        read_spread=spread(reads),
        lost=sum(known) if len(known) == len(lost) else None,
        judged=sum(one.commits.acknowledged - one.commits.uncounted for one in verdicts),
        failed=sum(1 for one in verdicts if not one.recovered),
        anatomy=sum_phases(verdicts)[0],
    )
