"""The distributions: a dot for each trial, a row for each kind of trial, a picture for each cluster. Pure.

Places along the axis are percentages, so that a narrow page shows all dots at their full size.
"""

import math
from collections.abc import Mapping, Sequence

from markupsafe import Markup

from tuchanka.ui.report.charts.lanes import log_height
from tuchanka.ui.report.findings import describe_found_loss
from tuchanka.ui.report.groups import Group, Key, Spread
from tuchanka.ui.report.other_systems import OtherFigure
from tuchanka.ui.report.runs import ReportedTrial
from tuchanka.ui.report.wording import clean, seconds, title
from tuchanka.ui.svg import element, group

# Columns of their own for what has no place on a logarithmic axis, and how much room that leaves them.
NOT_AWAY, NEVER, COLUMN, EDGE = 5.0, 95.0, 17.0, 4.0
ROW, MIDDLE = 32.0, 17.0
TICKS = (0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0)
# Dots of one row are spread over this many lines, so that equal ones stay apart.
LINES = 5

Others = Sequence[tuple[str, OtherFigure]]


class _Axis:
    """Seconds to x, logarithmic."""

    def __init__(self, values: Sequence[float]) -> None:
        """Fit a logarithmic axis to outages in seconds; 0 ("none") and infinity ("never") get columns at its ends."""
        self.columns = {at: text for at, text in ((0.0, "none"), (math.inf, "never")) if at in values}
        self.left = COLUMN if 0.0 in self.columns else EDGE
        self.right = 100 - (COLUMN if math.inf in self.columns else EDGE)
        known = [one for one in values if 0 < one < math.inf] or [1.0]
        self.low = max((tick for tick in TICKS if tick <= min(known)), default=TICKS[0])
        self.high = min((tick for tick in TICKS if tick >= max(known)), default=TICKS[-1])
        if self.low == self.high:
            self.high = self.low * 10

    def __call__(self, value: float) -> float:
        """Return the position of an outage of ``value`` seconds, in percent of the chart's width."""
        if value <= 0:
            return NOT_AWAY
        if math.isinf(value):
            return NEVER
        return self.left + log_height(value, self.low, self.high, self.right - self.left)

    def at(self, value: float) -> str:
        """Return the position of ``value`` seconds as an SVG or CSS percentage."""
        return f"{self(value):.1f}%"

    def ticks(self) -> dict[float, str]:
        """Return seconds → label for the ticks of the axis, including any "none" and "never" columns."""
        within = [tick for tick in TICKS if self.low <= tick <= self.high]
        return {tick: f"{tick:g} s" for tick in within[:: 1 + len(within) // 8]} | self.columns


def distribution_chart(groups: list[Group], elsewhere: Mapping[Key, Others]) -> Markup | None:
    """Return an HTML chart of one cluster's write outages, a row per group of trials; None if none was measured.

    ``elsewhere`` has for each group the names and figures of other HA systems.
    """
    rows = [trial_group for trial_group in groups if trial_group.writes]
    if not rows:
        return None
    cluster = rows[0].key.cluster
    others = [elsewhere[trial_group.key] for trial_group in rows]
    values = [value for trial_group in rows for value in trial_group.writes]
    predicted = [trial_group.predicted_s for trial_group in rows if trial_group.predicted_s is not None]
    axis = _Axis([*values, *predicted, *(figure.seconds for row in others for _, figure in row)])
    ticks = (element("span", text, style=f"left:{axis.at(at)}") for at, text in axis.ticks().items())
    return element(
        "div",
        *(_row(axis, kind, row_others) for kind, row_others in zip(rows, others, strict=True)),
        element("div", element("p", ""), element("div", *ticks, class_="ticks"), class_="row"),
        class_="fluid distributions",
        role="group",
        aria_label=clean(f"Write outages of {cluster}"),
    )


def _row(axis: _Axis, kind: Group, others: Others) -> Markup:
    """Draw the write outages of one group of trials as an HTML row: box plot, prediction, and a dot per trial.

    ``others`` are the figures of other HA systems, for comparison.
    """
    parts = [_other(axis, name, figure) for name, figure in others]
    if kind.write_spread is not None:
        parts += _box(axis, kind.write_spread)
    if kind.predicted_s:
        hint = element("title", f"predicted: {seconds(kind.predicted_s)}")
        parts.append(element("use", hint, href="#triangle", x=axis.at(kind.predicted_s), class_="predicted"))
    failed_on_top = sorted(kind.trials, key=lambda trial: not trial.verdict.recovered)
    parts += [_dot(axis, trial, index) for index, trial in enumerate(failed_on_top)]
    small = element("span", clean(" \N{MIDDLE DOT} ".join(filter(None, (kind.key.role, kind.key.run)))))
    loss = describe_found_loss(kind.trials)
    label = element("p", clean(kind.key.fault), " ", small, element("b", loss) if loss else "")
    return element("div", label, element("svg", *parts, width="100%", height=ROW), class_="row")


def _line(x: str, top: float, bottom: float, *children: Markup, **attributes: str) -> Markup:
    return element("line", *children, x1=x, x2=x, y1=top, y2=bottom, **attributes)


def _other(axis: _Axis, name: str, figure: OtherFigure) -> Markup:
    """Draw another HA system's outage as an SVG tick on the axis, with an error bar for its deviation."""
    deviation, y = figure.deviation or 0.0, MIDDLE + 9
    left, right = axis.at(max(figure.seconds - deviation, axis.low)), axis.at(figure.seconds + deviation)
    marks = element("line", x1=left, x2=right, y1=y, y2=y), _line(axis.at(figure.seconds), y - 4, y + 4)
    return group((element("title", clean(f"{name}: {figure}")), *marks), class_="other")


def _box(axis: _Axis, found: Spread) -> list[Markup]:
    """Draw the SVG box plot of a sample of outages: the median's line, and from four values on the quartiles' box."""
    half = f"middle half {seconds(found.low)} to {seconds(found.high)}"
    hint = element("title", f"median {seconds(found.median)}, {half}")
    parts = []
    if found.count >= 4 and found.low > 0:
        x, wide = axis.at(found.low), f"{max(axis(found.high) - axis(found.low), 0.2):.1f}%"
        parts.append(element("rect", hint, x=x, y=MIDDLE - 8, width=wide, height=16.0, rx=3.0, class_="half"))
    return [*parts, _line(axis.at(found.median), MIDDLE - 11, MIDDLE + 11, hint, class_="median")]


def _dot(axis: _Axis, trial: ReportedTrial, index: int) -> Markup:
    """Draw a trial's write outage as an SVG dot that links to the trial; ``index`` staggers the dots of a row."""
    value = trial.verdict.write_outage_s
    if value is None:
        return Markup()
    verdict = trial.verdict
    up = (index * 2 % LINES - LINES // 2) * 2.2
    hint = clean(f"trial {verdict.subject.trial}: {title(verdict)}, {seconds(value) if value else 'no write outage'}")
    mark = element(
        "circle",
        element("title", hint),
        cx=axis.at(value),
        cy=MIDDLE + up,
        r=4.0,
        class_="dot" if verdict.recovered and not describe_found_loss([trial]) else "dot bad",
    )
    return element("a", mark, href=f"#trial-{verdict.subject.trial}")
