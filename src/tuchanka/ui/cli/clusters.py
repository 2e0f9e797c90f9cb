"""Commands that start and stop a live cluster, and restore its nodes or all of it."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer

from tuchanka.cluster.contract.stack import ColdStart, PlannedStep
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.errors import InputError
from tuchanka.manage.operations import archive, up
from tuchanka.manage.operations import restore as restoring
from tuchanka.manage.operations.restore import RestoreWish
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import held_deployment, run
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json, sure
from tuchanka.ui.cli.progress import TerminalProgress


def restore(
    context: typer.Context,
    node: Annotated[str, typer.Argument(help="A node, or a cluster: all its nodes that need it.")],
    instance: Annotated[str | None, typer.Argument(help="An instance.", show_default="all on the node")] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only print the steps, and why these.")] = False,
    force: Annotated[bool, typer.Option("--force", help="Replace data that may be the only copy.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask which copy becomes the primary.")] = False,
    from_archive: Annotated[
        bool, typer.Option("--from-archive", help="A cluster of which no copy is left: from its archive.")
    ] = False,
) -> None:
    """Bring a failed node back as a standby: [bold]tuchanka restore tuchanka2a --dry-run[/] says how."""
    with held_deployment(context) as deployment:
        whole = any(cluster.name == node for cluster in deployment.topology.clusters)
        cluster = deployment.topology.cluster(node) if whole else deployment.topology.cluster_of(node)
        if whole and instance is not None:
            raise InputError(f"{node} is a cluster, so no instance can follow", hint="tuchanka restore NODE INSTANCE")
        if from_archive and not whole:
            raise InputError(f"{node} is a node; --from-archive is for clusters", hint=f"say {cluster.name}")
        wish = RestoreWish(cluster, None if whole else node, instance, force)
        if from_archive:
            _from_archive(context, deployment, wish, dry_run=dry_run, yes=yes)
        elif dry_run:
            with TerminalProgress() as progress:
                steps = run(restoring.preview(deployment, wish, progress))
            _print_steps(context, node, steps, dry_run=True)
        else:
            _restore(context, deployment, wish, yes=yes)


def _restore(context: typer.Context, deployment: Deployment, wish: RestoreWish, *, yes: bool) -> None:
    name = wish.node or wish.cluster.name
    with TerminalProgress() as progress:
        plan = run(restoring.plan_restore(deployment, wish, progress))
    _agree(wish.cluster, plan.cold, yes=yes)
    all_from_nothing = plan.cold is not None and wish.node is None
    # Where work is done without steps, "nothing to do" would be wrong.
    tells = settings(context).json or (deployment.stack_of(wish.cluster).plans_restores and not all_from_nothing)
    known = plan.of_node.steps if plan.of_node else ()
    if known:
        _print_steps(context, name, known, dry_run=False)
    with TerminalProgress() as progress:
        steps = run(restoring.restore(deployment, plan, progress))
    if all_from_nothing:
        _name_absent(wish.cluster, plan.cold)
    if tells and not known:
        _print_steps(context, name, steps, dry_run=False)


def _agree(cluster: Cluster, cold: ColdStart | None, *, yes: bool) -> None:
    if cold is not None:
        what = f"start {cluster.name}, where nothing serves, with {cold.choice}: what only other copies have is lost"
        sure(what, yes=yes)


def _name_absent(cluster: Cluster, cold: ColdStart | None) -> None:
    if cold is not None and cold.away:
        typer.echo(f"{cluster.name} runs without {', '.join(cold.away)}: restore it once it can be reached", err=True)


def _print_steps(context: typer.Context, name: str, steps: Sequence[PlannedStep], *, dry_run: bool) -> None:
    """Print the steps; beside the progress they would only say the same again."""
    if settings(context).json:
        show_json([asdict(step) for step in steps])
    elif not steps:
        show(f"{name}: nothing to do, all its copies stream")
    elif dry_run:
        for number, step in enumerate(steps, 1):
            show(f"{number}. {step.text}")


def _from_archive(
    context: typer.Context, deployment: Deployment, wish: RestoreWish, *, dry_run: bool, yes: bool
) -> None:
    """Bring a cluster back of which nothing is left."""
    name = wish.cluster.name
    with TerminalProgress() as progress:
        plan = run(archive.plan_total_loss(deployment, wish.cluster, progress, force=wish.force))
    if not dry_run:
        sure(f"restore {name} from its archive; this gives up {plan.discards}", yes=yes)
        with TerminalProgress() as progress:
            run(archive.recover(deployment, plan, progress))
    _print_steps(context, name, plan.steps, dry_run=dry_run)


cluster_app = typer.Typer(no_args_is_help=True, help="Start and stop whole clusters.")


def add_to(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command()(restore)
    app.add_typer(cluster_app, name="cluster")


@cluster_app.command("start")
def cluster_start(
    context: typer.Context,
    cluster: Annotated[str, typer.Argument(help="A cluster.")],
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask, where newer data may be missing.")] = False,
) -> None:
    """Switch a cluster's machines on, start it on every node, and wait until it is healthy."""
    with held_deployment(context) as deployment:
        chosen = deployment.topology.cluster(cluster)
        with TerminalProgress() as progress:
            cold = run(up.plan_start(deployment, chosen, progress))
        _agree(chosen, cold, yes=yes)
        with TerminalProgress() as progress:
            run(up.start(deployment, chosen, cold, progress))
        _name_absent(chosen, cold)
    if settings(context).json:
        show_json({"cluster": cluster, "running": True})


@cluster_app.command("stop")
def cluster_stop(context: typer.Context, cluster: Annotated[str, typer.Argument(help="A cluster.")]) -> None:
    """Stop a cluster on every node, resources first; the machines stay on."""
    with held_deployment(context) as deployment:
        chosen = deployment.topology.cluster(cluster)
        with TerminalProgress() as progress:
            run(up.stop(deployment, chosen, progress))
    if settings(context).json:
        show_json({"cluster": cluster, "running": False})
