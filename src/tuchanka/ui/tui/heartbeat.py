"""The heartbeat's last minute: what came of every beat, second by second, and how people read it. No I/O."""

import math
from collections import Counter
from dataclasses import dataclass, field

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from tuchanka.measure.analysis.outages import FRESH_S
from tuchanka.measure.events.kinds import WORDS, Event, Read, RoleProbe, Write
from tuchanka.measure.heartbeat.config import Config

MINUTE_S = 60
# The worst of a second is what is shown of it.
WORST = ("indeterminate", "refused", "warned", "not read", "stale", "acknowledged", "read")


@dataclass(slots=True)
class Second:
    """One second of one row: outcomes, and of those that came through the latencies or ages in seconds."""

    outcomes: Counter[str] = field(default_factory=Counter)
    figures: list[float] = field(default_factory=list)

    @property
    def worst(self) -> str:
        """The outcome to show; empty where no beat ended."""
        return next((outcome for outcome in WORST if self.outcomes[outcome]), "")


@dataclass(slots=True)
class BeatRow:
    """One writer or reader: its last minute by whole seconds, and counts since the start."""

    seconds: dict[int, Second] = field(default_factory=dict)
    totals: Counter[str] = field(default_factory=Counter)
    error: str = ""

    def add(self, t: float, outcome: str, figure: float | None, error: str) -> None:
        """Count one beat; seconds that are over a minute ago are forgotten."""
        now = math.floor(t)
        second = self.seconds.setdefault(now, Second())
        second.outcomes[outcome] += 1
        if figure is not None:
            second.figures.append(figure)
        self.totals[outcome] += 1
        self.error = error or self.error
        for old in [one for one in self.seconds if one <= now - MINUTE_S]:
            del self.seconds[old]

    def last(self, now: float, seconds: int) -> list[Second]:
        """Return the last whole seconds before ``now``, oldest first; one without a beat is empty."""
        end = math.floor(now)
        return [self.seconds.get(number, Second()) for number in range(end - seconds, end)]

    def figures(self, now: float) -> list[float]:
        """Return the latencies or ages of the last minute, smallest first."""
        return sorted(figure for second in self.last(now, MINUTE_S) for figure in second.figures)


@dataclass(slots=True)
class InstanceBeats:
    """Everything of one instance; ``roles`` maps a node to what it last answered."""

    writer: BeatRow
    readers: dict[str, BeatRow]
    roles: dict[str, str]


class Beats:
    """Takes the recorder's events."""

    def __init__(self, config: Config) -> None:
        self.t = 0.0
        self.instances = {
            one.name: InstanceBeats(
                BeatRow(), {reader.vip: BeatRow() for reader in one.readers}, {probe.node: "" for probe in one.probes}
            )
            for one in config.instances
        }

    def feed(self, event: Event) -> None:
        """Take one event."""
        self.t = max(self.t, event.t)
        match event:
            case Write():
                came = event.t - event.sent if event.outcome in {"acknowledged", "warned"} else None
                self.instances[event.instance].writer.add(event.t, event.outcome, came, event.error)
            case Read():
                fresh = "read" if event.age <= FRESH_S else "stale"
                outcome, age = (fresh, event.age) if event.ok else ("not read", None)
                self.instances[event.instance].readers[event.vip].add(event.t, outcome, age, event.error)
            case RoleProbe():
                self.instances[event.instance].roles[event.node] = event.role


def quantile(ordered: list[float], part: float) -> float:
    """Return the value that ``part`` of the ordered values don't exceed."""
    return ordered[min(len(ordered) - 1, math.ceil(part * len(ordered)) - 1)] if ordered else math.nan


BLOCKS = "▁▂▃▄▅▆▇█"
COLOURS = {
    "acknowledged": "green",
    "warned": "bold red",
    "refused": "yellow",
    "indeterminate": "magenta",
    "read": "cyan",
    "stale": "yellow",
    "not read": "red",
}
ROLES = {"primary": "bold green", "standby": "cyan", "unreachable": "red", "": "dim"}
# The least and the most that the height of a block tells apart, in seconds.
LOWEST_S, HIGHEST_S = 0.001, 1.0
# What stands beside the sparkline.
OTHER_COLUMNS = 62
ERROR_SECONDS = 10
# A terminal narrower than this gets the short words.
NARROW = 120
SHORT = {"acknowledged": "ack", "warned": "warn", "refused": "ref", "indeterminate": "uncl", "not read": "none"}


