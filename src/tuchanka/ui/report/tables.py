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
    loss,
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


def group_rows(groups: Iterable[Group]) -> list[GroupRow]:
    """Return a row for each kind of trial."""
    return [_group_row(one) for one in groups]


def _group_row(one: Group) -> GroupRow:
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
        lost_of=loss(one.lost, one.judged),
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
    """Return a row for each trial that had a load."""
    return [_load_row(f"{one.subject.trial}: {title(one)}", [one.load]) for one in verdicts if one.load]


def loads_of_groups(groups: Iterable[Group]) -> list[LoadRow]:
    """Return a row for each kind of trial that had a load."""
    found = []
    for group in groups:
        loads = [trial.verdict.load for trial in group.trials if trial.verdict.load]
        names = (group.key.cluster, group.key.fault, group.key.role, group.key.run)
        if loads:
            found.append(_load_row(clean(", ".join(filter(None, names))), loads))
    return found


HABITS_HEAD = ("habit", "rounds", "invariant")


def list_habit_rows(verdicts: Iterable[Verdict]) -> list[LoadRow]:
    """Return a row for each habit of the load; ``safe`` means that no trial violated or failed to check it."""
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
    parts = ([one.before for one in loads], [one.during for one in loads], [one.after for one in loads])
    lost = [one.lost for one in loads]
    total = None if None in lost else sum(filter(None, lost))
    cells = (
        *(_typical([one for one in part if one]) for part in parts),
        count(sum(one.acknowledged for one in loads)),
        count(total),
        count(sum(one.indeterminate for one in loads)),
    )
    return LoadRow(name, cells, total == 0)


def _typical(parts: Sequence[Served]) -> str:
    """Return the medians over trials: ``200/s, 12 ms``."""
    if not parts:
        return NONE
    waits = [one.p99_s for one in parts if one.p99_s is not None]
    return load_in_short(Served(median(one.per_second for one in parts), median(waits) if waits else None))


def load_in_short(part: Served | None) -> str:
    """Return what clients got in a few signs."""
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
    """Return in which way a node was fenced."""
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
    """Return every check, in the order in which they were first made."""
    names = dict.fromkeys(check.name for one in verdicts for check in one.checks)
    return [_tally(name, verdicts) for name in names]


def _tally(name: str, verdicts: Sequence[Verdict]) -> Tally:
    own = [(one.subject.trial, check) for one in verdicts for check in one.checks if check.name == name]
    return Tally(
        name=name,
        promises=tuple(dict.fromkeys(check.promise for _, check in own)),
        kept=sum(1 for _, check in own if check.outcome == "kept"),
        violated=tuple(number for number, check in own if check.outcome == "violated"),
        unchecked=tuple(number for number, check in own if check.outcome == "not checked"),
    )
