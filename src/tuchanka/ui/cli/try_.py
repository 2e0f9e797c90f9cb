"""The command that tests an application against the failover of a throwaway pair."""

import os
import shlex
import shutil
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.base.errors import InputError, NotHeld, TuchankaError
from tuchanka.measure.application.environment import environment_for, mask_secrets
from tuchanka.measure.client.target import Target
from tuchanka.measure.session.session import MeasureOptions
from tuchanka.trials.pair.background import BackgroundPair, run_in_background
from tuchanka.trials.pair.command import Command, Limits, run_through_fault, run_to_end
from tuchanka.trials.pair.faults import FAULTS, PairFault, Timing, fail_over, find_fault
from tuchanka.trials.pair.programs import find_programs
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
from tuchanka.ui.cli.measure import run_measurement
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import new_folder, show_json

NOTE = "This tests the client, not an HA stack: the failover is simulated."
STABLE_S = 1.0


def add_to(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("try")(try_failover)


def try_failover(
    context: typer.Context,
    command: Annotated[
        list[str] | None,
        typer.Argument(help="A command to run once, after --; its exit status counts.", show_default="none"),
    ] = None,
    fault: Annotated[str, typer.Option(metavar="NAME", help=f"{', '.join(FAULTS)}.")] = "crash",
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
    after: Annotated[
        str, typer.Option(metavar="TIME", help="Time from the first connection of COMMAND to the fault.")
    ] = "1s",
    downtime: Annotated[str, typer.Option(metavar="TIME", help="How long there is no primary.")] = "1s",
    wait: Annotated[
        str, typer.Option(metavar="TIME", help="How long to wait for the application after the failover.")
    ] = "60s",
    programs: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="The directory of initdb.", show_default="from PATH, or the newest version"),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the programs and the fault.")] = False,
    out: Annotated[
        Path | None, typer.Option(help="A new directory for the report.", show_default="named by date and time")
    ] = None,
) -> None:
    """Test whether an application survives a failover, on a throwaway primary and standby.

    The application gets DATABASE_URL and libpq's variables. No root is needed, and only the report is kept.

    The exit status is 1 if the application doesn't recover, COMMAND or --check fails, or an objective is missed.

    Example: [bold]tuchanka try --fault silent -- pytest tests/[/]
    """
    found, application = find_fault(fault), application_of(probe, client)
    objectives = objectives_of(max_outage, max_lost)
    if command and application:
        hint = "pass only one of them, and quote the whole command of --probe or --client"
        raise InputError(f"both --{application.kind} and a command ({command[0]}) were given", hint=hint)
    if command and not shutil.which(command[0]):
        raise InputError("is not a program", where=command[0], hint="check its path and its permissions")
    limits = Limits(limit_of(after, "--after"), limit_of(wait, "--wait"), objectives.max_outage_s)
    timing = Timing(limit_of(downtime, "--downtime"), commit_s=limits.idle_s)
    directory, folder = find_programs(programs), new_folder(out, "try")
    if dry_run:
        _show_plan(context, directory, found)
        return
    for name in [name for name in os.environ if name.startswith("PG")]:  # they describe another server
        del os.environ[name]
    with run_in_background(directory) as pair:
        servers, as_json = pair.servers, settings(context).json
        trial = _Trial(pair, found, timing, limits, Command("", (), environment_for(servers.url), as_json))
        if setup:
            trial.prepare(setup)
        options = MeasureOptions(
            # Without an application, the heartbeat takes its place.
            target=Target.of(servers.heartbeat_conninfo if application or command else servers.url),
            application_conninfo=servers.url,
            own_server=True,
            name="pair",
            run=uuid.uuid4().hex[:8],
            command=found.name,
            fault=found.name,
            application=application,
            objectives=objectives,
            expects_loss=found.loses_commits,
            stable_s=STABLE_S,
            application_s=limits.idle_s,
            effect_s=0,
            note=" ".join(filter(None, (NOTE, found.caveat))),
            again=_repeat(context, command or ()),
        )
        run_measurement(
            context,
            options,
            out=folder,
            yes=True,
            execute=lambda _: trial.inject(command or ()),
            check=lambda: trial.check(check),
            live=not command,
            kind="try",
        )
    if not trial.is_complete:
        raise KeyboardInterrupt("the trial was not completed, so it has no result")


@dataclass
class _Trial:
    """The steps of a trial on a pair; ``template`` has the environment and the output of the user's commands."""

    pair: BackgroundPair
    fault: PairFault
    timing: Timing
    limits: Limits
    template: Command
    is_complete: bool = False

    def prepare(self, script: str) -> None:
        """Run ``--setup``. If it fails, nothing has been tested, so the exit status is not that of a finding."""
        try:
            self.pair.submit(run_to_end(self.pair.servers, self._in_shell("--setup", script))).result()
        except NotHeld as error:
            raise TuchankaError(error.what, hint="see its output above") from None

    async def inject(self, argv: Sequence[str]) -> None:
        """Fail over; if there is a command, do so while the command runs."""
        servers = self.pair.servers

        async def fail_over_until(has_ended: Callable[[], bool]) -> float:
            return await fail_over(servers, self.fault, replace(self.timing, has_ended=has_ended))

        if argv:
            command = replace(self.template, name=f"the command {Path(argv[0]).name}", argv=argv)
            await self.pair.call(run_through_fault(servers, command, self.limits, fail_over_until))
        else:
            await self.pair.call(fail_over(servers, self.fault, self.timing))

    async def check(self, script: str) -> None:
        """Look for writes on a demoted primary, and run ``--check``."""
        if strays := await self.pair.call(self.pair.servers.count_stray_writes()):
            raise NotHeld(
                f"{strays} transactions overrode the read-only default of the old primary, and their writes are lost",
                hint="don't use BEGIN READ WRITE, or reconnect when the server reports that it is read-only",
            )
        if script:
            await self.pair.call(run_to_end(self.pair.servers, self._in_shell("--check", script)))
        self.is_complete = True

    def _in_shell(self, option: str, script: str) -> Command:
        return replace(self.template, name=f"the command of {option}", argv=("sh", "-c", script))


def _repeat(context: typer.Context, command: Sequence[str]) -> str:
    options = repeat_command(context, {"command": None})
    return f"{options} -- {mask_secrets(shlex.join(command))}" if command else options


def _show_plan(context: typer.Context, programs: Path, fault: PairFault) -> None:
    if settings(context).json:
        show_json({"programs": str(programs), "fault": fault.name, "effect": fault.effect, "caveat": fault.caveat})
        return
    typer.echo(f"would start a primary and a standby with {programs}")
    typer.echo(f"would inject {fault.name}: {fault.effect}")
    if fault.caveat:
        typer.echo(fault.caveat)
