"""A history of transactions that append to lists and read them: who did what, and in which order. Pure.

A list remembers everything that was done to it, so a single read tells the order of all writes before it. Reads are
kept as beginnings of the longest one, so that a history takes no more room than what was written.
"""

import math
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Literal, NamedTuple, TypeGuard

from tuchanka.base.errors import InputError

Outcome = Literal["ok", "fail", "info"]
"""Committed, not committed, or unknown."""

STANDBY = "(standby)"
"""How the ``server`` of a transaction ends that a standby has served; that of a primary ends in its timeline."""
TIMELINE = re.compile(r" \((\d{1,10})\)$")

LATEST_NS = 1e21
"""A later time is taken for unknown."""
OURS = 'a transaction\'s value is a list of ["append", key, element] and ["r", key, [elements] or null]'


class Append(NamedTuple):
    """An element that was added to the end of the list ``key``."""

    key: Hashable
    element: Hashable


class Read(NamedTuple):
    """What the list ``key`` was: the first ``length`` elements of ``source``."""

    key: Hashable
    source: list[Hashable]
    length: int

    @property
    def elements(self) -> list[Hashable]:
        """All of it."""
        return self.source[: self.length]

    @property
    def last(self) -> Hashable:
        """The newest element; only of a list that isn't empty."""
        return self.source[self.length - 1]


@dataclass(slots=True, eq=False)
class Transaction:
    """One transaction; ``began`` and ``ended`` are its places among all beginnings and ends.

    ``since`` and ``until`` are the times that the history gives, in seconds; ``server`` is who served it, if known.
    ``total``: all the money that it found, where the lists are accounts.
    """

    process: Hashable
    began: int
    since: float
    outcome: Outcome = "info"
    ended: float = math.inf
    until: float = math.nan
    server: str = ""
    total: int | None = None
    steps: tuple[Append | Read, ...] = ()

    @property
    def on_standby(self) -> bool:
        """Whether a standby has served it."""
        return self.server.endswith(STANDBY)

    @property
    def timeline(self) -> int | None:
        """The timeline of the primary that has served it, if known."""
        found = TIMELINE.search(self.server)
        return int(found[1]) if found else None


@dataclass
class History:
    """Transactions in the order in which they began, and what each list was.

    ``longest``: the longest value that was read of each list. ``contradictions``: reads that are no beginning of it.
    ``writers``: who appended each element.
    """

    transactions: list[Transaction] = field(default_factory=list)
    longest: dict[Hashable, list[Hashable]] = field(default_factory=dict)
    contradictions: list[tuple[Read, Read]] = field(default_factory=list)
    writers: dict[Hashable, dict[Hashable, int]] = field(default_factory=dict)

    def read(self, key: Hashable, value: list[Hashable]) -> Read:
        """Take in what a transaction read.

        Raises:
            TypeError: an element isn't a number or a text.
        """
        longest = self.longest.setdefault(key, [])
        known, length = len(longest), len(value)
        if length <= known and longest[:length] == value:
            return Read(key, longest, length)
        if not all(isinstance(element, int | str) for element in value):
            raise TypeError
        if length > known and value[:known] == longest:
            longest.extend(value[known:])
            return Read(key, longest, length)
        new, old = Read(key, value, length), Read(key, longest, known)
        if length > known:
            self.longest[key] = value
            new, old = old, new
        self.contradictions.append((new, old))
        return Read(key, value, length)

    @cached_property
    def readers(self) -> dict[Hashable, list[tuple[int, Read]]]:
        """List → its reads, each with the number of its transaction."""
        found = defaultdict[Hashable, list[tuple[int, Read]]](list)
        for number, read in reads(self):
            found[read.key].append((number, read))
        return found

    @cached_property
    def last_reads(self) -> dict[Hashable, tuple[int, Read]]:
        """List → the read that began last, which says what is left of it. A standby's doesn't: it may be late."""
        return {read.key: (number, read) for number, read in reads(self) if not self.transactions[number].on_standby}

    @cached_property
    def promotions(self) -> list[Transaction]:
        """The first transaction on each timeline, but for the one that the history begins on."""
        first: dict[int, Transaction] = {}
        for done in self.transactions:
            if (timeline := done.timeline) is not None:
                first.setdefault(timeline, done)
        return list(first.values())[1:]


