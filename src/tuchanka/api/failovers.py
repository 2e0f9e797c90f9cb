"""What a pair and a lab's instance have in common: a connection string, and failovers on request."""

import asyncio
import inspect
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass, field

from tuchanka.base.errors import InputError


@dataclass(frozen=True, slots=True)
class Outage:
    """A failover as the heartbeat has measured it.

    Writes failed for ``seconds``, which is NaN if that is unknown.
    Of the heartbeat's ``acknowledged`` commits, the new primary lacks ``lost``.
    """

    fault: str
    seconds: float
    acknowledged: int
    lost: int


@dataclass
class Cues:
    """The signals between a failover's thread and its caller; ``acted`` is ``None`` if the caller has no action."""

    acted: threading.Event | None
    in_effect: Future[None] = field(default_factory=Future)


class Failovers(ABC):
    """A database that fails over on request."""

    @property
    @abstractmethod
    def url(self) -> str:
        """The application's connection string, with its password; it stays valid across failovers."""

    @abstractmethod
    def _begin(self, fault: str, cues: Cues) -> Future[Outage]:
        """Begin a failover in another thread."""

    def failover(self, fault: str = "crash", *, during: Callable[[], object] | None = None) -> Outage:
        """Inject a fault, and return when the new primary accepts writes.

        ``during`` is called in the caller's thread as soon as the fault is in effect. An exception from ``during``
        is raised when the failover is over.
        """
        if inspect.iscoroutinefunction(during):
            raise InputError("'during' is a coroutine function", hint="await failover_async instead of failover")
        cues = Cues(threading.Event() if during else None)
        outage = self._begin(fault, cues)
        if during and cues.acted:
            try:
                if _comes_into_effect(cues, outage):
                    during()
            finally:
                cues.acted.set()
                wait([outage])
        return outage.result()

    async def failover_async(
        self, fault: str = "crash", *, during: Callable[[], Awaitable[object]] | None = None
    ) -> Outage:
        """Do as ``failover`` does, without blocking the event loop; ``during`` is awaited."""
        cues = Cues(threading.Event() if during else None)
        outage = self._begin(fault, cues)
        if during and cues.acted:
            try:
                if await asyncio.to_thread(_comes_into_effect, cues, outage):
                    await during()
            finally:
                cues.acted.set()
                await asyncio.to_thread(wait, [outage])
        return await asyncio.shield(asyncio.wrap_future(outage))


def _comes_into_effect(cues: Cues, outage: Future[Outage]) -> bool:
    """Wait until the fault is in effect, or until the failover has failed before that."""
    ended = threading.Event()
    for future in (cues.in_effect, outage):
        future.add_done_callback(lambda _: ended.set())
    ended.wait()
    return cues.in_effect.done()
