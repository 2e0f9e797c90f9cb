"""Runs the user's program beside the heartbeat: a probe for each beat, or a client that keeps running."""

import asyncio
import math
import os
import pwd
import signal
import tempfile
import time
import tty
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Literal

from tuchanka.measure.application.attempts import START_S, AttemptRecorder, find_error
from tuchanka.measure.client.beat import ticks
from tuchanka.measure.events.drill import Attempt

STOP_S = 2.0
CHECK_S = 0.1
PROBE_S, OVERLAP_S = 10.0, 0.5
"""A probe is killed after ten seconds. Beside a probe that hangs, another starts after half a second."""
OUTPUT_BYTES = 8192
# Each line names all process groups that are running. The input ends when this process does, even by SIGKILL.
GUARD = 'while read -r line; do running=$line; done; for group in $running; do kill -s KILL -- "-$group"; done'

Wrap = Callable[[Sequence[str]], Sequence[str]]


@dataclass(frozen=True, slots=True)
class Application:
    """A shell command of the user's. A probe's exit status counts; a client prints a line for each attempt."""

    kind: Literal["probe", "client"]
    command: str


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
) -> AsyncIterator[None]:
    """Run the application inside the block, and give its attempts to ``sink``.

    ``rate`` is the most probes per second. ``wrap`` changes the command line, for example to enter a lab's network.
    With ``user``, root runs the application as that user.
    """
    recorder = AttemptRecorder(instance, sink, time.monotonic(), environment.get("PGPASSWORD", ""))
    guard = await asyncio.create_subprocess_exec(
        *("/bin/sh", "-c", GUARD),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        start_new_session=True,
    )
    assert guard.stdin is not None  # noqa: S101 - it was asked for
    argv = ["/bin/sh", "-c", application.command]
    if user is not None:
        argv = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups", "--", *argv]
        environment = {**environment, "HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}
    launcher = _Launcher(wrap(argv), environment, guard.stdin, user.pw_uid if user else None)

    async def run() -> None:
        try:
            if application.kind == "probe":
                await _Probes(launcher, recorder).run(rate)
            else:
                await _run_client(launcher, recorder)
        except* OSError as errors:
            recorder.add_exit(time.monotonic(), f"the {application.kind} can't be run: {errors.exceptions[0]}")

    tasks = [asyncio.create_task(run()), asyncio.create_task(_check_silence(recorder))]
    try:
        yield
    finally:
        recorder.close(time.monotonic())
        for task in tasks:
            task.cancel()
        try:
            results = await asyncio.gather(*tasks, return_exceptions=True)
        finally:
            guard.stdin.close()
        async with asyncio.timeout(START_S):
            await guard.wait()
    for result in results:
        if isinstance(result, Exception):
            raise result


class _Launcher:
    """Starts the command in process groups of their own, and keeps the guard informed of these groups."""

    def __init__(
        self, argv: Sequence[str], environment: Mapping[str, str], guard: asyncio.StreamWriter, uid: int | None
    ) -> None:
        self._argv, self._guard, self._uid = argv, guard, uid
        self._environment = {**environment, "TERM": "dumb", "NO_COLOR": "1"}
        self._groups: set[int] = set()

    @asynccontextmanager
    async def run(self, output: int) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run the command inside the block; afterwards, end it and everything that it has started."""
        if self._uid is not None:  # or the command could not open /dev/stdout
            os.fchown(output, self._uid, -1)
        process = await asyncio.create_subprocess_exec(
            *self._argv,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=self._environment,
            start_new_session=True,
        )
        self._tell_guard(self._groups | {process.pid})
        try:
            yield process
        finally:
            try:
                await _terminate(process)
            finally:
                _signal_group(process.pid, signal.SIGKILL)
                self._tell_guard(self._groups - {process.pid})
            async with asyncio.timeout(START_S):
                await process.wait()

    def _tell_guard(self, groups: set[int]) -> None:
        self._groups = groups
        self._guard.write(f"{' '.join(map(str, groups))}\n".encode())


async def _terminate(process: asyncio.subprocess.Process) -> None:
    """Give a running command and its children some time to end by themselves."""
    if process.returncode is None and _signal_group(process.pid, signal.SIGTERM):
        end = time.monotonic() + STOP_S
        while _signal_group(process.pid, 0) and time.monotonic() < end:  # noqa: ASYNC110 - a group has no event
            await asyncio.sleep(CHECK_S / 5)


def _signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group; return whether the group exists."""
    try:
        os.killpg(group, number)
    except (ProcessLookupError, PermissionError):  # macOS refuses a group that has only zombies
        return False
    return True


async def _check_silence(recorder: AttemptRecorder) -> None:
    while True:
        await asyncio.sleep(CHECK_S)
        recorder.check_silence(time.monotonic())


async def _run_client(launcher: _Launcher, recorder: AttemptRecorder) -> None:
    """Run the client once. Its output is a terminal, because most languages would buffer the lines for a pipe."""
    loop = asyncio.get_running_loop()
    reader, writer = os.openpty()
    tty.setraw(writer)
    os.set_blocking(reader, False)
    unfinished = b""
    other_lines: deque[str] = deque(maxlen=50)

    def read() -> None:
        nonlocal unfinished
        with suppress(BlockingIOError):  # there is no more output
            *lines, unfinished = (unfinished[:OUTPUT_BYTES] + os.read(reader, 1 << 16)).split(b"\n")
            for text in (line[:OUTPUT_BYTES].decode(errors="replace") for line in lines):
                if not recorder.add_line(time.monotonic(), text):
                    other_lines.append(text)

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
    error = find_error([*other_lines, unfinished.decode(errors="replace")])
    recorder.add_exit(time.monotonic(), f"the client ended with status {status}{': ' if error else ''}{error}")


class _Probes:
    """Starts a probe for each beat, unless the previous probe is still running and not yet overdue."""

    def __init__(self, launcher: _Launcher, recorder: AttemptRecorder) -> None:
        self._launcher, self._recorder = launcher, recorder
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
                    newest, started = probes.create_task(self._probe(tick.now, limit_s)), tick.now

    async def _probe(self, started: float, limit_s: float) -> None:
        with tempfile.TemporaryFile() as output:
            async with self._launcher.run(output.fileno()) as process:
                with suppress(TimeoutError):  # the missing exit status shows it
                    async with asyncio.timeout(limit_s):
                        await process.wait()
                status = process.returncode
            output.seek(max(0, output.seek(0, os.SEEK_END) - OUTPUT_BYTES))
            error = find_error(output.read(OUTPUT_BYTES).decode(errors="replace").splitlines())
        if started < self._newest_success:
            return  # a later probe has shown that the service is back
        if status == 0:
            self._newest_success = started
            self._recorder.add_success(time.monotonic())
        elif status is None:
            self._recorder.add_failure(time.monotonic(), f"the probe did not end within {limit_s:.0f} s")
        else:
            self._recorder.add_failure(time.monotonic(), error or f"the probe ended with status {status}")
