"""Which transaction comes before which, as the lists tell, and what is wrong without looking at any order. Pure.

The longest read of a list is the order of its elements; unread elements come after all of them, in any order.
"""

from array import array
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import islice, pairwise

from tuchanka.measure.analysis.transactions.history import Append, History, Read, Transaction, reads


class Kind(IntEnum):
    """Why the second transaction comes after the first one."""

    WROTE_AFTER = 0
    """It wrote to the same list next."""
    SAW = 1
    """It read what the first one had written."""
    UNSEEN = 2
    """It wrote what the first one didn't see yet."""
    LATER = 3
    """It began when the first one had ended."""
    THROUGH = 4
    """One of the two is no transaction, but a place that several lead through."""


@dataclass(frozen=True, slots=True)
class Anomaly:
    """One way in which transactions contradict each other: its name, and those who show it, in their order.

    ``key``: the list that it is about; cycles are about several. ``elements``: those that it is about.
    """

    name: str
    cast: tuple[int, ...]
    key: Hashable = None
    elements: tuple[Hashable, ...] = ()


@dataclass
class Dependencies:
    """Edges from node to node: transactions by their number, then places that edges lead through."""

    nodes: int
    sources: array[int] = field(default_factory=lambda: array("i"))
    targets: array[int] = field(default_factory=lambda: array("i"))
    kinds: array[int] = field(default_factory=lambda: array("b"))

    def add(self, source: int, target: int, kind: Kind) -> None:
        """Add a dependency edge, unless it would lead from a node to itself."""
        if source != target:
            self.sources.append(source)
            self.targets.append(target)
            self.kinds.append(kind)

    def new_node(self) -> int:
        """Add an auxiliary node, which is no transaction and only bundles edges, and return its number."""
        self.nodes += 1
        return self.nodes - 1


class _Unread:
    """The transactions that appended unread elements: each edge to all of them is one to a chain of places."""

    def __init__(self, graph: Dependencies, writers: Iterable[int]) -> None:
        """Index the transactions whose appends to a list were never read, and link them by two auxiliary chains.

        ``upwards[i]`` reaches the writers up to position i, and ``downwards[i]`` those from i on, so that two edges
        can stand for an edge to every other writer.
        """
        self.graph = graph
        self.at = {writer: place for place, writer in enumerate(dict.fromkeys(writers))}
        self.upwards = self._chain(list(self.at))
        self.downwards = self._chain(list(self.at)[::-1])[::-1]

    def _chain(self, writers: list[int]) -> list[int]:
        """Return for each writer a graph node from which that writer and all earlier ones in the list are reached."""
        places: list[int] = []
        for writer in writers if len(writers) > 1 else ():
            places.append(self.graph.new_node())
            self.graph.add(places[-1], writer, Kind.THROUGH)
            if len(places) > 1:
                self.graph.add(places[-1], places[-2], Kind.THROUGH)
        return places or writers

    def follow(self, number: int, kind: Kind) -> None:
        """Add edges from the transaction ``number`` to every other writer of an element that no one has read."""
        at = self.at.get(number)
        if not self.at:
            return
        if at is None:
            self.graph.add(number, self.upwards[-1], kind)
            return
        if at > 0:
            self.graph.add(number, self.upwards[at - 1], kind)
        if at < len(self.at) - 1:
            self.graph.add(number, self.downwards[at + 1], kind)


