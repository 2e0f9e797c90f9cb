"""The live view of clusters: the state of each as ``status`` shows it, what changed meanwhile, and its keys."""

import asyncio
import os
import re
import sys
import termios
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from rich.console import Console, Group, RenderableType
from rich.rule import Rule
from rich.segment import Segment, SegmentLines
from rich.text import Text

from tuchanka.api.watching import ClusterWatch, Seen
from tuchanka.base.waiting import both, together
from tuchanka.cluster.changes import Change, compare_findings, compare_primaries, describe_event
from tuchanka.cluster.event_feed import EventFeed
from tuchanka.ui.tui.cluster_state import service_table, state_view

# What terminals send, ECMA-48 and xterm's variants: https://invisible-island.net/xterm/ctlseqs/ctlseqs.html
_KEY = re.compile(rb"\x1b\[[0-9;]*[A-Za-z~]|\x1bO[A-Z]|[\x00-\xff]", re.DOTALL)
_NAMES = {
    **{b"\x1b" + begin + b"A": "up" for begin in (b"[", b"O")},
    **{b"\x1b" + begin + b"B": "down" for begin in (b"[", b"O")},
    **{b"\x1b" + end: "home" for end in (b"[H", b"OH", b"[1~", b"[7~")},
    **{b"\x1b" + end: "end" for end in (b"[F", b"OF", b"[4~", b"[8~")},
    b"\x1b[5~": "page up",
    b"\x1b[6~": "page down",
    b"\t": "tab",
    b" ": "space",
}
HANG_UP = "hang-up"


def key_names(data: bytes) -> list[str]:
    """Return the keys in a terminal's input: by their name, or as the printable character. Pure."""
    keys = [_NAMES.get(sequence) or sequence.decode("ascii", "ignore") for sequence in _KEY.findall(data)]
    return [key for key in keys if key and key.isprintable()]


@contextmanager
def keys_pressed(take: Callable[[str], None]) -> Iterator[None]:
    """Call ``take`` with every key while the context lasts, and with ``HANG_UP`` when the terminal is gone.

    Ctrl-C interrupts as always; Ctrl-Z does nothing, as it would leave the terminal in this state.
    """
    terminal = sys.stdin.fileno()
    loop = asyncio.get_running_loop()
    before = termios.tcgetattr(terminal)
    modes = termios.tcgetattr(terminal)
    modes[3] &= ~(termios.ICANON | termios.ECHO)
    modes[6][termios.VSUSP] = os.fpathconf(terminal, "PC_VDISABLE").to_bytes(1, sys.byteorder)

    def read() -> None:
        try:
            data = os.read(terminal, 1024)
        except OSError:  # a terminal that was closed
            data = b""
        for key in key_names(data) if data else [HANG_UP]:
            take(key)

    termios.tcsetattr(terminal, termios.TCSADRAIN, modes)
    loop.add_reader(terminal, read)
    try:
        yield
    finally:
        loop.remove_reader(terminal)
        with suppress(termios.error):  # the terminal is gone
            termios.tcsetattr(terminal, termios.TCSAFLUSH, before)


INTERVAL_S = 1.0
STYLES = {"good": "green", "bad": "bold red", "plain": ""}
MARKS = {"good": "✓", "bad": "✗", "plain": "·"}


Look = Callable[[], Awaitable[tuple[Seen, list[Change]]]]
"""Observes the clusters, and also returns what has happened since the last call."""


class ChangeWatch:
    """Adds to each look of a watch the nodes' new events, and the findings that have come or gone."""

    def __init__(self, watch: ClusterWatch) -> None:
        self._watch = watch
        self._feeds = {cluster.name: EventFeed(watch.deployment, cluster, time.time()) for cluster in watch.chosen}
        self._last: Seen | None = None

    async def look(self) -> tuple[Seen, list[Change]]:
        """Observe the clusters; return their state, and the events and changes since the previous call."""
        seen, events = await both(self._watch.look(), together(*(feed.read_new() for feed in self._feeds.values())))
        changes = [
            describe_event(cluster, event)
            for cluster, new_events in zip(self._feeds, events, strict=True)
            for event in new_events
        ]
        last, self._last = self._last or seen, seen
        for before, after in zip(last.states, seen.states, strict=True):
            if self._watch.deployment.topology.adopted:
                changes += compare_primaries(before, after)
            changes += compare_findings(after.name, last.findings[after.name], seen.findings[after.name])
        return seen, changes


