"""Rounds of doing something to a cluster and measuring it, each from a steady service to a steady service."""

import asyncio
import contextlib
import os
import signal
import tempfile
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from tuchanka.errors import HostError, TuchankaError
from tuchanka.measure.analysis.beats import STABLE_S
from tuchanka.measure.session import words
from tuchanka.measure.session.session import Session
from tuchanka.waiting import truth, wait_until, within

COMMAND_S = 600.0
SERVICE_S = 600.0
# Who reads along is told what is waited for.
SILENT_S = 15.0


class Rounds:
    """The rounds that a session's options name.

    From the moment in which ``--run`` begins, ``--heal`` is ``owed`` until it has done its work, whatever happens:
    the user has had ``enough``, writes stay away, a command fails. It is measured until writes are back; the end of
    the session ends that, but never ``--heal``.
    """

    def __init__(self, session: Session, execute: Callable[[str], Awaitable[None]] | None = None) -> None:
        """``execute`` runs the options' command; by default a shell does."""
        self._execute = execute or _do
        self.session, self.options = session, session.options
        self.enough = asyncio.Event()
        self.owed = False
        self.unhealed = ""
        self._healing: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Do the rounds, end them when the user asks for that, and take back what was done."""
        try:
            await self._until(self._rounds(), self.enough, self.session.stop)
        finally:
            if self.owed:
                await self.take_back()
                await self._until(self._whole_again(), self.session.stop)
            self.session.stop.set()

    async def _until(self, work: Coroutine[Any, Any, None], *ends: asyncio.Event) -> None:
        """Do some work until it is done, or one of these is set."""
        task = asyncio.create_task(work)
        others = [asyncio.create_task(one.wait()) for one in ends]
        await asyncio.wait({task, *others}, return_when=asyncio.FIRST_COMPLETED)
        for one in (task, *others):
            one.cancel()
        (result, *_) = await asyncio.gather(task, *others, return_exceptions=True)
        if isinstance(result, Exception):
            raise result

    async def _whole_again(self) -> None:
        """See what ``--heal`` came to."""
        if not self.owed:
            self.session.trials.healed(_now())
        with contextlib.suppress(TuchankaError):  # that writes are away stands in the report
            await self._steady("after --heal")
            self.session.trials.stable(_now())

    async def take_back(self) -> None:
        """Run ``--heal`` if that is owed, and remember why it failed."""
        if self.owed:
            try:
                await self._heal()
            except TuchankaError as error:
                self.unhealed = str(error)
                self.session.screen.say(words.not_healed(self.unhealed))
            else:
                self.unhealed = ""

    async def _heal(self) -> None:
        """Run ``--heal``, or wait for it where it runs. It goes on when who waits for it doesn't."""
        if self._healing is None or self._healing.done():
            self.session.screen.say(words.heals(words.command_name(self.options.heal)))
            self._healing = asyncio.create_task(_do(self.options.heal))
        await asyncio.shield(self._healing)
        self.owed = False

    async def _rounds(self) -> None:
        """Run the command again and again, each time from a steady service to a steady service."""
        name = self.options.fault or words.command_name(self.options.command)
        try:
            for number in range(1, self.options.rounds + 1):
                await self._steady("before the command")
                self.session.screen.say(words.round_begins(number, self.options.rounds, name))
                self.session.trials.hit(_now(), self.session.primary, name)
                self.owed = bool(self.options.heal)
                await self._execute(self.options.command)
                await self._steady("after the command")
                self.session.trials.stable(_now())
                if self.owed:
                    await self._heal()
                    self.session.trials.healed(_now())
                await self._steady("at the end of the round", nodes=True)
                if number < self.options.rounds:
                    await self.session.count()
                    self.session.next_trial()
        except TuchankaError as error:
            self.session.problem = str(error)
            self.session.screen.say(self.session.problem)

    async def _steady(self, when: str, *, nodes: bool = False) -> None:
        """Wait until no write has failed for a while; with ``nodes`` also until each has its role again."""
        begin = _now()
        hint = ""
        if self.owed:
            hint = "then --heal runs; Ctrl-C runs it now, and ends the measurement"
        elif nodes and not self.options.heal:
            hint = "pass '--heal COMMAND' to undo the command's effect"
        said = False

        def missing() -> str:
            nonlocal said
            why = lacks()
            if why and hint and not said and _now() - begin > SILENT_S:
                said = True
                self.session.screen.say(words.still_waits(when, why, SERVICE_S, hint))
            return why

        def lacks() -> str:
            if self.session.outages.since is not None or _now() - max(begin, self.session.failed_at) < STABLE_S:
                return "writes fail"
            if self.session.stale():
                return f"reads through {', '.join(self.session.stale())} are stale or fail"
            roles = sorted(self.session.servers.roles.values())
            if nodes and roles and roles != ["primary", *["standby"] * (len(roles) - 1)]:
                return ", ".join(f"{name} is {role}" for name, role in self.session.servers.roles.items())
            return ""

        await wait_until(
            truth(lambda: not missing()),
            deadline_s=SERVICE_S,
            interval_s=0.1,
            what=f"a steady service {when}",
            why_not=missing,
            hint="" if self.owed else hint,
        )


async def _do(command: str) -> None:
    """Run a command of the user's in a shell.

    Raises:
        HostError: it failed, or took too long.
    """
    name = words.command_name(command)
    # Not a pipe: a server that the command starts would keep that open.
    with tempfile.TemporaryFile() as output:
        process = await asyncio.create_subprocess_shell(
            command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(COMMAND_S):
                status = await process.wait()
        except TimeoutError:
            raise HostError(f"did not end within {COMMAND_S:g} s", where=name) from None
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):  # it has ended in this very moment
                    os.killpg(process.pid, signal.SIGKILL)
                await within(COMMAND_S, process.wait(), what=f"the end of {name}")
        if status:
            output.seek(0)
            last = output.read().decode(errors="replace").strip().rpartition("\n")[2]
            raise HostError(f"ended with status {status}: {last}", where=name)


def _now() -> float:
    return asyncio.get_running_loop().time()
