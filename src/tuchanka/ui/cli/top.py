"""``tuchanka top``: the sessions of an instance's primary, live with pg_activity or once."""

import asyncio
import shutil
import signal
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Annotated

import typer
from rich.console import Group, RenderableType
from rich.table import Column, Table
from rich.text import Text

from tuchanka.api.opening import open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.child_environment import make_environment
from tuchanka.base.connections import format_options
from tuchanka.base.durations import format_duration
from tuchanka.base.files import printable
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.primary_socket import serve_primary
from tuchanka.cluster.quick_primary import locate_primary
from tuchanka.postgres.workload import Row, Workload, read_workload
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show_result

LIVE_OPTIONS = (
    *("--username=postgres", "--dbname=postgres", "--hide-queries-in-logs"),
    *("--no-sys-info", "--no-cpu", "--no-mem", "--no-read", "--no-write"),  # these would be this computer's
)
WIDE_COLUMNS = {"xmin": 180, "client": 160, "app-name": 140, "database": 120, "user": 120}
"""A column of pg_activity → the least width of a terminal that then still shows the query."""
QUERY_CHARACTERS = 200


def top(
    context: typer.Context,
    instance: Annotated[
        str | None, typer.Argument(help="The name of an instance.", show_default="the only instance")
    ] = None,
) -> None:
    """Show the primary's sessions, waits and blockers live, with pg_activity.

    Keys: 2 shows the waiting sessions, 3 their blockers, h all keys, and q quits.

    Without a terminal, or with --json, they are printed once, with the costliest statements and the largest tables.
    """
    deployment = open_as_deployed(call_of(context))
    cluster, chosen = deployment.topology.choose_instance(instance)
    node = run(locate_primary(deployment, cluster, chosen))
    if sys.stdin.isatty() and sys.stdout.isatty() and not settings(context).json:
        raise typer.Exit(run(_show_live(deployment, cluster, chosen, node)) and 3)
    workload = run(read_workload(deployment.machine(node), chosen))
    data = {"instance": chosen.name, "node": node, **asdict(workload)}
    show_result(context, data, *describe_workload(f"{chosen.name} on {node}", workload))


async def _show_live(deployment: Deployment, cluster: Cluster, instance: Instance, node: str) -> int:
    """Run pg_activity, at first on ``node``, and return its exit status. It reconnects by itself after a failover."""
    known = [node]

    async def find_primary() -> Runner:
        return deployment.machine(known.pop() if known else await locate_primary(deployment, cluster, instance))

    environment = {name: value for name, value in make_environment().items() if not name.startswith("PG")}
    async with serve_primary(instance, find_primary) as directory:
        argv = [sys.executable, "-Im", "pgactivity", f"--host={directory}", f"--port={instance.port}", *LIVE_OPTIONS]
        argv += (f"--no-{name}" for name, width in WIDE_COLUMNS.items() if shutil.get_terminal_size().columns < width)
        viewer = await asyncio.create_subprocess_exec(*argv, env=environment | {"PGOPTIONS": format_options()})
        try:
            return await viewer.wait()
        finally:
            with suppress(ProcessLookupError):
                viewer.send_signal(signal.SIGINT)  # so that it restores the terminal
            await viewer.wait()


def describe_workload(server: str, workload: Workload) -> Iterator[RenderableType]:
    """Yield a summary, and tables of the sessions that are not idle, the statements and the largest tables. Pure."""
    busy = [session for session in workload.sessions if session["state"] != "idle"]
    blocked = sum(bool(session["blockers"]) for session in busy)
    counts = f"{len(workload.sessions)} sessions, {len(busy)} not idle, {blocked} waiting for a lock"
    yield Text(f"{server}: {counts}", "bold")
    roles = Counter(session["role"] for session in workload.sessions if session["role"]).most_common(5)
    yield Text("by role: " + printable(", ".join(f"{role} {count}" for role, count in roles) or "none"))
    if busy:
        headings = ("pid", "role", "database", "age", "state", "query")
        yield _make_table("Sessions, the oldest transaction first", headings, map(_describe_session, busy))
    if workload.statements is None:
        yield Text('\nfor the costliest statements, add "pg_stat_statements" to the instance\'s extensions')
    elif workload.statements:
        rows = (
            (
                f"{row['total_s']:,.1f} s",
                f"{row['calls']:,}",
                f"{row['mean_ms']:,.1f} ms",
                row["database"],
                row["query"],
            )
            for row in workload.statements
        )
        yield _make_table("Costliest statements", ("total", "calls", "mean", "database", "query"), rows)
    if workload.tables:
        tables = ((size(row["bytes"]), f"{row['rows']:,}", row["database"], row["name"]) for row in workload.tables)
        title = "Largest tables, with indexes, at their last VACUUM or ANALYZE"
        yield _make_table(title, ("size", "rows", "database", "table"), tables)
    for database, reason in workload.unread.items():
        yield Text(printable(f"the tables of {database} are missing: {reason}"), "yellow")


def _describe_session(session: Row) -> Sequence[object]:
    state = session["state"]
    if blockers := session["blockers"]:
        state = f"blocked by {', '.join(str(pid or 'a prepared transaction') for pid in dict.fromkeys(blockers))}"
    elif state == "active" and session["wait"]:
        state = f"waits for {session['wait']}"
    age = format_duration(session["transaction_s"] or session["state_s"] or 0)
    return session["pid"], session["role"], session["database"], age, state, session["query"]


def _make_table(title: str, headings: Sequence[str], rows: Iterable[Sequence[object]]) -> Group:
    table = Table(*(Column(heading, overflow="fold") for heading in headings), box=None, pad_edge=False)
    for row in rows:
        texts = (" ".join(str(cell or "").split())[:QUERY_CHARACTERS] for cell in row)
        table.add_row(*(Text(printable(text)) for text in texts))
    return Group(Text(f"\n{title}", "bold"), table)
