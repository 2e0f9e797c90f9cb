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
    """Return what the charts refer to; it stands once on the page."""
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
    """Return the look of a run of beats: each is one wide, with a gap to the next."""
    beat = element("rect", x="0.13", width="0.74", height="2", class_=kind)
    size = {"patternUnits": "userSpaceOnUse"}
    return element("pattern", beat, id=f"beats-{kind}", width="1", height="2", **size)


def timeline(trial: TrialRecord, verdict: Verdict) -> Markup | None:
    """Return every beat around the fault, the roles and the addresses; None where nothing was recorded."""
    over = around(trial)
    if over is None:
        return None
    placed, top = lanes.marks(over, _marks(verdict))
    parts: list[Markup] = []
    y = top + 22
    last = next(iter(caused(trial)[-1:]), None)
    if last:
        parts.append(_away(over, verdict, last, y))
    parts.append(_writes(over, shown_writes(trial, over), y, lost_writes(trial)))
    y += WRITES_HEIGHT + GAP
    if trial.own.load:
        parts.append(throughput(over, trial.own.load, y))
        y += LOAD_HEIGHT + GAP
    for vip in trial.vips:
        own = [one for one in trial.reads if one.vip == vip and over.shows(one.due)]
        parts.append(_reads(over, vip, own, last, y))
        y += READS_HEIGHT + GAP
    found, y = lanes.lanes(over, [*lanes.application(trial), *lanes.roles(trial), *lanes.addresses(trial)], y - 8)
    title = f"Writes, reads and roles around the fault of trial {verdict.subject.trial}"
    return lanes.frame(title, over, parts + found, placed, y)


def overview(trial: TrialRecord, verdict: Verdict) -> Markup | None:
    """Return the whole trial, from its start to its end, in bands; None where nothing was recorded."""
    dues = _dues(trial)
    if not dues:
        return None
    zero = trial.injected if trial.injected is not None else min(dues)
    over = lanes.chart(min(dues), max([*dues, *trial.healthy]), zero)
    placed, top = lanes.marks(over, _events(trial, zero))
    lost = lost_writes(trial)
    kinds = [(write.due, write_kind(write, lost)) for write in trial.writes]
    found = [("writes", [Observation(due, kind, f"role {kind}") for due, kind in kinds]), *lanes.application(trial)]
    found += [*read_lanes(trial, zero), *lanes.roles(trial), *lanes.addresses(trial), *lanes.streams(trial)]
    parts, y = lanes.lanes(over, found, top + 12)
    return lanes.frame(f"All of trial {verdict.subject.trial}", over, parts, placed, y)


def read_lanes(trial: TrialRecord, zero: float) -> list[tuple[str, list[Observation]]]:
    """Return a lane for every VIP that was read through: fresh, stale or failed."""
    last = next(iter(caused(trial)[-1:]), None)
    kinds = [(read, _read_kind(read, last if read.due >= zero else None)) for read in trial.reads]
    return [
        (f"reads, {vip}", [Observation(read.due, kind, f"role {kind}") for read, kind in kinds if read.vip == vip])
        for vip in trial.vips
    ]


def _dues(trial: TrialRecord) -> list[float]:
    return [beat.due for beats in (trial.writes, trial.reads, trial.own.served) for beat in beats]


def around(trial: TrialRecord) -> Chart | None:
    """Return the time from shortly before the fault until the service was stable; None without a beat.

    The time is extended to the lost commits, the application's outages, and the time with two primaries.
    """
    dues = _dues(trial)
    if not dues:
        return None
    zero = trial.injected if trial.injected is not None else min(dues)
    lost = lost_writes(trial)
    shown = [zero, max(dues) if trial.stable is None else trial.stable]
    shown += [write.due for write in trial.writes if write.seq in lost]
    shown += [calm.due for calm in trial.own.served if calm.first in lost or calm.last in lost]
    shown += [t for outage in application_outages(trial) for t in (outage.began, outage.over or max(dues))]
    spans = [primary_spans(trial.probes, node) for node in trial.nodes]
    for first, second in (pair for ours, theirs in combinations(spans, 2) for pair in product(ours, theirs)):
        begin, end = max(first[0], second[0]), min(first[1], second[1])
        shown += [begin, end] if begin < end else []
    return lanes.chart(max(min(dues), min(shown) - BEFORE_S), min(max(dues), max(shown) + AFTER_S), zero)


def shown_writes(trial: TrialRecord, over: Chart) -> list[Write]:
    """Return the writes that a chart shows. Calm writes that were recorded as a stretch have its longest latency."""
    writes = list(service_beats(trial))
    stretches = [calm for calm in trial.own.served if calm.due <= over.end and calm.t >= over.begin]
    for calm in stretches if sum(calm.last - calm.first for calm in stretches) <= MOST_BARS else ():
        step = (calm.t - calm.due) / max(1, calm.last - calm.first)
        for seq in range(calm.first, calm.last + 1):
            due = calm.due + (seq - calm.first) * step
            writes.append(Write(due + calm.longest_s, calm.instance, seq, due, due, "acknowledged"))
    return sorted((write for write in writes if over.shows(write.due)), key=lambda write: write.seq)


def lost_writes(trial: TrialRecord) -> frozenset[int]:
    """Return the numbers of the trial's writes that were acknowledged, and were missing in the end."""
    found = commits(trial.own)
    return found.lost if found else frozenset()


def write_kind(write: Write, lost: Container[int]) -> str:
    """Return the class of a write's colour."""
    return "lost" if write.seq in lost else write.outcome


