"""Long work on a real machine ends when its processes stop working, and not before."""

import asyncio

import pytest

from tests.patience import HANGS_S
from tuchanka.errors import DeadlineExceeded
from tuchanka.postgres.long_work import STEP_BYTES, Meter, run_long
from tuchanka.postgres.this_machine import ThisMachine


def test_only_real_work_counts_and_it_stays_counted():
    meter = Meter()
    assert meter.count_steps(f"7 {STEP_BYTES - 1} 3\n8  \n") == 0
    assert meter.count_steps(f"7 {3 * STEP_BYTES} 3\n9 0 250") == meter.count_steps("") == 5


@pytest.mark.slow
def test_the_work_of_a_child_is_seen_and_a_command_that_only_waits_is_killed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.waiting.LOOK_EVERY_S", 0.05)
    counts = []
    count_steps = Meter.count_steps
    monkeypatch.setattr(Meter, "count_steps", lambda *told: counts.append(count_steps(*told)) or counts[-1])
    works_then_waits = ["sh", "-c", "head -c 50000000 /dev/zero > /dev/null; sleep 1000"]

    async def run_until_it_has_worked() -> None:
        running = asyncio.create_task(run_long(ThisMachine("here"), works_then_waits, what="the copy"))
        while not (counts and counts[-1] > 90):  # noqa: ASYNC110 - the meter has no event
            await asyncio.sleep(0.01)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    asyncio.run(asyncio.wait_for(run_until_it_has_worked(), HANGS_S))
    with pytest.raises(DeadlineExceeded, match=r"the end of the copy on here did not happen within 0\.2 s"):
        asyncio.run(run_long(ThisMachine("here"), ["sleep", "1000"], what="the copy", still_s=0.2))
