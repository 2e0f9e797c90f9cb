"""Why one transaction of a cycle comes after another, and which of them the cycle can do without. Pure."""

from collections import deque
from collections.abc import Iterator
from dataclasses import replace

from tuchanka.measure.analysis.transactions.dependencies import Anomaly, Kind
from tuchanka.measure.analysis.transactions.history import Append, History, Read

CYCLES = ("G0", "G1c", "G-single", "G-nonadjacent", "G2")
"""How the names of cycles begin."""


def reasons(history: History, first: int, second: int) -> Iterator[tuple[Kind, Append]]:
    """Yield what puts the second transaction after the first one, the strongest reasons first."""
    a, b = (history.transactions[number].steps for number in (first, second))
    old, new = ([step for step in steps if isinstance(step, Append)] for steps in (a, b))
    for step in new:
        order = history.longest.get(step.key, [])
        before = order[: order.index(step.element)] if step.element in order else order
        if any(key == step.key and element in before for key, element in old):
            yield Kind.WROTE_AFTER, step
    for step in old:
        if any(isinstance(read, Read) and read.key == step.key and step.element in read.elements for read in b):
            yield Kind.SAW, step
    for step in new:
        if any(isinstance(read, Read) and read.key == step.key and step.element not in read.elements for read in a):
            yield Kind.UNSEEN, step


def shorten(history: History, anomaly: Anomaly) -> Anomaly:
    """Leave out of a cycle those whose neighbours are in the same order without them, for the same kind of reason.

    The graph has edges only between writers that follow each other directly.
    """
    if not anomaly.name.startswith(CYCLES) or anomaly.name.startswith("G-nonadjacent"):  # that needs those between
        return anomaly

    def why(first: int, second: int) -> Kind:
        return next((kind for kind, _ in reasons(history, first, second)), Kind.LATER)

    cast, kept = deque(anomaly.cast), 0
    while len(cast) > 2 and kept < len(cast):
        strong, weak = sorted((why(cast[0], cast[1]), why(cast[1], cast[2])))
        if strong == Kind.WROTE_AFTER and weak != Kind.LATER and why(cast[0], cast[2]) == weak:
            del cast[1]
            kept = 0
        else:
            cast.rotate(-1)
            kept += 1
    cast.rotate(-cast.index(min(cast)) if cast else 0)
    return replace(anomaly, cast=tuple(cast))
