"""``tuchanka apply``: does what ``plan`` shows, while the clusters serve."""

import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from dataclasses import asdict, dataclass
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.api.applying import ApplyResult
from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.planning import Proposal
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.planning.model import is_taken
from tuchanka.manage.apply.planning.replicas import list_skipped_replicas
from tuchanka.manage.install.renewal import Renewable
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.operations import words
from tuchanka.ui.cli.options import Globals, settings, worded
from tuchanka.ui.cli.output import Agreed, confirm, show, show_json
from tuchanka.ui.cli.plan import Diff, differences_data, plan_data, show_plan
from tuchanka.ui.cli.progress import MaxRate


def apply(
    context: typer.Context,
    yes: Agreed = None,
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over", help="Also overwrite manual changes (drift), and take over a lost deployment's witness."
        ),
    ] = False,
    prune: Annotated[
        bool,
        typer.Option(
            "--prune", help="Remove nodes, instances, VIPs and clients' access that the topology no longer has."
        ),
    ] = False,
    renew: Annotated[
        list[Renewable] | None,
        typer.Option(
            "--renew",
            metavar="WHAT",
            help="Rotate the passwords, the certificates, or first the authority and then all keys.",
            show_default="none",
        ),
    ] = None,
    resume: Annotated[bool, typer.Option("--resume", help="Apply the topology of the unfinished change.")] = False,
    revert: Annotated[bool, typer.Option("--revert", help="Go back to the topology that was applied last.")] = False,
    measure_watchdogs: Annotated[
        bool, typer.Option("--measure-watchdogs", help="Reset each new server once, to measure its watchdog.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show the plan and validate the new files.")
    ] = False,
    diff: Diff = False,
    _max_rate: MaxRate = None,
) -> None:
    """Apply the topology to a lab or to servers.

    This command deploys to bare servers, and changes the settings, nodes, instances and fencing of running clusters.

    Example: [bold]tuchanka apply[/]
    """
    output = _ApplyOutput(settings(context), is_unattended=bool(yes), with_diffs=diff)
    applied = open_for_command(call_of(context), output).apply(
        confirm=yes or (),
        take_over=take_over,
        prune=prune,
        renew=[kind.value for kind in renew or ()],
        resume=resume,
        revert=revert,
        measure_watchdogs=measure_watchdogs,
        dry_run=dry_run,
    )
    if applied.left or any(downtime.lost for downtime in applied.downtime.values()):
        raise typer.Exit(1)
    if applied.not_compared:
        what, hint = "the deployment was not compared completely", "remove the cause, and run apply again"
        raise DeploymentError(f"{what}: {applied.not_compared[0]}", hint=hint, code="not-compared")


@dataclass(frozen=True, slots=True)
class TerminalReviewer:
    """Prints the plans of ``apply``, and asks at the terminal. ``is_unattended``: ``--yes`` was given."""

    options: Globals
    is_unattended: bool
    with_diffs: bool = False

    def show_plan(self, proposal: Proposal) -> None:
        """Print a plan; with ``--json`` on standard error."""
        with redirect_stdout(sys.stderr if self.options.json else sys.stdout):
            show_plan(proposal, self.options, with_diffs=self.with_diffs)

    def confirm_plan(self, proposal: Proposal, clusters: Sequence[str], confirmed: Sequence[str]) -> bool:
        """Have the user type each cluster name that ``--yes`` lacks, or raise; return whether one was asked for."""
        return confirm(clusters, confirmed, "change")

    def offer_measurement(self, nodes: Sequence[str]) -> bool:
        """Ask whether to reset the nodes to time their watchdogs; false if unattended: ``--yes`` is no consent."""
        if self.is_unattended or not sys.stdin.isatty():
            return False
        question = (
            f"Measure the watchdog of {', '.join(nodes)} first?\nEach server is reset once, without a shutdown."
        )
        return typer.confirm(question, err=True)


class _ApplyOutput(Output):
    def __init__(self, options: Globals, *, is_unattended: bool, with_diffs: bool) -> None:
        self.options = options
        self.reviewer = TerminalReviewer(options, is_unattended, with_diffs)

    def show_applied(self, done: ApplyResult) -> None:
        """Print the result of ``apply``: each instance's outage, and the differences that remain."""
        left, gaps, outcome = done.left, done.gaps, done.outcome
        if self.options.json:
            after = {
                "applied": outcome is not None,
                "left": differences_data(left),
                "not_compared": done.list_uncompared(),
                "instances": {name: asdict(gap) for name, gap in gaps.items()},
            }
            show_json(plan_data(done.proposal) | after)
            return
        for name, gap in gaps.items():
            source, target = done.proposal.plan.primaries.get(name), outcome and outcome.plan.primaries.get(name)
            show(f"{name}: {'' if source in {target, None} else f'{source} → {target}, '}{words(gap)}")
        for difference in left:
            how = (
                "pass --take-over to overwrite it"
                if is_taken(difference, take_over=True)
                else "apply can't change it"
            )
            if done.proposal.plan.alone and is_taken(difference, take_over=False):
                how = "needs both nodes; run apply again when the pair is synchronous"
            if difference.kind in {"data", "trust"}:
                how = "lost; run 'tuchanka restore NODE' for the nodes that are down, and then apply again"
            show(Text(f"left as it is: {difference.where}: {difference.subject} ({worded(self.options, how)})"))
        if outcome and outcome.plan.silent:
            show(f"applied, except on {', '.join(outcome.plan.silent)}: run apply again when all machines answer")
        elif outcome and (skipped := list_skipped_replicas(done.proposal.topology, done.proposal.plan)):
            show(worded(self.options, f"applied, except on {', '.join(skipped)}; run 'tuchanka plan' for the cause"))
        elif outcome and (outcome.plan.bare or outcome.plan.migrations or outcome.plan.unseen):
            show(worded(self.options, "applied; run 'tuchanka plan' to see what is left, or could not be compared"))
        elif outcome and not left:
            show("applied: the deployment now matches the topology")
