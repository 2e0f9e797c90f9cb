"""Commands that get into machines: exec, ssh, and what other programs need to get there."""

import os
import sys
from typing import Annotated

import typer

from tuchanka.api.opening import load_topology, open_as_described, open_lab
from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import InputError
from tuchanka.base.files import write_atomically
from tuchanka.cluster.deployment import secrets
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.system import hosts as hosts_file
from tuchanka.topology.links import find_client_address
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.interactive import run_interactively
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show_json

Node = Annotated[str, typer.Argument(help="The name of a machine.")]


def _words(command: list[str]) -> list[str]:
    """Return the command without the ``--`` in front of it: the parser leaves it in once it has seen the node."""
    return command[1:] if command[:1] == ["--"] else command


def execute(
    context: typer.Context,
    node: Node,
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
) -> None:
    """Run a command as root on a machine, and exit with its status.

    Example: [bold]tuchanka exec qw -- uptime[/]
    """
    words = _words(command)
    if not words:
        hint = "run 'tuchanka exec NODE -- COMMAND…'"
        raise InputError("there is no command after --", hint=hint, code="command-missing")
    deployment = open_as_described(call_of(context))
    raise typer.Exit(run_interactively(deployment.machine(node), words))


def _config(lab: Lab) -> str:
    return secrets.client_config(lab.folder, lab.topology, lab.provider.inside([]))


def ssh(
    context: typer.Context,
    node: Node,
    command: Annotated[
        list[str] | None, typer.Argument(help="The command to run, after --.", show_default="a shell")
    ] = None,
) -> None:
    """Log in to a lab's machine by SSH, with the lab's key."""
    lab = open_lab(call_of(context))
    lab.machine(node)
    config = lab.folder.ssh / "config"
    if not (lab.folder.ssh / "id_ed25519").exists():
        raise InputError("the lab has no SSH keys yet", where=str(lab.folder.ssh), hint="run 'tuchanka up'")
    write_atomically(config, _config(lab), mode=0o600)
    sys.stdout.flush()
    argv = ["ssh", "-F", str(config), node, *_words(command or [])]
    os.execvpe("ssh", argv, make_environment())  # noqa: S606 - becomes ssh


def hosts(context: typer.Context) -> None:
    """Print the deployment's names and addresses in the format of /etc/hosts."""
    topology, _ = load_topology(call_of(context))
    if settings(context).json:
        vips = [vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips]
        show_json({named.name: str(find_client_address(named)) for named in (*topology.machines, *vips)})
    else:
        typer.echo(hosts_file(topology, for_clients=True), nl=False)


def ssh_config(context: typer.Context) -> None:
    """Print an SSH client configuration for the lab's machines.

    Example: [bold]tuchanka ssh-config >> ~/.ssh/config[/]
    """
    typer.echo(_config(open_lab(call_of(context))), nl=False)
