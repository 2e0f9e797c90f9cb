"""``tuchanka mon``: the state of the clusters, live."""

import asyncio
import json
import signal
import sys
import time
from collections.abc import Callable
from functools import partial

import typer
from rich.console import Console
from rich.live import Live

from tuchanka.api.running import run
from tuchanka.api.watching import watch_clusters
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.tui.mon import HANG_UP, INTERVAL_S, MARKS, ChangeWatch, Look, Mon, keys_pressed

# Not a key: something else is to be shown.
_REDRAW = ""


def mon(context: typer.Context, clusters: Clusters = None) -> None:
    """Monitor the clusters live; without a terminal, or with --json, print a line for each change.

    The list of changes has the nodes' events and each new finding; for an adopted cluster, it has the events in the
    journal and each change of a primary.

    Keys: q quits, the space bar pauses, e enlarges the list of changes, and Tab selects the pane to scroll.
    """
    ours = settings(context)
    watching = watch_clusters(call_of(context), clusters, str if ours.json else partial(worded, ours))
    watch(ChangeWatch(watching).look, [cluster.name for cluster in watching.chosen], as_json=ours.json)


def watch(look: Look, names: list[str], *, as_json: bool) -> None:
    """Show the clusters that ``look`` observes until Ctrl-C or ``q``: live on a terminal, otherwise as lines."""
    on_terminal = sys.stdout.isatty() and sys.stdin.isatty() and not as_json
    try:
        run(_show_live(look, names) if on_terminal else _print_changes(look, as_json=as_json))
    except KeyboardInterrupt:
        return


async def _show_live(look: Look, names: list[str]) -> None:
    """Show the full-screen view of the named clusters until ``q`` is pressed or the observer ``look`` raises."""
    keys: asyncio.Queue[str] = asyncio.Queue()
    console = Console()
    with Live(console=console, screen=True, auto_refresh=False) as live, keys_pressed(keys.put_nowait):
        asyncio.get_running_loop().add_signal_handler(signal.SIGWINCH, keys.put_nowait, _REDRAW)
        await drive(Mon(names), look, keys, lambda mon: live.update(mon.draw(console), refresh=True))


async def drive(
    mon: Mon, look: Look, keys: asyncio.Queue[str], draw: Callable[[Mon], None], *, interval_s: float = INTERVAL_S
) -> None:
    """Run the view's loop: poll ``look``, handle keys, and redraw, until ``q``; an error of ``look`` is raised."""

    async def look_again() -> None:
        while True:
            if not mon.paused:
                mon.show(*await look(), time.strftime("%H:%M:%S"))
                keys.put_nowait(_REDRAW)
            await asyncio.sleep(interval_s)

    poller = asyncio.create_task(look_again())
    poller.add_done_callback(lambda _: keys.put_nowait(_REDRAW))
    try:
        while not poller.done():
            draw(mon)
            key = await keys.get()
            if key in {"q", HANG_UP}:
                return
            mon.press(key)
        await poller
    finally:
        poller.cancel()
        await asyncio.wait([poller])


async def _print_changes(look: Look, *, as_json: bool) -> None:
    """Write whether each cluster is healthy, then each change, with the time at which it was seen."""
    first, changes = await look()
    for name, reasons in first.reasons.items():
        _print_change(name, "; ".join(reasons) or "healthy", "bad" if reasons else "good", as_json=as_json)
    while True:
        for change in changes:
            _print_change(change.cluster, change.text, change.tone, as_json=as_json)
        await asyncio.sleep(INTERVAL_S)
        _, changes = await look()


def _print_change(cluster: str, text: str, tone: str, *, as_json: bool) -> None:
    when = time.strftime("%Y-%m-%dT%H:%M:%S%z")
    if as_json:
        typer.echo(json.dumps({"time": when, "cluster": cluster, "tone": tone, "text": text}))
    else:
        typer.echo(f"{when} {MARKS[tone]} {cluster}: {text}")
    sys.stdout.flush()
