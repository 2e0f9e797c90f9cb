"""What all readable repositories together have of one major version of an instance.

A function that reads a repository raises ``Unavailable`` if that fails.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.errors import InputError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.archive import contents, pgbackrest, tail
from tuchanka.node.archive.damage import read_marked_info
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.pgbackrest import Info
from tuchanka.node.archive.repositories import get_repository, try_each, use_repository
from tuchanka.node.archive.target import Target
from tuchanka.node.archive.timelines import Timelines, read_timelines
from tuchanka.node.postgres.wal import Segment


@dataclass(frozen=True, slots=True)
class StoredSegment:
    """A segment's file in one repository, when it ``arrived``, and the ``command`` that prints the file."""

    name: str
    arrived: float
    command: list[str]


@dataclass(frozen=True, slots=True)
class Sources:
    """``parts`` are the repositories' clients with their contents, and ``found`` has the backups of all.

    ``problems`` says which repositories are left out, and why. ``is_former``: the instance runs another version now.
    """

    instance: str
    found: Info
    parts: tuple[tuple[Runner, Info], ...]
    problems: tuple[str, ...]
    is_former: bool

    def rank_repositories(self, preferred: str) -> tuple[Repository, ...]:
        """Return the repositories, beginning with the repository of this name."""
        repositories = dict.fromkeys(get_repository(client) for client, _ in self.parts)
        return tuple(sorted(repositories, key=lambda repository: repository.name != preferred))

    async def read_timelines(self) -> Timelines:
        """Return the timelines that any repository knows, with the latest choice."""
        each = await together(*(read_timelines(client, self.instance, found) for client, found in self.parts))
        newest = max(each, key=lambda known: known.highest, default=Timelines(frozenset({1}), 1))
        choice = max((known.choice for known in (newest, *each)), key=lambda made: (made.chosen, len(made.foreign)))
        return replace(newest, choice=choice, histories=newest.histories.union(*(known.histories for known in each)))

    async def read_way(self, timeline: int, timelines: Timelines) -> Lineage:
        """Return a timeline's lineage, which has no parents if no repository has a whole history."""
        for client, found in self.parts:
            if (way := await contents.read_way(client, self.instance, found, timeline, timelines.histories)).left:
                return way
        return Lineage(timeline)

    async def find_last_number(self, timeline: int) -> int:
        """Return the number of a timeline's last archived segment, or -1."""
        ends = (contents.find_last_segment(client, self.instance, found, timeline) for client, found in self.parts)
        return max((end.number for end in await together(*ends) if end), default=-1)

    async def find_end(self, timeline: int, *, is_target: bool) -> tuple[Segment | None, str]:
        """Return the furthest result of ``tail.find_end``."""
        find = partial(tail.find_end, timeline=timeline, is_target=is_target)
        ends = await together(*(find(client, self.instance, found) for client, found in self.parts))
        return max(ends, key=lambda end: end[0].number if end[0] else -1)

    async def list_segments(self, folder: str) -> dict[Segment, list[StoredSegment]]:
        """Return the copies of each segment in a directory of the WAL."""
        copies: dict[Segment, list[StoredSegment]] = {}
        for client, found in self.parts:
            files = await contents.list_wal_files(
                client, self.instance, found.archive_id, folder, found.segment_bytes
            )
            for segment, entry in files.items():
                command = pgbackrest.segment_command(self.instance, found.archive_id, entry["name"])
                stored = StoredSegment(entry["name"], entry.get("time", 0), get_repository(client).redirect(command))
                copies.setdefault(segment, []).append(stored)
        return copies


def choose_version(stored: Mapping[Repository, Info], target: Target, instance: str, running: int) -> Info:
    """Return the contents of the major version that has the target. Pure.

    Only a time or a backup's label leads to an earlier version, because each upgrade begins the LSNs anew.

    Raises:
        InputError: the backup is unknown, or the ``running`` version has no backup.
    """
    versions = [version for found in stored.values() for version in (*found.former, found)]
    backups = sorted(((own, found) for found in versions for own in found.backups), key=lambda pair: pair[0].ended)
    if not backups:
        return versions[-1]
    if target.backup:
        if named := [found for backup, found in backups if backup.label == target.backup]:
            return named[0]
        hint = f"run 'tuchanka archive status {instance} --backups' to list the backups"
        raise InputError(f"{instance} has no backup {target.backup!r}", hint=hint, code="no-backup")
    if target.at:
        before = [found for backup, found in backups if backup.ended + 1 <= target.at.timestamp()]
        return before[-1] if before else backups[0][1]
    newest, found = backups[-1]
    if found not in stored.values() or found.version != str(running):
        what = f"{instance} runs PostgreSQL {running}, but its newest backup is of "
        what += "before an upgrade" if found.version == str(running) else f"PostgreSQL {found.version}"
        hint = f"check the topology's version, take a backup, or pass '--aside' with '--backup {newest.label}'"
        raise InputError(what, hint=hint, code="no-backup")
    return found


async def open_sources(
    machine: Runner, instance: str, running: int, target: Target, repositories: Sequence[Repository]
) -> Sources:
    """Read these repositories, or the machine's own; at least one has to answer. See ``choose_version``."""
    stored, problems = await try_each(machine, partial(read_marked_info, instance=instance), repositories)
    chosen = choose_version(stored, target, instance, running)
    parts = [
        (use_repository(machine, repository), version)
        for repository, found in stored.items()
        for version in (*found.former, found)
        if version.archive_id and (version.version, version.identifier) == (chosen.version, chosen.identifier)
    ]
    backups = tuple(sorted((own for _, found in parts[::-1] for own in found.backups), key=lambda own: own.ended))
    merged = tuple((client, replace(found, backups=backups)) for client, found in parts)
    return Sources(
        instance, replace(chosen, backups=backups), merged, tuple(problems), chosen.version != str(running)
    )
