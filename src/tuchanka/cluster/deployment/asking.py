"""Asks a machine how it is, without waiting long for one that says nothing at all."""

import asyncio

from tuchanka.base.errors import DeadlineExceeded, TuchankaError
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import paced
from tuchanka.machines.base import Login

# How a cluster is has to be known within 5 s, also where a machine is silent: Prometheus gives up after 10.
BUSY_S = 1.0
SILENT_S = 2.0


async def ask(machine: Runner, script: str, *, timeout: float, check: bool = False) -> Completed:
    """Run a shell script that shows something, and return what it wrote.

    A busy machine has ``timeout`` seconds for it. One that has no answer soon is asked for the least there is: a
    frozen machine, or one whose kernel hangs, doesn't give that either, and isn't waited for any longer.

    Raises:
        CommandFailed: the script failed, and ``check`` is true.
        DeadlineExceeded: the machine is silent, or the script took too long.
        MachineError: the machine is off or can't be reached.
    """
    asked = asyncio.create_task(machine.run(["sh"], stdin=script.encode(), timeout=timeout, check=check))
    tasks = [asked]
    try:
        if not isinstance(machine, Login) and not (await asyncio.wait(tasks, timeout=paced(BUSY_S)))[0]:
            alive = asyncio.create_task(machine.run(["true"], timeout=SILENT_S, check=False))
            tasks.append(alive)
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if not asked.done() and isinstance(alive.exception(), DeadlineExceeded):
                raise DeadlineExceeded("says nothing", where=machine.name)
        return await asked
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def why_silent(machine: Runner, error: TuchankaError) -> str:
    """Return why a server has said nothing, and what to do; a lab's machine has nothing between it and us."""
    return str(error).removeprefix(f"{machine.name}: ") if isinstance(machine, Login) else ""
