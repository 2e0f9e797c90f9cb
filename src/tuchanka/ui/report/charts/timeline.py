"""The charts of one trial: every beat around the fault, and the whole trial in bands. Pure.

There may be a thousand trials on a page. So neighbouring beats that went alike are one path, whose pattern sets them
apart, and what every chart has (patterns, grids) is drawn once (``definitions``).
"""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations, groupby, product

from markupsafe import Markup

from tuchanka.measure.analysis.application import application_outages
from tuchanka.measure.analysis.commits import acknowledged, commits, served
from tuchanka.measure.analysis.outages import Outage, caused, is_good, service_beats
from tuchanka.measure.analysis.roles import primary_spans
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.measure.events.kinds import WORDS, LoadServed, Read, Write
from tuchanka.ui.report.charts import lanes
from tuchanka.ui.report.charts.lanes import (
    CHARACTER,
    LEFT,
    RIGHT,
    Chart,
    Mark,
    Observation,
    log_height,
)
from tuchanka.ui.report.tables import load_in_short
from tuchanka.ui.report.wording import NONE, between, clean, seconds
from tuchanka.ui.svg import element, group

BEFORE_S, AFTER_S = 2.5, 1.0
# Beats a second, of a trial's heartbeat.
RATE = 10.0
WRITES_HEIGHT, READS_HEIGHT, GAP = 104.0, 78.0, 30.0
LOST_HEIGHT = 35.0
MOST_BARS = 50_000
LATENCY = (0.001, 1.0)
AGE = (0.01, 100.0)
AGE_TICKS = ((0.1, "0.1 s"), (1.0, "1 s"), (10.0, "10 s"), (100.0, "100 s"))
LATENCY_TICKS = ((0.001, "1 ms"), (0.01, "10 ms"), (0.1, "0.1 s"), (1.0, "1 s"))


@dataclass(frozen=True, slots=True)
class _Beat:
    """One bar: how high, of which kind (its colour), its number, when it was due (seconds), and what it took."""

    high: float
    kind: str
    error: str
    seq: int
    due: float
    took: float


def definitions() -> Markup:
    """Return the SVG ``defs`` with the fill patterns and grids that all timeline charts of a page share."""
    return element(
        "defs",
        *(
            _pattern(kind)
            for kind in ("acknowledged", "lost", "warned", "refused", "indeterminate", "fresh", "stale", "failed")
        ),
        _grid("grid-writes", LATENCY_TICKS, LATENCY, WRITES_HEIGHT),
        _grid("grid-reads", AGE_TICKS, AGE, READS_HEIGHT),
    )


def _pattern(kind: str) -> Markup:
    """Return the SVG fill pattern that makes a block of test writes or reads of outcome ``kind`` look like bars."""
    beat = element("rect", x="0.13", width="0.74", height="2", class_=kind)
    return element("pattern", beat, id=f"beats-{kind}", width="1", height="2", patternUnits="userSpaceOnUse")


def timeline(trial: TrialRecord, verdict: Verdict) -> Markup | None:
    """Draw the SVG timeline around a trial's fault: each test write and read, the load, node roles and VIPs.

    Return None if the trial recorded no writes or reads.
    """
    over = around(trial)
    if over is None:
        return None
    placed, top = lanes.marks(over, _marks(verdict))
    parts: list[Markup] = []
    y = top + 22
    last_outage = next(iter(caused(trial)[-1:]), None)
    if last_outage:
        parts.append(_away(over, verdict, last_outage, y))
    parts.append(_writes(over, shown_writes(trial, over), y, lost_writes(trial)))
    y += WRITES_HEIGHT + GAP
    if trial.own.load:
        parts.append(throughput(over, trial.own.load, y))
        y += LOAD_HEIGHT + GAP
    for vip in trial.vips:
        reads = [read for read in trial.reads if read.vip == vip and over.shows(read.due)]
        parts.append(_reads(over, vip, reads, last_outage, y))
        y += READS_HEIGHT + GAP
    rows, y = lanes.lanes(over, [*lanes.application(trial), *lanes.roles(trial), *lanes.addresses(trial)], y - 8)
    title = f"Writes, reads and roles around the fault of trial {verdict.subject.trial}"
    return lanes.frame(title, over, parts + rows, placed, y)


