"""Commands that only read: anyone may run them, and no machine is changed."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict, replace
from itertools import groupby
from pathlib import Path
from typing import Annotated, Any, Literal

import typer
from rich.table import Table
from rich.text import Text

from tuchanka import __version__
from tuchanka.api.checking import check_topology
from tuchanka.api.opening import borrow_files, load_applied, load_topology, locate_lab, open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.errors import InputError, Problem, TopologyError
from tuchanka.cluster.contract.blueprint import blueprint_of, group_clusters_by_stack
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.recorded import with_recorded_factors
from tuchanka.machines.doctor import console as doctor_console
from tuchanka.machines.doctor import examine
from tuchanka.manage.adopt import survey
from tuchanka.manage.adopt.verdicts import restrict_sheet
from tuchanka.manage.client_timeout import describe_client_timeout, find_client_timeout
from tuchanka.manage.crash_recovery import read_recoveries
from tuchanka.manage.install.machines import tree
from tuchanka.manage.lint.formats import as_github, as_sarif
from tuchanka.postgres.crash_recovery import HEADING, CrashRecovery
from tuchanka.topology.differ import differences
from tuchanka.topology.examples import locate_example
from tuchanka.topology.load import parse
from tuchanka.topology.prediction import Prediction, RuleResult, TimingSheet
from tuchanka.topology.remarks import counted
from tuchanka.topology.schema import schema as make_schema
from tuchanka.topology.types import Topology
from tuchanka.topology.values import SSH_HOST
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import show, show_json, show_result, write_files
lazy from tuchanka.api.download import download_topology
lazy from tuchanka.services.proxy.timing import count_endpoints
lazy from tuchanka.trials.faults.catalogue import reactions

COMMON_FAULTS = {
    "power-off": "the primary's server loses power",
    "cut-from-cluster": "the primary's server is cut off from the other servers",
    "kill-postgres": "PostgreSQL crashes",
    "freeze-postgres": "PostgreSQL hangs",
    "data-disk-full": "the data disk is full",
}


def timing(
    context: typer.Context,
    live: Annotated[
        bool, typer.Option("--live", help="Ask the running servers, and predict their crash recovery.")
    ] = False,
    show_all: Annotated[bool, typer.Option("--all", help="Also show every timeout, rule, phase and fault.")] = False,
) -> None:
    """Predict the write outage after a fault, and check the rules between the timeouts.

    The exit status is 1 if a rule is broken, or a failover can't be predicted.
    """
    read = with_recorded_factors(load_topology(call_of(context))[0])
    sheets = [
        count_endpoints(restrict_sheet(sheet, read), read)
        for name, clusters in group_clusters_by_stack(read).items()
        for sheet in blueprint_of(name).make_timing_sheets(read, clusters, reactions(name))
    ]
    of_clients = {cluster.name: find_client_timeout(read, cluster) for cluster in read.clusters}
    recoveries = _read_recoveries(context) if live else {}
    if settings(context).json:
        data = {name: as_data(sheet) for sheet in sheets for name in sheet.clusters}
        for name, timeout in of_clients.items():
            data[name]["safe_client_timeout_s"] = timeout.seconds
        predicted = {name: {node: r and asdict(r) for node, r in of.items()} for name, of in recoveries.items()}
        show_json(next(iter(data.values())) | {"clusters": data} | ({"crash_recovery": predicted} if live else {}))
    else:
        for sheet in sheets:
            for summary_line in summarize(sheet):
                show(summary_line, wraps=True)
            for name in sheet.clusters:
                if any(instance.synchronous for instance in read.cluster(name).instances):
                    show(f"{name}: {describe_client_timeout(of_clients[name])}", wraps=True)
        _show_recoveries(recoveries)
        for table in (table for sheet in sheets for table in tables(sheet)) if show_all else ():
            show(table)
        if not show_all:
            show("pass --all for every timeout, rule, phase and fault")
    is_silent = any(None in copies.values() for copies in recoveries.values())
    if is_silent or any(
        sheet.no_failover or sheet.unknown or not all(result.holds for result in sheet.rules) for sheet in sheets
    ):
        raise typer.Exit(1)


def _read_recoveries(context: typer.Context) -> dict[str, dict[str, CrashRecovery | None]]:
    """Ask the servers, and return instance → node → its predicted crash recovery; ``None`` if it doesn't answer."""
    deployment = open_as_deployed(replace(call_of(context), command="status"))  # it needs the same access
    instances = (instance for cluster in deployment.topology.clusters for instance in cluster.instances)
    return {instance.name: run(read_recoveries(deployment, instance)) for instance in instances}


