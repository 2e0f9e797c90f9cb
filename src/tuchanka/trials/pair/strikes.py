"""Breaks the application's connections in each state of the protocol, so that no verdict depends on chance.

A failover meets a connection in only one state, and leaks at most one slot of a pool for each running request.
A strike does to a connection what the failover did, but leaves the servers alone, so it can be repeated quickly.

A strike looks like its fault. Idle connections with LISTEN or a session's advisory lock are spared, and successive
strikes inside a transaction take its statements in turn. A state that does not occur within ten successes and three
seconds, or ``--watch``, is reported as not tested.
"""

import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from tuchanka.trials.pair.link import Link
from tuchanka.trials.pair.monitor import quote_query
from tuchanka.trials.pair.servers import Servers
from tuchanka.trials.pair.wire import Moment

VALUES = re.compile(r"'[^']*'|\w*\d\w*")
TAKES_SESSION_STATE = re.compile(r"\blisten\b|advisory_lock", re.IGNORECASE)
Break = Callable[[Link, Moment], Awaitable[None]]


@dataclass
class Schedule:
    """Chooses the requests to strike: one for each moment in a round, and a moment's statements in turn. Pure."""

    pending: set[Moment] = field(default_factory=set)
    counts: Counter[Moment] = field(default_factory=Counter)
    _absent: set[Moment] = field(default_factory=set)
    _struck: set[tuple[Moment, str]] = field(default_factory=set)
    _spared: set[tuple[Moment, str]] = field(default_factory=set)

    def begin_round(self) -> None:
        """Await each moment again, except those that did not come in an earlier round."""
        self._absent |= self.pending
        self.pending = set(Moment) - self._absent
        self._spared.clear()

    def choose(self, moment: Moment, query: str = "") -> bool:
        """Return whether to strike a request, and count the strike."""
        if moment not in self.pending:
            return False
        statement = moment, VALUES.sub("", query)
        if query and statement in self._struck:
            if statement not in self._spared:
                self._spared.add(statement)
                return False
            self._struck = {struck for struck in self._struck if struck[0] is not moment}  # each has had its turn
        self._struck.add(statement)
        self.pending.remove(moment)
        self.counts[moment] += 1
        return True


class Striker:
    """Strikes once each time that it is armed. Its coroutines must run in the pair's thread.

    ``latest`` describes the strikes since it was armed, and ``struck_at`` is the time of the last strike.
    """

    def __init__(self, servers: Servers, break_link: Break) -> None:
        self.schedule = Schedule()
        self.is_armed = False
        self.latest: list[str] = []
        self.struck_at = 0.0
        self._servers, self._break_link = servers, break_link

    async def arm(self) -> None:
        """Strike at the next pending moment."""
        self.is_armed = True
        self._servers.intercept(self._check_request)
        await self.strike_idle()

    async def disarm(self) -> None:
        """Let all requests pass."""
        self.is_armed = False
        self._servers.intercept(None)

    async def strike_idle(self) -> None:
        """Break the idle connections, if that is pending. The failover has tested those with channels and locks."""
        readers = self._servers.replica.links  # they lead to the promoted server, but the fault spares them
        idle = [link for link in self._servers.list_links() if link.dialogue.is_idle and link not in readers]
        links = [link for link in idle if not link.dialogue.channels and not link.dialogue.takes_session_locks]
        if self.is_armed and links and self.schedule.choose(Moment.IDLE):
            self._note(Moment.IDLE)
            for link in links:
                await self._break_link(link, Moment.IDLE)

    async def _check_request(self, link: Link, moment: Moment) -> None:
        dialogue = link.dialogue
        # Most applications log in only after a strike. A failover breaks that attempt, too.
        if not (self.is_armed or moment is Moment.LOGIN) or TAKES_SESSION_STATE.search(dialogue.query):
            return
        if self.schedule.choose(moment, dialogue.previous_query if moment is Moment.COMMIT else dialogue.query):
            self._note(moment, quote_query(link) if moment in {Moment.STATEMENT, Moment.TRANSACTION} else "")
            await self._break_link(link, moment)

    def _note(self, moment: Moment, query: str = "") -> None:
        text = f"{moment.value} ({query})" if query else moment.value
        self.latest = [text] if self.is_armed else [*self.latest, text]
        self.struck_at = time.monotonic()
        self.is_armed = False
