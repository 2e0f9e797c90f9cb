"""The page's charts, which take any width: the last beats, the application's attempts, and the last hour. Pure."""

from collections import defaultdict
from collections.abc import Iterable
from itertools import groupby, pairwise

from markupsafe import Markup

from tuchanka.ui.report.charts.lanes import log_height
from tuchanka.ui.report.charts.timeline import LATENCY
from tuchanka.ui.serve.clusters import HOUR_S
from tuchanka.ui.serve.course import WINDOW_S, Moment
from tuchanka.ui.serve.findings import LEVELS, Level
from tuchanka.ui.svg import element

WIDTH, HEIGHT = 3000, 90
# A failover of seconds has to be seen within an hour, and a write that was refused at once among the others.
NARROWEST, LOWEST, LOWEST_FAILED = 10.0, 6.0, 30.0


def beats(moment: Moment, now: float) -> Markup:
    """Return a bar for each write, as high as its answer took; the right edge is now."""

    def x(t: float) -> float:
        return WIDTH * (1 - (now - t) / WINDOW_S)

    bars: dict[str, str] = defaultdict(str)
    for write in moment.writes:
        kind = "lost" if write in moment.lost else write.outcome
        least = LOWEST if kind == "acknowledged" else LOWEST_FAILED
        high = max(log_height(write.t - write.due, *LATENCY, HEIGHT), least)
        bars[kind] += f"M{x(write.due):.0f} {HEIGHT}v-{high:.0f}h7V{HEIGHT}"
    parts = [element("path", d="".join(f"M0 {y}H{WIDTH}" for y in range(0, HEIGHT, HEIGHT // 3)), class_="grid")]
    parts += [element("path", d=path, class_=outcome) for outcome, path in bars.items()]
    if moment.injected is not None:
        parts.append(element("path", d=f"M{x(moment.injected):.0f} 0V{HEIGHT}", class_="fault"))
    return _chart(parts, "beats", f"{len(moment.writes)} writes of the last {WINDOW_S:g} seconds")


def attempts(moment: Moment, now: float) -> Markup:
    """Return a band with the outcome of each attempt of the application, on the same axis as the beats."""
    parts = []
    for outcome, same in groupby(moment.clients.attempts, key=lambda attempt: attempt.outcome):
        run = list(same)
        left, right = (WIDTH * (1 - (now - t) / WINDOW_S) for t in (run[0].due, run[-1].t))
        if right > 0:
            left = max(0.0, left - NARROWEST)
            parts.append(element("rect", x=left, width=right - left, height=HEIGHT, class_=f"attempt-{outcome}"))
    return _chart(parts, "band", f"the application's attempts of the last {WINDOW_S:g} seconds")


def hour(levels: Iterable[tuple[float, Level]], now: float) -> Markup:
    """Return a band with the colour of each level that a cluster had; the worse lies on top."""
    spans = [(level, begin, end) for (begin, level), (end, _) in pairwise([*levels, (now, LEVELS[0])])]
    parts = []
    for level, begin, end in sorted(spans, key=lambda span: -LEVELS.index(span[0])):
        if end > now - HOUR_S:
            right, wide = WIDTH * (1 - (now - end) / HOUR_S), max(WIDTH * (end - begin) / HOUR_S, NARROWEST)
            parts.append(element("rect", x=right - wide, width=wide, height=HEIGHT, class_=level))
    return _chart(parts, "band", "the cluster's health during the last hour")


def _chart(parts: list[Markup], name: str, label: str) -> Markup:
    frame = {"viewBox": f"0 0 {WIDTH} {HEIGHT}", "preserveAspectRatio": "none"}
    return element("svg", *parts, "", class_=name, role="img", aria_label=label, **frame)
