"""Being a guest in a database: the first connection, the table, the counts, and taking all of it away."""

import asyncio
import time
from dataclasses import replace

from tuchanka.base.errors import MachineError
from tuchanka.measure.client.connection import LOGIN_S, Answer, Connection, Deadline, Rows, Unreachable, connect
from tuchanka.measure.client.identity import SERVER, About
from tuchanka.measure.client.pool import UNANSWERED, Connections, about_server, asked
from tuchanka.measure.client.target import Target
from tuchanka.measure.session import guest, owner, words
from tuchanka.measure.session.guest import Table

# The writer's connections: those of every beat under way while no server answers, and those that hang.
WRITERS = 16
FIRST_S = 5.0
AGAIN_S, GIVE_UP_S = 0.3, 1.0
# Connections to whom is only asked.
OTHERS = 4
# SQLSTATEs of two who make or take away a schema at the same time.
BESIDE = {"23505", "3F000", "42P06", "XX000"}
TRIES = 5

ALSO_PRIMARY = "list every host with target_session_attrs=read-write, or use --read-only"

HINTS = {
    "password": "check the user and password; keep the password in ~/.pgpass or PGPASSWORD",
    "no such host": "check the host name",
    "refused": "check that PostgreSQL is running and listens on that port",
    "no answer": "the server hangs, or a firewall drops the packets; check both",
    "pg_hba.conf": "add an entry for this client to the server's pg_hba.conf",
    "read-only": ALSO_PRIMARY,
    "could not write": "check the server's free disk space",
    "does not exist": "check the connection string",
}
"""What stands in an error → what to do about it."""
STATES = {
    "42501": "have a DBA create a table for you: see --table",
    "3F000": "create the table first: see docs/test.md#measure-any-postgresql",
    "42P01": "create the table first: see docs/test.md#measure-any-postgresql",
    "42703": "the table lacks a column: see docs/test.md#measure-any-postgresql",
    "53100": "free disk space on the server",
    "25006": ALSO_PRIMARY,
}
"""SQLSTATE → what to do about it."""


