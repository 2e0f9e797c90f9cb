"""Work that grows with the data has no deadline: it fails when it has made no progress for some time.

``Meter`` measures the progress of processes on a machine, and ``waiting.wait_until`` applies the limit. Work that has
to outlive its caller is in ``work_unit``.
"""

import hashlib
import time
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import UNLIMITED_S, paced, while_progressing
from tuchanka.node.postgres.psql import command, psql
from tuchanka.node.postgres.supervisor import MARK

T = TypeVar("T")
STILL_S = 600.0
"""pg_basebackup does nothing during the primary's checkpoint, nor does a program while it waits for a lock."""
SERVER_STILL_S = 300.0
"""For a server that starts or stops: the checkpointer writes nothing while the kernel flushes one file for it."""
MEASURE_EVERY_S = 5.0
SUPERVISOR = Path(__file__).with_name("supervisor.py").read_text(encoding="utf-8")
PROGRAM = f"{SUPERVISOR}\nprint_steps()\n"
PYTHON = ("sh", "-c", 'exec "$(command -v python3 || echo /usr/libexec/platform-python)" -IS - "$@"', "python3")
"""Runs the program on standard input. Pacemaker and Patroni need Python, but Red Hat 8 gives it another name."""
BACKENDS = """
with ours as (select * from pg_stat_activity where {condition})
select pid from ours union
select pid from pg_stat_activity
 where backend_type = 'checkpointer' and exists (select from ours where wait_event like 'Checkpoint%');
"""


class Meter:
    """Adds up what processes on a machine have read, written and computed, also after they have ended.

    It counts the processes with the ``mark`` in their environment, those whose command line matches a pattern in
    ``commands``, and the servers of the data directories in ``servers`` while they start or stop. ``backends`` is a
    server's port with a condition on ``pg_stat_activity``.
    """

    def __init__(
        self,
        machine: Runner,
        *,
        mark: str = "",
        commands: Iterable[str] = (),
        servers: Iterable[str] = (),
        backends: tuple[int, str] | None = None,
        sockets: str = PG_SOCKETS,
    ) -> None:
        self.machine = machine
        self._selection = [f"mark={mark}"] if mark else []
        self._selection += [f"command={pattern}" for pattern in commands] + [f"server={data}" for data in servers]
        self._backends, self._sockets = backends, sockets
        self._steps: dict[str, int] = {}
        self._measured = time.monotonic()

    @property
    def remaining(self) -> Mapping[str, int]:
        """The measurement as ``wait_until`` takes it."""
        return {f"processes on {self.machine.name}": -sum(self._steps.values())}

    async def measure(self) -> int:
        """Return a number that grows only with real work; the machine is asked at most every ``MEASURE_EVERY_S``."""
        if time.monotonic() - self._measured < paced(MEASURE_EVERY_S):
            return self.count_steps("")
        shown = ""
        with suppress(MachineError, DeadlineExceeded):  # without an answer, or without Python, it shows no progress
            argv = [*PYTHON, *self._selection, *await self._find_backends()]
            shown = (await self.machine.run(argv, stdin=PROGRAM.encode())).stdout
        self._measured = time.monotonic()
        return self.count_steps(shown)

    def count_steps(self, shown: str) -> int:
        """Take in the output of ``PROGRAM``, and return the sum of all steps so far."""
        for name, steps in (words for line in shown.splitlines() if len(words := line.split()) == 2):
            self._steps[name] = max(int(steps), self._steps.get(name, 0))
        return sum(self._steps.values())

    async def _find_backends(self) -> list[str]:
        if self._backends is None:
            return []
        port, condition = self._backends
        query = BACKENDS.format(condition=condition)
        answer = await psql(self.machine, port, query, sockets=self._sockets, check=False)
        return [f"pid={pid}" for pid in answer.stdout.split()]

    async def watch(self, work: Coroutine[Any, Any, T], *, what: str, still_s: float = STILL_S) -> T:
        """Return the result of ``work``, which ``what`` names in an error.

        Raises:
            DeadlineExceeded: the processes have made no progress for ``still_s`` seconds; ``work`` was cancelled.
        """
        return await while_progressing(work, self.measure, still_s=still_s, what=what, where=self.machine.name)


async def run_long(
    machine: Runner,
    argv: Sequence[str],
    *,
    what: str,
    stdin: bytes = b"",
    user: str | None = None,
    check: bool = True,
    port: int | None = None,
    sockets: str = PG_SOCKETS,
    still_s: float = STILL_S,
) -> Completed:
    """Run a command like ``Runner.run``; the work of its sessions at the server on ``port`` is progress, too.

    Raises:
        DeadlineExceeded: the command has made no progress for ``still_s`` seconds, and has been killed.
    """
    mark = f"tuchanka-{hashlib.sha256(repr((list(argv), stdin)).encode()).hexdigest()[:16]}"
    variables = [f"{MARK}={mark}", *([f"PGAPPNAME={mark}"] if port else [])]
    backends = (port, f"application_name = '{mark}'") if port else None
    meter = Meter(machine, mark=mark, backends=backends, sockets=sockets)
    work = machine.run(["env", *variables, *argv], stdin=stdin, user=user, timeout=UNLIMITED_S, check=check)
    return await meter.watch(work, what=what, still_s=still_s)


async def psql_long(
    machine: Runner,
    port: int,
    statements: str,
    *,
    what: str,
    database: str = "postgres",
    programs: str = "",
    sockets: str = PG_SOCKETS,
    still_s: float = STILL_S,
) -> Completed:
    """Run statements like ``psql``, for as long as the server works on them; see ``run_long``."""
    argv = command(port, database, programs=programs, sockets=sockets)
    stdin = statements.encode()
    return await run_long(
        machine, argv, what=what, stdin=stdin, user="postgres", port=port, sockets=sockets, still_s=still_s
    )


async def wait_for_servers(
    machine: Runner,
    argv: Sequence[str],
    data_directories: Iterable[str],
    *,
    what: str,
    user: str | None = None,
    check: bool = True,
) -> Completed:
    """Run a command that waits for the start or stop of these servers, for as long as that makes progress.

    Raises:
        DeadlineExceeded: there was no progress for ``SERVER_STILL_S``; the command was killed, the servers were not.
    """
    work = machine.run(argv, user=user, timeout=UNLIMITED_S, check=check)
    return await Meter(machine, servers=data_directories).watch(work, what=what, still_s=SERVER_STILL_S)
