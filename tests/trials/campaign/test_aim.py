"""A fault waits for the backlog of a heavy habit, but not without end."""

import asyncio
import time
from unittest.mock import Mock

import pytest

from tests import clock
from tuchanka.measure.load.habits import HABITS
from tuchanka.trials.campaign.habits import HabitRunner


@pytest.mark.parametrize(
    ("table_mb", "behind", "round_ends", "expected"),
    [(128, (3, 4, *range(10, 99)), 99, 16), (128, (3, 4), 20, 20), (128, (), 999, 120), (64, range(99), 99, 0)],
)
def test_the_moment_of_the_fault(table_mb: int, behind: tuple[int, ...], round_ends: int, expected: int):
    async def measure_wait() -> int:
        began = time.monotonic()

        async def ask(_: str) -> list[tuple[str, str]]:
            second = round(time.monotonic() - began)
            runner.tallies["copy"].rounds = int(second >= round_ends)
            await asyncio.sleep(0)
            return [("f", "0" if second in behind else "1")]

        runner = HabitRunner(Mock(servers=dict.fromkeys("ab", Mock(ask=ask))), [HABITS["copy"]], table_mb << 20)
        await runner.start_consumers()
        await runner.wait_for_backlog()
        await runner.close()
        return round(time.monotonic() - began)

    assert clock.run(measure_wait()) == pytest.approx(expected, abs=1)
