"""The journal: the only record of the changes that have begun and not ended.

An entry holds only what the next command can't observe on the machines. No entry says which tasks may be skipped.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, ClassVar, Literal, Self, TypeVar

from pydantic import Field

from tuchanka.base.errors import DeploymentError, HostError
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.state_store.record import Record


@dataclass(frozen=True, slots=True)
class Entry:
    """A change of the cluster, instance or replica ``name``. Each kind of change is a subclass with its own state.

    A later command with the same kind and name takes the change over. Only the ``report`` is copied to the nodes.
    """

    name: str = ""
    report: OpenChange | None = None

    SUBJECT: ClassVar[str]
    ENDS_WITH_START: ClassVar[bool] = False
    """Whether the change is over when a command has made its cluster run again."""

    @property
    def subject(self) -> str:
        """The name of the change in messages."""
        return self.SUBJECT.format(self.name)

    def end(self) -> Self:
        """Return what the journal keeps of an ended change: by default a blank entry, which is then dropped."""
        return type(self)(self.name)


Noted = Literal["replaced", "voter", "machine", "instance", "cluster", "archive", "directory", "copy"]
"""The last two have the data directory that was begun for an instance, or for a node's copy of a single server.

``replaced`` has the last topology with a node that is being replaced, and ``voter`` the cluster's new voter.
"""


@dataclass(frozen=True, slots=True)
class ApplyRun:
    """One run of ``apply``: ``what`` it changes, the text of its ``topology``, and its ``outcome`` or error."""

    number: int
    began: str
    user: str
    what: list[str]
    topology: str
    outcome: str


@dataclass(frozen=True, slots=True)
class ApplyEntry(Entry):
    """A change of the topology, with the ``runs`` since the last completed change, the oldest first.

    ``notes`` say what those runs have created. ``absent_node`` was taken out of its cluster. ``pending_files`` maps a
    machine to the files that may be written, but not in force.
    """

    runs: tuple[ApplyRun, ...] = ()
    notes: Mapping[Noted, Mapping[str, str]] = field(default_factory=dict)
    absent_node: str = ""
    pending_files: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    kind: Literal["apply"] = "apply"
    SUBJECT = "change of the topology"

    def end(self) -> Self:
        """Return what the journal keeps after this ``apply`` has ended: all but its ``report`` for ``status``.

        Key rotations, ``hand-back`` and watchdog measurements still read the rest.
        """
        return replace(self, report=None)


@dataclass(frozen=True, slots=True)
class RotationEntry(Entry):
    """A rotation of the CA and of all keys."""

    kind: Literal["rotation"] = "rotation"
    SUBJECT = "rotation of the keys"


@dataclass(frozen=True, slots=True)
class UpdateEntry(Entry):
    """A rolling update of a cluster's packages.

    ``node`` has left the cluster for its update. ``other`` is the replica or witness whose update has begun.
    """

    node: str | None = None
    other: str | None = None
    kind: Literal["update"] = "update"
    SUBJECT = "update of {}"


@dataclass(frozen=True, slots=True)
class Link:
    """A run of ``pg_upgrade --link`` on ``node``, from the major version ``old`` to ``new``."""

    node: str
    old: int
    new: int


@dataclass(frozen=True, slots=True)
class UpgradeEntry(Entry):
    """A major upgrade of an instance, by any method.

    ``trial_version`` is the version of the empty data directories that a check has made, until the upgrade uses them.
    ``link`` is set while the data may be partly converted.
    """

    trial_version: int | None = None
    link: Link | None = None
    kind: Literal["upgrade"] = "upgrade"
    SUBJECT = "upgrade of {}"


@dataclass(frozen=True, slots=True)
class MoveEntry(Entry):
    """A move of databases. Its state is a record of its own, since a move lasts over several commands."""

    kind: Literal["move"] = "move"
    SUBJECT = "move of {}"


@dataclass(frozen=True, slots=True)
class RecoveryEntry(Entry):
    """A recovery of a cluster's instances from the archive; ``is_promoted``: the recovered copies serve."""

    is_promoted: bool = False
    kind: Literal["recovery"] = "recovery"
    SUBJECT, ENDS_WITH_START = "recovery of {}", True


@dataclass(frozen=True, slots=True)
class DetachEntry(Entry):
    """The takeover of a cluster's service by a replica."""

    kind: Literal["detach"] = "detach"
    SUBJECT, ENDS_WITH_START = "detach of {}", True


@dataclass(frozen=True, slots=True)
class HandBackEntry(Entry):
    """The return of an instance to the single server that it was taken from."""

    kind: Literal["hand-back"] = "hand-back"
    SUBJECT, ENDS_WITH_START = "hand-back of {}", True


@dataclass(frozen=True, slots=True)
class Leaving:
    """``primaries`` maps each instance that stays in service to its node; ``number`` ends the other copies' names."""

    primaries: Mapping[str, str]
    number: int


@dataclass(frozen=True, slots=True)
class LeaveEntry(Entry):
    """The removal of tuchanka from all servers; ``leaving`` is set when the clusters have stopped for good."""

    leaving: Leaving | None = None
    kind: Literal["leave"] = "leave"
    SUBJECT, ENDS_WITH_START = "removal of tuchanka", True

    def end(self) -> Self:
        """Return what the journal keeps after ``leave`` has ended: all but its ``report`` for ``status``.

        ``leaving`` stays until the state folder is deleted.
        """
        return replace(self, report=None)


