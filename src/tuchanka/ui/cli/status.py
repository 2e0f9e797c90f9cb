"""``tuchanka status``: the roles and the health of the clusters."""

from dataclasses import asdict, replace
from functools import partial
from typing import Any

import typer

from tuchanka.api.call import by_hand
from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.watching import Seen
from tuchanka.cluster.health import against
from tuchanka.cluster.state import ClusterState
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import Globals, settings, worded
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.tui.cluster_state import service_table, state_view


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(status)


def status(context: typer.Context, clusters: Clusters = None) -> None:
    """Show the roles and the health of the clusters, and how to fix problems.

    The exit status is 1 if a cluster isn't healthy.
    """
    if not open_for_command(call_of(context), _StatusOutput(settings(context))).status(*clusters or ()).healthy:
        raise typer.Exit(1)


class _StatusOutput(Output):
    def __init__(self, options: Globals) -> None:
        self.options = options

    def reword(self, problem: str) -> str:
        return problem if self.options.json else worded(self.options, problem)

    def show_status(self, seen: Seen) -> None:
        if self.options.json:
            show_json([self._describe_cluster(state, seen) for state in seen.states])
            return
        for state in seen.states:
            show(state_view(state, seen.reasons[state.name]))
        if seen.services:
            show(service_table(seen.services))

    def _describe_cluster(self, state: ClusterState, seen: Seen) -> dict[str, Any]:
        adapt = partial(by_hand, managed=self.options.managed) if self.options.adopted else str
        readiness = []
        for instance in state.instances:
            for copy in (copy for copy in instance.copies if copy.role != "primary"):
                found = against(state, instance.name, copy)
                reasons = [asdict(replace(reason, todo=adapt(reason.todo))) for reason in found]
                readiness.append(
                    {"instance": instance.name, "node": copy.node, "ready": not reasons, "reasons": reasons}
                )
        return {
            **asdict(state),
            "healthy": not seen.reasons[state.name],
            "problems": seen.reasons[state.name],
            "readiness": readiness,
            "services": [asdict(machine) for machine in seen.services],
        }
