"""What charts are made of: scales, and bands over time, each change at the first observation that differs. Pure."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter

from markupsafe import Markup

from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import RoleProbe
from tuchanka.ui.report.wording import between, clean
from tuchanka.ui.svg import element, group


class Scale:
    """Maps seconds to x."""

    def __init__(self, low: float, high: float, left: float, right: float) -> None:
        self.low, self.high, self.left, self.right = low, max(high, low + 0.1), left, right

    def __call__(self, value: float) -> float:
        """Return the x of ``value``, kept within the chart."""
        clipped = min(max(value, self.low), self.high)
        return self.left + (clipped - self.low) / (self.high - self.low) * (self.right - self.left)

    def ticks(self, about: int = 12) -> list[float]:
        """Return round values (1, 2 or 5 times a power of ten apart) within the scale."""
        rough = (self.high - self.low) / about
        power = 10.0 ** math.floor(math.log10(rough))
        step = next(factor * power for factor in (1, 2, 5, 10) if factor * power >= rough)
        first = math.ceil(self.low / step)
        return [number * step for number in range(first, math.floor(self.high / step) + 1)]


def log_height(value: float, low: float, high: float, height: float) -> float:
    """Return how high ``value`` stands on a logarithmic axis from ``low`` to ``high``."""
    clipped = min(max(value, low), high)
    return height * math.log(clipped / low) / math.log(high / low)


# Bands over time: what a node, an address or a stream was, each change at the first one that differs.

WIDTH, LEFT, RIGHT = 1000.0, 172.0, 984.0
HEIGHT, STEP = 20.0, 26.0
CHARACTER = 6.4
# So long after an observation nothing is claimed any more.
SILENT_S = 1.5
ATTEMPTS = {
    "ok": ("ok", "role acknowledged"),
    "failed": ("fails", "role failed"),
    "silent": ("hangs", "role indeterminate"),
    "ended": ("has exited", "role failed"),
}
"""The outcome of an application's attempt → its words and its colour."""


@dataclass(frozen=True, slots=True)
class Observation:
    """At ``due`` (monotonic) something was so: in words, and the class of its colour."""

    due: float
    words: str
    look: str


@dataclass(frozen=True, slots=True)
class Chart:
    """What every lane needs: the scale, the moment that is 0, and the part that is shown (monotonic)."""

    x: Scale
    zero: float
    begin: float
    end: float

    def at(self, t: float) -> float:
        """Return the horizontal SVG coordinate of the monotonic time ``t``."""
        return self.x(t - self.zero)

    def shows(self, due: float) -> bool:
        """Whether a time is in the part that is shown."""
        return self.begin <= due <= self.end


def chart(begin: float, end: float, zero: float) -> Chart:
    """Return a chart's time axis from ``begin`` to ``end``, in seconds since ``zero``; all three are monotonic."""
    last = max(end, begin + 1)
    return Chart(Scale(begin - zero, last - zero, LEFT, RIGHT), zero, begin, last)


def roles(trial: TrialRecord) -> list[tuple[str, list[Observation]]]:
    """Return a timeline row for each node of a trial: its name, and the PostgreSQL roles observed over time."""
    return [(node, [_role(probe) for probe in trial.probes if probe.node == node]) for node in trial.nodes]


def _role(probe: RoleProbe) -> Observation:
    timeline = f", timeline {probe.timeline}" if probe.timeline and probe.role == "primary" else ""
    return Observation(probe.due, f"{probe.role}{timeline}", f"role {probe.role}")


def application(trial: TrialRecord) -> list[tuple[str, list[Observation]]]:
    """Return the timeline row of the outcomes of the user's application over time; none without an application."""
    observations = [Observation(attempt.due, *ATTEMPTS[attempt.outcome]) for attempt in trial.attempts]
    return [("application", observations)] if observations else []


def addresses(trial: TrialRecord) -> list[tuple[str, list[Observation]]]:
    """Return a timeline row for each VIP of a trial: its name, and the nodes that held it over time."""
    known, holders = trial.nodes, trial.own.holders
    return [
        (vip, [Observation(probe.due, *_holders(probe.nodes, known)) for probe in holders if probe.vip == vip])
        for vip in sorted({probe.vip for probe in holders})
    ]


def _holders(nodes: list[str], known: Sequence[str]) -> tuple[str, str]:
    """Return the label and CSS classes for the ``nodes`` that hold a VIP; each ``known`` node has its own colour."""
    if not nodes:
        return "no node", "role unreachable"
    if len(nodes) > 1:
        return f"{' and '.join(nodes)} at once", "role harm"
    return nodes[0], f"role h{known.index(nodes[0]) % 8 if nodes[0] in known else 7}"


def streams(trial: TrialRecord) -> list[tuple[str, list[Observation]]]:
    """Return the timeline row of the standbys that streamed from the primary over time; none without data."""
    observations = [Observation(probe.due, *_streaming(probe.standbys)) for probe in trial.own.streaming]
    return [("streaming", observations)] if observations else []


def _streaming(standbys: dict[str, str]) -> tuple[str, str]:
    """Return a timeline band's label (the streaming standbys) and CSS classes, given standby → replication state."""
    names = [name for name, state in sorted(standbys.items()) if state.startswith("streaming")]
    return (", ".join(names), "role fresh") if names else ("no node", "role unreachable")


