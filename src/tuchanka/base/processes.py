"""Starts and kills child processes, so that a cancellation leaves neither a process nor an open pipe behind."""

import asyncio
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress

DRAIN_S = 2.0


async def start_with_pipes(
    argv: Sequence[str], env: Mapping[str, str] | None, *, cwd: str | None = None, own_session: bool = False
) -> asyncio.subprocess.Process:
    """Start a program whose input and outputs are pipes.

    If asyncio's own start is cancelled, it kills the program and waits until all pipes are closed. That wait never
    ends if the program has already started a child that reads the input.
    """
    pipe = asyncio.subprocess.PIPE
    starting = asyncio.create_task(
        asyncio.create_subprocess_exec(
            *argv, stdin=pipe, stdout=pipe, stderr=pipe, env=env, cwd=cwd, start_new_session=own_session
        )
    )
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        with suppress(OSError):  # the start has failed, too
            await kill_process(await starting, own_session=own_session)
        raise


async def kill_process(process: asyncio.subprocess.Process, *, own_session: bool) -> None:
    """Kill a program, with its process group if it has its own session, and close its pipes."""
    with suppress(ProcessLookupError):  # it has ended
        if own_session:
            os.killpg(process.pid, signal.SIGKILL)
        else:
            process.kill()
    if process.stdin:
        process.stdin.close()
    with suppress(TimeoutError):  # the pipes are closed at their end, which a surviving child may put off
        async with asyncio.timeout(None if own_session else DRAIN_S):
            await process.communicate()
