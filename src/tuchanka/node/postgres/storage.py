"""Checks, makes and removes the directories of an instance on a node."""

from collections.abc import Iterable

from tuchanka.base import directories
from tuchanka.base.directories import OWNER, Verb, parent_of
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.long_work import run_long

MOUNT_S = 120.0


async def run_as_root(machine: Runner, verb: Verb, paths: Iterable[str]) -> None:
    """Check, mount or create these directories for postgres, as the ``verb`` of directories.sh says.

    Raise ``DeploymentError`` if one is unmounted or unusable.
    """
    argv = directories.command(verb, paths)
    done = await machine.run(argv, stdin=directories.SCRIPT.encode(), timeout=MOUNT_S, check=False)
    if done.status:
        what, _, hint = done.stderr.strip().rpartition("\n")[2].partition("; ")
        raise DeploymentError(what or f"can't prepare {argv[-1]}", where=machine.name, hint=hint)


async def check_layout(machine: Runner, paths: InstancePaths) -> None:
    """Refuse a data or WAL directory that a restore could not replace, or whose disk is missing; changes nothing."""
    await run_as_root(machine, "check", paths.storage)


async def make_parents(machine: Runner, paths: InstancePaths) -> None:
    """Give postgres the directories that hold the data and WAL directories, also on a new disk."""
    await run_as_root(machine, "data", map(parent_of, paths.storage))


def flush_command(*paths: str) -> list[str]:
    """Return the command that makes these files and directories durable, as far as they exist and can be read."""
    return ["sh", "-ec", 'for path; do [ ! -r "$path" ] || sync "$path"; done', "flush", *paths]


async def remove(machine: Runner, *paths: str) -> None:
    """Delete files and directories as postgres."""
    await run_long(machine, ["rm", "-rf", "--", *paths], user=OWNER, what="the deletion")


async def remove_config(machine: Runner, paths: InstancePaths) -> None:
    """Delete an instance's configuration directory, even if it belongs to root."""
    await run_as_root(machine, "give", (parent_of(paths.config), paths.config))
    await remove(machine, paths.config)
