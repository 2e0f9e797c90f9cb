"""Watches the application's connections through a fault: its traffic, hanging queries, channels and locks."""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from tuchanka.measure.application.attempts import clean_line
from tuchanka.measure.application.environment import mask_secrets
from tuchanka.measure.events.drill import ConnectionsObserved
from tuchanka.trials.pair.link import Link
from tuchanka.trials.pair.servers import Servers
from tuchanka.trials.pair.wire import encode_fatal

SAMPLE_S, HANG_SAMPLE_S = 0.1, 0.5
LASTING_S, LONG_S = 0.5, 5.0
LONGEST_QUERY = 200
LOCKS = """SELECT array(
  SELECT 'advisory lock ' || CASE objsubid WHEN 1 THEN (classid::int8 << 32 | objid::int8)::text
                                           ELSE format('(%s, %s)', classid::int4, objid::int4) END
    FROM pg_locks JOIN pg_stat_activity USING (pid)
   WHERE locktype = 'advisory' AND granted AND backend_type = 'client backend' AND (state = 'idle' OR {}))"""


@dataclass
class SessionState:
    """Compares the channels and locks before and after a fault. Pure.

    A name begins with its kind. The application must restore what it has held for ``LASTING_S`` at the fault, and
    has never released. Names may contain the ID of a job or a connection, so a new name of the same kind replaces
    a ``missing`` name once it has been held about as long.
    """

    missing: dict[str, float] = field(default_factory=dict)
    replaced: dict[str, str] = field(default_factory=dict)
    _held_since: dict[str, float] = field(default_factory=dict)
    _released: set[str] = field(default_factory=set)
    _known: set[str] = field(default_factory=set)

    def add_sample(self, now: float, names: Iterable[str]) -> None:
        """Take everything that the application holds on the primary."""
        held_since = {name: self._held_since.get(name, now) for name in sorted(names)}
        self._released |= self._held_since.keys() - held_since.keys()
        self._held_since = held_since
        for name in held_since:
            self.missing.pop(name, None)
            self.replaced.pop(name, None)
        for old, age_s in list(self.missing.items()):
            for new in sorted(held_since.keys() - self._known):
                if new.split()[0] == old.split()[0] and now - held_since[new] >= 0.75 * min(age_s, LONG_S):
                    self.replaced[old] = new
                    self._known.add(new)
                    del self.missing[old]
                    break

    def note_fault(self, now: float) -> None:
        """Expect the lasting names in later samples."""
        ages = {name: now - since for name, since in self._held_since.items() if name not in self._released}
        self.missing = {name: age_s for name, age_s in ages.items() if age_s >= LASTING_S}
        self._known = {*self._held_since, *self._released}


class Monitor:
    """Samples a pair; its coroutines must run in the pair's thread.

    ``longest_wait_s`` is None while no connection waits for a dead server.
    """

    def __init__(self, servers: Servers) -> None:
        self._servers = servers
        self.state = SessionState()
        self.longest_wait_s: float | None = None
        self._waiting_since: dict[Link, float] = {}

    async def sample(self, trial: int) -> ConnectionsObserved:
        """Return the state of the application's connections."""
        servers, primary = self._servers, self._servers.primary
        # pg_locks doesn't tell a session's lock from a transaction's, but an idle session has no transaction.
        locks = await primary.ask(LOCKS.format(servers.traffic.takes_session_locks))
        links = servers.list_links()
        now = time.monotonic()
        self.state.add_sample(now, [*locks, *(f"LISTEN {name}" for link in links for name in link.dialogue.channels)])
        stalled = describe_stalled(servers)
        self._waiting_since = {link: self._waiting_since.get(link, now) for link, what in stalled.items() if what}
        self.longest_wait_s = max((now - since for since in self._waiting_since.values()), default=None)
        demoted = sum(link.server not in {None, primary.address} for link in servers.application.links)
        return ConnectionsObserved(
            now,
            trial,
            statements=servers.count_statements(),
            waiting=[stalled[link] for link in self._waiting_since],
            stale=len(stalled) - len(self._waiting_since) + demoted,
            missing=[clean_line(name) for name in self.state.missing],
            replaced={clean_line(old): clean_line(new) for old, new in self.state.replaced.items()},
        )


async def end_hangs(servers: Servers, get_limit_s: Callable[[], float], report: Callable[[str], None]) -> None:
    """Report each wait for a dead server that exceeds a limit, and end it with an error; run until cancelled."""
    since: dict[Link, float] = {}
    while True:
        await asyncio.sleep(HANG_SAMPLE_S)
        now, limit_s, stalled = time.monotonic(), get_limit_s(), describe_stalled(servers)
        since = {link: since.get(link, now) for link, what in stalled.items() if what}
        if overdue := [stalled[link] for link, began in since.items() if now - began >= limit_s]:
            text = f"a connection has waited {limit_s:g} s for the dead primary, in: {overdue[0]}"
            report(f"{text}; give the client a timeout, or raise the pair's hang_s")
            for link in stalled:  # a pool's other connections would hang in turn
                await link.end(encode_fatal("08006", f"tuchanka: {text}"))


def quote_query(link: Link) -> str:
    """Return a connection's latest query as one short line without secrets."""
    return clean_line(mask_secrets(link.dialogue.query))[:LONGEST_QUERY]


def describe_stalled(servers: Servers) -> dict[Link, str]:
    """Return the application's open connections to dead servers, each with what it waits for, if it waits."""
    found = {}
    for proxy in servers.entrances:
        for link, unacknowledged in proxy.list_stalled().items():
            query = quote_query(link)
            if not link.dialogue.is_logged_in:
                found[link] = "the login"
            elif link.dialogue.is_waiting:
                found[link] = query or "an empty query"
            elif unacknowledged:  # the packets were dropped, so the text is unknown
                found[link] = f"the query after {query or 'the login'}"
            else:
                found[link] = ""
    return found
