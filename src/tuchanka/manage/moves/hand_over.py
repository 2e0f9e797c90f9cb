"""The cutover of a move, with the jobs of pg_cron, and the comparison of both sides' rows."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, TuchankaError
from tuchanka.base.quoting import literal
from tuchanka.base.waiting import paced, together, wait_until
from tuchanka.cluster.deployment.progress import Note
from tuchanka.manage.moves import global_objects
from tuchanka.manage.moves import statements as sql
from tuchanka.manage.moves.copying import SECURE
from tuchanka.manage.moves.global_objects import HOLD_ROLES, READ, Alike, Known
from tuchanka.manage.moves.guards import must_have_no_more
from tuchanka.manage.moves.record import Job, Move
from tuchanka.manage.moves.side import Side, patiently
from tuchanka.migrations.moves import is_opened_without_marks
from tuchanka.node.postgres.psql import ANSWER_S
from tuchanka.postgres.session import Session, session

# --- The jobs of pg_cron: they go along with their databases, and rest during the cut, for they would write on

FIELDS = ("name", "schedule", "command", "database", "username")

_IF_THERE = "select {what} where to_regclass('cron.job') is not null \\gexec\n"
_ROW = (
    "select json_build_object('id', jobid, 'name', coalesce(jobname, 'job ' || jobid), 'schedule', schedule,"
    " 'command', command, 'database', database, 'username', username) from cron.job"
)


async def active_jobs(side: Side, databases: Collection[str]) -> tuple[Job, ...]:
    """Return the active pg_cron jobs of these databases."""
    rows = await _jobs(side, f"{_ROW} where active and {_in(databases)}")
    return tuple({name: job[name] for name in FIELDS} for job in rows)


async def _jobs(side: Side, query: str) -> list[Job]:
    """Run a query on cron.job that gives one JSON object per row, and return them; none without pg_cron."""
    return [json.loads(line) for line in await side.ask(_IF_THERE.format(what=literal(query)))]


def let_jobs_rest(databases: Collection[str]) -> str:
    """Return the SQL that deactivates the pg_cron jobs of these databases, if pg_cron is installed."""
    query = f"select cron.alter_job(jobid, active := false) from cron.job where active and {_in(databases)}"
    return _IF_THERE.format(what=literal(query))


async def wake_jobs(side: Side, jobs: Sequence[Job]) -> None:
    """Schedule or reactivate the jobs on this side, if it has pg_cron; safe to repeat.

    An older one may not know a job's schedule: that one is left out, and the others run.
    """
    if jobs:
        script = "".join(
            _IF_THERE.format(what=literal(statement)) for statement in scheduled_jobs(jobs, await _jobs(side, _ROW))
        )
        await side.psql(f"\\set ON_ERROR_STOP off\n{script}")


def scheduled_jobs(jobs: Sequence[Job], there: Sequence[Job]) -> list[str]:
    """Return the SQL that schedules or reactivates ``jobs`` on a server whose pg_cron has the jobs ``there``. Pure.

    pg_cron identifies a job by name and user, whatever its database, and would replace a namesake. So a name that is
    taken gets the suffix "of DATABASE", and a paused job is found by either name.
    """
    known = {(job["name"], job["username"]): job for job in there}
    statements = []
    for job in jobs:
        database, user = job["database"], job["username"]
        plain = job["name"].removesuffix(f" of {database}")
        names = (plain, job["name"], f"{plain} of {database}")
        namesakes = [known[name, user] for name in names if (name, user) in known]
        if existing := next((candidate for candidate in namesakes if candidate["database"] == database), None):
            words = f"{existing['id']}, schedule := {literal(job['schedule'])}, command := {literal(job['command'])}"
            statements.append(f"select cron.alter_job({words}, active := true)")
        else:
            free = (candidate for candidate in (job["name"], names[2]) if (candidate, user) not in known)
            name = next(free, f"{names[2]}, job {len(known) + 1}")
            words = ", ".join(
                literal(candidate) for candidate in (name, job["schedule"], job["command"], database, user)
            )
            statements.append(f"select cron.schedule_in_database({words})")
    return statements


def _in(databases: Iterable[str]) -> str:
    return f"database in ({', '.join(map(literal, databases))})"


# --- Whether two databases have the same rows, in the snapshots that their sessions hold

BUCKETS = 4096
SHOWN = 3

# A row is compared as text, so both sides have to write it in the same way.
SAME_TEXT = """
set timezone = 'UTC'; set datestyle = 'ISO, YMD'; set intervalstyle = 'postgres'; set bytea_output = 'hex';
set extra_float_digits = 1; set lc_monetary = 'C'; set xmloption = 'content'; set search_path = '';
set statement_timeout = 0;
"""
# Writers queue behind a lock that is waited for. An autovacuum makes way for it after deadlock_timeout, so that has
# to be the shorter one.
LOCK = "set lock_timeout = '500ms'; set deadlock_timeout = '100ms'; begin;"
TRIES, LOCKED_S = 20, 5.0
UNCONFIRMED = """select coalesce(max({} - confirmed_flush_lsn), 0) from pg_replication_slots
 where database = current_database() and slot_name ~ '^tuchanka_';"""


@dataclass(frozen=True, slots=True)
class Difference:
    """A table whose rows differ; ``rows`` are the first ones that only one side has, with its name before them."""

    database: str
    table: str
    rows: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.database}: {self.table} differs: {'; '.join(self.rows)}"


async def pin_together(publisher: Side, database: str, there: Session, here: Session) -> None:
    """Give the publisher's session ``there`` and the subscriber's session ``here`` snapshots of the same data.

    Writers are blocked until both have them, for about the replication lag.

    Raises:
        CommandFailed: the tables could never be locked in time.
        DeadlineExceeded: the subscriber does not catch up.
    """
    tables = await there.ask(sql.USER_TABLES)
    for left in reversed(range(TRIES)):
        await _wait_for_subscriber(database, there, here)
        try:
            async with session(publisher.machine, publisher.port, database) as locking:
                await locking.ask(f"{LOCK} lock table {', '.join(tables)} in share mode;" if tables else "select 1;")
                (mark,) = await there.ask(sql.MARK)
                await here.ask(sql.wait_for_mark(int(mark)), timeout=paced(LOCKED_S))
                await together(there.ask(sql.PIN), here.ask(sql.PIN))
                return
        except CommandFailed, DeadlineExceeded:
            if not left:
                raise


async def _wait_for_subscriber(database: str, publisher: Session, subscriber: Session) -> None:
    """Wait until the subscriber has applied all that the publisher has committed so far; writers are not blocked."""
    mark, end = await publisher.ask(f"{sql.MARK}select pg_current_wal_lsn();")
    behind = {database: 0}

    async def has_mark() -> bool:
        behind[database] = int((await publisher.ask(UNCONFIRMED.format(f"{literal(end)}::pg_lsn")))[0])
        return bool(await subscriber.ask(f"select 1 from {sql.NAME}.mark where n >= {int(mark)};"))

    hint = f"the clients are served; see 'tuchanka logs {subscriber.machine}' for the cause"
    what = f"the replication of {database} to the inactive side"
    await wait_until(has_mark, deadline_s=ANSWER_S, what=what, remaining=behind.copy, hint=hint)


async def compare_rows(database: str, sides: Mapping[str, Session]) -> tuple[int, tuple[Difference, ...]]:
    """Return how many rows were compared, and the tables that differ; ``sides`` maps an instance to its session."""
    names, sessions = tuple(sides), tuple(sides.values())
    await together(*(connection.ask(SAME_TEXT) for connection in sessions))
    lists = await together(*(connection.ask(sql.USER_TABLES) for connection in sessions))
    both = set(lists[0]) & set(lists[1])
    differences = [
        Difference(database, table, (f"only {name} has the table",))
        for name, tables in zip(names, lists, strict=True)
        for table in sorted(set(tables) - both)
    ]
    rows = 0
    for table in sorted(both):
        question = f"select count(*), sum(hashtextextended(whole_row::text, 0)) from only {table} whole_row;"
        answers = await _both(question, sessions)
        rows += int(answers[0][0].partition("|")[0])
        if answers[0] != answers[1]:
            differing = await _rows(table, names, sessions)
            if not any(map(any, await _both(_emptied(table), sessions))):
                differences.append(Difference(database, table, differing))
    return rows, tuple(differences)


async def _both(question: str, sessions: tuple[Session, ...]) -> list[list[str]]:
    """Return both sessions' rows for a query, and release its table locks, which would block a client's TRUNCATE."""
    alone = f"savepoint one; {question} rollback to one;"
    return await together(*(session.ask_long(alone, what="the comparison") for session in sessions))


def _emptied(table: str) -> str:
    """Return a query that has a row if the table was truncated since the snapshot, which then sees it empty, too.

    Source: PostgreSQL, "Caveats" of concurrency. pg_class shows the snapshot's file, the function the current file.
    """
    name = literal(table)
    return (
        f"select 'emptied' from pg_class where oid = {name}::regclass and relfilenode <> pg_relation_filenode(oid);"
    )


async def _rows(table: str, names: tuple[str, ...], sessions: tuple[Session, ...]) -> tuple[str, ...]:
    """Return the first rows that differ, by the hashes of parts of the table, then of the rows in one part."""
    part = f"(hashtextextended(whole_row::text, 0) & {BUCKETS - 1})"
    parts = (
        f"select {part}, count(*), sum(hashtextextended(whole_row::text, 1)) from only {table} whole_row group by 1;"
    )
    sums = await _both(parts, sessions)
    differing = sorted({line.partition("|")[0] for line in set(sums[0]) ^ set(sums[1])}, key=int)[:SHOWN]
    text = f"select whole_row::text from only {table} whole_row where {part} in ({', '.join(differing) or 'null'});"
    texts = [set(lines) for lines in await _both(text, sessions)]
    only = [
        f"only {name} has {row}"
        for name, mine, others in zip(names, texts, reversed(texts), strict=True)
        for row in sorted(mine - others)
    ]
    return tuple(only[: 2 * SHOWN])


# --- The moment when another instance takes over the writes: within a budget, or nothing has happened
#
# 1. The databases are closed, and their clients are ended. They stay closed over a failover, for the limit is in the
# catalogue. 2. A mark is written there. When the other side has it, it has every commit. 3. The sequences follow, and
# a slot keeps what will be written here from now on, for the way back. Making one waits for every writer of the
# server, so that is done before, and in the gap it is only set to now. 4. Roles, privileges and settings are read,
# while they cannot change, and what has changed since the copy began is done here, too. 5. Both sides pin a
# snapshot: they are compared afterwards, at no cost to the gap. 6. The databases open here, and lose in the same
# transaction the mark of those that follow: that decides who serves. Until then all can be taken back by opening them
# there.


@dataclass(frozen=True, slots=True)
class Sessions:
    """The open sessions with one side: one as its administrator, one that holds its roles, one in each database."""

    side: Side
    admin: Session
    roles: Session
    databases: Mapping[str, Session]

    @property
    def pids(self) -> tuple[int, ...]:
        """The server's processes that serve these sessions."""
        return tuple(connection.pid for connection in (self.admin, self.roles, *self.databases.values()))


