"""``tuchanka plan``: what differs between a topology and its machines."""

from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from typing import Annotated, Any

import typer
from rich.text import Text

from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.opening import (
    load_topology,
    locate_lab,
    open_servers,
)
from tuchanka.api.planning import Proposal
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.manage.apply import words
from tuchanka.manage.apply.changes import read_changes
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.manage.apply.summary import is_generated, summarize_differences
from tuchanka.topology.remarks import counted
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Globals, settings, worded
from tuchanka.ui.cli.output import show, show_json

STYLES = {"    ---": "dim", "    +++": "dim", "    @@": "dim", "    -": "red", "    +": "green", " ": "", "": "bold"}
"""By the beginning of a line."""
Diff = Annotated[bool, typer.Option("--diff", help="Also show the diffs of the files that tuchanka generates.")]


def plan(
    context: typer.Context,
    log: Annotated[bool, typer.Option("--log", help="Show the history of applied changes instead.")] = False,
    diff: Diff = False,
) -> None:
    """Show how the deployment differs from the topology, and the steps of apply.

    Nothing is changed. The exit status is 1 if anything differs.

    Example: [bold]tuchanka plan[/]
    """
    if log:
        _show_log(context)
        return
    found = open_for_command(call_of(context), _PlanOutput(settings(context), diff)).plan()
    if not found.empty:
        raise typer.Exit(1)
    if found.not_compared:
        raise typer.Exit(3)


@dataclass
class _PlanOutput(Output):
    options: Globals
    with_diffs: bool

    def show_plan(self, proposal: Proposal) -> None:
        if self.options.json:
            show_json(plan_data(proposal) | {"refusal": proposal.refusal or None})
            return
        show_plan(proposal, self.options, with_diffs=self.with_diffs)
        if proposal.refusal and not proposal.plan.obstacles:
            show(Text(worded(self.options, f"apply would refuse: {proposal.refusal}")))


def plan_data(proposal: Proposal) -> dict[str, Any]:
    """Return the plan of ``apply`` as the data of ``--json``."""
    plan, steps, topology = proposal.plan, proposal.steps, proposal.topology
    return {
        "topology": plan.keys,
        "new_defaults": [
            {"key": default.key, "old": default.old, "consequence": default.consequence}
            for default in plan.new_defaults
        ],
        "differences": differences_data(plan.differences),
        "bare": plan.bare,
        "obstacles": [asdict(obstacle) for obstacle in plan.obstacles],
        "warnings": [asdict(warning) for warning in plan.warnings],
        "sizing": [asdict(sizing) for sizing in plan.sizings],
        "takeovers": [asdict(takeover) for takeover in plan.takeovers],
        "versions": {machine: asdict(stamp) for machine, stamp in plan.stamps.items()},
        "migrations": [
            {"cluster": cluster, "title": migration.title, "consequence": migration.consequence}
            for cluster, migration in plan.migrations
        ],
        "not_compared": proposal.plan.list_uncompared(),
        "steps": [step.describe(topology) for step in steps],
        "writes": words.predict_outages(plan, steps, topology),
    }


def differences_data(differences: Iterable[Difference]) -> list[dict[str, Any]]:
    """Return differences for JSON output."""
    shown = ("where", "kind", "subject", "instance", "origin", "consequence", "lines")
    return [{key: getattr(difference, key) for key in shown} for difference in differences]


def show_plan(proposal: Proposal, options: Globals, *, with_diffs: bool) -> None:
    """Print a summary, the differences, the steps, and what clients would notice.

    Generated files are only named, unless ``with_diffs``.
    """
    plan, steps, topology = proposal.plan, proposal.steps, proposal.topology
    outages = [f"{cluster}: {outage}" for cluster, outage in words.predict_outages(plan, steps, topology).items()]
    if steps or not plan.empty:
        _show_lines((_summarize(proposal), *(f"  {outage}" for outage in outages), ""))
    shown = plan if with_diffs else replace(plan, differences=summarize_differences(plan.differences))
    lines = words.describe_plan(shown, topology)
    _show_lines(line if line.startswith("    ") else worded(options, line) for line in lines)  # not inside a diff
    if not with_diffs and any(map(is_generated, plan.differences)):
        show("pass --diff to see the changes of generated files and keys\n")
    if steps:
        numbered = (f"  {number}. {step.describe(topology)}" for number, step in enumerate(steps, 1))
        _show_lines(("steps of apply", *numbered, ""))
    for line in proposal.plan.list_uncompared():
        show(Text(f"not compared: {line}", "yellow"))
    for outage in outages:  # again, because apply asks for consent next
        show(outage)
    if plan.empty and not steps:
        show("nothing differs" + (" in what was compared" if proposal.plan.list_uncompared() else ""))


def _summarize(proposal: Proposal) -> str:
    """Return the first line of a plan that is not empty: how much has changed, and what ``apply`` would do."""
    plan = proposal.plan
    counts = {
        "changed key": len(plan.keys),
        "manual change": sum(difference.by_hand for difference in plan.differences),
        "bare machine": len(plan.bare),
        "warning": len(plan.warnings),
    }
    parts = [counted(count, noun) for noun, count in counts.items() if count]
    summary = ", ".join(parts) or "the deployment differs from the topology"
    if proposal.refusal or plan.obstacles:
        return f"{summary}; apply can't proceed, see below"
    return f"{summary}; apply takes {counted(len(proposal.steps), 'step')}" if proposal.steps else summary


def _show_lines(lines: Iterable[str]) -> None:
    for line in lines:
        show(Text(line, next(style for begin, style in STYLES.items() if line.startswith(begin))))


def _show_log(context: typer.Context) -> None:
    """Print the history of applied changes, for ``plan --log``."""
    changes, (topology, _) = [], load_topology(call_of(context))
    if topology.environment.shares_state:
        changes = [] if topology.adopted else read_changes(open_servers(call_of(context)).path)
    else:
        folder = StateFolder(locate_lab(call_of(context)))
        folder.read_marker()
        changes = read_changes(folder.path)
    if settings(context).json:
        show_json([asdict(change) for change in changes])
        return
    for change in changes:
        heading = f"{change.number}. {change.began} by {change.user}: {change.outcome}"
        _show_lines((heading, *(f"    {line}" for line in change.what)))
    if not changes:
        show("no change has been applied")