def _show_recoveries(recoveries: Mapping[str, Mapping[str, CrashRecovery | None]]) -> None:
    for instance, copies in recoveries.items():
        show(f"{instance}: {HEADING}")
        for node, recovery in copies.items():
            show(f"- {recovery or f'{node}: unknown, because its server does not answer'}")


def _dump_rule(result: RuleResult) -> dict[str, Any]:
    return {"instead" if key == "hint" else key: value for key, value in asdict(result).items()}


def as_data(sheet: TimingSheet) -> dict[str, Any]:
    """Return the timeouts, rule results and predicted outages of ``tuchanka timing`` as the data of ``--json``.

    ``stock`` has the predictions for Pacemaker without tuchanka's additions.
    """
    return {
        "timing": sheet.values,
        "rules": [*map(_dump_rule, sheet.rules)],
        "predicted": _seconds(sheet.predicted),
        "predicted_s": None if sheet.no_failover or sheet.unknown else sheet.predicted["power-off"].seconds,
        **({"no_failover": sheet.no_failover} if sheet.no_failover else {}),
        **({"unknown": sheet.unknown} if sheet.unknown else {}),
        **({} if sheet.stock is None else {"stock": _seconds(sheet.stock)}),
        **sheet.figures,
    }


def _seconds(predictions: Mapping[str, Prediction]) -> dict[str, dict[str, float]]:
    """Return fault → failover phase → its predicted seconds."""
    return {
        fault: {phase.name: phase.seconds for phase in prediction.phases} for fault, prediction in predictions.items()
    }


def summarize(sheet: TimingSheet) -> Iterator[Text]:
    """Yield the first lines of ``tuchanka timing``: what is wrong, the outages after common faults, and margins."""
    clusters = ", ".join(sheet.clusters)
    for node, why in sheet.no_failover.items():
        yield Text(f"no failover after the loss of {node}: {why}", "bold red")
    for entry in sheet.unknown:
        yield Text(f"no prediction: {entry}", "yellow")
    broken = [rule for rule in sheet.rules if not rule.holds]
    for rule in broken:
        yield Text(f"{clusters}: the rule '{rule.name}' is broken: {rule.text}; {rule.hint}", "bold red")
    yield Text(f"{clusters}: {'predicted write outage with ' if sheet.predicted else ''}{sheet.title}", "bold")
    if sheet.predicted:
        longest = max(sheet.predicted, key=lambda fault: sheet.predicted[fault].seconds)
        faults = COMMON_FAULTS | {longest: COMMON_FAULTS.get(longest, f"the longest of all faults: {longest}")}
        for fault, words in faults.items():
            if fault in sheet.predicted:
                yield Text(f"  {sheet.predicted[fault].seconds:5.1f} s  {words}")
    yield from map(Text, sheet.margins)
    yield Text(f"{len(sheet.rules) - len(broken)} of {len(sheet.rules)} rules between the timeouts hold")


