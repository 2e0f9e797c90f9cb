"""``report.html``: one page that needs nothing but itself. Pure, but for the names of the evidence's files."""

import math
import os
import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from urllib.parse import quote

import jinja2
from markupsafe import Markup

from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.measure.events.kinds import WORDS
from tuchanka.ui.diagram.draw import svg
from tuchanka.ui.diagram.plan import planned
from tuchanka.ui.report import wording
from tuchanka.ui.report.charts import phases
from tuchanka.ui.report.charts.distributions import distribution_chart
from tuchanka.ui.report.charts.outage import outage_chart
from tuchanka.ui.report.charts.timeline import definitions, overview, timeline
from tuchanka.ui.report.compare import Difference, differences, helper_gains
from tuchanka.ui.report.details import details, key_figures
from tuchanka.ui.report.drill import OBJECTIVES_HEAD, drill_records, notes, summarize_application
from tuchanka.ui.report.findings import (
    count_lost,
    describe_application,
    describe_found_loss,
    describe_loss,
    slowest_application,
    worst_finding,
)
from tuchanka.ui.report.groups import Group, figures_elsewhere, groups_of
from tuchanka.ui.report.measured import HEAD, MEANS, is_measured, measured
from tuchanka.ui.report.nodes import NODES_HEAD
from tuchanka.ui.report.other_systems import OtherFigure
from tuchanka.ui.report.runs import Report, ReportedTrial
from tuchanka.ui.report.story import story
from tuchanka.ui.report.summary import totals
from tuchanka.ui.report.tables import (
    HABITS_HEAD,
    LOAD_HEAD,
    LOAD_NOTE,
    fencing_line,
    fencing_rows,
    group_row,
    list_habit_rows,
    loads_of_groups,
    tally,
)
from tuchanka.ui.report.transactions import transactions
from tuchanka.ui.report.wording import clean, count_results, seconds, title
from tuchanka.ui.svg import element

# So few trials are read one after the other: they lie open.
OPEN = 5
# On a page with more trials than this, for its size, those that recovered have only the chart around the fault.
SHORT = 150