@contextlib.asynccontextmanager
async def sessions_with(side: Side, databases: Sequence[str]) -> AsyncIterator[Sessions]:
    """Yield open sessions on one primary of a move: for administration, for locking roles, and in each database."""
    async with contextlib.AsyncExitStack() as stack:

        async def enter(database: str) -> Session:
            opened = await stack.enter_async_context(session(side.machine, side.port, database))
            await opened.ask(sql.OURS)
            return opened

        admin, roles = await enter("postgres"), await enter("postgres")
        yield Sessions(side, admin, roles, {name: await enter(name) for name in databases})


async def make_slots_back(old: Side, new: Side, databases: Sequence[str], note: Note) -> None:
    """Create the slots on ``new`` by which ``old`` will subscribe after the cutover; ``note`` gets the waits."""
    await new.psql(sql.drop_slots(databases))
    for database in databases:
        await patiently(new, database, sql.OURS + sql.make_slot(sql.slot(database, old.name)), note)


async def hand_over(old: Sessions, new: Sessions, move: Move, budget_s: float) -> tuple[float, Alike]:
    """Cut over from ``old`` to ``new``; return the downtime in seconds, and the outcome of copying the roles.

    Raises:
        DeadlineExceeded: it would take longer than ``budget_s``; ``old`` serves again.
        TuchankaError: a server has gone. ``opened`` says which side serves.
    """
    began = time.monotonic()
    try:
        done = await take(old, new, move, budget_s)
        await new.admin.ask(global_objects.open_databases(move.limits))
        gap = time.monotonic() - began
    finally:
        # Where the server has gone, its locks have, too.
        with contextlib.suppress(TuchankaError):
            await asyncio.shield(old.roles.ask("commit;"))
    return gap, done


