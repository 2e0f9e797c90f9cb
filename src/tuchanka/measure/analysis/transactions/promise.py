"""What a cluster promises to transactions, and whether that was kept, lost commits apart. Pure.

Where replication is asynchronous a failover may take back the last commits, and what was read of them. That is as
promised, and is counted; all the rest has to be as if those had never been.

``measure`` expects the strong model, without lost commits, if replication is synchronous at its start; ``test``
decides by the topology and the fault. Two primaries are always an anomaly. Reads on standbys are judged as read
committed, and stale reads violate only ``remote_apply`` with all standbys synchronous. ``anomalies`` makes none of
these exceptions.
"""

from collections.abc import Hashable
from dataclasses import dataclass

from tuchanka.measure.analysis.transactions.dependencies import Anomaly
from tuchanka.measure.analysis.transactions.failover import stale_reads, two_primaries
from tuchanka.measure.analysis.transactions.history import Append, History, Read, part
from tuchanka.measure.analysis.transactions.judge import Found, Judge

# What PostgreSQL's levels promise, and what they do where nothing that was acknowledged may be lost.
PROMISES = {
    "read uncommitted": ("read-committed", "strong-read-committed"),  # PostgreSQL has no lower level
    "read committed": ("read-committed", "strong-read-committed"),
    "repeatable read": ("snapshot-isolation", "strong-snapshot-isolation"),
    "serializable": ("serializable", "strict-serializable"),
}


@dataclass(frozen=True, slots=True)
class Standbys:
    """So many ``reads`` were served by standbys; ``stale`` ones lacked a commit, of at most ``stale_s`` before."""

    reads: int
    stale: int
    stale_s: float


@dataclass(frozen=True, slots=True)
class Promised:
    """The outcome: the ``model`` that was promised, what breaks it, and in which history that is.

    ``lost`` transactions had been acknowledged and are gone, ``misled`` ones had read what is gone.
    """

    model: str
    found: tuple[Found, ...]
    history: History
    lost: int
    misled: int
    standbys: Standbys


def model_of(isolation: str, *, keeps_all: bool) -> str:
    """Return what a level of PostgreSQL's promises."""
    plain, strong = PROMISES[isolation]
    return strong if keeps_all else plain


def judge(history: History, isolation: str, *, keeps_all: bool, standbys_too: bool = False) -> Promised:
    """Judge a history by its isolation level.

    ``keeps_all``: a commit is acknowledged only when a standby has it, so none may be lost. ``standbys_too``: and
    only when it can be read there, so standbys may not be late either.
    """
    model = model_of(isolation, keeps_all=keeps_all)
    lost, misled = taken_back(history)
    # A standby shows what it has replayed, also what was never acknowledged, and so may be lost.
    gone = {number for number in misled if history.transactions[number].on_standby} if keeps_all else lost | misled
    rest = part(history, lambda number: number not in gone)
    stale = stale_reads(rest)
    # All that one of two primaries took is gone, which would pass for the end of the WAL that a failover loses.
    asked, found = history, _as_found(list(two_primaries(history, lost)))
    if not found:
        asked = part(rest, lambda number: not rest.transactions[number].on_standby)
        found = tuple(Judge(asked).check(model))
    if not found and asked is not rest:
        # A standby is no part of its primary's isolation: it has no serializable.
        asked, found = rest, tuple(Judge(rest).check("read-committed"))
    if not found:
        found = _as_found(
            [
                Anomaly("G-single-item-realtime", (writer, reader))
                for reader, writer in stale.items()
                if (standbys_too if rest.transactions[reader].on_standby else keeps_all)
            ]
        )
    acknowledged = sum(history.transactions[number].outcome == "ok" for number in lost)
    return Promised(model, found, asked, acknowledged, len(misled), _standbys(rest, stale))


def _as_found(alike: list[Anomaly]) -> tuple[Found, ...]:
    return (Found(len(alike), alike[0]),) if alike else ()


def _standbys(history: History, stale: dict[int, int]) -> Standbys:
    every = history.transactions
    ages = [every[reader].since - every[writer].until for reader, writer in stale.items() if every[reader].on_standby]
    reads = sum(done.on_standby and done.outcome == "ok" for done in every)
    return Standbys(reads, len(ages), max([0.0, *ages]))


def _undone(history: History, key: Hashable, element: Hashable) -> bool:
    """Whether that was never committed: no failover took it back, and no transaction may ever have seen it."""
    writer = history.writers.get(key, {}).get(element)
    return writer is None or history.transactions[writer].outcome == "fail"


def taken_back(history: History) -> tuple[frozenset[int], frozenset[int]]:
    """Return the transactions of which all is gone, and those that only read something of them.

    What is half gone, or was written by who had read what is gone, is no lost end of the WAL: it is judged.
    """
    left = {key: set(read.elements) for key, (_, read) in history.last_reads.items()}
    values = [*history.longest.items(), *((read.key, read.elements) for read, _ in history.contradictions)]
    shown = {(key, element) for key, value in values if key in left for element in value if element not in left[key]}
    shaken = {key for key, _ in shown}
    lost, misled = set[int](), set[int]()
    for number, done in enumerate(history.transactions):
        wrote = [step for step in done.steps if isinstance(step, Append) and step.key in left]
        gone = [step for step in wrote if step.element not in left[step.key]]
        known = done.outcome == "ok" or any((step.key, step.element) in shown for step in gone)
        if len(gone) < len(wrote):
            continue
        if gone and known and done.outcome != "fail":
            lost.add(number)
        elif any(
            element not in left[step.key] and not _undone(history, step.key, element)
            for step in done.steps
            if isinstance(step, Read) and step.key in shaken
            for element in step.elements
        ):
            misled.add(number)
    return frozenset(lost), frozenset(misled)