def heartbeat_view(beats: Beats, *, width: int) -> RenderableType:
    """Return every instance with its writer, its readers, and which role each node says it has.

    A block is a second, the newest on the right. Its height is the longest latency of a write, or the oldest age of
    a read; its colour the worst outcome.
    """
    seconds = max(10, min(MINUTE_S, width - OTHER_COLUMNS))
    # One width for all instances, so that the same second stands below itself.
    names = max(len(what) for name, instance in beats.instances.items() for what, _ in _named(name, instance))
    parts: list[RenderableType] = []
    for name, instance in beats.instances.items():
        table = _table(names)
        for what, row in _named(name, instance):
            table.add_row(what, *_cells(row, beats.t, seconds, short=width < NARROW))
        parts += [_heading(name, instance), table, *_errors(instance, beats.t)]
    return Group(*parts, legend(seconds))


def legend(seconds: int) -> Text:
    """Return what the colours mean."""
    text = Text(f"last {seconds} s, a second each; ", "dim")
    for outcome, colour in COLOURS.items():
        text.append("█ ", colour).append(f"{WORDS.get(outcome, outcome)}  ", "dim")
    return text.append(" Ctrl-C ends", "dim")


def duration(seconds: float) -> str:
    """Return a latency or an age, in milliseconds up to a second."""
    if math.isnan(seconds):
        return "-"
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{seconds:.1f} s"


def sparkline(seconds: list[Second]) -> Text:
    """Return one block a second."""
    text = Text(no_wrap=True)
    for second in seconds:
        worst = second.worst
        if not worst:
            text.append(" ")
        elif worst in {"acknowledged", "warned", "read", "stale"}:
            text.append(block(max(second.figures)), COLOURS[worst])
        else:
            text.append(BLOCKS[-1], COLOURS[worst])
    return text


def block(seconds: float) -> str:
    """Return the block whose height is this long, on a logarithmic scale."""
    clipped = min(max(seconds, LOWEST_S), HIGHEST_S)
    share_of_height = math.log(clipped / LOWEST_S) / math.log(HIGHEST_S / LOWEST_S)
    return BLOCKS[min(int(share_of_height * len(BLOCKS)), len(BLOCKS) - 1)]


def _heading(name: str, instance: InstanceBeats) -> Text:
    text = Text(no_wrap=True, overflow="ellipsis").append(f"{name}  ", "bold")
    for node, role in instance.roles.items():
        text.append(f"{node} ", "dim").append(f"{role or 'not asked yet'}  ", ROLES[role])
    primaries = [node for node, role in instance.roles.items() if role == "primary"]
    if len(primaries) > 1:
        text.append("TWO PRIMARIES", "bold white on red")
    return text


def _named(name: str, instance: InstanceBeats) -> list[tuple[str, BeatRow]]:
    return [
        (f"write {name}", instance.writer),
        *((f"read {vip}", reader) for vip, reader in instance.readers.items()),
    ]


def _table(names: int) -> Table:
    table = Table(box=None, padding=(0, 1), header_style="dim")
    table.add_column("", min_width=names, no_wrap=True)
    table.add_column("", no_wrap=True)
    for heading in ("last", "median", "longest"):
        table.add_column(heading, justify="right", min_width=7, no_wrap=True)
    table.add_column("so far")
    return table


def _cells(row: BeatRow, now: float, seconds: int, *, short: bool) -> tuple[Text | str, ...]:
    recent = row.last(now, seconds)
    newest = next((second.figures[-1] for second in reversed(recent) if second.figures), math.nan)
    figures = row.figures(now)
    so_far = Text(" " if short else ", ").join(
        Text(f"{number} {(SHORT if short else WORDS).get(outcome, outcome)}", COLOURS[outcome])
        for outcome, number in sorted(row.totals.items())
    )
    return (
        sparkline(recent),
        duration(newest),
        duration(quantile(figures, 0.5)),
        duration(quantile(figures, 1.0)),
        so_far,
    )


def _errors(instance: InstanceBeats, now: float) -> list[Text]:
    """Return the newest error of each row that had one a moment ago."""
    rows = {"write": instance.writer, **instance.readers}
    return [
        Text(f"  {what}: {row.error}", "red", no_wrap=True, overflow="ellipsis")
        for what, row in rows.items()
        if row.error
        and any(
            second.worst in {"warned", "refused", "indeterminate", "not read"}
            for second in row.last(now, ERROR_SECONDS)
        )
    ]