def overview(trial: TrialRecord, verdict: Verdict) -> Markup | None:
    """Draw a whole trial as an SVG timeline of writes, reads, roles, VIPs and replication; None without data."""
    dues = _dues(trial)
    if not dues:
        return None
    zero = trial.injected if trial.injected is not None else min(dues)
    over = lanes.chart(min(dues), max([*dues, *trial.healthy]), zero)
    placed, top = lanes.marks(over, _events(trial, zero))
    lost = lost_writes(trial)
    kinds = [(write.due, write_kind(write, lost)) for write in trial.writes]
    rows = [("writes", [Observation(due, kind, f"role {kind}") for due, kind in kinds]), *lanes.application(trial)]
    rows += [*read_lanes(trial, zero), *lanes.roles(trial), *lanes.addresses(trial), *lanes.streams(trial)]
    parts, y = lanes.lanes(over, rows, top + 12)
    return lanes.frame(f"All of trial {verdict.subject.trial}", over, parts, placed, y)


def read_lanes(trial: TrialRecord, zero: float) -> list[tuple[str, list[Observation]]]:
    """Return a timeline row for each standby VIP: whether its reads were fresh, stale or failed over time.

    ``zero`` is the monotonic time of the fault.
    """
    last = next(iter(caused(trial)[-1:]), None)
    kinds = [(read, _read_kind(read, last if read.due >= zero else None)) for read in trial.reads]
    return [
        (f"reads, {vip}", [Observation(read.due, kind, f"role {kind}") for read, kind in kinds if read.vip == vip])
        for vip in trial.vips
    ]


def _dues(trial: TrialRecord) -> list[float]:
    """Return the monotonic times for which a trial's test writes and reads were scheduled."""
    return [beat.due for beats in (trial.writes, trial.reads, trial.own.served) for beat in beats]


def around(trial: TrialRecord) -> Chart | None:
    """Return a chart's time range, from just before the fault until service was stable; None without test traffic.

    The time is extended to the lost commits, the application's outages, and the time with two primaries.
    """
    dues = _dues(trial)
    if not dues:
        return None
    zero = trial.injected if trial.injected is not None else min(dues)
    lost = lost_writes(trial)
    shown = [zero, max(dues) if trial.stable is None else trial.stable]
    shown += [write.due for write in trial.writes if write.seq in lost]
    shown += [stretch.due for stretch in trial.own.served if stretch.first in lost or stretch.last in lost]
    shown += [t for outage in application_outages(trial) for t in (outage.began, outage.over or max(dues))]
    spans = [primary_spans(trial.probes, node) for node in trial.nodes]
    for first, second in (pair for ours, theirs in combinations(spans, 2) for pair in product(ours, theirs)):
        begin, end = max(first[0], second[0]), min(first[1], second[1])
        shown += [begin, end] if begin < end else []
    return lanes.chart(max(min(dues), min(shown) - BEFORE_S), min(max(dues), max(shown) + AFTER_S), zero)


def shown_writes(trial: TrialRecord, over: Chart) -> list[Write]:
    """Return the test writes within the time range ``over``, in order.

    Runs of successful writes that the history has only as a summary are expanded, each write with the run's longest
    latency.
    """
    writes = list(service_beats(trial))
    stretches = [stretch for stretch in trial.own.served if stretch.due <= over.end and stretch.t >= over.begin]
    for stretch in stretches if sum(stretch.last - stretch.first for stretch in stretches) <= MOST_BARS else ():
        step = (stretch.t - stretch.due) / max(1, stretch.last - stretch.first)
        for seq in range(stretch.first, stretch.last + 1):
            due = stretch.due + (seq - stretch.first) * step
            writes.append(Write(due + stretch.longest_s, stretch.instance, seq, due, due, "acknowledged"))
    return sorted((write for write in writes if over.shows(write.due)), key=lambda write: write.seq)


def lost_writes(trial: TrialRecord) -> frozenset[int]:
    """Return the sequence numbers of the trial's test writes that were acknowledged, but missing in the end."""
    counted = commits(trial.own)
    return counted.lost if counted else frozenset()


def write_kind(write: Write, lost: Container[int]) -> str:
    """Return a test write's CSS class: "lost" if its sequence number is in ``lost``, otherwise its outcome."""
    return "lost" if write.seq in lost else write.outcome


def _marks(verdict: Verdict) -> list[Mark]:
    """Return a timeline's vertical markers: the fault's injection, and the end of each observed failover phase."""
    injected = Mark(
        0.0,
        "injected",
        clean(verdict.subject.fault),
        clean(f"{verdict.subject.fault} of {verdict.subject.target} took effect"),
    )
    return [injected] + [
        Mark(verdict.anatomy.since_s + at, "phase", clean(f"{phase} {at:.1f} s"), "")
        for phase, at in verdict.anatomy.at.items()
        if at is not None
    ]


