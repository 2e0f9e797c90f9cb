"""The node itself as a machine: runs commands here, with this process's own rights."""

import asyncio
import os
from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, MachineError, in_words
from tuchanka.base.processes import kill_process, start_with_pipes
from tuchanka.base.runner import ENVIRONMENT, Completed
from tuchanka.node.postgres.psql import AS_POSTGRES


@dataclass(frozen=True, slots=True)
class ThisMachine:
    """A ``Runner`` without a connection."""

    name: str

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command line that runs ``argv`` on this machine: ``argv`` itself, as no SSH is needed."""
        return list(argv)

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 60,
        check: bool = True,
    ) -> Completed:
        """Run a command to its end; see ``Runner``. The only other user is ``postgres``, and for root alone."""
        become = AS_POSTGRES.split() if user and os.geteuid() == 0 else []
        # With root's HOME, libpq looks for a client certificate in a directory that postgres can't read, and fails.
        environment = ENVIRONMENT if become else None
        try:
            process = await start_with_pipes([*become, *argv], environment, cwd="/", own_session=True)
        except OSError as error:
            raise MachineError(f"{argv[0]} can't be run: {error.strerror}", where=self.name) from error
        try:
            async with asyncio.timeout(timeout):
                out, err = await process.communicate(stdin)
        except TimeoutError as error:
            what = f"{in_words(argv)!r} did not finish within {timeout:g} s"
            raise DeadlineExceeded(what, where=self.name) from error
        finally:
            if process.returncode is None:
                await kill_process(process, own_session=True)
        status = process.returncode or 0
        done = Completed(status, out.decode(errors="replace"), err.decode(errors="replace"))
        if check and status != 0:
            raise CommandFailed(self.name, in_words(argv), status, done.stderr or done.stdout)
        return done
