"""Waits for a machine that is alive but slow, by stretching the timeout that it has missed.

The first timeouts stay short, so that a lost machine costs little. Outside ``wait_for_slow_machines`` they are final.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import excuse_delay, paced
from tuchanka.machines.base import Liveness

STRETCHES = (3, 9)
"""The factors of the timeouts after the first."""
GIVEN_UP_S = 300.0
"""A machine that has missed the last timeout is not waited for again for this long, unless it answers."""
QUIET_S = 8.0
"""The least time between two lines about the same machine."""


@dataclass(slots=True)
class _Policy:
    stretches: Sequence[int] = ()
    inform: Callable[[str], None] = lambda _: None
    given_up_at: dict[tuple[str, str], float] = field(default_factory=dict)
    reported_at: dict[str, float] = field(default_factory=dict)

    def has_given_up(self, subject: str, name: str) -> bool:
        """Say whether the machine ``name`` has recently missed even the longest timeout for ``subject``."""
        return time.monotonic() - self.given_up_at.get((subject, name), -math.inf) < GIVEN_UP_S

    def report(self, subject: str, name: str, left_s: float) -> None:
        """Tell the user that the machine ``name`` gets ``left_s`` more for ``subject``; at most every ``QUIET_S``."""
        if time.monotonic() - self.reported_at.get(name, -math.inf) >= QUIET_S:
            self.reported_at[name] = time.monotonic()
            self.inform(f"{name} is alive but slow: waiting up to {left_s:.0f} s more for {subject}")


_POLICY: ContextVar[_Policy] = ContextVar("policy for slow machines")


@contextmanager
def wait_for_slow_machines(
    stretches: Sequence[int], inform: Callable[[str], None] = lambda _: None
) -> Iterator[None]:
    """Inside the block, give a machine that is alive but has missed a timeout more time.

    ``stretches`` are the factors of the timeout for each further attempt. ``inform`` gets a message about the waits.
    """
    with _POLICY.set(_Policy(stretches, inform)):
        yield


def sum_timeouts(timeout_s: float) -> float:
    """Return the longest total wait for a slow machine: ``timeout_s`` plus the longer timeouts of all retries."""
    return timeout_s * (1 + sum(_POLICY.get(_Policy()).stretches))


async def can_wait_for(machine: Runner) -> bool:
    """Say whether timeouts may be extended: within ``wait_for_slow_machines``, for a machine known to be alive."""
    return bool(_POLICY.get(_Policy()).stretches) and isinstance(machine, Liveness) and await machine.is_alive()


async def stretch_until_answered[T](
    machines: Sequence[Runner],
    attempt: Callable[[int], Awaitable[tuple[T, set[str]]]],
    *,
    subject: str,
    timeout_s: float,
) -> tuple[T, set[str]]:
    """Repeat an attempt while a living machine is late, and return the last outcome.

    ``attempt`` takes the factor of ``timeout_s``, and returns its result with the names of the late machines.
    """
    policy = _POLICY.get(_Policy())
    left = list(policy.stretches)
    result, late = await attempt(1)
    while slow := [
        machine.name
        for machine in machines
        if machine.name in late and not policy.has_given_up(subject, machine.name) and await can_wait_for(machine)
    ]:
        if not left:
            policy.given_up_at |= {(subject, name): time.monotonic() for name in slow}
            break
        for name in slow:
            policy.report(subject, name, paced(timeout_s) * sum(left))
        excuse_delay()
        result, late = await attempt(left.pop(0))
    for machine in machines:
        if machine.name not in late:
            policy.given_up_at.pop((subject, machine.name), None)
    return result, late


async def await_answer[T](
    machine: Runner, work: Coroutine[Any, Any, T], *, subject: str, timeout_s: float
) -> T | None:
    """Await work on a machine without repeating it; cancel it and return ``None`` after the last timeout."""
    task = asyncio.create_task(work)

    async def wait(stretch: int) -> tuple[None, set[str]]:
        await asyncio.wait([task], timeout=paced(timeout_s) * stretch)
        return None, set() if task.done() else {machine.name}

    try:
        await stretch_until_answered([machine], wait, subject=subject, timeout_s=timeout_s)
        return task.result() if task.done() else None
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
