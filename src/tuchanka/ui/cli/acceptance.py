"""``tuchanka acceptance``: tests a topology on disposable servers."""

import json
from functools import partial
from pathlib import Path
from typing import Annotated

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.accepting import check_disposable, deploy_topology, list_steps, run_acceptance
from tuchanka.base.files import write_atomically
from tuchanka.machines import logbook
from tuchanka.trials.acceptance.clean_up import BY_HAND
from tuchanka.trials.acceptance.record import Acceptance
from tuchanka.ui.cli.apply import TerminalReviewer
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Globals, settings, worded
from tuchanka.ui.cli.output import Agreed, confirm, new_folder, show, show_json, show_result
from tuchanka.ui.report.acceptance import STEP_HEAD, convert_acceptance, format_step, render_acceptance

STYLES = {"passed": "green", "failed": "red", "unfinished": "yellow", "not run": "dim"}


def accept_servers(
    context: typer.Context,
    out: Annotated[
        Path | None, typer.Option(help="A new directory for the report.", show_default="in tuchanka-reports")
    ] = None,
    clean_up: Annotated[
        bool, typer.Option("--clean-up", help="Finally remove the test's cluster, with its data and its archive.")
    ] = False,
    yes: Agreed = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check the servers, and list the steps.")] = False,
) -> None:
    """Test a topology on disposable servers, and write a report.

    This command deploys, switches over, resets the primary, updates and reboots. It refuses servers that hold data.
    The exit status is 1 if the test fails.

    Example: [bold]tuchanka acceptance --clean-up[/]
    """
    call, options = call_of(context), settings(context)
    folder = new_folder(out, "acceptance")
    topology = check_disposable(call, cleans_up=clean_up)
    reviewer = TerminalReviewer(options, is_unattended=True)
    steps = [step.description for step in list_steps(call, reviewer, cleans_up=clean_up)]
    listing = "steps of the test" + "".join(f"\n  {number}. {step}" for number, step in enumerate(steps, 1))
    if dry_run:
        deploy_topology(call, reviewer, dry_run=True)
        show_result(context, {"deployment": topology.name, "planned": steps}, listing)
        return
    call.frontend.inform(listing)
    if confirm([cluster.name for cluster in topology.clusters], yes or (), "deploy and reset"):
        check_disposable(call, cleans_up=clean_up)  # the question may have waited for hours
    try:
        record = run_acceptance(call, reviewer, partial(_write_report, folder), cleans_up=clean_up)
    except KeyboardInterrupt:
        if not (folder / "report.md").exists():
            raise
        raise KeyboardInterrupt(f"the report is in {folder}; before another test, {BY_HAND}") from None
    if options.json:
        show_json(convert_acceptance(record) | {"report": folder})
    else:
        _show_result(options, record, folder)
    if record.verdict != "passed":
        raise typer.Exit(1)


def _write_report(folder: Path, record: Acceptance) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "report.json", json.dumps(convert_acceptance(record), indent=1) + "\n")
    write_atomically(folder / "report.md", render_acceptance(record))


def _show_result(options: Globals, record: Acceptance, folder: Path) -> None:
    table = Table(*STEP_HEAD)
    for name, status, *details in map(format_step, record.steps):
        table.add_row(name, Text(status, STYLES[status]), *details)
    show(table)
    for name, facts in record.servers.items():
        show(Text(f"{name}: {facts.system}, SELinux {facts.selinux}"))
    for problem in record.problems:
        show(Text(worded(options, problem), "red"))
    show(Text(f"the acceptance test has {record.verdict}", STYLES[record.verdict]))
    if not any(step.name == "clean-up" and step.status == "passed" for step in record.steps):
        show(Text(f"the test's cluster was not removed; before another test, {BY_HAND}"))
    show(Text(f"report: {folder / 'report.md'}"))
    if record.problems and (log := logbook.place()):
        show(Text(f"log: {log}"))
