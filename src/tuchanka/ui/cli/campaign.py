"""Commands that run trials: demo, test and patience."""

import shlex
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import Annotated

import typer
from rich.table import Table

from tuchanka.api.checking import refuse_errors
from tuchanka.api.injecting import explain_unavailable, require_available
from tuchanka.api.opening import is_built_from, load_topology, locate_lab, lock_deployment, lock_lab, select_clusters
from tuchanka.api.operating import run_with_consent
from tuchanka.api.running import run
from tuchanka.base.durations import format_duration
from tuchanka.base.errors import InputError
from tuchanka.base.files import write_atomically
from tuchanka.cluster.consent import ACCEPTED
from tuchanka.cluster.contract.stack import journal_rules
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.doctor import require_host
from tuchanka.machines.providers import registry
from tuchanka.manage.install import pipeline
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.analysis.patience import KINDS, Kind, shares
from tuchanka.measure.application.program import Application
from tuchanka.measure.events.drill import DrillStarted
from tuchanka.measure.events.history import FILE
from tuchanka.measure.events.kinds import CampaignPlanned, Clock, Event, RunCompleted
from tuchanka.measure.load.config import Load
from tuchanka.measure.transactions.work import wanted_by
from tuchanka.topology.remarks import counted
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.campaign.history import History, load_history, record_topology
from tuchanka.trials.campaign.patience import interrupt_all, kept
from tuchanka.trials.campaign.plan import (
    CampaignOptions,
    check_clock,
    durations,
    left_s,
    make_plan,
    plan_of,
    predicted_s,
    to_event,
    trial_s,
    undone,
    used_s,
)
from tuchanka.trials.campaign.runner import Todo, run_campaign, side_by_side
from tuchanka.trials.faults import drills
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import find
from tuchanka.trials.faults.targets import ROLES, kind_of, resolve, unfit
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.drill import (
    Client,
    IsolationText,
    MaxLost,
    MaxOutage,
    Probe,
    WorkloadText,
    application_of,
    objectives_of,
    repeat_options,
)
from tuchanka.ui.cli.options import Out, called, deployment_options, seconds_of, settings
from tuchanka.ui.cli.output import Agreed, confirm, new_folder, show, show_json
from tuchanka.ui.cli.progress import TerminalProgress
from tuchanka.ui.cli.reports import show_report
from tuchanka.ui.cli.watchers import on_the_page
from tuchanka.ui.report.patience import limit_lines, patience_chart
from tuchanka.ui.report.runs import TOPOLOGY
from tuchanka.ui.report.write import write_reports
from tuchanka.ui.tui.table import make_table


def show_plan(context: typer.Context, topology: Topology, todo: Todo, done: Sequence[Event]) -> None:
    """Print the campaign's trials by fault and cluster, and a time estimate based on the events in ``done``."""
    options, trials = todo.options, todo.trials
    names = list(dict.fromkeys(trial.cluster for trial in trials))
    faults = list(dict.fromkeys(trial.fault for trial in trials))
    predicted = predicted_s(topology, CATALOGUE, trials)
    measured = durations(done)
    parallel = side_by_side(len(names))
    seconds = left_s(trials, predicted, measured, parallel=parallel)
    endless = options.duration_s is not None and options.rounds is None
    if options.duration_s is not None:
        seconds = min(seconds, max(0.0, options.duration_s - todo.used_s))
    if settings(context).json:
        show_json(
            {
                "seed": options.seed,
                "command": todo.command,
                "side_by_side": parallel,
                "duration_s": options.duration_s,
                "estimate_s": round(seconds, 1),
                "trials": [
                    asdict(trial) | {"estimate_s": round(trial_s(trial, predicted.get(trial.fault), measured), 1)}
                    for trial in trials
                ],
            }
        )
        return
    table = Table("fault", *names, title="The plan", title_justify="left")
    counts = Counter((trial.fault, trial.cluster) for trial in trials)
    for fault in faults:
        cells = [counts[fault, name] for name in names]
        table.add_row(fault, *("once, then at random" if count and endless else str(count or "") for count in cells))
    show(table)
    number = "until the time is over" if endless else counted(len(trials), "trial")
    show(
        f"{number}, target {options.target}, seed {options.seed}, {parallel} at a time: "
        f"about {format_duration(seconds)}\nto repeat: {todo.command}{deployment_options(settings(context))}"
    )


BESIDE_THE_PLAN = {"probe", "client", "max_outage", "max_lost", "stop_on_failure"}
"""The options of ``test`` that repeat a run, although its plan does not have them."""
DEMO_CLUSTER = "tuchanka2"
GO_ON = {
    "show the status": "status",
    "watch the status": "mon",
    "all faults: {took}": f"test {DEMO_CLUSTER}",
    "log in": f"ssh {DEMO_CLUSTER}a",
    "delete the lab": "destroy",
}


