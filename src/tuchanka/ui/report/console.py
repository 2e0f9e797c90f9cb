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
    group_row,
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
    """Return a report's terminal output: a table by trial, or by group if there are many, and further tables."""
    if is_measured(report):
        return [outages_table(report), *drill_results(report)]
    few = len(report.verdicts) <= FEW and not report.compare
    output = [trials_table(report.verdicts) if few else groups_table(report)]
    loads = loads_of_trials(report.verdicts) if few else loads_of_groups(groups_of(report))
    if loads:
        output.append(load_table(loads))
    if habits := list_habit_rows(report.verdicts):
        output.append(habits_table(habits))
    if not report.compare:
        output += map(Text, summary(judged for trial in report.trials for judged in trial.recorded.transactions))
        output += drill_results(report)
    return [*output, differences_table(report), *map(Text, notes(report))] if report.compare else output


def conclusions(report: Report) -> list[RenderableType]:
    """Return the closing terminal lines of ``tuchanka measure``: application results, objectives and problems.

    The outages are omitted, because they were printed as they ended.
    """
    problems = [Text(f"problem: {problem}", "red") for problem in measured(report).problems]
    return [*drill_results(report), *problems]


def drill_results(report: Report) -> list[RenderableType]:
    """Return terminal lines on the user's application (outage, errors, hints) and on the RTO and RPO objectives."""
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
    for trial in verdicts:
        table.add_row(
            str(trial.subject.trial),
            Text(title(trial)),
            Text(clean(trial.subject.instance)),
            Text(describe_result(trial.result), STYLES[choose_tone(trial.result)]),
            seconds(trial.service.reaction_s),
            seconds(trial.service.read_reaction_s),
            count(trial.commits.acknowledged),
            Text(count(trial.commits.lost), "" if trial.commits.lost == 0 else "bold red"),
            Text(count(trial.commits.warned), "" if trial.commits.warned == 0 else "bold red"),
            count(trial.commits.indeterminate),
            "never" if trial.safety.dual_primary_s == 0 else Text(seconds(trial.safety.dual_primary_s), "bold red"),
            seconds(trial.restoration.restored_s),
            *([application_outcome(trial)] if with_application else []),
        )
    problems = [
        Text(f"trial {trial.subject.trial}: {clean(problem)}", "red")
        for trial in verdicts
        for problem in trial.problems
    ]
    return Group(table, *problems)


def outages_table(report: Report) -> RenderableType:
    """Return the terminal table of the outages that ``tuchanka measure`` saw, followed by its problems."""
    measurement = measured(report)
    table = _make_table(measurement.headline, OUTAGES[:2], OUTAGES[2:-1])
    table.add_column(OUTAGES[-1])
    for outage in measurement.aways:
        table.add_row(*map(Text, outage.cells))
    return Group(
        table if measurement.aways else Text(measurement.headline),
        *(Text(problem, "red") for problem in measurement.problems),
    )


def load_table(loads: Sequence[LoadRow]) -> RenderableType:
    """Return a terminal table of the background load's throughput, latency and lost commits around the faults."""
    heading = "Under load: acknowledged commits per second, and 99th percentile latency"
    table = _make_table(heading, ("trials",), LOAD_HEAD)
    for row in loads:
        cells = zip(LOAD_HEAD, row.cells, strict=True)
        harm = "" if row.safe else "bold red"
        table.add_row(Text(row.name), *(Text(cell, harm if name == "lost" else "") for name, cell in cells))
    return table


def habits_table(habits: Sequence[LoadRow]) -> RenderableType:
    """Return a terminal table of the background load's workload patterns (habits) and their invariants' results."""
    table = Table(*HABITS_HEAD, title="Habits of the load", title_justify="left")
    table.columns[1].justify = "right"
    for row in habits:
        table.add_row(*(Text(cell, "" if row.safe else "bold red") for cell in (row.name, *row.cells)))
    return table


def groups_table(report: Report) -> RenderableType:
    """Return a terminal table with a row per cluster, fault and target role, followed by the failed trials."""
    writes = ("write outage\nmedian", "95 % interval", "worst", "predicted")
    figures = ("trials", *writes, "read outage\nmedian", "lost", "result")
    table = _make_table(f"{len(report.verdicts)} trials", ("cluster", "fault", "target"), figures)
    for one in map(group_row, groups_of(report)):
        table.add_row(
            *map(Text, (one.cluster, one.fault, one.target)),
            *(one.trials, one.away, one.interval, one.worst, one.predicted, one.reads_away),
            Text(one.lost, "" if one.safe else "bold red"),
            Text(one.result, STYLES[one.tone]),
        )
    failed = [one for one in report.verdicts if not one.recovered]
    failures = [Text(f"trial {one.subject.trial}, {title(one)}: {clean(one.problem)}", "red") for one in failed]
    return Group(table, *failures)


def differences_table(report: Report) -> RenderableType:
    """Return a terminal table that compares the median write outages of each later run with the first run's.

    Lines above it say which of tuchanka's additions to Pacemaker (helpers) differed between the runs.
    """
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
    """Say whether a trial has failover phases or a fencing to show; it has none if writes went on unaffected."""
    return bool(verdict.fencing) or any(duration is not None for duration in verdict.anatomy.seconds.values())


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
    fenced = [Text(f"  {fencing_line(fencing)}", "" if fencing.well else "red") for fencing in verdict.fencing]
    return Group(table, *fenced) if fenced else table
