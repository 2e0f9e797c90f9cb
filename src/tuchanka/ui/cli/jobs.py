"""``tuchanka jobs``: what pg_cron runs."""

from dataclasses import asdict
from typing import Annotated
from zoneinfo import ZoneInfo

import typer
from rich.text import Text

from tuchanka.api.opening import open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.quick_primary import locate_primary
from tuchanka.postgres.jobs import JobStatus
from tuchanka.postgres.jobs import jobs as look
from tuchanka.services.extensions import CRON
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import call_of, tell
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json
from tuchanka.ui.tui.table import make_table


def jobs(
    context: typer.Context,
    instance: Annotated[
        str | None, typer.Argument(help="The name of an instance.", show_default="all with pg_cron")
    ] = None,
) -> None:
    """Show the pg_cron jobs of the last 24 hours.

    The exit status is 1 if a job has failed or missed a run.
    """
    deployment = open_as_deployed(call_of(context))
    chosen = _chosen(deployment, instance)

    async def one(cluster: Cluster, kept: Instance) -> tuple[JobStatus, ...]:
        primary = deployment.machine(await locate_primary(deployment, cluster, kept))
        return await look(primary, kept.port, kept.name, ZoneInfo(deployment.topology.timezone))

    answers, failed = run(apart(*(one(*which) for which in chosen)))
    statuses = [job for answer in answers for job in answer]
    if settings(context).json and (answers or not failed):
        show_json([asdict(job) for job in statuses])
    elif answers:
        _show(statuses)
    tell(failed)
    if any(job.failed or job.missed or job.problem for job in statuses):
        raise typer.Exit(1)


def _chosen(deployment: Deployment, name: str | None) -> list[tuple[Cluster, Instance]]:
    """Return the created instances with pg_cron, or only ``name``, with their clusters; raise if none has pg_cron."""
    clusters = deployment.topology.clusters if name is None else (deployment.topology.cluster_with_instance(name),)
    with_cron = [
        (cluster, instance)
        for cluster in clusters
        for instance in cluster.instances
        if CRON in instance.extensions and name in {None, instance.name}
    ]
    if not with_cron:
        raise DeploymentError(
            "has no pg_cron", where=name or deployment.topology.source, hint='set extensions = ["pg_cron"]'
        )
    return [
        (cluster, instance)
        for cluster, instance in with_cron
        if any(deployment.made(node.name) for node in cluster.nodes)
    ]


def _show(found: list[JobStatus]) -> None:
    table = make_table("instance", "job", "database", "schedule", "runs", "last", "failed", "missed")
    for job in found:
        missed = f"{len(job.missed)}, last at {job.missed[-1]:%H:%M:%S}" if job.missed else job.problem or "none"
        table.add_row(
            job.instance,
            Text(job.name),
            job.database,
            job.schedule,
            str(job.runs),
            Text(job.last if job.active else "off", "" if job.active else "dim"),
            Text(f"{job.failed}: {job.words}" if job.failed else "none", "red" if job.failed else ""),
            Text(missed, "red" if job.missed or job.problem else ""),
        )
    show(table)
