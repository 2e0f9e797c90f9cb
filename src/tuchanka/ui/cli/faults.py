"""Commands that list, inject and heal faults."""

from collections.abc import Mapping
from typing import Annotated, Any

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.cluster.deployment.model import Lab
from tuchanka.errors import HostError
from tuchanka.machines.base import Missing
from tuchanka.machines.providers import registry
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Fault, find
from tuchanka.trials.faults.injection import forget_injected, heal, heal_all, inject
from tuchanka.trials.faults.targets import check_target, make_target
from tuchanka.ui.cli.context import held_lab, read_topology, run
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.cli.progress import TerminalProgress

fault_app = typer.Typer(no_args_is_help=True, help="List, inject and heal faults.")


def add_to(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.add_typer(fault_app, name="fault")


def why_not(fault: Fault, lacking: Missing) -> str:
    """Return why the fault can't be injected here; empty if it can."""
    return next((lacking[need] for need in fault.needs if need in lacking), "")


@fault_app.command("list")
def fault_list(context: typer.Context) -> None:
    """List the faults: family, what each acts on, which providers can do it on this host, and what it does."""
    provider = read_topology(context)[0].provider
    lacking = {name: registry.kind(name).missing() for name in registry.NAMES}
    reasons = {
        fault.name: {name: why_not(fault, lacks) for name, lacks in lacking.items()} for fault in CATALOGUE.values()
    }
    if settings(context).json:
        show_json([_fields(fault, reasons[fault.name], provider) for fault in CATALOGUE.values()])
        return
    table = Table("fault", "family", "target", "providers", "does")
    for fault in CATALOGUE.values():
        able = "\n".join(name for name, reason in reasons[fault.name].items() if not reason)
        absent = reasons[fault.name][provider]
        does = Text.assemble(fault.does, *([("\nnot here: " + absent, "yellow")] if absent else []))
        table.add_row(fault.name, fault.family, fault.scope, able or "none", does)
    show(table)


def _fields(fault: Fault, reasons: Mapping[str, str], provider: str) -> dict[str, Any]:
    words = ("name", "family", "scope", "needs", "does", "expect", "proves")
    absent = reasons[provider]
    return {
        **{word: getattr(fault, word) for word in words},
        "needs": [need.__name__ for need in fault.needs],
        "available": not absent,
        "why_not": absent,
        "why_not_with": reasons,
    }


@fault_app.command("inject")
def fault_inject(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="A fault.")],
    target: Annotated[str, typer.Argument(help="A node, a site, a cluster or the witness, as the fault wants it.")],
) -> None:
    """Inject a fault now: [bold]tuchanka fault inject power-off tuchanka2a[/]."""
    fault = find(CATALOGUE, name)
    with held_lab(context) as lab:
        check_target(fault, lab.topology, target)
        if absent := why_not(fault, lab.provider.missing()):
            raise HostError(f"not on this host: {absent}", where=name, hint="see 'tuchanka fault list'")
        with TerminalProgress() as progress, progress.step(name, target):
            run(_inject(lab, fault, target))


async def _inject(lab: Lab, fault: Fault, target: str) -> None:
    primary = None
    if fault.scope == "cluster":
        cluster = lab.topology.cluster(target)
        state = await lab.stack_of(cluster).observe(lab, cluster)
        primary = next((instance.primary for instance in state.instances), None)
    await inject(fault, make_target(lab, None, None, fault, target, primary))


@fault_app.command("heal")
def fault_heal(
    context: typer.Context,
    target: Annotated[
        str | None, typer.Argument(help="A node, a site, a cluster or the witness.", show_default="everything")
    ] = None,
) -> None:
    """Take back every fault; a node that was lost then waits for [bold]tuchanka restore[/]."""
    with held_lab(context) as lab:
        healed = make_target(lab, None, None, None, target, None) if target else None
        with TerminalProgress() as progress, progress.step("heal", target or "everything"):
            run(heal(healed) if healed else _heal_everything(lab))


async def _heal_everything(lab: Lab) -> None:
    await heal_all(lab)
    await forget_injected(lab)
