"""``tuchanka init``: the topology of the recommended cluster on three servers."""

import sys
import textwrap
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated, Any

import typer
from pydantic import TypeAdapter, ValidationError

from tuchanka.api.running import run
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.manage.init.addresses import Attachment
from tuchanka.manage.init.draft import Choices, Draft, draft_topology
from tuchanka.manage.init.files import check_destination, create_files, locate_passphrase
from tuchanka.manage.init.question import Question
from tuchanka.manage.init.survey import find_obstacles, read_servers
from tuchanka.manage.lint.topology import lint
from tuchanka.topology import values
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.file_choice import is_implied
from tuchanka.ui.cli.options import Globals, SshConfig, called, deployment_options, settings, worded
from tuchanka.ui.cli.output import show_json
from tuchanka.ui.cli.progress import TerminalProgress
from tuchanka.ui.default_file import LOCAL_FILE, read_variable


def init(
    context: typer.Context,
    primary: Annotated[str, typer.Argument(help="The first node's host name for ssh.")],
    standby: Annotated[str, typer.Argument(help="The second node.")],
    witness: Annotated[str, typer.Argument(help="The third server, which votes and stores the backups.")],
    vip: Annotated[
        str | None,
        typer.Option(metavar="ADDRESS", help="A free address that follows the primary, or none.", show_default="ask"),
    ] = None,
    pooling: Annotated[
        str | None,
        typer.Option(
            metavar="MODE",
            help="transaction, for PgBouncer at the VIP, which keeps no session state; or none.",
            show_default="ask",
        ),
    ] = None,
    sites: Annotated[
        str | None, typer.Option(metavar="A,B,C", help="The data centre or rack of each server.", show_default="ask")
    ] = None,
    address: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HOST=ADDRESS",
            help="The address at which the other servers reach a server; may be repeated.",
            show_default="ask if there are several",
        ),
    ] = None,
    client_subnet: Annotated[
        str | None,
        typer.Option(
            metavar="SUBNET",
            help="The clients' subnet, if replication is to have a network of its own; or none.",
            show_default="ask if the nodes share two subnets",
        ),
    ] = None,
    port: Annotated[
        str | None, typer.Option(metavar="NUMBER", help="PostgreSQL's port.", show_default="5432; ask if it is taken")
    ] = None,
    allow: Annotated[
        str | None,
        typer.Option(metavar="CIDR,CIDR", help="The networks from which clients may log in.", show_default="ask"),
    ] = None,
    webhook_file: Annotated[
        str | None,
        typer.Option(metavar="FILE", help="A file with the URL for notifications, or none.", show_default="ask"),
    ] = None,
    second_repository: Annotated[
        str | None,
        typer.Option(
            metavar="PLACE",
            help="A second place for backups: ENDPOINT/BUCKET of S3, a shared directory, or none.",
            show_default="ask",
        ),
    ] = None,
    name: Annotated[str, typer.Option(help="The name of the cluster.")] = "prod",
    instance: Annotated[str, typer.Option(help="The name of the PostgreSQL instance.")] = "db",
    ssh_config: SshConfig = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Print the topology, and write no file.")] = False,
) -> None:
    """Write the topology of the recommended cluster for three servers.

    The servers are only read, by SSH. No file is overwritten.

    The topology goes to the file of --topology or TUCHANKA_TOPOLOGY, or else to my.toml. The archive's passphrase
    goes to a file beside it, which is added to .gitignore.

    The exit status is 1 if a server has to be prepared before [bold]apply[/].

    Example: [bold]tuchanka init pg1 pg2 qw --instance shop --vip 10.0.0.100[/]
    """
    call = settings(context)
    file = call.topology or read_variable() or LOCAL_FILE
    call.topology = None  # the commands that messages suggest can't read the file yet
    hosts = [_check_value(host, values.SshHost) for host in (primary, standby, witness)]
    choices = Choices(
        name=_check_value(name, values.TopologyName),
        instance=_check_value(instance, values.InstanceName),
        passphrase_file=locate_passphrase(file).name,
        apply_command="tuchanka apply" if file.name == LOCAL_FILE.name else "tuchanka --topology FILE apply",
        vip=vip,
        pooling=pooling,
        sites=sites,
        port=port,
        allow=allow,
        client_subnet=client_subnet,
        url_file=webhook_file,
        second_repository=second_repository,
        addresses=_parse_addresses(address or (), hosts),
        ssh_config=str(ssh_config.absolute()) if ssh_config else None,
    )
    if not dry_run:
        check_destination(file)
    with TerminalProgress().console.status(f"reading {', '.join(hosts)}"):
        servers = run(read_servers(hosts, choices.ssh_config))
    draft = draft_topology(servers, choices, ask_user)
    topology = parse(draft.text, str(file))
    warnings = [worded(call, warning) for warning in (*draft.warnings, *_check_draft(topology))]
    with TerminalProgress().console.status(f"checking {', '.join(hosts)}"):
        obstacles = run(find_obstacles(topology, {member.name: member.facts.release for member in draft.members}))
    created = [] if dry_run else create_files(file, draft.text, draft.secret_files)
    if call.json:
        files = {"file": file, "passphrase_file": locate_passphrase(file), "created": created}
        show_json({"topology": draft.text, **files, "warnings": warnings, "obstacles": [*map(asdict, obstacles)]})
    else:
        typer.echo(draft.text if dry_run else _describe_members(draft), nl=False)
        if topology.archive:
            _tell(f"{topology.archive.host}: {topology.archive.describe_space()}")
        for warning in warnings:
            _tell(f"warning: {warning}")
        for obstacle in obstacles:
            _tell(worded(call, f"obstacle: {obstacle.where}: {obstacle.what}; {obstacle.hint}"))
        if not dry_run:
            _show_next_steps(call, file, created, has_obstacles=bool(obstacles))
    if obstacles:
        raise typer.Exit(1)


