"""The command that asks any PostgreSQL whether its standbys would take over now."""

import asyncio
from collections.abc import Iterable
from typing import Annotated

import typer

from tuchanka.base.findings import Finding
from tuchanka.measure.client.target import Target
from tuchanka.measure.session.look import look
from tuchanka.measure.session.ready import Readiness, Standby
from tuchanka.postgres.crash_recovery import HEADING
from tuchanka.ui.cli.adopted import load_server_topology
from tuchanka.ui.cli.measure import CONNINFO, as_node
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import dump_state, show_result
lazy from tuchanka.ui.cli.ready_servers import check_servers


def ready(
    context: typer.Context,
    conninfo: Annotated[str, CONNINFO] = "",
    node: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=CONNINFO", help="A node to check.", show_default="CONNINFO's hosts"),
    ] = None,
) -> None:
    """Check whether each standby could take over now; this needs only SQL, and works with any PostgreSQL.

    The exit status is 1 if a standby isn't ready, there is no standby, the primary has a problem, or the role lacks
    the privileges to check.
    """
    nodes = tuple(map(as_node, node or ()))
    if topology := load_server_topology(context, conninfo):
        readiness = check_servers(context, topology, conninfo, nodes)
    else:
        target = Target.of(conninfo)
        readiness = asyncio.run(look(nodes or target.every()))
    text = (worded(settings(context), line) for line in lines(readiness))
    show_result(context, {**dump_state(readiness), "ready": readiness.holds}, *text)
    if not readiness.holds:
        raise typer.Exit(1)


def lines(found: Readiness) -> list[str]:
    """Format the result of ``ready``: each node's verdict and remedy, then problems and unchecked points."""
    width = max(map(len, (*found.primaries, *(entry.name for entry in found.standbys))), default=0)
    output: list[str] = []

    def tell(name: str, verdict: str, reasons: Iterable[Finding]) -> None:
        for reason in reasons:
            output.extend((f"{name:<{width}}  {verdict}: {reason.says}", f"{'':<{width}}  {reason.hint}"))

    for name in found.primaries:
        output.append(f"{name:<{width}}  primary{_also(found, name)}")
        tell("", "WRONG", found.primary_reasons)
        tell("", "CAN'T TELL", found.primary_unknown)
    for entry in found.standbys:
        if not entry.reasons and not entry.unknown:
            output.append(f"{entry.name:<{width}}  ready{_details(entry)}{_also(found, entry.name)}")
        tell(entry.name, "NOT READY", entry.reasons)
        tell(entry.name, "CAN'T TELL", entry.unknown)
    for problem in found.problems:
        output += [problem.says, f"  {problem.hint}"]
    for warning in found.warnings:
        output += [f"WARNING: {warning.says}", f"  {warning.hint}"]
    if found.crash_recovery:
        output += [HEADING, *(f"- {recovery}" for recovery in found.crash_recovery)]
    return [*output, "Not seen from here:", *(f"- {entry}" for entry in found.unseen)]


def _also(found: Readiness, name: str) -> str:
    return f", also called {', '.join(found.also[name])}" if name in found.also else ""


def _details(one: Standby) -> str:
    """Return the suffix of a ready standby's line: its lag in bytes and its sync state, as far as known."""
    behind = "" if one.behind is None else f", {one.behind:,} bytes behind"
    return behind + (f", {one.sync}" if one.sync else "")