def tables(sheet: TimingSheet) -> tuple[Table, ...]:
    """Return the tables of ``tuchanka timing``: timeouts, rules, and any predicted phases and outages.

    The column "stock" has the outages of Pacemaker without tuchanka's additions.
    """
    values = Table(sheet.word, "value", title=f"{', '.join(sheet.clusters)}: {sheet.title}", title_justify="left")
    for row in sheet.shown.items():
        values.add_row(*row)
    if not sheet.predicted:
        return values, _rules(sheet.rules)
    columns = {"seconds": sheet.predicted} | ({} if sheet.stock is None else {"stock": sheet.stock})
    reactions = Table(*columns, "faults", title="predicted reactions, primary hit", title_justify="left")
    faults = dict.fromkeys(fault for column in columns.values() for fault in column)
    for cells, names in groupby(faults, key=lambda fault: [_cell(column, fault) for column in columns.values()]):
        reactions.add_row(*cells, ", ".join(names))
    phases = _phases(sheet.predicted["power-off"])
    for node, why in sheet.no_failover.items():
        phases.add_row(f"but of {node}", "none", f"no failover: {why}", style="bold red")
    return values, _rules(sheet.rules), phases, reactions


def _rules(results: tuple[RuleResult, ...]) -> Table:
    table = Table("rule", "holds", "figures", "source", title="rules", title_justify="left")
    for result in results:
        holds = "yes" if result.holds else Text("no", "bold red")
        table.add_row(result.name, holds, result.text, Text(result.source, "dim"))
    return table


def _phases(prediction: Prediction) -> Table:
    phases = Table("phase", "seconds", "rule", title="predicted reaction to a power loss", title_justify="left")
    for phase in prediction.phases:
        phases.add_row(phase.name, f"{phase.seconds:.1f}", Text(phase.rule, "dim"))
    phases.add_section()
    phases.add_row("together", f"{prediction.seconds:.1f}", "")
    return phases


def _cell(predictions: Mapping[str, Prediction], fault: str) -> str:
    """Return a fault's predicted outage in seconds; ``none`` if clients don't notice, ``?`` without a prediction."""
    prediction = predictions.get(fault)
    if prediction is None:
        return "?"
    return f"{prediction.seconds:.1f}" if prediction.phases else "none"


COLOURS = {"error": "bold red", "warning": "yellow"}


def doctor(context: typer.Context) -> None:
    """Check this host's prerequisites for labs, and show how to install what is missing."""
    checks = examine(load_topology(call_of(context))[0].provider)
    failed = [check for check in checks if not check.ok]
    details = [doctor_console.as_table(failed)] if failed else []
    show_result(context, doctor_console.as_json(checks), doctor_console.summarize(checks), *details)
    if failed:
        raise typer.Exit(1)


def topology(
    context: typer.Context,
    diff: Annotated[
        bool, typer.Option("--diff", help="Show only the differences from the lab's applied topology.")
    ] = False,
    schema: Annotated[bool, typer.Option("--schema", help="Print the JSON Schema of topology files.")] = False,
    example: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Print an example, such as the recommended servers, or pair for a lab."),
    ] = None,
    host: Annotated[
        str | None, typer.Option("--from", metavar="HOST", help="Read the applied topology from this node by SSH.")
    ] = None,
    ssh_config: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="The SSH configuration for --from.", show_default="~/.ssh/config"),
    ] = None,
) -> None:
    """Print the topology file with its comments, as a starting point for your own.

    Example: [bold]tuchanka topology --example servers > my.toml[/]
    """
    if schema:
        show_json(make_schema())
        return
    if ssh_config and host is None:
        raise InputError("--ssh-config needs --from", hint="add --from HOST")
    if diff and host is not None:
        hint = "run 'tuchanka plan' to see the differences"
        raise InputError("--diff can't be used with --from", hint=hint, code="conflicting-options")
    if example is not None:
        if diff or host is not None:
            hint = "remove one of the options"
            raise InputError("--example can't be used with --diff or --from", hint=hint, code="conflicting-options")
        settings(context).topology = locate_example(example)
    read, text = load_topology(call_of(context)) if host is None else _download(context, host, ssh_config)
    if diff:
        _differ(context, read)
        return
    if settings(context).json:
        show_json(asdict(read))
    else:
        typer.echo(text, nl=False)


