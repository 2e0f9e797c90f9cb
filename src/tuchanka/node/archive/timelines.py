"""The archive's record of which timelines the cluster has chosen.

A function that reads the archive raises ``Unavailable`` if that fails.
"""

import math
import re
from dataclasses import dataclass

from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import (
    ask,
    list_history_files,
    must_answer,
    push_file,
    read_small_file,
    read_way,
    require_archive,
)
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.owner import explain_reused_timeline, raise_obstacle
from tuchanka.node.archive.permit import refuse_without_permit
from tuchanka.node.archive.pgbackrest import CHOICE, Info
from tuchanka.node.postgres.wal import parse_segment

HISTORIES = 'ls "$1/pg_wal" | grep history'
PUSH_TEXT = 'folder=$(mktemp -d); trap \'rm -r "$folder"\' EXIT; cat > "$folder/$0"; "$@" "$folder/$0"'


@dataclass(frozen=True, slots=True)
class Choice:
    """``chosen`` is the highest timeline that had the permit, or 0. No primary of the cluster was ``foreign``."""

    chosen: int = 0
    foreign: frozenset[int] = frozenset()

    def __str__(self) -> str:
        """Return the archive's record of the timeline that recoveries follow, and of the timelines they ignore."""
        return f"chosen {self.chosen}\n" + "".join(f"foreign {timeline}\n" for timeline in sorted(self.foreign))


NO_CHOICE = Choice()


def parse_choice(text: str) -> Choice:
    """Parse the archive's record of the timeline that recoveries follow. Pure.

    A damaged record counts as missing, and the primary writes it again.
    """
    if not re.fullmatch(r"chosen \d+\n(foreign \d+\n)*", text):
        return NO_CHOICE
    chosen, *foreign = map(int, text.split()[1::2])
    return Choice(chosen, frozenset(foreign))


@dataclass(frozen=True, slots=True)
class Timelines:
    """The timelines whose ``histories`` the archive has, with timeline 1, and the ``highest`` number in use.

    ``arrived`` is the file time of the highest history, in seconds since 1970.
    """

    histories: frozenset[int]
    highest: int
    choice: Choice = NO_CHOICE
    arrived: float = math.inf

    @property
    def own(self) -> frozenset[int]:
        """The archived timelines, without those recorded as foreign: written by no primary of this cluster."""
        return (self.histories | {self.highest}) - self.choice.foreign

    def choose(self, way: Lineage) -> Choice:
        """Return the record of which timeline recoveries follow, once a promoted copy with the ancestry ``way`` runs.

        Higher timelines become foreign. A former primary, below the chosen timeline, can't change the record.
        """
        if way.timeline < self.choice.chosen or self.highest == way.timeline == 1:
            return self.choice
        later = {timeline for timeline in self.own if timeline > way.timeline}
        return Choice(way.timeline, (self.choice.foreign | later) - {*way.left, way.timeline})


async def read_timelines(machine: Runner, instance: str, found: Info) -> Timelines:
    """Return the archive's timelines."""
    if not found.archive_id:
        return Timelines(frozenset({1}), 1)
    names = await list_history_files(machine, instance, found)
    histories = frozenset({1, *(int(name[:8], 16) for name in names if name != CHOICE)})
    written = parse_segment(found.newest)
    show = pgbackrest.choice_command(instance, found.archive_id)
    choice = parse_choice(await read_small_file(machine, show)) if CHOICE in names else NO_CHOICE
    arrived = names.get(f"{max(histories):08X}.history", {}).get("time", math.inf)
    return Timelines(histories, max(*histories, written.timeline if written else 1), choice, arrived)


async def read_chosen_way(machine: Runner, instance: str, found: Info) -> Lineage:
    """Return the cluster's newest archived timeline with its ancestors; ``found`` is the archive's catalogue."""
    timelines = await read_timelines(machine, instance, found)
    return await read_way(machine, instance, found, max(timelines.own), timelines.histories)


async def list_histories(machine: Runner, data: str) -> list[int]:
    """Return the timelines whose history is in a data directory, which need not exist."""
    listed = await machine.run(["sh", "-c", HISTORIES, "histories", data], user="postgres", check=False)
    return [int(name, 16) for name in re.findall(r"^([0-9A-F]{8})\.history$", listed.stdout, re.MULTILINE)]


async def record_timeline(machine: Runner, instance: str, found: Info, data: str, way: Lineage) -> Choice:
    """Push the missing history files of a promoted copy, and record that recoveries follow its timeline.

    ``data`` is its directory, ``way`` its timeline ancestry, and ``found`` the catalogue. Return the archive's
    record.

    Raises:
        DeploymentError: the archive refuses a history.
    """
    timelines = await read_timelines(machine, instance, found)
    if missing := {*range(2, way.timeline + 1)} - timelines.histories:
        # The highest history goes first, because a lower history may be a placeholder.
        for timeline in sorted(missing.intersection(await list_histories(machine, data)), reverse=True):
            await push_file(machine, instance, f"{data}/pg_wal/{timeline:08X}.history")
    choice = timelines.choose(way)
    if choice != timelines.choice:
        await ask(machine, ["sh", "-ec", PUSH_TEXT, CHOICE, *pgbackrest.push_command(instance)], str(choice).encode())
    return choice


async def publish_timeline(machine: Runner, instance: str, data: str, way: Lineage) -> None:
    """Archive the history files of the data directory, and record that recoveries follow its ancestry ``way``.

    Raise ``DeploymentError`` if the copy was not promoted, an archived history contradicts it, or the archive fails.
    """
    await refuse_without_permit(machine, instance, data)
    catalogue = await must_answer(machine, machine.name, instance)
    with require_archive(machine.name, instance):
        if catalogue.archive_id:
            raise_obstacle(machine.name, await explain_reused_timeline(machine, instance, catalogue, way))
            await record_timeline(machine, instance, catalogue, data, way)
