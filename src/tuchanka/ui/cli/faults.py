"""Commands that list, inject and heal faults."""

from collections.abc import Mapping
from typing import Annotated, Any

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.injecting import explain_unavailable
from tuchanka.api.opening import load_topology
from tuchanka.machines.providers import registry
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Fault
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json

fault_app = typer.Typer(no_args_is_help=True, help="List, inject and heal faults.")


@fault_app.command("list")
def fault_list(context: typer.Context) -> None:
    """List the faults, with their targets and the providers that support them on this host."""
    provider = load_topology(call_of(context))[0].provider
    lacking = {name: registry.kind(name).missing() for name in registry.NAMES}
    reasons = {
        fault.name: {name: explain_unavailable(fault, lacks) for name, lacks in lacking.items()}
        for fault in CATALOGUE.values()
    }
    if settings(context).json:
        show_json([_fields(fault, reasons[fault.name], provider) for fault in CATALOGUE.values()])
        return
    table = Table("fault", "family", "target", "providers", "effect")
    for fault in CATALOGUE.values():
        able = "\n".join(name for name, reason in reasons[fault.name].items() if not reason)
        able = able if any(reasons[fault.name].values()) else "all"
        absent = reasons[fault.name][provider]
        does = Text.assemble(fault.does, *([("\nnot here: " + absent, "yellow")] if absent else []))
        table.add_row(fault.name, fault.family, fault.scope, able or "none", does)
    show(table)


def _fields(fault: Fault, reasons: Mapping[str, str], provider: str) -> dict[str, Any]:
    """Return a fault as JSON data; ``reasons`` maps each provider to why it can't inject the fault, or to ""."""
    keys = ("name", "family", "scope", "needs", "does", "expect", "proves", "needs_command")
    absent = reasons[provider]
    return {
        **{key: getattr(fault, key) for key in keys},
        "needs": [need.__name__ for need in fault.needs],
        "available": not absent,
        "why_not": absent,
        "why_not_with": reasons,
    }


@fault_app.command("inject")
def fault_inject(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The name of a fault.")],
    target: Annotated[str, typer.Argument(help="A node, a site, a cluster or the witness, depending on the fault.")],
) -> None:
    """Inject a fault into a lab.

    Example: [bold]tuchanka fault inject power-off pg1[/]
    """
    open_for_command(call_of(context), Output()).inject(name, target)


@fault_app.command("heal")
def fault_heal(
    context: typer.Context,
    target: Annotated[
        str | None, typer.Argument(help="A node, a site, a cluster or the witness.", show_default="everything")
    ] = None,
) -> None:
    """Undo the injected faults; without automatic rejoin, a failed node still needs [bold]tuchanka restore[/]."""
    open_for_command(call_of(context), Output()).heal(target)
