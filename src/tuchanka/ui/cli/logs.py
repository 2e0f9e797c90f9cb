"""``tuchanka logs``: PostgreSQL's log on an instance's primary, or a machine's journal."""

import json
import re
import subprocess
import sys
import time
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Annotated

import typer

from tuchanka.api.call import Call
from tuchanka.api.opening import open_as_deployed, open_as_described, open_lab
from tuchanka.api.running import run
from tuchanka.base.errors import InputError, UnknownName
from tuchanka.base.files import printable
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.cluster import journal
from tuchanka.cluster.quick_primary import locate_primary
from tuchanka.machines.base import Node
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import moment_of, settings

INSTANCE_SINCE = "24h"


def logs(
    context: typer.Context,
    name: Annotated[
        str | None, typer.Argument(help="An instance or a machine.", show_default="the only instance")
    ] = None,
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Show the lines since this time: 20m, 'yesterday 14:00'.",
            show_default=f"{INSTANCE_SINCE}, or a machine's whole journal",
        ),
    ] = None,
    level: Annotated[
        journal.Level | None, typer.Option(help="Show only lines of at least this level.", show_default="all")
    ] = None,
    grep: Annotated[
        str, typer.Option(metavar="REGEX", help="Show only messages whose text or PID matches.", show_default="all")
    ] = "",
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing that machine's new lines.")] = False,
    console: Annotated[
        bool, typer.Option("--console", help="Show a machine's console instead of its journal (labs only).")
    ] = False,
) -> None:
    """Show PostgreSQL's log on an instance's primary, or the journal of a machine.

    Example: [bold]tuchanka logs shop --since 2h --grep deadlock[/]
    """
    call, pattern = call_of(context), _compile(grep)
    moment = None if since is None else moment_of(since, time.time())
    if console:
        if name is None or since or level or grep or follow:
            raise InputError("--console takes only a machine", hint="run 'tuchanka logs MACHINE --console'")
        typer.echo(open_lab(call).machine(name).console_log(), nl=False)
        return
    deployment = open_as_described(call)
    instances = [instance.name for cluster in deployment.topology.clusters for instance in cluster.instances]
    machines = [machine.name for machine in deployment.topology.machines]
    if name is not None and name not in {*instances, *machines}:
        raise UnknownName("instance or machine", name, [*instances, *machines])
    if name in machines:
        machine = deployment.machine(name)
    else:
        machine, instances = _find_primary(call, deployment.topology, name)
        if moment is None and not follow:
            moment = moment_of(INSTANCE_SINCE, time.time())
    command = journal.render_command(
        instances, is_whole_machine=name in machines, since=moment, level=level, follow=follow
    )
    argv, count = run(machine.command(command)), 0
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=ENVIRONMENT) as process:
        try:
            for line in journal.filter_messages(journal.parse_lines(process.stdout or ()), pattern):
                count += 1
                _print_line(line, machine.name, as_json=settings(context).json, flush=follow)
            status = process.wait()
        finally:
            process.terminate()
    if not (count or status):
        period = "" if moment is None else f" since {_format_local(moment)}"
        call.frontend.inform(f"{machine.name} has no such lines{period}")
    raise typer.Exit(status if status >= 0 else 128 - status)


def _compile(grep: str) -> re.Pattern[str]:
    try:
        return re.compile(grep, re.IGNORECASE)
    except re.PatternError as error:
        hint = "put a backslash before each of ( ) [ * + ? that is meant literally"
        raise InputError(f"is not a regular expression ({error})", where="--grep", hint=hint) from None


def _find_primary(call: Call, topology: Topology, name: str | None) -> tuple[Node, list[str]]:
    """Return the machine of an instance's primary and, in a list, that instance's name; tell the user both."""
    if topology.adopted:
        hint = "name a machine for its journal, or read the server's log file on its node"
        raise InputError("an adopted instance has its own log destination", hint=hint, code="unsupported")
    deployment = open_as_deployed(call)
    cluster, instance = deployment.topology.choose_instance(name)
    node = run(locate_primary(deployment, cluster, instance))
    call.frontend.inform(f"the log of {instance.name} on its primary, {node}")
    return deployment.machine(node), [instance.name]


def _format_local(moment: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(moment))


def _print_line(line: journal.Line, node: str, *, as_json: bool, flush: bool) -> None:
    if as_json:
        members = asdict(line) | {"time": datetime.fromtimestamp(line.time, UTC).isoformat(), "node": node}
        del members["number"]
        sys.stdout.write(f"{json.dumps(members)}\n")
    else:
        source = line.program if line.pid is None else f"{line.program}[{line.pid}]"
        text = "\n    ".join(map(printable, f"{source}: {line.text.expandtabs()}".split("\n")))
        sys.stdout.write(f"{_format_local(line.time)} {text}\n")
    if flush:
        sys.stdout.flush()
