"""Runs the user's program beside the heartbeat: a probe for each beat, or a client that keeps running."""

import asyncio
import math
import os
import pwd
import signal
import socket
import sys
import time
import tty
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Literal

from tuchanka.base.waiting import within
from tuchanka.measure.application import supervisor
from tuchanka.measure.application.attempts import EXITED, START_S, AttemptRecorder, find_error
from tuchanka.measure.client.beat import ticks
from tuchanka.measure.events.drill import Attempt

CHECK_S = 0.1
PROBE_S, OVERLAP_S = 10.0, 0.5
"""A probe is killed after ten seconds. Beside a probe that hangs, another starts after half a second."""
OUTPUT_BYTES = 8192
"""Only the last 8 KiB of a probe's output are read, and the first 8 KiB of each line of a client."""
SPARED_PROBES = 3

Wrap = Callable[[Sequence[str]], Sequence[str]]


@dataclass(frozen=True, slots=True)
class Application:
    """A shell command of the user's. A probe's exit status counts; a client prints a line for each attempt."""

    kind: Literal["probe", "client"]
    command: str


@dataclass
class Oversight:
    """How a caller that sees the application's connections takes part in judging the application.

    ``on_line`` gets each line of output with its time. The first few probes that hang may take ``probe_s``.
    Once there is a function to ``divert`` them to, the attempts are not recorded.
    """

    on_line: Callable[[float, str], None] = lambda _now, _line: None
    is_silence_a_failure: Callable[[], bool] = lambda: True
    probe_s: float = PROBE_S
    divert: Callable[[Attempt], None] | None = None


@dataclass
class Lifeline:
    """A socket whose end also ends the commands that were wrapped, with all of their descendants."""

    descriptor: int
    is_used: bool = False

    def wrap(self, argv: Sequence[str]) -> list[str]:
        """Return a supervised command. Start it in a new session, and pass it the ``descriptor``."""
        self.is_used = True
        return [sys.executable, "-I", "-S", supervisor.__file__, str(self.descriptor), *argv]


@asynccontextmanager
async def open_lifeline() -> AsyncIterator[Lifeline]:
    """Keep a lifeline until the block ends, or until this process is killed."""
    ours, theirs = socket.socketpair()
    lifeline = Lifeline(theirs.fileno())
    with ours, theirs:
        try:
            yield lifeline
        finally:
            ours.shutdown(socket.SHUT_WR)
            ours.setblocking(False)
            theirs.close()
            if lifeline.is_used:  # otherwise only a fork of a test that uses the API could hold the other end
                closed = asyncio.get_running_loop().sock_recv(ours, 1)
                await within(START_S, closed, what="the end of the application's processes")


def find_calling_user() -> pwd.struct_passwd | None:
    """Return the user who has started this program through sudo; None without sudo."""
    try:
        return pwd.getpwnam(os.environ["SUDO_USER"]) if os.geteuid() == 0 else None
    except KeyError:
        return None


@asynccontextmanager
async def run_application(
    application: Application,
    environment: Mapping[str, str],
    instance: str,
    sink: Callable[[Attempt], None],
    *,
    rate: float = 10.0,
    wrap: Wrap = list,
    user: pwd.struct_passwd | None = None,
    oversight: Oversight | None = None,
) -> AsyncIterator[None]:
    """Run the application inside the block, and give its attempts to ``sink``.

    ``rate`` is the most probes per second. ``wrap`` changes the command line, for example to enter a lab's network.
    With ``user``, root runs the application as that user.
    """
    oversight = oversight or Oversight()

    def keep(attempt: Attempt) -> None:
        (oversight.divert or sink)(attempt)

    password = environment.get("PGPASSWORD", "")
    recorder = AttemptRecorder(instance, keep, time.monotonic(), password, oversight.is_silence_a_failure)
    argv = ["/bin/sh", "-c", application.command]
    if user is not None:
        argv = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups", "--", *argv]
        environment = {**environment, "HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}

    async def run(launcher: _Launcher) -> None:
        try:
            if application.kind == "probe":
                await _Probes(launcher, recorder, oversight).run(rate)
            else:
                await _run_client(launcher, recorder, oversight)
        except* OSError as errors:
            recorder.add_exit(time.monotonic(), f"the {application.kind} can't be run: {errors.exceptions[0]}")

    async with open_lifeline() as lifeline:
        launcher = _Launcher(wrap(argv), environment, lifeline, user.pw_uid if user else None)
        tasks = [asyncio.create_task(run(launcher)), asyncio.create_task(_check_silence(recorder))]
        try:
            yield
        finally:
            recorder.close(time.monotonic())
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, Exception):
            raise result


