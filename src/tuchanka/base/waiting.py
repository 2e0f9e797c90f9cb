"""The one way to wait: on monotonic time, with a deadline that fits the machines' pace.

Emulated machines take several times as long for everything. What waits for them need not know: where a lab is opened,
its pace is set, and every deadline here is that much longer. Nothing that is measured goes through this.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, TypeVar

from tuchanka.base.errors import DeadlineExceeded, TuchankaError

T = TypeVar("T")
U = TypeVar("U")
MOST_PATIENT = 5
"""How many times its interval a wait lets pass at most, where asking takes long; more at a slower pace."""
AT_MOST = 10
"""How many times its deadline a wait may take whose goal comes nearer."""
UNLIMITED_S = 30 * 86400.0
"""The timeout of a command that ``while_progressing`` watches."""
LOOK_EVERY_S = 2.0
PACE: ContextVar[float] = ContextVar("pace", default=1.0)
_EXCUSES: ContextVar[tuple[asyncio.Event, ...]] = ContextVar("excuses of the enclosing waits", default=())


def _correct_timeouts() -> None:
    """Make ``asyncio.timeout`` raise ``TimeoutError`` in a task that cleans up after its cancellation.

    Python before 3.11.3 (Debian 12 has 3.11.2) raises ``CancelledError`` there, which would end the cleanup.
    """
    timeout: Any = asyncio.Timeout
    enter, leave = timeout.__aenter__, timeout.__aexit__

    def count_cancellations() -> int:
        task = asyncio.current_task()
        return task.cancelling() if task else 0

    async def enter_counting(self: Any) -> Any:
        self.earlier_cancellations = count_cancellations()
        return await enter(self)

    async def leave_counting(self: Any, kind: type[BaseException] | None, *rest: Any) -> None:
        await leave(self, kind, *rest)
        if kind is asyncio.CancelledError and self.expired() and count_cancellations() <= self.earlier_cancellations:
            raise TimeoutError

    timeout.__aenter__, timeout.__aexit__ = enter_counting, leave_counting


if sys.hexversion < 0x030B0300:
    _correct_timeouts()


@contextmanager
def at_pace(pace: float) -> Iterator[None]:
    """Wait ``pace`` times as long as for machines at this host's own speed, in here and in what is begun here."""
    before = PACE.set(pace)
    try:
        yield
    finally:
        PACE.reset(before)


def paced(seconds: float) -> float:
    """Return how long to wait for what takes a machine at this host's own speed up to so many seconds."""
    return seconds * PACE.get()


def excuse_delay() -> None:
    """Keep the running predicates of ``wait_until`` from using up their deadlines: they wait for a slow machine."""
    for excuse in _EXCUSES.get():
        excuse.set()


async def wait_until(
    predicate: Callable[[], Awaitable[T | None]],
    *,
    deadline_s: float,
    what: str,
    interval_s: float = 0.2,
    why_not: Callable[[], str] | None = None,
    reached: Callable[[], Hashable] | None = None,
    remaining: Callable[[], Mapping[str, int]] = dict,
    hint: str = "",
) -> T:
    """Call ``predicate`` until it gives something true, and return that.

    ``deadline_s`` is counted in seconds of ``CLOCK_MONOTONIC`` from now, at the machines' pace; so is the interval,
    which is longer after a call that took longer: a slow machine would else do little but answer. ``why_not`` words
    the reason that is shown when the deadline passes.

    What may take any time as long as it goes on has ``reached``: how far it has come, as the last look showed it. The
    deadline counts from when that was last something new, ``AT_MOST`` times its length altogether. Going to and fro
    between the same things is no progress. The same limit holds for calls that use ``excuse_delay``.

    Work that grows with the data has ``remaining``: what is left of each of its parts. Whenever a part is at a new
    low the deadline begins again, without a limit.

    Raises:
        DeadlineExceeded: the predicate wasn't true in time.
    """
    deadline_s, interval_s = paced(deadline_s), paced(interval_s)
    end = time.monotonic() + deadline_s
    last, seen = time.monotonic() + AT_MOST * deadline_s, set[Hashable]()
    least: dict[str, int] = {}
    while True:
        asked, excuse = time.monotonic(), asyncio.Event()
        outer = _EXCUSES.set((*_EXCUSES.get(), excuse))
        try:
            result = await predicate()
        finally:
            _EXCUSES.reset(outer)
        if result:
            return result
        answered = time.monotonic()
        if excuse.is_set():
            end = min(end + answered - asked, last)
        if reached is not None and (now := reached()) not in seen:
            seen.add(now)
            end = min(answered + deadline_s, last)
        for part, left in remaining().items():
            if left < least.setdefault(part, left):
                least[part], end, last = left, answered + deadline_s, answered + AT_MOST * deadline_s
        if answered + interval_s > end:
            reason = f": {why_not()}" if why_not else ""
            within_s = f"within {deadline_s:g} s" + (" of the last progress" if len(seen) > 1 or least else "")
            raise DeadlineExceeded(f"{what} did not happen {within_s}{reason}", hint=hint)
        pause = min(max(interval_s, answered - asked), paced(MOST_PATIENT * interval_s), end - answered)
        await asyncio.sleep(pause)


