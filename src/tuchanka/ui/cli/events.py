"""``tuchanka events``: one time line of what has happened on a cluster's nodes."""

import time
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import groupby
from typing import Annotated, Any

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.running import run
from tuchanka.api.watching import watch_clusters
from tuchanka.base.waiting import together
from tuchanka.cluster.event_log import Timeline, read_timeline
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.options import moment_of, settings, worded
from tuchanka.ui.cli.output import show, show_json

STYLES = {"fault": "bold red", "symptom": "yellow", "action": "", "note": "dim"}


def events(
    context: typer.Context,
    clusters: Clusters = None,
    since: Annotated[
        str, typer.Option(metavar="TIME", help="Show the events since this time: 2h, 7d, '2027-01-31 03:00'.")
    ] = "24h",
) -> None:
    """Show what has happened on the nodes, why, and for how long clients had no primary.

    The exit status is 1 if a node's events could not be read.
    """
    moment, watch = moment_of(since, time.time()), watch_clusters(call_of(context), clusters)
    timelines = run(together(*(read_timeline(watch.deployment, cluster, moment) for cluster in watch.chosen)))
    if settings(context).json:
        show_json([_describe_timeline(timeline) for timeline in timelines])
    else:
        for timeline in timelines:
            _show_timeline(timeline, moment)
            for change in timeline.changes:
                show(Text(worded(settings(context), str(change)), "yellow"))
    if any(timeline.unread for timeline in timelines):
        raise typer.Exit(1)


def _format_local(moment: float, form: str) -> str:
    return format(datetime.fromtimestamp(moment, UTC).astimezone(), form)


def _format_utc(moment: float) -> str:
    return datetime.fromtimestamp(moment, UTC).isoformat(timespec="milliseconds")


def _show_timeline(timeline: Timeline, since: float) -> None:
    for day, of_day in groupby(timeline.events, lambda event: _format_local(event.time, "%Y-%m-%d (%Z)")):
        table = Table.grid(padding=(0, 2))
        table.add_column(no_wrap=True)
        table.add_column(overflow="fold")
        for event in of_day:
            source = Text(f"{_format_local(event.time, '%H:%M:%S')}  {event.node}")
            table.add_row(source, Text(event.text, STYLES[event.role]))
            if outage := timeline.describe_outage(event):
                table.add_row("", Text(f"→ {outage}", "bold"))
        show(Text(f"{timeline.cluster}, {day}", "bold"))
        show(table)
    if not timeline.events:
        show(Text(f"{timeline.cluster}: no events were found since {_format_local(since, '%Y-%m-%d %H:%M %Z')}"))
    for node, why in timeline.unread.items():
        show(Text(f"events of {node} are missing: {why}", "yellow"))


def _describe_timeline(timeline: Timeline) -> dict[str, Any]:
    keys = ("node", "kind", "role", "machine", "instance", "text")
    return {
        "cluster": timeline.cluster,
        "events": [
            {"time": _format_utc(event.time), **{key: getattr(event, key) for key in keys}}
            for event in timeline.events
        ],
        "outages": [
            {
                "instance": outage.instance,
                "began": _format_utc(outage.began),
                "ended": outage.ended and _format_utc(outage.ended),
                "seconds": outage.ended and round(outage.ended - outage.began, 1),
                "range": outage.range_s,
            }
            for outage in timeline.outages
        ],
        "unread": timeline.unread,
        "changes": [*map(asdict, timeline.changes)],
    }
