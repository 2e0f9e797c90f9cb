"""What the transactions do, and the SQL for it. Pure.

Each appends to lists and reads them, for a list remembers all that was done to it. In a ``bank`` the lists are what
accounts were moved by, and money moves with them.

An ``append`` transaction has one to four steps on ten lists. Transactions lock only the workload's table, always in
the same order, and time out after 3 s of waiting or 10 s of inactivity. Each level stops after a million
transactions.
"""

from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal, Self, get_args

from tuchanka.base.connections import CONFIGURED_PATH, FOR_TRANSACTION
from tuchanka.base.errors import InputError
from tuchanka.base.quoting import literal

Kind = Literal["append", "bank"]
KINDS: tuple[Kind, ...] = get_args(Kind)
Isolation = Literal["read committed", "repeatable read", "serializable"]
ISOLATIONS: tuple[Isolation, ...] = get_args(Isolation)
Step = list[Any]  # ["append", list, element] or ["r", list, None], as a history has it

RATE, MOST_RATE = 50, 1000


@dataclass(frozen=True, slots=True)
class Wanted:
    """What is asked for: so many transactions a second of a kind; without an ``isolation`` at the server's own."""

    kind: Kind
    rate: int = RATE
    isolation: Isolation | Literal["all"] | None = None

    def __str__(self) -> str:
        """Return it as ``of`` reads it."""
        return f"{self.kind}:{self.rate}" + (f":{self.isolation}" if self.isolation else "")

    @classmethod
    def of(cls, text: str, isolation: str | None = None) -> Self:
        """Read ``append``, ``bank:200`` or ``append:50:serializable``.

        Raises:
            InputError: it is no such work.
        """
        kind, _, rest = text.partition(":")
        rate, _, level = rest.partition(":")
        known = next((one for one in KINDS if one == kind), None)
        if known is None or not (rate.isdecimal() or not rate) or not 0 < int(rate[:9] or RATE) <= MOST_RATE:
            raise InputError(
                f"{text!r} is not a valid workload",
                where="--workload",
                hint=(
                    f"use {' or '.join(KINDS)}, optionally followed by a colon and up to {MOST_RATE} "
                    "transactions per second"
                ),
            )
        return cls(known, int(rate or RATE), isolation_of(isolation or level) if isolation or level else None)


def wanted_by(workload: str | None, isolation: str | None) -> Wanted | None:
    """Read the options ``--workload`` and ``--isolation``.

    Raises:
        InputError: they name no work.
    """
    if workload is None and isolation is not None:
        raise InputError("requires a workload", where="--isolation", hint="add --workload append")
    return None if workload is None else Wanted.of(workload, isolation)


def isolation_of(text: str) -> Isolation | Literal["all"]:
    """Read a level as people write it.

    Raises:
        InputError: PostgreSQL has no such level.
    """
    wanted = " ".join(text.lower().replace("-", " ").replace("_", " ").split())
    if wanted == "all":
        return "all"
    found = next((one for one in ISOLATIONS if one == wanted), None)
    if found is None:
        what = f"{text!r} is not a PostgreSQL isolation level"
        raise InputError(what, where="--isolation", hint=f"choose from: {', '.join(ISOLATIONS)}, all")
    return found


LISTS = 10
"""How many lists are used at a time."""
LONGEST = 100
"""Elements of a list; then a new one takes its place, so that no read grows with the time."""
OPENING = 100
"""What each of a bank's first accounts has."""
MOST = 1_000_000
"""Transactions after which the work ends: a longer history would be too large to check."""


@dataclass
class Lists:
    """Draws transactions. No element comes twice in a list, and rows are locked in one order: no deadlocks."""

    kind: Kind
    rng: Random
    active: list[int] = field(default_factory=lambda: list(range(LISTS)))
    made: int = LISTS
    given: Counter[int] = field(default_factory=Counter)
    lengths: Counter[int] = field(default_factory=Counter)

    def transaction(self, *, reads_only: bool = False) -> list[Step]:
        """Return the next transaction's steps."""
        if reads_only:
            return [["r", key, None] for key in self.rng.sample(self.active, self.rng.randint(1, 4))]
        if self.kind == "bank":
            if self.rng.random() < 0.5:
                return [self._append(key) for key in sorted(self.rng.sample(self.active, 2))]
            return [["r", key, None] for key in self.rng.sample(self.active, 3)]
        writes = [self.rng.random() < 0.5 for _ in range(self.rng.randint(1, 4))]
        keys = iter(sorted(self.rng.choices(self.active, k=sum(writes))))
        return [self._append(next(keys)) if write else ["r", self.rng.choice(self.active), None] for write in writes]

    def commit(self, steps: list[Step]) -> None:
        """Note a transaction that was acknowledged.

        Only those fill a list. So where commits hang, each keeps a row locked, and no more than ``LISTS`` can.
        """
        for key in (key for what, key, _ in steps if what == "append"):
            self.lengths[key] += 1
            if self.lengths[key] == LONGEST:
                self.active[self.active.index(key)] = self.made
                self.made += 1

    def _append(self, key: int) -> Step:
        self.given[key] += 1
        return ["append", key, self.given[key]]


@dataclass(frozen=True, slots=True)
class Table:
    """The table of one run, and every statement about it."""

    kind: Kind
    name: str
    owner: str = ""

    @property
    def make(self) -> str:
        """SQL that makes it."""
        filled = (
            f"INSERT INTO {self.name} SELECT key, {OPENING}, '{{}}' FROM generate_series(0, {LISTS - 1}) AS key; "
        )
        return (
            f"{CONFIGURED_PATH}CREATE TABLE {self.name} "
            "(list int PRIMARY KEY, balance bigint NOT NULL, elements int[] NOT NULL); "
            f"COMMENT ON TABLE {self.name} IS {literal(self.owner)}; "
            f"{FOR_TRANSACTION}{filled if self.kind == 'bank' else ''}"
        )

    @property
    def release(self) -> str:
        """SQL that ends the sessions that still write to it: a commit that waits for a standby keeps its locks."""
        return (
            "SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid) "
            f"WHERE relation = to_regclass({literal(self.name)}) AND mode = 'RowExclusiveLock' "
            "AND datname = current_database() AND usename = session_user"
        )

    def sql(self, step: Step, money: int = 0) -> str:
        """SQL for a step; ``money`` moves with an append."""
        what, key, element = step
        if what == "r":
            return f"SELECT array_to_string(elements, ' ') FROM {self.name} WHERE list = {key}"
        return (
            f"INSERT INTO {self.name} AS old VALUES ({key}, {money}, ARRAY[{element}]) ON CONFLICT (list) DO UPDATE "
            f"SET balance = old.balance + {money}, elements = old.elements || {element}"
        )

    @property
    def total(self) -> str:
        """SQL for all the money that there is."""
        return f"SELECT sum(balance) FROM {self.name}"


def begin(isolation: Isolation, *, standby: bool) -> str:
    """SQL that begins a transaction. It gives up a lock that isn't to be had, and itself where we are gone."""
    if standby and isolation == "serializable":
        isolation = "repeatable read"  # a standby has no other
    return (
        f"BEGIN ISOLATION LEVEL {isolation.upper()}{' READ ONLY' if standby else ''}; SET LOCAL lock_timeout = '3s'; "
        "SET LOCAL idle_in_transaction_session_timeout = '10s'"
    )
