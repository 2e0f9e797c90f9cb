"""Waits for the user's application: until it works before a fault, and until it has recovered afterwards."""

import time

from tuchanka.base.errors import DeadlineExceeded, NotHeld
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.application.attempts import START_S

RECOVERY_S = 60.0
"""How long an application is waited for once the database is back, unless there is an RTO."""


async def wait_for_start(watch: ApplicationWatch, stable_s: float, limit_s: float = START_S) -> None:
    """Wait until the application has succeeded for ``stable_s``.

    Raises:
        NotHeld: the application exited or kept failing, so a fault would show nothing.
    """
    if not await _wait(watch, 0.0, limit_s + 2 * stable_s, stable_s):
        raise NotHeld(
            f"the application did not work before the fault: {watch.error or 'it reported too few attempts'}",
            hint="a probe must end with status 0, and a client must keep printing lines that begin with ok",
        )


async def wait_for_recovery(watch: ApplicationWatch, limit_s: float, stable_s: float) -> bool:
    """Wait until the application succeeds again and keeps doing so; return whether that began within the limit."""
    began = time.monotonic()
    if await _wait(watch, began, limit_s, stable_s):
        return True
    failing = watch.last is None or watch.last.outcome != "ok"
    return not failing and await _wait(watch, began, max(2 * stable_s, 3 * watch.pause_s), stable_s)


async def _wait(watch: ApplicationWatch, since: float, limit_s: float, stable_s: float) -> bool:
    try:
        await wait_until(
            truth(lambda: watch.has_ended or watch.is_steady(since, stable_s)),
            deadline_s=limit_s,
            interval_s=0.05,
            what="a steady application",
        )
    except DeadlineExceeded:
        return False
    return not watch.has_ended