def change_line(change: Change, when: str) -> Text:
    """Return a change as a line of the log."""
    return Text.assemble(
        (f"{when} ", "dim"),
        (f"{MARKS[change.tone]} ", STYLES[change.tone]),
        (f"{change.cluster}  ", "dim"),
        (change.text, STYLES[change.tone]),
    )


HELP = " q quit   space pause   e more changes   ↑ ↓ PgUp PgDn scroll   Tab scroll the other part"
CHANGES = 1000
# Lines for the changes where they were not given half of the screen.
FEW_CHANGES = 9
# The time, the line between the parts, and the keys.
FRAME = 3
Lines = list[list[Segment]]


@dataclass(slots=True)
class Pane:
    """A part of the screen: ``first`` is the line of its content that is shown at its top.

    A pane that ``follows`` shows the end of its content, until the user scrolls it away from there.
    """

    first: int = 0
    height: int = 1
    length: int = 0
    follows: bool = False

    @property
    def last(self) -> int:
        """The largest scroll offset: the index of the top line when the end of the content is shown."""
        return max(0, self.length - self.height)

    def scroll(self, key: str) -> None:
        """Scroll as the key says."""
        moved = {
            "up": self.first - 1,
            "down": self.first + 1,
            "page up": self.first - self.height,
            "page down": self.first + self.height,
            "home": 0,
            "end": self.last,
        }
        self.first = min(max(0, moved.get(key, self.first)), self.last)

    def window(self, content: Lines, height: int) -> Lines:
        """Return the visible part of the content, padded to ``height`` lines; follow its end if asked to."""
        at_end = self.first >= self.last
        self.height, self.length = height, len(content)
        self.first = self.last if self.follows and at_end else min(self.first, self.last)
        shown = content[self.first : self.first + height]
        return shown + [[] for _ in range(height - len(shown))]


class Mon:
    """What is shown: the last look at each cluster, and the changes. Keys come in, a screen comes out."""

    def __init__(self, names: list[str]) -> None:
        self.paused = False
        self._clusters: dict[str, RenderableType] = {name: Text(f"{name}: looking …") for name in names}
        self._services = Group()
        self._log: deque[Text] = deque(maxlen=CHANGES)
        self._when = "looking …"
        self._half = False
        self._panes = (Pane(), Pane(follows=True))
        self._scrolled = 0

    def show(self, seen: Seen, changes: Iterable[Change], when: str) -> None:
        """Store the clusters' state observed at ``when`` for the next ``draw``, and append the changes to the log."""
        for state in seen.states:
            self._clusters[state.name] = state_view(state, seen.map_texts(state.name))
        self._services = service_table(seen.services) if seen.services else Group()
        self._log.extend(change_line(change, when) for change in changes)
        self._when = when

    def press(self, key: str) -> None:
        """Handle a key: pause, resize the log, switch panes, or scroll. Other keys are ignored."""
        match key:
            case "space":
                self.paused = not self.paused
            case "e":
                self._half = not self._half
            case "tab":
                self._scrolled = 1 - self._scrolled
            case _:
                self._panes[self._scrolled].scroll(key)

    def draw(self, console: Console) -> RenderableType:
        """Return the whole screen, for a terminal of this size."""
        _, height = console.size
        below = min(height // 2 if self._half else min(FEW_CHANGES, height // 3), max(0, height - FRAME - 1))
        upper, lower = self._panes
        clusters = upper.window(
            _lines(console, Group(*self._clusters.values(), self._services)), max(1, height - below - FRAME)
        )
        changes = lower.window(_lines(console, Group(*self._log)), below)
        return SegmentLines(
            [
                *_lines(console, Text(self._when + ("  paused" if self.paused else ""), "dim")),
                *clusters,
                *_lines(console, self._rule()),
                *changes,
                *_lines(console, Text(HELP, "reverse", no_wrap=True, overflow="ellipsis")),
            ][:height],
            new_lines=True,
        )

    def _rule(self) -> Rule:
        """Return the line between the two panes, which says what part of each is visible."""
        titles = []
        for pane, what in zip(self._panes, ("clusters", "changes"), strict=True):
            hidden = pane.length - pane.height
            more = f", lines {pane.first + 1} to {pane.first + pane.height} of {pane.length}" if hidden > 0 else ""
            titles.append(Text(f"{what}{more}", "bold" if pane is self._panes[self._scrolled] else "dim"))
        return Rule(Text("  ").join(titles), align="left", style="dim")


def _lines(console: Console, what: RenderableType) -> Lines:
    """Render something at the console's width, without a limit on its height."""
    return console.render_lines(what, console.options.update(height=None), pad=True)
