"""One measurement, from the first beat to the last count."""

import asyncio
import os
import sys
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from psycopg import pq

from tuchanka import __version__
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.analysis.beats import STABLE_S
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.analysis.outages import HANGING_S, PRIMARY, as_write, is_fresh
from tuchanka.measure.application.environment import environment_for
from tuchanka.measure.application.program import Application, Oversight, run_application
from tuchanka.measure.client.beat import Tick, stopped_before, ticks
from tuchanka.measure.client.connection import Deadline
from tuchanka.measure.client.identity import ABOUT, About
from tuchanka.measure.client.pool import Connections, asked
from tuchanka.measure.client.streams import Node, Reader, Stream, Writer
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.drill import Attempt
from tuchanka.measure.events.kinds import (
    Clock,
    Event,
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
EFFECT_S = 120.0
PAGES = "SC_PHYS_PAGES" in os.sysconf_names
COUNT_S, AWAY_COUNT_S, HURRIED_S = 10.0, 5.0, 1.0
# An outage is over without fresh reads when they stay away for so long.
READS_S = 60.0
# Beats that are surely over are folded together.
FOLD_EVERY_S, FOLD_AGE_S = 30.0, 15.0
CLOCK_EVERY_S = 60.0


class Screen(Protocol):
    """Where people read along."""

    def say(self, line: str) -> None:
        """Print a permanent line, unlike the status line, which is overwritten."""

    def show(self, status: str) -> None:
        """Replace the status line."""


@dataclass(frozen=True, slots=True)
class MeasureOptions:
    """What is to be measured, and how.

    ``command`` is run in each of ``rounds``, ``heal`` after it; ``fault`` is what that is called. ``again`` is the
    command line that repeats it all, without any password. With ``read_only`` a beat asks for a primary instead.
    Every ``reconnect``-th write has a new connection.

    The ``application`` connects by ``application_conninfo``, or as the heartbeat does; with ``own_server`` it
    inherits none of libpq's variables. It also gets ``variables``. The service is steady after ``stable_s`` without
    a failure. A round waits ``effect_s`` for the command's effect (0: none is required). With ``expects_loss``, only
    the RPO limits the loss. ``note`` is printed first, and is shown in the report.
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
    application: Application | None = None
    application_conninfo: str = field(default="", repr=False)
    own_server: bool = False
    variables: dict[str, str] = field(default_factory=dict, repr=False)
    objectives: Objectives = field(default_factory=Objectives)
    expects_loss: bool = False
    stable_s: float = STABLE_S
    effect_s: float = EFFECT_S
    note: str = ""
    is_simulated: bool = False


class Session:
    """A measurement under way. ``stop`` ends it; with ``hurry`` nothing is waited for any more.

    ``on_beat`` gets each write, role and attempt at once. ``disturbed_at`` is when anything last failed or changed.
    """

    def __init__(self, options: MeasureOptions, keep: Callable[[Event], None], screen: Screen) -> None:
        self.options, self.screen = options, screen
        self.stop, self.hurry = asyncio.Event(), asyncio.Event()
        self.commits, self.outages = Commits(), Outages()
        self.over: list[Over] = []
        self.reads = {name: Reads() for name, _ in options.reads}
        self.application = ApplicationWatch()
        self.oversight = Oversight()
        self.on_beat: Callable[[Event], None] = lambda _: None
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
            may_lose=options.expects_loss or options.objectives.limits_loss,
        )
        self._pauses = Pauses(options.rate, keep, screen.say, self.visit.connections.renew)
        self._writes_to = self._told = ""
        self.failed_at = self.disturbed_at = -1.0
        self._application_failed_at: float | None = None
        self._headed = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._telling = asyncio.Lock()

    def _served(self, server: str) -> None:
        """Note which server committed a write; if it is a new one, schedule a message about the new primary."""
        if server != self._writes_to:
            self._writes_to, self.disturbed_at = server, time.monotonic()
            if self._told:
                self._begin(self._tell_change(server))

    async def _tell_change(self, server: str) -> None:
        """After a delay, report that writes go to a new server, unless an outage has reported or will report that."""
        await asyncio.sleep(DEADLINE_S + SETTLE_S)
        async with self._telling:
            if self._told != server == self._writes_to and self.outages.since is None:
                before = self.servers.known.get(self._told)
                self.trials.hit(time.monotonic(), self.servers.name(self._told, self.options.name))
                lost, after = await self.count(), await self._who()
                loss = "unknown loss" if lost is None else f"{lost:,} lost"
                change = words.moved(before, after)
                self.screen.say(words.stamp(f"another primary, and no write failed: {loss}, {change}"))

    # The course.

    async def measure(self, about: About) -> None:
        """Send test writes and reads until the duration is over or ``stop`` is set; ``about``: the first primary."""
        rate = self.options.rate if self.options.read_only else await self.visit.warm_up(self.options.rate)
        if rate < self.options.rate:
            duration = words.brief(self.visit.answers_in_s)
            self.screen.say(f"a write takes {duration}, so the rate is {rate:.1f} per second")
        now = time.monotonic()
        self._writes_to = self._told = about.server
        self._keep(Clock(now, time.time()))
        self._keep(_run_started(self.options, about))
        application = self.options.application
        kind, options = application.kind if application else "", self.options
        self._keep(options.objectives.to_event(now, kind, options.note, is_simulated=options.is_simulated))
        self.trials.begin(now, self.primary)
        streams = _streams(self.options, self.visit, self.servers)
        housekeeping = asyncio.create_task(self._look_after())
        try:
            async with self._run_application():
                async for tick in ticks(rate, self.options.duration_s, self.stop):
                    self._pauses.note(tick)
                    self.outages.begin(tick.seq, tick.due)
                    for stream in streams:
                        self._begin(self._beat(stream, tick, first=stream is streams[0]))
                self.stop.set()  # no trial or round may begin while the application is being stopped
            while self._tasks:  # an outage that ends now is told, too
                await asyncio.gather(*self._tasks)
        finally:
            for task in (housekeeping, *self._tasks):
                task.cancel()
            (result,) = await asyncio.gather(housekeeping, return_exceptions=True)
            for stream in streams[1:]:
                await stream.connections.close()
            self._thinner.flush()
        if isinstance(result, Exception):
            raise result

    def _run_application(self) -> AbstractAsyncContextManager[None]:
        """Return a context in which the user's application runs and reports its attempts; a no-op without one."""
        options = self.options
        if options.application is None:
            return nullcontext()
        conninfo = options.application_conninfo or options.target.conninfo
        environment = environment_for(conninfo, own_server=options.own_server) | options.variables
        return run_application(
            options.application,
            environment,
            options.name,
            self.take_attempt,
            rate=options.rate,
            oversight=self.oversight,
        )

    def take_attempt(self, attempt: Attempt) -> None:
        """Record an attempt of the user's application, and print when the application starts, fails or recovers."""
        watch = self.application
        started, outage = watch.has_succeeded, watch.current
        watch.feed(attempt)
        self._thinner.feed(attempt)
        self.on_beat(attempt)
        if attempt.outcome != "ok":
            self.disturbed_at = attempt.t
            if outage is None:
                self._application_failed_at = attempt.due
                self.screen.say(words.stamp(f"the application fails: {attempt.error}", attempt.due))
        elif not started:
            self.screen.say(words.stamp("the application succeeded for the first time", attempt.t))
        elif outage and watch.current is None:
            self.screen.say(words.application_back(watch.outages[-1]))

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        """Run ``work`` as a background task, which the measurement awaits before it ends."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _beat(self, stream: Stream, tick: Tick, *, first: bool) -> None:
        """Send one stream's probe for a tick, and record the results; the ``first`` stream defines outages."""
        events = await stream.beat(tick.seq, tick.due, Deadline(DEADLINE_S))
        if first and not events:
            self.outages.end(tick.seq, None)
        for event in events:
            if isinstance(event, Write):
                self._take(event)
                continue
            self._thinner.feed(event)
            if isinstance(event, RoleProbe):
                self._take_role(event)
            elif isinstance(event, Read) and event.vip != PRIMARY:
                self.reads[event.vip].feed(event)
                if not is_fresh(event):
                    self.disturbed_at = event.t
            elif isinstance(event, Read):
                self._take(as_write(event, tick.seq))

    def _take_role(self, probe: RoleProbe) -> None:
        self.on_beat(probe)
        if self.servers.roles.get(probe.node) != probe.role:
            self.disturbed_at = probe.t
        if primaries := self.servers.note_role(probe):
            self.screen.say(words.stamp(f"TWO PRIMARIES: {' and '.join(primaries)} accept writes"))

    def _take(self, write: Write) -> None:
        """Record a test write's outcome, and schedule the report of each outage that it ends."""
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
        if not good or write.t - write.sent >= HANGING_S:
            self.disturbed_at = write.t
        self.on_beat(write)
        if not self.options.read_only:
            self._thinner.feed(write)
        for over in self.outages.end(write.seq, write):
            self.over.append(over)
            self._begin(self._tell(over))

    async def _ask_why(self) -> None:
        """Query and store the wait event of this run's hanging commits; an unreachable server leaves it unknown."""
        answer, _ = await asked(self.visit.questions, self.visit.table.hanging, Deadline(DEADLINE_S))
        if answer.rows and self.outages.since is not None:
            self.servers.waits_for = answer.rows[0][1] or ""

    # Telling, counting.

    async def _tell(self, over: Over) -> None:
        """Print an outage that has ended, with the commits lost and the primaries before and after it."""
        self.trials.hit(over.outage.began, self.servers.name(self._told, self.options.name))
        async with self._telling:
            before = self.servers.known.get(self._told)
            lost, after = await self.count(), await self._who()
        if not self._headed:
            self._headed = True
            self.screen.say(words.HEAD)
        self.screen.say(words.outage(over, lost, before, after))
        for line in self.servers.explain(over.outage.began, before.name if before else ""):
            self.screen.say(line)

    async def _who(self) -> Server | None:
        """Query the primary, note it as reported, and return it; without an answer, return the last one reported."""
        answer, connection = await asked(self.visit.asks, ABOUT, Deadline(FIRST_S))
        if answer.rows and connection:
            self.servers.meet(connection, About.of(answer.rows[0]))
            self._told = self._writes_to = About.of(answer.rows[0]).server
        return self.servers.known.get(self._told)

    async def count(self) -> int | None:
        """Check the stored test writes; return how many acknowledged ones are newly lost, or None if unknown."""
        if self.options.read_only:
            return None
        up_to = self.outages.settled
        stored = await self.visit.count(COUNT_S)
        if stored is None:
            return None
        self.trials.counted(time.monotonic(), up_to, stored)
        return self.commits.compare(stored, up_to)

    def judged(self, found: TransactionsJudged | None) -> None:
        """Record and print the verdict on the workload's transactions, if there is one."""
        if found:
            self._keep(found)
            for line in words.transactions(found):
                self.screen.say(line)

    async def finish(self) -> bool:
        """Count the stored writes a last time, remove the test table, and return whether nothing is left behind."""
        now, up_to, since = time.monotonic(), self.commits.up_to, self.outages.since
        if since is not None:
            self.trials.hit(since, self.primary)
        self._note_application_outage()
        if self.options.read_only:
            self.trials.end(now, self.problem)
            self.trials.complete(now)
            await self.visit.close()
            return True
        if since is not None:
            self.screen.say(words.away_at_the_end(now - since, self.servers.waits_for, AWAY_COUNT_S))
        stored = await run_until(self.visit.count(COUNT_S if since is None else AWAY_COUNT_S), self.hurry)
        if stored is not None:
            self.commits.compare(stored, up_to)
        self.trials.end(now, self.problem)
        if stored is not None:
            self.trials.last_count(time.monotonic(), up_to, stored)
        self._keep(Clock(time.monotonic(), time.time()))
        self.trials.complete(time.monotonic())
        is_removed = await run_until(self.visit.leave(COUNT_S if stored is not None else DEADLINE_S), self.hurry)
        is_removed = is_removed or await self.visit.leave(HURRIED_S)
        await self.visit.close()
        self.counted = stored is not None
        return is_removed

    # What goes on beside the beats.

    async def _look_after(self) -> None:
        """Each second, show the status; also record the clock, compact the test table, and end recovered trials."""
        clock = fold = time.monotonic()
        while not await stopped_before(time.monotonic() + 1.0, self.stop):
            now = time.monotonic()
            application = self.application if self.options.application else None
            self.screen.show(words.status(self.commits, self.outages.since, now, application))
            if now - clock >= CLOCK_EVERY_S:
                clock = now
                self._keep(Clock(now, time.time()))
            settled_until = self.outages.known_until(now)
            calm = settled_until - self.failed_at >= STABLE_S and self.outages.since is None
            if calm and not self.options.read_only and now - fold >= FOLD_EVERY_S:
                fold = now
                old = self.outages.settled - int(FOLD_AGE_S * self.options.rate)
                await asked(self.visit.connections, self.visit.table.fold(old), Deadline(FIRST_S))
            have_reads_settled = not self.stale() or now - self.failed_at > READS_S
            if calm and have_reads_settled and self.application.current is None and not self.options.command:
                self._note_application_outage()
                if self.trials.is_hit:
                    self.trials.stable(settled_until)
                    self.next_trial()

    def _note_application_outage(self) -> None:
        """Make an outage of the application the subject of the trial, unless the database had an outage, too."""
        if self._application_failed_at is not None:
            self.trials.hit(max(self._application_failed_at, self.trials.began), self.primary, "application outage")
            self._application_failed_at = None

    def stale(self) -> list[str]:
        """Return the names of the read endpoints whose reads are not fresh."""
        return [name for name, reads in self.reads.items() if not reads.fresh]

    def next_trial(self) -> None:
        """End the current trial (a period with one outage), and begin the next before any unanswered write."""
        now = self.outages.known_until(time.monotonic())
        self.trials.end(now)
        self.trials.begin(now, self.primary)

    @property
    def primary(self) -> str:
        """The name of the server that the writes go to."""
        return self.servers.name(self._writes_to, self.options.name)


def _streams(options: MeasureOptions, visit: Visit, servers: Servers) -> list[Stream]:
    """Return the probes of each tick: first the primary's, which defines outages, then readers and role probes."""
    connections = visit.connections
    first: Stream
    if options.read_only:
        first = Reader(options.name, PRIMARY, guest.ANSWERS, connections, needs_row=True)
    else:
        write = visit.table.write
        first = Writer(options.name, write, connections, options.reconnect, servers.note_refusal, visit.make_again)
    question = guest.ANSWERS_ANYWHERE if options.read_only else visit.table.newest
    readers = [Reader(options.name, name, question, Connections(to, OTHERS)) for name, to in options.reads]
    called: dict[str, str] = {}
    nodes = [(name, Connections(to, OTHERS, partial(servers.meet, node=name))) for name, to in options.nodes]
    return [first, *readers, *(Node(options.name, name, guest.ROLE, to, called) for name, to in nodes)]


async def run_until[T](work: Coroutine[Any, Any, T], *ends: asyncio.Event) -> T | None:
    """Return the result of ``work``, or cancel it and return None as soon as any of the ``ends`` is set."""
    task = asyncio.create_task(work)
    waits = [asyncio.create_task(end.wait()) for end in ends]
    await asyncio.wait({task, *waits}, return_when=asyncio.FIRST_COMPLETED)
    for pending in (task, *waits):
        pending.cancel()
    await asyncio.gather(task, *waits, return_exceptions=True)
    return None if task.cancelled() else task.result()


def _run_started(options: MeasureOptions, about: About) -> RunStarted:
    return RunStarted(
        time.monotonic(),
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
        records_completion=True,
    )
