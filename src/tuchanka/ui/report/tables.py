"""The tables of a report, row by row: the console, the page and the Markdown show the same cells. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import product
from statistics import median

from tuchanka.measure.analysis.checks.habits import HabitResult
from tuchanka.measure.analysis.commits import LoadFigures, Served
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.measure.events.journal import SELF, Fencing
from tuchanka.topology.remarks import counted
from tuchanka.ui.report.groups import Group, Key
from tuchanka.ui.report.wording import (
    NONE,
    away,
    choose_tone,
    clean,
    count,
    count_results,
    interval,
    latency,
    middle,
    reaction,
    seconds,
    title,
)


@dataclass(frozen=True, slots=True)
class GroupRow:
    """Trials of one kind in words. A table shows the cells that it has room for; ``safe``: nothing was lost."""

    cluster: str
    fault: str
    role: str
    run: str
    target: str
    trials: str
    away: str
    interval: str
    middle: str
    worst: str
    predicted: str
    reads_away: str
    lost: str
    lost_of: str
    safe: bool
    result: str
    tone: str


def group_row(one: Group) -> GroupRow:
    """Format a group of trials as table cells; ``away`` and ``reads_away`` are the median write and read outages."""
    writes = one.write_spread
    return GroupRow(
        cluster=clean(one.key.cluster),
        fault=clean(one.key.fault),
        role=clean(one.key.role),
        run=clean(one.key.run),
        target=clean(one.key.target),
        trials=str(len(one.trials)),
        away=away(writes),
        interval=interval(writes),
        middle=middle(writes),
        worst=NONE if writes is None else reaction(writes.worst),
        predicted=seconds(one.predicted_s),
        reads_away=away(one.read_spread),
        lost=count(one.lost),
        lost_of=f"{'unknown,' if one.lost is None else count(one.lost)} of {count(one.judged)}",
        safe=one.lost == 0,
        result=count_results(one.verdicts) or "recovered",
        tone=choose_tone(*(verdict.result for verdict in one.verdicts)),
    )


# What clients got of a load beside the heartbeat.

LOAD_HEAD = ("before the fault", "during the fault", "during the repair", "acknowledged", "lost", "unclear")
LOAD_NOTE = (
    "Acknowledged transactions per second, and the 99th percentile latency, measured from when a transaction "
    "was due; transactions due during the outage count too. For several trials, the medians. During the fault: "
    "until the service was stable again."
)


@dataclass(frozen=True, slots=True)
class LoadRow:
    """A trial with a load, those of one kind, or a habit, with its further cells. ``safe``: no harm was done."""

    name: str
    cells: tuple[str, ...]
    safe: bool


def loads_of_trials(verdicts: Iterable[Verdict]) -> list[LoadRow]:
    """Return a table row of throughput, latency and commit counts for each trial that had a background load."""
    return [
        _load_row(f"{verdict.subject.trial}: {title(verdict)}", [verdict.load])
        for verdict in verdicts
        if verdict.load
    ]


def loads_of_groups(groups: Iterable[Group]) -> list[LoadRow]:
    """Return a table row of throughput, latency and commit counts for each group of trials with a background load."""
    rows = []
    for group in groups:
        loads = [trial.verdict.load for trial in group.trials if trial.verdict.load]
        names = (group.key.cluster, group.key.fault, group.key.role, group.key.run)
        if loads:
            rows.append(_load_row(clean(", ".join(filter(None, names))), loads))
    return rows


HABITS_HEAD = ("habit", "rounds", "invariant")


def list_habit_rows(verdicts: Iterable[Verdict]) -> list[LoadRow]:
    """Return a row for each workload pattern (habit) of the background load: its rounds, and its invariant's results.

    A row is ``safe`` if no trial violated the invariant or failed to check it.
    """
    trials: dict[str, list[tuple[int, HabitResult]]] = {}
    for verdict in verdicts:
        for result in verdict.habits:
            trials.setdefault(result.name, []).append((verdict.subject.trial, result))
    rows = []
    for name, results in sorted(trials.items()):
        outcomes = [result.outcome for _, result in results]
        words = [f"kept in {counted(outcomes.count('kept'), 'trial')}"] if "kept" in outcomes else []
        words += [
            f"{outcome} in trial {', '.join(str(number) for number, result in results if result.outcome == outcome)}"
            for outcome in ("violated", "not checked")
            if outcome in outcomes
        ]
        words += dict.fromkeys(f"left out: {result.detail}" for _, result in results if result.outcome == "left out")
        rounds = sum(result.rounds for _, result in results)
        cells = (count(rounds) if rounds else "", clean("; ".join(words)))
        rows.append(LoadRow(clean(name), cells, set(outcomes) <= {"kept", "left out"}))
    return rows


def _load_row(name: str, loads: Sequence[LoadFigures]) -> LoadRow:
    """Return the row ``name`` for some trials' background loads: median performance by period, and commit totals."""
    parts = ([load.before for load in loads], [load.during for load in loads], [load.after for load in loads])
    lost = [load.lost for load in loads]
    total = None if None in lost else sum(filter(None, lost))
    cells = (
        *(_typical([load for load in part if load]) for part in parts),
        count(sum(load.acknowledged for load in loads)),
        count(total),
        count(sum(load.indeterminate for load in loads)),
    )
    return LoadRow(name, cells, total == 0)