def _marks(verdict: Verdict) -> list[Mark]:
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
    told = (
        (trial.injected, "injected", trial.started.fault),
        (trial.stable, "phase", "stable"),
        (trial.healed, "phase", "healed"),
        (trial.restore.t if trial.restore else None, "phase", "restore"),
        (trial.healthy[-1] if trial.healthy else None, "phase", "healthy"),
    )
    return [Mark(t - zero, look, clean(what), between(t - zero, t - zero)) for t, look, what in told if t is not None]


def _away(over: Chart, verdict: Verdict, outage: Outage, y: float) -> Markup:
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
    base = y + WRITES_HEIGHT
    grid = element("use", href="#grid-writes", y=base)
    return group([_lane("writes", "latency of the answer", y), grid, write_bars(over, writes, base, lost)])


def write_bars(over: Chart, writes: list[Write], base: float, lost: Container[int]) -> Markup:
    """Return a bar for each write, as high as its answer took; a lost write is high enough to be noticed."""
    beats = []
    for one in writes:
        took = one.t - one.due
        high = max(log_height(took, *LATENCY, WRITES_HEIGHT), LOST_HEIGHT if one.seq in lost else 3.0)
        beats.append(_Beat(high, write_kind(one, lost), one.error, one.seq, one.due - over.zero, took))
    return _bars(over, beats, base, "beat")


def _reads(over: Chart, vip: str, reads: list[Read], last: Outage | None, y: float) -> Markup:
    """Draw how old each answer was; after an outage a row from before it is old, however young."""
    base = y + READS_HEIGHT
    beats = []
    for one in reads:
        kind = _read_kind(one, last if one.due >= over.zero else None)
        high = max(log_height(one.age, *AGE, READS_HEIGHT), 3.0) if one.ok else READS_HEIGHT
        beats.append(_Beat(high, kind, one.error, one.seq, one.due - over.zero, one.age))
    grid = element("use", href="#grid-reads", y=base)
    return group([_lane("reads", f"{vip}: age of the answer", y), grid, _bars(over, beats, base, "read")])


def _read_kind(read: Read, after: Outage | None) -> str:
    return "fresh" if is_good(read, after) else "stale" if read.ok else "failed"


def _bars(over: Chart, beats: list[_Beat], base: float, what: str) -> Markup:
    """Return the beats in their own coordinates: one beat is one wide, the first after the fault begins at 0."""
    runs = (list(run) for _, run in groupby(beats, key=lambda one: (one.kind, one.error)))
    wide = (over.x.right - over.x.left) / (over.x.high - over.x.low) / RATE
    transform = f"translate({over.x(0.0):.1f} {base:.0f})scale({wide:.3f} 1)"
    return group((_path(run, what) for run in runs), transform=transform, class_="beats")


def _path(run: list[_Beat], what: str) -> Markup:
    heights: dict[int, int] = {}
    for one in run:
        column = round(one.due * RATE)
        heights[column] = max(heights.get(column, 0), round(one.high))
    title = element("title", clean(_hint(run, what)))
    return element("path", title, d=_steps(heights), class_=run[0].kind)


def _steps(heights: dict[int, int]) -> str:
    """Return the outline of columns that are one wide; neighbours of the same height are one step."""
    found = ""
    last, height, begin = 0, 0, 0
    for column, high in sorted(heights.items()):
        if not found or column != last + 1:
            found += (f"h{last + 1 - begin}V0" if found else "") + f"M{column} 0v-{high}"
            begin = column
        elif high != height:
            found += f"h{column - begin}v{height - high}"
            begin = column
        last, height = column, high
    return f"{found}h{last + 1 - begin}V0"


def _hint(run: list[_Beat], what: str) -> str:
    first, last = run[0], run[-1]
    least, most = min(one.took for one in run), max(one.took for one in run)
    when = between(first.due, last.due)
    if what == "beat":
        number = f"test write {first.seq}" if len(run) == 1 else f"test writes {first.seq}{NONE}{last.seq}"
        took = f"{least * 1000:.0f}" + (f" to {most * 1000:.0f}" if len(run) > 1 else "")
        said = f"{number} {WORDS.get(first.kind, first.kind)}, {when}, after {took} ms"
    else:
        said = f"{len(run)} reads {first.kind}, {when}"
        said += f", up to {most:.2f} s old" if first.kind != "failed" else ""
    return said + (f" ({first.error})" if first.error else "")


def _lane(name: str, what: str, y: float) -> Markup:
    first, _, second = what.partition(": ")
    lines = [(name, "lane"), (clean(first), "axis"), (clean(second), "axis")]
    return group(
        element("text", text, x=8, y=y + 11 + 15 * index, class_=kind)
        for index, (text, kind) in enumerate(lines)
        if text
    )


def _grid(name: str, ticks: Iterable[tuple[float, str]], within: tuple[float, float], height: float) -> Markup:
    """Return the grid of a lane whose base is at 0."""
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
    """Return the lane of the load, its top at ``y``."""
    parts = [one for one in load if one.t > over.begin and one.due < over.end]
    rates = [acknowledged(one) / max(one.t - one.due, 0.001) for one in parts]
    most = max([*rates, 1.0])
    base = y + LOAD_HEIGHT
    steps = []
    for one, rate in zip(parts, rates, strict=True):
        begin, end, high = over.at(one.due), over.at(one.t), rate / most * LOAD_HEIGHT
        if end <= begin or high <= 0:
            continue
        said = f"{load_in_short(served([one]))}, {between(one.due - over.zero, one.t - over.zero)}"
        steps.append(
            element(
                "rect", element("title", said), x=begin, y=base - high, width=end - begin, height=high, class_="load"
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
