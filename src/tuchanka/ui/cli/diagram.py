"""The command that draws clusters."""

from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.api.opening import load_topology, open_as_described, select_clusters
from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.health import list_problems
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json, write_files
from tuchanka.ui.diagram.draw import svg
from tuchanka.ui.diagram.live import seen
from tuchanka.ui.diagram.model import Picture
from tuchanka.ui.diagram.plan import planned


def diagram(
    context: typer.Context,
    clusters: Clusters = None,
    out: Annotated[
        Path | None, typer.Option(help="The directory for CLUSTER.svg.", show_default="standard output")
    ] = None,
    live: Annotated[bool, typer.Option("--live", help="Draw the current state instead of the topology.")] = False,
) -> None:
    """Draw clusters as SVG; --json prints the diagram's data.

    Example: [bold]tuchanka diagram prod > prod.svg[/]
    """
    topology, _ = load_topology(call_of(context))
    chosen = select_clusters(topology, clusters)
    as_data = settings(context).json
    if out is None and len(chosen) != 1 and not as_data:
        raise InputError(
            f"{len(chosen)} diagrams can't all go to standard output",
            hint="name one cluster, or pass a directory as --out",
        )
    drawn = [planned(topology, cluster) for cluster in chosen]
    pictures = run(_seen(open_as_described(call_of(context)), chosen)) if live else drawn
    if out:
        write_files(out, {f"{picture.title}.svg": svg(picture) for picture in pictures})
    if as_data:
        show_json([asdict(picture) for picture in pictures])
    elif out:
        for name in dict.fromkeys(picture.title for picture in pictures):
            show(str(out / f"{name}.svg"))
    else:
        typer.echo(svg(pictures[0]), nl=False)


async def _seen(deployment: Deployment, chosen: tuple[Cluster, ...]) -> list[Picture]:
    """Observe the clusters, and return a diagram of each one's current state."""
    states = await together(*(stack_of(cluster).observe(deployment, cluster) for cluster in chosen))
    when = f"{datetime.now():%Y-%m-%d %H:%M:%S}"  # noqa: DTZ005 - local
    return [
        seen(deployment.topology, cluster, state, list_problems(state, cluster), when=when)
        for cluster, state in zip(chosen, states, strict=True)
    ]
