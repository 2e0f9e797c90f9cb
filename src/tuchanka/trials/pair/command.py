"""Runs a command of the user's once, such as a test suite, and waits for it while it makes progress."""

import asyncio
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, InputError, NotHeld
from tuchanka.base.waiting import UNLIMITED_S, truth, wait_until, while_progressing
from tuchanka.trials.pair.keeper import END_S, signal_group
from tuchanka.trials.pair.servers import Servers
from tuchanka.trials.pair.workspace import Process

POLL_S = 0.02
# A build or the collection of tests may precede the first connection.
SILENT_S = 600.0
STDERR = 2


@dataclass(frozen=True, slots=True)
class Command:
    """A program with its arguments and its whole environment. ``to_stderr`` keeps standard output for JSON."""

    name: str
    argv: Sequence[str]
    environment: Mapping[str, str]
    to_stderr: bool = False


@dataclass(frozen=True, slots=True)
class Limits:
    """The fault comes ``after_s`` after the command's first connection.

    The command is ended if the new primary doesn't answer it for ``idle_s``, or not within ``max_outage_s`` of the
    fault.
    """

    after_s: float
    idle_s: float
    max_outage_s: float | None = None


async def run_to_end(servers: Servers, command: Command) -> None:
    """Run a command for as long as the primary works for it; raise ``NotHeld`` if it fails."""
    async with _run(servers, command) as process:
        ending = servers.workspace.wait_for(process, command.name, UNLIMITED_S)
        status = await while_progressing(ending, servers.measure_work, still_s=SILENT_S, what=command.name)
        _require_success(command, status)


async def run_through_fault(
    servers: Servers, command: Command, limits: Limits, inject: Callable[[Callable[[], bool]], Awaitable[float]]
) -> None:
    """Run a command, and call ``inject`` while it runs; raise ``NotHeld`` unless the command survives that.

    ``inject`` gets a function that says whether the command has ended, fails over, and returns the time at which
    the downtime began.
    """
    connections = servers.application.accepted
    async with _run(servers, command) as process:

        def has_ended() -> bool:
            return process.poll() is not None

        await wait_until(
            truth(lambda: has_ended() or servers.application.accepted > connections),
            deadline_s=SILENT_S,
            interval_s=POLL_S,
            what=f"the first connection of {command.name}",
            hint="make it connect to $DATABASE_URL",
        )
        await asyncio.sleep(limits.after_s)
        if has_ended():
            _require_success(command, process.returncode, " before the fault")
            connected = servers.application.accepted > connections
            hint = "pass a shorter --after" if connected else "make it connect to $DATABASE_URL"
            raise NotHeld(f"{command.name} ended before the fault, so nothing was tested", hint=hint)
        began = await inject(has_ended)
        await _follow(servers, command.name, limits, began, has_ended)
        _require_success(command, process.returncode)


async def _follow(servers: Servers, name: str, limits: Limits, began: float, has_ended: Callable[[], bool]) -> None:
    """Wait for the command's end, as long as the new primary keeps answering it."""
    replied, primary = servers.application.replied, servers.primary.socket
    if limits.max_outage_s is not None:
        try:
            await wait_until(
                truth(lambda: has_ended() or primary in replied),
                deadline_s=began + limits.max_outage_s - time.monotonic(),
                interval_s=POLL_S,
                what="an answer",
            )
        except DeadlineExceeded:
            limit = f"--max-outage ({limits.max_outage_s:g} s)"
            raise NotHeld(f"{name} did not reach the new primary within {limit}, and was stopped") from None
    try:
        await wait_until(
            truth(has_ended),
            deadline_s=limits.idle_s,
            interval_s=POLL_S,
            what="the end",
            remaining=lambda: {"replies": -replied[primary]},
        )
    except DeadlineExceeded:
        what = f"{name} did not use the new primary for {limits.idle_s:g} s, and was stopped"
        raise NotHeld(what, hint="if it doesn't hang, pass a longer --wait") from None


@asynccontextmanager
async def _run(servers: Servers, command: Command) -> AsyncIterator[Process]:
    """Run a command inside the block. Afterwards it gets SIGTERM, and what remains of its group gets SIGKILL."""
    output = STDERR if command.to_stderr else None
    try:
        process = servers.workspace.start(command.argv, signal.SIGKILL, env=command.environment, stdout=output)
    except OSError as error:
        raise InputError(f"{command.name} can't be run: {error.strerror}", hint="check its first line") from None
    try:
        yield process
    finally:
        try:
            if process.poll() is None and signal_group(process.pid, signal.SIGTERM):
                with suppress(DeadlineExceeded):
                    await servers.workspace.wait_for(process, command.name, END_S)
        finally:
            servers.workspace.end(process)


def _require_success(command: Command, status: int, when: str = "") -> None:
    if status:
        how = f"ended with status {status}" if status > 0 else f"was ended by signal {-status}"
        raise NotHeld(f"{command.name} {how}{when}")