async def while_progressing(
    work: Coroutine[Any, Any, T],
    count_done: Callable[[], Awaitable[int]],
    *,
    still_s: float,
    what: str,
    where: str = "",
) -> T:
    """Await the work; cancel it and raise ``DeadlineExceeded`` if ``count_done`` has not grown for ``still_s``."""
    task, done = asyncio.create_task(work), 0

    async def has_ended() -> bool:
        nonlocal done
        if not (await asyncio.wait([task], timeout=paced(LOOK_EVERY_S)))[0]:
            done = await count_done()
        return task.done()

    try:
        await wait_until(has_ended, deadline_s=still_s, interval_s=0, what=what, remaining=lambda: {what: -done})
    except DeadlineExceeded as error:
        stalled = f"{what} made no progress for {paced(still_s):g} s"
        hint = "check locks, disks and network, then try again"
        raise DeadlineExceeded(stalled, where=where, hint=hint, code="no-progress") from error
    else:
        return await task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def truth(question: Callable[[], bool]) -> Callable[[], Awaitable[bool]]:
    """Make a plain question one that can be waited on."""

    async def answer() -> bool:
        return question()

    return answer


async def within(deadline_s: float, work: Awaitable[T], *, what: str, hint: str = "") -> T:
    """Await the work; cancel it and raise ``DeadlineExceeded`` after the paced ``deadline_s``."""
    deadline_s = paced(deadline_s)
    try:
        async with asyncio.timeout(deadline_s) as deadline:
            return await work
    except TimeoutError as error:
        if not deadline.expired():
            raise
        raise DeadlineExceeded(f"{what} did not happen within {deadline_s:g} s", hint=hint) from error


async def together(*work: Coroutine[Any, Any, T]) -> list[T]:
    """Run the coroutines concurrently. The first failure cancels the others, and is raised without a group."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(coroutine) for coroutine in work]
    except BaseExceptionGroup as failures:
        raise first_of(failures) from failures
    return [task.result() for task in tasks]


async def both(first: Coroutine[Any, Any, T], second: Coroutine[Any, Any, U]) -> tuple[T, U]:
    """Do two different things at the same time, and return what each gives; failures are as with ``together``."""
    results: list[Any] = await together(first, second)
    return results[0], results[1]


async def apart(*work: Coroutine[Any, Any, T]) -> tuple[list[T], list[TuchankaError]]:
    """Run independent coroutines concurrently, and return their results in order and their failures."""
    failed: list[TuchankaError] = []

    async def attempt(coroutine: Coroutine[Any, Any, T]) -> list[T]:
        try:
            return [await coroutine]
        except TuchankaError as error:
            failed.append(error)
            return []

    return [found for part in await together(*map(attempt, work)) for found in part], failed


def first_of(failures: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first exception of a group that is no group."""
    first = failures.exceptions[0]
    return first_of(first) if isinstance(first, BaseExceptionGroup) else first
