"""What everything that beats has in common: its clock, and the four things that can become of a commit."""

import asyncio
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass

from tuchanka.measure.events.kinds import Outcome


@dataclass(frozen=True, slots=True)
class Tick:
    """A beat to start: its number, when it was due, and when it came (both CLOCK_MONOTONIC)."""

    seq: int
    due: float
    now: float


async def ticks(rate: float, duration_s: float | None, stop: asyncio.Event) -> AsyncIterator[Tick]:
    """Tick at ``t0 + n / rate`` until ``stop`` is set or the duration is over.

    After a stall the tick it held up comes late, and those that were missed meanwhile are left out: a burst of beats
    would measure us, not the service.
    """
    loop = asyncio.get_running_loop()
    t0 = loop.time()
    end = math.inf if duration_s is None else t0 + duration_s
    tick = seq = 0
    while (due := t0 + tick / rate) < end:
        if await stopped_before(due, stop):
            return
        now = loop.time()
        seq += 1
        yield Tick(seq, due, now)
        tick = max(tick + 1, math.ceil((now - t0) * rate))


async def stopped_before(due: float, stop: asyncio.Event) -> bool:
    """Wait until ``due`` (CLOCK_MONOTONIC); return whether ``stop`` was set before."""
    try:
        async with asyncio.timeout_at(due):
            await stop.wait()
    except TimeoutError:
        return False
    return True


# What became of a commit, whichever client asked for it.


def rolled_back(state: str) -> bool:
    """Whether an error with this SQLSTATE says that the transaction did not commit.

    A lost connection (class 08, raised by drivers too) says nothing, and neither does a server that is shutting down
    (57P0x): it ends the connection even where the commit was already local.
    """
    return bool(state) and not state.startswith(("08", "57P"))


def of_commit(function: str | None) -> bool:
    """Whether a warning is one about the commit itself, by the server's function that raised it.

    Only the wait for a synchronous standby has something to say against a commit that is acknowledged. Triggers,
    extensions and the rest of the server warn of whatever they like.
    """
    return not function or function.startswith("SyncRep")


def outcome_of(*, answered: bool, warning: str, sent: float | None, said_no: bool) -> Outcome:
    """Return which of the four classes a write belongs to."""
    if answered:
        return "warned" if warning else "acknowledged"
    return "refused" if said_no or sent is None else "indeterminate"
