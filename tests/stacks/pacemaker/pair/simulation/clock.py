"""Simulated time: a queue of events, and processes that run one at a time until they wait."""

from collections.abc import Callable
from heapq import heappop, heappush
from itertools import count
from typing import Any

from greenlet import GreenletExit, getcurrent, greenlet

Timer = list[Any]
"""The time, a serial number, the owner, the function and its arguments. A cancelled timer has no function."""
START = 1000.0


def cancel(timer: Timer | None) -> None:
    if timer:
        timer[3] = None


class Clock:
    """Events of the same time run in the order in which they were scheduled."""

    def __init__(self) -> None:
        self.now = START
        self.queue: list[Timer] = []
        self.serials = count()
        self.is_interrupted = False

    def run(self, seconds: float, until: Callable[[], object] | None = None) -> bool:
        """Run events until the condition holds or an event interrupts; return false if the time passed first."""
        end, queue = self.now + seconds, self.queue
        self.is_interrupted = bool(until and until())
        while not self.is_interrupted:
            if not queue or queue[0][0] > end:
                self.now = end
                return False
            timer = heappop(queue)
            time, _, owner, function, arguments = timer
            if function is None or owner.has_ended:
                continue
            if owner.is_paused:
                owner.overdue.append(timer)
                continue
            self.now = time
            function(*arguments)
            if until and until():
                break
        return True


class Timers:
    """The events of one program or machine, which pause and end together."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.has_ended = self.is_paused = False
        self.overdue: list[Timer] = []

    def call_later(self, seconds: float, function: Callable[..., object], *arguments: object) -> Timer:
        clock = self.clock
        timer = [clock.now + seconds, next(clock.serials), self, function, arguments]
        heappush(clock.queue, timer)
        return timer

    def resume(self) -> None:
        self.is_paused = False
        for timer in self.overdue:
            timer[:2] = self.clock.now, next(self.clock.serials)
            heappush(self.clock.queue, timer)
        self.overdue.clear()


class Process:
    """Runs blocking code. An exception of that code leaves ``Clock.run``."""

    def __init__(self, timers: Timers, function: Callable[[], object], delay_s: float = 0.0) -> None:
        self.timers = timers
        self.is_killed = self._can_wake = False
        self.stalled_until = 0.0
        self._greenlet = greenlet(function)
        self._timer = timers.call_later(delay_s, self._continue)

    @property
    def is_alive(self) -> bool:
        return not self.is_killed and not self._greenlet.dead

    def sleep(self, seconds: float, *, can_wake: bool = False) -> None:
        if self.is_killed:
            raise GreenletExit
        self._timer, self._can_wake = self.timers.call_later(seconds, self._continue), can_wake
        self._greenlet.parent.switch()

    def wake(self) -> None:
        if self._can_wake:
            cancel(self._timer)
            self._timer, self._can_wake = self.timers.call_later(0, self._continue), False

    def kill(self) -> None:
        self.is_killed, self._can_wake = True, False
        cancel(self._timer)
        if self._greenlet:
            self._greenlet.parent = getcurrent()
            self._greenlet.throw()

    def _continue(self) -> None:
        self._can_wake = False
        if (stall_s := self.stalled_until - self.timers.clock.now) > 1e-9:
            self._timer = self.timers.call_later(stall_s, self._continue)
            return
        self._greenlet.parent = getcurrent()
        self._greenlet.switch()
