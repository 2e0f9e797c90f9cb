"""The course of a trial on a pair: wait for the application, inject the fault, and record what the pair has seen."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import psycopg

from tuchanka.base.errors import DeadlineExceeded, NotHeld
from tuchanka.base.waiting import UNLIMITED_S, wait_until, within
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.application.attempts import START_S, clean_line
from tuchanka.measure.application.program import Oversight
from tuchanka.measure.application.transcript import Transcript
from tuchanka.measure.application.waiting import wait_for_start
from tuchanka.measure.events.drill import ApplicationLogged, Attempt, ConnectionsObserved, KeysCompared
from tuchanka.measure.events.kinds import Event
from tuchanka.measure.session import words
from tuchanka.measure.session.rounds import Rounds
from tuchanka.measure.session.session import Screen, Session
from tuchanka.trials.pair.aim import Aim, NotApplicable, NotTested
from tuchanka.trials.pair.background import BackgroundPair
from tuchanka.trials.pair.command import SILENT_S, Command, follow, require_success, run_command, run_to_end
from tuchanka.trials.pair.exits import Ending, has_exited, judge_ending
from tuchanka.trials.pair.faults import LISTENER_S, PairFault, Timing, fail_over
from tuchanka.trials.pair.monitor import SAMPLE_S, Monitor
from tuchanka.trials.pair.strikes import Striker
from tuchanka.trials.pair.wire import Moment

FIRST_CONNECTION_S = 10.0
"""How long an application may report successes before it connects."""
PAUSES = 10
"""A slow application gets so many of its own pauses to recover: each connection of a pool may fail once."""
EXAMPLES = 3
QUIET_SUCCESSES, QUIET_S = 10, 3.0
"""A moment that does not come within so many successes and seconds is no part of the application's work."""
CONNECT = "make it connect to $DATABASE_URL"


@dataclass(frozen=True, slots=True)
class TrialPlan:
    """The options of ``tuchanka try`` that shape a trial; ``keys`` is a query, and ``strikes`` counts rounds."""

    fault: PairFault
    after_s: float
    downtime_s: float
    wait_s: float
    watch_s: float = 0.0
    command: Command | None = None
    check: Command | None = None
    keys: str = ""
    strikes: int | None = None


