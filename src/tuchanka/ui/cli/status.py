"""Shows how the clusters are: once, or live and with what changes."""

import asyncio
import json
import math
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial

import typer
from rich.console import Console
from rich.live import Live

from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.service_health import MachineHealth
from tuchanka.cluster.health import against, problems, with_findings_of
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.operations.losses import with_losses
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import Clusters, choose, open_deployment, run
from tuchanka.ui.cli.options import by_hand, settings, worded
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.tui.cluster_state import service_table, state_view
from tuchanka.ui.tui.mon import HANG_UP, INTERVAL_S, MARKS, Changes, Look, Mon, Seen, keys_pressed
from tuchanka.waiting import both, together

# Not a key: something else is to be shown.
_REDRAW = ""
THOROUGH_S = 10.0
AGAIN_S = 2.0


def add_to(app: typer.Typer) -> None:
    """Add the commands of this module."""
    for command in (status, mon):
        app.command()(command)


class ClusterWatch:
    """Looks at clusters each time; now and then also whether each copy is ready, and at the services around them.

    ``say`` words the reasons why something isn't as it should be.
    """

    def __init__(self, deployment: Deployment, chosen: tuple[Cluster, ...], say: Callable[[str], str] = str) -> None:
        self.deployment, self.chosen, self.say = deployment, chosen, say
        self.here: Callable[[str], str] = by_hand if deployment.topology.adopted else str
        self._problems: dict[str, tuple[str, ...]] = {}
        self._services: tuple[MachineHealth, ...] = ()
        self._looked = -math.inf
        self._states: dict[str, ClusterState] = {}
        self.reasons: dict[str, tuple[str, ...]] = {}

    async def look(self) -> Seen:
        """Return what there is to see now, and why it isn't as it should be."""
        thorough = time.monotonic() - self._looked >= THOROUGH_S
        looks = together(
            *(self.deployment.stack_of(one).observe(self.deployment, one, thorough=thorough) for one in self.chosen)
        )
        if thorough:
            names = [name for cluster in self.chosen for name in service_health.around(self.deployment, cluster)]
            states, self._problems = await both(looks, service_health.problems(self.deployment, names))
            states = await together(*map(partial(with_losses, self.deployment), self.chosen, states))
            self._services = await service_health.machines(self.deployment, self._problems)
            self._states = {state.name: state for state in states}
            self._looked = time.monotonic()
        else:
            states = [with_findings_of(self._states.get(state.name), state) for state in await looks]
        self.reasons = {
            cluster.name: (
                *(self.say(self.here(line)) for line in problems(state, cluster)),
                *(line for name in service_health.around(self.deployment, cluster) for line in self._problems[name]),
            )
            for cluster, state in zip(self.chosen, states, strict=True)
        }
        return Seen(states, self.reasons, self._services, self._problems)

    async def look_twice(self) -> Seen:
        """Look again where something is wrong, and somebody may only have been too busy to answer in time."""
        seen = await self.look()
        unreached = any(node.why_silent for state in seen.states for node in state.nodes)  # that took its time
        if not unreached and any(state.late and seen.reasons[state.name] for state in seen.states):
            await asyncio.sleep(AGAIN_S)
            self._looked = -math.inf
            seen = await self.look()
        return seen


def made_clusters(deployment: Deployment, chosen: tuple[Cluster, ...]) -> tuple[Cluster, ...]:
    """Leave out the clusters of which nothing is made, unless that leaves none."""
    if not isinstance(deployment, Lab):
        return chosen
    made = tuple(c for c in chosen if any(deployment.made(node.name) for node in c.nodes))
    return made or chosen


