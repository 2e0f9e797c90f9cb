"""``tuchanka plan``: what differs between a topology and its machines."""

from collections.abc import Iterable
from dataclasses import asdict
from typing import Annotated, Any

import typer
from rich.text import Text

from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.errors import DeploymentError
from tuchanka.manage.apply import words
from tuchanka.manage.apply.adopted import plan_adopted
from tuchanka.manage.apply.changes import read_changes, successor, unfinished_topologies
from tuchanka.manage.apply.model import Plan
from tuchanka.manage.apply.steps import Step, decide
from tuchanka.manage.apply.watchdogs import survey
from tuchanka.topology.differ import differences
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.context import (
    borrow_files,
    built_from,
    lab_path,
    need_root,
    open_deployment,
    open_lab,
    open_servers,
    read_topology,
    run,
)
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.cli.progress import TerminalProgress
from tuchanka.ui.cli.refuse import refuse_errors

STYLES = {"    ---": "dim", "    +++": "dim", "    @@": "dim", "    -": "red", "    +": "green", " ": "", "": "bold"}
"""By the beginning of a line."""


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(plan)


def plan(
    context: typer.Context,
    log: Annotated[bool, typer.Option("--log", help="List the changes that were applied instead.")] = False,
) -> None:
    """Show what differs between the topology and what runs: [bold]tuchanka --topology my.toml plan[/].

    Nothing is changed. The exit status is 1 if anything differs.
    """
    if log:
        _show_log(context)
        return
    topology, _ = read_topology(context)
    if topology.adopted:
        with TerminalProgress() as progress, progress.step("compare", topology.name):
            found = run(plan_adopted(open_deployment(context)))
        _report(context, found, topology, (), "")
        return
    turn_to_deployment(context, topology)
    lab = open_servers(context) if topology.on_servers else open_lab(context)
    with TerminalProgress() as progress, progress.step("compare", topology.name):
        surveyed = run(survey(lab, successor(lab, topology)))
    topology, found = surveyed.topology, surveyed.plan
    steps: tuple[Step, ...] = ()
    try:
        steps, refusal = decide(found, lab.topology, topology, unfinished_topologies(lab), prune=True).steps, ""
    except DeploymentError as error:
        refusal = str(error)
    _report(context, found, topology, steps, refusal)


def _report(context: typer.Context, found: Plan, topology: Topology, steps: tuple[Step, ...], refusal: str) -> None:
    if settings(context).json:
        show_json(plan_data(found, steps, topology) | {"refusal": refusal or None})
    else:
        show_plan(found, steps, topology)
        if refusal and not found.obstacles:
            show(Text(worded(settings(context), f"apply would refuse: {refusal}")))
    if not found.empty:
        raise typer.Exit(1)
    if found.silent or found.unseen:
        raise typer.Exit(3)


def turn_to_deployment(context: typer.Context, topology: Topology) -> None:
    """Go on as without ``--topology``: the lab opens as it was last applied, also for commands that hints suggest.

    Raises:
        DeploymentError: there is no lab.
        TopologyError: the topology is a new one, and ``check`` finds an error.
    """
    if topology.on_servers:  # the file is the only way to them
        borrow_files(context)
        refuse_errors(topology, existing=False)
        return
    ours, path = settings(context), lab_path(context)
    need_root(topology.provider, "touching a lab's machines")
    if differences(built_from(StateFolder(path)), topology):
        refuse_errors(topology, existing=False)
    if ours.topology is not None:
        ours.lab, ours.topology, ours.text = path, None, None


def plan_data(found: Plan, steps: tuple[Step, ...], topology: Topology) -> dict[str, Any]:
    """Return a plan as JSON has it."""
    shown = ("where", "kind", "subject", "instance", "origin", "consequence", "lines")
    return {
        "topology": found.keys,
        "differences": [{key: getattr(difference, key) for key in shown} for difference in found.differences],
        "bare": found.bare,
        "obstacles": [asdict(obstacle) for obstacle in found.obstacles],
        "warnings": [asdict(warning) for warning in found.warnings],
        "versions": {machine: asdict(stamp) for machine, stamp in found.stamps.items()},
        "migrations": [
            {"cluster": cluster, "title": migration.title, "consequence": migration.consequence}
            for cluster, migration in found.migrations
        ],
        "not_compared": _not_compared(found),
        "steps": [words.step_line(step, topology) for step in steps],
        "writes": words.outages(found, steps, topology),
    }


def show_plan(found: Plan, steps: tuple[Step, ...], topology: Topology) -> None:
    """Print the differences, the steps, and what clients would notice."""
    _show_lines(words.plan_lines(found, topology))
    if steps:
        numbered = (f"  {number}. {words.step_line(step, topology)}" for number, step in enumerate(steps, 1))
        _show_lines(("steps of apply", *numbered, ""))
    for line in _not_compared(found):
        show(Text(f"not compared: {line}", "yellow"))
    for cluster, outage in words.outages(found, steps, topology).items():
        show(f"{cluster}: {outage}")
    if found.empty and not steps:
        show("nothing differs" + (" in what was compared" if _not_compared(found) else ""))


def _not_compared(found: Plan) -> list[str]:
    return [*(f"{machine}: {why}" for machine, why in found.silent.items()), *(what for _, what in found.unseen)]


def _show_lines(lines: Iterable[str]) -> None:
    for line in lines:
        show(Text(line, next(style for begin, style in STYLES.items() if line.startswith(begin))))


def _show_log(context: typer.Context) -> None:
    changes, (topology, _) = [], read_topology(context)
    if topology.on_servers:
        changes = [] if topology.adopted else read_changes(open_servers(context).path)
    else:
        folder = StateFolder(lab_path(context))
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