class _Launcher:
    """Starts the command in process groups of their own."""

    def __init__(
        self, argv: Sequence[str], environment: Mapping[str, str], lifeline: Lifeline, uid: int | None
    ) -> None:
        self._argv, self._lifeline, self._uid = lifeline.wrap(argv), lifeline, uid
        self._environment = {**environment, "TERM": "dumb", "NO_COLOR": "1"}

    @asynccontextmanager
    async def run(self, output: int) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run the command inside the block; afterwards, end its process group."""
        if self._uid is not None:  # or the command could not open /dev/stdout
            os.fchown(output, self._uid, -1)
        process = await asyncio.create_subprocess_exec(
            *self._argv,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=self._environment,
            start_new_session=True,
            pass_fds=[self._lifeline.descriptor],
        )
        try:
            yield process
        finally:
            try:
                await _terminate(process)
            finally:
                _signal_group(process.pid, signal.SIGKILL)
            async with asyncio.timeout(START_S):
                await process.wait()


async def _terminate(process: asyncio.subprocess.Process) -> None:
    """Give a running command and its children some time to end by themselves."""
    if process.returncode is None and _signal_group(process.pid, signal.SIGTERM):
        end = time.monotonic() + supervisor.STOP_S
        while _signal_group(process.pid, 0) and time.monotonic() < end:  # noqa: ASYNC110 - a group has no event
            await asyncio.sleep(CHECK_S / 5)


def _signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group; return whether the group exists."""
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:  # macOS refuses a group that has only zombies
        return False
    return True


async def _check_silence(recorder: AttemptRecorder) -> None:
    while True:
        await asyncio.sleep(CHECK_S)
        recorder.check_silence(time.monotonic())


async def _run_client(launcher: _Launcher, recorder: AttemptRecorder, oversight: Oversight) -> None:
    """Run the client once. Its output is a terminal, because most languages would buffer the lines for a pipe."""
    loop = asyncio.get_running_loop()
    reader, writer = os.openpty()
    tty.setraw(writer)
    os.set_blocking(reader, False)
    unfinished = b""

    def read() -> None:
        nonlocal unfinished
        with suppress(BlockingIOError):  # there is no more output
            *lines, unfinished = (unfinished[:OUTPUT_BYTES] + os.read(reader, 1 << 16)).split(b"\n")
            for text in (line[:OUTPUT_BYTES].decode(errors="replace") for line in lines):
                oversight.on_line(time.monotonic(), text)
                recorder.add_line(time.monotonic(), text)

    loop.add_reader(reader, read)
    try:
        async with launcher.run(writer) as process:
            try:
                status = await process.wait()
                await asyncio.sleep(CHECK_S)  # a terminal passes the last lines on a moment later
            finally:
                loop.remove_reader(reader)  # the errors of a client that is being stopped don't count
    finally:
        loop.remove_reader(reader)
        os.close(reader)
        os.close(writer)
    last_line = unfinished[:OUTPUT_BYTES].decode(errors="replace")
    oversight.on_line(time.monotonic(), last_line)
    error = recorder.explain_exit(last_line)
    recorder.add_exit(time.monotonic(), f"{EXITED} {status}{': ' if error else ''}{error}")


class _Probes:
    """Starts a probe for each beat, unless the previous probe is still running and not yet overdue."""

    def __init__(self, launcher: _Launcher, recorder: AttemptRecorder, oversight: Oversight) -> None:
        self._launcher, self._recorder, self._oversight = launcher, recorder, oversight
        self._running = 0
        self._newest_success = -math.inf

    async def run(self, rate: float) -> None:
        """Run probes until this is cancelled."""
        newest, started = None, 0.0
        async with asyncio.TaskGroup() as probes:
            async for tick in ticks(rate, None, asyncio.Event()):
                pace_s = self._recorder.pace_s
                overdue = pace_s is not None and tick.now - started >= max(OVERLAP_S, 2 * pace_s)
                if newest is None or newest.done() or overdue:
                    limit_s = START_S if pace_s is None else max(PROBE_S, 3 * pace_s)
                    if pace_s is not None and self._running < SPARED_PROBES:
                        limit_s = max(limit_s, self._oversight.probe_s)
                    newest, started = probes.create_task(self._probe(tick.now, limit_s)), tick.now

    async def _execute(self, limit_s: float) -> tuple[int | None, bytes]:
        """Run a probe, and return its exit status, unless it was killed, and the end of its output."""
        loop, (reader, writer) = asyncio.get_running_loop(), os.pipe()
        os.set_blocking(reader, False)
        tail = b""

        def read() -> None:
            nonlocal tail
            with suppress(BlockingIOError):  # there is no more output
                tail = (tail + os.read(reader, 1 << 16))[-OUTPUT_BYTES:]

        loop.add_reader(reader, read)
        self._running += 1
        try:
            async with self._launcher.run(writer) as process:
                with suppress(TimeoutError):  # the missing exit status shows it
                    async with asyncio.timeout(limit_s):
                        await process.wait()
                read()
                return process.returncode, tail
        finally:
            self._running -= 1
            loop.remove_reader(reader)
            os.close(reader)
            os.close(writer)

    async def _probe(self, started: float, limit_s: float) -> None:
        status, output = await self._execute(limit_s)
        lines = output.decode(errors="replace").splitlines()
        for line in lines:
            self._oversight.on_line(time.monotonic(), line)
        error = find_error(lines)
        if started < self._newest_success:
            return  # a later probe has shown that the service is back
        if status == 0:
            self._newest_success = started
            self._recorder.add_success(time.monotonic())
        elif status is None:
            self._recorder.add_failure(time.monotonic(), f"the probe did not end within {limit_s:.0f} s")
        else:
            self._recorder.add_failure(time.monotonic(), error or f"the probe ended with status {status}")
