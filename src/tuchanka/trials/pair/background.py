"""Runs a pair in a thread of its own, so that its proxies keep forwarding while the caller blocks."""

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from concurrent.futures import Future
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any

from tuchanka.trials.pair.options import ServerOptions
from tuchanka.trials.pair.programs import find_programs
from tuchanka.trials.pair.servers import Servers, run_servers


class BackgroundPair:
    """A running pair. The coroutines of its ``servers`` must be run by ``submit`` or ``call``."""

    servers: Servers

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._resources = AsyncExitStack()
        self._submitted: set[asyncio.Task[Any]] = set()

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Run a coroutine in the pair's thread; the end of the pair cancels it."""
        return asyncio.run_coroutine_threadsafe(self._track(work), self._loop)

    async def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the pair's thread, and await it in another event loop."""
        return await asyncio.wrap_future(self.submit(work))

    async def _track[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await a coroutine as a task that ``stop`` can find and cancel."""
        task = asyncio.create_task(work)
        self._submitted.add(task)
        task.add_done_callback(self._submitted.discard)
        return await task

    async def start(self, programs: Path, options: ServerOptions) -> None:
        """Create and start a throwaway primary and standby with the PostgreSQL binaries in ``programs``."""
        self.servers = await self._resources.enter_async_context(run_servers(programs, options))

    async def stop(self) -> None:
        """Cancel what was submitted, and remove the servers."""
        for task in self._submitted:
            task.cancel()
        if self._submitted:
            await asyncio.wait(self._submitted)
        await self._resources.aclose()


@contextmanager
def run_in_background(programs: Path | None, options: ServerOptions) -> Iterator[BackgroundPair]:
    """Run a new pair inside the block, with the server programs of a directory or else of the host."""
    directory = find_programs(programs)
    loop = asyncio.SelectorEventLoop()  # whatever policy the application has set
    thread = threading.Thread(target=loop.run_forever, name="tuchanka-pair", daemon=True)
    thread.start()
    pair = BackgroundPair(loop)
    try:
        pair.submit(pair.start(directory, options)).result()
        yield pair
    finally:
        try:
            asyncio.run_coroutine_threadsafe(pair.stop(), loop).result()
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()
