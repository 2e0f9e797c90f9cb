"""The command that tests an application against the failover of a throwaway pair."""

import asyncio
import os
import shlex
import shutil
import uuid
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.base.errors import InputError, NotHeld, TuchankaError
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.application.environment import mask_secrets
from tuchanka.measure.application.program import Application
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.history import FILE
from tuchanka.measure.session.session import MeasureOptions, Session
from tuchanka.trials.campaign.history import History
from tuchanka.trials.pair.background import BackgroundPair, run_in_background
from tuchanka.trials.pair.command import Command, run_to_end
from tuchanka.trials.pair.exits import can_finish
from tuchanka.trials.pair.faults import FAULTS, STRIKES, PairFault, find_fault
from tuchanka.trials.pair.options import ServerOptions
from tuchanka.trials.pair.programs import find_programs
from tuchanka.trials.pair.servers import Servers, run_servers
from tuchanka.trials.pair.trial import PairTrial, TrialPlan
from tuchanka.ui.cli.drill import (
    Client,
    MaxLost,
    MaxOutage,
    Probe,
    application_of,
    limit_of,
    objectives_of,
    repeat_command,
)
from tuchanka.ui.cli.measure import Terminal, run_session
from tuchanka.ui.cli.options import Out, settings
from tuchanka.ui.cli.output import new_folder, show_json
from tuchanka.ui.plugin_server import serve_pair
from tuchanka.ui.report.runs import read_report
from tuchanka.ui.report.try_result import TrialResult, format_table, format_total, format_verdict, list_details
from tuchanka.ui.report.write import write, write_reports
from tuchanka.ui.serve.register import announce_run

STABLE_S = 1.0
ALL = "all"


def try_failover(
    context: typer.Context,
    command: Annotated[
        list[str] | None,
        typer.Argument(help="A command to run once, after --; its exit status counts.", show_default="none"),
    ] = None,
    fault: Annotated[str, typer.Option(metavar="NAME", help=f"{', '.join(FAULTS)}, or {ALL}.")] = "crash",
    probe: Probe = None,
    client: Client = None,
    max_outage: MaxOutage = None,
    max_lost: MaxLost = None,
    setup: Annotated[
        str, typer.Option(metavar="COMMAND", help="Command that first creates the schema.", show_default="none")
    ] = "",
    check: Annotated[
        str, typer.Option(metavar="COMMAND", help="Command that checks the data at the end.", show_default="none")
    ] = "",
    keys: Annotated[
        str,
        typer.Option(
            metavar="QUERY", help="Query that must return the key of each 'ok KEY' once.", show_default="none"
        ),
    ] = "",
    after: Annotated[
        str, typer.Option(metavar="TIME", help="How long the application runs before the fault.")
    ] = "1s",
    downtime: Annotated[str, typer.Option(metavar="TIME", help="How long there is no primary.")] = "1s",
    wait: Annotated[
        str, typer.Option(metavar="TIME", help="How long to wait for the application after the failover.")
    ] = "60s",
    watch: Annotated[
        str, typer.Option(metavar="TIME", help="How long to keep watching the application after its recovery.")
    ] = "0s",
    strikes: Annotated[
        int | None,
        typer.Option(
            metavar="N",
            min=0,
            help="How often to break a connection in each state after crash, switchover or silent.",
            show_default=f"{STRIKES}; 1 for silent",
        ),
    ] = None,
    setting: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="NAME=VALUE", help="A setting of both servers; may be repeated.", show_default="none"
        ),
    ] = None,
    locale: Annotated[str, typer.Option(metavar="NAME", help="The database's locale: en_US.UTF-8, icu:de-DE.")] = "C",
    tls: Annotated[bool, typer.Option("--tls", help="Require TLS, with a new certificate.")] = False,
    stdio: Annotated[bool, typer.Option("--stdio", help="Only serve a pair to the pytest plugin.")] = False,
    programs: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="The directory of initdb.", show_default="from PATH, or the newest version"),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the programs and the fault.")] = False,
    out: Out = None,
) -> None:
    """Test whether an application survives a failover, on a throwaway primary and standby.

    The application gets DATABASE_URL and libpq's variables. No root is needed, and only the report is kept.

    The last line says PASS or FAIL, and why. The exit status of FAIL is 1.

    Example: [bold]tuchanka try --fault all --client ./my-loop[/]
    """
    faults = list(FAULTS.values()) if fault == ALL else [find_fault(fault)]
    application, as_json = application_of(probe, client), settings(context).json
    options = ServerOptions(dict(map(_parse_setting, setting or ())), locale, tls)
    plan = TrialPlan(
        faults[0],
        after_s=limit_of(after, "--after"),
        downtime_s=limit_of(downtime, "--downtime"),
        wait_s=limit_of(wait, "--wait"),
        watch_s=limit_of(watch, "--watch"),
        command=Command(f"the command {Path(command[0]).name}", command, as_json) if command else None,
        check=_wrap_script("--check", check, as_json=as_json),
        keys=keys,
        strikes=strikes,
    )
    _check_plan(plan, application)
    objectives, first = objectives_of(max_outage, max_lost), _wrap_script("--setup", setup, as_json=as_json)
    runner = _Runner(context, find_programs(programs), options, first, application, objectives)
    if dry_run:
        new_folder(out, "try")
        _show_plan(context, runner.programs, faults)
        return
    for name in [name for name in os.environ if name.startswith("PG")]:  # they describe another server
        del os.environ[name]
    if stdio:
        serve_pair(runner.programs, options)
        return
    folder = new_folder(out, "try")
    typer.echo(_compose_note(faults), err=as_json)
    if fault == ALL:
        has_passed = runner.run_all([replace(plan, fault=found) for found in faults], folder)
    else:
        has_passed = runner.run_one(plan, folder)
    if as_json:
        typer.echo((folder / "summary.json").read_text(encoding="utf-8"), nl=False)
    if not has_passed:
        raise typer.Exit(1)


