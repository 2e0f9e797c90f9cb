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
        """Run one statement."""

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
        """Return the answer to the first statement that isn't refused."""
        for statement in statements:
            if rows := (await self.ask(statement)).rows:
                return rows[0]
        return None

    async def learn(self, questions: Mapping[str, str]) -> None:
        """Ask for facts, all at once; where that is refused, for each half of them by itself."""
        who = self.seen.identity.server if self.seen.identity else None
        told = ", ".join(f"'{name}', ({sql})" for name, sql in questions.items())
        answer = await self.ask(f"SELECT {SERVER if who else 'NULL'}, json_build_object({told})")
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
        """Note why it says nothing, or nothing any more."""
        self.close()
        self.seen = Seen(
            self.seen.name,
            self.seen.address,
            self.seen.apart,
            error.what,
            refused=error.by_server,
            silent=not error.closed,
        )


async def look(nodes: Sequence[tuple[str, Target]]) -> Readiness:
    """Connect to every address of the nodes, and examine the servers there."""
    return await examine(
        [visit for some in await asyncio.gather(*(_ways(*node) for node in nodes)) for visit in some]
    )


async def examine(visits: Sequence[Visit], instance: Instance | None = None) -> Readiness:
    """Ask every server and judge; wait a little while something may be on its way."""
    try:
        await asyncio.gather(*(_tried(visit, _meet(visit)) for visit in visits))
        await _all(visits, _mark, standbys=False)
        time = Deadline(ARRIVES_S)
        while True:
            await _all(visits, _see_positions, standbys=True)
            await _all(visits, _see_positions, standbys=False)
            found = judge([visit.seen for visit in visits], instance)
            if not found.waits:
                return found
            try:
                async with time:
                    await asyncio.sleep(AGAIN_S)
            except TimeoutError:
                return found
    finally:
        for visit in visits:
            visit.close()


async def _ways(name: str, target: Target) -> list[Visit]:
    """Return each address of a name as a server of its own, for it may be."""
    attempts = list(target.attempts())
    found = [""]
    if len(attempts) == 1:
        try:
            async with Deadline(ASK_S):
                found = await addresses_of(attempts[0])
        except TimeoutError, OSError, UnicodeError:
            pass  # who connects will hear it again
    if len(found) == 1:
        return [Visit(Seen(name, found[0]), target=target)]
    return [
        Visit(Seen(name, one, apart=True), target=Target.of(make_conninfo(target.conninfo, hostaddr=one)))
        for one in found
    ]


async def _tried(visit: Visit, work: Awaitable[None]) -> None:
    try:
        await work
    except Unreachable as error:
        visit.lost(error)


async def _all(visits: Sequence[Visit], do: Callable[[Visit], Awaitable[None]], *, standbys: bool) -> None:
    """Do something with all servers of a role at the same time."""
    known = [one for one in visits if one.seen.identity and one.seen.identity.in_recovery is standbys]
    await asyncio.gather(*(_tried(one, do(one)) for one in known if one.connection))


async def _meet(visit: Visit) -> None:
    """Connect, and ask for everything that doesn't change."""
    if visit.target:
        visit.connection = await connect(visit.target.patient(ASK_S if visit.target.hosts[1:] else LOGIN_S))
    row = await visit.first(WHO)
    if row is None:
        raise Unreachable(visit.seen.name, "the server does not report whether it is a primary")
    visit.seen = replace(visit.seen, identity=Identity.of(row))
    await visit.learn(facts.EVERYTHING)
    await visit.learn(facts.FILES)


async def _mark(visit: Visit) -> None:
    """Have a primary write something, and note how far its WAL was before."""
    row = await visit.first([*map(facts.mark, facts.WRITTEN), "SELECT NULL, txid_current()"])
    marked, xid = (int(value) if value else None for value in row or (None, None))
    visit.seen = replace(visit.seen, marked=marked, xid=xid)


async def _see_positions(visit: Visit) -> None:
    """Ask for what changes: how far a server is, and whom it feeds."""
    await visit.learn(facts.POSITIONS)
    if visit.seen.marked is not None:
        row = await visit.first([facts.position(one) for one in reversed(facts.WRITTEN)])
        visit.seen = replace(visit.seen, written=int(row[0]) if row and row[0] else None)
