"""Asks a server through psql on its own machine, for ``ready`` with a topology of servers."""

import shlex
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.runner import Runner
from tuchanka.measure.client.connection import Answer, Deadline, Unreachable
from tuchanka.node.postgres.psql import NOT_CONNECTED, as_owner, command
from tuchanka.node.postgres.replicator import why_not_in
from tuchanka.topology.instance import Instance

LOGIN_S = 15.0
"""The time for SSH, sudo and psql, in addition to the time for a statement."""
STATEMENT_FAILED = 3
"""The exit status of psql."""


@dataclass(frozen=True, slots=True)
class RemotePsql:
    """Runs each statement in a new session of the instance's owner; a statement has to return one row."""

    machine: Runner
    instance: Instance
    database: str = "postgres"

    @property
    def place(self) -> str:
        """The machine's name."""
        return self.machine.name

    async def ask(self, statement: str, deadline: Deadline, /) -> Answer:
        """Run a statement by psql on the server's machine; return its single row, or the server's error.

        Raises:
            Unreachable: the machine or the server gave no answer, or no connection.
        """
        paths = self.instance.paths
        psql = command(self.instance.port, self.database, programs=paths.programs, sockets=paths.sockets)
        argv = ["sh", "-c", f"cd / && {as_owner(paths)} {shlex.join(psql)} --field-separator-zero", "psql"]
        try:
            done = await self.machine.run(
                argv, stdin=statement.encode(), timeout=deadline.left + LOGIN_S, check=False
            )
        except (MachineError, DeadlineExceeded) as error:
            raise Unreachable(self.place, str(error).removeprefix(f"{self.place}: ")) from error
        if done.status == STATEMENT_FAILED:
            return Answer(None, said_no=True, error=done.stderr.strip())
        if done.status:
            why = why_not_in(done.stderr) or " ".join(done.stderr.split())
            raise Unreachable(self.place, why, closed=done.status == NOT_CONNECTED, by_server="FATAL:" in done.stderr)
        return Answer([[value or None for value in done.stdout.removesuffix("\n").split("\0")]])

    def close(self) -> None:
        """Do nothing, because no session outlasts its statement."""