@dataclass
class Orders:
    """The elements of each list in their order, and who comes next after each."""

    history: History
    graph: Dependencies
    places: dict[Hashable, dict[Hashable, int]] = field(default_factory=dict)
    unread: dict[Hashable, _Unread] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Add the write-write edges of each list, in the order that its longest read shows."""
        transactions = self.history.transactions
        for key, writers in self.history.writers.items():
            places = {element: at for at, element in enumerate(dict.fromkeys(self.history.longest.get(key, ())))}
            self.places[key] = places
            rest = (
                number
                for element, number in writers.items()
                if element not in places and transactions[number].outcome != "fail"
            )
            self.unread[key] = _Unread(self.graph, rest)
            known = [self.writer(key, element) for element in places]
            for before, after in pairwise(known):
                if before is not None and after is not None:
                    self.graph.add(before, after, Kind.WROTE_AFTER)
            if known and known[-1] is not None:
                self.unread[key].follow(known[-1], Kind.WROTE_AFTER)

    def writer(self, key: Hashable, element: Hashable) -> int | None:
        """Return the transaction that appended an element to the list ``key``; None if it is unknown or failed."""
        number = self.history.writers[key].get(element)
        return None if number is None or self.history.transactions[number].outcome == "fail" else number

    def reader(self, number: int, read: Read) -> None:
        """Add the dependency edges for a read of an append-only list by the transaction ``number``.

        One leads from the writer of the last element read, and one to the writer of the next element.
        """
        places = self.places.get(read.key)
        if places is None:
            return  # that list was never written
        if read.length:
            writer = self.writer(read.key, read.last)
            if writer is not None:
                self.graph.add(writer, number, Kind.SAW)
            if read.last not in places:
                return
        following = places[read.last] + 1 if read.length else 0
        if following == len(places):
            self.unread[read.key].follow(number, Kind.UNSEEN)
            return
        # An order without its duplicates is as long as its places, and begins alike up to the first of them.
        unseen = self.writer(read.key, self.order(read.key)[following])
        if unseen is not None:
            self.graph.add(number, unseen, Kind.UNSEEN)

    def order(self, key: Hashable) -> list[Hashable]:
        """Return the elements of a list in their order."""
        longest = self.history.longest.get(key, [])
        return longest if len(longest) == len(self.places[key]) else list(self.places[key])


def dependencies(history: History) -> Dependencies:
    """Return the dependency graph of a history's transactions: write-write, write-read, read-write and real time."""
    graph = Dependencies(len(history.transactions))
    orders = Orders(history, graph)
    for number, read in reads(history):
        orders.reader(number, read)
    _moments(history.transactions, graph)
    return graph


def _moments(transactions: list[Transaction], graph: Dependencies) -> None:
    """Add real-time edges to each transaction from all that had committed before it began, via a chain of nodes."""
    ends = sorted((done.ended, number) for number, done in enumerate(transactions) if done.outcome == "ok")
    moment, passed = -1, 0
    for number, begun in enumerate(transactions):
        while passed < len(ends) and ends[passed][0] < begun.began:
            new = graph.new_node()
            graph.add(ends[passed][1], new, Kind.LATER)
            if moment >= 0:
                graph.add(moment, new, Kind.LATER)
            moment, passed = new, passed + 1
        if moment >= 0 and begun.outcome != "fail":
            graph.add(moment, number, Kind.LATER)


# --- What a transaction, or two, show without any order


def plain_anomalies(history: History) -> Iterator[Anomaly]:
    """Yield the anomalies that need no dependency graph, such as dirty reads, lost updates and duplicate elements."""
    for shorter, longer in history.contradictions:
        yield Anomaly(
            "incompatible-order", _readers(history, shorter, longer), shorter.key, _parting(shorter, longer)
        )
    yield from _values(history)
    yield from _totals(history)
    updated: dict[tuple[Hashable, Hashable], int] = {}
    followed = _followed(history)
    for number, done in enumerate(history.transactions):
        if done.outcome == "ok":
            yield from _within(number, done.steps)
            yield from _updates(number, done.steps, updated)
            yield from _halves(number, done.steps, followed)


def _readers(history: History, *wanted: Read) -> tuple[int, ...]:
    """Return for each of the ``wanted`` reads the first transaction that read the same elements."""
    numbers = (
        next((number for number, read in history.readers[item.key] if read.elements == item.elements), None)
        for item in wanted
    )
    return tuple(item for item in numbers if item is not None)


def _parting(shorter: Read, longer: Read) -> tuple[Hashable, ...]:
    """Return the first pair of elements in which two reads of a list differ; empty if one read is a prefix."""
    both = zip(shorter.elements, longer.elements, strict=False)
    return next((pair for pair in both if pair[0] != pair[1]), ())


