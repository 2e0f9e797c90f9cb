"""Tables for the terminal: the trials, and where the time of each went. Pure."""

import math
from collections.abc import Iterator, Sequence
from textwrap import fill

from rich.console import Group, RenderableType
from rich.table import Column, Table
from rich.text import Text

from tuchanka.measure.analysis.application import application_outages
from tuchanka.measure.analysis.outages import outages, service_beats
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.ui.report.charts import phases
from tuchanka.ui.report.charts.timeline import around
from tuchanka.ui.report.compare import differences, helper_gains
from tuchanka.ui.report.drill import drill_records, notes, summarize_application
from tuchanka.ui.report.findings import application_outcome, slowest_application
from tuchanka.ui.report.groups import groups_of
from tuchanka.ui.report.measured import HEAD as OUTAGES
from tuchanka.ui.report.measured import is_measured, measured
from tuchanka.ui.report.runs import Report
from tuchanka.ui.report.tables import (
    HABITS_HEAD,
    LOAD_HEAD,
    LoadRow,
    fencing_line,
    group_rows,
    list_habit_rows,
    loads_of_groups,
    loads_of_trials,
)
from tuchanka.ui.report.transactions import summary
from tuchanka.ui.report.wording import (
    NONE,
    away,
    choose_tone,
    clean,
    count,
    describe_result,
    ratio,
    seconds,
    signed,
    title,
)

# Broken by hand, so that the table fits a terminal of ordinary width.
COLUMNS = (
    "write\noutage",
    "read\noutage",
    "acknow-\nledged",
    "lost",
    "warned",
    "unclear",
    "two\nprimaries",
    "healthy\nagain",
)


# More trials than this are shown by their kind: a hundred rows would be unreadable.
FEW = 10
WIDTH, LANE = 79, 64
STYLES = {"good": "green", "bad": "bold red", "unknown": "yellow"}


def results(report: Report) -> list[RenderableType]:
    """Return what is printed of a report: every trial of few, the kinds of many; and the differences."""
    if is_measured(report):
        return [outages_table(report), *drill_results(report)]
    few = len(report.verdicts) <= FEW and not report.compare
    found = [trials_table(report.verdicts) if few else groups_table(report)]
    loads = loads_of_trials(report.verdicts) if few else loads_of_groups(groups_of(report))
    if loads:
        found.append(load_table(loads))
    if habits := list_habit_rows(report.verdicts):
        found.append(habits_table(habits))
    if not report.compare:
        found += map(Text, summary(judged for trial in report.trials for judged in trial.recorded.transactions))
        found += drill_results(report)
    return [*found, differences_table(report), *map(Text, notes(report))] if report.compare else found


def conclusions(report: Report) -> list[RenderableType]:
    """Return what is left to print of a measurement whose outages were printed as they ended."""
    problems = [Text(f"problem: {problem}", "red") for problem in measured(report).problems]
    return [*drill_results(report), *problems]


def drill_results(report: Report) -> list[RenderableType]:
    """Return the application beside the database, the application's errors, and the objectives; 80 columns wide."""
    lines: list[RenderableType] = []
    slowest, application = slowest_application(report.trials), summarize_application(report.trials)
    if slowest and application:
        which = f"trial {slowest.verdict.subject.trial}: " if report.trials[1:] and not is_measured(report) else ""
        lines += [
            *_lanes(slowest.recorded),
            Text(which + application.line, "bold" if application.recovered else "bold red"),
        ]
        lines += [_hanging("  error: ", error) for error in application.errors]
        lines += [_hanging("  hint:  ", advice) for advice in application.advice]
    for row in (row for record in drill_records(report) for row in record.objectives if row.met):
        verdict = Text("MISSED" if row.tone == "bad" else row.met, STYLES[row.tone])
        lines.append(Text.assemble(f"{row.name}: {row.result}; objective {row.objective}: ", verdict))
    return lines


def _hanging(label: str, text: str) -> Text:
    return Text(fill(text, WIDTH, initial_indent=label, subsequent_indent=" " * len(label), break_on_hyphens=False))


def _lanes(trial: TrialRecord) -> Iterator[Text]:
    """Yield a line each for the database and the application, in which ``=`` is service and ``x`` an outage."""
    chart = around(trial)
    if chart is None or not (application := application_outages(trial)):
        return
    step = (chart.end - chart.begin) / LANE
    starts = [chart.begin + column * step for column in range(LANE)]
    for name, every in (("database", outages(service_beats(trial))), ("application", application)):
        spans = [(outage.began, outage.over or math.inf) for outage in every]
        down = (any(began < start + step and start < over for began, over in spans) for start in starts)
        yield Text.assemble(f"{name:<12}", *(("x", "bold red") if is_down else ("=", "green") for is_down in down))
    first, last = (f"{t - chart.zero:+.1f} s" for t in (chart.begin, chart.end))
    yield Text(f"{'':<12}{first}{last:>{LANE - len(first)}}", "dim")


def _make_table(heading: str | Text, words: Sequence[str], figures: Sequence[str]) -> Table:
    """Return an empty table with left-aligned columns of ``words``, and then right-aligned columns of ``figures``."""
    return Table(*words, *(Column(name, justify="right") for name in figures), title=heading, title_justify="left")


