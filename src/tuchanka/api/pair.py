"""A throwaway primary and standby for the tests of an application."""

import math
import warnings
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from os import PathLike
from pathlib import Path

from tuchanka.api.failovers import Cues, Failovers, Outage
from tuchanka.base.errors import InputError
from tuchanka.trials.pair.background import BackgroundPair, run_in_background
from tuchanka.trials.pair.faults import DOWNTIME_S, Timing, find_fault
from tuchanka.trials.pair.monitor import describe_stalled, end_hangs
from tuchanka.trials.pair.options import ServerOptions

HANG_S = 90.0
BACKGROUND_COMMIT_S = 5.0
"""How long ``commit-unanswered`` waits for an application that has connected, if the caller names no action."""


class Pair(Failovers):
    """A primary and a standby behind one loopback port, as returned by ``start_pair``.

    In a failover there is no primary for at least ``downtime_s`` seconds. A connection that has waited ``hang_s``
    for a dead primary gets an error, and is described in ``hangs``. Both times may be changed.
    """

    def __init__(self, background: BackgroundPair, downtime_s: float) -> None:
        self.downtime_s = downtime_s
        self._background = background
        self._last: Future[Outage] | None = None
        self.hang_s = HANG_S
        self.hangs: list[str] = []
        background.submit(end_hangs(background.servers, lambda: self.hang_s, self.hangs.append))

    @property
    def url(self) -> str:
        """The application's connection string, with its password; it stays valid across failovers."""
        return self._background.servers.url

    @property
    def replica_url(self) -> str:
        """The connection string of the standby. It leads to the promoted server until the next fault."""
        return self._background.servers.replica_url

    @property
    def multihost_url(self) -> str:
        """The connection string that lists both nodes, with ``target_session_attrs=read-write``."""
        return self._background.servers.multihost_url

    @property
    def node_ports(self) -> tuple[int, ...]:
        """The loopback port of each node; the first node begins as the primary."""
        return tuple(node.port for node in self._background.servers.nodes)

    async def _list_doubts(self) -> list[str]:
        """Return the reasons why a test that has failed over may have passed wrongly."""
        servers, last = self._background.servers, self._last
        if last is None or not last.done() or last.exception():
            return []
        if not servers.has_met_a_fault:
            return ["nothing was tested: the application did not connect to the pair's url before the fault"]
        waiting = filter(None, describe_stalled(servers).values())
        doubts = [f"a connection still waits for the dead primary, in: {query}" for query in waiting]
        if not servers.traffic.replied:
            doubts.append("the recovery was not tested: the application did not use the pair after the last fault")
        return doubts

    def _begin(self, fault: str, cues: Cues) -> Future[Outage]:
        from tuchanka.api.pair_outage import measure_failover  # noqa: PLC0415 - a test should get its pair soon

        found, servers = find_fault(fault), self._background.servers
        if not 0 <= self.downtime_s < math.inf:
            raise InputError("downtime_s is out of range", hint="set it to zero or more seconds")
        if not self.hang_s > 0:
            raise InputError("hang_s is out of range", hint="set it to a positive number of seconds")
        if self._last and not self._last.done():
            raise InputError("a failover of this pair is still running", hint="wait for its result first")
        if found.caveat:
            warnings.warn(found.caveat, RuntimeWarning, stacklevel=3)
        timing = Timing(self.downtime_s, on_effect=lambda: cues.in_effect.set_result(None))
        if acted := cues.acted:
            timing = replace(timing, has_ended=acted.is_set, is_acting=lambda: not acted.is_set())
        else:
            has_connected = servers.has_met_a_fault or servers.traffic.logins > 0
            timing = replace(timing, commit_s=BACKGROUND_COMMIT_S if has_connected else 0.0, needs_commit=False)
        self._last = self._background.submit(measure_failover(servers, found, timing))
        return self._last


@contextmanager
def start_pair(
    *,
    downtime_s: float = DOWNTIME_S,
    programs: str | PathLike[str] | None = None,
    settings: Mapping[str, object] | None = None,
    locale: str = "C",
    tls: bool = False,
) -> Iterator[Pair]:
    """Run a new pair inside a ``with`` block. ``programs`` is the directory of initdb; by default it is searched for.

    Both servers get the ``settings`` and the ``locale``; with ``tls`` they require TLS. The block ends with a
    ``RuntimeWarning`` if the application has not used the pair before and after a fault, or has hung.

    Raises:
        TuchankaError: PostgreSQL's server is not installed, or does not start.
    """
    options = ServerOptions(settings or {}, locale, tls)
    with run_in_background(None if programs is None else Path(programs), options) as background:
        pair = Pair(background, downtime_s)
        yield pair
        doubts = background.submit(pair._list_doubts()).result()  # noqa: SLF001 - this function is its constructor
    for doubt in pair.hangs or doubts:
        _warn_of_doubt(doubt)


def _warn_of_doubt(text: str) -> None:
    """Warn of a test that may have passed wrongly. Only a filter that names ``RuntimeWarning`` fails that test."""
    try:
        warnings.warn(text, RuntimeWarning, stacklevel=4)
    except RuntimeWarning as warning:
        if any(action == "error" and category is RuntimeWarning for action, _, category, _, _ in warnings.filters):
            raise
        warnings.showwarning(warning, RuntimeWarning, __file__, 0)
