"""Carries a node's own files in its data directory over a rewind or a copy, which would leave the primary's files.

``save`` puts them into ``DATA.own-files``, unless an unfinished restore has done so; without data, it takes those of
``DATA.old``. ``put-back`` returns them to the new data:

- ``postgresql.auto.conf``, except for the parameters on which replication depends;
- certificates, keys, configuration files, symbolic links and the log directory, in place of the primary's;
- any other file or directory, unless the primary has one of that name, which may be an extension's data.

What cannot be put back is saved beside the discarded WAL. If a server has run since ``save``, no file is replaced.
``name-wal`` prints the directory for a new copy's WAL if ``pg_wal`` was a link at ``save``, which Patroni forgets.

A replaced file of at most 64 MB is saved in discarded-wal/INSTANCE/files-TIME. Patroni recreates the target of a
pg_wal link, so postgres must be able to write its parent. A node that has lost its data directory gets the primary's
files, and an adopted Patroni cluster keeps none.
"""

from pathlib import Path
from typing import Literal

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.discarded_wal import SAVED
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.work_unit import Command

Verb = Literal["save", "save-before-deletion", "put-back"]
SCRIPT = Path(__file__).with_name("own_files.sh").read_text(encoding="utf-8")
LOGGED = 'said=$(sh -s "$@") || exit; [ -z "$said" ] || echo "$said" | logger --tag=restore || true'


def list_arguments(paths: InstancePaths) -> tuple[str, str]:
    """Return the arguments of ``SCRIPT`` that follow the verb."""
    return paths.data, f"{SAVED}/{paths.instance}"


def as_command(paths: InstancePaths, verb: Verb) -> Command:
    """Return a command for a unit; the journal says which files were saved instead of put back."""
    return Command(["sh", "-c", LOGGED, "own-files", verb, *list_arguments(paths)], stdin=SCRIPT)


async def handle(machine: Runner, paths: InstancePaths, verb: Verb) -> None:
    """Run a verb for the data of a stopped server."""
    command = as_command(paths, verb)
    await run_long(machine, command.argv, stdin=SCRIPT.encode(), user=command.user, what="the node's own files")
