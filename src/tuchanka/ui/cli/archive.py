"""``tuchanka archive``: what the archive has, backups, and getting something back from it."""

import math
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import asdict, replace
from typing import Annotated

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.opening import lock_deployment, open_as_deployed
from tuchanka.api.recovery_times import read_recovery_time
from tuchanka.api.running import run
from tuchanka.base.durations import format_duration
from tuchanka.base.errors import InputError, TuchankaError
from tuchanka.base.sizes import size
from tuchanka.base.waiting import apart
from tuchanka.cluster.archive.refill import RecoveryOptions
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.login_reuse import reuse_logins
from tuchanka.manage.operations import archive, recovery
from tuchanka.manage.operations.archive import select_archived_instances
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.status import ArchiveStatus
from tuchanka.node.archive.target import RecoveryPoint, Target, make_target
from tuchanka.topology.instance import Instance
from tuchanka.ui.cli.context import call_of, tell
from tuchanka.ui.cli.options import Yes, settings
from tuchanka.ui.cli.output import show, show_json, show_result, sure
from tuchanka.ui.cli.progress import MaxRate, TerminalProgress
from tuchanka.ui.tui.table import make_table

archive_app = typer.Typer(no_args_is_help=True, help="Manage the WAL archive, backups and point-in-time recovery.")
OneInstance = Annotated[str, typer.Argument(help="The name of an instance.")]
AnyInstance = Annotated[str | None, typer.Argument(help="The name of an instance.", show_default="all")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show the steps; change nothing.")]
Timeline = Annotated[
    int | None,
    typer.Option("--timeline", min=1, help="Recover along this timeline.", show_default="current at the target"),
]
BackupLabel = Annotated[
    str, typer.Option("--backup", metavar="LABEL", help="Use only this backup.", show_default="any, newest first")
]


@archive_app.command("status")
def archive_status(
    context: typer.Context,
    instance: AnyInstance = None,
    backups: Annotated[bool, typer.Option("--backups", help="List every backup.")] = False,
) -> None:
    """Show the backups, the WAL waiting to be archived, and gaps in the archive.

    The exit status is 1 if the archive has a problem.
    """
    settings(context).resources.enter_context(reuse_logins())
    deployment = open_as_deployed(call_of(context))
    statuses, failed = run(
        apart(*(archive.read_status(deployment, *pair) for pair in select_archived_instances(deployment, instance)))
    )
    _print(context, [status for of_instance in statuses for status in of_instance], failed, lists_backups=backups)


def _print(
    context: typer.Context,
    seen: Sequence[ArchiveStatus],
    failed: Sequence[TuchankaError] = (),
    *,
    lists_backups: bool = False,
) -> None:
    """Print the archives' status and the errors of unreadable ones; exit with status 1 if there is a finding."""
    if failed and not seen:
        tell(failed)
    if settings(context).json:
        show_json([{**asdict(status), "findings": status.findings} for status in seen])
    else:
        show(_table(seen))
        for status in seen:
            _print_details(status)
            for backup in (*status.earlier, *status.backups) if lists_backups else ():
                show(f"  {backup.label:33} {_time(backup.ended)} {_judge_backup(status, backup)}")
    tell(failed)
    if any(status.findings for status in seen):
        raise typer.Exit(1)


def _name(status: ArchiveStatus) -> str:
    """Return the instance's name for output; for a second archive repository, prefixed with that one's name."""
    return Repository(status.repository).qualify(status.instance)


def _print_details(status: ArchiveStatus) -> None:
    name = _name(status)
    show(f"{name}: the archive is {status.path}")
    if estimate := status.estimate:
        minutes = math.ceil(estimate.recovery_s / 60)
        show(f"{name}: it will need about {size(estimate.space_bytes)}; a recovery takes about {minutes} min")
    if status.backups:
        age = status.tested and format_duration(max(time.time() - status.tested, 0))
        untested = "no test restore has succeeded yet (archive.test_restore schedules them)"
        show(f"{name}: the last test restore succeeded {age} ago" if age else f"{name}: {untested}")
    if status.earlier:
        show(f"{name}: --aside reaches back before an upgrade, to {_time(status.earlier[0].ended + 1)}")
    for backup in status.backups[:-1]:
        if backup.damaged:
            show(f"{name}: the backup {backup.label} is damaged; recoveries try it last")
    for gap in status.gaps:
        made_up = "; a later backup covers the gap" if gap.known else ""
        show(f"{name}: missing from {gap.first} to {gap.last}, {gap.files} files{made_up}")
    for finding in status.findings:
        show(Text(f"{name}: {finding}", "red"))


def _judge_backup(status: ArchiveStatus, backup: pgbackrest.Backup) -> str:
    """Return a backup's note for the listing: why it is of limited use, or else its stored size."""
    states = {"damaged": backup.damaged, "before an upgrade": backup in status.earlier}
    states["abandoned timeline"] = backup.label in status.given_up
    return next((state for state, holds in states.items() if holds), size(backup.stored))


def _table(seen: Sequence[ArchiveStatus]) -> Table:
    table = make_table("instance", "primary", "last WAL", "waiting", "backups", "newest", "restores from")
    for status in seen:
        last, first = (status.serving[-1], status.serving[0]) if status.serving else (None, None)
        table.add_row(
            _name(status),
            status.node,
            "-" if status.age_s is None else f"{status.age_s:.0f} s ago",
            size(status.waiting_bytes) if status.waiting else "-",
            "?" if status.problem and not status.serving else str(len(status.serving)),
            f"{last.kind}, {format_duration(time.time() - last.ended)} ago" if last else "-",
            f"{_time(first.ended)}" if first else "-",
        )
    return table


def _time(then: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(then))


@archive_app.command("backup")
def archive_backup(
    context: typer.Context,
    instance: OneInstance,
    full: Annotated[
        bool, typer.Option("--full", help="Take a full backup instead of a differential backup.")
    ] = False,
    repository: Annotated[
        str,
        typer.Option("--repository", metavar="NAME", help="first or second.", show_default="the first that answers"),
    ] = "",
    dry_run: DryRun = False,
    _max_rate: MaxRate = None,
) -> None:
    """Take a backup now.

    Example: [bold]tuchanka archive backup shop --full[/]
    """
    # No lock is taken: a backup may take hours, and a node may have to be repaired meanwhile.
    deployment = open_as_deployed(call_of(context))
    cluster, chosen = select_archived_instances(deployment, instance)[0]
    node = run(find_primary_node(deployment, cluster, chosen))
    kind: pgbackrest.Kind = "full" if full else "diff"
    if dry_run:
        planned = {"instance": instance, "by": node, "kind": kind}
        show_result(context, planned, f"would take a {kind} backup of {instance} on {node}")
        return
    with TerminalProgress() as progress:
        made = run(archive.back_up(deployment, chosen, node, kind, progress, repository))
    sizes = f"{size(made.size)}, {size(made.stored)} stored"
    line = f"{instance}: {made.label} ({made.kind}), {sizes}, in {made.ended - made.begun} s"
    show_result(context, {"instance": instance, "by": node, **asdict(made)}, line)


@archive_app.command("begin")
def archive_begin(context: typer.Context, instance: OneInstance, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Begin a new, empty archive for an instance.

    Use it if another deployment of the same name has an archive that you won't restore. No archive is deleted.

    Example: [bold]tuchanka archive begin shop[/]
    """
    with lock_deployment(call_of(context)) as deployment:
        cluster, chosen = select_archived_instances(deployment, instance)[0]
        primary = run(find_primary_node(deployment, cluster, chosen))
        action = f"begin a new archive for {instance}; PITR can't reach the time before its first backup"
        if dry_run:
            show_result(context, {"instance": instance, "path": None}, f"would {action}")
            return
        sure(action, yes=yes)
        with TerminalProgress() as progress:
            path = run(archive.begin_archive(deployment, chosen, primary, progress))
    show_result(
        context,
        {"instance": instance, "path": path},
        f"{instance}: the archive is {path}; its first backup has started",
    )


@archive_app.command("verify")
def archive_verify(context: typer.Context, instance: AnyInstance = None) -> None:
    """Verify the checksums of all files in the archive, and look for gaps in the WAL.

    Damaged backups are recorded and replaced. The exit status is 1 if a file is damaged or missing.
    """
    deployment = open_as_deployed(call_of(context))
    with TerminalProgress() as progress:
        result = run(archive.verify_archives(deployment, instance, progress))
    statuses, damaged, failed = result.seen, result.damaged, result.failed
    for line in result.repaired:
        typer.echo(line, err=True)
    if not settings(context).json:
        for name, lines in damaged.items():
            for line in lines:
                show(Text(f"{name}: {line}", "red"))
    if any(damaged.values()) and settings(context).json:
        show_json([{"instance": name, "damaged": lines} for name, lines in damaged.items()])
        tell(failed)
        raise typer.Exit(1)
    _print(context, statuses, failed)
    if any(damaged.values()):
        raise typer.Exit(1)


@archive_app.command("restore")
def archive_restore(
    context: typer.Context,
    instance: OneInstance,
    at: Annotated[
        str | None,
        typer.Option("--at", help="Recover to this time: '20 minutes ago', 'yesterday 14:00'.", show_default=False),
    ] = None,
    lsn: Annotated[str | None, typer.Option("--lsn", help="Recover to this LSN.", show_default=False)] = None,
    latest: Annotated[bool, typer.Option("--latest", help="Recover to the end of the archived WAL.")] = False,
    timeline: Timeline = None,
    aside: Annotated[
        str | None,
        typer.Option("--aside", help="NODE:PORT of a temporary server.", show_default="the instance itself"),
    ] = None,
    archive_path: Annotated[
        str,
        typer.Option(
            "--archive-path", metavar="PATH", help="Read another deployment's archive.", show_default="its own"
        ),
    ] = "",
    backup: BackupLabel = "",
    stop_clients: Annotated[
        bool | None,
        typer.Option(
            "--stop-clients/--keep-serving",
            help="Stop the instance at once, or serve during the build and discard those commits, too.",
            show_default="stop, unless no commit is lost",
        ),
    ] = None,
    in_place: Annotated[bool, typer.Option("--in-place", help="Overwrite the data; make no second copy.")] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    _max_rate: MaxRate = None,
) -> None:
    """Run a point-in-time recovery (PITR) from the archive.

    With --aside, a temporary server gets the earlier state and the instance keeps running.

    Without --aside, the instance stops, and the recovered state replaces its data.

    Example: [bold]tuchanka archive restore shop --at 2027-01-31T14:05 --aside pg2:5499[/]
    """
    archive_path = archive_path.rstrip("/")
    if aside is not None and (stop_clients or in_place):
        raise InputError("--aside leaves the instance alone", hint="omit --stop-clients and --in-place")
    # With --aside no lock is taken: the copy may take hours, and a node may have to be repaired meanwhile.
    with (
        lock_deployment(call_of(context))
        if aside is None
        else nullcontext(open_as_deployed(call_of(context))) as deployment
    ):
        moment = read_recovery_time(call_of(context), at, deployment.topology.timezone)
        target = make_target(at=moment, position=lsn, latest=latest, timeline=timeline)
        target = replace(target, backup=backup)
        _, chosen = select_archived_instances(deployment, instance)[0]
        if aside is not None:
            place = _aside(chosen, aside)
            with deployment.folder.part_locked(f"{place.unit}-{place.node}", f"archive restore {instance} --aside"):
                _restore_aside(context, deployment, chosen, target, place, archive_path, dry_run=dry_run)
        else:
            options = RecoveryOptions(archive_path, stop_clients, in_place)
            _restore_all(context, deployment, chosen, target, options, dry_run=dry_run, yes=yes)


def _aside(instance: Instance, words: str) -> Aside:
    """Parse ``NODE:PORT`` of ``--aside`` into the place of a temporary server for PITR."""
    node, separator, port = words.partition(":")
    if not separator or not port.isdecimal() or not 1024 <= int(port) <= 65535:
        raise InputError(f"{words!r} isn't NODE:PORT", hint=f"pass a value such as {instance.home}:5499")
    if node not in instance.nodes:
        raise InputError(f"{instance.name} has no node {node!r}", hint=f"choose from: {', '.join(instance.nodes)}")
    return Aside(instance.name, instance.postgresql, node, int(port), instance.paths.found)


def _restore_aside(
    context: typer.Context,
    deployment: Deployment,
    instance: Instance,
    target: Target,
    aside: Aside,
    path: str,
    *,
    dry_run: bool,
) -> None:
    """Run a PITR to ``target`` on the temporary server ``aside``, and print how to use it; or only print the plan.

    ``path`` selects another deployment's archive.
    """
    began = time.monotonic()
    if dry_run:
        with TerminalProgress() as progress:
            point = run(archive.plan_aside(deployment, instance, target, aside, progress, dry_run=True, path=path))
        _tell_point(instance, point)
        line = (
            f"would restore {instance.name} up to {target} to a temporary server on {aside.node}, port {aside.port}"
        )
        planned = asdict(replace(aside, postgresql=point.version)) | point.summarize() if point else asdict(aside)
        show_result(context, planned, line)
        return
    with TerminalProgress() as progress:
        result = run(archive.restore_aside(deployment, instance, target, aside, progress, path=path))
    took, commit = time.monotonic() - began, result.point.kept
    if settings(context).json:
        last = f"{commit.time}+00" if commit else ""
        aside = replace(aside, postgresql=result.point.version)
        show_json({**asdict(aside), **_summarize(result), "last_commit": last, "seconds": round(took, 2)})
        return
    show(Text(f"{instance.name}: {result}"))
    show(f"{instance.name} as it was: {aside.node}, port {aside.port}; {took:.1f} s")
    if result.point.version != instance.postgresql:
        show(f"  it runs PostgreSQL {result.point.version}")
    show(f"  to connect:  tuchanka exec {aside.node} -- runuser -u postgres -- psql -p {aside.port}")
    show(f"  to delete:   tuchanka archive discard {instance.name} {aside.node}")


def _restore_all(
    context: typer.Context,
    deployment: Deployment,
    instance: Instance,
    target: Target,
    options: RecoveryOptions,
    *,
    dry_run: bool,
    yes: bool,
) -> None:
    """Plan a PITR that replaces the instance's data; print the steps, or confirm and run them."""
    with TerminalProgress() as progress:
        plan = run(recovery.plan_point_in_time(deployment, instance, target, options, progress, dry_run=dry_run))
    steps, point = plan.steps, plan.points.get(instance.name)
    _tell_point(instance, point)
    for line in plan.outside:
        typer.echo(f"{instance.name}: {line}", err=True)
    if dry_run:
        end = point.summarize() if point else {}
        planned = [asdict(step) | (end if step.action == "refill" else {}) for step in steps]
        show_result(context, planned, *(f"{number}. {step.text}" for number, step in enumerate(steps, 1)))
        return
    sure(f"{steps[0].text} and set {instance.name} back to {target}; this discards {plan.discards}", yes=yes)
    with TerminalProgress() as progress:
        result = run(recovery.recover_from_archive(deployment, plan, progress))[instance.name]
    if settings(context).json:
        for warning in result.warnings:
            typer.echo(f"{instance.name}: {warning}", err=True)
        show_json([asdict(step) | (_summarize(result) if step.action == "refill" else {}) for step in steps])
    else:
        show(Text(f"{instance.name}: {result}"))


def _tell_point(instance: Instance, point: RecoveryPoint | None) -> None:
    """Say on standard error where a planned recovery will end."""
    unresolved = "the target is in WAL that the primary would archive first"
    typer.echo(f"{instance.name}: {point.describe() if point else unresolved}", err=True)


def _summarize(result: Recovered) -> dict[str, object]:
    return {**result.point.summarize(), "warnings": result.warnings}


@archive_app.command("discard")
def archive_discard(
    context: typer.Context,
    instance: OneInstance,
    node: Annotated[str, typer.Argument(help="The node of the temporary server.")],
) -> None:
    """Delete a temporary server that was restored with --aside.

    Example: [bold]tuchanka archive discard shop pg2[/]
    """
    with lock_deployment(call_of(context)) as deployment:
        cluster = deployment.topology.cluster_with_instance(instance)
        cluster.node(node)
        chosen = cluster.instance(instance)
        with TerminalProgress() as progress:
            existed = run(archive.discard_aside(deployment, chosen, node, progress))
    lines = [] if existed else [f"{instance}: there is no temporary server on {node}"]
    show_result(context, {"instance": instance, "node": node, "discarded": existed}, *lines)