def demo(context: typer.Context, out: Out = None) -> None:
    """Build a lab, cut its primary's power, measure the failover, repair the node, and report.

    Unless you name another lab or topology, the lab is the recommended pair.
    """
    folder = new_folder(out, "demo")
    topology, _ = load_topology(call_of(context))
    select_clusters(topology, [DEMO_CLUSTER])
    refuse_errors(call_of(context), topology, existing=is_built_from(call_of(context), topology))
    require_host(topology.provider, state=locate_lab(call_of(context)))
    options = CampaignOptions((DEMO_CLUSTER,), ("power-off",), "primary", seed=0)
    plan = make_plan(topology, CATALOGUE, options)
    recovered = _carry_out(context, Todo(options, plan, "tuchanka demo"), folder)
    if not settings(context).json:
        show(f"\nThe lab is still running; its state is in {locate_lab(call_of(context))}. Next steps:")
        here = deployment_options(settings(context))
        once = _options_of(topology, [DEMO_CLUSTER], None, "primary", 1, None, 0, None)
        every = make_plan(topology, CATALOGUE, once)
        took = format_duration(left_s(every, predicted_s(topology, CATALOGUE, every), {}, parallel=1))
        for what, command in GO_ON.items():
            show(f"  {what.format(took=took):<25}{called()} {command}{here}")
    if not recovered:
        raise typer.Exit(1)


def try_faults(
    context: typer.Context,
    clusters: Annotated[list[str] | None, typer.Argument(help="The names of clusters.", show_default="all")] = None,
    fault: Annotated[
        list[str] | None, typer.Option(help="The fault to test; may be repeated.", show_default="all")
    ] = None,
    target: Annotated[
        str | None,
        typer.Option(help="The fault's target: primary, standby, random, a node or a site.", show_default="primary"),
    ] = None,
    rounds: Annotated[
        int | None, typer.Option(min=1, help="The number of trials of each fault.", show_default="once")
    ] = None,
    duration: Annotated[
        str | None, typer.Option(help="How long to run trials: 90s, 20m, 1h30m.", show_default="no limit")
    ] = None,
    seed: Annotated[int | None, typer.Option(help="Seed of the random choices.", show_default="random")] = None,
    load_: Annotated[
        str | None,
        typer.Option(
            "--load",
            metavar="LOAD",
            help="Background load: TPS[:CLIENTS], 'habits', or both, such as 200:8,habits.",
            show_default="none",
        ),
    ] = None,
    workload: WorkloadText = None,
    isolation: IsolationText = None,
    probe: Probe = None,
    client: Client = None,
    max_outage: MaxOutage = None,
    max_lost: MaxLost = None,
    stop_on_failure: Annotated[bool, typer.Option("--stop-on-failure", help="Stop after a failed trial.")] = False,
    resume_: Annotated[bool, typer.Option("--resume", help="Continue the run in --out.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the plan.")] = False,
    yes: Agreed = None,
    out: Out = None,
) -> None:
    """Inject faults, measure the outages, and repair the cluster after each trial.

    Example: [bold]tuchanka test prod --fault power-off --rounds 5[/]
    """
    topology, _ = load_topology(call_of(context, yes=bool(yes)))
    refuse_errors(call_of(context), topology, existing=is_built_from(call_of(context), topology))
    application, objectives = application_of(probe, client), objectives_of(max_outage, max_lost)
    if resume_:
        of_plan = (clusters, fault, target, rounds, duration, seed, load_, workload, isolation, max_outage, max_lost)
        if out is None or any(option is not None for option in of_plan):
            hint = "pass the run's directory as --out, and omit the options that define a plan"
            raise InputError("--resume continues the recorded plan of a run", hint=hint, code="conflicting-options")
        folder = out.absolute()
        todo = _left_of(folder, topology, application, stop_on_failure=stop_on_failure)
    else:
        folder = new_folder(out, "test")
        options = _options_of(topology, clusters, fault, target or "primary", rounds, duration, seed, load_)
        options = replace(options, workload=wanted_by(workload, isolation))
        others = repeat_options(context, {name: None for name in context.params if name not in BESIDE_THE_PLAN})
        command = " ".join([command_line(options), *map(shlex.quote, others)])
        plan = make_plan(topology, CATALOGUE, options)
        todo = Todo(options, plan, command, stop_on_failure, application=application, objectives=objectives)
    if topology.on_servers:
        drills.refuse_forbidden(topology, todo.options.faults, datetime.now(UTC))
        if todo.options.load or todo.options.workload:
            hint = "for servers, use 'tuchanka measure URI --workload append'"
            raise InputError("--load and --workload are for labs", hint=hint, code="needs-lab")
    if dry_run:
        show_plan(context, topology, todo, load_history(folder / FILE) if resume_ else [])
        return
    if topology.on_servers:
        confirm(todo.options.clusters, yes or (), f"try {', '.join(todo.options.faults)} on")
        todo = replace(todo, stop_on_failure=True)
    else:
        require_host(topology.provider, state=locate_lab(call_of(context)))
    if not _carry_out(context, todo, folder, plan=True):
        raise typer.Exit(1)


