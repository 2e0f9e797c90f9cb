"""``tuchanka detach``: promotes a replica."""

from dataclasses import asdict
from typing import Annotated

import typer

from tuchanka.api.detaching import Detachment, detach_replica, rescue_replica
from tuchanka.api.opening import load_topology
from tuchanka.base.errors import InputError
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import Agreed, confirm, show, show_advice, show_json


def detach(
    context: typer.Context,
    replica: Annotated[str, typer.Argument(help="The name of a replica.")],
    disaster: Annotated[
        bool, typer.Option("--disaster", help="The nodes are lost: accept the loss of the latest commits.")
    ] = False,
    at: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Recover a delayed replica to this time instead.", show_default="none"),
    ] = None,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="With --disaster: accept a replica that is not promotable, or is behind the archive."
        ),
    ] = False,
    yes: Agreed = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the steps and the loss.")] = False,
) -> None:
    """Move the service to a replica, or rescue data from a delayed replica.

    The replica becomes a single server, and the cluster stops for good. With --at, the cluster keeps serving.

    Example: [bold]tuchanka detach far[/]
    """
    call, as_json = call_of(context), settings(context).json
    if disaster and at is not None:
        raise InputError("--disaster and --at exclude each other", hint="omit either", code="conflicting-options")
    if force and not disaster:
        raise InputError("--force needs --disaster", hint="omit --force", code="conflicting-options")

    def review(plan: Detachment) -> bool:
        for line in (*(f"{number}. {step}" for number, step in enumerate(plan.steps, 1)), *plan.losses):
            typer.echo(line, err=as_json)
        if disaster:
            call.frontend.warn("the old nodes must be off: an isolated cluster would keep accepting writes")
        if not dry_run:
            confirm([plan.cluster], yes or (), "supersede" if at is None else "end the delayed replica of")
        return not dry_run

    if at is None:
        done = detach_replica(call, replica, review, is_disaster=disaster, force=force)
    else:
        done = rescue_replica(call, replica, at, review)
    address = str(load_topology(call)[0].machine(replica).address)
    if as_json:
        show_json({"replica": replica, "address": address, **asdict(done)})
    elif done.detached and at:
        show(f"{replica} serves the rescued data at {address}")
        show_advice(context, f"'tuchanka restore {replica} --force' makes it a delayed replica again")
    elif done.detached:
        show(f"{replica} is detached: send the clients to {address}")
        show("it has no standby and no backups yet; see docs/emergencies.md#both-nodes-are-lost")
