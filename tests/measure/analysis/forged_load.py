"""The forged power loss, with a load beside the heartbeat."""

from collections.abc import Callable, Iterator

from tests.measure.analysis.forged import END, INJECTED, INSTANCE, NEW, power_loss
from tuchanka.measure.events.kinds import Event, LoadCounted, LoadServed

RATE = 200


def load() -> Iterator[LoadServed]:
    """Half-second parts: 200 a second, none for 8 s after the fault, then 200 again; one client has waited."""
    number = 1
    for step in range(round((END - 101) * 2)):
        due = 101 + step / 2
        if INJECTED - 0.5 < due < INJECTED + 8:
            yield LoadServed(due + 0.5, INSTANCE, due, refused=[[number, number + 1]])
            number += 2
        else:
            back = INJECTED + 8 <= due < INJECTED + 8.5
            waits = [[0.01, 95], [0.02, 5], *([[4.0, 800], [8.0, 50]] if back else [])]
            yield LoadServed(due + 0.5, INSTANCE, due, acknowledged=[[number, number + 99]], waits=waits)
            number += 100


def under_load(ranges: Callable[[list[LoadServed]], list[list[int]]] | None) -> list[Event]:
    served = list(load())
    events = [*power_loss(), *served]
    if ranges:
        events.append(LoadCounted(END - 1, 1, INSTANCE, NEW, ranges(served)))
    return events


def acknowledged(served: list[LoadServed]) -> list[list[int]]:
    return [pair for part in served for pair in part.acknowledged]
