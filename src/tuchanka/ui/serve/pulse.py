"""One command that stays on each machine: it gives a sign of life, and passes on the events of a node.

A look at a cluster starts dozens of programs on every node. With this it is only needed when something has happened.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Literal

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.runner import ENVIRONMENT, Runner
from tuchanka.base.waiting import paced
from tuchanka.cluster.deployment.asking import SILENT_S
from tuchanka.machines.base import Power

Sign = Literal["alive", "silent", "off", "unknown"]
"""``unknown``: the command hasn't run there, so only a look can tell."""

# Where this process itself was held up, what came meanwhile is read first.
GRACE_S = 0.05
# A connection to a machine that was reset never says that it is dead.
GIVE_UP_S = 10.0
# To ask for the power costs next to nothing; a login that fails is a line in the server's log.
FIRST_RETRY_S, WHILE_OFF_S, LAST_RETRY_S = 0.1, 1.0, 4.0
END_S = 2.0

PROGRAM = Path(__file__).with_name("pulse.pl").read_text(encoding="utf-8")


class Pulse:
    """Listens to one machine. ``on_sign`` is called when ``sign`` changes, ``on_line`` with each line of ``script``.

    ``error`` is why the command could not be started.
    """

    def __init__(
        self, machine: Runner, script: str, on_sign: Callable[[], None], on_line: Callable[[str], None]
    ) -> None:
        self.sign: Sign = "unknown"
        self._machine, self._script, self._on_sign, self._on_line = machine, script, on_sign, on_line
        self.error: MachineError | DeadlineExceeded | None = None
        self._retry_s = FIRST_RETRY_S
        self._timer: asyncio.TimerHandle | None = None

    async def listen(self) -> None:
        """Keep the liveness program running on the machine, restarting it with backoff, until cancelled."""
        while True:
            try:
                if isinstance(self._machine, Power) and await self._machine.power_state() == "off":
                    self._set_sign("off")
                else:
                    await self._run(await self._machine.command(["perl", "-e", PROGRAM, self._script]))
            except (MachineError, DeadlineExceeded) as error:
                self.error = error
                self._set_sign("silent")
            await asyncio.sleep(self._retry_s)
            self._retry_s = min(1.5 * self._retry_s, WHILE_OFF_S if self.sign == "off" else LAST_RETRY_S)

    async def _run(self, command: list[str]) -> None:
        """Run the liveness program until it ends or is silent for ``GIVE_UP_S``; then update ``sign``."""
        transport, output = await asyncio.get_running_loop().subprocess_exec(
            lambda: _Output(self._hear),
            *command,
            stderr=asyncio.subprocess.DEVNULL,
            env=ENVIRONMENT,
            start_new_session=True,  # Ctrl-C is for this process
        )
        try:
            while not output.ended.done():
                before = output.reads
                await asyncio.wait([output.ended], timeout=paced(GIVE_UP_S))
                if output.reads == before:
                    # One in a frozen machine ends when that thaws; no other is begun beside it.
                    transport.close()
            if not output.reads:
                # Either the machine is going down or coming up, or it only can't run this program.
                await self._machine.run(["true"], timeout=END_S)
            self._set_sign("silent" if output.reads else "unknown")
        finally:
            transport.close()
            await asyncio.wait([output.ended], timeout=END_S)
            if self._timer:
                self._timer.cancel()

    def _hear(self, lines: list[bytes]) -> None:
        """Mark the machine as alive, restart the silence timer, and pass on the lines that are not empty."""
        if self._timer:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(paced(SILENT_S), self._miss)
        self._retry_s, self.error = FIRST_RETRY_S, None
        self._set_sign("alive")
        for line in filter(None, lines):
            self._on_line(line.decode(errors="replace"))

    def _miss(self) -> None:
        """Declare the machine silent, unless output arrives within ``GRACE_S``."""
        self._timer = asyncio.get_running_loop().call_later(GRACE_S, self._set_sign, "silent")

    def _set_sign(self, sign: Sign) -> None:
        if sign != self.sign:
            self.sign = sign
            self._on_sign()


class _Output(asyncio.SubprocessProtocol):
    """Hands on the whole lines that a program writes; ``ended`` resolves when it exits."""

    def __init__(self, hear: Callable[[list[bytes]], None]) -> None:
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.reads = 0
        self._hear, self._rest = hear, b""

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        *lines, self._rest = (self._rest + data).split(b"\n")
        self.reads += 1
        self._hear(lines)

    def process_exited(self) -> None:
        self.ended.set_result(None)