def _options_of(
    topology: Topology,
    clusters: list[str] | None,
    faults: list[str] | None,
    target: str,
    rounds: int | None,
    duration: str | None,
    seed: int | None,
    load_: str | None,
) -> CampaignOptions:
    """Build the campaign's options before any machine is touched; raise for an unknown cluster, fault or target."""
    wanted = None if load_ is None else Load.of(load_)
    if wanted:
        wanted.check_room(topology.limits.data_disk_bytes)
    chosen = select_clusters(topology, clusters or _around(topology, target))
    names = _available(topology, faults)
    for cluster in chosen if target not in ROLES else ():
        for fault in map(CATALOGUE.__getitem__, names):
            if not unfit(fault, topology, cluster):
                resolve(fault, topology, cluster, cluster.instances[0].name, target, {}, SystemRandom())
    return CampaignOptions(
        clusters=tuple(cluster.name for cluster in chosen),
        faults=names,
        target=target,
        seed=SystemRandom().randrange(1_000_000) if seed is None else seed,
        rounds=rounds,
        duration_s=None if duration is None else seconds_of(duration),
        load=wanted,
    )


def _available(topology: Topology, named: list[str] | None) -> tuple[str, ...]:
    """Return the ``named`` faults, by default all that work here; raise if one is unknown or unavailable."""
    if topology.on_servers:
        return tuple(dict.fromkeys(find(CATALOGUE, name).name for name in named or topology.drills.allow))
    lacking = registry.kind(topology.provider).missing()
    for name in named or ():
        require_available(find(CATALOGUE, name), lacking)
    return tuple(
        dict.fromkeys(
            named or (fault.name for fault in CATALOGUE.values() if not explain_unavailable(fault, lacking))
        )
    )


def _around(topology: Topology, target: str) -> list[str] | None:
    """Return the clusters of the node or site ``target``; ``None``, meaning all clusters, if it is a role."""
    if target in ROLES:
        return None
    if kind_of(topology, target) == "site":
        return [cluster.name for cluster in topology.clusters if any(node.site == target for node in cluster.nodes)]
    return [topology.cluster_of(target).name]


def command_line(options: CampaignOptions) -> str:
    """Return the ``tuchanka test`` command that repeats a campaign with these options."""
    words = ["tuchanka", "test", *options.clusters]
    for fault in options.faults:
        words += ["--fault", fault]
    words += ["--target", options.target, "--seed", str(options.seed)]
    words += ["--rounds", str(options.rounds)] if options.rounds is not None else []
    words += ["--duration", f"{options.duration_s:g}s"] if options.duration_s is not None else []
    words += ["--load", str(options.load)] if options.load else []
    words += ["--workload", str(options.workload)] if options.workload else []
    return shlex.join(words)


def _left_of(folder: Path, topology: Topology, application: Application | None, *, stop_on_failure: bool) -> Todo:
    """Return the remaining trials of the interrupted run in ``folder``; raise ``InputError`` if it can't resume."""
    events = load_history(folder / FILE)
    options, plan = plan_of(events, where=str(folder))
    check_clock(events, time.monotonic(), where=str(folder))
    select_clusters(topology, list(options.clusters))
    for name in options.faults:
        find(CATALOGUE, name)
    command = next(event.command for event in events if isinstance(event, CampaignPlanned))
    drill = next((event for event in events if isinstance(event, DrillStarted)), None)
    recorded = drill.application if drill else ""
    # A history is no place to take a command from, and it has the command only with its secrets masked.
    if drill and recorded != (application.kind if application else ""):
        raise InputError(
            f"was recorded with --{recorded}" if recorded else "was recorded without an application",
            where=str(folder),
            hint=f"pass --{recorded} again" if recorded else "omit --probe and --client",
        )
    left = undone(plan, events)
    return Todo(options, left, command, stop_on_failure, used_s(events), application, Objectives.of(drill))


