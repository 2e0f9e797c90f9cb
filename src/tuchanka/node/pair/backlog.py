"""Tells a standby that is busy with a backlog of WAL from a standby that has stalled. Pure."""

import math

from tuchanka.node.pair.local_server import Look, Replica, Waiter


class Backlog:
    """What the primary's looks have shown of its standby.

    The standby has lacked some WAL for ``unflushed_s``. For ``idle_s``, it has not come closer to confirming the
    oldest waiting commit. That commit ``awaits_replay`` if the standby has flushed it, as with ``remote_apply``.
    """

    def __init__(self) -> None:
        self.unflushed_s, self.idle_s, self.awaits_replay = 0.0, math.inf, False
        self._unconfirmed: tuple[float, int] | None = None
        self._commits: dict[Waiter, int] = {}
        self._standby: Replica | None = None
        self._progressed_at = -math.inf

    def note(self, now: float, look: Look | None, standby: Replica | None) -> None:
        """Take in a look. A server that does not answer shows neither a backlog nor progress."""
        flushed = (standby and standby.flushed) or 0
        if look is None or flushed >= look.flushed:
            self._unconfirmed = None
        elif self._unconfirmed is None or flushed >= self._unconfirmed[1]:
            self._unconfirmed = (now, look.flushed)
        self.unflushed_s = now - self._unconfirmed[0] if self._unconfirmed else 0.0
        if look:
            # A commit is flushed on the primary before it waits, so it lies before the LSN of its first look.
            self._commits = {waiter: self._commits.get(waiter, look.flushed) for waiter in look.waiters}
            self.awaits_replay = min(self._commits.values(), default=math.inf) <= flushed
        if standby and self._standby and self._read_position(standby) > self._read_position(self._standby):
            self._progressed_at = now
        self._standby = standby or self._standby
        self.idle_s = now - self._progressed_at

    def _read_position(self, standby: Replica) -> int:
        return standby.replayed if self.awaits_replay else standby.flushed or 0