def _download(context: typer.Context, host: str, ssh_config: Path | None) -> tuple[Topology, str]:
    """Return the applied topology and its text; the command's topology file only says how to reach the host."""
    if not SSH_HOST.fullmatch(host):
        hint = "pass NAME or USER@NAME, and set the port in ~/.ssh/config"
        raise InputError(f"{host!r} is not a valid host name", hint=hint, code="invalid-host-name")
    config = str(ssh_config.absolute()) if ssh_config else None
    if call_of(context).topology is not None:
        ssh = load_topology(call_of(context))[0].ssh
        host, config = ssh.hosts.get(host, host), config or ssh.config
    text = run(download_topology(host, config))
    return parse(text, host, Path(), existing=True), text


def _differ(context: typer.Context, read: Topology) -> None:
    """Print each key in which ``read`` differs from the lab's applied topology; exit with status 1 if any does."""
    lines = differences(load_applied(StateFolder(locate_lab(call_of(context)))), read)
    show_result(context, lines, *(lines or [f"{read.source}: the file matches the lab's applied topology"]))
    if lines:
        raise typer.Exit(1)


def check(
    context: typer.Context,
    form: Annotated[
        Literal["text", "github", "sarif"],
        typer.Option("--format", help="The output format: text, github (workflow annotations) or sarif."),
    ] = "text",
    offline: Annotated[bool, typer.Option("--offline", help="Check only the file; don't contact servers.")] = False,
) -> None:
    """Check the topology for errors and risks.

    The exit status is 1 if there is an error; warnings don't affect it.

    Example: [bold]tuchanka check[/]
    """
    if form != "text":
        _check_for(context, form, offline=offline)
        return
    read, _ = load_topology(call_of(context))
    problems = _find_problems(context, read, offline=offline)
    errors = [problem for problem in problems if problem.severity == "error"]
    if settings(context).json:
        show_json([_dump_problem(problem, read.source) for problem in problems])
    else:
        for problem in sorted(problems, key=lambda problem: problem.severity != "error"):
            line = f"{problem.severity}: {read.source}: {problem}"
            show(Text(worded(settings(context), line), COLOURS[problem.severity]))
        numbers = (counted(len(errors), "error"), counted(len(problems) - len(errors), "warning"))
        show(f"{read.source}: {', '.join(numbers)}")
    if errors:
        raise typer.Exit(1)


def _dump_problem(problem: Problem, file: str) -> dict[str, str]:
    words = {"what": problem.what, "instead": problem.hint}
    return {"severity": problem.severity, "file": file, "key": problem.where, **words}


def _find_problems(context: typer.Context, topology: Topology, *, offline: bool) -> tuple[Problem, ...]:
    """Return the problems of a topology file and, for an adopted cluster, those of its servers."""
    if not offline:
        borrow_files(call_of(context))
    problems = check_topology(topology)
    return (*problems, *run(survey.findings(topology, offline=offline))) if topology.adopted else problems


def _check_for(context: typer.Context, form: Literal["github", "sarif"], *, offline: bool) -> None:
    """Print a topology's problems for another program; the error of a file that can't be loaded is one of them."""
    try:
        topology, text = load_topology(call_of(context))
        file, problems = topology.source, _find_problems(context, topology, offline=offline)
    except TopologyError as error:
        text = settings(context).text or ""
        file, _, key = error.where.partition(": ")
        problems = (Problem(key, error.what, error.hint),)
    if form == "github":
        typer.echo(as_github(problems, file, text), nl=False)
    else:
        show_json(as_sarif(problems, file, text, __version__))
    if any(problem.severity == "error" for problem in problems):
        raise typer.Exit(1)


def render(context: typer.Context, folder: Annotated[Path, typer.Argument(help="A new or empty directory.")]) -> None:
    """Write the configuration files of all nodes and the pcs scripts to a directory, without secrets."""
    read, _ = load_topology(call_of(context))
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        hint = "pass a new directory"
        raise InputError("is not an empty directory", where=str(folder), hint=hint, code="directory-not-empty")
    files = tree(read)
    write_files(folder, files)
    show_result(context, sorted(files), f"{len(files)} files in {folder}")
