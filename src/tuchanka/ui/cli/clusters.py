"""Commands that start and stop a live cluster, and restore its nodes or all of it."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Annotated

import typer

from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.opening import lock_deployment
from tuchanka.api.operating import RestoreResult, start_cluster
from tuchanka.api.running import run
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.manage.operations import up
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import AcceptLoss, settings
from tuchanka.ui.cli.output import show, show_json, show_result
from tuchanka.ui.cli.progress import MaxRate, TerminalProgress


def restore(
    context: typer.Context,
    node: Annotated[str, typer.Argument(help="A node, or a cluster to restore all its failed nodes.")],
    instance: Annotated[
        str | None, typer.Argument(help="The name of an instance.", show_default="all on the node")
    ] = None,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Only show the steps and their reasons; a lab's machines are powered on."),
    ] = False,
    force: Annotated[bool, typer.Option("--force", help="Overwrite data even if it may be the only copy.")] = False,
    yes: AcceptLoss = False,
    from_archive: Annotated[
        bool,
        typer.Option("--from-archive", help="Recover a cluster that has lost all its data from the WAL archive."),
    ] = False,
    archive_path: Annotated[
        list[str] | None,
        typer.Option(
            "--archive-path",
            metavar="PATH",
            help="With --from-archive: the archive to read, if several deployments have one.",
            show_default=False,
        ),
    ] = None,
    standalone: Annotated[
        bool, typer.Option("--standalone", help="Promote the last node without its cluster, until 'tuchanka up'.")
    ] = False,
    _max_rate: MaxRate = None,
) -> None:
    """Bring a failed node back as a standby (alias: rejoin).

    To restore a backup, see [bold]archive restore[/].

    Example: [bold]tuchanka restore pg1 --dry-run[/]
    """
    deployment = open_for_command(call_of(context, yes=yes), _RestoreOutput(node, settings(context).json, dry_run))
    deployment.restore(
        node,
        instance,
        force=force,
        from_archive=from_archive,
        archive_paths=archive_path or (),
        standalone=standalone,
        dry_run=dry_run,
    )


@dataclass
class _RestoreOutput(Output):
    """Prints the steps once. A real restore lists them only with ``--json``, because its progress shows them."""

    target: str
    as_json: bool
    dry_run: bool
    is_announced: bool = False

    def announce_restore(self, steps: Sequence[PlannedStep]) -> None:
        self.is_announced = True
        self._print_steps(steps)

    def show_restored(self, done: RestoreResult) -> None:
        if not self.is_announced and (done.is_complete or self.as_json):
            self._print_steps(done.steps)

    def _print_steps(self, steps: Sequence[PlannedStep]) -> None:
        if self.as_json:
            show_json([asdict(step) for step in steps])
        elif not steps:
            show(f"{self.target}: nothing to do, all its standbys are streaming")
        elif self.dry_run:
            for number, step in enumerate(steps, 1):
                show(f"{number}. {step.text}")


cluster_app = typer.Typer(no_args_is_help=True, help="Start and stop whole clusters.")


@cluster_app.command("start")
def cluster_start(
    context: typer.Context,
    cluster: Annotated[str, typer.Argument(help="The name of a cluster.")],
    yes: AcceptLoss = False,
) -> None:
    """Start a cluster on every node, and wait until it is healthy; a lab's machines are powered on.

    If a node's data is outdated, use [bold]up[/] instead, which excludes that node from the election.
    """
    start_cluster(call_of(context, yes=yes), cluster)
    show_result(context, {"cluster": cluster, "running": True})


@cluster_app.command("stop")
def cluster_stop(
    context: typer.Context, cluster: Annotated[str, typer.Argument(help="The name of a cluster.")]
) -> None:
    """Stop a cluster on every node, resources first; the machines stay on."""
    with lock_deployment(call_of(context)) as deployment:
        chosen = deployment.topology.cluster(cluster)
        with TerminalProgress() as progress:
            run(up.stop_cluster(deployment, chosen, progress))
    show_result(context, {"cluster": cluster, "running": False})
