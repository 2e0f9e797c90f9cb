"""The command that measures any PostgreSQL: all it needs is a connection string."""

import asyncio
import re
import shutil
import signal
import sys
import uuid
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from textwrap import fill
from typing import Annotated

import typer

from tuchanka.api.measuring import record_session
from tuchanka.base.errors import InputError
from tuchanka.measure.client.identity import About
from tuchanka.measure.client.target import Target
from tuchanka.measure.client.urls import is_url, to_libpq
from tuchanka.measure.events.history import FILE
from tuchanka.measure.events.kinds import Event
from tuchanka.measure.heartbeat.serve import Lines
from tuchanka.measure.session import words
from tuchanka.measure.session.rounds import Rounds
from tuchanka.measure.session.session import EFFECT_S, MeasureOptions, Session
from tuchanka.measure.transactions.clients import Work
from tuchanka.measure.transactions.work import wanted_by
from tuchanka.trials.campaign.history import History
from tuchanka.ui.cli.adopted import with_topology
from tuchanka.ui.cli.drill import (
    Client,
    IsolationText,
    MaxLost,
    MaxOutage,
    Probe,
    WorkloadText,
    application_of,
    limit_of,
    objectives_of,
    repeat_command,
)
from tuchanka.ui.cli.options import Out, seconds_of, settings
from tuchanka.ui.cli.output import new_folder, sure
from tuchanka.ui.cli.watchers import on_the_page
lazy from tuchanka.ui.cli.reports import show_report
lazy from tuchanka.ui.report.write import write_reports

CONNINFO = typer.Argument(
    metavar="CONNINFO",
    help="A connection string, as for psql, JDBC or SQLAlchemy.",
    show_default="from the environment",
)
LAST_LINES_S = 2.0


class Terminal:
    """Prints lines, and on a terminal below them how it is just now. A terminal that hangs holds nothing up."""

    def __init__(self, *, errors: bool, live: bool = True) -> None:
        """Print to stderr if ``errors``, else to stdout; ``live`` allows a temporary status line on a terminal."""
        stream = sys.stderr if errors else sys.stdout
        self._live = live and stream.isatty()
        self._lines = Lines(stream.fileno(), broken=lambda: None)

    def say(self, line: str) -> None:
        """Print a line that stays; on a terminal, break it between words unless it has a command to copy."""
        width = shutil.get_terminal_size().columns
        if self._live and len(line) > width and words.REMEDY not in line:
            line = fill(line, width, subsequent_indent="    ", break_on_hyphens=False, break_long_words=False)
        self._lines.put(f"\r\x1b[K{line}" if self._live else line)

    def show(self, status: str) -> None:
        """On a terminal, show a temporary status line, which the next output overwrites."""
        if self._live:
            width = shutil.get_terminal_size().columns - 1
            self._lines.put(f"\r\x1b[K{status[:width]}\x1b[1A")

    def close(self) -> None:
        """Wait until all is printed."""
        self._lines.close(LAST_LINES_S)


def measure(
    context: typer.Context,
    conninfo: Annotated[str, CONNINFO] = "",
    rate: Annotated[float, typer.Option(min=1, max=100, help="Writes per second.")] = 10.0,
    duration: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="How long to run: 90s, 20m, 1h30m.", show_default="until Ctrl-C"),
    ] = None,
    node: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=CONNINFO", help="A node whose role is monitored.", show_default="CONNINFO's hosts"
        ),
    ] = None,
    read: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CONNINFO", help="A read endpoint whose replication lag is measured.", show_default="none"
        ),
    ] = None,
    run: Annotated[
        str,
        typer.Option(
            metavar="COMMAND",
            help="Command to run once writes are steady; its effect is measured.",
            show_default="none",
        ),
    ] = "",
    heal: Annotated[
        str, typer.Option(metavar="COMMAND", help="Command that undoes --run.", show_default="none")
    ] = "",
    rounds: Annotated[int, typer.Option(min=1, help="How many times to execute --run.")] = 1,
    effect_timeout: Annotated[
        str, typer.Option(metavar="TIME", help="Fail if --run has no effect within this time; 0 requires no effect.")
    ] = f"{EFFECT_S:g}s",
    probe: Probe = None,
    client: Client = None,
    max_outage: MaxOutage = None,
    max_lost: MaxLost = None,
    fault: Annotated[
        str, typer.Option(help="The fault's name in the report.", show_default="the command, or outage")
    ] = "",
    name: Annotated[str, typer.Option(help="The cluster's name in the report.", show_default="its hosts")] = "",
    table: Annotated[
        str | None, typer.Option(help="An existing table to write to.", show_default="a new table")
    ] = None,
    read_only: Annotated[bool, typer.Option("--read-only", help="Don't write; only check for a primary.")] = False,
    reconnect: Annotated[
        int,
        typer.Option(
            min=0,
            metavar="N",
            help="Use a new connection for each N-th write.",
            show_default="only after a failure",
        ),
    ] = 0,
    workload: WorkloadText = None,
    isolation: IsolationText = None,
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask before writing to the database.")] = False,
    clean: Annotated[bool, typer.Option("--clean", help="Only drop the tables of killed measurements.")] = False,
    out: Out = None,
) -> None:
    """Measure the write outages and lost commits of any PostgreSQL service, given a connection string.

    The exit status is 1 if an objective was missed, an acknowledged commit was lost without --max-lost, two nodes
    accepted writes, writes, up-to-date reads or the application had not resumed at the end, --run had no effect, or
    --heal failed.
    """
    url = conninfo if is_url(conninfo) else ""
    conninfo, node = with_topology(context, to_libpq(conninfo), node)
    target = Target.of(conninfo)
    if heal and not run:
        raise InputError("--heal needs --run", hint="add --run, or omit --heal")
    if workload and (read_only or table):
        raise InputError("--workload needs a table of its own", hint="omit --read-only and --table")
    if max_lost is not None and read_only:
        raise InputError("--max-lost needs writes", hint="omit --read-only or --max-lost")
    reads, nodes = tuple(map(Target.of, read or ())), tuple(map(as_node, node or ()))
    shown = {
        "conninfo": target.shown,
        "node": [f"{label}={to.shown}" for label, to in nodes],
        "read": [to.shown for to in reads],
    }
    wanted = Work(asked, target, reads) if (asked := wanted_by(workload, isolation)) else None
    options = MeasureOptions(
        target=target,
        name=name or target.place,
        run=uuid.uuid4().hex[:8],
        rate=rate,
        duration_s=None if duration is None else seconds_of(duration),
        table=table,
        reads=tuple((to.place, to) for to in reads),
        nodes=nodes or target.each(),
        command=run,
        heal=heal,
        rounds=rounds,
        fault=fault,
        read_only=read_only,
        reconnect=reconnect,
        again=repeat_command(context, shown),
        application=application_of(probe, client),
        application_conninfo=url if conninfo == to_libpq(url) else "",  # unless a topology has added the hosts
        objectives=objectives_of(max_outage, max_lost),
        effect_s=limit_of(effect_timeout, "--effect-timeout"),
    )
    if clean:
        with closing(Terminal(errors=settings(context).json)) as screen:
            asyncio.run(_clean(options, screen))
    else:
        _run_measurement(context, options, out=out, yes=yes, workload=wanted)


