"""``tuchanka staging``: a writable copy from the archive, on a server outside the deployment."""

from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.api.opening import load_topology, open_as_deployed
from tuchanka.api.recovery_times import read_recovery_time
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.staging.archive_access import READER_PORT, Access
from tuchanka.manage.staging.layout import StagingCopy, describe_copy
from tuchanka.manage.staging.masking import read_script
from tuchanka.manage.staging.refresh import has_copy, plan_refresh, refresh_copy, remove_copy
from tuchanka.node.archive.target import make_target
from tuchanka.ui.cli.archive import BackupLabel, DryRun, OneInstance, Timeline
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Yes
from tuchanka.ui.cli.output import show_result, sure
from tuchanka.ui.cli.progress import MaxRate, TerminalProgress

staging_app = typer.Typer(no_args_is_help=True, help="Keep a writable copy of an instance on another server.")
Host = Annotated[str, typer.Argument(help="The SSH name of a server outside the deployment.")]
Directory = Annotated[
    str,
    typer.Option("--directory", metavar="PATH", help="The copy's directory.", show_default="below postgres's home"),
]


def _open_copy(
    context: typer.Context,
    name: str,
    host: str,
    directory: str,
    port: int | None = None,
    networks: tuple[str, ...] = (),
) -> tuple[Deployment, StagingCopy]:
    """Open the deployment, and describe the staging copy of instance ``name`` on ``host``; servers only."""
    topology, _ = load_topology(call_of(context))
    if not topology.on_servers or topology.adopted:
        what = "a staging copy needs a deployment that tuchanka has made on servers"
        hint = "pass its file with --topology, or use 'tuchanka archive restore INSTANCE --aside NODE:PORT' in a lab"
        raise DeploymentError(what, where=topology.source, hint=hint, code="unsupported")
    deployment = open_as_deployed(call_of(context))
    instance = deployment.topology.cluster_with_instance(name).instance(name)
    return deployment, describe_copy(topology.name, instance, host, port, directory, networks)


@staging_app.command("refresh")
def staging_refresh(
    context: typer.Context,
    instance: OneInstance,
    host: Host,
    at: Annotated[str | None, typer.Option("--at", help="Recover to this time.", show_default="now")] = None,
    lsn: Annotated[str | None, typer.Option("--lsn", help="Recover to this LSN.", show_default=False)] = None,
    timeline: Timeline = None,
    backup: BackupLabel = "",
    port: Annotated[
        int | None,
        typer.Option(
            "--port", min=1024, max=65535, metavar="PORT", help="The copy's port.", show_default="the instance's"
        ),
    ] = None,
    allow: Annotated[
        list[str] | None,
        typer.Option(
            "--allow",
            metavar="CIDR",
            help="Admit every role from this network, in place of production's rules.",
            show_default="production's rules",
        ),
    ] = None,
    databases: Annotated[
        list[str] | None,
        typer.Option(
            "--database",
            metavar="NAME",
            help="Copy only this database, and erase deleted values from the files. May be repeated.",
            show_default="as before, or all",
        ),
    ] = None,
    script: Annotated[
        Path | None,
        typer.Option(
            "--script", metavar="FILE", help="SQL that runs before anyone can log in.", show_default="as before"
        ),
    ] = None,
    directory: Directory = "",
    key_file: Annotated[
        Path | None, typer.Option("--key-file", help="A read-only key for an archive in S3.", show_default=False)
    ] = None,
    archive_port: Annotated[
        int,
        typer.Option(
            "--archive-port",
            min=1024,
            max=65535,
            metavar="PORT",
            help="The port on which an archive directory is served.",
        ),
    ] = READER_PORT,
    dry_run: DryRun = False,
    yes: Yes = False,
    _max_rate: MaxRate = None,
) -> None:
    """Make or replace a staging copy from the archive.

    The copy can't write to the archive, runs no jobs, opens no connections, and has none of production's passwords.

    Example: [bold]tuchanka staging refresh shop test1 --yes[/]
    """
    script_text = read_script(script) if script else None
    deployment, copy = _open_copy(context, instance, host, directory, port, tuple(allow or ()))
    copy = replace(copy, databases=tuple(dict.fromkeys(databases or ())))
    moment = read_recovery_time(call_of(context), at, deployment.topology.timezone)
    target = make_target(at=moment, position=lsn, latest=at is None and lsn is None, timeline=timeline)
    target = replace(target, backup=backup)
    with TerminalProgress() as progress:
        planned = run(
            plan_refresh(deployment, copy, target, Access(archive_port, key_file), progress, dry_run=dry_run)
        )
    if not planned.has_space_for_both:
        call_of(context).frontend.warn(f"{host} has no space for two copies, so the old copy is deleted first")
    warnings: tuple[str, ...] = ()
    if dry_run:
        lines = [f"{instance}: {planned.point.describe()}"] if planned.point else []
        lines.append(f"would {'replace the' if planned.serving else 'make a'} copy in {copy.directory} on {host}")
    else:
        if planned.serving:
            sure(f"replace the copy of {instance} on {host}, and discard what was written to it", yes=yes)
        with TerminalProgress() as progress:
            recovered = run(refresh_copy(deployment, planned, script_text, progress))
        warnings, planned = recovered.warnings, replace(planned, point=recovered.point)
        lines = [f"{instance}: {recovered}", f"{host}: {copy.name}.service serves the copy on port {copy.port}"]
        declared = f"are in {copy.passwords_file}, or that " if copy.instance.roles else ""
        lines.append(f"{host}: roles have only the passwords that {declared}{copy.script} sets")
    if chosen := planned.copy.databases:
        lines.append(f"{host}: the copy is limited to {', '.join(chosen)}")
    place = {"instance": instance, "host": host, "port": copy.port, "directory": copy.directory, "unit": copy.name}
    point = planned.point.summarize() if planned.point else {}
    outcome = {"databases": chosen or None, "warnings": warnings, "refreshed": not dry_run}
    show_result(context, {**place, **point, **outcome}, *map(Text, lines))


@staging_app.command("remove")
def staging_remove(
    context: typer.Context,
    instance: OneInstance,
    host: Host,
    directory: Directory = "",
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Stop a staging copy, and delete its data.

    Example: [bold]tuchanka staging remove shop test1[/]
    """
    deployment, copy = _open_copy(context, instance, host, directory)
    exists = run(has_copy(deployment, copy))
    if exists and not dry_run:
        sure(f"delete the copy of {instance} on {host}", yes=yes)
        with TerminalProgress() as progress:
            run(remove_copy(deployment, copy, progress))
    deleted = f"{host}: {'would delete' if dry_run else 'deleted'} the copy in {copy.directory}"
    line = deleted if exists else f"{host} has no copy in {copy.directory}"
    show_result(context, {"instance": instance, "host": host, "removed": exists and not dry_run}, line)
