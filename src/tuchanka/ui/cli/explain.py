"""``tuchanka explain``: the story of a trial, or of the last failover of a live cluster."""

import time
from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from textwrap import shorten
from typing import Annotated

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.opening import open_as_described
from tuchanka.api.running import run as run_to_end
from tuchanka.api.watching import omit_uncreated
from tuchanka.base.errors import InputError, UnknownName
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import journal_rules, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state import PairState
from tuchanka.manage.adopt.failover import read_failovers
from tuchanka.manage.operations.losses import find_losses
from tuchanka.measure.events.history import FILE
from tuchanka.measure.events.journal import Entry
from tuchanka.postgres.lost_commits import Loss
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import moment_of, settings
from tuchanka.ui.cli.output import dump_state, show, show_json
from tuchanka.ui.report.runs import ReportedTrial, read_report
from tuchanka.ui.report.story import SAID, Happening, Story, story
from tuchanka.ui.report.wording import clean, title

REPORTS = Path("tuchanka-reports")


def explain(
    context: typer.Context,
    trial: Annotated[
        int | None, typer.Argument(help="The number of a trial.", show_default="the first failed trial, else trial 1")
    ] = None,
    run: Annotated[Path | None, typer.Option(help="The directory of a run.", show_default="the latest run")] = None,
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Explain the deployment's last failover since this time: 2h, 7d, '2027-01-31 09:00'.",
            show_default="a trial",
        ),
    ] = None,
) -> None:
    """Show the timeline of a trial or of a real failover, and the causes of the downtime.

    Example: [bold]tuchanka explain 3[/]
    """
    if since is not None:
        if trial is not None or run:
            raise InputError("--since applies to running clusters", hint="omit the trial and --run")
        _explain_failovers(context, moment_of(since, time.time()))
        return
    folder = run or _latest()
    trials = read_report([folder], folder, journal_rules()).trials
    chosen = _choose(trials, trial)
    account = story(chosen)
    if settings(context).json:
        show_json({"trial": chosen.own, **asdict(account)})
    else:
        show(Text(f"Trial {chosen.own} of {folder}: {title(chosen.verdict)}", "bold"))
        _show(account)


async def _examine(deployment: Deployment, instance: str, since: float) -> tuple[list[Loss], PairState | None]:
    """Return what failovers have discarded, and the present state of a synchronous pair."""
    cluster = deployment.topology.cluster_with_instance(instance)
    state = await stack_of(cluster).observe(deployment, cluster)
    return await find_losses(deployment, state, cluster.instance(instance), since), state.instance(instance).pair


def _explain_failovers(context: typer.Context, since: float) -> None:
    """Print each instance's last failover since the Unix time ``since``, and the commits that it discarded."""
    deployment = open_as_described(call_of(context))
    clusters = omit_uncreated(deployment, deployment.topology.clusters)
    data = []
    for failovers, failed in run_to_end(
        together(*(read_failovers(deployment, cluster, since) for cluster in clusters))
    ):
        for error in failed:
            typer.echo(f"tuchanka: warning: a journal is missing: {error}", err=True)
        for instance, points in failovers.items():
            began = min((entry.t for entry in points.values()), default=None)
            account = _failover_story(instance, points, began or 0.0)
            losses, pair = run_to_end(_examine(deployment, instance, began or since))
            consequences = {"lost": [*map(asdict, losses)], "pair": pair and dump_state(pair)}
            data.append({"instance": instance, "began": began, **asdict(account), **consequences})
            if not settings(context).json:
                when = f"{datetime.fromtimestamp(began or since, UTC):%Y-%m-%d %H:%M:%S} UTC"
                what = f"its last promotion, from {when}" if began else f"no promotion in the journals since {when}"
                show(Text(f"{instance}: {what}", "bold"))
                _show(account)
                _show_consequences(instance, losses, pair)
    if settings(context).json:
        show_json(data)


def _show_consequences(instance: str, losses: list[Loss], pair: PairState | None) -> None:
    """Print the commits that a failover removed, and the state of a synchronous two-node cluster (``pair``).

    They count as lost if the instance is no such pair, or their node may have acknowledged commits without its
    standby.
    """
    for loss in losses:
        where = f"{loss.amount}; their WAL is in {loss.directory} on {loss.node}"
        if pair is None or loss.node in pair.sole:
            show(Text(f"lost: {where}", "red"))
        else:
            show(Text(f"discarded: {where}. No client got an acknowledgement, unless 'restore --force' was used."))
    if pair:
        show(Text(f"{instance} {pair.says}"))


def _failover_story(instance: str, points: Mapping[str, Entry], began: float) -> Story:
    """Build a failover's timeline from its journal entries (milestone → entry), in seconds since ``began``."""
    names = {"instance": instance, "target": "the lost node"}
    happened = (
        Happening(
            entry.t - began,
            entry.node,
            SAID[point].format(**names),
            shorten(clean(f"{entry.unit}: {entry.message}"), 160),
        )
        for point, entry in points.items()
    )
    return Story(tuple(happened), (), (), ())


def _latest() -> Path:
    """Return the directory of the test run whose history was written last; raise ``InputError`` if there is none."""
    histories = sorted(REPORTS.glob(f"*/{FILE}"), key=lambda file: file.stat().st_mtime)
    if not histories:
        raise InputError("there is no run here", where=str(REPORTS), hint="pass a run's directory as --run")
    return histories[-1].parent


def _choose(trials: tuple[ReportedTrial, ...], number: int | None) -> ReportedTrial:
    """Return the trial with this number; by default the first failed trial, or else the first."""
    if number is None:
        return next((trial for trial in trials if not trial.verdict.recovered), trials[0])
    for trial in trials:
        if trial.own == number:
            return trial
    raise UnknownName("trial", str(number), [str(trial.own) for trial in trials])


def _show(told: Story) -> None:
    table = Table(box=None, padding=(0, 1), show_header=False)
    table.add_column(justify="right")
    for happening in told.happened:
        table.add_row(f"{happening.at:.2f} s", Text(happening.who, "bold"), Text(happening.what))
        if happening.line:
            table.add_row("", "", Text(happening.line, "dim"))
    if told.happened:
        show(table)
    if told.waited:
        show(Text("\nCauses of the write downtime", "bold"))
        for line in told.waited:
            show(f"  {line}")
    if told.problems:
        show(Text("\nWhy the trial did not pass", "bold red"))
        for problem in told.problems:
            show(f"  {problem}")
    if told.look_at:
        show(Text("\nWhat to investigate first", "bold"))
        for happening in told.look_at:
            show(Text(f"  {happening.at:.2f} s  {happening.who}  {happening.line}"))
