"""Tells an instance's own server and data from others. ``identity.pl`` does the same for the agent."""

import shlex
from typing import TYPE_CHECKING

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths

if TYPE_CHECKING:  # 'measure' imports this module, and nothing of the providers
    from tuchanka.base.runner import Runner

RECORDS = "/var/lib/tuchanka/identity"
"""Has a file for each instance, in which the resource agent has recorded the system identifier."""
STOP_IT = "stop that server, then change its port or disable it"


def other_server_command(paths: InstancePaths, port: int) -> str:
    """Return the shell command that prints the data directory of another server that has the instance's socket."""
    lock, data = shlex.quote(f"{paths.sockets}/.s.PGSQL.{port}.lock"), shlex.quote(paths.data)
    return (
        f'{{ read -r pid; read -r directory; }} 2> /dev/null < {lock} && [ "$directory" != {data} ] && '
        f'! [ "$directory" -ef {data} ] && [ "/proc/$pid/cwd" -ef "$directory" ] && echo "$directory"'
    )


def describe_other_server(directory: str) -> str:
    """Return what completes "INSTANCE on NODE …"."""
    return f"has another PostgreSQL server on its port, with the data directory {directory}"


def advise_on_other_server(instance: str, directory: str) -> str:
    """Return the remedy. To a topology file of before an upgrade, the instance's own server is another server."""
    if instance in directory.split("/"):
        return f"if {instance} was upgraded, set its present version in your topology file; otherwise {STOP_IT}"
    return STOP_IT


async def refuse_other_server(machine: "Runner", paths: InstancePaths, port: int) -> None:
    """Raise ``DeploymentError`` if the server on the instance's port has another data directory."""
    found = await machine.run(["sh", "-c", other_server_command(paths, port), "identity"], check=False)
    if directory := found.stdout.strip():
        hint = advise_on_other_server(paths.instance, directory)
        raise DeploymentError(f"{paths.instance} {describe_other_server(directory)}", where=machine.name, hint=hint)


async def forget_identifier(machine: "Runner", instance: str) -> None:
    """Let the agent accept the data that is there next; tuchanka is about to replace it, or has replaced it."""
    await machine.run(forget_identifier_command(instance))


def forget_identifier_command(instance: str) -> list[str]:
    """Return root's command for ``forget_identifier``."""
    return ["rm", "-f", f"{RECORDS}/{instance}"]
