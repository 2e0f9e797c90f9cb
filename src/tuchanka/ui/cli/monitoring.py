"""The commands ``alarms``, ``metrics`` and ``notify``, for people on duty and for monitoring systems."""

import asyncio
from collections.abc import Iterable
from itertools import chain
from typing import Annotated, Literal
from zoneinfo import ZoneInfo

import typer
from prometheus_client import generate_latest
from rich.table import Table
from rich.text import Text

from tuchanka.api.running import run
from tuchanka.api.watching import ClusterWatch, watch_clusters
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, InputError, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.alarms import Judged, Metric, judge_alarms, measure_clusters, measure_outlooks
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.monitoring.dashboard import dashboard
from tuchanka.cluster.monitoring.exposition import UNREADABLE, with_alarms
from tuchanka.cluster.monitoring.prometheus import MetricsCollector, rules, serve
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.operations.notify import send_test_messages
from tuchanka.node.postgres.psql import NOT_CONNECTED
from tuchanka.postgres.jobs import jobs, stuck
from tuchanka.services.extensions import CRON
from tuchanka.services.zabbix.template import template
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import show, show_json, show_result

JOBS_S = 3.0
COLOURS = {"critical": "bold red", "warning": "yellow"}


def _dump_alarm(judged: Judged) -> dict[str, object]:
    alarm = judged.alarm
    rule = {"figure": alarm.metric, "compares": alarm.compares, "with_": alarm.threshold, "seconds": alarm.seconds}
    advice = {"says": alarm.says, "advice": alarm.advice, "unless": alarm.unless}
    place = {"cluster": judged.cluster, "about": judged.about}
    return {"name": alarm.name, "severity": alarm.severity, **rule, **advice, **place}


async def _figures(watching: ClusterWatch, *, once: bool = True) -> tuple[Metric, ...]:
    """Return the clusters' metrics; an unreadable cluster is reported as such, and hides no other.

    Unless ``once``, a doubtful problem is observed again; Prometheus itself waits to see whether a problem lasts.
    """
    try:
        observation = await (watching.look() if once else watching.look_twice())
        states = tuple(zip(watching.chosen, observation.states, strict=True))
        outlooks = (measure_outlooks(cluster, watching.get_outlooks(cluster)) for cluster in watching.chosen)
        return (
            *measure_clusters(states, observation.found, await stuck_jobs(watching.deployment, states)),
            *chain(*outlooks),
        )
    except UNREADABLE as error:
        if len(watching.chosen) == 1:
            name = watching.chosen[0].name
            typer.echo(f"{name} can't be read: {str(error) or type(error).__name__}", err=True)
            return measure_clusters((), {}, {}, unread=[name])
    by_cluster = [
        await _figures(ClusterWatch(watching.deployment, (cluster,)), once=once) for cluster in watching.chosen
    ]
    return tuple(chain.from_iterable(by_cluster))


async def stuck_jobs(deployment: Deployment, seen: Iterable[tuple[Cluster, ClusterState]]) -> dict[str, int]:
    """Return instance → its number of stuck pg_cron jobs, where a primary answers; 1 if the query fails."""

    async def one(instance: Instance, primary: str) -> tuple[str, int] | None:
        zone = ZoneInfo(deployment.topology.timezone)
        try:
            statuses = await jobs(deployment.machine(primary), instance.port, instance.name, zone, timeout=JOBS_S)
        except (MachineError, DeadlineExceeded) as error:
            # Of a server that is lost the other figures tell.
            failed = isinstance(error, CommandFailed) and error.status != NOT_CONNECTED
            return (instance.name, 1) if failed else None
        return instance.name, stuck(statuses)

    asked = [
        one(instance, primary)
        for cluster, state in seen
        for instance in cluster.instances
        if CRON in instance.extensions
        and (primary := state.instance(instance.name).primary)
        and not state.node(primary).silent
    ]
    return dict(filter(None, await together(*asked)))


def alarms(context: typer.Context, clusters: Clusters = None) -> None:
    """Show the active alarms, one line for each cause.

    The exit status is 1 if an alarm is active.
    """
    watching = watch_clusters(call_of(context), clusters)
    active = [entry for entry in judge_alarms(run(_figures(watching, once=False))) if entry.on]
    why = [[*map(watching.here, alarm.causes)] for alarm in active]
    if settings(context).json:
        show_json([{**_dump_alarm(judged), "why": lines} for judged, lines in zip(active, why, strict=True)])
    elif not active:
        show("no alarm is raised")
    else:
        table = Table(box=None, padding=(0, 1), show_header=False)
        for entry, lines in zip(active, why, strict=True):
            severity = Text(entry.alarm.severity, COLOURS[entry.alarm.severity])
            says, hint = "\n".join((entry.headline, *lines)), entry.remedy
            texts = (Text(worded(settings(context), text), style) for text, style in ((says, ""), (hint, "dim")))
            table.add_row(severity, entry.cluster, *texts)
        show(table)
    if active:
        raise typer.Exit(1)


def metrics(
    context: typer.Context,
    clusters: Clusters = None,
    listen: Annotated[
        str | None,
        typer.Option(metavar="ADDRESS:PORT", help="Serve the metrics over HTTP.", show_default="print once"),
    ] = None,
    file: Annotated[
        Literal["rules", "dashboard", "zabbix"] | None,
        typer.Option(help="Print Prometheus rules, a Grafana dashboard or a Zabbix template.", show_default="none"),
    ] = None,
) -> None:
    """Print or serve the clusters' metrics in Prometheus format.

    Example: [bold]tuchanka metrics --listen 127.0.0.1:9750[/]
    """
    if file:
        show_json({"rules": rules, "dashboard": dashboard, "zabbix": template}[file]())
        return
    watching = watch_clusters(call_of(context), clusters)
    if listen is None:
        typer.echo(generate_latest(MetricsCollector(lambda: with_alarms(run(_figures(watching))))).decode(), nl=False)
        return
    address, _, port = listen.rpartition(":")
    if not address or not port.isdecimal() or not 0 < int(port) < 65536:
        raise InputError("is not ADDRESS:PORT", where=listen, hint="pass a value such as 127.0.0.1:9750")
    server, thread = serve(lambda: with_alarms(asyncio.run(_figures(watching))), address, int(port))
    show(f"http://{listen}/metrics, until Ctrl-C")
    try:
        thread.join()
    finally:
        server.shutdown()


def notify(context: typer.Context, clusters: Clusters = None) -> None:
    """Send a test notification from each node.

    The exit status is 1 if a message was not delivered.
    """
    watching = watch_clusters(call_of(context), clusters)
    failures = run(send_test_messages(watching.deployment, watching.chosen))
    data = [{"node": node, "delivered": not why, "why": why} for node, why in failures.items()]
    lines = (f"{node}: not delivered: {why}" if why else f"{node}: delivered" for node, why in failures.items())
    show_result(context, data, *map(Text, lines))
    if any(failures.values()):
        raise typer.Exit(1)