def trials_table(verdicts: Sequence[Verdict]) -> RenderableType:
    """Return a row per trial, and below it the problems of those that failed."""
    with_application = any(verdict.application for verdict in verdicts)
    figures = (*COLUMNS, "application\noutage") if with_application else COLUMNS
    table = _make_table("Trials", ("#", "fault", "instance", "result"), figures)
    for one in verdicts:
        table.add_row(
            str(one.subject.trial),
            Text(title(one)),
            Text(clean(one.subject.instance)),
            Text(describe_result(one.result), STYLES[choose_tone(one.result)]),
            seconds(one.service.reaction_s),
            seconds(one.service.read_reaction_s),
            count(one.commits.acknowledged),
            Text(count(one.commits.lost), "" if one.commits.lost == 0 else "bold red"),
            Text(count(one.commits.warned), "" if one.commits.warned == 0 else "bold red"),
            count(one.commits.indeterminate),
            "never" if one.safety.dual_primary_s == 0 else Text(seconds(one.safety.dual_primary_s), "bold red"),
            seconds(one.restoration.restored_s),
            *([application_outcome(one)] if with_application else []),
        )
    problems = [
        Text(f"trial {one.subject.trial}: {clean(problem)}", "red") for one in verdicts for problem in one.problems
    ]
    return Group(table, *problems)


def outages_table(report: Report) -> RenderableType:
    """Return a row per outage of what was measured by its connection string, and below it what is wrong."""
    seen = measured(report)
    table = _make_table(seen.headline, OUTAGES[:2], OUTAGES[2:-1])
    table.add_column(OUTAGES[-1])
    for one in seen.aways:
        table.add_row(*map(Text, one.cells))
    return Group(table if seen.aways else Text(seen.headline), *(Text(problem, "red") for problem in seen.problems))


def load_table(loads: Sequence[LoadRow]) -> RenderableType:
    """Return what clients got of the load."""
    heading = "Under load: acknowledged commits per second, and 99th percentile latency"
    table = _make_table(heading, ("trials",), LOAD_HEAD)
    for one in loads:
        cells = zip(LOAD_HEAD, one.cells, strict=True)
        harm = "" if one.safe else "bold red"
        table.add_row(Text(one.name), *(Text(cell, harm if name == "lost" else "") for name, cell in cells))
    return table


def habits_table(habits: Sequence[LoadRow]) -> RenderableType:
    """Return how the invariants of the load's habits came out."""
    table = Table(*HABITS_HEAD, title="Habits of the load", title_justify="left")
    table.columns[1].justify = "right"
    for row in habits:
        table.add_row(*(Text(cell, "" if row.safe else "bold red") for cell in (row.name, *row.cells)))
    return table


def groups_table(report: Report) -> RenderableType:
    """Return a row per kind of trial, and below it the trials that failed."""
    writes = ("write outage\nmedian", "95 % interval", "worst", "predicted")
    figures = ("trials", *writes, "read outage\nmedian", "lost", "result")
    table = _make_table(f"{len(report.verdicts)} trials", ("cluster", "fault", "target"), figures)
    for one in group_rows(groups_of(report)):
        table.add_row(
            *map(Text, (one.cluster, one.fault, one.target)),
            *(one.trials, one.away, one.interval, one.worst, one.predicted, one.reads_away),
            Text(one.lost, "" if one.safe else "bold red"),
            Text(one.result, STYLES[one.tone]),
        )
    failed = [one for one in report.verdicts if not one.recovered]
    told = [Text(f"trial {one.subject.trial}, {title(one)}: {clean(one.problem)}", "red") for one in failed]
    return Group(table, *told)


def differences_table(report: Report) -> RenderableType:
    """Return how the later runs differ from the first."""
    heading = Text(f"compared with {clean(report.runs[0].name)}")
    table = _make_table(heading, ("run", "cluster", "fault", "target"), ("before", "after", "difference", "ratio"))
    table.add_column("what it shows")
    for one in differences(report):
        table.add_row(
            *(Text(clean(name)) for name in (one.key.run, one.key.cluster, one.key.fault, one.key.role)),
            away(one.before_spread),
            away(one.after_spread),
            NONE if one.change is None else signed(one.change),
            ratio(one.ratio),
            Text(clean(one.meaning), {"good": "green", "bad": "red"}.get(one.tone, "dim")),
        )
    return Group(*(Text(clean(str(one))) for one in helper_gains(report)), table)


def has_phases(verdict: Verdict) -> bool:
    """Say whether the cluster's reaction had any phase: it has none where writes went on and no node was fenced."""
    return bool(verdict.fencing) or any(found is not None for found in verdict.anatomy.seconds.values())


def phases_table(verdict: Verdict) -> RenderableType:
    """Return the phases of one trial, predicted and measured, and below them who was fenced, and how."""
    heading = Text(f"Trial {verdict.subject.trial}: where the time went")
    table = _make_table(heading, ("phase",), ("predicted", "measured", "reached at"))
    table.add_column("difference")
    for row in phases.rows(verdict):
        if not row.colour:
            table.add_section()
        table.add_row(
            Text(row.name), row.predicted, row.measured, row.reached, Text(row.remark, "yellow" if row.off else "dim")
        )
    fenced = [Text(f"  {fencing_line(one)}", "" if one.well else "red") for one in verdict.fencing]
    return Group(table, *fenced) if fenced else table
