"""``tuchanka upgrade``: an instance to a newer major version."""

import time
from dataclasses import asdict
from functools import partial
from typing import Annotated, Literal

import typer
from rich.text import Text

from tuchanka.api.opening import lock_deployment
from tuchanka.api.operating import run_with_consent
from tuchanka.api.running import run
from tuchanka.cluster.deployment.folder import version_key
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.operations import upgrade as upgrading
from tuchanka.manage.operations.upgrade import UpgradeRequest
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.moves import show_comparison
from tuchanka.ui.cli.operations import words
from tuchanka.ui.cli.options import Yes, settings
from tuchanka.ui.cli.output import show, show_advice, show_json, show_result, sure
from tuchanka.ui.cli.progress import MaxRate, TerminalProgress

NO_WAY_BACK = (
    "stop {name} and convert its data to PostgreSQL {new}; after the first write there is no way back to {old}"
)


def upgrade(
    context: typer.Context,
    instance: Annotated[str, typer.Argument(help="The name of an instance.")],
    to: Annotated[int, typer.Option(help="The new major version of PostgreSQL.")],
    method: Annotated[
        Literal["logical", "physical", "link"],
        typer.Option(
            help="logical: online, by logical replication; reversible. physical: like logical, but starts from "
            "a base backup, for large instances from version 17 on. link: pg_upgrade --link; irreversible."
        ),
    ] = "logical",
    budget: Annotated[
        float, typer.Option(help="Cutover time limit in seconds; if exceeded, the old version stays active.")
    ] = 2.0,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether the upgrade is possible.")] = False,
    yes: Yes = False,
    _max_rate: MaxRate = None,
) -> None:
    """Upgrade an instance to a newer major version of PostgreSQL.

    Example: [bold]tuchanka upgrade shop --to 17[/]
    """
    with lock_deployment(call_of(context, yes=yes)) as deployment:
        cluster = deployment.topology.cluster_with_instance(instance)
        request = UpgradeRequest(cluster, cluster.instance(instance), to, method, budget)
        if not settings(context).json:
            by_hand = run(upgrading.find_set_by_hand(deployment, request))
            for line in by_hand.kept:
                show(f"this manual setting is kept: {line}")
            for line in by_hand.left:
                show(Text(f"this manual setting is not migrated: {line}", "yellow"))
            for slot in run(upgrading.find_lost_slots(deployment, request)):
                show(Text(f"the logical slot {slot} is not migrated: reinitialise its consumer afterwards", "yellow"))
        if method == "link":
            _by_link(context, deployment, request, dry_run=dry_run, yes=yes)
        elif dry_run:
            with TerminalProgress() as progress:
                run(upgrading.check_online(deployment, request, progress))
            show_result(context, {"instance": instance, "to": to}, f"{instance} can be upgraded to {to} online")
        else:
            _online(context, deployment, request)


def _by_link(
    context: typer.Context, deployment: Deployment, request: UpgradeRequest, *, dry_run: bool, yes: bool
) -> None:
    """Check, confirm and run an upgrade by ``pg_upgrade --link``; exit with status 1 if a commit was lost."""
    began = time.monotonic()
    with TerminalProgress() as progress:
        plan = run(upgrading.plan_link(deployment, request, progress))
    name, old, to = request.instance.name, plan.upgrade.old.postgresql, request.to
    if plan.lost and not settings(context).json:
        show(f"pg_upgrade doesn't migrate from {old}: {', '.join(plan.lost)}")
    if dry_run:
        run(upgrading.drop_link(deployment, plan))
        line = f"{name} can be upgraded from {old} to {to}, on {plan.upgrade.node}"
        show_result(context, {"instance": name, "from": old, "to": to}, line)
        return
    losses = f"; this loses the {' and the '.join(plan.lost)}" if plan.lost else ""
    try:
        sure(NO_WAY_BACK.format(name=name, old=old, new=to) + losses, yes=yes or plan.upgrade.begun)
    except BaseException:
        run(upgrading.drop_link(deployment, plan))
        raise
    with TerminalProgress() as progress:
        gap = run(upgrading.upgrade_by_link(deployment, plan, progress))
    took = round(time.monotonic() - began, 1)
    if settings(context).json:
        show_json({"instance": name, "from": old, "to": to, "seconds": took, **(asdict(gap) if gap else {})})
    else:
        show(f"{name}: PostgreSQL {old} → {to} in {took} s" + (f", {words(gap)}" if gap else ""))
        _remind(request)
    if gap is not None and gap.lost:
        raise typer.Exit(1)


def _online(context: typer.Context, deployment: Deployment, request: UpgradeRequest) -> None:
    """Upgrade by logical replication and print the result; exit with status 1 if data differs or was lost."""
    began, name = time.monotonic(), request.instance.name
    done = run_with_consent(call_of(context), partial(upgrading.upgrade_online, deployment, request))
    (_, handed), gap = done.result, done.gap
    took = round(time.monotonic() - began, 1)
    if settings(context).json:
        compared = {"rows": handed.rows, "differences": list(map(str, handed.differences))}
        show_json({"instance": name, "to": request.to, "seconds": took, **(asdict(gap) if gap else {}), **compared})
    else:
        show(f"{name}: PostgreSQL {request.to} serves, {took} s" + (f", {words(gap)}" if gap else ""))
        show_comparison(handed.rows, handed.differences)
        ways = f"to revert: 'tuchanka move back {name}'; to remove the old version: 'tuchanka move finish {name}'"
        show_advice(context, f"  {ways}")
        _remind(request)
    if handed.differences or (gap is not None and gap.lost):
        raise typer.Exit(1)


def _remind(request: UpgradeRequest) -> None:
    key = version_key(request.cluster.name, request.instance.name)
    show(f"  also set this in your topology file: {key} = {request.to}")