def _typical(parts: Sequence[Served]) -> str:
    """Format the median throughput and p99 latency of several trials' background loads: ``200/s, 12 ms``."""
    if not parts:
        return NONE
    waits = [part.p99_s for part in parts if part.p99_s is not None]
    return load_in_short(Served(median(part.per_second for part in parts), median(waits) if waits else None))


def load_in_short(part: Served | None) -> str:
    """Format the background load's throughput and p99 latency as a table cell, such as ``200/s, 12 ms``."""
    if part is None:
        return NONE
    rate = f"{part.per_second:.0f}/s"
    return rate if part.p99_s is None else f"{rate}, {latency(part.p99_s)}"


# Who fenced whom, how, and how long that took: of one trial in words, of many by their kind.

DEVICE, UNTOLD = "its device", "unknown"


@dataclass(frozen=True, slots=True)
class FencingRow:
    """The fencings of one kind of trial in one way; ``failed``: how many failed, or were never done.

    ``median`` and ``longest`` say how long those that succeeded took from the request on.
    """

    key: Key
    how: str
    count: int
    failed: int
    median: str
    longest: str


def fencing_rows(groups: Iterable[Group]) -> list[FencingRow]:
    """Return a row for each kind of trial and each way in which nodes were fenced in it."""
    rows = []
    for group, how in product(groups, (DEVICE, SELF, UNTOLD)):
        alike = [fencing for trial in group.trials for fencing in trial.verdict.fencing if fenced_as(fencing) == how]
        if alike:
            took = [fencing.seconds for fencing in alike if fencing.well and fencing.seconds is not None]
            times = (seconds(median(took)), seconds(max(took))) if took else (NONE, NONE)
            rows.append(FencingRow(group.key, how, len(alike), sum(not fencing.well for fencing in alike), *times))
    return rows


def fenced_as(one: Fencing) -> str:
    """Return a fencing's category for the report's table: by the node's own watchdog, by its device, or unknown."""
    if one.how == SELF:
        return SELF
    return DEVICE if one.how else UNTOLD


def fencing_line(one: Fencing) -> str:
    """Return one fencing as a sentence."""
    if one.ended is None:
        asked = f"requested {seconds(one.requested)} after the fault"
        line = f"{one.target} was to be fenced by {one.by}, {asked}, and never was"
    elif not one.well:
        line = f"{one.by} could not fence {one.target}, and gave up {seconds(one.seconds)} after the request"
    elif one.itself:
        line = (
            f"{one.target} fenced itself {seconds(one.requested)} after the fault, "
            "because no other node could fence it"
        )
    elif one.how == SELF:
        taken = f"counted as done by {one.by} {seconds(one.seconds)} after the request"
        line = f"{one.target} fenced by {SELF}: {taken}"
    else:
        device = f" (device {one.how})" if one.how else ""
        line = f"{one.target} fenced by {one.by}{device}, {seconds(one.seconds)} after the request"
    return clean(line)


# What was checked: each promise, how often it was kept, violated, or could not be checked.


@dataclass(frozen=True, slots=True)
class Tally:
    """One check over all trials; ``violated`` and ``unchecked`` are the numbers of the trials."""

    name: str
    promises: tuple[str, ...]
    kept: int
    violated: tuple[int, ...]
    unchecked: tuple[int, ...]


def tally(verdicts: Sequence[Verdict]) -> list[Tally]:
    """Return for each check how many trials passed it, and which violated or skipped it, in order of first use."""
    names = dict.fromkeys(check.name for verdict in verdicts for check in verdict.checks)
    return [_tally(name, verdicts) for name in names]


def _tally(name: str, verdicts: Sequence[Verdict]) -> Tally:
    results = [
        (verdict.subject.trial, check) for verdict in verdicts for check in verdict.checks if check.name == name
    ]
    return Tally(
        name=name,
        promises=tuple(dict.fromkeys(check.promise for _, check in results)),
        kept=sum(1 for _, check in results if check.outcome == "kept"),
        violated=tuple(number for number, check in results if check.outcome == "violated"),
        unchecked=tuple(number for number, check in results if check.outcome == "not checked"),
    )