def _run_measurement(
    context: typer.Context, options: MeasureOptions, *, out: Path | None, yes: bool, workload: Work | None
) -> None:
    """Measure with live progress, and write the report; exit with status 1 if a trial or ``--heal`` failed."""
    screen = Terminal(errors=settings(context).json)
    work: Rounds | None = None
    try:
        folder = new_folder(out, "measure")
        with History(folder / FILE) as history:
            try:
                session = Session(options, history.add, screen)
                work = Rounds(session)
                about = asyncio.run(session.visit.open())
                _agree(session, about, yes=yes)
                rounds = options.rounds if options.command else None
                page = on_the_page(context, folder, duration_s=options.duration_s, rounds=rounds)
                session.on_beat = context.with_resource(page)  # until the report is written
                asyncio.run(run_session(session, work, about, workload, folder))
            finally:
                if not history.events:
                    history.path.unlink()
                    folder.rmdir()
        screen.close()
        _report(context, folder, history.events, commands=bool(options.command))
    finally:
        screen.close()
        if work is not None and work.unhealed:  # the last word, whatever else went wrong
            typer.echo(words.still_broken(words.command_name(options.heal), work.unhealed), err=True)
    if work.unhealed:
        raise typer.Exit(1)


def _agree(session: Session, about: About, *, yes: bool) -> None:
    """Unless the measurement is read-only, have the user confirm the writes to its table."""
    table = session.visit.table
    if not session.options.read_only:
        what = f"{'create the table' if table.own else 'write to'} {table.name} in database {about.database}"
        removed = "it" if table.own else "the written rows"
        sure(f"{what} at {session.options.target.place}, and remove {removed} at the end", yes=yes)


def _report(context: typer.Context, folder: Path, events: Sequence[Event], *, commands: bool) -> None:
    """Write and print the report, with tables after ``--run`` (``commands``); exit with 1 if a trial failed."""
    try:
        report = write_reports(folder, events, ())
    except KeyboardInterrupt:
        raise KeyboardInterrupt(f"'tuchanka report {folder}' writes the report") from None
    show_report(context, report, tables=commands)
    if report.result != "passed":
        raise typer.Exit(1)


def as_node(text: str) -> tuple[str, Target]:
    """Parse ``NAME=CONNINFO`` of ``--node`` into a name and a connection target, or raise ``InputError``."""
    name, _, conninfo = text.partition("=")
    if not name or not re.search("=|://", conninfo):
        raise InputError(
            "the node's name is missing", where="--node", hint='use --node "pg1=host=10.0.0.1 port=5432"'
        )
    return name, Target.of(conninfo)


async def run_session(session: Session, rounds: Rounds, about: About, work: Work | None, folder: Path) -> None:
    """Run and record a measurement in ``folder``, with signal handlers that end it in stages.

    While ``--heal`` is still due, the first signal only ends the rounds. Otherwise a signal stops the session, and a
    further signal skips the final count of lost commits. ``about`` describes the server; ``work`` is an optional
    workload.
    """
    loop = asyncio.get_running_loop()

    def end() -> None:
        if session.stop.is_set():
            session.hurry.set()  # who asks again doesn't want to wait for the last count
        elif session.options.command:  # without rounds, a signal is the regular end
            session.trials.is_interrupted = True
        if rounds.owed and not rounds.enough.is_set():
            rounds.enough.set()
        else:
            session.stop.set()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(number, end)
    await record_session(session, rounds, about, work, folder)


async def _clean(options: MeasureOptions, screen: Terminal) -> None:
    """Drop the tables that killed measurements have left, and print which were dropped or kept."""
    session = Session(options, lambda _: None, screen)
    await session.visit.open()
    removed, remarks = await session.visit.clear()
    await session.visit.close()
    for name in removed:
        screen.say(f"removed {name}")
    for line in remarks:
        screen.say(line)
    if not removed and not remarks:
        screen.say(f"no measurement has left a table at {options.target.place}")