def lanes(over: Chart, found: Iterable[tuple[str, list[Observation]]], y: float) -> tuple[list[Markup], float]:
    """Draw a timeline row (lane) for each name and its observations, from ``y`` down; return them and the next y."""
    parts = []
    for name, observations in found:
        parts.append(_lane(over, name, observations, y))
        y += STEP
    return parts, y


@dataclass(frozen=True, slots=True)
class Band:
    """Something was so from ``begin`` to ``end``, and seen so for the ``last`` time then (monotonic)."""

    begin: float
    last: float
    end: float
    words: str
    look: str


def bands(over: Chart, seen: Iterable[Observation]) -> Iterator[Band]:
    """Merge consecutive equal observations within the chart's time range into bands (coloured time spans)."""
    shown = (observation for observation in seen if over.shows(observation.due))
    runs = [
        (what, [observation.due for observation in run])
        for what, run in groupby(shown, key=attrgetter("words", "look"))
    ]
    for index, ((words, look), dues) in enumerate(runs):
        after = runs[index + 1][1][0] if index + 1 < len(runs) else dues[-1]
        yield Band(dues[0], dues[-1], min(after, dues[-1] + SILENT_S), words, look)


def _lane(over: Chart, name: str, seen: list[Observation], y: float) -> Markup:
    """Draw one SVG timeline row at ``y``: its name, and a coloured band for each run of equal observations."""
    parts = [element("text", clean(name), x=LEFT - 12, y=14, class_="lane end")]
    for band in bands(over, seen):
        words, look, left = band.words, band.look, round(over.at(band.begin))
        wide = max(round(over.at(band.end)) - left, 2)
        title = element("title", clean(f"{words} {between(band.begin - over.zero, band.last - over.zero)}"))
        parts.append(element("rect", title, x=left, width=wide, height=HEIGHT, class_=look))
        if wide > len(words) * CHARACTER + 12:
            label = look.replace("role ", "role-label ")
            parts.append(element("text", clean(words), x=left + 8, y=14, class_=label))
    return group(parts, transform=f"translate(0 {y:.0f})")


def axis(scale: Scale, y: float, *captions: Markup, unit: str = "") -> Markup:
    """Draw an SVG time axis at the height ``y``; ``unit`` follows the number of each tick."""
    at = [(tick, round(scale(tick))) for tick in scale.ticks()]
    line = f"M{scale.left:.0f} 0H{scale.right:.0f}" + "".join(f"M{x} 0v5" for _, x in at)
    ticks = (element("text", f"{tick:g}{unit}", x=x, y=18) for tick, x in at)
    parts = [element("path", d=line, class_="base"), *ticks, *captions]
    return group(parts, transform=f"translate(0 {y:.0f})", class_="axis mid")


@dataclass(frozen=True, slots=True)
class Mark:
    """A vertical line at a moment, and its label."""

    at: float
    look: str
    label: str
    hint: str


LABEL_ROW = 16.0


def marks(over: Chart, found: Iterable[Mark]) -> tuple[list[tuple[float, float, Mark]], float]:
    """Lay out the labelled event markers within a chart's time range, so that no labels overlap.

    Return (x, y of the label, marker) for each, and the total height of the labels.

    A label goes a row below every label that it, or its own line, would run into.
    """
    placed: list[tuple[float, float, Mark]] = []
    deepest = 1
    rights: list[float] = []  # where the labels end, row by row
    for mark in sorted(found, key=lambda one: one.at):
        if not over.x.low <= mark.at <= over.x.high:
            continue
        x = over.x(mark.at)
        row = max((index + 1 for index, right in enumerate(rights) if x < right), default=0)
        rights[row:] = [x + len(mark.label) * CHARACTER + 14]
        deepest = max(deepest, row + 1)
        placed.append((x, 12 + row * LABEL_ROW, mark))
    return placed, deepest * LABEL_ROW


def frame(title: str, over: Chart, parts: list[Markup], placed: list[tuple[float, float, Mark]], y: float) -> Markup:
    """Assemble a timeline SVG from its drawn rows (``parts``), which end at ``y``, a time axis, and event markers.

    ``over`` is the time range; ``placed`` has (x, y of the label, marker) for each vertical line.
    """
    lines, labels, width = [], [], WIDTH
    for x, level, mark in placed:
        tooltip = [element("title", mark.hint)] if mark.hint else []
        lines.append(element("path", d=f"M{x:.0f} {level - 4:.0f}V{y + 4:.0f}", class_=f"mark {mark.look}"))
        labels.append(element("text", mark.label, *tooltip, x=x + 5, y=level + 4, class_=f"label {mark.look}"))
        width = max(width, x + 5 + len(mark.label) * CHARACTER)
    return element(
        "svg",
        element("title", title),
        group(lines),
        *parts,
        axis(over.x, y + 4, element("text", "seconds from the fault", x=(LEFT + RIGHT) / 2, y=34)),
        group(labels),
        viewBox=f"0 0 {width:.0f} {y + 44:.0f}",
        class_="timeline",
        role="img",
    )
