"""A throwaway primary and standby for the tests of an application."""

import math
import warnings
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from os import PathLike
from pathlib import Path

from tuchanka.api.failovers import Cues, Failovers, Outage
from tuchanka.base.errors import InputError
from tuchanka.trials.pair.background import BackgroundPair, run_in_background
from tuchanka.trials.pair.faults import DOWNTIME_S, Timing, find_fault

BACKGROUND_COMMIT_S = 5.0
"""How long ``commit-unanswered`` waits for an application that has connected, if the caller names no action."""


class Pair(Failovers):
    """A primary and a standby behind one loopback port, as returned by ``start_pair``.

    In a failover there is no primary for at least ``downtime_s`` seconds; the attribute may be changed.
    """

    def __init__(self, background: BackgroundPair, downtime_s: float) -> None:
        self.downtime_s = downtime_s
        self._background = background
        self._last: Future[Outage] | None = None

    @property
    def url(self) -> str:
        """The application's connection string, with its password; it stays valid across failovers."""
        return self._background.servers.url

    def _begin(self, fault: str, cues: Cues) -> Future[Outage]:
        from tuchanka.api.pair_outage import measure_failover  # noqa: PLC0415 - a test should get its pair soon

        found = find_fault(fault)
        if not 0 <= self.downtime_s < math.inf:
            raise InputError("downtime_s is out of range", hint="set it to zero or more seconds")
        if self._last and not self._last.done():
            raise InputError("a failover of this pair is still running", hint="wait for its result first")
        if found.caveat:
            warnings.warn(found.caveat, RuntimeWarning, stacklevel=3)
        timing = Timing(self.downtime_s, on_effect=lambda: cues.in_effect.set_result(None))
        if acted := cues.acted:
            timing = replace(timing, has_ended=acted.is_set, is_acting=lambda: not acted.is_set())
        else:
            has_connected = self._background.servers.application.accepted > 0
            timing = replace(timing, commit_s=BACKGROUND_COMMIT_S if has_connected else 0.0, needs_commit=False)
        self._last = self._background.submit(measure_failover(self._background.servers, found, timing))
        return self._last


@contextmanager
def start_pair(*, downtime_s: float = DOWNTIME_S, programs: str | PathLike[str] | None = None) -> Iterator[Pair]:
    """Run a new pair inside a ``with`` block. ``programs`` is the directory of initdb; by default it is searched for.

    Raises:
        TuchankaError: PostgreSQL's server is not installed, or does not start.
    """
    with run_in_background(None if programs is None else Path(programs)) as background:
        yield Pair(background, downtime_s)