async def take(old: Sessions, new: Sessions, move: Move, budget_s: float) -> Alike:
    """Close the databases of ``old``, wait until ``new`` has every commit, and return the outcome of copying roles.

    Afterwards both sides are closed. A failure restores the connection limits of ``move.limits``.

    Raises:
        DeadlineExceeded: it would have taken longer than ``budget_s`` seconds; ``old`` serves again.
        TuchankaError: a server has gone; ``old`` serves again where it could be told so.
    """
    taken = False
    try:
        async with asyncio.timeout(budget_s):
            done = await _take(old, new, move, budget_s)
        taken = True
    except TimeoutError as error:
        what = f"the cutover would have taken longer than {budget_s:g} s, so {old.side.name} stays in service"
        hint = "try again under a lower write load, or with a larger --budget"
        raise DeadlineExceeded(what, where=", ".join(move.limits), hint=hint, code="cutover-over-budget") from error
    finally:
        if not taken:
            await asyncio.shield(old.admin.ask(sql.limit(move.limits.items())))
    return done


async def _take(old: Sessions, new: Sessions, move: Move, budget_s: float) -> Alike:
    """Do a cutover's work: close the databases on ``old``, end their clients, and let ``new`` catch up.

    Both sides then hold snapshots for a later comparison. Returns the outcome of copying roles, privileges and
    settings. ``budget_s`` bounds the statements. Raises ``DeploymentError`` for data that would be lost.
    """
    # What is still waited for when the budget is used up must not go on in the server.
    bounds = f"set statement_timeout = {int((budget_s + 1) * 1000)};"
    bounded = (old.roles, *old.databases.values(), *new.databases.values())
    await together(*(connection.ask(bounds) for connection in bounded))
    await old.admin.ask(let_jobs_rest(old.databases) + sql.close(old.databases, seals=True))
    # A client that was connecting is there a moment later.
    while await old.admin.ask(sql.end_clients(old.databases, old.pids) + sql.A_MOMENT):
        pass
    left = await together(*(connection.ask(sql.LEFT_BEHIND) for connection in old.databases.values()))
    for name, leftovers in zip(old.databases, left, strict=True):
        if leftovers:
            what = f"has {', '.join(leftovers)}, which would be lost, so {old.side.name} stays in service"
            hint = "see the restrictions in docs/upgrade.md#move-a-database, then repeat the command"
            raise DeploymentError(what, where=name, hint=hint, code="cutover-would-lose-data")
    if move.upgrades:
        await must_have_no_more(old.side, old.admin, move)
    outcome = await _alike(old, new, move)
    await together(*(_follow(old, new, name) for name in old.databases))
    if await old.admin.ask(sql.end_clients(old.databases, old.pids)):
        await together(*(_follow(old, new, name) for name in old.databases))
    await together(*(connection.ask(sql.PIN) for connection in (*old.databases.values(), *new.databases.values())))
    return outcome


