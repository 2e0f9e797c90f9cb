"""A client that cancels slow commits, as many drivers do, and retries them as the manual advises."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from tuchanka.measure.client.connection import Answer, Deadline, Unreachable
from tuchanka.measure.client.pool import Pool
from tuchanka.measure.events.kinds import Event, Write

WRITE_WAL = "SELECT pg_logical_emit_message(true, 'retry', '')"
"""Makes a transaction wait for the synchronous standby even if it changes no row."""
SHOW_WARNINGS = "SET LOCAL client_min_messages = warning"
"""The server's settings may hide the warning about a cancelled commit."""


@dataclass(eq=False)
class CancellingWriter:
    """Stores numbered rows in order, and repeats each row until a commit succeeds without a warning.

    ``statement`` returns the idempotent insert for a row's number and a time.
    """

    instance: str
    statement: Callable[[int, float], str]
    connections: Pool
    _row: int = 1
    _is_retry: bool = False
    _is_busy: bool = False

    async def beat(self, seq: int, due: float, deadline: Deadline) -> list[Event]:
        """Make one attempt, unless the previous attempt is still running. The event has the row's number."""
        if self._is_busy:
            return []
        self._is_busy = True
        try:
            answer = await self._commit_row(due, deadline)
        finally:
            self._is_busy = False
        now, problem = asyncio.get_running_loop().time(), answer.error or answer.warning
        write = Write(now, self.instance, self._row, due, answer.sent or due, answer.outcome, problem)
        self._is_retry = answer.outcome != "acknowledged"
        if not self._is_retry:
            self._row += 1
        return [write]

    async def _commit_row(self, due: float, deadline: Deadline) -> Answer:
        """Send the row, and cancel the statement after half of the remaining time."""
        try:
            connection = await self.connections.take(deadline)
        except Unreachable as error:
            return Answer(None, error=str(error))
        statement, half_s = f"{SHOW_WARNINGS}; {self.statement(self._row, due)}", deadline.left / 2
        if self._is_retry:
            statement += f"; {WRITE_WAL}"
        answer = await connection.ask(statement, Deadline(half_s))
        if answer.outcome == "acknowledged":
            self.connections.give_back(connection)
            return answer
        if answer.late:
            answer = await connection.cancel(answer, Deadline(half_s))
        self.connections.drop(connection)  # a delayed cancel request must not hit the next statement
        return answer
