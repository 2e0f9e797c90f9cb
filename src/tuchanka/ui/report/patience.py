"""The patience of a cluster in words and as a picture: how long an interruption may be. Pure."""

import math
from collections.abc import Sequence

from markupsafe import Markup

from tuchanka.measure.analysis.patience import EDGES, KINDS, Interruption, Share, limits
from tuchanka.ui.svg import element, group

WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 780.0, 360.0, 56.0, 744.0, 44.0, 316.0
COLOURS = {"pause": "#3b4cc0", "cut": "#d9730d", "storage": "#3f7f4f"}
WORDS = {"pause": "the machine paused", "cut": "its link cut", "storage": "its storage paused"}
STYLE = "text{font:13px system-ui,sans-serif;fill:#333}.axis{stroke:#999}.grid{stroke:#e3e3e3}.bar{stroke-width:2}"


def limit_lines(interruptions: Sequence[Interruption]) -> list[str]:
    """Return a line for each kind of interruption that there is, with the durations between which chance decides."""
    both = {kind: limits(interruptions, kind) for kind in KINDS}
    return [
        f"{kind}: longest without consequences {seconds[0]:.2f} s, shortest with any {seconds[1]:.2f} s"
        for kind, seconds in both.items()
        if seconds
    ]


def patience_chart(shares: Sequence[Share], subject: str) -> str:
    """Return duration → share that led to another primary as an SVG file. Each point has its 95 % interval.

    ``subject`` is what was interrupted, for the title.
    """

    def across(seconds: float) -> float:
        return LEFT + (RIGHT - LEFT) * math.log(seconds / EDGES[0]) / math.log(EDGES[-1] / EDGES[0])

    def down(share: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * share

    parts = [element("style", Markup(STYLE))]  # noqa: S704 - our own
    parts.append(element("rect", width=WIDTH, height=HEIGHT, fill="#fff"))
    title = f"{subject}: interruptions that caused a failover or a reset"
    parts.append(element("text", title, x=LEFT, y=20.0, font_weight="bold"))
    for share in (0, 0.25, 0.5, 0.75, 1):
        parts.append(element("line", x1=LEFT, x2=RIGHT, y1=down(share), y2=down(share), class_="grid"))
        parts.append(element("text", f"{100 * share:.0f} %", x=LEFT - 8, y=down(share) + 4, text_anchor="end"))
    parts += [element("text", f"{one:g} s", x=across(one), y=BOTTOM + 18, text_anchor="middle") for one in EDGES]
    for number, kind in enumerate(COLOURS):
        ours = [one for one in shares if one.kind == kind]
        if not ours:
            continue
        points = [(across(math.sqrt(one.least * one.most)) + 5 * number, one) for one in ours]
        line = " ".join(f"{x:.1f},{down(one.share):.1f}" for x, one in points)
        marks = [element("polyline", points=line, fill="none", stroke_width=2.0)]
        for x, one in points:
            marks.append(element("line", x1=x, x2=x, y1=down(one.low), y2=down(one.high)))
            marks.append(element("circle", cx=x, cy=down(one.share), r=4.0, fill=COLOURS[kind]))
        parts.append(group(marks, stroke=COLOURS[kind]))
        colour = f"fill:{COLOURS[kind]}"
        parts.append(element("text", WORDS[kind], x=LEFT + 170.0 * number, y=BOTTOM + 38, style=colour))
    return str(element("svg", *parts, xmlns="http://www.w3.org/2000/svg", viewBox=f"0 0 {WIDTH:g} {HEIGHT:g}"))
