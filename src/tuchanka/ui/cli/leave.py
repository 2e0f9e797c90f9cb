"""``tuchanka leave``: ends a deployment on servers."""

from dataclasses import asdict
from typing import Annotated

import typer

from tuchanka.api.opening import load_topology, lock_servers
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.archive.ownership import locate_own_archive
from tuchanka.manage.leave.departure import depart, plan_departure
from tuchanka.manage.leave.plain_server import describe_plain_server
from tuchanka.topology.links import find_client_address
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import Agreed, confirm, show, show_json
from tuchanka.ui.cli.progress import TerminalProgress


def leave(
    context: typer.Context,
    no_server: Annotated[
        bool, typer.Option("--no-server", help="Leave no server running, and every data directory in its place.")
    ] = False,
    yes: Agreed = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the steps.")] = False,
) -> None:
    """Remove the cluster from its servers, and keep the primary as a plain PostgreSQL service.

    The primary restarts once. Data directories, archives and packages stay.

    Example: [bold]tuchanka leave[/]
    """
    call, as_json = call_of(context), settings(context).json
    topology, _ = load_topology(call)
    if not topology.on_servers or topology.adopted:
        what = "only a deployment that tuchanka has made on servers can be left"
        hint = "pass its file with --topology, or delete a lab with 'tuchanka destroy'"
        raise DeploymentError(what, where=topology.source, hint=hint, code="unsupported")
    with lock_servers(call) as servers:
        planned, topology = run(plan_departure(servers, keeps_servers=not no_server)), servers.topology
        archived = [
            instance.name for cluster in topology.clusters for instance in cluster.instances if instance.archive
        ]
        archives = {name: locate_own_archive(servers, name) for name in archived if topology.archive}
        steps = [*planned.describe_steps()]
        for number, step in enumerate(() if as_json else steps, 1):
            show(f"{number}. {step}")
        if not dry_run:
            confirm([cluster.name for cluster in topology.clusters], yes or (), "dissolve")
            with TerminalProgress() as progress:
                run(depart(servers, planned, progress))
    plain = [
        {"instance": instance.name, "node": node, "address": str(find_client_address(topology.machine(node)))}
        | asdict(describe_plain_server(topology, instance))
        for instance, node in planned.list_primaries()
    ]
    if as_json:
        show_json(
            {"steps": steps, "servers": plain, "archives": archives, "skipped": planned.skipped, "left": not dry_run}
        )
    elif not dry_run:
        for server in plain:
            show("{instance}: {unit} on {node} serves {address}:{port}".format_map(server))
        for name, path in archives.items():
            show(f"{name}: no more backups are taken; the old backups stay in {path}")
        show(f"tuchanka is removed from {', '.join(planned.cleaned)}")
