"""``tuchanka adopt``: the topology of a cluster that exists."""

from pathlib import Path
from typing import Annotated

import typer

from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.manage.adopt.files import survey_files
from tuchanka.manage.adopt.single_server import describe_single_server
from tuchanka.manage.adopt.survey import NoCluster, survey
from tuchanka.topology.values import SSH_HOST
from tuchanka.ui.cli.options import SshConfig, settings
from tuchanka.ui.cli.output import show_json
from tuchanka.ui.cli.progress import TerminalProgress


def adopt(
    context: typer.Context,
    hosts: Annotated[list[str], typer.Argument(metavar="HOST...", help="The nodes' host names for ssh.")],
    files: Annotated[
        bool,
        typer.Option(
            "--files",
            help="Read the arguments as files: a crm_report bundle, a CIB with corosync.conf, or patroni.yml.",
        ),
    ] = False,
    ssh_config: SshConfig = None,
) -> None:
    """Read an existing cluster by SSH or from files, and print its topology; nothing is changed.

    The exit status is 1 if a part of the cluster could not be read.

    Example: [bold]tuchanka adopt pg1 pg2 > my.toml[/]
    """
    if files and ssh_config:
        hint = "remove one of the two options"
        raise InputError("--ssh-config can't be used with --files", hint=hint, code="conflicting-options")
    for host in () if files else hosts:
        if not SSH_HOST.fullmatch(host):
            hint = "pass NAME or USER@NAME, and set the port in ~/.ssh/config; for a file, add --files"
            raise InputError(f"{host!r} is not a valid host name", hint=hint, code="invalid-host-name")
    config = str(ssh_config.absolute()) if ssh_config else None
    try:
        with TerminalProgress().console.status(f"reading {', '.join(hosts)}"):
            adoption = run(survey_files([*map(Path, hosts)]) if files else survey(hosts, config))
    except NoCluster:
        if hosts[1:] or (text := run(describe_single_server(hosts[0], config))) is None:
            raise
        if settings(context).json:
            show_json({"topology": text, "notes": [], "risks": [], "whole": True, "warnings": []})
        else:
            typer.echo(text, nl=False)
        return
    if settings(context).json:
        risks = [{"what": risk.what, "todo": risk.hint, "severity": risk.severity} for risk in adoption.risks]
        data = {"topology": adoption.text, "notes": adoption.notes, "risks": risks, "whole": adoption.whole}
        show_json(data | {"warnings": adoption.warnings})
    else:
        typer.echo(adoption.text, nl=False)
        for line in adoption.warnings:
            typer.echo(f"tuchanka: warning: {line}", err=True)
    if not adoption.whole:
        raise typer.Exit(1)
