"""Looks at servers for ``ready``: asks each of them, and sees whether what a primary writes gets to its standbys."""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

from psycopg.conninfo import make_conninfo

from tuchanka.measure.client.connection import LOGIN_S, Answer, Deadline, Unreachable, addresses_of, connect
from tuchanka.measure.client.identity import SERVER, WHO, Identity
from tuchanka.measure.client.target import Target
from tuchanka.measure.session import facts
from tuchanka.measure.session.facts import Seen
from tuchanka.measure.session.ready import Readiness, judge
from tuchanka.topology.instance import Instance

ASK_S = 5.0
# What a primary writes gets to a healthy standby in no time; but one may just be connecting again.
ARRIVES_S, AGAIN_S = 10.0, 0.2
FORBIDDEN = "42501"
NO_LOCALE = re.compile(r'"lc_time": "([^"]+)"')


class Channel(Protocol):
    """A way to run statements on one server."""

    @property
    def place(self) -> str:
        """Where the server is, for messages."""

    async def ask(self, statement: str, deadline: Deadline, /) -> Answer:
        """Run one statement, and return its rows or its error."""

    def close(self) -> None:
        """Release the connection."""


@dataclass
class Visit:
    """A server that is looked at, and the connection to it while there is one; ``target`` is where to connect."""

    seen: Seen
    connection: Channel | None = None
    target: Target | None = None

    async def ask(self, statement: str) -> Answer:
        """Return the answer, or that the server refuses it.

        Raises:
            Unreachable: there was no answer.
        """
        if self.connection is None:
            raise Unreachable(self.seen.name, "the connection is closed")
        answer = await self.connection.ask(statement, Deadline(ASK_S))
        if answer.rows is None and not answer.said_no:
            raise Unreachable(self.connection.place, answer.error)
        return answer

    async def first(self, statements: Sequence[str]) -> Sequence[str | None] | None:
        """Run the statements in turn until one returns a row, and return that row; None if all are refused."""
        for statement in statements:
            if rows := (await self.ask(statement)).rows:
                return rows[0]
        return None

    async def learn(self, questions: Mapping[str, str]) -> None:
        """Run the queries (name → SQL) in one statement, and store their results in ``seen.facts``.

        If the server refuses it, each half is tried by itself. A single refused query goes to ``seen.hidden``.
        """
        who = self.seen.identity.server if self.seen.identity else None
        pairs = ", ".join(f"'{name}', ({sql})" for name, sql in questions.items())
        answer = await self.ask(f"SELECT {SERVER if who else 'NULL'}, json_build_object({pairs})")
        if answer.rows:
            server, text = answer.rows[0]
            known: dict[str, Any] = json.loads(text or "{}")
            several = self.seen.several or server != who
            self.seen = replace(self.seen, facts={**self.seen.facts, **known}, several=several)
        elif len(questions) > 1:
            names = list(questions)
            for half in (names[: len(names) // 2], names[len(names) // 2 :]):
                await self.learn({name: questions[name] for name in half})
        elif locale := NO_LOCALE.search(answer.error):
            self.seen = replace(self.seen, facts={**self.seen.facts, "lacks_locale": locale[1]})
        else:
            may = facts.SUPERUSER if answer.state == FORBIDDEN else ""
            self.seen = replace(self.seen, hidden={**self.seen.hidden, **dict.fromkeys(questions, may)})

    def close(self) -> None:
        """End the connection."""
        if self.connection:
            self.connection.close()
        self.connection = None

    def lost(self, error: Unreachable) -> None:
        """Close the connection, and replace what is known about the server with the reason why it is unreachable."""
        self.close()
        seen = Seen(self.seen.name, self.seen.address, self.seen.apart)
        self.seen = replace(seen, error=error.what, refused=error.by_server, silent=not error.closed)


async def look(nodes: Sequence[tuple[str, Target]]) -> Readiness:
    """Connect to every address of the (name, target) ``nodes``, and return whether each standby could take over."""
    ways = await asyncio.gather(*(_ways(*node) for node in nodes))
    return await examine([visit for visits in ways for visit in visits])


async def examine(visits: Sequence[Visit], instance: Instance | None = None) -> Readiness:
    """Query all servers, commit on the primary, and return whether each standby could take over.

    The positions are read again for up to ``ARRIVES_S`` while a standby may only lag. All connections are closed.
    """
    try:
        await asyncio.gather(*(_tried(visit, _meet(visit)) for visit in visits))
        await _all(visits, _mark, standbys=False)
        time = Deadline(ARRIVES_S)
        while True:
            await _all(visits, _see_positions, standbys=True)
            await _all(visits, _see_positions, standbys=False)
            readiness = judge([visit.seen for visit in visits], instance)
            if not readiness.waits:
                return readiness
            try:
                async with time:
                    await asyncio.sleep(AGAIN_S)
            except TimeoutError:
                return readiness
    finally:
        for visit in visits:
            visit.close()


async def _ways(name: str, target: Target) -> list[Visit]:
    """Resolve a host, and return an unconnected ``Visit`` for each address, since each may be another server."""
    attempts = list(target.attempts())
    addresses = [""]
    if len(attempts) == 1:
        try:
            async with Deadline(ASK_S):
                addresses = await addresses_of(attempts[0])
        except TimeoutError, OSError, UnicodeError:
            pass  # who connects will hear it again
    if len(addresses) == 1:
        return [Visit(Seen(name, addresses[0]), target=target)]
    return [
        Visit(Seen(name, address, apart=True), target=Target.of(make_conninfo(target.conninfo, hostaddr=address)))
        for address in addresses
    ]


async def _tried(visit: Visit, work: Awaitable[None]) -> None:
    try:
        await work
    except Unreachable as error:
        visit.lost(error)


async def _all(visits: Sequence[Visit], do: Callable[[Visit], Awaitable[None]], *, standbys: bool) -> None:
    """Run ``do`` concurrently on all connected standbys, or on all primaries; a lost connection is recorded."""
    known = [visit for visit in visits if visit.seen.identity and visit.seen.identity.in_recovery is standbys]
    await asyncio.gather(*(_tried(visit, do(visit)) for visit in known if visit.connection))


async def _meet(visit: Visit) -> None:
    """Connect to a server, and store its identity, role and settings in ``visit.seen``; or raise ``Unreachable``."""
    if visit.target:
        visit.connection = await connect(visit.target.patient(ASK_S if visit.target.hosts[1:] else LOGIN_S))
    row = await visit.first(WHO)
    if row is None:
        raise Unreachable(visit.seen.name, "the server does not report whether it is a primary")
    visit.seen = replace(visit.seen, identity=Identity.of(row))
    await visit.learn(facts.EVERYTHING)
    await visit.learn(facts.FILES)


async def _mark(visit: Visit) -> None:
    """Commit a transaction on a primary, and store its ID and the WAL position before it in ``visit.seen``."""
    row = await visit.first([*map(facts.mark, facts.WRITTEN), "SELECT NULL, txid_current()"])
    marked, xid = (int(value) if value else None for value in row or (None, None))
    visit.seen = replace(visit.seen, marked=marked, xid=xid)


async def _see_positions(visit: Visit) -> None:
    await visit.learn(facts.POSITIONS)
    if visit.seen.marked is not None:
        row = await visit.first([facts.position(function) for function in reversed(facts.WRITTEN)])
        visit.seen = replace(visit.seen, written=int(row[0]) if row and row[0] else None)
