"""Rounds of doing something to a cluster and measuring it, each from a steady service to a steady service."""

import asyncio
import contextlib
import os
import signal
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator

from tuchanka.base.errors import DeadlineExceeded, HostError, TuchankaError
from tuchanka.base.waiting import truth, wait_until, within
from tuchanka.measure.application.attempts import START_S
from tuchanka.measure.application.waiting import RECOVERY_S, wait_for_recovery, wait_for_start
from tuchanka.measure.session import words
from tuchanka.measure.session.session import Session, run_until

COMMAND_S = 600.0
SERVICE_S = 600.0
# Who reads along is told what is waited for.
SILENT_S = 8.0
NO_EFFECT = "no write has failed, and no node has changed its role"


class Rounds:
    """The rounds that a session's options name.

    From the moment in which ``--run`` begins, ``--heal`` is ``owed`` until it has done its work, whatever happens:
    the user has had ``enough``, writes stay away, a command fails. It is measured until writes are back; the end of
    the session ends that, but never ``--heal``.
    """

    def __init__(self, session: Session, execute: Callable[[str], Awaitable[None]] | None = None) -> None:
        """``execute`` runs the options' command; by default a shell does. Its error fails the round."""
        self._execute = execute or _do
        self.session, self.options = session, session.options
        self.enough = asyncio.Event()
        self.owed = False
        self.unhealed = ""
        self._healing: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Run the rounds until they end or the user stops them, undo an open fault by ``--heal``, and stop."""
        try:
            await run_until(self._rounds(), self.enough, self.session.stop)
        finally:
            if self.owed:
                await self.take_back()
                await run_until(self._whole_again(), self.session.stop)
            self.session.stop.set()

    async def _whole_again(self) -> None:
        """After the last ``--heal``, record whether it succeeded, and wait until the service is steady again."""
        if not self.owed:
            self.session.trials.healed(time.monotonic())
        with contextlib.suppress(TuchankaError):  # that writes are away stands in the report
            await self.wait_until_steady("after --heal")
            self.session.trials.stable(time.monotonic())

    async def take_back(self) -> None:
        """Run ``--heal`` if the fault has not been undone yet; a failure is printed, and kept in ``unhealed``."""
        if self.owed:
            try:
                await self._heal()
            except TuchankaError as error:
                self.unhealed = str(error)
                self.session.screen.say(words.stamp(f"--heal failed, and is tried again at the end: {error}"))
            else:
                self.unhealed = ""

    async def _heal(self) -> None:
        """Run the user's ``--heal`` command, or wait for the running one; cancelling this call does not stop it."""
        if self._healing is None or self._healing.done():
            self.session.screen.say(words.stamp(f"--heal: {words.command_name(self.options.heal)}"))
            self._healing = asyncio.create_task(_do(self.options.heal))
        await asyncio.shield(self._healing)
        self.owed = False

    async def _rounds(self) -> None:
        """Run all rounds of the user's fault command, and count lost commits between them; an error ends them."""
        name = self.options.fault or words.command_name(self.options.command)
        try:
            for number in range(1, self.options.rounds + 1):
                if not await self.run_round(number, name):
                    break
                if number < self.options.rounds:
                    await self.session.count()
                    self.session.next_trial()
        except TuchankaError as error:
            self.session.problem = str(error)
            self.session.screen.say(self.session.problem)

    async def run_round(self, number: int, name: str) -> bool:
        """Run the user's fault command once, wait for the recovery, and run ``--heal``; ``name`` labels the fault.

        Return false if the user's application has not recovered at the end.
        """
        session, options = self.session, self.options
        await self.wait_until_steady("before the command")
        if options.application:
            with self._announce("the application's first successes", START_S, self._describe_application):
                await wait_for_start(session.application, options.stable_s)
        roles = sorted(session.servers.roles.values())
        session.screen.say(words.stamp(f"round {number} of {options.rounds}: {name}"))
        began = time.monotonic()
        session.trials.hit(began, session.primary, name)
        self.owed = bool(options.heal)
        await self._execute(options.command)
        await self._wait_for_effect(began)
        calm_since = time.monotonic()
        await self.wait_until_steady("after the command")
        session.trials.stable(time.monotonic())
        recovered = await self._wait_for_application()
        if self.owed:
            await self._heal()
            calm_since = time.monotonic()
            session.trials.healed(calm_since)
        await self.wait_until_steady("at the end of the round", since=calm_since, roles_before=roles)
        return recovered and await self._wait_for_application()

    async def _wait_for_effect(self, began: float) -> None:
        """Wait until anything fails or changes: the commands of clouds and of Kubernetes return before they act.

        Raises:
            DeadlineExceeded: nothing happened.
        """
        session, limit_s = self.session, self.options.effect_s
        if not limit_s or session.disturbed_at >= began:
            return
        session.problem = "nothing happened between the command and the end of the measurement"  # if it ends now
        what = "the command's effect"
        try:
            with self._announce(what, limit_s, lambda: NO_EFFECT):
                await wait_until(
                    truth(lambda: session.disturbed_at >= began), deadline_s=limit_s, interval_s=0.1, what=what
                )
        except DeadlineExceeded:
            raise DeadlineExceeded(
                f"nothing happened within {limit_s:g} s after the command",
                hint="check the command, or raise --effect-timeout; 0 accepts a round without an effect",
            ) from None
        session.problem = ""

    async def _wait_for_application(self) -> bool:
        """Wait until the application is steady, if there is one; return whether it became so in time."""
        session, options = self.session, self.options
        if options.application is None:
            return True
        limit_s = options.objectives.max_outage_s or RECOVERY_S
        with self._announce("the application", limit_s, self._describe_application):
            if await wait_for_recovery(session.application, limit_s, options.stable_s):
                return True
        session.trials.application_timed_out(time.monotonic())
        return False

    def _describe_application(self) -> str:
        return self.session.application.error or "no attempt has succeeded yet"

    async def wait_until_steady(
        self, when: str, *, since: float | None = None, roles_before: list[str] | None = None
    ) -> None:
        """Wait until no write has failed for a while, counted from ``since`` or from now.

        With ``roles_before``, also wait until the nodes have these roles again, or are one primary and its standbys.
        """
        session, begin = self.session, time.monotonic() if since is None else since
        hint = "pass '--heal COMMAND' to undo the command's effect" if roles_before and not self.options.heal else ""

        def lacks() -> str:
            if (
                session.outages.since is not None
                or time.monotonic() - max(begin, session.failed_at) < self.options.stable_s
            ):
                return "writes fail"
            if session.stale():
                return f"reads through {', '.join(session.stale())} are stale or fail"
            roles = sorted(session.servers.roles.values())
            if roles_before and roles not in (roles_before, ["primary", *["standby"] * (len(roles) - 1)]):
                return ", ".join(f"{name} is {role}" for name, role in session.servers.roles.items())
            return ""

        what = f"a steady service {when}"
        with self._announce(what, SERVICE_S, lacks, hint):
            await wait_until(
                truth(lambda: not lacks()), deadline_s=SERVICE_S, interval_s=0.1, what=what, why_not=lacks, hint=hint
            )

    @contextlib.contextmanager
    def _announce(self, what: str, limit_s: float, why: Callable[[], str], hint: str = "") -> Iterator[None]:
        """Print what the block waits for, why, and its time limit, if the block takes longer than ``SILENT_S``."""
        if self.owed:
            hint = "then --heal runs; Ctrl-C runs it now, and ends the measurement"
        timer = asyncio.get_running_loop().call_later(
            SILENT_S, lambda: self.session.screen.say(words.still_waits(what, why(), limit_s, hint))
        )
        try:
            yield
        finally:
            timer.cancel()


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