def _parse_setting(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals:
        raise InputError(f"{name!r} has no value", where="--set", hint="use a form such as wal_level=logical")
    return name.strip(), value.strip()


def _wrap_script(option: str, script: str, *, as_json: bool) -> Command | None:
    return Command(f"the command of {option}", ("sh", "-c", script), as_json) if script else None


def _check_plan(plan: TrialPlan, application: Application | None) -> None:
    """Raise ``InputError`` if the options of ``tuchanka try`` conflict, or its command is not an executable."""
    if plan.keys and not application:
        raise InputError("--keys needs --client or --probe", hint="to check the data of a command, use --check")
    if plan.strikes and not application:
        raise InputError("--strikes needs --client or --probe", hint="omit --strikes")
    if plan.command is None:
        return
    program = plan.command.argv[0]
    if application:
        hint = "pass only one of them, and quote the whole command of --probe or --client"
        what = f"both --{application.kind} and a command ({program}) were given"
        raise InputError(what, hint=hint, code="conflicting-options")
    if not shutil.which(program):
        raise InputError("is not a program", where=program, hint="check its path and its permissions")
    if plan.watch_s:
        raise InputError("a command is watched until it ends", where="--watch", hint="omit --watch, or use --client")


def _compose_note(faults: Sequence[PairFault]) -> str:
    """Return the note on what a run of ``try`` with these faults does not test."""
    simulated = "This tests the client, not an HA stack: the failover is simulated."
    return " ".join([simulated, *(fault.caveat for fault in faults if fault.caveat)])


@dataclass(frozen=True, slots=True)
class _StatusLine:
    """Shows only a session's status line, because the trial prints its own steps."""

    terminal: Terminal

    def say(self, line: str) -> None:
        """Discard a progress line about the test writes: ``tuchanka try`` has their figures only in its report."""

    def show(self, status: str) -> None:
        self.terminal.show(status)


@dataclass(frozen=True, slots=True)
class _Runner:
    """Runs trials, each on a new pair."""

    context: typer.Context
    programs: Path
    options: ServerOptions
    setup: Command | None
    application: Application | None
    objectives: Objectives

    def run_one(self, plan: TrialPlan, folder: Path) -> bool:
        """Run a trial, print its result, and return whether it has passed."""
        result = self._run(plan, folder)
        self._print([*list_details(result), _name_report(folder), format_verdict(result)])
        return result.has_passed

    def run_all(self, plans: Sequence[TrialPlan], folder: Path) -> bool:
        """Run the trials, print one table, and return whether each applicable trial has passed."""
        results = []
        for plan in plans:
            results.append(result := self._run(plan, folder / plan.fault.name))
            self._print(list_details(result))
            if result.is_applicable and not result.was_injected:  # the application would fail as early each time
                break
        applicable = [result for result in results if result.is_applicable]
        write(read_report([folder / result.fault for result in applicable], folder, ()))
        table = format_table(results, shutil.get_terminal_size().columns)
        self._print([_name_report(folder), "", *table, "", format_total(results)])
        return all(result.has_passed for result in applicable)

    def _run(self, plan: TrialPlan, folder: Path) -> TrialResult:
        """Run one fault trial on a new primary and standby, write its report to ``folder``, and return its result."""
        with run_in_background(self.programs, self.options) as pair:
            self._set_up(pair)
            terminal = Terminal(errors=settings(self.context).json, live=not plan.command and not plan.check)
            with closing(terminal), History(folder / FILE) as history:
                session = Session(self._describe_session(pair.servers, plan), history.add, _StatusLine(terminal))
                trial = PairTrial(session, pair, plan, history.add, terminal, can_finish=self._can_finish)
                about = asyncio.run(session.visit.open())
                with announce_run(folder, rounds=1) as session.on_beat:
                    asyncio.run(run_session(session, trial, about, None, folder))
                    report = write_reports(folder, history.events, ())
        if trial.was_interrupted:
            raise KeyboardInterrupt("the trial was not completed, so it has no result")
        has_finding = bool(report.trials[0].recorded.connections and report.trials[0].verdict.problems[1:])
        is_applicable = trial.is_applicable or has_finding
        return TrialResult(plan.fault.name, report.trials[0], is_applicable, has_check=bool(plan.check))

    async def _can_finish(self, limit_s: float) -> bool:
        """Rerun the user's client on new servers without a fault; return whether it exits with 0 in ``limit_s``."""
        if self.application is None:
            return False
        async with run_servers(self.programs, self.options) as servers:
            if self.setup:
                await run_to_end(servers, self.setup)
                await servers.complete_setup()
            return await can_finish(servers, self.application, limit_s)

    def _set_up(self, pair: BackgroundPair) -> None:
        """Run ``--setup`` on the pair; its failure is an error, not a failed test, because nothing was tested."""
        if self.setup is None:
            return
        try:
            pair.submit(run_to_end(pair.servers, self.setup)).result()
        except NotHeld as error:
            raise TuchankaError(error.what, hint="see its output above") from None
        pair.submit(pair.servers.complete_setup()).result()

    def _describe_session(self, servers: Servers, plan: TrialPlan) -> MeasureOptions:
        """Return the options for measuring one simulated fault on the throwaway ``servers`` of ``tuchanka try``."""
        return MeasureOptions(
            # Without an application, the heartbeat takes its place.
            target=Target.of(servers.heartbeat_conninfo if self.application or plan.command else servers.url),
            application_conninfo=servers.url,
            variables=servers.variables,
            own_server=True,
            name="pair",
            run=uuid.uuid4().hex[:8],
            command=plan.fault.name,
            fault=plan.fault.name,
            application=self.application,
            objectives=self.objectives,
            expects_loss=plan.fault.loses_commits,
            stable_s=STABLE_S,
            note=_compose_note([plan.fault]),
            is_simulated=True,
            again=_repeat(self.context, plan),
        )

    def _print(self, lines: Sequence[str]) -> None:
        with closing(Terminal(errors=settings(self.context).json)) as terminal:
            for line in lines:
                terminal.say(line)


def _name_report(folder: Path) -> str:
    page = folder / "report.html"
    return f"report: {page.relative_to(Path.cwd()) if page.is_relative_to(Path.cwd()) else page}"


def _repeat(context: typer.Context, plan: TrialPlan) -> str:
    """Return the ``tuchanka try`` command line that repeats this trial, with secrets masked."""
    options = repeat_command(context, {"command": None, "fault": plan.fault.name})
    return f"{options} -- {mask_secrets(shlex.join(plan.command.argv))}" if plan.command else options


def _show_plan(context: typer.Context, programs: Path, faults: Sequence[PairFault]) -> None:
    if settings(context).json:
        described = [{"fault": fault.name, "effect": fault.effect, "caveat": fault.caveat} for fault in faults]
        show_json({"programs": str(programs), **({"faults": described} if faults[1:] else described[0])})
        return
    typer.echo(f"would start a primary and a standby with {programs}")
    for fault in faults:
        typer.echo(f"would inject {fault.name}: {fault.effect}")
        if fault.caveat:
            typer.echo(fault.caveat)