def _events(trial: TrialRecord, zero: float) -> list[Mark]:
    """Return timeline markers, in seconds since ``zero``, for a trial's fault, recovery, healing and restore."""
    milestones = (
        (trial.injected, "injected", trial.started.fault),
        (trial.stable, "phase", "stable"),
        (trial.healed, "phase", "healed"),
        (trial.restore.t if trial.restore else None, "phase", "restore"),
        (trial.healthy[-1] if trial.healthy else None, "phase", "healthy"),
    )
    return [
        Mark(t - zero, look, clean(what), between(t - zero, t - zero))
        for t, look, what in milestones
        if t is not None
    ]


def _away(over: Chart, verdict: Verdict, outage: Outage, y: float) -> Markup:
    """Shade a write outage in the timeline's row of writes at ``y``, with its duration as a label if that fits."""
    begin = over.at(max(outage.began, over.zero))
    end = over.at(outage.over) if outage.over is not None else over.x.right
    text = "no write" if verdict.service.reaction_s is None else f"no write for {seconds(verdict.service.reaction_s)}"
    parts = [
        element("rect", x=begin, y=y - 14, width=max(end - begin, 0.5), height=WRITES_HEIGHT + 14, class_="away")
    ]
    if end - begin > len(text) * CHARACTER + 12:
        parts.append(element("text", text, x=(begin + end) / 2, y=y - 3, class_="away-label mid"))
    return group(parts)


def _writes(over: Chart, writes: list[Write], y: float, lost: Container[int]) -> Markup:
    """Draw the timeline's row of test write latencies at ``y``; ``lost`` has the lost writes' sequence numbers."""
    base = y + WRITES_HEIGHT
    grid = element("use", href="#grid-writes", y=base)
    return group([_lane("writes", "latency of the answer", y), grid, write_bars(over, writes, base, lost)])


def write_bars(over: Chart, writes: list[Write], base: float, lost: Container[int]) -> Markup:
    """Draw an SVG bar for each test write, rising from ``base`` by its latency; the ``lost`` ones stand out."""
    beats = []
    for write in writes:
        took = write.t - write.due
        high = max(log_height(took, *LATENCY, WRITES_HEIGHT), LOST_HEIGHT if write.seq in lost else 3.0)
        beats.append(_Beat(high, write_kind(write, lost), write.error, write.seq, write.due - over.zero, took))
    return _bars(over, beats, base, "beat")


def _reads(over: Chart, vip: str, reads: list[Read], last: Outage | None, y: float) -> Markup:
    """Draw the timeline's row of the test reads through ``vip``, its top at ``y``: a bar for the age of each result.

    After the fault, a row that was written before the ``last`` outage counts as stale, however young it is.
    """
    base = y + READS_HEIGHT
    beats = []
    for read in reads:
        kind = _read_kind(read, last if read.due >= over.zero else None)
        high = max(log_height(read.age, *AGE, READS_HEIGHT), 3.0) if read.ok else READS_HEIGHT
        beats.append(_Beat(high, kind, read.error, read.seq, read.due - over.zero, read.age))
    grid = element("use", href="#grid-reads", y=base)
    return group([_lane("reads", f"{vip}: age of the answer", y), grid, _bars(over, beats, base, "read")])


def _read_kind(read: Read, after: Outage | None) -> str:
    """Classify a test read as fresh, stale or failed; a row written before the outage ``after`` counts as stale."""
    return "fresh" if is_good(read, after) else "stale" if read.ok else "failed"


def _bars(over: Chart, beats: list[_Beat], base: float, what: str) -> Markup:
    """Draw test writes (``what`` is "beat") or reads as SVG bars on the baseline ``base`` of the chart ``over``.

    Neighbours with the same outcome share a path. In the group's coordinates a bar is 1 wide, and the fault is at 0.
    """
    runs = (list(run) for _, run in groupby(beats, key=lambda one: (one.kind, one.error)))
    wide = (over.x.right - over.x.left) / (over.x.high - over.x.low) / RATE
    transform = f"translate({over.x(0.0):.1f} {base:.0f})scale({wide:.3f} 1)"
    return group((_path(run, what) for run in runs), transform=transform, class_="beats")


