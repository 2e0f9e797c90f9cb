"""Times a fault by the application's traffic, so that the application meets the fault in the same way in each run."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded, NotHeld
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.events.drill import NOT_TESTED
from tuchanka.trials.pair.link import Link
from tuchanka.trials.pair.servers import ADMIN, Servers
from tuchanka.trials.pair.wire import Address, Moment

POLL_S = 0.02
LASTING_S = 1.0
"""A connection that has been idle or busy for so long is taken as it is."""
NEXT_COMMIT_S = 5.0
"""A command gets no strikes, so its failover waits at most this long for its next COMMIT."""
STATISTICS_S = 11.0
"""An idle session reports its statistics after ten seconds."""
STARTS = frozenset({Moment.STATEMENT, Moment.BEGIN})
CHANGED_ROWS = "SELECT sum(tup_inserted + tup_updated + tup_deleted) FROM pg_stat_database WHERE datname <> '{}'"


class NotTested(NotHeld):
    """The application did not get the fault."""

    def __init__(self, what: str, *, hint: str) -> None:
        super().__init__(f"{NOT_TESTED}: {what}", hint=hint)


class NotApplicable(NotTested):
    """The application does nothing that the fault could affect."""


class Aim:
    """Waits in the pair's thread for the application, each time for ``limit_s`` or until it ``has_ended``."""

    def __init__(self, servers: Servers, limit_s: float, has_ended: Callable[[], bool]) -> None:
        self._miss: NotTested | None = None
        self._servers, self._traffic, self._limit_s, self._has_ended = servers, servers.traffic, limit_s, has_ended
        self._held: set[Link] = set()
        self._released = asyncio.Event()
        self._demoted: Address | None = None

    async def hold(self, *, prefers_commit: bool = False, needs_request: bool = False) -> None:
        """Return when the application is connected and between transactions; its requests wait for ``release``.

        With ``prefers_commit``, an application that uses transactions is stopped at its next COMMIT instead.
        """
        if prefers_commit and self._traffic.last_moment in {Moment.BEGIN, Moment.TRANSACTION, Moment.COMMIT}:
            self._hold_at(frozenset({Moment.COMMIT}))
            await self._wait(truth(lambda: bool(self._held)), NEXT_COMMIT_S)
        self._hold_at(STARTS)

        def is_connected() -> bool:
            return bool(self._held) or (not needs_request and any(map(_is_lasting, self._servers.list_links())))

        if not await self._wait(truth(is_connected), self._limit_s) and not self._servers.list_links():
            self.release()
            hint = "keep it working on $DATABASE_URL, or pass a longer --wait"
            raise NotTested("the application had no connection to the primary that could break", hint=hint)
        await self._settle()

    def release(self) -> None:
        """Let the held requests pass."""
        self._servers.intercept(None)
        self._released.set()
        self._held, self._released = set(), asyncio.Event()

    async def wait_for_commit(self, least_s: float) -> None:
        """Let the application work for ``least_s``, and until it has committed a write; then hold it."""
        traffic, primary, question = self._traffic, self._servers.primary, CHANGED_ROWS.format(ADMIN)
        commits, statements, began = traffic.commits, traffic.succeeded.total(), time.monotonic()
        rows = await primary.ask(question)
        self.release()

        async def has_committed() -> bool:
            nonlocal rows
            if traffic.commits > commits:
                return True
            if commits and time.monotonic() - began < STATISTICS_S:  # the statistics may still lack earlier commits
                rows = await primary.ask(question)
                return False
            # Only the statistics show a write in a function, some seconds later.
            return traffic.succeeded.total() > statements and await primary.ask(question) > rows

        await asyncio.sleep(least_s)
        if not await self._wait(has_committed, self._limit_s):
            what = "the application committed no write, so it lost no commit"
            self._miss = NotApplicable(what, hint="this fault needs a client that writes")
        self._hold_at(STARTS)
        await self._settle()

    async def wait_for_stale_read(self, standby: Address) -> None:
        """Wait until the application has read from the lagging standby."""
        if not await self._wait(truth(lambda: self._traffic.succeeded[standby] > 0), self._limit_s):
            what = "the application did not read from the standby while it lagged"
            self._miss = NotTested(what, hint="pass a longer --wait")

    async def end_deaf_listeners(self, demoted: Address, limit_s: float) -> None:
        """End the sessions that would wait in vain for notifications; writers first get time for a refused write."""
        links = self._servers.list_links(demoted)
        writers = [link for link in links if link.dialogue.has_written]
        await self._wait(truth(lambda: not any(link.is_deaf for link in writers)), limit_s)
        for link in links:
            await link.end_if_deaf()

    async def wait_for_demoted(self, demoted: Address, *, is_writer: bool) -> None:
        """Wait for a new session on the demoted primary, unless a session that matters has continued there."""
        self._demoted = demoted
        kept = [link for link in self._servers.list_links(demoted) if link.dialogue.is_logged_in]
        if any(link.dialogue.has_written or not is_writer for link in kept):
            return
        if not await self._wait(truth(lambda: self._traffic.logins + self._traffic.refused > 0), self._limit_s):
            self._miss = _miss_standby()

    def find_miss(self) -> NotTested | None:
        """Return why the application has not got the fault by now."""
        if self._demoted and not self._traffic.replied[self._demoted]:
            return _miss_standby()
        return self._miss

    def _hold_at(self, moments: frozenset[Moment]) -> None:
        async def hold_request(link: Link, moment: Moment) -> None:
            if moment in moments:
                self._held.add(link)
                await self._released.wait()

        self._servers.intercept(hold_request)

    async def _settle(self) -> None:
        """Let the running transactions end, because a commit whose reply is lost is a fault of its own."""

        def is_settled() -> bool:
            links = self._servers.list_links()
            return all(link in self._held or link.dialogue.is_idle or _is_lasting(link) for link in links)

        await self._wait(truth(is_settled), 2 * LASTING_S)

    async def _wait(self, condition: Callable[[], Awaitable[bool]], limit_s: float) -> bool:
        async def is_over() -> bool:
            return self._has_ended() or await condition()

        with suppress(DeadlineExceeded):  # the result says so
            await wait_until(is_over, deadline_s=limit_s, interval_s=POLL_S, what="the application")
        return await condition()


def _is_lasting(link: Link) -> bool:
    return time.monotonic() - link.began_work >= LASTING_S


def _miss_standby() -> NotTested:
    hint = "pass --watch with the time until it uses its old connections"
    return NotTested("the application sent nothing to the read-only server", hint=hint)