def _check_value(text: str, kind: Any) -> str:
    """Return an argument, or raise ``InputError`` unless a topology accepts it as a value of this type."""
    try:
        TypeAdapter(kind).validate_python(text)
    except ValidationError as error:
        what, hint = error.errors()[0]["ctx"]["error"].args
        raise InputError(f"{text!r} {what}", hint=hint) from error
    return text


def _parse_addresses(options: Sequence[str], hosts: Sequence[str]) -> dict[str, str]:
    addresses = {}
    for option in options:
        host, separator, address = option.partition("=")
        if not separator or host not in hosts:
            hint = f"pass HOST=ADDRESS, with one of {', '.join(hosts)}"
            raise InputError(f"{option!r} names no server", where="--address", hint=hint, code="invalid-answer")
        addresses[host] = address
    return addresses


def _check_draft(topology: Topology) -> list[str]:
    """Return the warnings about the witness's and the nodes' sites; raise ``TopologyError`` for any error."""
    problems = lint(topology)
    for error in (problem for problem in problems if problem.severity == "error"):
        raise TopologyError(error.what, where=error.where, hint=f"{error.hint}; no file was written")
    return [f"{problem.what}; {problem.hint}" for problem in problems if problem.where.endswith((".nodes", ".site"))]


def ask_user[T](question: Question[T]) -> T:
    """Ask at the terminal until the answer is valid. Without a terminal, use the default or raise ``InputError``."""
    if not sys.stdin.isatty():
        if question.default is None:
            raise InputError(question.reason, hint=f"pass {question.usage}", code="answer-missing")
        _tell(f"{question.prompt}: assuming {question.default} (option {question.usage.split()[0]})")
        return question.read_answer(question.default)
    _tell(f"note: {question.reason}")
    while True:
        try:
            return question.read_answer(typer.prompt(question.prompt, default=question.default, err=True))
        except InputError as error:
            _tell(error.what)


def _tell(text: str) -> None:
    lines = textwrap.fill(text, 80, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False)
    typer.echo(lines, err=True)


def _describe_attachment(attachment: Attachment) -> str:
    text = f"{attachment.address} on {attachment.local.device}"
    return f"{text}, clients at {_describe_attachment(attachment.client)}" if attachment.client else text


def _describe_members(draft: Draft) -> str:
    width = max(len(member.name) for member in draft.members)
    return "".join(
        f"{member.name:{width}}  {role}  {_describe_attachment(member.attachment)}, "
        f"site {member.site}, {member.facts.release.name}\n"
        for member, role in zip(draft.members, ("primary", "standby", "witness"), strict=True)
    )


def _show_next_steps(call: Globals, file: Path, created: Sequence[Path], *, has_obstacles: bool) -> None:
    passphrase = locate_passphrase(file)
    kept = "" if passphrase in created else "kept the existing "
    typer.echo(f"\nWrote {file} and {kept}{passphrase}. The servers are unchanged.")
    typer.echo(f"Keep a copy of {passphrase}: no backup can be restored without it.")
    typer.echo(f"{'Remove the obstacles' if has_obstacles else f'Review {file}'}, and then run:")
    typer.echo(f"  {called()}{deployment_options(replace(call, topology=file, is_implied=is_implied))} apply")
