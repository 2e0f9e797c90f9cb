"""Makes a program's timeouts count its polls, so that they pass quickly, and no sooner on a busy host.

This module is also installed on the plain servers.
"""

import asyncio
import math
import os
import time

from tuchanka.node.postgres import long_work

POLL_S, COUNTED_S = 0.7, 6.0
"""A pause between two polls takes the first time, and counts as the second."""
SHORTEST_S, TRANSITION_POLLS = 0.05, 200


def hasten_clock(busy: str, lifetime_s: float = math.inf) -> None:
    """Hasten this process, and end it after its lifetime. Pauses last longer while the file ``busy`` exists."""
    read_clock, sleep, skipped_s = time.monotonic, asyncio.sleep, 0.0

    async def pause(seconds: float) -> None:
        nonlocal skipped_s
        if seconds < SHORTEST_S:
            return await sleep(seconds)
        if skipped_s > lifetime_s:
            os._exit(0)
        real_s = max(POLL_S, seconds / 3)
        target_s = skipped_s + max(seconds, COUNTED_S) - real_s
        await sleep(real_s)
        for _ in range(TRANSITION_POLLS):
            if not os.access(busy, os.F_OK):
                break
            await sleep(SHORTEST_S)
        skipped_s = max(skipped_s, target_s)
        return None

    long_work.MEASURE_EVERY_S = 5 * COUNTED_S  # each measurement starts Python
    asyncio.BaseEventLoop.time = lambda _: read_clock()
    time.monotonic, asyncio.sleep = lambda: read_clock() + skipped_s, pause