async def _alike(old: Sessions, new: Sessions, move: Move) -> Alike:
    """Lock the roles on ``old``, copy changed roles, privileges and settings to ``new``, and return the outcome."""
    await old.roles.ask(HOLD_ROLES)
    answers = await together(old.roles.ask(READ), new.admin.ask(READ))
    theirs, ours = (global_objects.parse("\n".join(lines)) for lines in answers)
    outcome = global_objects.alike(theirs, ours, move.known or Known(), move.databases, whole=move.upgrades)
    if outcome.steps:
        (output,) = await new.admin.ask(global_objects.carry_out(outcome.steps))
        outcome = outcome.with_failures(output)
    return outcome


async def _follow(old: Sessions, new: Sessions, database: str) -> None:
    """Wait until ``new`` has a database's last commit, copy the sequences, and advance the reverse slot."""
    publisher, subscriber, slot = old.databases[database], new.databases[database], sql.slot(database, old.side.name)
    (mark,) = await publisher.ask(sql.MARK)
    sequences = await publisher.ask(sql.SEQUENCES)
    await subscriber.ask(sql.wait_for_mark(int(mark)))
    await subscriber.ask("\n".join(sequences) + SECURE)
    await subscriber.ask(sql.keep_from_now(slot))


async def opened(side: Side, move: Move) -> bool:
    """Say whether a cutover has opened the databases on ``side``, the former subscriber, so that it serves now.

    Raises:
        TuchankaError: the server can't be asked.
    """
    if move.known is None:
        return await is_opened_without_marks(side.machine, side.port, move.limits)
    return not await side.psql(global_objects.following(move.databases))
