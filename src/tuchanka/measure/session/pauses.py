"""When it was this computer that paused, and not the server: it was busy, or it slept."""

import time
from collections.abc import Callable

from tuchanka.measure.client.beat import Tick
from tuchanka.measure.events.kinds import Event, RecorderLate
from tuchanka.measure.session.words import brief, stamp

# Pauses of our own are told from here on, all of so many seconds together.
LATE_S, PAUSE_S, PAUSES_S = 0.1, 1.0, 10.0
# After a sleep the network takes a while.
WAKING_S = 30.0
# Goes on while the computer sleeps; CLOCK_MONOTONIC of Python doesn't.
SLEEPLESS = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class Pauses:
    """Notes and tells them. ``wake`` is called after a sleep; until ``waking_until`` a failure may be ours."""

    def __init__(
        self, rate: float, keep: Callable[[Event], None], say: Callable[[str], None], wake: Callable[[], None]
    ) -> None:
        """``rate`` is ticks a second; ``keep`` records an event, ``say`` prints, ``wake`` is called after a sleep."""
        self._rate, self._keep, self._say, self._wake = rate, keep, say, wake
        self.waking_until = self._paused_at = -1.0
        self._slept: float | None = None
        self._busy_s = 0.0

    def note(self, tick: Tick) -> None:
        """Detect whether this computer slept or lagged before a tick of the measurement; record and report that."""
        slept = time.clock_gettime(SLEEPLESS) - time.monotonic()
        if self._slept is None:
            self._slept = slept
        if slept - self._slept > PAUSE_S:
            self._say(stamp(f"this computer slept for {brief(slept - self._slept)}: that period was not measured"))
            self._keep(RecorderLate(tick.now, "sleep", tick.due))
            self._wake()
            self.waking_until = tick.now + WAKING_S
        elif tick.now - tick.due > max(LATE_S, 1 / self._rate):
            self._keep(RecorderLate(tick.now, "tick", tick.due))
            self._busy_s += tick.now - tick.due
        if self._busy_s >= PAUSE_S and tick.now - self._paused_at > PAUSES_S:
            busy = f"this computer was too busy for {brief(self._busy_s)}"
            self._say(stamp(f"{busy}: the figures may be wrong by that amount"))
            self._busy_s, self._paused_at = 0.0, tick.now
        self._slept = slept
