"""A repository's record of its damaged backups and WAL segments, whichever check or recovery has found them.

The record is in the repository, so it outlives the nodes. Each entry is a file, so no writer overwrites another's.
A function raises ``Unavailable`` if the repository fails.
"""

import re
from dataclasses import replace

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import ask, info, list_folder
from tuchanka.node.archive.pgbackrest import Info

PREFIX = "damaged-"
LABEL = re.compile(r"\d{8}-\d{6}F(?:_\d{8}-\d{6}[DI])?")
MISSING = re.compile(r"missing file '[^']*/backup/")
CAUSE = re.compile(r"^\s*(\w+Error: .*)", re.MULTILINE)
"""Why one copy of a manifest was not loaded."""


class BackupUnreadable(DeploymentError):
    """A backup could not be read, for a reason that does not prove damage. Another backup may be readable."""

    def __init__(self, label: str, why: str, node: str) -> None:
        hint = "run 'tuchanka status' to check the archive's storage, then repeat the command"
        super().__init__(
            f"the backup {label} can't be read ({why})", where=node, hint=hint, code="archive-unreadable"
        )


def is_damage(message: str) -> bool:
    """Say whether a message of pgBackRest proves that a file is corrupt, or that a backup lacks a file. Pure."""
    return bool(pgbackrest.CORRUPT.search(message) or MISSING.search(message))


def find_culprit(label: str, output: str) -> str:
    """Return the damaged backup, by the output of a failed restore of ``label``; empty for another cause. Pure."""
    error = output.rpartition("ERROR:")[2]
    if re.search(r"\.history|\.info\b", error):
        return ""
    if not all(map(is_damage, CAUSE.findall(error) or [error])):
        return ""
    return next(iter(LABEL.findall(error)), label)


def mark_backups(found: Info, names: frozenset[str]) -> Info:
    """Return the catalogue ``found`` with the named backups, and those based on them, flagged as damaged. Pure."""
    backups = (replace(backup, damaged=backup.label.startswith((*names,))) for backup in found.backups)
    former = (mark_backups(version, names) for version in found.former)
    return replace(found, backups=(*backups,), former=(*former,), damaged=names)


def find_unreplaced(found: Info) -> str:
    """Return the name of the newest backup if it is damaged, else of the first damaged segment since, or "". Pure."""
    if found.last is None:
        return ""
    segments = (name for name in found.damaged if not LABEL.match(name) and found.last.first <= name <= found.newest)
    return found.last.label if found.last.damaged else min(segments, default="")


async def read_marked_info(machine: Runner, instance: str) -> Info:
    """Return the catalogue from ``pgbackrest info``, with the backups and segments flagged that are known damaged."""
    return await add_damage(machine, instance, await info(machine, instance))


async def add_damage(machine: Runner, instance: str, found: Info) -> Info:
    """Return the catalogue ``found`` with the backups and segments flagged that the repository records as damaged."""
    if not found.exists:
        return found
    listed = await list_folder(machine, instance, f"checks/{instance}")
    entries = (name for name, entry in listed.items() if name.startswith(PREFIX) and entry.get("size"))
    return mark_backups(found, frozenset(name.removeprefix(PREFIX) for name in entries))


async def record_damage(machine: Runner, instance: str, name: str, why: str) -> None:
    """Record a backup or a WAL segment as damaged; an empty reason withdraws the entry."""
    command = pgbackrest.command(instance, "--raw", "repo-put", f"checks/{instance}/{PREFIX}{name}")
    await ask(machine, command, why.encode())
