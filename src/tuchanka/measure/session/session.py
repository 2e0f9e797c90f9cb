"""One measurement, from the first beat to the last count."""

import asyncio
import os
import sys
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, TypeVar

from psycopg import pq

from tuchanka import __version__
from tuchanka.measure.analysis.beats import STABLE_S
from tuchanka.measure.client.beat import Tick, stopped_before, ticks
from tuchanka.measure.client.connection import Deadline
from tuchanka.measure.client.identity import ABOUT, About
from tuchanka.measure.client.pool import Connections, asked
from tuchanka.measure.client.streams import Node, Reader, Stream, Writer
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import (
    Clock,
    Event,
    Outcome,
    Read,
    RoleProbe,
    RunStarted,
    TransactionsJudged,
    Write,
)
from tuchanka.measure.session import guest, owner, words
from tuchanka.measure.session.course import Commits, Outages, Over, Reads, Thinner
from tuchanka.measure.session.guest import Table
from tuchanka.measure.session.pauses import Pauses
from tuchanka.measure.session.servers import Server, Servers
from tuchanka.measure.session.trials import Trials
from tuchanka.measure.session.visit import FIRST_S, OTHERS, WRITERS, Visit

DEADLINE_S = 1.0
# After a beat's deadline an outage has been told.
SETTLE_S = 1.0
PRIMARY = "primary"
PAGES = "SC_PHYS_PAGES" in os.sysconf_names
COUNT_S, AWAY_COUNT_S, HURRIED_S = 10.0, 5.0, 1.0
# An outage is over without fresh reads when they stay away for so long.
READS_S = 60.0
# Beats that are surely over are folded together.
FOLD_EVERY_S, FOLD_AGE_S = 30.0, 15.0
CLOCK_EVERY_S = 60.0
T = TypeVar("T")


class Screen(Protocol):
    """Where people read along."""

    def say(self, line: str) -> None:
        """Print a line that stays."""
        ...

    def show(self, status: str) -> None:
        """Show how it is just now."""
        ...


@dataclass(frozen=True, slots=True)
class MeasureOptions:
    """What is to be measured, and how.

    ``command`` is run in each of ``rounds``, ``heal`` after it; ``fault`` is what that is called. ``again`` is the
    command line that repeats it all, without any password. With ``read_only`` a beat asks for a primary instead.
    Every ``reconnect``-th write has a new connection.
    """

    target: Target
    name: str
    run: str
    rate: float = 10.0
    duration_s: float | None = None
    table: str | None = None
    reads: tuple[tuple[str, Target], ...] = ()
    nodes: tuple[tuple[str, Target], ...] = ()
    command: str = ""
    heal: str = ""
    rounds: int = 1
    read_only: bool = False
    reconnect: int = 0
    fault: str = ""
    again: str = ""