class PairTrial(Rounds):
    """The only round of a session on a pair. A trial that was interrupted has no result.

    ``keep`` adds an event to the history. ``can_finish`` tells whether the client exits within some seconds on new
    servers, without any fault.
    """

    def __init__(
        self,
        session: Session,
        pair: BackgroundPair,
        plan: TrialPlan,
        keep: Callable[[Event], None],
        screen: Screen,
        *,
        can_finish: Callable[[float], Awaitable[bool]],
    ) -> None:
        super().__init__(session)
        self.was_interrupted = self.is_applicable = True
        self._pair, self._servers, self._plan, self._keep, self._screen = pair, pair.servers, plan, keep, screen
        self._monitor = Monitor(pair.servers)
        self._seen = ConnectionsObserved(0.0, 0)
        self._injected = self._back = math.inf
        self._wait_s = plan.wait_s
        self._aim: Aim | None = None
        self._strikes: dict[str, int] = {}
        self._fatal_strike = ""
        self._finished_in_round = 0
        self._can_finish, self._started = can_finish, time.monotonic()
        self._transcript = Transcript(keeps_keys=bool(plan.keys))
        session.oversight = Oversight(self._transcript.add_line, self._is_silence_a_failure, UNLIMITED_S)

    async def run_round(self, number: int, name: str) -> bool:
        """Run the trial of the fault ``name``; return whether the application, if any, works at the end.

        The application's log is recorded under the round's ``number``, however the trial ends.
        """
        self.was_interrupted = False
        try:
            return await self._run()
        except asyncio.CancelledError:
            self.was_interrupted = True
            self.session.problem = f"the trial of {name} was interrupted"
            raise
        except NotHeld as error:
            self.is_applicable = not isinstance(error, NotApplicable)
            if self._injected == math.inf and not isinstance(error, NotTested):
                raise NotTested(error.what, hint=error.hint) from None
            raise
        finally:
            if lines := self._transcript.list_lines(self._servers.password):
                self._keep(ApplicationLogged(time.monotonic(), number, [words.stamp(text, t) for t, text in lines]))

    async def _run(self) -> bool:
        """Inject the fault under the user's command or application, if any, and then run ``--keys`` and ``--check``.

        Return false if the application did not recover. Raise ``NotTested`` if it never met the fault.
        """
        if self._plan.command:
            await self._run_command(self._plan.command)
        elif self.options.application:
            if not await self._run_application():
                return False
        else:
            await self.wait_until_steady("before the fault")
            await self._require_replica(0.0)
            await self._inject()
            await self._wait_for_database()
            await asyncio.sleep(self._plan.watch_s)
        if self._plan.keys:
            self._keep(await self._compare_keys())
        if self._plan.check:
            await self._pair.call(run_to_end(self._servers, self._plan.check))
        if self._aim and (miss := self._aim.find_miss()):
            raise miss
        return True

    async def _run_command(self, command: Command) -> None:
        """Start the user's one-off command, inject the fault while it runs, and raise unless it succeeds."""
        await self.wait_until_steady("before the fault")
        async with run_command(self._servers, command) as process:

            def has_ended() -> bool:
                return process.poll() is not None

            await self._watch(SILENT_S, lambda: has_ended() or self._has_connected())
            await self._watch(self._plan.after_s, has_ended)
            if has_ended():
                require_success(command, process.returncode, " before the fault")
                hint = "pass a shorter --after" if self._has_connected() else CONNECT
                raise NotTested(f"{command.name} ended before the fault", hint=hint)
            await self._require_connections()
            began = await self._inject(has_ended)
            try:
                max_outage_s = self.options.objectives.max_outage_s
                await follow(command, has_ended, self._measure_progress, began, self._wait_s, max_outage_s)
            finally:
                self._record_connections()
        await self._wait_for_database()
        require_success(command, process.returncode)

    async def _run_application(self) -> bool:
        """Wait until the user's application works, inject the fault, and return whether it works again at the end.

        After a full recovery, further connections of the application are broken on purpose (``_strike``).
        """
        watch, plan = self.session.application, self._plan
        start_s = max(START_S, plan.wait_s)
        self._say(f"waiting up to {start_s:g} s for the application's first successes")
        if await self._watch(start_s, lambda: watch.has_succeeded or watch.has_ended):
            await self._watch(plan.after_s, lambda: watch.has_ended)
            await self._watch(start_s, lambda: self._is_steady(0.0) or watch.has_ended)
        await wait_for_start(watch, self.options.stable_s, limit_s=0.0)
        self._wait_s = max(plan.wait_s, PAUSES * watch.longest_pause_s)
        await self._require_connections()
        if plan.keys:
            await self._require_keys()
        await self._inject(lambda: watch.has_ended)
        await self._wait_for_database()
        has_recovered = await self._recover(self._back)
        if has_recovered and plan.watch_s:
            self._say(f"watching the application for {plan.watch_s:g} s")
            await self._watch(plan.watch_s, lambda: watch.has_ended)
            has_recovered = await self._recover(time.monotonic() - self.options.stable_s)
        if has_recovered and self._seen.statements and not self._seen.waiting and not self._seen.missing:
            has_recovered = await self._strike()
        self.session.oversight.divert = lambda _: None
        if not has_recovered:
            self.session.trials.application_timed_out(time.monotonic())
        self._record_connections()
        return has_recovered

    async def _strike(self) -> bool:
        """Break the application's connections in each protocol state ("strikes"); return whether it always recovered.

        The history gets only the attempts after a strike that it did not survive, so that the outage remains that of
        the failover.
        """
        fault = self._plan.fault
        rounds = fault.strikes if self._plan.strikes is None else self._plan.strikes
        if fault.break_link is None or not rounds:
            return True
        striker, attempts = Striker(self._servers, fault.break_link), list[Attempt]()
        self.session.oversight.divert = attempts.append
        self._say("the application is back; breaking its connections in each state")
        has_recovered, survived = True, Counter[Moment]()
        for number in range(1, rounds + 1):
            self._say(f"round {number} of {rounds} (--strikes)")
            striker.schedule.begin_round()
            while has_recovered and await self._wait_for_strike(striker, attempts):
                has_recovered = await self._wait_after_strike(striker, attempts)
                if has_recovered:
                    survived = striker.schedule.counts.copy()
            await self._pair.call(striker.disarm())
            if not has_recovered or has_exited(attempts):
                break
            if self._seen.waiting or len(striker.schedule.pending) == len(Moment):
                break
        self._strikes = {moment.value: striker.schedule.counts[moment] for moment in Moment}
        if has_recovered and await self._wait_until_calm(attempts):
            return True
        if await self._has_finished(judge_ending(attempts, striker.struck_at)):
            self._strikes = {moment.value: survived[moment] for moment in Moment}
            self._finished_in_round = number
            return True
        self._fatal_strike = " and then ".join(striker.latest)
        for attempt in attempts:
            self.session.take_attempt(attempt)
        return False

    async def _has_finished(self, ending: Ending) -> bool:
        """Return whether the client exited because its work was done, not because its connection was broken.

        If ``ending`` is unclear, the client is run again without any fault, to see whether it exits by itself.
        """
        if ending is not Ending.UNCLEAR:
            return ending is Ending.FINISHED
        limit_s = 2 * (time.monotonic() - self._started)
        self._say(f"the client has exited after a strike; does it also exit within {limit_s:.0f} s without faults?")
        return await self._can_finish(limit_s)

    async def _wait_for_strike(self, striker: Striker, attempts: list[Attempt]) -> bool:
        """Arm ``striker`` to break a connection in a protocol state not yet tested; return whether it broke one.

        ``attempts`` is the live list of the application's operations; all but the last are dropped first.
        """
        if not striker.schedule.pending or has_exited(attempts):
            return False
        del attempts[:-1]
        began, quiet_s = time.monotonic(), max(QUIET_S, self._plan.watch_s)
        await self._pair.call(striker.arm())

        async def is_decided() -> bool:
            await self._pair.call(striker.strike_idle())
            successes = sum(attempt.outcome == "ok" for attempt in attempts)
            is_quiet = successes > QUIET_SUCCESSES and time.monotonic() - began > quiet_s
            return not striker.is_armed or is_quiet or has_exited(attempts)

        with suppress(DeadlineExceeded):  # the result says so
            await wait_until(is_decided, deadline_s=self._wait_s + quiet_s, interval_s=SAMPLE_S / 4, what="a strike")
        return not striker.is_armed

    async def _wait_after_strike(self, striker: Striker, attempts: list[Attempt]) -> bool:
        """After ``striker`` broke a connection, wait for a success and the end of all hangs; return whether one came.

        ``attempts`` is the live list of the application's operations. A connection that still hangs ends the round.
        """

        def has_succeeded() -> bool:
            return any(attempt.outcome == "ok" and attempt.t > striker.struck_at for attempt in attempts)

        def is_decided() -> bool:
            if has_exited(attempts) or time.monotonic() - striker.struck_at > self._recovery_s:
                return True
            return has_succeeded() and not self._seen.waiting

        await self._watch(UNLIMITED_S, is_decided)
        if self._seen.waiting:  # each further strike would take the whole limit, too
            striker.schedule.pending.clear()
        return has_succeeded()

    async def _wait_until_calm(self, attempts: list[Attempt]) -> bool:
        """After the last deliberate connection break, wait for steady successes; return whether they came.

        ``attempts`` is the live list of the application's operations.
        """
        watch, fed = ApplicationWatch(), len(attempts)

        def is_decided() -> bool:
            nonlocal fed
            for attempt in attempts[fed:]:
                watch.feed(attempt)
            fed, wait_s = len(attempts), self._monitor.longest_wait_s
            is_hang_decided = wait_s is None or wait_s >= self._wait_s
            return has_exited(attempts) or (watch.is_steady(0.0, self.options.stable_s) and is_hang_decided)

        await self._watch(self._recovery_s + self.options.stable_s, is_decided)
        return watch.is_steady(0.0, self.options.stable_s)

    @property
    def _recovery_s(self) -> float:
        return max(self._wait_s, self.options.objectives.max_outage_s or 0.0)

    async def _require_connections(self) -> None:
        """Raise ``NotTested`` unless the application connects in time, and uses the standby if it has to."""
        limit_s = min(FIRST_CONNECTION_S, self._wait_s)
        if not await self._watch(limit_s, self._has_connected):
            raise NotTested("the application never connected to the pair", hint=CONNECT)
        await self._require_replica(limit_s)

    async def _require_replica(self, limit_s: float) -> None:
        """For a fault without failover, raise ``NotApplicable`` unless the standby is read within ``limit_s``."""
        standby, succeeded = self._servers.standby, self._servers.traffic.succeeded
        if self._plan.fault.fails_over or standby is None:
            return
        if not await self._watch(limit_s, lambda: succeeded[standby.address] > 0):
            hint = "this fault needs a client that reads from $DATABASE_REPLICA_URL"
            raise NotApplicable("the application did not use the standby", hint=hint)

    async def _require_keys(self) -> None:
        """Before the fault, raise if the ``--keys`` query returns none of the keys that the application committed.

        Otherwise the fault would be blamed for a wrong query.
        """
        counts = await self._compare_keys()
        if counts.acknowledged and counts.lost == counts.acknowledged:
            what = f"even before the fault, the query of --keys lacks every key, such as {counts.lost_examples[0]}"
            raise NotHeld(what, hint="print 'ok KEY' after the commit, and select the same text")

    async def _inject(self, has_ended: Callable[[], bool] = lambda: False) -> float:
        """Inject the fault, wait until it is over, and return the monotonic time at which the downtime began.

        The application's requests may be held back to time the fault; ``has_ended`` says whether the application has
        exited.
        """
        fault, downtime_s = self._plan.fault, self._plan.downtime_s
        standby = await self._pair.call(self._servers.prepare_standby())
        await self._sample()
        if fault.fails_over:
            self._monitor.state.note_fault(time.monotonic())
        else:  # even a slow application must meet the lag
            downtime_s = max(downtime_s, 3 * self.session.application.longest_pause_s)
        timing = Timing(downtime_s, has_ended=has_ended, commit_s=self._wait_s)
        if self._plan.command or self.options.application:
            self._aim = aim = Aim(self._servers, self._wait_s, has_ended)
            listener_s = max(LISTENER_S, 2 * self.session.application.longest_pause_s)
            timing = replace(timing, aim=aim, on_effect=aim.release, listener_s=listener_s)
            if fault.break_link:  # a command gets no strikes, so the failover comes at its hardest moment
                await self._pair.call(aim.hold(prefers_commit=bool(self._plan.command)))
            elif fault.loses_commits:
                await self._pair.call(aim.hold(needs_request=True))
        self._injected = time.monotonic()
        self.session.trials.hit(self._injected, self.session.primary, fault.name)
        self._say(f"{fault.name}: {fault.effect}")
        began = await self._pair.call(fail_over(self._servers, standby, fault, timing))
        self._back = time.monotonic()
        self._say("the new primary is up" if fault.fails_over else "the standby has caught up")
        return began

    async def _wait_for_database(self) -> None:
        """Wait until test writes succeed steadily after the fault, and record that the service is stable."""
        await self.wait_until_steady("after the fault", since=self._back)
        self.session.trials.stable(time.monotonic())

    async def _recover(self, since: float) -> bool:
        """Wait until the application succeeds steadily after the monotonic time ``since``; return whether it does.

        Also wait, up to the limit, until its hanging connections end and it has restored its LISTEN channels and
        advisory locks.
        """
        if not await self._wait_for_successes(since):
            return False
        deadline = time.monotonic() + self._wait_s

        def is_decided() -> bool:
            if self.session.application.has_ended:
                return True
            if self._monitor.longest_wait_s is not None:  # each of the old connections gets the whole time
                return self._monitor.longest_wait_s >= self._wait_s
            if time.monotonic() >= deadline:
                return True
            return self._is_steady(since) and self._seen.statements > 0 and not self._seen.missing

        if not is_decided():
            awaited = "the timeout of a hanging connection" if self._seen.waiting else ", ".join(self._seen.missing)
            self._say(f"waiting up to {self._wait_s:g} s for {awaited or 'a statement on the new primary'}")
            await self._watch(UNLIMITED_S, is_decided)
        return self._is_steady(since) or await self._wait_for_successes(since)

    async def _wait_for_successes(self, since: float) -> bool:
        """Wait until the application succeeds steadily after the monotonic time ``since``; return whether it does.

        The wait ends early if the application exits, or keeps failing beyond ``--max-outage``.
        """
        watch, max_outage_s = self.session.application, self.options.objectives.max_outage_s
        began, limit_s = time.monotonic(), self._recovery_s

        def is_failing() -> bool:
            return watch.last is None or watch.last.outcome != "ok"

        def is_decided() -> bool:
            if max_outage_s and watch.current and is_failing():
                return watch.has_ended or time.monotonic() - max(began, watch.current.began) > max_outage_s
            return watch.has_ended or self._is_steady(since)

        if not await self._watch(limit_s, is_decided) and watch.last_success > since:  # it may have just recovered
            await self._watch(limit_s, lambda: is_failing() or is_decided())
        return self._is_steady(since)

    def _is_steady(self, since: float) -> bool:
        """Whether the application has succeeded without a failure for ``stable_s``, all of it after ``since``."""
        return self.session.application.is_steady(since + self.options.stable_s, self.options.stable_s)

    def _is_silence_a_failure(self) -> bool:
        """Whether the application's present silence is an outage due to the fault, rather than a usual pause."""
        watch, now = self.session.application, time.monotonic()
        if now < self._injected:
            return False
        if self._monitor.longest_wait_s is not None:
            return True
        return watch.last_success < self._back and now - watch.last_success > 1.5 * watch.longest_pause_s

    def _has_connected(self) -> bool:
        return bool(self._servers.traffic.logins or self._servers.traffic.succeeded)

    async def _sample(self) -> None:
        self._seen = await self._pair.call(self._monitor.sample(self.session.trials.number))

    async def _measure_progress(self) -> int:
        """Return a progress counter: the application's successful statements plus the primary's reply bytes."""
        await self._sample()
        return self._seen.statements + self._servers.traffic.replied[self._servers.primary.address]

    async def _watch(self, limit_s: float, is_done: Callable[[], bool]) -> bool:
        """Sample the connections until a condition holds, and return whether it did within the limit."""

        async def sample() -> bool:
            await self._sample()
            return is_done()

        with suppress(DeadlineExceeded):  # the result says so
            return await wait_until(sample, deadline_s=limit_s, interval_s=SAMPLE_S, what="the application")
        return False

    def _record_connections(self) -> None:
        fault = self._plan.fault
        snapshot = replace(self._seen, strikes=self._strikes, fatal_strike=self._fatal_strike)
        snapshot = replace(snapshot, finished_in_round=self._finished_in_round)
        self._keep(replace(snapshot, was_silent=fault.is_silent, failed_over=fault.fails_over))

    async def _compare_keys(self) -> KeysCompared:
        """Run the ``--keys`` query, and compare its rows with the keys that the application reported as committed."""
        acknowledged = dict(self._transcript.keys)  # before the query, because the application keeps writing
        try:
            stored = await within(SILENT_S, self._servers.list_values(self._plan.keys), what="the query of --keys")
        except psycopg.Error as error:
            what = f"the query of --keys failed: {error.diag.message_primary or error}"
            raise NotHeld(what, hint="pass a query such as 'SELECT id FROM orders'") from None
        return compare_keys(time.monotonic(), self.session.trials.number, acknowledged, Counter(stored))

    def _say(self, line: str) -> None:
        self._screen.say(words.stamp(line))


def compare_keys(now: float, trial: int, acknowledged: Mapping[str, float], stored: Counter[str]) -> KeysCompared:
    """Count the application's row keys that were lost or duplicated in a trial, as an event at the time ``now``.

    ``acknowledged`` maps each key that it reported as committed to the time; ``stored`` counts the database's rows by
    key.
    """
    lost = [key for key in acknowledged if not stored[key]]
    duplicated = [key for key, rows in stored.items() if rows > 1]
    times = [acknowledged[key] for key in lost]
    return KeysCompared(
        now,
        trial,
        acknowledged=len(acknowledged),
        lost=len(lost),
        lost_s=max(times) - min(times) if times else 0.0,
        duplicated=len(duplicated),
        lost_examples=[key[:60] for key in lost[:EXAMPLES]],
        duplicated_examples=[clean_line(key)[:60] for key in duplicated[:EXAMPLES]],
    )
