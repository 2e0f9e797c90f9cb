"""The disk space that a base backup needs beside the data: the WAL that the primary writes while it runs."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from tuchanka.base.runner import Runner
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.work_unit import MAX_RATE

RESERVE_BYTES = 256 << 20
"""Stays free whatever the estimate is."""
ASSUMED_RATE = 50 << 20
"""Bytes a second that a copy is expected to reach: half of a link of 1 Gbit/s."""
SAMPLE_S = 2.0
SHORT_COPY_S = 5.0
"""The reserve is enough for a copy that takes no longer."""


async def ask_position(primary: Runner, port: int) -> str:
    """Return the primary's current LSN."""
    return (await psql(primary, port, "select pg_current_wal_lsn()")).stdout.strip()


async def estimate_wal(copied_bytes: int, read_position: Callable[[], Awaitable[str]]) -> int:
    """Return the bytes of WAL that arrive during a copy, from the rate at which the primary writes now."""
    duration_s = copied_bytes / min(MAX_RATE.get() or ASSUMED_RATE, ASSUMED_RATE)
    if duration_s <= SHORT_COPY_S:
        return 0
    # A switch to the next segment advances the LSN by up to 16 MB at once, so the median of three intervals counts.
    rates, position, measured = [], lsn(await read_position()), time.monotonic()
    for _ in range(3):
        await asyncio.sleep(SAMPLE_S / 3)
        before, since = position, measured
        position, measured = lsn(await read_position()), time.monotonic()
        rates.append(max(position - before, 0) / (measured - since))
    return round(sorted(rates)[1] * duration_s)
