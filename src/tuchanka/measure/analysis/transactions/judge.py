"""Which anomalies break which promise of a database, what each means in its users' words, and the verdict. Pure.

The anomalies are those of Elle (https://arxiv.org/abs/2003.10554), besides lost commits and unwritten elements. The
model ``repeatable-read`` is the academic model, which forbids write skew; PostgreSQL's level is
``snapshot-isolation``. An anomaly with the suffix ``-realtime`` violates only the order of the acknowledgements. If
the two longest reads of a list contradict each other, the first gives the order, whereas Elle may take either; only
``read-uncommitted`` can differ by that.
"""

from collections import Counter
from dataclasses import dataclass
from functools import cached_property

from tuchanka.measure.analysis.transactions.cycles import ALL, READS, WRITES, cycles
from tuchanka.measure.analysis.transactions.dependencies import (
    Anomaly,
    Dependencies,
    Kind,
    dependencies,
    plain_anomalies,
)
from tuchanka.measure.analysis.transactions.failover import lost_appends, two_primaries
from tuchanka.measure.analysis.transactions.history import History
from tuchanka.measure.analysis.transactions.reasons import shorten

ANOMALIES = {
    "two-primaries": "two primaries: the old and the new primary both accepted commits, and some of them are lost",
    "lost-append": "acknowledged commits are gone",
    "wrong-total": "wrong total: the sum of the account balances changed",
    "unwritten-element": "a transaction read a value that was never written",
    "duplicate-elements": "a write was applied twice",
    "G0": "dirty write: transactions overwrote each other's writes in a cycle",
    "G1a": "dirty read: a transaction saw a write that was later rolled back",
    "G1b": "intermediate read: a transaction saw only part of another transaction",
    "G1c": "circular information flow: transactions saw each other's writes",
    "incompatible-order": "two clients saw the same writes in incompatible orders",
    "future-read": "a transaction saw its own write before it made it",
    "internal": "a transaction didn't see its own write, or a value that changed while it ran",
    "lost-update": "lost update: two transactions changed the same value without seeing each other's change",
    "G-single-item": "read skew: a transaction saw one of two changes that belong together, not the other",
    "G-nonadjacent-item": "long fork: two clients saw two writes in opposite orders",
    "G2-item": "write skew: each transaction acted on data that the other was changing",
}
"""Name → what it is in the words of those who use the database; the worst first."""
LATE = {
    "G0": "a write was ordered after a write that began only after the first write had been committed",
    "G1c": "a transaction saw a write of a transaction that began after the reader had ended",
    "G-single-item": "stale read: a transaction didn't see what had been committed before it began",
    "G-nonadjacent-item": "stale read: clients didn't see what had been committed before they began",
    "G2-item": "stale read: transactions acted on values that had been overwritten before these transactions began",
}
"""The same for cycles that need the clock: what was acknowledged is lost or late."""

DIRTY = frozenset(
    {
        *("wrong-total", "unwritten-element", "duplicate-elements", "incompatible-order", "future-read"),
        *("two-primaries", "G0", "G1a", "G1b", "G1c"),
    }
)
SINGLE = DIRTY | {"lost-update", "G-single-item", "G-nonadjacent-item"}


@dataclass(frozen=True, slots=True)
class Model:
    """What a database promises: the anomalies that it excludes, and the orders that may have no cycle."""

    forbids: frozenset[str]
    kinds: frozenset[Kind]


PLAIN = {
    "read-uncommitted": Model(frozenset({"unwritten-element", "duplicate-elements", "G0"}), WRITES),
    "read-committed": Model(DIRTY, READS),
    "snapshot-isolation": Model(SINGLE | {"internal"}, ALL),
    "repeatable-read": Model(SINGLE | {"G2-item"}, ALL),
    "serializable": Model(SINGLE | {"G2-item", "internal"}, ALL),
}
STRONG = {
    "strong-read-committed": "read-committed",
    "strong-snapshot-isolation": "snapshot-isolation",
    "strict-serializable": "serializable",
}
MODELS = PLAIN | {
    name: Model(PLAIN[plain].forbids | {"lost-append"}, PLAIN[plain].kinds | {Kind.LATER})
    for name, plain in STRONG.items()
}


@dataclass(frozen=True, slots=True)
class Found:
    """An anomaly that a model excludes: how often it was seen, and the example with the fewest transactions."""

    times: int
    example: Anomaly

    @property
    def name(self) -> str:
        """The anomaly's name in the literature, such as G1a."""
        return self.example.name

    @property
    def words(self) -> str:
        """The anomaly's explanation for users."""
        plain = self.name.removesuffix("-realtime")
        return ANOMALIES[plain] if plain == self.name else LATE[plain]


class Judge:
    """A history, and what was found in it; each model is a question of its own."""

    def __init__(self, history: History) -> None:
        """Take a history that isn't added to any more."""
        self.history = history

    @cached_property
    def graph(self) -> Dependencies:
        """The dependency graph of the transactions."""
        return dependencies(self.history)

    @cached_property
    def plain(self) -> list[Anomaly]:
        """The anomalies that need no dependency graph, including lost commits and two primaries."""
        lost = list(lost_appends(self.history))
        split = two_primaries(self.history, {anomaly.cast[0] for anomaly in lost})
        return [*plain_anomalies(self.history), *lost, *split]

    def check(self, model: str) -> list[Found]:
        """Return the anomalies that a consistency model forbids, the worst first, each with its smallest example."""
        promise = MODELS[model]
        anomalies = [*self.plain, *cycles(self.graph, len(self.history.transactions), promise.kinds)]
        broken = [one for one in anomalies if one.name.removesuffix("-realtime") in promise.forbids]
        times = Counter(one.name for one in broken)
        longest_first = sorted(broken, key=lambda one: (bool(one.cast), -len(one.cast)))
        examples = {one.name: one for one in longest_first}  # the last one of each name stays
        worst = list(ANOMALIES)
        names = sorted(times, key=lambda name: (worst.index(name.removesuffix("-realtime")), name))
        return [Found(times[name], shorten(self.history, examples[name])) for name in names]
