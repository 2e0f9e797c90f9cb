"""A replacement for the module ``time`` in programs without asyncio: time passes only when the program sleeps."""

from collections.abc import Callable
from contextlib import suppress
from types import ModuleType

import pytest


class TimeIsUp(Exception):
    """The program has slept as often as the test allows."""


class SteppedTime:
    """Records each sleep, and then calls ``after_sleep``."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *modules: ModuleType) -> None:
        self.now, self.sleeps, self._most_sleeps = 1000.0, list[float](), 10_000
        self.after_sleep: Callable[[], object] = lambda: None
        for module in modules:
            monkeypatch.setattr(module, "time", self)

    def time(self) -> float:
        return self.monotonic()

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.sleeps.append(seconds)
        if len(self.sleeps) >= self._most_sleeps:
            raise TimeIsUp
        self.after_sleep()

    def run_rounds(self, endless: Callable[[], object], rounds: int = 1) -> list[float]:
        """Run an endless loop until it has slept so often, and return the sleeps."""
        self.sleeps, self._most_sleeps = [], rounds
        with suppress(TimeIsUp):
            endless()
        return self.sleeps
