"""``tuchanka apply``: does what ``plan`` shows, while the clusters serve."""

import sys
from contextlib import redirect_stdout
from dataclasses import asdict
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.cli.context import held_lab, held_servers, read_topology, run
from tuchanka.cli.operations import words
from tuchanka.cli.options import settings
from tuchanka.cli.output import Agreed, confirm, show, show_json
from tuchanka.cli.plan import look, plan_data, show_plan, turn_to_deployment
from tuchanka.cli.progress import TerminalProgress
from tuchanka.deploy.apply import Outcome, apply_to_lab, settle
from tuchanka.deploy.changes import successor, unfinished, unfinished_topologies
from tuchanka.deploy.course import course_of
from tuchanka.deploy.model import Plan
from tuchanka.deploy.rehearsal import rehearse
from tuchanka.deploy.steps import Work, decide, is_taken
from tuchanka.lab.blueprint import profile_timeouts
from tuchanka.lab.servers import Servers
from tuchanka.stages.renewal import Renewable
from tuchanka.topology.types import Topology


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(apply)


def apply(
    context: typer.Context,
    yes: Agreed = None,
    take_over: Annotated[bool, typer.Option("--take-over", help="Replace what was changed by hand, too.")] = False,
    prune: Annotated[
        bool, typer.Option("--prune", help="Remove nodes, instances and VIPs that are no longer wanted.")
    ] = False,
    renew: Annotated[
        list[Renewable] | None,
        typer.Option(
            "--renew", metavar="WHAT", help="Make new ones: passwords, or certificates.", show_default="none"
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the plan, and try the new files.")] = False,
) -> None:
    """Make a lab, or your servers, what the topology says: [bold]tuchanka --topology my.toml apply[/].

    It deploys to bare servers, and changes clusters while they serve: settings, timeouts, nodes, instances, fencing.
    """
    topology, text = read_topology(context)
    agreed = [topology.cluster(name).name for name in yes or ()]
    turn_to_deployment(context, topology)
    with held_servers(context) if topology.on_servers else held_lab(context) as lab:
        topology = successor(lab, topology)
        with TerminalProgress() as progress:
            run(settle(lab, progress, only_wait=dry_run))
        plan = look(lab, topology)
        while True:
            with redirect_stdout(sys.stderr if settings(context).json else sys.stdout):
                if plan.obstacles[1:]:
                    show_plan(plan, (), topology)
                begun = unfinished_topologies(lab)
                work = decide(
                    plan, lab.topology, topology, begun, take_over=take_over, prune=prune, renew=renew or ()
                )
                show_plan(plan, work.steps, topology)
            asked = confirm(() if dry_run else work.clusters, agreed, "change")
            shown, plan = plan, look(lab, topology) if asked else plan
            if plan == shown:
                break
            sys.stderr.write("tuchanka: something has changed since the plan was shown; this is the new one\n")
        outcome = None
        with TerminalProgress() as progress:
            run(rehearse(course_of(lab, topology), plan, work, progress))
            if not dry_run and (work.steps or plan.keys or unfinished(lab.path)):
                if isinstance(lab, Servers) and not lab.is_deployed:
                    lab.begin_with(text, settings(context).topology_folder, profile_timeouts(topology))
                outcome = run(apply_to_lab(lab, topology, text, plan, work, progress))
    _report(context, plan, work, outcome, topology)


def _report(context: typer.Context, plan: Plan, work: Work, outcome: Outcome | None, topology: Topology) -> None:
    left, gaps = (outcome.plan.differences, outcome.gaps) if outcome else (work.left, {})
    if settings(context).json:
        after = {
            "applied": outcome is not None,
            "left": plan_data(Plan(differences=left), (), topology)["differences"],
            "instances": {name: asdict(gap) for name, gap in gaps.items()},
        }
        show_json(plan_data(plan, work.steps, topology) | after)
    else:
        for name, gap in gaps.items():
            was, now = plan.primaries.get(name), outcome and outcome.plan.primaries.get(name)
            show(f"{name}: {'' if was in {now, None} else f'{was} → {now}, '}{words(gap)}")
        for difference in left:
            how = "--take-over replaces it" if is_taken(difference, take_over=True) else "apply can't change it"
            show(Text(f"left as it is: {difference.where}: {difference.subject} ({how})"))
        if outcome and not left:
            show("applied: nothing differs any more")
    if left or any(gap.lost for gap in gaps.values()):
        raise typer.Exit(1)