def _values(history: History) -> Iterator[Anomaly]:
    """Yield what is wrong with the values that were read: elements that come twice, were undone, or never written."""
    others = defaultdict[Hashable, list[Read]](list)
    for shorter, _ in history.contradictions:
        others[shorter.key].append(shorter)
    for key, longest in history.longest.items():
        writers = history.writers.get(key, {})
        for value in (Read(key, longest, len(longest)), *others[key]):
            earlier: set[Hashable] = set()
            for element in value.elements:
                number = writers.get(element)
                if element in earlier:
                    yield Anomaly("duplicate-elements", _saw(history, key, element, 2), key, (element,))
                elif number is None:
                    yield Anomaly("unwritten-element", _saw(history, key, element), key, (element,))
                elif history.transactions[number].outcome == "fail":
                    yield Anomaly("G1a", (number, *_saw(history, key, element)), key, (element,))
                earlier.add(element)


def _totals(history: History) -> Iterator[Anomaly]:
    counted = [(number, done.total) for number, done in enumerate(history.transactions) if done.total is not None]
    for number, total in counted:
        if total != counted[0][1]:
            yield Anomaly("wrong-total", (counted[0][0], number))


def _saw(history: History, key: Hashable, element: Hashable, times: int = 1) -> tuple[int, ...]:
    """Return the first transaction that read an element at least ``times`` times in a list, as a tuple of 0 or 1."""
    numbers = (number for number, read in history.readers[key] if read.elements.count(element) >= times)
    return tuple(islice(numbers, 1))


def _within(number: int, steps: tuple[Append | Read, ...]) -> Iterator[Anomaly]:
    """Yield an anomaly for each read that contradicts the same transaction's own appends or earlier reads."""
    if len({step.key for step in steps}) == len(steps):
        return
    known: dict[Hashable, tuple[bool, list[Hashable]]] = {}  # the end of the list, and whether that is all of it
    for step in steps:
        whole, end = known.get(step.key, (False, []))
        if isinstance(step, Append):
            if step.element in end:
                yield Anomaly("future-read", (number,), step.key, (step.element,))
            known[step.key] = whole, [*end, step.element]
            continue
        elements = step.elements
        if (elements if whole else elements[max(len(elements) - len(end), 0) :]) != end:
            yield Anomaly("internal", (number,), step.key, tuple(end[-1:]))
        known[step.key] = True, elements


def _updates(
    number: int, steps: tuple[Append | Read, ...], updated: dict[tuple[Hashable, Hashable], int]
) -> Iterator[Anomaly]:
    """Yield a lost update if another transaction also read a list's state and then appended; fills ``updated``."""
    first: dict[Hashable, Hashable] = {}
    wrote: set[Hashable] = set()
    for step in steps:
        if isinstance(step, Read):
            if step.key not in wrote:
                first.setdefault(step.key, step.last if step.length else None)
        elif step.key not in wrote:
            wrote.add(step.key)
            if step.key in first:
                other = updated.setdefault((step.key, first[step.key]), number)
                if other != number:
                    yield Anomaly("lost-update", (other, number), step.key)


def _followed(history: History) -> dict[tuple[Hashable, Hashable], int]:
    """Return (list, element) → transaction, for each element after which its writer appended to that list again."""
    writers: dict[tuple[Hashable, Hashable], int] = {}
    for number, done in enumerate(history.transactions):
        last: dict[Hashable, Hashable] = {}
        for step in done.steps:
            if isinstance(step, Append):
                if step.key in last:
                    writers[step.key, last[step.key]] = number
                last[step.key] = step.element
    return writers


def _halves(
    number: int, steps: tuple[Append | Read, ...], followed: dict[tuple[Hashable, Hashable], int]
) -> Iterator[Anomaly]:
    """Yield an intermediate read (G1b) for each read that ends amid another transaction's appends to a list."""
    for step in steps:
        if isinstance(step, Read) and step.length:
            writer = followed.get((step.key, step.last), number)
            if writer != number:
                yield Anomaly("G1b", (writer, number), step.key, (step.last,))
