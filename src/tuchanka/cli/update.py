"""``tuchanka update``: newer packages on a cluster's nodes, without a longer outage than a switchover's."""

from dataclasses import asdict
from typing import Annotated

import typer

from tuchanka.cli.context import held_deployment, run
from tuchanka.cli.operations import words
from tuchanka.cli.options import settings
from tuchanka.cli.output import show, show_json
from tuchanka.cli.progress import TerminalProgress
from tuchanka.operations import update as rolling_update
from tuchanka.operations.outage import Gap


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(update)


def update(
    context: typer.Context,
    cluster: Annotated[str, typer.Argument(help="A cluster.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list the packages of each node.")] = False,
) -> None:
    """Upgrade the packages of a cluster, node by node, the primary last: [bold]tuchanka update tuchanka2[/]."""
    with held_deployment(context) as lab:
        chosen = lab.topology.cluster(cluster)
        gaps: dict[str, Gap] = {}
        with TerminalProgress() as progress:
            planned = run(rolling_update.plan_update(lab, chosen, progress))
            if planned and not dry_run:
                gaps = run(rolling_update.update(lab, chosen, planned, progress))
    if settings(context).json:
        nodes = {node: [asdict(change) for change in changes] for node, changes in planned.items()}
        show_json(
            {"cluster": cluster, "nodes": nodes, "instances": {name: asdict(gap) for name, gap in gaps.items()}}
        )
    elif not planned:
        show(f"{cluster}: every package is up to date")
    elif dry_run:
        for node, changes in planned.items():
            show(f"{node}: {len(changes)} packages")
            for change in changes:
                show(f"  {change.package}  {change.old or 'new'} → {change.new}")
    else:
        show(f"{cluster}: {', '.join(planned)} updated, in this order")
        for name, gap in gaps.items():
            show(f"  {name}: {words(gap)}")
    if any(gap.lost for gap in gaps.values()):
        raise typer.Exit(1)
