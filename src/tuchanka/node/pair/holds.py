"""Suspends the sessions whose commits wait for a standby that is behind, so that no wait can be cancelled.

PostgreSQL answers a cancelled wait with success, and shows the commit to other sessions. A suspended session takes
the cancellation only when it continues: after the standby has the commit, or when the primary is running alone.
"""

import math
import signal

from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.local_server import Look, Waiter

SLOW_S, LINGER_S = 0.15, 1.0
"""The standby is behind when a commit has waited for ``SLOW_S``, and for ``LINGER_S`` after the last such commit."""
TICK_S = 0.025
"""While the standby is behind, each further waiting session is suspended within this time."""
SILENCE_S = 3.0
"""Without a look for so long, the keeper can't tell which commits the standby has."""


class Holds:
    """``held`` maps the suspended sessions to the LSNs that they wait for."""

    def __init__(self, copy: LocalCopy) -> None:
        self.copy, self.host = copy, copy.host
        self.held: dict[int, int] = {}
        self._since: dict[Waiter, float] = {}
        self._slow_at = self._looked_at = -math.inf

    @property
    def is_active(self) -> bool:
        """Whether each waiting commit is held as soon as it is seen, for which the keeper looks every ``TICK_S``."""
        return bool(self.held) or self.host.read_clock() < self._slow_at + LINGER_S

    def adopt(self) -> None:
        """Take over the sessions that an earlier keeper has left suspended."""
        if self._looked_at == -math.inf:
            self.held, self._looked_at = self.copy.find_held(), self.host.read_clock()

    def note_look(self, look: Look, flushed: int) -> None:
        """Hold the waiting commits beyond the LSN that the standby has flushed, and let the others continue."""
        now = self._looked_at = self.host.read_clock()
        self._since = {waiter: self._since.get(waiter, now) for waiter in look.waiters}
        for pid in [pid for pid, position in self.held.items() if position <= flushed]:
            self._release(pid)
        slow = (pid for (pid, _), since in self._since.items() if now - since >= SLOW_S)
        if self.held or any(self.copy.read_awaited(pid) > flushed for pid in slow):
            self._slow_at = now
        if self.is_active:
            for pid in sorted({pid for pid, _ in look.waiters} - self.held.keys()):
                self._hold(pid, flushed)

    def note_silence(self, *, has_peer: bool) -> None:
        """Let the sessions of a server that stops or has crashed end, which reports no success.

        Without its peer, this node may be replaced at any moment, so no other session continues then.
        """
        gives_up = has_peer and self.host.read_clock() > self._looked_at + SILENCE_S
        for pid in [pid for pid in self.held if gives_up or self.host.read_signals(pid).is_ending]:
            self._release(pid)

    def release_all(self) -> None:
        """Let all sessions continue."""
        self._since, self._slow_at = {}, -math.inf
        for pid in [*self.held]:
            self._release(pid)

    def _hold(self, pid: int, flushed: int) -> None:
        """A session that has left its wait just before the signal may have a lock, so it continues at once."""
        if (position := self.copy.read_awaited(pid)) > flushed:
            self.held[pid] = position
            self.host.send_signal(pid, signal.SIGSTOP)
            if self.copy.read_awaited(pid) != position:
                self._release(pid)

    def _release(self, pid: int) -> None:
        self.host.send_signal(pid, signal.SIGCONT)
        del self.held[pid]
