"""Runs a mix of habits on an instance during a trial, and tests their invariants afterwards.

The habits run on the nodes, as local clients of whichever server is the primary, so they need no rule in pg_hba.conf.
"""

import asyncio
import re
import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count, cycle

from tuchanka.base.connections import format_environment
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, TuchankaError
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import UNLIMITED_S, together, truth, wait_until
from tuchanka.measure.events.habits import AmcheckRun, InvariantChecked
from tuchanka.measure.load import schema
from tuchanka.measure.load.habits import DATABASE, HOLD_S, ROW_BYTES, TABLES, Habit
from tuchanka.trials.campaign.habit_servers import (
    END_S,
    END_SESSIONS,
    FAILURES,
    LoadSite,
    Publisher,
    Server,
    list_own_databases,
)

LOOK_S = 1.0
START_S = REPLAY_S = 120.0
AGAIN_S = 30.0
"""How long a last round is tried again, for example while another backup is running."""
REST_S = 5.0
"""The least time between two heavy rounds; it lets the service count as stable."""
BACKLOG_S, AIM_S, AIM_FROM_BYTES = 6.0, 120.0, 128 << 20
"""A backlog that outlasts a pair's timeouts, the longest wait for it, and the smallest table that may cause it."""
MOST_FINDINGS = 3
VIOLATED = "violated: "
ROLE = """
select pg_is_in_recovery(), count(*) from pg_stat_replication join pg_stat_activity using (pid)
 where datid is null and pg_stat_replication.application_name !~ '^replica_on_'
   and case when not pg_is_in_recovery() then pg_current_wal_lsn() - replay_lsn < 8e6 end;
"""
WARM = "select pg_prewarm(oid) from pg_class where relname in ('item', 'item_pkey');"
# pg_amcheck has the same exit status for corruption and for a query that was interrupted.
INTERRUPTED = re.compile(r"conflict with recovery|terminating connection|server closed|canceling statement")


@dataclass(slots=True)
class Tally:
    """What the rounds of one habit have met; ``acknowledged`` rounds have to be in the table ``done``."""

    numbers: Iterator[int] = field(default_factory=lambda: count(1))
    rounds: int = 0
    failed: int = 0
    acknowledged: set[int] = field(default_factory=set)
    violations: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


