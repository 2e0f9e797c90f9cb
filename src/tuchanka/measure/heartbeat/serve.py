"""A process that writes events until it is told to end. Its parent is ``manage.heartbeat.running``.

Standard input has the pickled configuration, and then stays open: its end ends the process, so that the process can't
outlive its parent. Passwords travel only this way. Standard output has one event of the history on each line.
"""

import asyncio
import contextlib
import os
import pickle
import queue
import signal
import sys
import threading
from collections.abc import Awaitable, Callable

from tuchanka.measure.events.history import to_json
from tuchanka.measure.events.kinds import Event


class Lines:
    """Writes lines to a descriptor in order, each as soon as it can; never blocks the caller."""

    def __init__(self, descriptor: int, broken: Callable[[], None]) -> None:
        """``broken`` is called, on the writing thread, once when the reader has gone."""
        self._descriptor = descriptor
        self._broken = broken
        self._queue: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._write, name="lines", daemon=True)
        self._thread.start()

    def put(self, line: str) -> None:
        """Queue a line, given without its newline, for the writing thread."""
        self._queue.put(line)

    def close(self, timeout_s: float) -> bool:
        """Wait at most ``timeout_s`` until all is written; return whether it was (or the reader has gone)."""
        self._queue.put(None)
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _write(self) -> None:
        try:
            while (line := self._queue.get()) is not None:
                left = f"{line}\n".encode()
                while left:
                    left = left[os.write(self._descriptor, left) :]
        except OSError:
            self._broken()


def watch_for_end(descriptor: int, ended: Callable[[], None]) -> None:
    """Call ``ended``, on a thread of its own, when ``descriptor`` is at its end."""

    def watch() -> None:
        with contextlib.suppress(OSError):
            while os.read(descriptor, 4096):
                pass
        ended()

    threading.Thread(target=watch, name="end-of-input", daemon=True).start()


STDIN, STDOUT = 0, 1
LAST_LINES_TIMEOUT_S = 2.0

type Work[C] = Callable[[C, Callable[[Event], None], asyncio.Event], Awaitable[None]]
"""What a process does with its config: it gives events to a function until an event is set."""


def serve[C](work: Work[C]) -> None:
    """Run ``work`` in this child process with the configuration pickled on stdin, and without libpq's variables."""
    config: C = pickle.load(sys.stdin.buffer)  # noqa: S301 - only the parent process can write to this pipe
    # The config says where to connect and how. What a DBA's shell tells libpq is meant for other servers.
    for variable in [variable for variable in os.environ if variable.startswith("PG")]:
        del os.environ[variable]
    asyncio.run(_run(config, work))


async def _run[C](config: C, work: Work[C]) -> None:
    """Run ``work``, printing its events as JSON lines; stop it on a signal, or when stdin or stdout closes."""
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()

    def stop_from_thread() -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended already: nothing is left to stop
            loop.call_soon_threadsafe(stop.set)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    lines = Lines(STDOUT, broken=stop_from_thread)
    watch_for_end(STDIN, stop_from_thread)
    try:
        await work(config, lambda event: lines.put(to_json(event)), stop)
    finally:
        lines.close(LAST_LINES_TIMEOUT_S)
