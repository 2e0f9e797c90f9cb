"""Runs a command of the user's once, such as a test suite, and waits for it while it makes progress."""

import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, NotHeld
from tuchanka.base.waiting import UNLIMITED_S, wait_until, while_progressing
from tuchanka.measure.application.environment import environment_for
from tuchanka.trials.pair.keeper import END_S, signal_group
from tuchanka.trials.pair.monitor import SAMPLE_S
from tuchanka.trials.pair.servers import Servers
from tuchanka.trials.pair.workspace import Process

# A build or the collection of tests may precede the first connection.
SILENT_S = 600.0
STDERR = 2


@dataclass(frozen=True, slots=True)
class Command:
    """A program with its arguments. ``to_stderr`` keeps standard output for JSON."""

    name: str
    argv: Sequence[str]
    to_stderr: bool = False


async def run_to_end(servers: Servers, command: Command) -> None:
    """Run a command for as long as the primary works for it; raise ``NotHeld`` if it fails."""
    async with run_command(servers, command) as process:
        ending = servers.workspace.wait_for(process, command.name, UNLIMITED_S)
        status = await while_progressing(ending, servers.measure_work, still_s=SILENT_S, what=command.name)
        require_success(command, status)


async def follow(
    command: Command,
    has_ended: Callable[[], bool],
    measure_progress: Callable[[], Awaitable[int]],
    began: float,
    idle_s: float,
    max_outage_s: float | None,
) -> None:
    """Wait for a command's end after a downtime that ``began``.

    Raises:
        NotHeld: the command has made no progress for ``idle_s``, or none at all within ``max_outage_s``.
    """
    progress = 0

    async def is_over() -> bool:
        nonlocal progress
        ended = has_ended()
        progress = await measure_progress()
        if not ended and not progress and max_outage_s is not None and time.monotonic() - began > max_outage_s:
            limit = f"--max-outage ({max_outage_s:g} s)"
            raise NotHeld(f"{command.name} did not reach the new primary within {limit}, and was stopped")
        return ended

    limit_s = max(idle_s, max_outage_s or 0.0)
    try:
        await wait_until(
            is_over, deadline_s=limit_s, interval_s=SAMPLE_S, what="the end", remaining=lambda: {"work": -progress}
        )
    except DeadlineExceeded:
        what = f"{command.name} did not use the new primary for {limit_s:g} s, and was stopped"
        raise NotHeld(what, hint="if it doesn't hang, pass a longer --wait") from None


@asynccontextmanager
async def run_command(servers: Servers, command: Command) -> AsyncIterator[Process]:
    """Run a command inside the block. Afterwards it gets SIGTERM, and what remains of its group gets SIGKILL."""
    process = servers.workspace.start(
        servers.lifeline.wrap(command.argv),
        signal.SIGKILL,
        env=environment_for(servers.url) | servers.variables,
        stdout=STDERR if command.to_stderr else None,
        pass_fds=[servers.lifeline.descriptor],
    )
    try:
        yield process
    finally:
        try:
            if process.poll() is None and signal_group(process.pid, signal.SIGTERM):
                with suppress(DeadlineExceeded):
                    await servers.workspace.wait_for(process, command.name, END_S)
        finally:
            servers.workspace.end(process)


def require_success(command: Command, status: int, when: str = "") -> None:
    """Raise ``NotHeld`` unless the exit status is 0."""
    if status:
        how = f"ended with status {status}" if status > 0 else f"was ended by signal {-status}"
        raise NotHeld(f"{command.name} {how}{when}")