def collect(operations: Iterable[tuple[str, Any]]) -> History:
    """Return the history that the operations make, each with the place that it stands at.

    Raises:
        InputError: an operation isn't one of these, or the history couldn't have come about.
    """
    history = History()
    running: dict[Hashable, tuple[int, list[Any]]] = {}
    place = 0
    for where, operation in operations:
        kind, process, value = _parts(where, operation)
        if isinstance(process, str) and not (process in running or (kind == "invoke" and _are_steps(value))):
            continue  # what was done to the servers meanwhile, by a "nemesis"
        if kind == "invoke":
            if process in running:
                raise InputError(f"process {process} begins a transaction within another one", where=where, hint=ENDS)
            running[process] = len(history.transactions), _steps(where, value)
            since = _seconds(operation.get("time"))
            history.transactions.append(Transaction(process, place, since))
        else:
            if process not in running:
                raise InputError(f"process {process} ends a transaction that it didn't begin", where=where, hint=ENDS)
            number, wanted = running.pop(process)
            done = history.transactions[number]
            done.outcome, done.ended, done.until = kind, place, _seconds(operation.get("time"))
            done.server = sys.intern(str(server)) if isinstance(server := operation.get("server"), int | str) else ""
            done.total = total if isinstance(total := operation.get("total"), int) else None
            _take_in(history, number, _steps(where, value) if kind == "ok" else wanted, where)
        place += 1
    for number, wanted in running.values():  # the recorder was stopped
        _take_in(history, number, wanted, "the end")
    return history


ENDS = "each invoke is followed by the same process's ok, fail or info"


def _parts(where: str, operation: Any) -> tuple[Any, Hashable, Any]:
    if not isinstance(operation, dict) or operation.get("type") not in ("invoke", "ok", "fail", "info"):
        raise InputError(
            "isn't an operation",
            where=where,
            hint='an operation requires "type" (invoke, ok, fail or info), "process" and "value"',
        )
    process = operation.get("process")
    if not isinstance(process, int | str):
        raise InputError("the operation has no process", where=where, hint="give each session a process number")
    return operation["type"], process, operation.get("value")


def _seconds(time: Any) -> float:
    """Return a time that is given in nanoseconds; JSON's writers quote numbers that are so large."""
    if isinstance(time, str) and time.isdecimal():
        time = float(time)
    return time / 1e9 if type(time) in {int, float} and abs(time) < LATEST_NS else math.nan


def _steps(where: str, value: Any) -> list[Any]:
    if _are_steps(value):
        return value
    raise InputError("isn't a transaction on lists", where=where, hint=OURS)


def _are_steps(value: Any) -> TypeGuard[list[Any]]:
    return isinstance(value, list) and all(map(_is_step, value))


def _is_step(step: Any) -> TypeGuard[list[Any]]:
    if not isinstance(step, list) or len(step) != 3 or not isinstance(step[1], int | str):
        return False
    if step[0] == "append":
        return isinstance(step[2], int | str)
    return step[0] == "r" and (step[2] is None or isinstance(step[2], list))


def _take_in(history: History, number: int, steps: list[Any], where: str) -> None:
    """Keep what the transaction did; what it read counts only if it has committed."""
    done = history.transactions[number]
    kept: list[Append | Read] = []
    for what, key, value in steps:
        if what == "append":
            writers = history.writers.setdefault(key, {})
            if value in writers:
                raise InputError(
                    f"{value} is appended to list {key} a second time",
                    where=where,
                    hint="each element must be unique",
                )
            writers[value] = number
            kept.append(Append(key, value))
        elif done.outcome == "ok":
            try:
                kept.append(history.read(key, value or []))
            except TypeError as error:  # a list within the list
                raise InputError("isn't a transaction on lists", where=where, hint=OURS) from error
    done.steps = tuple(kept)


def part(history: History, keep: Callable[[int], bool]) -> History:
    """Return a history of the transactions whose number is to be kept."""
    if all(map(keep, range(len(history.transactions)))):
        return history
    found = History()
    for number, done in enumerate(history.transactions):
        if not keep(number):
            continue
        for step in done.steps:
            if isinstance(step, Append):
                found.writers.setdefault(step.key, {})[step.element] = len(found.transactions)
        steps = (step if isinstance(step, Append) else found.read(step.key, step.elements) for step in done.steps)
        found.transactions.append(replace(done, steps=tuple(steps)))
    return found


def reads(history: History) -> Iterator[tuple[int, Read]]:
    """Yield each read that committed, with the number of its transaction."""
    for number, transaction in enumerate(history.transactions):
        for step in transaction.steps:
            if isinstance(step, Read):
                yield number, step