def status(context: typer.Context, clusters: Clusters = None) -> None:
    """Show the live clusters, and whether they are healthy or why not; exit status 1 if one isn't."""
    deployment = open_deployment(context)
    chosen = (
        choose(deployment.topology, clusters) if clusters else made_clusters(deployment, deployment.topology.clusters)
    )
    ours = settings(context)
    watching = ClusterWatch(deployment, chosen, str if ours.json else partial(worded, ours))
    seen = run(watching.look_twice())
    if ours.json:
        services = [asdict(machine) for machine in seen.services]
        show_json(
            [
                {
                    **asdict(state),
                    "healthy": not seen.reasons[state.name],
                    "problems": seen.reasons[state.name],
                    "readiness": [
                        {"instance": one.name, "node": copy.node, "ready": not reasons, "reasons": reasons}
                        for one in state.instances
                        for copy in one.copies
                        if copy.role != "primary"
                        for reasons in [
                            [
                                asdict(replace(reason, todo=watching.here(reason.todo)))
                                for reason in against(state, one.name, copy)
                            ]
                        ]
                    ],
                    "services": services,
                }
                for state in seen.states
            ]
        )
    else:
        for state in seen.states:
            show(state_view(state, seen.reasons[state.name]))
        if seen.services:
            show(service_table(seen.services))
    if any(seen.reasons.values()):
        raise typer.Exit(1)


def mon(context: typer.Context, clusters: Clusters = None) -> None:
    """Watch the clusters live, and what changes; without a terminal, or with --json, a line for each change."""
    deployment = open_deployment(context)
    chosen = (
        choose(deployment.topology, clusters) if clusters else made_clusters(deployment, deployment.topology.clusters)
    )
    ours = settings(context)
    watching = ClusterWatch(deployment, chosen, str if ours.json else partial(worded, ours))
    watch(watching.look, [cluster.name for cluster in chosen], as_json=ours.json)


def watch(look: Look, names: list[str], *, as_json: bool) -> None:
    """Look until Ctrl-C (or ``q``).

    Raises:
        TuchankaError: looking failed.
    """
    on_terminal = sys.stdout.isatty() and sys.stdin.isatty() and not as_json
    try:
        run(_show_live(look, names) if on_terminal else _print_changes(look, as_json=as_json))
    except KeyboardInterrupt:
        return


async def _show_live(look: Look, names: list[str]) -> None:
    """Show the view until ``q`` is pressed or looking fails."""
    keys: asyncio.Queue[str] = asyncio.Queue()
    console = Console()
    with Live(console=console, screen=True, auto_refresh=False) as live, keys_pressed(keys.put_nowait):
        asyncio.get_running_loop().add_signal_handler(signal.SIGWINCH, keys.put_nowait, _REDRAW)
        await drive(Mon(names), look, keys, lambda mon: live.update(mon.draw(console), refresh=True))


async def drive(
    mon: Mon, look: Look, keys: asyncio.Queue[str], draw: Callable[[Mon], None], *, interval_s: float = INTERVAL_S
) -> None:
    """Look again and again, hand the keys to the view, and draw it after each, until ``q`` or a failed look.

    Raises:
        TuchankaError: looking failed.
    """

    async def look_again() -> None:
        while True:
            if not mon.paused:
                mon.show(await look(), time.strftime("%H:%M:%S"))
                keys.put_nowait(_REDRAW)
            await asyncio.sleep(interval_s)

    looking = asyncio.create_task(look_again())
    looking.add_done_callback(lambda _: keys.put_nowait(_REDRAW))
    try:
        while not looking.done():
            draw(mon)
            key = await keys.get()
            if key in {"q", HANG_UP}:
                return
            mon.press(key)
        await looking
    finally:
        looking.cancel()
        await asyncio.wait([looking])


async def _print_changes(look: Look, *, as_json: bool) -> None:
    """Write whether each cluster is healthy, then each change, with the time at which it was seen."""
    compared = Changes()
    first = await look()
    for name, reasons in first.reasons.items():
        _print_change(name, "; ".join(reasons) or "healthy", "bad" if reasons else "good", as_json=as_json)
    seen: Seen = first
    while True:
        for change in compared.take(seen):
            _print_change(change.cluster, change.text, change.tone, as_json=as_json)
        await asyncio.sleep(INTERVAL_S)
        seen = await look()


def _print_change(cluster: str, text: str, tone: str, *, as_json: bool) -> None:
    when = time.strftime("%Y-%m-%dT%H:%M:%S%z")
    if as_json:
        typer.echo(json.dumps({"time": when, "cluster": cluster, "tone": tone, "text": text}))
    else:
        typer.echo(f"{when} {MARKS[tone]} {cluster}: {text}")
    sys.stdout.flush()


# The command that restores: one node, or all of a cluster, also where nothing of it is left running.