class HabitRunner:
    """The habits of one trial: ``set_up``, ``start``, ``stop`` and ``check``. ``close`` ends them in any state."""

    def __init__(self, site: LoadSite, habits: Sequence[Habit], table_bytes: int, hold_s: int = HOLD_S) -> None:
        self.site, self.habits = site, habits
        self.tallies = {habit.name: Tally() for habit in habits}
        self._rows, self._hold_s = max(table_bytes // ROW_BYTES, 100), hold_s
        self._password = secrets.token_hex(16)
        self._is_standby: dict[str, bool] = {}
        self._primary = ""
        self._is_caught_up = False
        self._tasks: list[asyncio.Task[None]] = []
        self._publishing: list[asyncio.Task[None]] = []

    async def set_up(self, primary: str) -> None:
        """Create the habits' objects beside the load's database, and warm the buffers of every server."""
        site, server, what = self.site, self.site.servers[primary], "the setup of the habits"
        await server.ask("create extension amcheck schema public;", schema.DATABASE, END_S)
        if any(habit.database == DATABASE for habit in self.habits):
            create = f"create database {DATABASE} owner {site.owner} template template0;"
            await server.run_script(create, "postgres", {}, what=what)
            await server.run_script(TABLES, DATABASE, {"rows": self._rows}, what=what)
        for habit in self.habits:
            if ":'directory'" in habit.setup:
                make = ["install", "-d", "-o", "postgres", "-g", "postgres", "-m", "700", site.tablespace_directory]
                for machine in (*(copy.machine for copy in site.servers.values()), *site.replicas):
                    await machine.run(make)
                    await machine.run(["sync", "--file-system", site.tablespace_directory])
            if habit.publisher_setup and site.publisher:
                await self._start_publisher(site.publisher, habit)
            if habit.setup:
                await self._run(server, habit, habit.setup, what=what)
        # A database that is in use has had this checkpoint long ago.
        await server.run_script("checkpoint;", "postgres", {}, what=what)
        for node in sorted(site.servers, key=lambda node: node != primary):
            await self._wait_for_replay(primary, node)
            if any(habit.database == DATABASE for habit in self.habits):
                await site.servers[node].run_script(f"checkpoint; {WARM}", DATABASE, {}, what=what)

    async def _start_publisher(self, publisher: Publisher, habit: Habit) -> None:
        async def serve() -> None:
            while True:
                with suppress(*FAILURES):  # its machine may be the fault's target
                    await publisher.control("serve", UNLIMITED_S)
                await asyncio.sleep(LOOK_S)

        await publisher.control("remove")
        await publisher.control("create")
        self._publishing.append(asyncio.create_task(serve()))
        await self._wait_for_publisher(publisher)
        role = f"create role publisher login replication password '{self._password}';"
        await publisher.server.run_script(role + habit.publisher_setup, "postgres", {}, what="the publisher's setup")

    async def _wait_for_publisher(self, publisher: Publisher) -> None:
        async def answers() -> bool:
            with suppress(*FAILURES):
                return bool(await publisher.server.ask("select 1;"))
            return False

        await wait_until(answers, deadline_s=START_S, interval_s=0.5, what="the start of the habits' publisher")

    async def _wait_for_replay(self, primary: str, node: str) -> None:
        """Wait until the node has all that the primary has now."""
        if node == primary:
            return
        ((position,),) = await self.site.servers[primary].ask("select pg_current_wal_flush_lsn();")
        left: dict[str, int] = {}

        async def has_replayed() -> bool:
            with suppress(*FAILURES):  # the deadline reports a server that does not come back
                ((behind,),) = await self.site.servers[node].ask(f"select '{position}' - pg_last_wal_replay_lsn();")
                left["WAL"] = int(behind or 1)
            return left.get("WAL", 1) <= 0

        what = f"the replay of the load's WAL on {node}"
        await wait_until(has_replayed, deadline_s=REPLAY_S, interval_s=0.5, what=what, remaining=lambda: left)

    async def _run(
        self, server: Server, habit: Habit, script: str, number: int = 0, hold_s: int = 0, *, what: str = ""
    ) -> Completed:
        site = self.site
        variables = {"round": number, "hold": hold_s, "rows": self._rows, "owner": site.owner}
        variables |= {"instance": site.instance, "directory": site.tablespace_directory}
        for_psql = {
            "done": f"insert into done values ({literal(habit.name)}, {number})",  # noqa: S608 - our own name
            "slot_options": ", failover => true" if site.has_failover_slots else "",
        }
        database = habit.database
        if site.publisher:
            place = f"host={site.publisher.address} port={site.publisher.server.port} dbname=postgres"
            for_psql["publisher"] = f"{place} user=publisher password={self._password} connect_timeout=5"
            database = "postgres" if server is site.publisher.server else database
        return await server.run_script(
            script, database, variables, secrets=for_psql, functions=habit.functions, what=what
        )

    # While the trial runs

    async def start_consumers(self) -> None:
        """Begin the rounds that read a logical slot. A standby keeps a new failover slot only after it was read."""
        if self._tasks:
            return
        self._tasks += [asyncio.create_task(self._watch_role(node)) for node in self.site.servers]
        await wait_until(truth(lambda: bool(self._primary)), deadline_s=START_S, what="a primary for the habits")
        self._tasks += [asyncio.create_task(self._repeat(habit)) for habit in self.habits if habit.is_consumer]

    async def start(self) -> None:
        """Begin the rounds of all habits."""
        await self.start_consumers()
        light = [habit for habit in self.habits if habit.work and not habit.is_heavy]
        loops = [self._repeat(habit) for habit in light if not habit.is_consumer]
        loops += [
            self._repeat_on_standby(habit, node)
            for habit in self.habits
            if habit.standby_work
            for node in self.site.servers
        ]
        loops.append(self._take_turns([habit for habit in self.habits if habit.is_heavy]))
        self._tasks += map(asyncio.create_task, loops)

    async def wait_for_backlog(self) -> None:
        """Wait until heavy work has kept a standby behind for a while, or each heavy habit has had its turn.

        A fault at a random moment would mostly hit the rest between two heavy rounds.
        """
        heavy = [self.tallies[habit.name] for habit in self.habits if habit.is_heavy]
        began = caught_up = time.monotonic()
        while self._rows >= AIM_FROM_BYTES // ROW_BYTES and not all(tally.rounds + tally.failed for tally in heavy):
            now = time.monotonic()
            caught_up = now if self._is_caught_up else caught_up
            if now >= min(caught_up + BACKLOG_S, began + AIM_S):
                return
            await asyncio.sleep(LOOK_S / 4)

    async def _watch_role(self, node: str) -> None:
        """Follow a node's role. While an old primary still answers, its successor has precedence."""
        while True:
            try:
                ((in_recovery, caught_up),) = await self.site.servers[node].ask(ROLE)
            except FAILURES:
                in_recovery, caught_up = "", "0"
            was_standby = self._is_standby.get(node, False)
            self._is_standby[node] = in_recovery == "t" if in_recovery else was_standby
            if in_recovery == "f" and (was_standby or not self._primary):
                self._primary = node
            if node == self._primary:
                self._is_caught_up = int(caught_up) >= len(self.site.servers) - 1
                self._primary = node if in_recovery == "f" else ""
            await asyncio.sleep(LOOK_S)

    async def _repeat(self, habit: Habit) -> None:
        while True:
            has_ended_well = bool(self._primary) and await self._try_round(habit)
            await asyncio.sleep(habit.pause_s if has_ended_well else LOOK_S)

    async def _take_turns(self, habits: Sequence[Habit]) -> None:
        """Run one heavy round at a time. Like a careful batch job, each waits until all standbys have caught up."""
        for habit in cycle(habits):
            while not (self._primary and self._is_caught_up):  # noqa: ASYNC110 - the task ends with the trial
                await asyncio.sleep(LOOK_S / 4)
            await self._try_round(habit)
            await asyncio.sleep(REST_S)

    async def _repeat_on_standby(self, habit: Habit, node: str) -> None:
        while True:
            if self._is_standby.get(node):
                with suppress(*FAILURES):  # a fault or a recovery conflict has ended it
                    done = await self._run(self.site.servers[node], habit, habit.standby_work, 0, self._hold_s)
                    self.tallies[habit.name].violations += find_violations(done.stdout, node)
            await asyncio.sleep(habit.pause_s)

    async def _try_round(self, habit: Habit) -> bool:
        """Run a round, and return whether it ended well. It is given up when another node becomes the primary."""
        node = self._primary
        running = asyncio.create_task(self._run_round(habit, node, self._hold_s))
        try:
            while not running.done() and self._primary in {node, ""}:
                await asyncio.wait([running], timeout=LOOK_S)
        finally:
            await _cancel([running])
        error = None if running.cancelled() else running.exception()
        if error and not isinstance(error, FAILURES):
            raise error
        has_failed = running.cancelled() or error is not None
        self.tallies[habit.name].failed += has_failed
        return not has_failed

    async def _run_round(self, habit: Habit, node: str, hold_s: int, what: str = "") -> None:
        tally = self.tallies[habit.name]
        number = next(tally.numbers)
        if habit.publisher_work and self.site.publisher:
            await self._run(self.site.publisher.server, habit, habit.publisher_work, number, what=what)
        done = await self._run(self.site.servers[node], habit, habit.work, number, hold_s, what=what)
        tally.rounds += 1
        tally.violations += find_violations(done.stdout, node)
        # PostgreSQL warns of a commit whose wait for the synchronous standby was cancelled.
        if ":done" in habit.work and not done.stderr:
            tally.acknowledged.add(number)

    async def stop(self) -> None:
        """End the rounds."""
        tasks, self._tasks = self._tasks, []
        await _cancel(tasks)
        for task in tasks:
            if not task.cancelled():
                task.result()

    async def close(self) -> None:
        """End the rounds and the publisher's process."""
        try:
            await self.stop()
        finally:
            await _cancel(self._publishing)

    # Afterwards

    async def check(self, primary: str, trial: int) -> list[InvariantChecked | AmcheckRun]:
        """Run a last round of the habits, and then test their invariants and run pg_amcheck on every copy."""
        for server in self.site.servers.values():
            with suppress(*FAILURES):  # the checks report a server that does not answer
                await server.ask(END_SESSIONS, timeout=END_S)
        # These run together, because a new slot waits for the transaction that another habit has prepared.
        await together(*(self._run_last_round(habit, primary) for habit in self.habits if not habit.is_heavy))
        for habit in self.habits:
            if habit.is_heavy and not self.tallies[habit.name].rounds:
                await self._run_last_round(habit, primary)
        behind: dict[str, str] = {}
        for node in self.site.servers:
            try:
                await self._wait_for_replay(primary, node)
            except FAILURES as error:
                behind[node] = describe_failure(error)
        invariants = [await self._check_invariant(habit, primary, behind, trial) for habit in self.habits]
        amchecks = await together(
            *(self._run_amcheck(node, behind.get(node, ""), trial) for node in self.site.servers)
        )
        return [*invariants, *amchecks]

    async def _run_last_round(self, habit: Habit, primary: str) -> None:
        """Show that the habit still works, and resolve what is in doubt."""
        tally, what = self.tallies[habit.name], f"the last round of the habit {habit.name}"
        if not habit.work:
            return
        why = ""

        async def has_ended_well() -> bool:
            nonlocal why
            try:
                await self._run_round(habit, primary, 0, what)
            except FAILURES as error:
                why = describe_failure(error)
                return False
            return True

        try:
            await wait_until(has_ended_well, deadline_s=AGAIN_S, interval_s=LOOK_S, what=what)
        except DeadlineExceeded:
            tally.problems.append(f"its last round failed on {primary}: {why}")

    async def _check_invariant(
        self, habit: Habit, primary: str, behind: dict[str, str], trial: int
    ) -> InvariantChecked:
        tally, what = self.tallies[habit.name], f"the check of the habit {habit.name}"
        violations, problems, checked, lost = [*tally.violations], [*tally.problems], [], 0
        for node in self.site.servers if habit.checks_standbys else (primary,):
            if node in behind:
                problems.append(behind[node])
                continue
            server = self.site.servers[node]
            try:
                violations += find_violations((await self._run(server, habit, habit.check, what=what)).stdout, node)
                if node == primary and tally.acknowledged:
                    query = f"select round from public.done where habit = {literal(habit.name)};"  # noqa: S608
                    lost = len(tally.acknowledged - {int(row[0]) for row in await server.ask(query, DATABASE, END_S)})
            except FAILURES as error:
                problems.append(f"{node}: {describe_failure(error)}")
            else:
                checked.append(node)
        violations = list(dict.fromkeys(violations))
        return InvariantChecked(
            time.monotonic(), trial, habit.name, checked, violations, problems, tally.rounds, tally.failed, lost
        )

    async def _run_amcheck(self, node: str, problem: str, trial: int) -> AmcheckRun:
        server, corruptions = self.site.servers[node], list[str]()
        if problem:
            return AmcheckRun(time.monotonic(), trial, node, problem=problem)
        argv = ["env", format_environment(), f"{server.programs}/pg_amcheck"]
        argv += [f"--host={server.sockets}", f"--port={server.port}", "--heapallindexed"]
        try:
            if databases := [f"--database={name}" for name in await list_own_databases(self.site, node)]:
                done = await server.run_long([*argv, *databases], what="pg_amcheck", check=False)
                corruptions, problem = read_amcheck(done)
            else:
                problem = "the load's databases are missing"
        except FAILURES as error:
            problem = describe_failure(error)
        return AmcheckRun(time.monotonic(), trial, node, corruptions, problem)


def find_violations(output: str, node: str) -> list[str]:
    """Return the first violations that a script has printed on a node. Pure."""
    found = [line.removeprefix(VIOLATED) for line in output.splitlines() if line.startswith(VIOLATED)]
    return [f"{line} on {node}" for line in found[:MOST_FINDINGS]]


def read_amcheck(done: Completed) -> tuple[list[str], str]:
    """Return the first corruptions that pg_amcheck has found, and why it could not finish. Pure."""
    reports = [" ".join(report.split()) for report in re.split(r"\n(?=heap table|btree index)", done.stdout)]
    corruptions = [
        report.partition(" query was:")[0][:300] for report in reports if report and not INTERRUPTED.search(report)
    ]
    # It only warns of a database that it skips.
    if corruptions or (done.status == 0 and not done.stderr):
        return corruptions[:MOST_FINDINGS], ""
    return [], " ".join((done.stderr or done.stdout).split())[:300] or f"exit status {done.status}"


def describe_failure(error: TuchankaError) -> str:
    """Return a failure in one line, without the script that failed. Pure."""
    if not isinstance(error, CommandFailed):
        return str(error)
    lines = [line.strip() for line in error.output.splitlines() if line.strip()]
    said = next((line for line in lines if re.search("ERROR|FATAL|error", line)), lines[-1] if lines else "")
    return re.sub(r"^psql:<stdin>:\d+: ", "", said)[:300] or f"exit status {error.status}"


async def _cancel(tasks: Sequence[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)
