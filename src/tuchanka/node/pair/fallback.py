"""Watches the commits that wait for the standby, and ends their waits on a primary that is running alone."""

import logging
import signal

from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.local_server import LocalServer, Look, Waiter

LOG = logging.getLogger(__name__)
RELOAD_S = 1.0
"""A reload that works has ended all waits within this time."""
REPEAT_RELOAD_S = 3.0
QUIET_S = 5.0
"""A fallback that has failed counts as working after this time without a sign of the failure."""


class Fallback:
    """``failure`` says why commits still wait although the primary is running alone; it is empty if they don't."""

    def __init__(self, copy: LocalCopy, server: LocalServer) -> None:
        self.copy, self.server, self.host = copy, server, copy.host
        self.failure = ""
        self._waiting_since: dict[Waiter, float] = {}
        self._looked_at = self._failed_at = self._reload_at = 0.0
        self._alone_since: float | None = None

    @property
    def longest_wait_s(self) -> float:
        """How long the oldest waiting commit had been seen waiting at the last look."""
        return self._looked_at - min(self._waiting_since.values(), default=self._looked_at)

    def note_waiters(self, look: Look | None) -> None:
        """Note the waiting commits; without a login, the process titles show them.

        The commits of a server that hangs don't count, because the standby has to replace that server.
        """
        waiters = look.waiters if look else self.copy.find_waiters()
        if look is None and waiters and not self.server.is_responsive():
            waiters = frozenset()
        self._looked_at = self.host.read_clock()
        self._waiting_since = {waiter: self._waiting_since.get(waiter, self._looked_at) for waiter in waiters}

    def expect_waits(self) -> None:
        """Note that commits are meant to wait for the standby."""
        self.failure, self._alone_since = "", None

    def enforce(self, look: Look | None) -> None:
        """Cancel the waits that the reload has not ended, and repeat the reload. Only the sole copy may call this.

        A commit whose wait is cancelled succeeds with a warning. A wait that a replica may end gets more time,
        because the signal could hit the session's next statement.
        """
        now = self._looked_at
        if self._alone_since is None:
            self._alone_since = self.host.read_clock()
        if now < self._alone_since + RELOAD_S:
            return
        is_hopeless = bool(self.failure) and not (look and look.replicas)
        limit_s = 0.0 if is_hopeless else RELOAD_S
        overdue = [pid for (pid, _), since in self._waiting_since.items() if now - since > limit_s]
        for pid in overdue:
            self.host.send_signal(pid, signal.SIGINT)
        if overdue or (look and look.standby_names):
            self._failed_at = now
            self._reload_again(look)
        elif now > self._failed_at + QUIET_S:
            self.failure = ""

    def _reload_again(self, look: Look | None) -> None:
        if self._looked_at < self._reload_at:
            return
        self._reload_at = self._looked_at + REPEAT_RELOAD_S
        failure = self._explain_failure(look)
        if failure != self.failure:
            LOG.error("commits still wait for the standby, so their waits are cancelled: %s", failure)
        self.failure = failure
        self.copy.reload_server()

    def _explain_failure(self, look: Look | None) -> str:
        if look is None:
            return "a reload has no effect, and pair-keeper cannot log in"
        if not look.standby_names:
            return "the checkpointer does not reload settings"
        if error := self.server.find_file_error():
            return f"PostgreSQL rejects the reload: {error}"
        return f"synchronous_standby_names is set in {self.server.find_names_source() or 'the command line'}"
