"""Asks machines how they are: waits for a slow machine, but not for a lost one."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from typing import Any, TypeVar

from tuchanka.base.errors import DeadlineExceeded, TuchankaError
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import at_pace, paced, together
from tuchanka.machines.base import Login, Node
from tuchanka.machines.slowness import await_answer, can_wait_for, stretch_until_answered, sum_timeouts

Report = TypeVar("Report")
# How a cluster is has to be known within 5 s, also where a machine is silent: Prometheus gives up after 10.
BUSY_S = 1.0
SILENT_S = 2.0
SHORTEST_PROBE_S = 2.0
"""In a report that took less time, no probe has timed out: what it lacks will not come by waiting."""
STALE_S = 10.0
"""After a repetition that took longer, the machines that can answer quickly are read once more."""


async def collect_reports(
    machines: Sequence[Node],
    read: Callable[[Node, int], Awaitable[Report]],
    find_incomplete: Callable[[dict[str, Report]], Iterable[str]],
    *,
    timeout: float,
    subject: str = "its state",
) -> dict[str, Report]:
    """Return machine → its report. While a living machine is late, read all again, so that they show one moment.

    ``read`` takes the stretch for ``run_probes``. ``find_incomplete`` names the machines whose report lacks an
    answer of their own; a probe of a peer that may be lost must not count.
    """
    is_stale = False

    async def read_timed(machine: Node, stretch: int) -> tuple[str, Report, float]:
        began = time.monotonic()
        return machine.name, await read(machine, stretch), time.monotonic() - began

    async def read_all(stretch: int) -> tuple[dict[str, Report], set[str]]:
        nonlocal is_stale
        answers = await together(*(read_timed(machine, stretch) for machine in machines))
        reports = {name: report for name, report, _ in answers}
        is_stale = stretch > 1 and any(took_s > paced(STALE_S) for _, _, took_s in answers)
        delayed = {name for name, _, took_s in answers if took_s >= paced(SHORTEST_PROBE_S) * stretch}
        return reports, delayed and delayed.intersection(find_incomplete(reports))

    reports, late = await stretch_until_answered(machines, read_all, subject=subject, timeout_s=timeout)
    if not is_stale:
        return reports
    # A probe may have hung until a failover ended it, long after the other probes had answered.
    fresh, still_late = await read_all(1)
    slow = {machine.name for machine in machines if machine.name in still_late - late and await can_wait_for(machine)}
    return fresh | {name: reports[name] for name in slow}


async def reread_reports(
    machines: Sequence[Node], read: Callable[[Node, int], Coroutine[Any, Any, Report]], names: Collection[str]
) -> dict[str, Report]:
    """Return machine → a new report, for the machines with these ``names``."""
    chosen = [machine for machine in machines if machine.name in names]
    reports = await together(*(read(machine, 1) for machine in chosen))
    return {machine.name: report for machine, report in zip(chosen, reports, strict=True)}


async def run_probes(
    machine: Runner, render: Callable[[], str], stretch: int, *, timeout: float, check: bool = False
) -> Completed:
    """Render a script with its probes' timeouts stretched, and run it once. Raises the errors of ``ask``."""
    with at_pace(paced(stretch)):
        script = render()
    return await _run_unless_silent(machine, script, timeout=timeout * stretch, check=check)


async def ask(machine: Runner, script: str, *, timeout: float, check: bool = False) -> Completed:
    """Run a shell script that shows something, and return what it wrote; a slow machine's timeout is stretched.

    Raises:
        CommandFailed: the script failed, and ``check`` is true.
        DeadlineExceeded: the machine is silent, or the script took too long.
        MachineError: the machine is off or can't be reached.
    """
    if isinstance(machine, Login):
        await machine.log_in()  # it has its own timeout
    began = time.monotonic()
    work = _run_unless_silent(machine, script, timeout=sum_timeouts(timeout) + SILENT_S, check=check)
    if done := await await_answer(machine, work, subject="its checks", timeout_s=timeout):
        return done
    what = f"gave no answer within {time.monotonic() - began:.0f} s"
    raise DeadlineExceeded(what, where=machine.name, hint="check whether the machine is overloaded or hung")


async def _run_unless_silent(machine: Runner, script: str, *, timeout: float, check: bool) -> Completed:
    """Give up early on a lab's machine that runs no command at all; on a server, SSH notices that itself."""
    asked = asyncio.create_task(machine.run(["sh"], stdin=script.encode(), timeout=timeout, check=check))
    tasks = [asked]
    try:
        if not isinstance(machine, Login) and not (await asyncio.wait(tasks, timeout=paced(BUSY_S)))[0]:
            alive = asyncio.create_task(machine.run(["true"], timeout=SILENT_S, check=False))
            tasks.append(alive)
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            is_silent = not asked.done() and isinstance(alive.exception(), DeadlineExceeded)
            if is_silent and not await can_wait_for(machine):
                raise DeadlineExceeded("says nothing", where=machine.name)
        return await asked
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def why_silent(machine: Runner, error: TuchankaError) -> str:
    """Return why a server has said nothing, and what to do; a lab's machine has nothing between it and us."""
    return str(error).removeprefix(f"{machine.name}: ") if isinstance(machine, Login) else ""