@dataclass(frozen=True, slots=True)
class SwitchoverEntry(Entry):
    """The command ``switchover``, which began to promote ``target`` at the Unix time ``began``."""

    target: str | None = None
    began: float = 0.0
    kind: Literal["switchover"] = "switchover"
    SUBJECT, ENDS_WITH_START = "switchover of {}", True


@dataclass(frozen=True, slots=True)
class StartEntry(Entry):
    """The start of a cluster, or of its last node, with copies that may lack commits."""

    kind: Literal["start"] = "start"
    SUBJECT, ENDS_WITH_START = "forced start of {}", True


AnyEntry = (
    ApplyEntry
    | RotationEntry
    | UpdateEntry
    | UpgradeEntry
    | MoveEntry
    | RecoveryEntry
    | DetachEntry
    | HandBackEntry
    | LeaveEntry
    | SwitchoverEntry
    | StartEntry
)
E = TypeVar("E", bound=AnyEntry)


@dataclass(frozen=True, slots=True)
class Journal:
    """The entries, and the ``serial`` of the nodes' newest copy of their reports; 0 if no node has a copy."""

    serial: int = 0
    entries: tuple[Annotated[AnyEntry, Field(discriminator="kind")], ...] = ()

    @property
    def reports(self) -> list[OpenChange]:
        """The open changes as ``status`` shows them."""
        return [entry.report for entry in self.entries if entry.report]

    def with_entries(self, entries: Iterable[AnyEntry]) -> "Journal":
        """Return the journal with only these entries, less empty ones; its serial rises if ``reports`` changes."""
        journal = Journal(self.serial, tuple(entry for entry in entries if entry != type(entry)(entry.name)))
        if journal.reports == self.reports:
            return journal
        return replace(journal, serial=max(self.serial + 1, int(time.time())))


JOURNAL = Record("changes/journal.json", Journal)
_REPORT_FAILURE: ContextVar[Callable[[str], None] | None] = ContextVar("report of a journal's failure", default=None)


@contextmanager
def tolerate_failures(warn: Callable[[str], None]) -> Iterator[None]:
    """Let a repair go on inside the block without a usable journal; ``warn`` gets the first failure.

    A damaged journal then counts as empty, but is not overwritten.
    """
    has_warned = False

    def warn_once(failure: str) -> None:
        nonlocal has_warned
        if not has_warned:
            has_warned = True
            warn(f"continuing without the record of unfinished changes: {failure}")

    outer = _REPORT_FAILURE.set(warn_once)
    try:
        yield
    finally:
        _REPORT_FAILURE.reset(outer)


def _raise_unless_tolerated(error: Exception) -> None:
    """Raise the error, or only report it inside ``tolerate_failures``."""
    if (report := _REPORT_FAILURE.get()) is None:
        raise error
    report(str(error))


def _read_if_intact(folder: Path) -> Journal | None:
    """Return the journal; ``None`` if it is damaged, and that is tolerated."""
    try:
        return JOURNAL.read(folder) or Journal()
    except DeploymentError as error:
        _raise_unless_tolerated(error)
        return None


def is_readable(folder: Path) -> bool:
    """Say whether the journal is intact or absent; outside ``tolerate_failures``, a damaged journal is an error."""
    return _read_if_intact(folder) is not None


def read_journal(folder: Path) -> Journal:
    """Return the journal of a state folder; without unfinished work it is empty."""
    return _read_if_intact(folder) or Journal()


def edit_journal(folder: Path, edit: Callable[[Journal], Journal]) -> None:
    """Replace the journal by its edited version; an empty journal has no file. The caller holds the lock."""
    before = _read_if_intact(folder)
    if before is None or (after := edit(before)) == before:
        return
    try:
        if after == Journal():
            JOURNAL.delete(folder)
        else:
            JOURNAL.write(folder, after)
    except (HostError, OSError) as error:
        _raise_unless_tolerated(error)


def edit_entries(folder: Path, edit: Callable[[AnyEntry], AnyEntry]) -> None:
    """Replace each entry by its edited version. The caller holds the lock."""
    edit_journal(folder, lambda journal: journal.with_entries(map(edit, journal.entries)))


def read_entry(folder: Path, blank: E) -> E:
    """Return the journal's unfinished change with the type and name of ``blank``, an empty entry; else ``blank``."""
    entries = (entry for entry in read_journal(folder).entries if isinstance(entry, type(blank)))
    return next((entry for entry in entries if entry.name == blank.name), blank)


def write_entry(folder: Path, entry: AnyEntry) -> None:
    """Add an entry, or replace the entry of the same change. The caller holds the lock."""

    def put(journal: Journal) -> Journal:
        by_change = {(known.kind, known.name): known for known in (*journal.entries, entry)}
        return journal.with_entries(by_change.values())

    edit_journal(folder, put)


def end_entry(folder: Path, blank: AnyEntry) -> None:
    """Record in the journal that a change has ended; ``blank`` is an empty entry with its type and name."""
    write_entry(folder, read_entry(folder, blank).end())
