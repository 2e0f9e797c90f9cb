"""The sessions that do the work, and what each transaction came to."""

import asyncio
import json
import time
from collections import Counter
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

from tuchanka.measure.analysis.transactions.history import STANDBY, Outcome
from tuchanka.measure.client.beat import stopped_before
from tuchanka.measure.client.connection import Answer, Connection, Deadline, Rows, Unreachable, connect
from tuchanka.measure.client.identity import ABOUT, ABOUT_LESS, About
from tuchanka.measure.client.pool import about_server
from tuchanka.measure.client.target import Target
from tuchanka.measure.transactions.work import MOST, Isolation, Lists, Step, Table, Wanted, begin

SESSIONS = 8
"""The concurrent sessions of each isolation level; two further sessions read from standbys."""
ANSWER_S = 5.0
AGAIN_S = 0.5
LAST_READS_S = 15.0
"""How long one of the last reads is tried for: they say what is left of everything."""
NO_PRIMARY = ("25006", "0A000")
"""SQLSTATEs of a write, and of serializable, on a standby."""
RENEW_S = 2.0
"""One session connects anew so often, as pools do: old connections and new ones may lead to different primaries."""


@dataclass(frozen=True, slots=True)
class Work:
    """What is to be done, and where; ``reads`` are standbys."""

    wanted: Wanted
    target: Target
    reads: tuple[Target, ...] = ()
    sessions: int = SESSIONS


