"""``tuchanka replicas``: the state of the replicas outside the failover set."""

from dataclasses import asdict
from datetime import UTC, datetime

import typer
from rich.text import Text

from tuchanka.api.opening import open_as_described
from tuchanka.api.running import run
from tuchanka.base.waiting import together
from tuchanka.cluster.replicas.keepers import read_reports
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_advice, show_json
from tuchanka.ui.tui.table import make_table


def replicas(context: typer.Context) -> None:
    """Show how far each replica is, and why it does not follow.

    Only the replicas are asked. The exit status is 1 if a replica does not follow.
    """
    call = call_of(context)
    deployment = open_as_described(call)
    with call.frontend.show_progress() as progress, progress.step("ask", "replicas"):
        answers = run(together(*(read_reports(deployment, replica.name) for replica in deployment.topology.replicas)))
    reports = [report for answer in answers for report in answer]
    wrong = [report for report in reports if report.state != "following"]
    if settings(context).json:
        show_json([*map(asdict, reports)])
    else:
        table = make_table("replica", "instance", "state", "replayed", "last commit (UTC)")
        for report in reports:
            when = report.committed_at and f"{datetime.fromtimestamp(report.committed_at, UTC):%Y-%m-%d %H:%M:%S}"
            state = Text(report.state, "yellow" if report in wrong else "green")
            table.add_row(report.replica, report.instance, state, report.replayed or "-", when or "-")
        show(table if reports else "the topology has no replica; see docs/backup.md#add-a-replica")
        for report in wrong:
            remedy = f" ('tuchanka restore {report.replica}')" * (report.state == "waiting")
            show_advice(context, f"{report.instance} on {report.replica}: {report.reason}{remedy}")
    if wrong:
        raise typer.Exit(1)
