"""What replication does to transactions: commits that are gone, reads that are late, two primaries. Pure."""

import math
from collections.abc import Collection, Iterator
from itertools import accumulate

from tuchanka.measure.analysis.transactions.dependencies import Anomaly
from tuchanka.measure.analysis.transactions.history import Append, History


def lost_appends(history: History) -> Iterator[Anomaly]:
    """Yield each element that was acknowledged before the last read of its list began, and isn't in it."""
    for key, (last, read) in history.last_reads.items():
        there = set(read.elements)
        for element, number in history.writers.get(key, {}).items():
            writer = history.transactions[number]
            if element not in there and writer.outcome == "ok" and writer.ended < history.transactions[last].began:
                yield Anomaly("lost-append", (number, last), key, (element,))


def two_primaries(history: History, lost: Collection[int]) -> Iterator[Anomaly]:
    """Yield commits on a timeline that began when one that came after it had acknowledged a commit.

    One of the two has to be among the ``lost`` transactions: a database that moves to another server and back returns
    to its timeline, too, but with all that was written.
    """
    first: dict[int, int] = {}  # timeline → its first commit, in the order in which they appeared
    for number, done in enumerate(history.transactions if lost else ()):
        timeline = done.timeline
        if timeline is None or done.outcome != "ok" or not any(isinstance(step, Append) for step in done.steps):
            continue
        own = first.setdefault(timeline, number)
        for other in first.values():
            if other > own and history.transactions[other].ended < done.began and (number in lost or other in lost):
                yield Anomaly("two-primaries", (other, number))
                break


def stale_reads(history: History) -> dict[int, int]:
    """Return reader → the oldest commit that it didn't see, though that was acknowledged before it began."""
    transactions, found = history.transactions, dict[int, tuple[float, int]]()
    never = (math.inf, -1)
    for key, readers in history.readers.items():
        writers = map(history.writers.get(key, {}).get, reversed(history.longest[key]))
        ends = (
            never if writer is None or transactions[writer].outcome != "ok" else (transactions[writer].ended, writer)
            for writer in writers
        )
        unseen = list(accumulate(ends, min, initial=never))[::-1]  # by the length of a read
        for reader, read in readers:
            if unseen[read.length][0] < transactions[reader].began:
                found[reader] = min(found.get(reader, never), unseen[read.length])
    return {reader: writer for reader, (_, writer) in found.items()}
