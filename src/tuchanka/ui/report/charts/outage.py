"""The chart that a report begins with: the phases of one outage, every write, and the nodes' roles. Pure.

It takes any width, and its text keeps its size: places are percentages.
"""

from dataclasses import dataclass

from markupsafe import Markup

from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.ui.report.charts import lanes
from tuchanka.ui.report.charts.lanes import LEFT, RIGHT
from tuchanka.ui.report.charts.phases import colour
from tuchanka.ui.report.charts.timeline import (
    WRITES_HEIGHT,
    around,
    lost_writes,
    read_lanes,
    shown_writes,
    write_bars,
    write_kind,
)
from tuchanka.ui.report.wording import clean, seconds
from tuchanka.ui.svg import element


@dataclass(frozen=True, slots=True)
class Span:
    """A part of a lane; ``look`` is the class of its colour."""

    left: float
    width: float
    words: str
    look: str
    length: str


@dataclass(frozen=True, slots=True)
class OutageChart:
    """``fault`` is where the fault is, ``ticks`` where which second is; ``outcomes`` are those that writes had."""

    fault: float
    phases: list[Span]
    writes: Markup
    outcomes: list[str]
    lanes: list[tuple[str, list[Span]]]
    ticks: list[tuple[float, str]]


def outage_chart(trial: TrialRecord, verdict: Verdict) -> OutageChart | None:
    """Return the data of a report's opening chart: failover phases, write latencies and roles around the fault.

    Positions are percentages of the width. Return None if the trial recorded no writes or reads.
    """
    over = around(trial)
    if over is None:
        return None

    def place(t: float) -> float:
        return round(100 * (over.at(t) - LEFT) / (RIGHT - LEFT), 2)

    def span(begin: float, end: float, words: str, look: str) -> Span:
        return Span(place(begin), round(place(end) - place(begin), 2), clean(words), look, seconds(end - begin))

    phases, begin = [], over.zero + verdict.anatomy.since_s
    for name, length in verdict.anatomy.seconds.items():
        if length:
            phases.append(span(begin, begin + length, name, colour(name)))
            begin += length
    writes, lost = shown_writes(trial, over), lost_writes(trial)
    frame = {"viewBox": f"{LEFT:g} 0 {RIGHT - LEFT:g} {WRITES_HEIGHT:g}", "preserveAspectRatio": "none"}
    bars = write_bars(over, writes, WRITES_HEIGHT, lost)
    return OutageChart(
        fault=place(over.zero),
        phases=phases if phases[1:] else [],  # a single one is the outage itself
        writes=element("svg", bars, role="img", aria_label="How long each write waited for its answer", **frame),
        outcomes=list(dict.fromkeys(write_kind(write, lost) for write in writes)),
        lanes=[
            (
                clean(name),
                [span(band.begin, band.end, band.words, band.look) for band in lanes.bands(over, observations)],
            )
            for name, observations in (*lanes.application(trial), *read_lanes(trial, over.zero), *lanes.roles(trial))
        ],
        ticks=[(place(over.zero + tick), f"{tick:g}") for tick in over.x.ticks(8)],
    )
