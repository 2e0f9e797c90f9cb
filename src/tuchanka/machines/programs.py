"""The one way to run a program on this host to its end: with a deadline, killed with its caller, and logged."""

import asyncio
import logging
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import DeadlineExceeded, HostError
from tuchanka.base.runner import Completed
from tuchanka.machines.logbook import log

HERE = "this host"
FORK_S = 30.0
DOCTOR = "see 'tuchanka doctor'"
WITH_PARENT = ("setpriv", "--pdeathsig", "KILL", "--")
"""Put before a command, kills it when its parent ends."""
# A program that ends just as it is killed is reaped twice by asyncio, which warns of an unused status.
logging.getLogger("asyncio").addFilter(lambda record: "will report returncode 255" not in str(record.msg))


def _environment(changes: Mapping[str, str] | None) -> dict[str, str]:
    return make_environment(**{"LC_ALL": "C", **(changes or {})})


class _Output(asyncio.SubprocessProtocol):
    """What a program has written so far: the last words of one that hangs say why it does."""

    def __init__(self) -> None:
        """Collect a child's stdout (1) and stderr (2); ``end`` is set once it has exited and its pipes are closed."""
        self.written = {1: bytearray(), 2: bytearray()}
        self.end = asyncio.Event()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        self.written[fd] += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.end.set()

    @property
    def streams(self) -> tuple[bytes, bytes]:
        """The child's stdout and stderr so far."""
        return bytes(self.written[1]), bytes(self.written[2])


@dataclass(frozen=True, slots=True)
class _Call:
    """One run of a program since the monotonic time ``began``. Each of its endings is logged."""

    argv: Sequence[str]
    where: str
    hint: str
    began: float

    @property
    def name(self) -> str:
        """The program's name, not that of one which only starts it."""
        words = self.argv[self.argv.index("--") + 1 :] if self.argv[0] in ("setpriv", "nsenter") else self.argv
        return Path(words[0]).name

    def fail_to_start(self, error: OSError) -> HostError:
        why = f"can't be run: {error.strerror or error}"
        what = f"{self.name} was not found" if isinstance(error, FileNotFoundError) else f"{self.name} {why}"
        log(HERE, self.argv, self.began, what)
        return HostError(what, where=self.where, hint=self.hint)

    def time_out(self, seconds: float, *output: bytes) -> DeadlineExceeded:
        log(HERE, self.argv, self.began, f"killed after {seconds:g} s", *output)
        return DeadlineExceeded(f"{self.name} did not finish within {seconds:g} s", where=self.where, hint=self.hint)

    def finish(self, status: int, *output: bytes, check: bool) -> Completed:
        log(HERE, self.argv, self.began, status, *output)
        done = Completed(status, *(stream.decode(errors="replace") for stream in output))
        if check and status:
            reason = (done.stderr or done.stdout).strip() or f"exit status {status}, no output"
            raise HostError(f"{self.name} failed: {reason}", where=self.where, hint=self.hint)
        return done


async def run(
    argv: Sequence[str],
    *,
    seconds: float,
    stdin: bytes = b"",
    env: Mapping[str, str] | None = None,
    check: bool = True,
    where: str = "",
    hint: str = DOCTOR,
) -> Completed:
    """Run a program; ``env`` is what differs from this process's environment, ``where`` what the error is about.

    Raises:
        HostError: there is no such program, or it failed and ``check`` is true.
        DeadlineExceeded: it had not ended after so many seconds; it has been killed.
    """
    call = _Call(argv, where, hint, time.monotonic())
    try:
        process, output = await asyncio.get_running_loop().subprocess_exec(_Output, *argv, env=_environment(env))
    except OSError as error:
        raise call.fail_to_start(error) from error
    pipe = cast("asyncio.WriteTransport", process.get_pipe_transport(0))
    try:
        pipe.write(stdin)
        pipe.write_eof()
        async with asyncio.timeout(seconds):
            await output.end.wait()
    except TimeoutError as error:
        raise call.time_out(seconds, *output.streams) from error
    except asyncio.CancelledError:
        log(HERE, argv, call.began, "interrupted", *output.streams)
        raise
    finally:
        if pipe.get_write_buffer_size():
            pipe.abort()
        process.close()  # kills it, and waits for no child of its own that has the pipes
        await output.end.wait()
    return call.finish(process.get_returncode() or 0, *output.streams, check=check)


def run_now(
    argv: Sequence[str],
    *,
    seconds: float,
    stdin: bytes = b"",
    env: Mapping[str, str] | None = None,
    check: bool = True,
    where: str = "",
    hint: str = DOCTOR,
) -> Completed:
    """Run a local program like ``run``, but blocking; with ``check``, a failure raises ``HostError``."""
    call = _Call(argv, where, hint, time.monotonic())
    try:
        done = subprocess.run(
            argv, input=stdin, capture_output=True, env=_environment(env), timeout=seconds, check=False
        )
    except OSError as error:
        raise call.fail_to_start(error) from error
    except subprocess.TimeoutExpired as error:
        raise call.time_out(seconds, error.stdout or b"", error.stderr or b"") from error
    return call.finish(done.returncode, done.stdout, done.stderr, check=check)


async def start_daemon(module: str, argument: Path, *, enter: Sequence[str], log: Path) -> None:
    """Start ``python -m MODULE ARGUMENT`` in a session of its own, so that it outlives this process.

    ``enter`` is put before the command, and leads into the daemon's control group and namespace.
    """
    with log.open("ab") as output:
        starter = await asyncio.create_subprocess_exec(
            *(*enter, "setsid", "--fork", sys.executable, "-m", module, str(argument)),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            env=make_environment(),
        )
    async with asyncio.timeout(FORK_S):
        await starter.wait()


async def ask_daemon(socket: Path, question: str, seconds: float) -> str | None:
    """Send a line to a daemon's socket, and return its answer; ``None`` if no daemon listens, or it ends meanwhile.

    Raises:
        TimeoutError: it has not answered after so many seconds.
    """
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_unix_connection(socket)
            with closing(writer):
                writer.write(f"{question}\n".encode())
                return (await reader.readline()).decode().strip()
    except FileNotFoundError, ConnectionError:
        return None
