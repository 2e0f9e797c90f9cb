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
        """Return the timelines that any repository knows, with the latest record of which one recoveries follow."""
        each = await together(*(read_timelines(client, self.instance, catalogue) for client, catalogue in self.parts))
        newest = max(each, key=lambda known: known.highest, default=Timelines(frozenset({1}), 1))
        choice = max((known.choice for known in (newest, *each)), key=lambda made: (made.chosen, len(made.foreign)))
        return replace(newest, choice=choice, histories=newest.histories.union(*(known.histories for known in each)))

    async def read_way(self, timeline: int, timelines: Timelines) -> Lineage:
        """Return a timeline with its ancestors; it has none if no repository has its whole history file."""
        for client, catalogue in self.parts:
            lineage = await contents.read_way(client, self.instance, catalogue, timeline, timelines.histories)
            if lineage.left:
                return lineage
        return Lineage(timeline)

    async def find_last_number(self, timeline: int) -> int:
        """Return the number of a timeline's last archived segment, or -1."""
        ends = (
            contents.find_last_segment(client, self.instance, catalogue, timeline) for client, catalogue in self.parts
        )
        return max((end.number for end in await together(*ends) if end), default=-1)

    async def find_end(self, timeline: int, *, is_target: bool) -> tuple[Segment | None, str]:
        """Return a timeline's last usable segment in any repository, and the name of a missing one after it, or "".

        ``is_target``: the recovery goes to the end of the archive, so segments that are still being pushed aren't
        awaited.
        """
        find = partial(tail.find_end, timeline=timeline, is_target=is_target)
        ends = await together(*(find(client, self.instance, catalogue) for client, catalogue in self.parts))
        return max(ends, key=lambda end: end[0].number if end[0] else -1)

    async def list_segments(self, folder: str) -> dict[Segment, list[StoredSegment]]:
        """Return the copies of each segment in a directory of the WAL."""
        copies: dict[Segment, list[StoredSegment]] = {}
        for client, catalogue in self.parts:
            files = await contents.list_wal_files(
                client, self.instance, catalogue.archive_id, folder, catalogue.segment_bytes
            )
            for segment, entry in files.items():
                command = pgbackrest.segment_command(self.instance, catalogue.archive_id, entry["name"])
                stored = StoredSegment(entry["name"], entry.get("time", 0), get_repository(client).redirect(command))
                copies.setdefault(segment, []).append(stored)
        return copies


def choose_version(stored: Mapping[Repository, Info], target: Target, instance: str, running: int) -> Info:
    """Return the contents of the major version that has the target. Pure.

    Only a time or a backup's label leads to an earlier version, because each upgrade begins the LSNs anew.

    Raises:
        InputError: the backup is unknown, or the ``running`` version has no backup.
    """
    versions = [version for catalogue in stored.values() for version in (*catalogue.former, catalogue)]
    backups = sorted(
        ((entry, catalogue) for catalogue in versions for entry in catalogue.backups), key=lambda pair: pair[0].ended
    )
    if not backups:
        return versions[-1]
    if target.backup:
        if named := [catalogue for backup, catalogue in backups if backup.label == target.backup]:
            return named[0]
        hint = f"run 'tuchanka archive status {instance} --backups' to list the backups"
        raise InputError(f"{instance} has no backup {target.backup!r}", hint=hint, code="no-backup")
    if target.at:
        before = [catalogue for backup, catalogue in backups if backup.ended + 1 <= target.at.timestamp()]
        return before[-1] if before else backups[0][1]
    newest, catalogue = backups[-1]
    if catalogue not in stored.values() or catalogue.version != str(running):
        what = f"{instance} runs PostgreSQL {running}, but its newest backup is of "
        what += "before an upgrade" if catalogue.version == str(running) else f"PostgreSQL {catalogue.version}"
        hint = f"check the topology's version, take a backup, or pass '--aside' with '--backup {newest.label}'"
        raise InputError(what, hint=hint, code="no-backup")
    return catalogue


async def open_sources(
    machine: Runner, instance: str, running: int, target: Target, repositories: Sequence[Repository]
) -> Sources:
    """Return the merged catalogues of the repositories (default: the machine's), for the target's major version.

    ``running`` is the instance's present major version. At least one repository has to answer.
    """
    stored, problems = await try_each(machine, partial(read_marked_info, instance=instance), repositories)
    chosen = choose_version(stored, target, instance, running)
    parts = [
        (use_repository(machine, repository), version)
        for repository, catalogue in stored.items()
        for version in (*catalogue.former, catalogue)
        if version.archive_id and (version.version, version.identifier) == (chosen.version, chosen.identifier)
    ]
    backups = tuple(
        sorted((own for _, catalogue in parts[::-1] for own in catalogue.backups), key=lambda own: own.ended)
    )
    merged = tuple((client, replace(catalogue, backups=backups)) for client, catalogue in parts)
    return Sources(
        instance, replace(chosen, backups=backups), merged, tuple(problems), chosen.version != str(running)
    )
