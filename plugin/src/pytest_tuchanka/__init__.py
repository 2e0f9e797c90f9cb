"""The fixture ``pg_pair``: a PostgreSQL primary and standby that fail over on request.

The pair runs in an installed ``tuchanka``, so the project's environment gets none of that program's dependencies.
``tuchanka/ui/plugin_server.py`` describes the protocol.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import warnings
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, fields
from pathlib import Path
from typing import IO, Any

import pytest

__all__ = ["Outage", "Pair", "TuchankaError", "start_pair"]

PROTOCOL = 1
STOP_S, HANG_S = 60.0, 90.0
UPDATE = "install tuchanka and pytest-tuchanka from the same release"


class TuchankaError(Exception):
    """The pair could not be started, or a failover could not be completed."""


@dataclass(frozen=True)
class Outage:
    """Writes failed for ``seconds``. Of tuchanka's own ``acknowledged`` commits, the new primary lacks ``lost``."""

    fault: str
    seconds: float
    acknowledged: int
    lost: int


@dataclass
class _Channel:
    """The pipes of tuchanka. It is ``busy`` during a failover, and stays so if the failover was interrupted."""

    requests: IO[bytes]
    replies: IO[bytes]
    errors: IO[bytes]
    busy: threading.Lock

    def send(self, **request: object) -> None:
        with suppress(BrokenPipeError):  # the next ``receive`` reports why tuchanka has ended
            self.requests.write(json.dumps(request).encode() + b"\n")

    def receive(self) -> dict[str, Any]:
        """Return the next reply; each of tuchanka's steps has a deadline."""
        if line := self.replies.readline():
            return dict(json.loads(line))
        self.errors.seek(0)
        reason = self.errors.read().decode(errors="replace").strip().removeprefix("tuchanka: error: ")
        if "No such option" in reason:
            raise TuchankaError(f"the installed tuchanka is too old; {UPDATE}")
        raise TuchankaError(reason or "tuchanka has ended unexpectedly")


class Pair:
    """A running pair. ``url`` always leads to the primary; a failover leaves no primary for ``downtime_s``.

    A connection that has waited ``hang_s`` for a dead primary gets an error. ``hangs`` describes these connections
    once the pair has ended.
    """

    def __init__(self, channel: _Channel, downtime_s: float) -> None:
        greeting = channel.receive()
        if greeting.get("protocol") != PROTOCOL:
            raise TuchankaError(f"the installed tuchanka uses another protocol; {UPDATE}")
        self._channel = channel
        self.downtime_s = downtime_s
        self.hang_s = HANG_S
        self.hangs: list[str] = []
        self.url: str = greeting["url"]
        self.replica_url: str = greeting["replica_url"]
        self.multihost_url: str = greeting["multihost_url"]
        self.node_ports: tuple[int, ...] = tuple(greeting["node_ports"])

    def failover(self, fault: str = "crash", *, during: Callable[[], object] | None = None) -> Outage:
        """Inject a fault, and return when the new primary accepts writes.

        ``during`` is called as soon as the fault is in effect. Its exception is raised when the failover is over.
        """
        if inspect.iscoroutinefunction(during):
            raise TuchankaError("'during' is a coroutine function; await failover_async instead of failover")
        reply = self._begin(fault, acts=during is not None)
        if during and "in_effect" in reply:
            try:
                _warn(reply)
                during()
            finally:
                reply = self._exchange()
        return _read_outage(reply)

    async def failover_async(
        self, fault: str = "crash", *, during: Callable[[], Awaitable[object]] | None = None
    ) -> Outage:
        """Do as ``failover`` does, without blocking the event loop; ``during`` is awaited."""
        reply = await asyncio.to_thread(self._begin, fault, acts=during is not None)
        if during and "in_effect" in reply:
            try:
                _warn(reply)
                await during()
            finally:
                reply = await asyncio.to_thread(self._exchange)
        return _read_outage(reply)

    def _begin(self, fault: str, *, acts: bool) -> dict[str, Any]:
        if not self._channel.busy.acquire(blocking=False):
            raise TuchankaError("a failover of this pair is still running; wait for its result first")
        return self._exchange(fault=fault, downtime_s=self.downtime_s, hang_s=self.hang_s, acts=acts)

    def _exchange(self, **request: object) -> dict[str, Any]:
        self._channel.send(**request)
        reply = self._channel.receive()
        if "in_effect" not in reply:
            self._channel.busy.release()
        return reply


