"""The state of each move, which lasts over several commands: a record in the state folder."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal
from urllib.parse import quote

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.state_store.record import Record, list_records
from tuchanka.manage.moves.global_objects import Known

type Job = dict[str, Any]
"""A row of pg_cron's ``cron.job``: name, schedule, command, database and username."""
type State = Literal["copying", "following", "handing over", "swapping"]
"""``copying``: the other side isn't complete yet. ``following``: it has every commit a moment later.
``handing over``: a hand-over was begun, and the databases say what became of it. ``swapping``: the other side has
everything, and takes the place that clients know: the instance's port, or its VIPs."""


@dataclass(frozen=True, slots=True)
class Move:
    """A move of databases from the instance ``source`` to ``target``; ``serving`` is the one whose clients write.

    ``timelines`` maps an instance to its timeline when the copy began: a copy stands and falls with the two primaries
    that it was made between. ``limits`` maps a database to the limit of connections that its owner has set. ``vips``
    maps VIPs that were the source's to those of the target: they change places with every hand-over. ``jobs``
    are those of pg_cron that ran before the last one. ``known`` is what both sides have beside the databases, and
    ``turned`` what it is once a hand-over has come to its end; without ``known``, the databases that follow
    are not marked as such. ``kept`` says in words where the serving side differs from the other side.
    ``handed_at`` is when the last hand-over had come to its end, in seconds since 1970.
    """

    name: str
    source: str
    target: str
    databases: tuple[str, ...]
    serving: str
    state: State = "copying"
    timelines: Mapping[str, int] = field(default_factory=dict)
    limits: Mapping[str, int] = field(default_factory=dict)
    vips: Mapping[str, str] = field(default_factory=dict)
    jobs: tuple[Job, ...] = ()
    known: Known | None = None
    turned: Known | None = None
    kept: tuple[str, ...] = ()
    handed_at: float | None = None

    @property
    def instances(self) -> frozenset[str]:
        """The instances that take part, without versions."""
        return frozenset(name.partition("@")[0] for name in (self.source, self.target))

    @property
    def following(self) -> str:
        """The name of the instance that subscribes to the serving instance."""
        return self.source if self.serving == self.target else self.target

    @property
    def upgrades(self) -> bool:
        """Whether the move is a major upgrade: between two PostgreSQL versions of one instance."""
        return "@" in self.target


def _locate(move: Move) -> Record[Move]:
    return Record(f"moves/{quote(move.name, safe='')}.json", Move)


def write(folder: Path, move: Move) -> Move:
    """Record the move in a state folder, and return it."""
    _locate(move).write(folder, move)
    return move


def forget(folder: Path, move: Move) -> None:
    """Delete the record of a move that has ended."""
    _locate(move).delete(folder)


def forget_all(folder: Path) -> None:
    """Delete the records of all moves, after the machines were rolled back."""
    for name in list_records(folder, "moves/*.json"):
        Record(name, Move).delete(folder)


def read_all(folder: Path) -> tuple[Move, ...]:
    """Return every move that is under way, sorted by name."""
    moves = (Record(name, Move).read(folder) for name in list_records(folder, "moves/*.json"))
    return tuple(filter(None, moves))  # another command may just have ended a move


def known(folder: Path, name: str) -> Move | None:
    """Return the move of this name, if there is one."""
    return next((move for move in read_all(folder) if move.name == name), None)


def find(folder: Path, name: str) -> Move:
    """Return the move of this name; raise ``DeploymentError`` if there is none."""
    if move := known(folder, name):
        return move
    hint = "see 'tuchanka move plan --help' to begin a move"
    raise DeploymentError("is not being moved", where=name, hint=hint, code="no-move")
