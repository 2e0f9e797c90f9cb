"""Deadlines fit the machines' pace, and only while a lab of that pace is open."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial

import pytest

from tests import clock
from tests.refusals import raises_code
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.sections import limited
from tuchanka.base.waiting import at_pace, paced, truth, wait_until, while_progressing, within


def test_slow_machines_get_longer():
    with at_pace(20):
        with pytest.raises(DeadlineExceeded, match=r"the boot did not happen within 20 s$"):
            clock.run(wait_until(truth(lambda: False), deadline_s=1, what="the boot"))
        assert clock.run(within(1, asyncio.sleep(19, "done"), what="the work")) == "done"
        assert limited(3, "true") == "timeout 60 true"
    assert paced(3) == 3


def test_pace_reaches_what_is_begun_at_it():
    async def work() -> float:
        return await asyncio.create_task(asyncio.sleep(0, paced(1)))

    with at_pace(4):
        assert asyncio.run(work()) == 4


def test_what_goes_on_is_given_time_and_to_and_fro_is_no_progress():
    def look(until: int, steps: int) -> Callable[[], Awaitable[bool]]:
        async def answer() -> bool:
            nonlocal seen
            seen = int(time.monotonic() - began) // 9 % steps
            return time.monotonic() - began > until

        return answer

    seen, began = 0, 1000.0
    wait = partial(wait_until, deadline_s=10, interval_s=1, what="the start", reached=lambda: seen)
    assert clock.run(wait(look(90, steps=1000)))
    for until, steps in ((100, 3), (200, 1000)):  # to and fro; no end in ten times ten seconds
        with pytest.raises(DeadlineExceeded, match="did not happen within 10 s of the last progress"):
            clock.run(wait(look(until, steps)))


def test_a_deadline_passes_as_usual_while_a_cancelled_task_cleans_up():
    async def clean_up() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await within(0.01, asyncio.Event().wait(), what="the cleanup")

    async def cancel() -> None:
        task = asyncio.create_task(clean_up())
        await asyncio.sleep(0)
        task.cancel()
        await task

    with pytest.raises(DeadlineExceeded, match="the cleanup"):
        asyncio.run(cancel())


def test_work_that_grows_with_the_data_ends_only_when_it_makes_no_progress():
    async def copy(stalls_at_s: float) -> str:
        began = time.monotonic()

        async def count_done() -> int:
            return int(min(time.monotonic() - began, stalls_at_s))

        return await while_progressing(asyncio.sleep(5000, "copied"), count_done, still_s=10, what="the copy")

    assert clock.run(copy(stalls_at_s=5000)) == "copied"
    with raises_code(DeadlineExceeded, "no-progress", "the copy .*10 s"):
        clock.run(copy(stalls_at_s=3000))