class Session:
    """A measurement under way. ``stop`` ends it; with ``hurry`` nothing is waited for any more."""

    def __init__(self, options: MeasureOptions, keep: Callable[[Event], None], screen: Screen) -> None:
        self.options, self.screen = options, screen
        self.stop, self.hurry = asyncio.Event(), asyncio.Event()
        self.commits, self.outages = Commits(), Outages()
        self.over: list[Over] = []
        self.reads = {name: Reads() for name, _ in options.reads}
        self.on_write: Callable[[Write], None] = lambda _: None
        self.problem = ""
        self.counted = False
        self.servers = Servers(by_host=len(options.target.hosts) > 1)
        self.visit = Visit(
            options.target,
            Table.of(options.run, options.table, owner.told(options.run)),
            Connections(options.target, WRITERS, self.servers.meet, self._served, at_once=True),
        )
        self._keep, self._thinner = keep, Thinner(keep)
        self.trials = Trials(
            options.name,
            options.fault,
            [name for name, _ in options.nodes],
            bool(options.reads),
            keep,
            writes=not options.read_only,
        )
        self._pauses = Pauses(options.rate, keep, screen.say, self.visit.connections.renew)
        self._writes_to = self._told = ""
        self.failed_at = -1.0
        self._headed = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._telling = asyncio.Lock()

    def _served(self, server: str) -> None:
        """Note who committed a write; a change that no outage tells of is told by itself."""
        if server != self._writes_to:
            self._writes_to = server
            if self._told:
                self._begin(self._tell_change(server))

    async def _tell_change(self, server: str) -> None:
        await asyncio.sleep(DEADLINE_S + SETTLE_S)
        async with self._telling:
            if self._told != server == self._writes_to and self.outages.since is None:
                before = self.servers.known.get(self._told)
                self.trials.hit(_now(), self.servers.name(self._told, self.options.name))
                lost, after = await self.count(), await self._who()
                self.screen.say(words.changed(lost, before, after))

    # The course.

    async def measure(self, about: About) -> None:
        """Beat until the duration is over or ``stop`` is set."""
        rate = self.options.rate if self.options.read_only else await self.visit.warm_up(self.options.rate)
        if rate < self.options.rate:
            self.screen.say(words.slower(rate, self.visit.answers_in_s))
        now = _now()
        self._writes_to = self._told = about.server
        self._keep(Clock(now, time.time()))
        self._keep(_run_started(self.options, about))
        self.trials.begin(now, self.primary)
        streams = _streams(self.options, self.visit, self.servers)
        chore = asyncio.create_task(self._look_after())
        try:
            async for tick in ticks(rate, self.options.duration_s, self.stop):
                self._pauses.note(tick)
                self.outages.begin(tick.seq, tick.due)
                for stream in streams:
                    self._begin(self._beat(stream, tick, first=stream is streams[0]))
            while self._tasks:  # an outage that ends now is told, too
                await asyncio.gather(*self._tasks)
        finally:
            for task in (chore, *self._tasks):
                task.cancel()
            (result,) = await asyncio.gather(chore, return_exceptions=True)
            for stream in streams[1:]:
                await stream.connections.close()
            self._thinner.flush()
        if isinstance(result, Exception):
            raise result

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _beat(self, stream: Stream, tick: Tick, *, first: bool) -> None:
        events = await stream.beat(tick.seq, tick.due, Deadline(DEADLINE_S))
        if first and not events:
            self.outages.end(tick.seq, None)
        for event in events:
            if isinstance(event, Write):
                self._take(event)
                continue
            self._thinner.feed(event)
            if isinstance(event, RoleProbe):
                if primaries := self.servers.note_role(event):
                    self.screen.say(words.two_primaries(primaries))
            elif isinstance(event, Read) and event.vip != PRIMARY:
                self.reads[event.vip].feed(event)
            elif isinstance(event, Read):
                came: Outcome = "acknowledged" if event.ok else "refused"
                self._take(Write(event.t, event.instance, tick.seq, event.due, event.due, came, event.error))

    def _take(self, write: Write) -> None:
        """Take a write's outcome."""
        if not self.commits.outcomes:
            self.screen.say(words.first(write))
        self.commits.feed(write)
        good = write.outcome == "acknowledged"
        if good:
            self._pauses.waking_until = -1.0
        elif write.t < self._pauses.waking_until:
            self.outages.end(write.seq, None)
            return
        else:
            self.failed_at = write.t
            if write.outcome == "indeterminate" and not self.servers.waits_for:
                self._begin(self._ask_why())
        self.on_write(write)
        if not self.options.read_only:
            self._thinner.feed(write)
        for over in self.outages.end(write.seq, write):
            self.over.append(over)
            self._begin(self._tell(over))

    async def _ask_why(self) -> None:
        """Ask the server what commits wait for; where the way to it has failed, it won't say."""
        answer, _ = await asked(self.visit.questions, self.visit.table.hanging, Deadline(DEADLINE_S))
        if answer.rows and self.outages.since is not None:
            self.servers.waits_for = answer.rows[0][1] or ""

    # Telling, counting.

    async def _tell(self, over: Over) -> None:
        """Count what the primary has now, and say in a line what the outage was."""
        self.trials.hit(over.outage.began, self.servers.name(self._told, self.options.name))
        async with self._telling:
            before = self.servers.known.get(self._told)
            lost, after = await self.count(), await self._who()
        if not self._headed:
            self._headed = True
            self.screen.say(words.HEAD)
        self.screen.say(words.outage(over, lost, before, after))
        for line in self.servers.explain(over.outage.began):
            self.screen.say(line)

    async def _who(self) -> Server | None:
        """Return who is primary now, and remember that it was told."""
        answer, connection = await asked(self.visit.asks, ABOUT, Deadline(FIRST_S))
        if answer.rows and connection:
            self.servers.meet(connection, About.of(answer.rows[0]))
            self._told = self._writes_to = About.of(answer.rows[0]).server
        return self.servers.known.get(self._told)

    async def count(self) -> int | None:
        """Count the commits that are there; return how many more are gone than before, None if that is unknown."""
        if self.options.read_only:
            return None
        up_to = self.outages.settled
        found = await self.visit.count(COUNT_S)
        if found is None:
            return None
        self.trials.counted(_now(), up_to, found)
        return self.commits.compare(found, up_to)

    def judged(self, found: TransactionsJudged | None) -> None:
        """Keep what the transactions beside the beats have shown, and say it."""
        if found:
            self._keep(found)
            for line in words.transactions(found):
                self.screen.say(line)

    async def finish(self) -> bool:
        """Count everything once more, take the table away, and return whether that is gone."""
        now, up_to, since = _now(), self.commits.up_to, self.outages.since
        if since is not None:
            self.trials.hit(since, self.primary)
        if self.options.read_only:
            self.trials.end(now, self.problem)
            await self.visit.close()
            return True
        if since is not None:
            self.screen.say(words.away_at_the_end(now - since, self.servers.waits_for, AWAY_COUNT_S))
        found = await _unless(self.hurry, self.visit.count(COUNT_S if since is None else AWAY_COUNT_S))
        if found is not None:
            self.commits.compare(found, up_to)
        self.trials.end(now, self.problem)
        if found is not None:
            self.trials.last_count(_now(), up_to, found)
        self._keep(Clock(_now(), time.time()))
        gone = await _unless(self.hurry, self.visit.leave(COUNT_S if found is not None else DEADLINE_S))
        gone = gone or await self.visit.leave(HURRIED_S)
        await self.visit.close()
        self.counted = found is not None
        return gone

    # What goes on beside the beats.

    async def _look_after(self) -> None:
        """Show once a second how it is; note the clock, keep the table small, and end trials whose outage is over."""
        clock = fold = _now()
        while not await stopped_before(_now() + 1.0, self.stop):
            now = _now()
            self.screen.show(words.status(self.commits, self.outages.since, now))
            if now - clock >= CLOCK_EVERY_S:
                clock = now
                self._keep(Clock(now, time.time()))
            known = self.outages.known_until(now)
            calm = known - self.failed_at >= STABLE_S and self.outages.since is None
            if calm and not self.options.read_only and now - fold >= FOLD_EVERY_S:
                fold = now
                old = self.outages.settled - int(FOLD_AGE_S * self.options.rate)
                await asked(self.visit.connections, self.visit.table.fold(old), Deadline(FIRST_S))
            whole = not self.stale() or now - self.failed_at > READS_S
            if calm and whole and self.trials.is_hit and not self.options.command:
                self.trials.stable(known)
                self.next_trial()

    def stale(self) -> list[str]:
        """Return where reads aren't fresh."""
        return [name for name, reads in self.reads.items() if not reads.fresh]

    def next_trial(self) -> None:
        """End the trial, and begin the next at the same moment: a beat that isn't answered yet belongs to that."""
        now = self.outages.known_until(_now())
        self.trials.end(now)
        self.trials.begin(now, self.primary)

    @property
    def primary(self) -> str:
        """The name of whom writes go to."""
        return self.servers.name(self._writes_to, self.options.name)