def _carry_out(context: typer.Context, todo: Todo, folder: Path, *, plan: bool = False) -> bool:
    """Run the trials, after printing their ``plan`` if asked, and write the report; return whether all passed."""
    on_servers = load_topology(call_of(context))[0].on_servers
    with lock_deployment(call_of(context)) if on_servers else lock_lab(call_of(context), create=True) as deployment:
        if on_servers:  # by what all administrators share
            drills.refuse_forbidden(deployment.topology, todo.options.faults, datetime.now(UTC))
        if plan and todo.trials and not settings(context).json:
            show_plan(
                context, deployment.topology, todo, load_history(folder / FILE) if (folder / FILE).exists() else []
            )
        clusters = select_clusters(deployment.topology, list(todo.options.clusters))
        if todo.trials and isinstance(deployment, Lab):
            with TerminalProgress() as progress:
                run(_make(deployment, clusters, progress))
        time_left = todo.options.duration_s and todo.options.duration_s - todo.used_s
        with History(folder / FILE) as history, on_the_page(context, folder, duration_s=time_left):
            # The report draws the clusters, and it is needed to repeat the run.
            record_topology(folder / TOPOLOGY, deployment.folder.read_topology())
            is_resumed = bool(history.events)
            try:
                if todo.trials:
                    history.add(Clock(time.monotonic(), time.time()))
                    if not is_resumed:
                        history.add(to_event(time.monotonic(), todo.options, todo.trials, todo.command))
                    run_with_consent(call_of(context), partial(run_campaign, deployment, todo, history))
                else:
                    history.add(RunCompleted(time.monotonic()))
            except KeyboardInterrupt as interrupt:
                raise KeyboardInterrupt(f"'tuchanka test --resume --out {folder}' continues the run") from interrupt
            finally:
                report = write_reports(folder, history.events, journal_rules())
    show_report(context, report, phases=True)
    return report.result == "passed"


async def _make(lab: Lab, clusters: tuple[Cluster, ...], progress: Progress) -> None:
    await pipeline.setup(lab, clusters, progress)
    await lab.provider.prepare()


# ``tuchanka patience``: how long a primary may be silent.


def patience(
    context: typer.Context,
    cluster: Annotated[str, typer.Argument(help="The name of a cluster; its first instance is measured.")],
    times: Annotated[int, typer.Option(help="The number of interruptions.", min=1)] = 40,
    seed: Annotated[int, typer.Option(help="Seed of the random choices.")] = 1,
    kind: Annotated[
        Kind | None, typer.Option(help="Use only this kind of interruption.", show_default="all kinds")
    ] = None,
    load: Annotated[
        str | None,
        typer.Option(
            metavar="TPS[:CLIENTS]", help="Background load in transactions per second.", show_default="none"
        ),
    ] = None,
    resume: Annotated[bool, typer.Option("--resume", help="Continue the run in --out.")] = False,
    out: Out = None,
) -> None:
    """Find out how long the primary may be unresponsive before a failover (alias: pause-test).

    This command pauses the primary's machine, network link and storage for 50 ms to 25 s. It reports which durations
    cause a failover, and the write downtime.

    Example: [bold]tuchanka patience prod[/]
    """
    kinds = (kind,) if kind else KINDS
    wanted = None if load is None else Load.of(load)
    if wanted and wanted.habits:
        hint = "give only a rate, or use 'tuchanka test'"
        raise InputError("patience runs no habits", where="--load", hint=hint, code="invalid-load")
    with lock_lab(call_of(context)) as lab, TerminalProgress() as progress, ACCEPTED.set(None):
        chosen = lab.topology.cluster(cluster)
        folder = out if resume and out else new_folder(out, "patience")
        folder.mkdir(parents=True, exist_ok=True)
        run(interrupt_all(lab, chosen, chosen.instances[0], seed, times, kinds, wanted, folder, progress))
    interruptions = kept(folder)
    ranges = shares(interruptions)
    under = f", under a load of {wanted}" if wanted else ""
    subject = f"{cluster}, profile {lab.topology.profile}{under}"
    write_atomically(folder / "patience.svg", patience_chart(ranges, subject))
    if settings(context).json:
        show_json([asdict(row) for row in ranges])
        return
    table = make_table("interruption", "lasted", "times", "failover or reset", "95 % interval", "write downtime")
    for row in ranges:
        span, interval = f"{row.least:g} to {row.most:g} s", f"{100 * row.low:.0f} to {100 * row.high:.0f} %"
        share, downtime = f"{row.reacted} ({100 * row.share:.0f} %)", "-" if row.away is None else f"{row.away:.1f} s"
        table.add_row(row.kind, span, str(row.count), share, interval, downtime)
    show(table)
    for line in limit_lines(interruptions):
        show(line)
    show(f"chart: {folder / 'patience.svg'}")
