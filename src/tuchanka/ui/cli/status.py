"""``tuchanka status``: the roles and the health of the clusters."""

from dataclasses import asdict, replace
from functools import partial

import typer

from tuchanka.api.running import run
from tuchanka.api.watching import watch_clusters
from tuchanka.cluster.health import against
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.tui.cluster_state import service_table, state_view


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(status)


def status(context: typer.Context, clusters: Clusters = None) -> None:
    """Show the roles and the health of the clusters, and how to fix problems.

    The exit status is 1 if a cluster isn't healthy.
    """
    ours = settings(context)
    watching = watch_clusters(call_of(context), clusters, str if ours.json else partial(worded, ours))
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