@contextmanager
def start_pair(
    *,
    downtime_s: float = 1.0,
    programs: str | os.PathLike[str] | None = None,
    settings: Mapping[str, object] | None = None,
    locale: str = "C",
    tls: bool = False,
) -> Iterator[Pair]:
    """Run a new pair inside a ``with`` block; the arguments are those of ``tuchanka.api.start_pair``."""
    argv = [_find_tuchanka(), "try", "--stdio", f"--locale={locale}"]
    argv += [f"--set={name}={value}" for name, value in (settings or {}).items()]
    if programs:
        argv.append(f"--programs={os.fspath(programs)}")
    if tls:
        argv.append("--tls")
    # The project's modules must not replace those of tuchanka.
    environment = {name: value for name, value in os.environ.items() if name not in {"PYTHONPATH", "PYTHONHOME"}}
    pipe = subprocess.PIPE
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(
            argv, 0, stdin=pipe, stdout=pipe, stderr=errors, env=environment, start_new_session=True
        ) as process,
    ):
        assert process.stdin and process.stdout  # noqa: PT018, S101 - they are pipes
        channel = _Channel(process.stdin, process.stdout, errors, threading.Lock())
        try:
            pair = Pair(channel, downtime_s)
            yield pair
            if not channel.busy.locked():
                channel.send()
                reply = channel.receive()
                pair.hangs = reply.get("hangs", [])
                for text in reply["warnings"]:
                    _warn_of_doubt(text)
        finally:
            process.terminate()
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()  # the servers are removed even then


@pytest.fixture
def pg_pair_options() -> dict[str, Any]:
    """The arguments of ``start_pair`` for ``pg_pair``; override this fixture to choose settings, a locale or TLS."""
    return {}


@pytest.fixture
def pg_pair(pg_pair_options: dict[str, Any]) -> Iterator[Pair]:
    """A new PostgreSQL primary and standby: connect to ``pg_pair.url``, and call ``pg_pair.failover("crash")``."""
    with ExitStack() as stack:
        try:
            pair = stack.enter_context(start_pair(**pg_pair_options))
        except TuchankaError as error:
            raise pytest.fail.Exception(f"tuchanka: {error}", pytrace=False) from None
        yield pair
    if pair.hangs:
        pytest.fail(f"tuchanka: {pair.hangs[0]}", pytrace=False)


def _find_tuchanka() -> str:
    name = os.environ.get("TUCHANKA") or "tuchanka"
    if found := shutil.which(name) or shutil.which(name, path=Path(sys.executable).parent):
        return found
    raise TuchankaError(f"the program {name} was not found; install it with pipx, or set TUCHANKA to its path")


def _warn(reply: Mapping[str, Any]) -> None:
    for text in reply["warnings"]:
        warnings.warn(text, RuntimeWarning, stacklevel=3)


def _warn_of_doubt(text: str) -> None:
    """Warn of a test that may have passed wrongly. Only a filter that names ``RuntimeWarning`` fails that test."""
    try:
        warnings.warn(text, RuntimeWarning, stacklevel=4)
    except RuntimeWarning as warning:
        if any(action == "error" and category is RuntimeWarning for action, _, category, _, _ in warnings.filters):
            raise
        warnings.showwarning(warning, RuntimeWarning, __file__, 0)


def _read_outage(reply: Mapping[str, Any]) -> Outage:
    _warn(reply)
    if "error" in reply:
        raise TuchankaError(reply["error"])
    return Outage(*(reply["outage"][field.name] for field in fields(Outage)))
