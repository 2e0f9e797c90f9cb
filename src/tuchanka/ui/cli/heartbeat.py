"""``tuchanka heartbeat``: writes and reads, live on a terminal."""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Callable
from typing import Annotated

import typer
from rich.console import Console
from rich.live import Live

from tuchanka.api.opening import open_as_deployed
from tuchanka.api.running import run
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.measure.events.history import to_json
from tuchanka.measure.events.kinds import WORDS, Event, Read, Write
from tuchanka.measure.heartbeat.config import Config
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import seconds_of, settings
from tuchanka.ui.cli.output import show
from tuchanka.ui.tui.heartbeat import Beats, heartbeat_view

REDRAW_S = 0.25


async def watch_heartbeat(deployment: Deployment, config: Config, count: Callable[[Event], None]) -> None:
    """Run the heartbeat client with a live view for ``config``'s duration, and pass each event to ``count``."""
    beats = Beats(config)
    console = Console()

    def take(event: Event) -> None:
        beats.feed(event)
        count(event)

    # Drawn by us, not by Live's own thread, which would read figures that are just being changed.
    with Live(console=console, auto_refresh=False, vertical_overflow="ellipsis") as live:
        async with recording(deployment, config, take) as ended:
            while not ended.done():
                live.update(heartbeat_view(beats, width=console.width), refresh=True)
                await asyncio.wait([ended], timeout=REDRAW_S)
            live.update(heartbeat_view(beats, width=console.width), refresh=True)
            await ended


class _Tally:
    """Counts the heartbeat's events for a line a second."""

    def __init__(self, instances: list[str]) -> None:
        self.writes: dict[str, Counter[str]] = {name: Counter() for name in instances}
        self.reads: dict[str, Counter[str]] = {name: Counter() for name in instances}
        self.oldest = dict.fromkeys(instances, 0.0)
        self.shown = time.monotonic()

    def feed(self, event: Event) -> None:
        """Count an event, and print the totals at most once a second."""
        self.count(event)
        if time.monotonic() - self.shown >= 1:
            self.show()

    def count(self, event: Event) -> None:
        match event:
            case Write():
                self.writes[event.instance][WORDS.get(event.outcome, event.outcome)] += 1
            case Read():
                self.reads[event.instance]["read" if event.ok else "not read"] += 1
                self.oldest[event.instance] = max(self.oldest[event.instance], event.age)

    def show(self) -> None:
        """Print a line per instance of everything so far."""
        for name, counter in self.writes.items():
            counts = ", ".join(f"{number} {what}" for what, number in (*counter.items(), *self.reads[name].items()))
            show(f"{name}: {counts or 'nothing yet'}, oldest read {self.oldest[name]:.2f} s")
        self.shown = time.monotonic()


def heartbeat(
    context: typer.Context,
    instances: Annotated[list[str] | None, typer.Argument(help="The names of instances.", show_default="all")] = None,
    rate: Annotated[
        float | None, typer.Option(min=0.1, max=100, help="Test writes per second.", show_default="the topology's")
    ] = None,
    duration: Annotated[
        str | None, typer.Option(help="How long to run: 90s, 20m, 1h30m.", show_default="until Ctrl-C")
    ] = None,
) -> None:
    """Write and read through the VIPs continuously, and show the results; --json prints every event.

    Without --json, the exit status is 1 if any write was not acknowledged.
    """
    duration_s = None if duration is None else seconds_of(duration)
    deployment = open_as_deployed(call_of(context), with_secrets=True)
    every = [instance.name for cluster in deployment.topology.clusters for instance in cluster.instances]
    names = list(dict.fromkeys(instances or every))
    pairs = [(deployment.topology.cluster_with_instance(name), name) for name in names]
    config = configure(deployment, [(c, c.instance(name)) for c, name in pairs], rate=rate, duration_s=duration_s)
    tally = _Tally(names)

    async def record() -> None:
        sink = (lambda event: typer.echo(to_json(event))) if settings(context).json else tally.feed
        async with recording(deployment, config, sink) as ended:
            await ended

    live = sys.stdout.isatty() and not settings(context).json
    try:
        run(watch_heartbeat(deployment, config, tally.count) if live else record())
    except KeyboardInterrupt:
        if duration is not None:
            raise
    if not settings(context).json:
        tally.show()
    if not settings(context).json and any(set(c) != {"acknowledged"} for c in tally.writes.values()):
        raise typer.Exit(1)