_ENVIRONMENT = jinja2.Environment(
    loader=jinja2.PackageLoader("tuchanka.ui.report"),
    autoescape=True,
    undefined=jinja2.StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
_SECONDS = re.compile(r"(?<![\w.-])(\d+(?:\.\d+)? s|(?<=application )never)\b")


def _with_figure(headline: str) -> Markup:
    """Return a headline as HTML with one duration emphasized: that of two primaries if it leads, else the last."""
    pieces = [re.sub(r"application $", "application\N{NO-BREAK SPACE}", piece) for piece in _SECONDS.split(headline)]
    large = 1 if pieces[0].lower().endswith("two primaries for ") else len(pieces) - 2
    return Markup().join(
        element("strong" if number == large else "span", piece) if number % 2 else piece
        for number, piece in enumerate(pieces)
    )


_ENVIRONMENT.filters["with_figure"] = _with_figure
_ENVIRONMENT.globals |= {"figures": wording, "WORDS": WORDS, "colour": phases.colour, "clean": clean}
_ENVIRONMENT.globals |= {"OBJECTIVES_HEAD": OBJECTIVES_HEAD, "NODES_HEAD": NODES_HEAD, "notes": notes}
_ENVIRONMENT.globals |= {"drill_records": drill_records, "summarize_application": summarize_application}
_STATIC = jinja2.Environment(loader=jinja2.PackageLoader("tuchanka.ui.report", "static"), autoescape=False)  # noqa: S701 - our own style sheet, no values in it

_STACKS = re.compile(r'(<table class="[^"]*\bstacks\b.*?</thead>)(.*?</table>)', re.DOTALL)
_HEADING = re.compile(r"<th[^>]*>(.*?)</th>", re.DOTALL)
_ROW, _CELL, _TAG = re.compile(r"<tr.*?</tr>", re.DOTALL), re.compile(r"<t[dh](?=[ >])"), re.compile(r"<[^>]*>")


def render_html(report: Report) -> str:
    """Return the report as a page. It holds no script, loads nothing, and shows no secret."""
    if is_measured(report):
        return _measured(report)
    groups = groups_of(report)
    verdicts = report.verdicts
    clusters = [_cluster(report, name, list(own)) for name, own in groupby(groups, key=lambda one: one.key.cluster)]
    single = report.trials[0] if len(verdicts) == 1 else None
    return _render_page(
        "report.html.j2",
        report=report,
        headline=headline(report),
        key_figures=[] if report.compare or not verdicts else key_figures(report, totals(verdicts)),
        single=single,
        chart=single and outage_chart(single.recorded, single.verdict),
        groups=groups,
        glance=[_glance(role, [one for one in groups if one.key.role == role]) for role in _roles(groups)],
        clusters=clusters,
        differences=_by_run(report),
        helper_gains=helper_gains(report),
        failed=[one for one in verdicts if not one.recovered],
        promises=tally(verdicts),
        fenced=fencing_rows(groups),
        loads=loads_of_groups(groups),
        load_head=LOAD_HEAD,
        load_note=LOAD_NOTE,
        habits=list_habit_rows(report.verdicts),
        habits_head=HABITS_HEAD,
        phase_names=phases.group_names(groups),
        shown=lambda one: _shown(report, one),
        open=len(verdicts) <= OPEN,
        beside=[(one, others) for one in groups if any(others := figures_elsewhere(report, one))],
    )


def _measured(report: Report) -> str:
    """Render the HTML report of ``tuchanka measure``, which opens with the chart of its worst trial."""
    measurement = measured(report)
    longest = max((trial for trial in report.trials if any(_harm(trial))), key=_harm, default=None)
    return _render_page(
        "measured.html.j2",
        report=report,
        headline=measurement.headline,
        seen=measurement,
        longest=longest,
        chart=longest and outage_chart(longest.recorded, longest.verdict),
        head=HEAD,
        means=MEANS,
        open=OPEN,
    )


def _render_page(template: str, **values: object) -> str:
    """Render the template of a whole page, with the style sheet and the definitions that its charts share."""
    style = Markup(_STATIC.get_template("report.css").render())  # noqa: S704 - our own style sheet
    page = _ENVIRONMENT.get_template(template).render(values, style=style, definitions=definitions())
    return _STACKS.sub(_labelled, page)


def _harm(trial: ReportedTrial) -> tuple[float, float, int]:
    """Return a sort key for how bad a trial was: seconds with two primaries, outage in seconds, lost commits."""
    verdict = trial.verdict
    outage_s = math.inf if verdict.recovery.outage_s is None else verdict.recovery.outage_s
    return verdict.safety.dual_primary_s or 0.0, outage_s, verdict.commits.lost or 0


def _labelled(table: re.Match[str]) -> str:
    """Give each cell of an HTML table its column's heading as ``data-label``, for the layout of narrow screens.

    ``table`` is a match whose groups are the table's head and its body.
    """
    names = [_TAG.sub("", heading.partition("<small>")[0]).strip() for heading in _HEADING.findall(table[1])]

    def row(cells: re.Match[str]) -> str:
        headings = iter(names)
        return _CELL.sub(lambda cell: f'{cell[0]} data-label="{next(headings)}"', cells[0])

    return table[1] + _ROW.sub(row, table[2])


def headline(report: Report) -> str:
    """Return the outcome in one sentence, which begins with what is incomplete."""
    outcome = _summarize_comparison(report) if report.compare else _summarize_trials(report)
    return clean("; ".join(filter(None, (report.incomplete, outcome))))


def _summarize_comparison(report: Report) -> str:
    """Return each run's lost commits, then each run's worst finding, and then what was compared."""
    findings = [
        f"{finding} in {run.name}"
        for describe in (describe_found_loss, worst_finding)
        for run in report.runs
        if (finding := describe(run.trials))
    ]
    names = " and ".join(run.name for run in report.runs)
    compared = ", ".join(filter(None, (f"{len(report.trials)} trials compared", count_results(report.verdicts))))
    return "; ".join([*findings, f"{names}: {compared}"])


def _summarize_trials(report: Report) -> str:
    """Return a report's headline: the worst problem, the write outage, the application's outage, lost commits."""
    verdicts = report.verdicts
    if not verdicts:
        return "no trial was recorded"
    finding, slowest = worst_finding(report.trials), slowest_application(report.trials)
    application = describe_application(slowest.verdict) if slowest else ""
    is_counted = None not in count_lost(verdicts)
    loss = describe_found_loss(report.trials) or ("" if is_counted else describe_loss(None))
    if len(verdicts) > 1:
        worst = f"{_describe_longest_outage(verdicts)}, {loss or describe_loss(0)}"
        outcome = f"{len(verdicts)} trials, {count_results(verdicts) or 'each recovered'}"
        return f"{outcome}: {'; '.join(filter(None, (finding, worst, application)))}"
    subject, outage_s = verdicts[0].subject, verdicts[0].write_outage_s
    if outage_s is None:
        outcome = f"the write outage of {subject.instance} is unknown for"
    elif outage_s == math.inf:
        outcome = f"{subject.instance} took no more writes after"
    elif outage_s:
        outcome = f"{subject.instance} took no writes for {seconds(outage_s)} after"
    else:
        outcome = f"{subject.instance} kept taking writes through"
    outcome += f" the {subject.fault} of {subject.target}, its {subject.target_role}"
    return "; ".join(filter(None, (finding, outcome, application, loss)))


def _describe_longest_outage(verdicts: Sequence[Verdict]) -> str:
    """Return the longest write outage of several trials; it is an upper limit only if all were measured."""
    outages = [verdict.write_outage_s for verdict in verdicts]
    longest = max(filter(None, outages), default=0.0)
    if longest == math.inf:
        return "writes did not always come back"
    if None in outages:
        return "not every write outage was measured"
    return f"write outage {seconds(longest)} at most" if longest else "no write outage"


def _cluster(report: Report, name: str, groups: list[Group]) -> dict[str, object]:
    """Build the template's data for the cluster ``name``: the table and charts of its trials, and its diagram."""
    return {
        "name": clean(name),
        "rows": [*map(group_row, groups)],
        "distributions": distribution_chart(groups, {group.key: _named_figures(report, group) for group in groups}),
        "anatomy": phases.median_bars(groups),
        "offs": phases.offs(groups),
        "points": phases.median_points(groups),
        "picture": _picture(report, name),
    }


def _roles(groups: tuple[Group, ...]) -> list[str]:
    """Return the roles of the targets, the primary first: its loss stops writes."""
    return sorted({one.key.role for one in groups}, key=lambda role: (role != "primary", role))


def _glance(role: str, groups: list[Group]) -> tuple[str, list[str], list[tuple[str, list[Group | None]]]]:
    """Return the overview table for one target role: its title, column headings, and a row per fault.

    A row is the fault and its group of trials in each column (a cluster, or a cluster and run); None where there is
    none.
    """
    cells = {(group.key.fault, _column(group)): group for group in groups}
    columns = list(dict.fromkeys(map(_column, groups)))
    rows = [
        (fault, [cells.get((fault, column)) for column in columns]) for fault in sorted({key[0] for key in cells})
    ]
    return role.capitalize(), columns, rows


def _column(one: Group) -> str:
    return f"{one.key.cluster}, {one.key.run}" if one.key.run else one.key.cluster


def _named_figures(report: Report, group: Group) -> list[tuple[str, OtherFigure]]:
    """Return the name and the outage of each other HA system that has a figure for this group's fault."""
    others = zip(report.other_systems, figures_elsewhere(report, group), strict=True)
    return [(system.name, figure) for system, figure in others if figure]


def _picture(report: Report, name: str) -> Markup | None:
    """Return the inline SVG diagram of the cluster ``name``, from the first run whose topology has it; else None."""
    for run in report.runs:
        for cluster in run.topology.clusters if run.topology else ():
            if cluster.name == name and run.topology:
                # Within a page an SVG needs no namespace, and the page names no address at all.
                text = svg(planned(run.topology, cluster)).replace(' xmlns="http://www.w3.org/2000/svg"', "")
                return Markup(text)  # noqa: S704 - escaped where it was drawn
    return None


def _by_run(report: Report) -> list[tuple[str, list[Difference]]]:
    """Return each later run's name with its differences from the first run of a comparison."""
    return [(name, list(of_run)) for name, of_run in groupby(differences(report), key=lambda one: one.key.run)]


def _shown(report: Report, trial: ReportedTrial) -> dict[str, object]:
    """Build the template's data for one trial; in a very large report, a passed trial gets fewer charts."""
    verdict = trial.verdict
    whole = not verdict.recovered or len(report.verdicts) <= SHORT
    return {
        "verdict": verdict,
        "title": title(verdict),
        "source": clean(f"trial {trial.own} of {trial.run}") if trial.run else "",
        "chart": timeline(trial.recorded, verdict),
        "overview": overview(trial.recorded, verdict) if whole else None,
        "bars": phases.bars(verdict) if whole else None,
        "rows": phases.rows(verdict),
        "points": phases.points(verdict),
        "fenced": [(fencing.well, fencing_line(fencing)) for fencing in verdict.fencing],
        "figures": details(verdict),
        "evidence": list(_evidence(report, trial)),
        "story": story(trial),
        "transactions": transactions(trial.recorded.transactions),
    }


def _evidence(report: Report, trial: ReportedTrial) -> Iterator[tuple[str, str]]:
    """Yield the name and the relative URL of each evidence file, such as a log, that was saved from a trial."""
    if not trial.evidence:
        return
    above = os.path.commonpath([path.parent for path in trial.evidence])
    for path in trial.evidence:
        yield clean(os.path.relpath(path, above)), quote(os.path.relpath(path, report.out))
