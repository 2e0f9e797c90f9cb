"""The beats: writes, reads, and nodes that are asked for their role, each over few connections of its own."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol

from tuchanka.measure.client.connection import Answer, Connection, Deadline, Unreachable
from tuchanka.measure.client.pool import Pool, asked
from tuchanka.measure.events.kinds import Event, Read, RoleProbe, Streaming, Write

# SQLSTATEs of a schema and a table that don't exist.
NO_TABLE = {"3F000", "42P01"}
# Classes of SQLSTATEs with which services refuse a function: forbidden or missing, not supported, switched off.
NO_FUNCTION = ("42", "0A", "55")
# What a primary's standbys do is noted when it changes, and at least this often.
STREAMING_EVERY_S = 1.0
Role = Literal["primary", "standby", "unreachable"]


@dataclass(eq=False)
class Writer:
    """Commits a row a beat. ``statement`` gives the SQL for a number and a time; that returns who committed it.

    Each beat whose number ``new_every`` divides has a connection of its own, as a client that comes just then.
    ``said_no`` is called with when the server itself refused, and its words; ``no_table`` where its table is gone.
    """

    instance: str
    statement: Callable[[int, float], str]
    connections: Pool
    new_every: int = 0
    said_no: Callable[[float, str], None] = lambda _, __: None
    no_table: Callable[[Connection, Deadline], Awaitable[None]] | None = None

    async def beat(self, seq: int, due: float, deadline: Deadline) -> list[Event]:
        """Write ``seq``; ``sent`` of a beat that never sent its statement is when it started."""
        loop = asyncio.get_running_loop()
        started = loop.time()
        new = self.new_every > 0 and seq % self.new_every == 0
        if not new and (why := self.connections.broken()):  # as every client finds out whose connection was open
            return [Write(loop.time(), self.instance, seq, due, started, "refused", why)]
        try:
            connection = await self.connections.take(deadline, new=new)
        except Unreachable as error:
            if error.by_server:
                self.said_no(loop.time(), error.what)
            return [Write(loop.time(), self.instance, seq, due, started, "refused", str(error))]
        answer = await connection.ask(self.statement(seq, loop.time()), deadline)
        t = loop.time()
        if answer.state in NO_TABLE and self.no_table:
            await self.no_table(connection, deadline)
        if answer.rows:
            self.connections.served_by(connection, answer.rows[0][0] or "")
            if new:
                self.connections.drop(connection)
            else:
                self.connections.give_back(connection)
        elif answer.late:
            self.connections.leave(connection)
        else:  # also where it could go on: a primary that became a standby keeps its connections
            self.connections.drop(connection)
        if answer.said_no:
            self.said_no(t, answer.error)
        sent = started if answer.sent is None else answer.sent
        return [Write(t, self.instance, seq, due, sent, answer.outcome, answer.error or answer.warning)]


class Stream(Protocol):
    """Something that beats."""

    connections: Pool

    async def beat(self, seq: int, due: float, deadline: Deadline) -> Sequence[Event]:
        """Do the beat number ``seq``, planned for ``due``, and return its events in time."""


@dataclass(eq=False)
class Reader:
    """Reads the newest row, and how old it is."""

    instance: str
    name: str
    statement: str
    connections: Pool
    needs_row: bool = False

    async def beat(self, seq: int, due: float, deadline: Deadline) -> list[Event]:
        """Read once."""
        began = asyncio.get_running_loop().time()
        answer, connection = await asked(self.connections, self.statement, deadline)
        if _had_no_turn(self.connections, connection, answer, began):
            return []
        t = asyncio.get_running_loop().time()
        row = answer.rows[0] if answer.rows else None
        newest, age = (int(row[0] or 0), t - float(row[1] or t)) if row else (0, 0.0)
        ok = bool(answer.rows) if self.needs_row else answer.rows is not None
        error = answer.error or ("" if ok else "no primary answered")
        number = connection.number if connection else None
        return [Read(t, self.instance, self.name, due, ok, newest, age, error, number)]


WAL_POSITION = """\
(CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    ELSE pg_current_wal_lsn() END - '0/0'::pg_lsn)::bigint"""
STANDBYS = """\
CASE WHEN NOT pg_is_in_recovery() AND pg_has_role('pg_read_all_stats', 'USAGE') THEN (
    SELECT coalesce(json_object_agg(application_name, state || '/' || sync_state ORDER BY application_name), '{}')
    FROM pg_stat_replication WHERE application_name <> 'pg_basebackup') END"""


def role_query(
    *, position: str = WAL_POSITION, server: str = "NULL", standbys: str = "NULL", timeline: str = "NULL"
) -> str:
    """Return what a ``Node`` asks. A server may be out of recovery, and refuse writes all the same."""
    role = "pg_is_in_recovery(), current_setting('transaction_read_only')"
    return f"SELECT {role}, {position}, {server}, {standbys}, {timeline}"


@dataclass(eq=False)
class Node:
    """Asks a node directly whether it would accept a write, how far its WAL is, and which standbys it feeds.

    Of ``statements`` the first is used that the server doesn't refuse. ``called`` has the name of every server that
    has said who it is: who is asked by two names is one node. ``node_names`` has the node of each standby that
    streams under another name.
    """

    instance: str
    name: str
    statements: Sequence[str]
    connections: Pool
    called: dict[str, str] = field(default_factory=dict)
    node_names: dict[str, str] = field(default_factory=dict)
    _noted: Streaming | None = None

    async def beat(self, seq: int, due: float, deadline: Deadline) -> list[Event]:
        """Ask once."""
        began = asyncio.get_running_loop().time()
        statement, *others = self.statements
        answer, connection = await asked(self.connections, statement, deadline)
        if others and answer.state.startswith(NO_FUNCTION):
            self.statements = others
            return await self.beat(seq, due, deadline)
        if _had_no_turn(self.connections, connection, answer, began):
            return []
        t = asyncio.get_running_loop().time()
        if not answer.rows:
            return [RoleProbe(t, self.instance, self.name, due, "unreachable", closed=answer.closed)]
        standby, read_only, lsn, server, standbys, timeline = answer.rows[0]
        if server:
            self.name = self.called.setdefault(server, self.name)
        role: Role = "primary" if standby == "f" and read_only == "off" else "standby"
        position, number = (int(value) if value else None for value in (lsn, timeline))
        probe = RoleProbe(t, self.instance, self.name, due, role, lsn=position, timeline=number)
        if role != "primary" or standbys is None:
            return [probe]
        states = {self.node_names.get(name, name): state for name, state in json.loads(standbys).items()}
        streaming = Streaming(t, self.instance, self.name, due, states)
        if self._noted and self._noted.standbys == streaming.standbys and due - self._noted.due < STREAMING_EVERY_S:
            return [probe]
        self._noted = streaming
        return [probe, streaming]


def _had_no_turn(connections: Pool, connection: Connection | None, answer: Answer, began: float) -> bool:
    """Whether a question wasn't asked only because those before it still had every connection, and were answered."""
    return connection is None and not answer.closed and connections.was_crowded(began)