def _streams(options: MeasureOptions, visit: Visit, servers: Servers) -> list[Stream]:
    """Return what beats: first what the outages are told by."""
    own = visit.connections
    reads = [(name, Connections(to, OTHERS)) for name, to in options.reads]
    nodes = [(name, Connections(to, OTHERS, partial(servers.meet, node=name))) for name, to in options.nodes]
    called: dict[str, str] = {}
    asked_nodes = [Node(options.name, name, guest.ROLE, to, called) for name, to in nodes]
    if options.read_only:
        first = Reader(options.name, PRIMARY, guest.ANSWERS, own, needs_row=True)
        return [
            first,
            *(Reader(options.name, name, guest.ANSWERS_ANYWHERE, to) for name, to in reads),
            *asked_nodes,
        ]
    newest = visit.table.newest
    readers = [Reader(options.name, name, newest, to) for name, to in reads]
    writer = Writer(options.name, visit.table.write, own, options.reconnect, servers.note_refusal, visit.make_again)
    return [writer, *readers, *asked_nodes]


async def _unless(hurried: asyncio.Event, work: Coroutine[Any, Any, T]) -> T | None:
    """Return what comes of it, or None if the user doesn't want to wait."""
    task, hurry = asyncio.create_task(work), asyncio.create_task(hurried.wait())
    await asyncio.wait({task, hurry}, return_when=asyncio.FIRST_COMPLETED)
    hurry.cancel()
    if task.done():
        return task.result()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    return None


def _run_started(options: MeasureOptions, about: About) -> RunStarted:
    return RunStarted(
        _now(),
        lab=options.name,
        profile="",
        provider="",
        cores=os.cpu_count() or 0,
        versions={
            "tuchanka": __version__,
            "Python": ".".join(map(str, sys.version_info[:3])),
            "libpq": pq.version_pretty(pq.version()),
            "PostgreSQL": about.version,
        },
        memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") if PAGES else 0,
        command=options.again,
    )


def _now() -> float:
    return asyncio.get_running_loop().time()