class Record:
    """The beginnings and ends of transactions in the order in which one process saw them.

    ``problem`` says why the file isn't whole.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.outcomes: Counter[str] = Counter()
        self.problem = ""
        self._file = path.open("w", encoding="utf-8", buffering=1)

    def close(self) -> None:
        """End the file."""
        with suppress(OSError):  # each line is flushed, so this is the ``problem`` again
            self._file.close()

    def begin(self, process: int, steps: list[Step]) -> None:
        """Write that a transaction begins."""
        self._write("invoke", process, steps)

    def end(self, outcome: Outcome, process: int, steps: list[Step], server: str, total: int | None) -> None:
        """Write how it ended, what it read, and who served it."""
        self.outcomes[outcome] += 1
        self._write(outcome, process, steps, server=server, **({} if total is None else {"total": total}))

    def _write(self, kind: str, process: int, steps: list[Step], **more: Any) -> None:
        line = {"type": kind, "process": process, "f": "txn", "value": steps, "time": time.time_ns(), **more}
        try:
            self._file.write(json.dumps(line, separators=(",", ":")) + "\n")
        except OSError as error:
            self.problem = f"not checked, because {self.path.name} could not be written ({error.strerror})"


class _Failed(Exception):
    """A transaction that ended early; ``answer`` is what the last statement got."""

    def __init__(self, answer: Answer) -> None:
        super().__init__(answer.error)
        self.answer = answer


class Session:
    """One client: a transaction after another, over a new connection where one is lost."""

    def __init__(self, target: Target, shared: Clients, *, reads_only: bool = False) -> None:
        self.process, self.target, self.shared, self.reads_only = next(shared.processes), target, shared, reads_only
        self.connection: Connection | None = None
        self.server = ""
        self._standby, self._question, self._since = False, ABOUT_LESS, 0.0

    async def connect(self) -> bool:
        """Connect unless it is connected; return whether it is."""
        if self.connection is None:
            try:
                self.connection = await connect(self.target)
                about = await about_server(self.connection, Deadline(ANSWER_S))
            except Unreachable:
                self.close()
                return False
            self.server, self._standby, self._since = _name(self.connection, about), about.standby, time.monotonic()
            self._question = ABOUT if about.timeline else ABOUT_LESS
        return True

    async def run(self, stop: asyncio.Event, due: float, interval: float, *, renews: bool) -> None:
        """Work at this pace until it is over."""
        with closing(self):
            while not await stopped_before(due, stop) and self.shared.more:
                if renews and time.monotonic() > self._since + RENEW_S:
                    self.close()
                if await self.connect():
                    await self.transact(self.shared.lists.transaction(reads_only=self.reads_only))
                if self.connection is None:
                    await stopped_before(time.monotonic() + AGAIN_S, stop)
                due += interval * (1 + max(time.monotonic() - due, 0) // interval)  # keeps in step with the others

    async def transact(self, steps: list[Step]) -> bool:
        """Do one transaction, and write down what became of it; return whether it committed."""
        record, process = self.shared.record, self.process
        record.begin(process, steps)
        outcome, total = await self._outcome(steps)
        record.end(outcome, process, steps, self.server, total)
        if outcome == "ok":
            self.shared.lists.commit(steps)
        if outcome == "info":  # a client with an unknown outcome continues as a new process
            self.process = next(self.shared.processes)
        if self.connection is not None and not self.connection.usable:
            self.close()
        return outcome == "ok"

    async def _outcome(self, steps: list[Step]) -> tuple[Outcome, int | None]:
        table, total = self.shared.table, None
        done: list[Step] = [list(step) for step in steps]
        try:
            await self._begin()
            money = self.shared.rng.randint(1, 100) if table.kind == "bank" else 0
            for step in done:
                rows = await self._ask(table.sql(step, money))
                if step[0] == "r":
                    step[2] = [int(one) for one in (rows[0][0] or "").split()] if rows else []
                money = -money
            if table.kind == "bank" and all(step[0] == "r" for step in steps):
                total = int((await self._ask(table.total))[0][0] or 0)
        except _Failed as failed:  # without a COMMIT nothing is ever committed
            if failed.answer.said_no and self.connection is not None:
                with suppress(_Failed):
                    await self._ask("ROLLBACK")
            return "fail", None
        try:
            # Where the wait for a synchronous standby was cancelled, it says so, and the commit may yet be lost.
            if (await self._answered("COMMIT")).warning:
                return "info", None
        except _Failed as failed:
            return ("fail" if failed.answer.said_no or failed.answer.sent is None else "info"), None
        steps[:] = done
        return "ok", total

    async def _begin(self) -> None:
        """Begin, and ask who serves: behind a pooler, or after a promotion, that changes within a connection."""
        (row,) = await self._ask(f"{begin(self.shared.isolation, standby=self._standby)}; {self._question}")
        about = About.of(row)
        if self.connection is None or about.standby != self._standby or (about.standby and not self.reads_only):
            self.close()
            raise _Failed(Answer(None))
        self.server = _name(self.connection, about)

    async def _ask(self, statement: str) -> Rows:
        return (await self._answered(statement)).rows or ()

    async def _answered(self, statement: str) -> Answer:
        if self.connection is None:
            raise _Failed(Answer(None))
        answer = await self.connection.ask(statement, Deadline(ANSWER_S))
        if answer.rows is None:
            if not answer.said_no or answer.state in NO_PRIMARY:
                self.close()
            raise _Failed(answer)
        return answer

    def close(self) -> None:
        """Give the connection up."""
        if self.connection is not None:
            self.connection.close()
            self.connection = None


def _name(connection: Connection, about: About) -> str:
    """Return who that is: its address, and the timeline that a primary writes."""
    name = connection.place if about.address in ("", connection.place.rpartition(":")[0]) else about.address
    return f"{name} ({about.timeline})" if about.timeline else f"{name} {STANDBY}" if about.standby else name


class Clients:
    """All sessions of a run, and what they share."""

    def __init__(self, work: Work, isolation: Isolation, table: Table, record: Record, seed: int) -> None:
        self.work, self.isolation, self.table, self.record = work, isolation, table, record
        self.rng = Random(seed)  # noqa: S311 - what is written is no secret
        self.lists = Lists(work.wanted.kind, self.rng)
        self.processes = count()
        self.read_all = False

    @property
    def more(self) -> bool:
        """Whether another transaction may begin."""
        return self.record.outcomes.total() < MOST and not self.record.problem

    async def run(self, stop: asyncio.Event) -> None:
        """Work until ``stop`` is set."""
        now, rate, reads = time.monotonic(), self.work.wanted.rate, self.work.reads
        async with asyncio.TaskGroup() as group:
            for place in range(self.work.sessions):
                # One of four reads on a standby, if there are any to read on.
                standby = reads[place // 4 % len(reads)] if reads and place % 4 == 3 else None
                session = Session(standby or self.work.target, self, reads_only=standby is not None)
                # In pairs: evenly spread, quick transactions would never meet, and every level look serializable.
                due = now + (place - place % 2) / rate
                group.create_task(session.run(stop, due, self.work.sessions / rate, renews=place == 0))

    async def read_lists(self) -> None:
        """Read every list once more, which says what is left of everything."""
        left, end = range(self.lists.made), time.monotonic() + LAST_READS_S
        with closing(Session(self.work.target, self)) as session:
            while left and time.monotonic() < end:
                if await session.connect() and await session.transact([["r", key, None] for key in left[:4]]):
                    left, end = left[4:], time.monotonic() + LAST_READS_S
                else:
                    await asyncio.sleep(AGAIN_S)
        self.read_all = not left
