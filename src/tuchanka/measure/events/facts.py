"""What one node shows when it is audited, and its encoding in a history. Pure.

A value that the node did not show is None, and left out of the JSON.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class QuorumFacts:
    """The votes that a node sees; ``device`` is whether the quorum device votes, None where there is none."""

    quorate: bool
    votes: int
    expected: int
    device: bool | None


FEW_FILES = 3
"""So many files may wait at any time: one is on its way, another was just ended by a timeout."""


@dataclass(frozen=True, slots=True)
class ArchiveFacts:
    """What a node knows of the archive of its copy: ``waiting`` files of the log wait there, of ``waiting_bytes``.

    ``limit_bytes``: what may wait before it is dropped; ``None``: nothing is ever dropped. ``most_bytes``: the most
    that waited when something was dropped since the trial began (0: nothing was). ``notes``: what the keeper did
    about gaps since then. ``gaps``: what keeps the archive from being whole, in words; ``None``: not checked.
    """

    waiting: int
    waiting_bytes: int
    limit_bytes: int | None
    most_bytes: int = 0
    notes: tuple[str, ...] = ()
    gaps: tuple[str, ...] | None = None

    @property
    def behind(self) -> bool:
        """Whether WAL files are queuing for the archive, or the archive has gaps."""
        return self.waiting >= FEW_FILES or bool(self.gaps)


@dataclass(frozen=True, slots=True)
class CopyFacts:
    """One copy of an instance. ``lsn`` is its position in the log, in bytes: written (primary) or replayed (standby).

    ``streaming`` are the standbys that it feeds, ``rows`` the number and the hash of the heartbeat's rows,
    ``parents`` maps a timeline that its own descends from to the position in bytes where that one was left.
    ``archive`` is None where it isn't archived.
    """

    in_recovery: bool
    timeline: int
    lsn: int
    streaming: tuple[str, ...]
    checksum_failures: int
    rows: tuple[int, str]
    parents: Mapping[int, int]
    archive: ArchiveFacts | None = None


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """One node; without any value it could not be asked.

    ``boot`` tells one start of the machine from another, ``daemons`` maps a program of the cluster to its process
    numbers, ``fail_counts`` a resource to its count, ``scores`` an instance to its promotion score (None: it has
    none), ``settings`` an id to a setting or constraint that a person could have made, ``instances`` an instance to
    the copy that answered.
    """

    watchdog: str | None = None
    boot: str | None = None
    cores: tuple[str, ...] | None = None
    crashes: tuple[str, ...] | None = None
    daemons: Mapping[str, tuple[int, ...]] | None = None
    quorum: QuorumFacts | None = None
    fail_counts: Mapping[str, str] | None = None
    scores: Mapping[str, int | None] | None = None
    settings: Mapping[str, str] | None = None
    instances: Mapping[str, CopyFacts] | None = None

    @property
    def answered(self) -> bool:
        """Whether the node could be asked."""
        return self != NodeFacts()

    @property
    def copies(self) -> Mapping[str, CopyFacts]:
        """Instance → the state of its server on this node, for the servers that answered."""
        return self.instances or {}

    def encoded(self) -> dict[str, Any]:
        """Return these facts as JSON values for a run's history, without the unknown ones."""
        return asdict(self, dict_factory=_omit_unknown)


def _omit_unknown(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return the fields as a dict without those that are None, except the two in which None means "there is none"."""
    return {name: value for name, value in members if value is not None or name in {"device", "limit_bytes"}}