def _path(run: list[_Beat], what: str) -> Markup:
    """Draw consecutive test writes (``what`` is "beat") or reads of one outcome as one SVG path with a tooltip."""
    heights: dict[int, int] = {}
    for bar in run:
        column = round(bar.due * RATE)
        heights[column] = max(heights.get(column, 0), round(bar.high))
    title = element("title", clean(_hint(run, what)))
    return element("path", title, d=_steps(heights), class_=run[0].kind)


def _steps(heights: dict[int, int]) -> str:
    """Return the SVG path data that outlines a bar chart, given column → height; each column is 1 wide."""
    path = ""
    last, height, begin = 0, 0, 0
    for column, high in sorted(heights.items()):
        if not path or column != last + 1:
            path += (f"h{last + 1 - begin}V0" if path else "") + f"M{column} 0v-{high}"
            begin = column
        elif high != height:
            path += f"h{column - begin}v{height - high}"
            begin = column
        last, height = column, high
    return f"{path}h{last + 1 - begin}V0"


def _hint(run: list[_Beat], what: str) -> str:
    """Return the tooltip for consecutive test writes (``what`` is "beat") or reads that had the same outcome."""
    first, last = run[0], run[-1]
    least, most = min(bar.took for bar in run), max(bar.took for bar in run)
    when = between(first.due, last.due)
    if what == "beat":
        number = f"test write {first.seq}" if len(run) == 1 else f"test writes {first.seq}{NONE}{last.seq}"
        took = f"{least * 1000:.0f}" + (f" to {most * 1000:.0f}" if len(run) > 1 else "")
        text = f"{number} {WORDS.get(first.kind, first.kind)}, {when}, after {took} ms"
    else:
        text = f"{len(run)} reads {first.kind}, {when}"
        text += f", up to {most:.2f} s old" if first.kind != "failed" else ""
    return text + (f" ({first.error})" if first.error else "")


def _lane(name: str, what: str, y: float) -> Markup:
    """Draw the SVG caption of a timeline row at ``y``: ``name``, and below it ``what``, broken at its colon."""
    first, _, second = what.partition(": ")
    lines = [(name, "lane"), (clean(first), "axis"), (clean(second), "axis")]
    return group(
        element("text", text, x=8, y=y + 11 + 15 * index, class_=kind)
        for index, (text, kind) in enumerate(lines)
        if text
    )


def _grid(name: str, ticks: Iterable[tuple[float, str]], within: tuple[float, float], height: float) -> Markup:
    """Draw the SVG grid with the id ``name``: a line per (value, label) tick, on a logarithmic range ``within``."""
    parts = []
    for value, label in ticks:
        y = -log_height(value, *within, height)
        parts.append(element("line", x1=LEFT, x2=RIGHT, y1=y, y2=y, class_="grid"))
        parts.append(element("text", label, x=LEFT - 6, y=y + 4, class_="axis end"))
    parts.append(element("line", x1=LEFT, x2=RIGHT, y1=0, y2=0, class_="base"))
    return group(parts, id=name)


# The load in the chart of a trial: transactions that were acknowledged, on the same axis as the beats.

LOAD_HEIGHT = 60.0


def throughput(over: Chart, load: Sequence[LoadServed], y: float) -> Markup:
    """Draw the timeline's row of the background load's commits per second as SVG, its top at ``y``."""
    parts = [sample for sample in load if sample.t > over.begin and sample.due < over.end]
    rates = [acknowledged(sample) / max(sample.t - sample.due, 0.001) for sample in parts]
    most = max([*rates, 1.0])
    base = y + LOAD_HEIGHT
    steps = []
    for sample, rate in zip(parts, rates, strict=True):
        begin, end, high = over.at(sample.due), over.at(sample.t), rate / most * LOAD_HEIGHT
        if end <= begin or high <= 0:
            continue
        tooltip = f"{load_in_short(served([sample]))}, {between(sample.due - over.zero, sample.t - over.zero)}"
        steps.append(
            element(
                "rect",
                element("title", tooltip),
                x=begin,
                y=base - high,
                width=end - begin,
                height=high,
                class_="load",
            )
        )
    return group(
        (
            element("text", "load", x=8, y=y + 11, class_="lane"),
            element("text", "commits per second", x=8, y=y + 26, class_="axis"),
            element("line", x1=LEFT, x2=RIGHT, y1=y, y2=y, class_="grid"),
            element("text", f"{most:.0f}", x=LEFT - 6, y=y + 4, class_="axis end"),
            *steps,
            element("line", x1=LEFT, x2=RIGHT, y1=base, y2=base, class_="base"),
        )
    )
