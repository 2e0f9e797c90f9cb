"""The connections to one place: a beat takes one that is idle, or gets a new one.

``Pool`` takes as many as there are beats under way. ``Connections`` is a guest's pool: it keeps within a limit, and
gets through a login that takes longer than a beat may.

All logins share one thread, so on an overloaded computer many logins with TLS can add over 0.5 s to an outage.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from tuchanka.measure.client.connection import LOGIN_S, Answer, Connection, Deadline, Unreachable, connect
from tuchanka.measure.client.identity import ABOUT, ABOUT_LESS, About
from tuchanka.measure.client.target import Target

# So many commits may be unanswered on one server. Each that hangs holds a process there, which only the server can
# end: more of them could take the last connection from those whose database it is.
UNANSWERED = 8
# A connection that has been idle for so long is closed, and an attempt may take so long to say who answered.
IDLE_S, ABOUT_S = 5.0, 5.0
# The time between two beats, at the usual rate.
PACE_S = 0.1
# One connection carries the beats while all is well; a second one is for a beat that takes longer than the pace.
KEEP_IDLE = 2


@dataclass(eq=False)
class Pool:
    """The connections to a target that is near, and ours. No beat waits for another, and what is late is closed.

    ``prepare`` is SQL that each connection is told first.
    """

    target: Target
    prepare: str = field(default="", kw_only=True)
    _idle: list[Connection] = field(default_factory=list, init=False)
    _busy: set[Connection] = field(default_factory=set, init=False)
    _failed: float = field(default=-1.0, init=False)

    async def take(self, deadline: Deadline, *, new: bool = False) -> Connection:
        """Return an idle connection, in time; a ``new`` one where that is what matters.

        Raises:
            Unreachable: the server refused the connection, or didn't answer.
        """
        if not new and (connection := self._take_idle()):
            return connection
        began, seconds = _now(), deadline.left
        with contextlib.suppress(TimeoutError):
            async with deadline:
                connection = await self._connect()
            # That we were busy is no excuse where others have met silence meanwhile. The kernel tries again after a
            # second: a beat from the middle of an outage would get through, and make two of it.
            if self._failed < began or _now() - began <= seconds:
                self._busy.add(connection)
                return connection
            self.give_back(connection)
        self._failed = _now()
        raise Unreachable(self.target.place, "no new connection within the deadline")

    def broken(self) -> str:
        """Return why the connection that would serve next can't, if the peer has closed it; close all such."""
        if not self._idle or self._idle[-1].alive():
            return ""
        why = self._idle[-1].farewell()
        for idle in [idle for idle in self._idle if not idle.alive()]:
            self._idle.remove(idle)
            idle.close()
        return why

    def give_back(self, connection: Connection) -> None:
        """Keep a connection for the next beat."""
        self._busy.discard(connection)
        if connection.usable and len(self._idle) < KEEP_IDLE:
            self._idle.append(connection)
        else:
            connection.close()

    def drop(self, connection: Connection) -> None:
        """Close a connection that failed."""
        self._busy.discard(connection)
        connection.close()

    def leave(self, connection: Connection) -> None:
        """Give up a connection whose commit is late."""
        self.drop(connection)

    def served_by(self, connection: Connection, server: str) -> None:
        """Note which server committed something."""
        connection.server = server

    def was_crowded(self, since: float) -> bool:
        """Whether who got no connection since then only stood behind others, who were answered."""
        return False

    async def close(self) -> None:
        """Close every connection without waiting for the server."""
        for connection in [*self._idle, *self._busy]:
            connection.close()
        self._idle.clear()
        self._busy.clear()

    def _take_idle(self) -> Connection | None:
        while self._idle:
            connection = self._idle.pop()
            if connection.alive():
                self._busy.add(connection)
                return connection
            connection.close()
        return None

    async def _connect(self) -> Connection:
        connection = await connect(self.target)
        try:
            await self._greet(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    async def _greet(self, connection: Connection) -> None:
        if self.prepare:
            answer = await connection.ask(self.prepare, Deadline(LOGIN_S))
            if answer.rows is None:
                raise Unreachable(connection.place, answer.error, closed=answer.said_no, by_server=answer.said_no)


def surplus(ages: Sequence[float]) -> int:
    """Return which of two attempts or more to give up for a new one; ``ages`` are in seconds, the oldest first.

    A young one is the first to find a server that has just come back, an old one gets through a slow login. So the
    oldest stays, and the others are kept about a factor apart.
    """
    every = [*ages, PACE_S]
    return min(range(1, len(ages)), key=lambda one: every[one - 1] / max(every[one + 1], PACE_S))


@dataclass(eq=False)
class Connections(Pool):
    """The connections to one target, ``most`` at once, those that hang included. Questions share them.

    ``known`` is called with what a server said of itself, each time one is connected to, ``serves`` with the server
    that committed something. ``hanging`` is SQL for how many of our commits wait on a server, and for what. With
    ``at_once`` a new connection is used before its server has said who it is: that would hold up the first write.
    ``is_far``: an answer takes longer than a beat. Attempts to connect that overlap begin ``apart_s`` apart.
    """

    most: int
    known: Callable[[Connection, About], None] = lambda _, __: None
    serves: Callable[[str], None] = lambda _: None
    hanging: str = ""
    at_once: bool = False
    is_far: bool = False
    apart_s: float = 0.0
    _heard: float = -1.0
    _hanging: dict[Connection, asyncio.Task[None]] = field(default_factory=dict)
    _opening: dict[asyncio.Task[None], float] = field(default_factory=dict)
    _waiting: deque[asyncio.Future[Connection]] = field(default_factory=deque)
    _leads_to: str = ""

    async def take(self, deadline: Deadline, *, new: bool = False) -> Connection:
        """Return an idle connection, in time; a ``new`` one where that is what matters.

        Raises:
            Unreachable: the server refused the connection, or didn't answer.
        """
        if new:
            return await super().take(deadline, new=True)
        if not self._is_blocked() and (connection := self._take_idle()):
            return connection
        future: asyncio.Future[Connection] = asyncio.get_running_loop().create_future()
        self._waiting.append(future)
        self._try_another(future)
        try:
            async with deadline:
                return await future
        except TimeoutError:
            if future.done() and not future.cancelled() and not future.exception():
                self.give_back(future.result())  # it came in the very moment
            hung = f"{UNANSWERED} commits are blocked on that server, so no more are sent"
            why = hung if self._is_blocked() else "no answer within the deadline"
            raise Unreachable(self.target.place, why) from None
        finally:
            if future in self._waiting:  # it was neither served nor passed over
                self._failed = _now()
                self._waiting.remove(future)

    def broken(self) -> str:
        """Return the same as any pool, and connect again at once: a login may take many beats."""
        if why := super().broken():
            self._try_another(None)
        return why

    async def warm_up(self, number: int, seconds: float) -> None:
        """Have so many connections: where an answer takes longer than a beat, the next beats need some, too."""
        taken = await asyncio.gather(*(self.take(Deadline(seconds)) for _ in range(number)), return_exceptions=True)
        for one in taken:
            if isinstance(one, Connection):
                self.give_back(one)
            elif not isinstance(one, Unreachable):
                raise one

    def give_back(self, connection: Connection) -> None:
        """Hand a connection on to who waits for one, or keep it for a while."""
        self._busy.discard(connection)
        if not connection.usable:
            connection.close()
            return
        if self.is_far and self._failed > self._heard:
            # An outage ends. Who has waited through it has no time left for an answer, and holds up the others.
            while len(self._waiting) > 1:
                self._waiting.popleft()
        self._heard = connection.used = _now()
        while self._waiting:
            future = self._waiting.popleft()
            if not future.done():
                self._busy.add(connection)
                future.set_result(connection)
                return
        self._idle.append(connection)
        # The one that was used last is taken first, so those that are too many grow old.
        while len(self._idle) > 1 and self._idle[0].used < connection.used - IDLE_S:
            self._idle.pop(0).close()

    def leave(self, connection: Connection) -> None:
        """Leave a connection whose answer is late to itself, until the answer comes or the server ends it."""
        self._busy.discard(connection)
        task = asyncio.create_task(connection.late())
        self._hanging[connection] = task
        task.add_done_callback(lambda _: self._free(connection))

    def served_by(self, connection: Connection, server: str) -> None:
        """Note which server committed something: what hangs on another one will never be answered."""
        super().served_by(connection, server)
        self.serves(server)
        self._lead_to(server)

    def renew(self) -> None:
        """Give up what was connected before this computer slept."""
        while self._idle:
            self._idle.pop().close()

    async def close(self) -> None:
        """Close every connection without waiting for the server."""
        tasks = [*self._opening, *self._hanging.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await super().close()

    def was_crowded(self, since: float) -> bool:
        """Whether who got no connection since then only stood behind others, who were answered."""
        return self._heard > since

    @property
    def hangs(self) -> bool:
        """Whether an answer is late."""
        return bool(self._hanging)

    def _lead_to(self, server: str) -> None:
        self._leads_to = server
        for one in [one for one in self._hanging if one.server not in {server, ""}]:
            self._hanging[one].cancel()

    def _is_blocked(self) -> bool:
        """Whether the server that connections lead to has enough to answer."""
        unanswered = sum(1 for one in (*self._hanging, *self._busy) if one.server in {self._leads_to, ""})
        return unanswered >= UNANSWERED

    def _free(self, connection: Connection) -> None:
        """Use a connection again whose answer came at last."""
        task = self._hanging.pop(connection)
        if task.cancelled() or connection.server not in {self._leads_to, ""}:
            connection.close()
        else:
            self.give_back(connection)

    def _try_another(self, future: asyncio.Future[Connection] | None) -> None:
        """Begin another attempt to connect; where that would be one too many, in the place of an older one."""
        now = _now()
        if any(now - began < self.apart_s for began in self._opening.values()):
            return
        if len(self._busy) + len(self._hanging) + len(self._opening) >= self.most:
            attempts = list(self._opening)
            if len(attempts) < 2:
                return
            attempts[surplus([now - self._opening[one] for one in attempts])].cancel()
        task = asyncio.create_task(self._open(future))
        self._opening[task] = now
        task.add_done_callback(lambda _: self._opening.pop(task))

    async def _open(self, future: asyncio.Future[Connection] | None) -> None:
        """Open a connection for who waits the longest; a failure is for who asked, or for all who are left."""
        try:
            connection = await self._connect()
        except Unreachable as error:
            alone = len(self._opening) == 1
            for one in [*self._waiting] if alone else [future]:
                if one is not None and not one.done():
                    one.set_exception(error)
            return
        if self._is_blocked():
            await self._forget_answered(connection)
        if self._is_blocked():
            connection.close()
        else:
            self.give_back(connection)

    async def _forget_answered(self, connection: Connection) -> None:
        """Give up commits that don't hang on the server any more: their answers were lost on the way."""
        answer = await connection.ask(self.hanging, Deadline(ABOUT_S))
        if answer.rows:
            answered = len(self._hanging) - int(answer.rows[0][0] or 0)
            tasks = list(self._hanging.values())[: max(0, answered)]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _greet(self, connection: Connection) -> None:
        await super()._greet(connection)
        if self.at_once and not self._hanging:
            return
        about = await about_server(connection, Deadline(ABOUT_S))
        connection.server = about.server
        self._lead_to(about.server)
        self.known(connection, about)


async def about_server(connection: Connection, deadline: Deadline) -> About:
    """Ask a server about itself.

    Raises:
        Unreachable: it gave no answer that we understand.
    """
    answer = await connection.ask(ABOUT, deadline)
    if answer.said_no:
        answer = await connection.ask(ABOUT_LESS, deadline)
    if not answer.rows:
        raise Unreachable(connection.place, answer.error or "the server did not report its role")
    return About.of(answer.rows[0])


async def asked(connections: Pool, statement: str, deadline: Deadline) -> tuple[Answer, Connection | None]:
    """Ask over one of the connections; it is closed unless the answer is good."""
    try:
        connection = await connections.take(deadline)
    except Unreachable as error:
        return Answer(None, error=str(error), closed=error.closed), None
    answer = await connection.ask(statement, deadline)
    if answer.rows is None:
        connections.drop(connection)
    else:
        connections.give_back(connection)
    return answer, connection


def _now() -> float:
    return asyncio.get_running_loop().time()
