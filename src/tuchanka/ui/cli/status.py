"""``tuchanka status``: the roles and the health of the clusters."""

from collections.abc import Iterable
from dataclasses import asdict, replace
from functools import partial
from typing import Annotated, Any

import typer

from tuchanka.api.call import by_hand
from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.watching import Seen
from tuchanka.base.advice import quote_command
from tuchanka.base.findings import Finding
from tuchanka.cluster.blank import INSTALL, IS_BLANK
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import Globals, settings, worded
from tuchanka.ui.cli.output import dump_state, show, show_json
from tuchanka.ui.tui.cluster_state import service_table, state_view

FINDING_KEYS = ("code", "subject", "observer", "observed_at", "remedy", "text")


def status(
    context: typer.Context,
    clusters: Clusters = None,
    fresh: Annotated[
        bool,
        typer.Option("--fresh", envvar="TUCHANKA_FRESH", help="Wait for fresh probes, also on overloaded nodes."),
    ] = False,
) -> None:
    """Show the roles and the health of the clusters, and how to fix problems.

    The exit status is 1 if a cluster isn't healthy.
    """
    output = _StatusOutput(settings(context), is_fresh=fresh)
    if not open_for_command(call_of(context), output).status(*clusters or ()).healthy:
        raise typer.Exit(1)


class _StatusOutput(Output):
    def __init__(self, options: Globals, *, is_fresh: bool) -> None:
        """Unless ``is_fresh`` demands new probes, an earlier result of the probes may be shown, with its age."""
        self.options, self.shows_age = options, not is_fresh

    def reword(self, problem: str) -> str:
        """Adapt the commands that a problem's text suggests to this invocation; JSON output keeps the text."""
        return problem if self.options.json else worded(self.options, problem)

    def show_status(self, seen: Seen) -> None:
        if self.options.json:
            show_json([self._describe_cluster(state, seen) for state in seen.states])
            return
        for state in seen.states:
            warnings = [self.reword(warning.text) for warning in seen.warnings.get(state.name, ())]
            show(state_view(state, seen.map_texts(state.name), warnings, seen.age_s))
        if seen.services:
            show(service_table(seen.services))

    def _adapt(self, finding: Finding) -> Finding:
        """Return a finding without the suggested commands that don't work on an adopted (pre-existing) cluster."""
        adapt = partial(by_hand, managed=self.options.managed) if self.options.adopted else str
        command = quote_command(finding.remedy)
        return replace(finding, hint=adapt(finding.hint), remedy=finding.remedy if adapt(command) == command else ())

    def _describe_findings(self, findings: Iterable[Finding]) -> list[dict[str, Any]]:
        return [{key: getattr(finding, key) for key in FINDING_KEYS} for finding in map(self._adapt, findings)]

    def _describe_cluster(self, state: ClusterState, seen: Seen) -> dict[str, Any]:
        readiness = []
        for instance in state.instances:
            for copy in (copy for copy in instance.copies if copy.role != "primary"):
                obstacles = [*find_promotion_obstacles(state, instance.name, copy)]
                if copy.node in seen.blank:
                    obstacles = [Finding("node", IS_BLANK, *INSTALL)]
                reasons = [dump_state(self._adapt(reason)) for reason in obstacles]
                readiness.append(
                    {"instance": instance.name, "node": copy.node, "ready": not reasons, "reasons": reasons}
                )
        return {
            **dump_state(state),
            "healthy": not seen.reasons[state.name],
            "problems": seen.reasons[state.name],
            "findings": self._describe_findings(seen.findings.get(state.name, ())),
            "warnings": self._describe_findings(seen.warnings.get(state.name, ())),
            "age_s": seen.age_s,
            "readiness": readiness,
            "services": [asdict(machine) for machine in seen.services],
        }
