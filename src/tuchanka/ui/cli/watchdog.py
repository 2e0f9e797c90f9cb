"""``tuchanka watchdog``: what the watchdogs of servers are, and how late they reset."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.opening import load_topology, lock_deployment, open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.watchdogs import factors_of, read_record
from tuchanka.manage.apply import watchdogs
from tuchanka.manage.apply.apply import settle_earlier_change
from tuchanka.manage.apply.planning import watchdog_rules as rules
from tuchanka.manage.apply.planning.watchdog_rules import NodeWatchdog
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Yes, settings, worded
from tuchanka.ui.cli.output import show, show_json, sure
from tuchanka.ui.cli.progress import TerminalProgress


def show_watchdogs(
    context: typer.Context,
    measure: Annotated[
        str | None,
        typer.Option(
            "--measure",
            metavar="NODE",
            help="Let the watchdog reset this standby's node, and measure the delay.",
            show_default="none",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check that --measure is safe now.")] = False,
    yes: Yes = False,
) -> None:
    """Show the watchdogs of servers, or measure how late a watchdog resets its server.

    The exit status is 1 if a watchdog can't be used, or is slower than the timeouts allow for.

    Example: [bold]tuchanka watchdog --measure pg2[/]
    """
    topology, _ = load_topology(call_of(context))
    if not topology.environment.has_hardware:
        hint = "set machine.watchdog_factor to simulate a late reset"
        raise InputError("a lab's watchdog needs no measurement", where=topology.source, hint=hint)
    if measure is None:
        _report(context, open_as_deployed(call_of(context)))
        return
    with lock_deployment(call_of(context)) as servers:
        with TerminalProgress() as progress:
            run(settle_earlier_change(servers, progress, only_wait=dry_run))
            absence = run(watchdogs.plan_measurement(servers, measure))
        if not dry_run:
            sure(f"reset {measure} without a shutdown", yes=yes)
            with TerminalProgress() as progress:
                run(watchdogs.measure_standby(servers, measure, absence, progress))
        elif not settings(context).json:
            show(f"{measure} can be measured now")
        _report(context, servers)


def _report(context: typer.Context, servers: Deployment) -> None:
    """Print the nodes' watchdogs; exit with 1 if one is unusable or too slow, or with 3 if a node doesn't answer."""
    topology, rated = servers.topology, run(watchdogs.rate_watchdogs(servers))
    applied, needed = (
        factors_of(topology),
        rules.find_needed_factors(topology, rated, read_record(servers.path).applied),
    )
    used = [node.name for cluster in topology.clusters if rules.uses_watchdogs(cluster) for node in cluster.nodes]
    silent = [name for name in used if name not in {watchdog.node for watchdog in rated}]
    conflicts = [
        conflict for watchdog in rated for conflict in rules.find_conflicts(topology, watchdog, is_bare=False)
    ]
    notes = [*conflicts, *rules.explain_factors(topology, rated, applied, needed)]
    if settings(context).json:
        clusters = {name: {"applied_factor": applied[name], "needed_factor": needed[name]} for name in applied}
        nodes, warnings = [asdict(watchdog) for watchdog in rated], [asdict(note) for note in notes]
        show_json({"nodes": nodes, "silent": silent, "clusters": clusters, "warnings": warnings})
    else:
        show(_table(rated, silent) if used else "no cluster uses a watchdog")
        for note in notes:
            show(Text(f"{note.where}: {note.what}\n  {worded(settings(context), note.hint)}"))
    if conflicts or any(rules.is_too_short(topology, name, applied[name], needed[name]) for name in applied):
        raise typer.Exit(1)
    if silent:
        raise typer.Exit(3)


def _table(found: Sequence[NodeWatchdog], silent: Sequence[str]) -> Table:
    """Tabulate each node's watchdog and factor (reset delay / timeout); the ``silent`` nodes gave no answer."""
    table = Table("node", "watchdog", "factor", "basis", "last measured")
    for watchdog in found:
        measured = f"{watchdog.measurement.summary}, {watchdog.measurement.date}" if watchdog.measurement else ""
        identity = Text(watchdog.device.identity if watchdog.device else "none")
        table.add_row(watchdog.node, identity, f"{watchdog.factor:g}", watchdog.basis or "", measured)
    for name in silent:
        table.add_row(name, "no answer")
    return table
