"""A data directory and its tablespaces, moved, kept, copied and deleted as the one thing that they are.

A tablespace lies outside, often on another disk: ``pg_tblspc`` in the data directory has a link to its location, and
there a folder ``PG_VERSION_…`` is PostgreSQL's. What is put beside the data directory ``DATA`` (``DATA.old`` …) has
its tablespaces in a folder of that name in the same locations, and its links lead there: so it is whole, and could be
started. Nothing is ever copied to another disk, and what else lies in a location is left alone.

So it is with the WAL where ``pg_wal`` is a link to a folder ``WAL``: that of ``DATA.old`` is in ``WAL.old``. Where a
disk is mounted at that folder itself, which can't be renamed, a copy gets a folder of its own on that disk.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Literal

from tuchanka.base.directories import OWNER, as_user
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import Command, Work, run_work

Verb = Literal[
    "prepare",
    "name-wal-copy",
    "take-place",
    "keep-copy",
    "put-aside",
    "put-back",
    "drop-old",
    "drop-copies",
    "delete",
    "part",
    "join",
    "link-wal",
    "spread",
    "swap",
    "drop-spread",
]
SCRIPT = Path(__file__).with_name("data_files.sh").read_text(encoding="utf-8")
REPLACING = frozenset({"prepare", "keep-copy", "put-aside", "delete"})
KEPT = ".kept-"
"""With the number of a change: what a copy is called that had to go. No restore takes it for its own."""


async def set_aside(machine: Runner, paths: InstancePaths, change: int, verb: Verb = "put-aside") -> None:
    """Rename the data of a stopped server as ``handle`` does, to ``KEPT``; ``drop-old`` deletes that."""
    script = SCRIPT.replace(".old", f"{KEPT}{change}").encode()
    await run_long(machine, command(paths, verb), stdin=script, what=verb)


def command(paths: InstancePaths, verb: Verb, locations: Iterable[str] = (), *, owner: str = OWNER) -> list[str]:
    """Return the command that does this to an instance's data as its owner, reading ``SCRIPT``; see ``handle``."""
    return as_user(owner, ["sh", "-s", verb, paths.data, str(paths.version), paths.wal, *locations])


def as_command(paths: InstancePaths, verb: Verb, locations: Iterable[str] = ()) -> Command:
    """Return what ``handle`` runs, as a command of a unit; ``make_directories`` has to precede it."""
    return Command(["sh", "-s", verb, paths.data, str(paths.version), paths.wal, *locations], stdin=SCRIPT)


async def make_directories(
    machine: Runner, paths: InstancePaths, locations: Iterable[str] = (), *, replacing: bool = True
) -> None:
    """Make the directories that only root can make: the tablespaces' ``locations``, and the parents of the data.

    Raises:
        DeploymentError: a disk is not mounted, or a directory can't be replaced; nothing was changed.
    """
    if replacing:
        await storage.make_parents(machine, paths)
        await storage.run_as_root(machine, "replace", (paths.data,))
    if locations := tuple(locations):
        await storage.run_as_root(machine, "tablespace", locations)


async def handle(
    machine: Runner, paths: InstancePaths, verb: Verb, locations: Iterable[str] = (), *, note: Note = ignore_note
) -> str:
    """Do one of these to the data of a stopped server, with its tablespaces.

    - ``prepare``: make every folder that a copy from a primary needs, whose tablespaces have these ``locations``;
      returned is the one for its WAL, where that has a disk or a folder of its own.
    - ``name-wal-copy``: only return that directory.
    - ``take-place``: have that copy, ``DATA.copying``, take the data's place, which is kept as ``DATA.old``.
    - ``keep-copy``: copy the data to ``DATA.old``. ``put-aside``: rename it to that. ``drop-old``: delete that.
    - ``put-back``: delete the data, and rename ``DATA.old`` back.
    - ``drop-copies``: delete copies that never became whole. ``delete``: delete the data itself.
    - ``link-wal``: move a ``pg_wal`` that pgBackRest has made to the topology's WAL directory.
    - ``spread``: move the WAL and the tablespaces of a recovered copy to their disks; ``drop-spread`` deletes them.
      ``swap``: have that copy take the data's place. These verbs take the copy's directory, then OIDs and locations.
    - ``part`` its tablespaces from all else in their locations, and ``join`` them again: pg_rewind takes everything
      in a location for the tablespace's, and deletes what the primary doesn't have. Those that only the primary has
      (``locations``) get a folder.

    Raises:
        DeploymentError: a disk is not mounted, or a directory can't be replaced; nothing was changed.
        CommandFailed, DeadlineExceeded: it failed; it can be repeated.
    """
    locations = tuple(locations)
    await make_directories(machine, paths, locations, replacing=verb in REPLACING)
    if verb == "keep-copy":  # the other verbs rename or delete, and continue where they were interrupted
        await run_work(machine, Work("local copy", paths, [as_command(paths, verb)], program="cp"), note)
        return ""
    done = await run_long(machine, command(paths, verb, locations), stdin=SCRIPT.encode(), what=verb)
    return done.stdout.strip()
