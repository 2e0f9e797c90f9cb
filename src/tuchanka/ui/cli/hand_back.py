"""``tuchanka hand-back``: the way back from ``data_from``."""

from typing import Annotated

import typer

from tuchanka.api.opening import load_topology, lock_servers
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.single_server import hand_back as way_back
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import Agreed, confirm, show, show_json
from tuchanka.ui.cli.progress import TerminalProgress


def hand_back(
    context: typer.Context,
    yes: Agreed = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the steps.")] = False,
) -> None:
    """Dissolve a cluster that was made with data_from, and restore the single server.

    The server keeps all commits, and restarts once with its own files and unit.

    Example: [bold]tuchanka hand-back[/]
    """
    call, as_json = call_of(context), settings(context).json
    topology, _ = load_topology(call)
    if not topology.on_servers:
        hint = "pass --topology with the file that has data_from"
        raise DeploymentError("a lab has no single server to hand back", where=topology.source, hint=hint)
    with lock_servers(call) as servers:
        planned = run(way_back.plan_hand_back(servers))
        steps, own = [*planned.describe_steps()], f"{planned.record.version}/{planned.record.name}"
        for number, step in enumerate(() if as_json else steps, 1):
            show(f"{number}. {step}")
        if not dry_run:
            confirm([planned.cluster.name], yes or (), "dissolve")
            with TerminalProgress() as progress:
                run(way_back.hand_back(servers, planned, progress))
    if as_json:
        show_json({"node": planned.node, "server": own, "steps": steps, "handed_back": not dry_run})
    elif not dry_run:
        show(f"{planned.node} is the single server {own} again")
