"""``tuchanka apply``: does what ``plan`` shows, while the clusters serve."""

import math
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from dataclasses import asdict, dataclass, replace
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.deployment.disk_sizes import record_sizes
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.watchdogs import factors_of, record_applied, record_begun
from tuchanka.manage.apply.apply import Outcome, apply_topology, settle
from tuchanka.manage.apply.changes import successor, unfinished, unfinished_topologies
from tuchanka.manage.apply.course import course_of
from tuchanka.manage.apply.model import Plan
from tuchanka.manage.apply.rehearsal import rehearse
from tuchanka.manage.apply.steps import Work, decide, is_taken
from tuchanka.manage.apply.watchdogs import Survey, measure_server, survey
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.operations.outage import Gap
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.context import held_lab, held_servers, read_topology, run
from tuchanka.ui.cli.operations import words
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import Agreed, confirm, show, show_json
from tuchanka.ui.cli.plan import plan_data, show_plan, turn_to_deployment
from tuchanka.ui.cli.progress import TerminalProgress


@dataclass(frozen=True, slots=True)
class Request:
    """The topology's text, and the options; ``agreed`` are the clusters that ``--yes`` names."""

    text: str
    agreed: tuple[str, ...]
    take_over: bool
    prune: bool
    renew: tuple[Renewable, ...]
    measure_watchdogs: bool
    dry_run: bool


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
    measure_watchdogs: Annotated[
        bool, typer.Option("--measure-watchdogs", help="Have each new server reset once, to time its watchdog.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the plan, and try the new files.")] = False,
) -> None:
    """Make a lab, or your servers, what the topology says: [bold]tuchanka --topology my.toml apply[/].

    It deploys to bare servers, and changes clusters while they serve: settings, timeouts, nodes, instances, fencing.
    """
    topology, text = read_topology(context)
    agreed = tuple(topology.cluster(name).name for name in yes or ())
    request = Request(text, agreed, take_over, prune, tuple(renew or ()), measure_watchdogs, dry_run)
    turn_to_deployment(context, topology)
    with held_servers(context) if topology.on_servers else held_lab(context) as lab:
        topology = successor(lab, topology)
        with TerminalProgress() as progress:
            run(settle(lab, progress, only_wait=dry_run))
        found, work, outcome = _apply_once(context, lab, topology, request)
        if outcome and found.is_postponed and not renew:
            *_, last = _apply_once(context, lab.at(found.topology), topology, request)
            outcome = Outcome(last.plan, _worst_gaps(outcome.gaps, last.gaps)) if last else outcome
    _report(context, found.plan, work, outcome, found.topology)


def _apply_once(
    context: typer.Context, deployment: Lab | Servers, topology: Topology, request: Request
) -> tuple[Survey, Work, Outcome | None]:
    """Show the plan, get consent, and make one change."""
    found, work = _agree(context, deployment, topology, request)
    with TerminalProgress() as progress:
        run(rehearse(course_of(deployment, found.topology), found.plan, work, progress))
    if request.dry_run:
        return found, work, None
    if found.measurable and _wants_measurement(found.measurable, request):
        for node in found.measurable:
            with TerminalProgress() as progress:
                measurement = run(measure_server(deployment.at(found.topology), node, progress))
            sys.stderr.write(f"{node}: {measurement.identity}: {measurement.summary}\n")
        measured = replace(request, agreed=(*request.agreed, *work.clusters), measure_watchdogs=False)
        found, work = _agree(context, deployment, topology, measured)
    topology, plan = found.topology, found.plan
    if not (work.steps or plan.keys or unfinished(deployment.path)):
        if isinstance(deployment, Servers) and not (plan.silent or plan.unseen):  # it has these timeouts already
            record_applied(deployment.path, factors_of(topology))
        return found, work, None
    if isinstance(deployment, Servers):
        if not deployment.is_deployed:
            deployment.begin_with(request.text, settings(context).topology_folder, profile_timeouts(topology))
            record_applied(deployment.path, factors_of(topology))
        record_begun(deployment.path, request.text, topology)
        record_sizes(deployment.path, topology)
    with TerminalProgress() as progress:
        return found, work, run(apply_topology(deployment, topology, request.text, plan, work, progress))


def _agree(
    context: typer.Context, deployment: Lab | Servers, topology: Topology, request: Request
) -> tuple[Survey, Work]:
    """Show the plan and ask for consent, until the plan is the same before and after the question."""

    def look() -> Survey:
        with TerminalProgress() as progress, progress.step("compare", topology.name):
            postpone, measure = bool(request.renew), request.measure_watchdogs
            return run(survey(deployment, topology, postpone=postpone, take_over=request.take_over, measure=measure))

    found = look()
    while True:
        with redirect_stdout(sys.stderr if settings(context).json else sys.stdout):
            if found.plan.obstacles[1:]:
                show_plan(found.plan, (), found.topology)
            work = decide(
                found.plan,
                deployment.topology,
                found.topology,
                unfinished_topologies(deployment),
                take_over=request.take_over,
                prune=request.prune,
                renew=request.renew,
            )
            show_plan(found.plan, work.steps, found.topology)
        asked = confirm(() if request.dry_run else work.clusters, request.agreed, "change")
        shown, found = found, look() if asked else found
        if found.plan == shown.plan:
            return found, work
        sys.stderr.write("tuchanka: something has changed since the plan was shown; this is the new one\n")


def _wants_measurement(nodes: Sequence[str], request: Request) -> bool:
    """Offer it at a terminal. ``--yes`` is no consent to a reset, and means that no question is expected."""
    if request.measure_watchdogs or request.agreed or not sys.stdin.isatty():
        return request.measure_watchdogs
    question = f"Measure the watchdog of {', '.join(nodes)} first?\nEach server is reset once, without a shutdown."
    return typer.confirm(question, err=True)


def _worst_gaps(first: Mapping[str, Gap], second: Mapping[str, Gap]) -> dict[str, Gap]:
    def gravity(item: tuple[str, Gap]) -> tuple[int, float]:
        gap = item[1]
        return gap.lost, math.inf if gap.write_s is None else gap.write_s

    return dict(sorted((*first.items(), *second.items()), key=gravity))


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
