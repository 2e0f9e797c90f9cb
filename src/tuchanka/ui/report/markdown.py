"""``summary.md``: the table of all kinds of trials, for a wiki. Pure."""

from collections.abc import Iterable, Sequence

from tuchanka.ui.report.compare import differences, helper_gains
from tuchanka.ui.report.drill import OBJECTIVES_HEAD, drill_records, notes, summarize_application
from tuchanka.ui.report.groups import Group, figures_elsewhere, groups_of
from tuchanka.ui.report.measured import HEAD as OUTAGES
from tuchanka.ui.report.measured import is_measured, measured
from tuchanka.ui.report.runs import Report
from tuchanka.ui.report.tables import (
    HABITS_HEAD,
    LOAD_HEAD,
    LOAD_NOTE,
    fencing_rows,
    group_row,
    list_habit_rows,
    loads_of_groups,
)
from tuchanka.ui.report.wording import (
    NONE,
    clean,
    ground,
    ratio,
    seconds,
    signed,
    title,
    when,
)

HEAD = (
    "cluster",
    "fault",
    "target",
    "trials",
    "write outage, median",
    "95 % interval",
    "middle half",
    "worst",
    "predicted",
    "read outage, median",
    "lost of acknowledged",
    "result",
)
NOTE = (
    "Seconds from the moment the fault took effect (of an operation: from the first write that failed) to the first "
    "acknowledged write; 0 without an outage. "
    "The interval is that of the median (bootstrap), from five trials on."
)
FENCING_NOTE = "Seconds from the request to fence a node until it counted as fenced, as the nodes' journals say."


def render_markdown(report: Report) -> str:
    """Return the summary as Markdown."""
    if is_measured(report):
        return _measured(report)
    groups = groups_of(report)
    others = report.other_systems
    head = (*HEAD, *(escape_text(one.name) for one in others))
    rows = [_row(group) + [str(figure or "") for figure in figures_elsewhere(report, group)] for group in groups]
    parts = [f"# {escape_text(when(report))}", ""]
    parts += [f"{escape_text(note)}\n" for note in (report.incomplete, *notes(report)) if note]
    parts += [*_ground(report), "", *format_table(head, rows)]
    parts += ["", NOTE]
    parts += [
        line
        for one in others
        for line in ("", escape_text(f"{one.name}, measured elsewhere: {one.how}. {one.remark}"))
    ]
    if report.compare:
        head = ("cluster", "fault", "target", "before", "after", "difference", "ratio", "what it shows")
        rows = [
            [
                *map(escape_text, (one.key.cluster, one.key.fault, one.key.role)),
                seconds(one.before_spread.median if one.before_spread else None),
                seconds(one.after_spread.median if one.after_spread else None),
                NONE if one.change is None else signed(one.change),
                ratio(one.ratio),
                escape_text(one.meaning),
            ]
            for one in differences(report)
        ]
        helper_lines = [line for one in helper_gains(report) for line in (escape_text(str(one)), "")]
        parts += _section(
            f"Compared with {escape_text(report.runs[0].name)}", *helper_lines, *format_table(head, rows)
        )
    fenced = fencing_rows(groups)
    if fenced:
        head = ("cluster", "fault", "target", "fenced by", "times", "took, median", "longest", "failed")
        rows = [
            [
                *map(escape_text, (one.key.cluster, one.key.fault, one.key.target, one.how)),
                str(one.count),
                one.median,
                one.longest,
                f"**{one.failed}**" if one.failed else "0",
            ]
            for one in fenced
        ]
        parts += _section("How nodes were fenced", *format_table(head, rows), "", FENCING_NOTE)
    if loads := loads_of_groups(groups):
        rows = [[escape_text(one.name), *one.cells] for one in loads]
        parts += _section("Under load", *format_table(("trials", *LOAD_HEAD), rows), "", LOAD_NOTE)
    if habits := list_habit_rows(report.verdicts):
        rows = [[escape_text(cell) for cell in (row.name, *row.cells)] for row in habits]
        parts += _section("Habits of the load", *format_table(HABITS_HEAD, rows))
    failed = [one for one in report.verdicts if not one.recovered]
    if failed:
        parts += _section("Trials that did not pass")
        parts += [f"- {one.subject.trial}: {escape_text(title(one))}: {escape_text(one.problem)}" for one in failed]
    return "\n".join([*parts, *_drill(report)]) + "\n"


def _measured(report: Report) -> str:
    measurement = measured(report)
    parts = [
        f"# {escape_text(measurement.headline)}",
        "",
        *(f"{escape_text(note)}\n" for note in notes(report)),
        *_ground(report),
        "",
    ]
    if measurement.aways:
        parts += [*format_table(OUTAGES, ([*map(escape_text, entry.cells)] for entry in measurement.aways)), ""]
    if measurement.commits:
        parts += ["Commits: " + ", ".join(f"{value} {name}" for name, value in measurement.commits)]
    if measurement.problems:
        parts += _section("Problems", *(f"- {escape_text(entry)}" for entry in measurement.problems))
    return "\n".join([*parts, *_drill(report)]) + "\n"


def _drill(report: Report) -> list[str]:
    """Return the Markdown lines on the user's application, and on each drill's RTO and RPO results and steps."""
    parts = []
    if application := summarize_application(report.trials):
        parts += _section(
            "The application", f"{escape_text(application.line[0].upper() + application.line[1:])}.", ""
        )
        parts += [f"- Error: {escape_text(error)}" for error in application.errors]
        parts += [f"- What helps: {escape_text(advice)}" for advice in application.advice]
    for record in drill_records(report):
        rows = [list(row.cells) for row in record.objectives]
        parts += _section(escape_text(record.title), *format_table(OBJECTIVES_HEAD, rows), "")
        parts += [f"- {name}: {escape_text(value)}" for name, value in (*record.facts, ("Command", record.command))]
        parts += [f"- {time} {escape_text(what)}" for time, what in record.steps]
    return parts


def _section(heading: str, *lines: str) -> list[str]:
    return ["", f"## {heading}", "", *lines]


def _ground(report: Report) -> list[str]:
    """Return a Markdown list item for each run, with its environment: start time, timing profile, host, versions."""
    return [f"- {escape_text(' · '.join(ground(run)))}" for run in report.runs if ground(run)]


def _row(group: Group) -> list[str]:
    """Return the Markdown cells of a group of trials in the summary table; a result that isn't good is bold."""
    one = group_row(group)
    return [
        *map(escape_text, (one.cluster, one.fault, one.target)),
        *(one.trials, one.away, one.interval, one.middle, one.worst, one.predicted, one.reads_away, one.lost_of),
        one.result if one.tone == "good" else f"**{one.result}**",
    ]


def format_table(head: Sequence[str], rows: Iterable[list[str]]) -> list[str]:
    """Return the lines of a table whose cells are already escaped."""
    lines = [head, ["---"] * len(head), *rows]
    return [f"| {' | '.join(line)} |" for line in lines]


def escape_text(text: str) -> str:
    """Return text that stays within its cell and is no markup."""
    flat = " ".join(clean(text).split())
    for sign in "\\`*_[]<>|#":
        flat = flat.replace(sign, f"\\{sign}")
    return flat