class Visit:
    """One run's table behind a target, and the connections that write to it.

    Where commits hang there, ``questions`` are asked over connections of their own.
    """

    def __init__(self, target: Target, table: Table, connections: Connections) -> None:
        self.target, self.table, self.connections = target, table, connections
        connections.hanging = table.hanging
        self.questions = Connections(target, OTHERS, connections.known)
        self.answers_in_s = 0.0
        self._made_on = ""

    @property
    def asks(self) -> Connections:
        """The connection pool for queries: that of the test writes, or a separate one while a write hangs."""
        return self.questions if self.connections.hangs else self.connections

    async def open(self) -> About:
        """Make the first connection, measure its round trip, and return the primary's description.

        Raises:
            MachineError: no server answered, or the server is read-only.
        """
        try:
            connection = await connect(self.target)
            begin = time.monotonic()
            try:
                about = await about_server(connection, Deadline(FIRST_S))
            except Unreachable:
                connection.close()
                raise
        except Unreachable as error:
            hint = next(
                (hint for part, hint in HINTS.items() if part in error.what), "test the connection string with psql"
            )
            raise MachineError(error.what, where=error.where, hint=hint) from None
        self.answers_in_s = time.monotonic() - begin
        if about.standby or about.read_only:
            connection.close()
            what = "is a standby" if about.standby else "is read-only (default_transaction_read_only)"
            raise MachineError(what, where=connection.place, hint=STATES["25006"])
        connection.server = self._made_on = about.server
        self.connections.known(connection, about)
        self.connections.give_back(connection)
        return about

    async def make(self, user: str) -> None:
        """Create the test table, or try out the user's own; on failure, clean up and raise ``MachineError``.

        ``user`` is the role, which gets a schema of its own if another role owns the usual one.
        """
        try:
            await self._make(user)
        except BaseException:
            await self.leave(GIVE_UP_S)  # it may have been made, and the answer been lost
            await self.close()
            raise

    async def _make(self, user: str) -> None:
        """Create the test table, in a schema for the role ``user`` if need be; or test writing to the user's table.

        Raise ``MachineError`` on failure, or if a publication FOR ALL TABLES would include a new table.
        """
        if not self.table.own:
            ((name,),) = await self.do(self.table.qualification)
            self.table = replace(self.table, name=name or self.table.name)
            for statement in (self.table.write(0, 0.0), self.table.newest, *self.table.remove):
                await self.do(statement)
            return
        published = await self.do(guest.PUBLISHED)
        if published:
            raise MachineError(
                f"publication {published[0][0]!r} is FOR ALL TABLES: a new table would stop its subscribers",
                where=self.target.place,
                hint="use another database (dbname=postgres), or pass --table with a table that the subscribers have",
            )
        for _ in range(TRIES):
            answer = await self._asked(self.table.make)
            if answer.state == "42501" and self.table.schema == guest.SCHEMA:  # it may be another account's
                self.table = self.table.beside(user)
            elif answer.state not in BESIDE:
                break
        if answer.rows is None:
            raise refused(answer, self.target.place)

    async def make_again(self, connection: Connection, deadline: Deadline) -> None:
        """Create the test table again if a failover has lost it; not on its own server, where a drop is intended."""
        if not connection.server:
            answer = await connection.ask(f"SELECT {SERVER}", deadline)
            connection.server = (answer.rows[0][0] or "") if answer.rows else self._made_on
        if self.table.own and connection.server != self._made_on:
            made = await connection.ask(self.table.make, deadline)
            if made.rows is not None:
                self._made_on = connection.server

    async def warm_up(self, rate: float) -> float:
        """Open enough connections for ``rate`` writes a second to a distant server; return the feasible rate."""
        needed = int(self.answers_in_s * rate) + 1
        if needed > 1:
            self.connections.is_far = True
            await self.connections.warm_up(min(needed + 1, UNANSWERED), LOGIN_S)
        return min(rate, (UNANSWERED - 2) / max(self.answers_in_s, 1e-3)) if needed > UNANSWERED - 2 else rate

    async def do(self, statement: str) -> Rows:
        """Run a statement and return its rows; raise ``MachineError`` if it fails or times out."""
        answer, connection = await asked(self.connections, statement, Deadline(FIRST_S))
        if answer.rows is None:
            raise refused(answer, connection.place if connection else self.target.place)
        return answer.rows

    async def count(self, seconds: float) -> list[list[int]] | None:
        """Return the stored test write numbers as [first, last] ranges; None if no primary answers in ``seconds``."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            answer, _ = await asked(self.asks, self.table.found, Deadline(min(FIRST_S, end - time.monotonic())))
            if answer.rows and answer.rows[0][0] == "f":
                return guest.ranges(answer.rows[0][1])
            await asyncio.sleep(AGAIN_S)
        return None

    async def leave(self, seconds: float) -> bool:
        """End this run's hanging sessions, and remove its test table or rows; false if that fails for ``seconds``."""
        end = time.monotonic() + seconds
        first, *rest = self.table.remove
        while True:
            await asked(self.asks, self.table.release, Deadline(min(FIRST_S, seconds)))
            answer, _ = await asked(self.asks, first, Deadline(min(FIRST_S, seconds)))
            if answer.rows is not None or answer.state == "42P01":
                break
            if time.monotonic() + AGAIN_S > end:
                return False
            await asyncio.sleep(AGAIN_S)
        for statement in rest:  # refused as long as another run has a table there
            await self._asked(statement)
        return True

    async def close(self) -> None:
        """Close the connections for test writes and those for queries."""
        await self.connections.close()
        await self.questions.close()

    async def clear(self) -> tuple[list[str], list[str]]:
        """Remove the test tables or rows of earlier measurements that have certainly ended.

        Returns:
            The names of what was removed; and lines about what may belong to a run that goes on.
        """
        removed, warnings = [], []
        for name, who, statement in await self._others():
            if owner.is_gone(who):
                if (await self._asked(statement)).rows is not None:
                    removed.append(name)
            else:
                warnings.append(words.in_use(name, who, statement.partition(guest.LOCAL)[2]))
        for name in removed if self.table.own else ():
            await self._asked(guest.drop_schema(name))
        return removed, warnings

    async def _others(self) -> list[tuple[str, str, str]]:
        """Return the name, the owner and the removing SQL of each table or set of rows that other runs have left."""
        if not self.table.own:
            rows = (await self._asked(self.table.others)).rows or ()
            return [(f"the rows of {run}", run or "", self.table.forget(run or "")) for (run,) in rows]
        rows = (await self._asked(guest.LEFT)).rows or ()
        return [(name or "", who or "", guest.drop(name or "")) for name, who in rows if name != self.table.name]

    async def _asked(self, statement: str) -> Answer:
        return (await asked(self.asks, statement, Deadline(FIRST_S)))[0]


def refused(answer: Answer, place: str) -> MachineError:
    """Return the exception for a statement that failed on the server ``place``, with a hint for its SQLSTATE."""
    return MachineError(answer.error, where=place, hint=STATES.get(answer.state, "try the same account with psql"))
