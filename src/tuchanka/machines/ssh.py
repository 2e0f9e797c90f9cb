"""A machine that is reached by SSH: virtual machines, and servers that aren't ours."""

import asyncio
import atexit
import hashlib
import itertools
import os
import platform
import signal
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import IO

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import DeadlineExceeded, MachineError, in_words
from tuchanka.base.memory_file import file_in_memory
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.base.waiting import paced, truth, wait_until
from tuchanka.machines import keeper
from tuchanka.machines.login_reuse import hold_open, locate_shared_socket
from tuchanka.machines.login_shell import SUDO_ON_TERMINAL, give_terminal, quote_for_any_shell
from tuchanka.machines.providers.machine import Executor, not_ended
from tuchanka.machines.slowness import sum_timeouts


@dataclass(frozen=True, slots=True)
class Destination:
    """How ssh(1) reaches a machine."""

    name: str
    """The machine's name: the ``Host`` in the configuration, and in errors."""
    config: Path
    """An ssh_config(5) file."""
    socket: Path
    """The master's control socket, below ``/run/tuchanka/LAB/NAME``."""
    enter: tuple[str, ...] = ()
    """Put before ssh: the way into the lab's namespaces."""
    become: tuple[str, ...] = ()
    """Put before the command on the machine, e.g. ``sudo -n``."""
    alias: str = ""
    """What ssh calls the machine, where that isn't its name."""
    own: bool = False
    """The connection is made with the user's and the system's own configuration, not with ``config``."""
    limits: tuple[str, ...] = ()
    """Settings of ssh_config(5) in place of those that give a lab's machine up."""
    patience_s: int = 0
    """The machine ends all that is ours once it has heard nothing of this process for so long; 0: it waits."""
    foreign: bool = False
    """The login shell, sudo and sshd are configured by the machine's owner; see ``login_shell``."""
    requires_tty: bool = False
    """sudo runs nothing without a terminal."""
    settings: str = ""
    """The effective SSH configuration of a server. Commands can share a login only if this is equal."""

    @property
    def ssh(self) -> tuple[str, ...]:
        """The start of the ssh command line: with ``-F config``, unless the user's own configuration applies."""
        return ("ssh",) if self.own else ("ssh", "-F", str(self.config))

    @property
    def host(self) -> str:
        """The host argument for ssh: the machine's alias, or else its name."""
        return self.alias or self.name

    def login_line(self, line_after: Callable[[Sequence[str]], str], *, has_terminal: bool = False) -> str:
        """Return the remote command line for ssh, quoted for any login shell, with a terminal if sudo needs one.

        ``line_after`` builds the line for sh from the prefix that gains root, such as ``sudo -n``.
        """
        if self.requires_tty and not has_terminal:
            return quote_for_any_shell(give_terminal(line_after(SUDO_ON_TERMINAL)))
        return quote_for_any_shell(line_after(self.become)) if self.foreign else line_after(self.become)


def read_all(descriptor: int) -> bytes:
    """Return the whole content of a file in memory, without moving the offset at which other processes write."""
    return os.pread(descriptor, os.fstat(descriptor).st_size, 0)


# --- One connection to a machine: an ``ssh -M`` with the machine's keeper as its session

CONNECTIONS = itertools.count()  # of this process's connections
CONNECT_S = 5
SILENCE_S = 3
SIGN_OF_LIFE_S = 1.0
EXIT_S = 1.0
"""For ssh to exit after the keeper; other sessions keep ssh running."""
# For the whole way: bastions, keys, the login.
LOGIN_S = 15.0
LOST = 255  # ssh's status where the keeper has none
# What a user's configuration may ask for, and none of our connections does.
PLAIN = ("LogLevel=ERROR", "ControlPersist=no", "RemoteCommand=none", "ClearAllForwardings=yes", "ForwardX11=no")


def ssh_options(*settings: str) -> list[str]:
    """Return settings of ssh_config(5) as arguments of ssh."""
    return [word for setting in settings for word in ("-o", setting)]


UNATTENDED = (*PLAIN, "BatchMode=yes", "StrictHostKeyChecking=yes", "UpdateHostKeys=no", "ServerAliveInterval=1")


def _uptime() -> float:
    """Return a monotonic time that includes suspension of this host."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Master:
    """A connection, begun when this is made. Its keeper ends with this process, however that ends."""

    def __init__(self, destination: Destination, owner: str) -> None:
        """Start an SSH master process, with the keeper; ``owner`` is the prefix of the marks of its commands."""
        self.destination = destination
        number = next(CONNECTIONS)
        self.mark = f"{owner}.{number}"
        own = destination.socket.with_name(f"{destination.socket.name}.{os.getpid()}.{number}")
        own.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        own.unlink(missing_ok=True)  # of a process that had the same PID
        self._shared = locate_shared_socket(destination.settings)
        self.socket = self._shared or own
        self.stays = False
        """The connection is left to later commands."""
        self._questions = itertools.count()
        self.failure = ""
        self.output = ""
        """The last line that the login has printed, other than the keeper's answers."""
        self.ran_nothing = False
        """Once it is closed: ssh had logged in, and the session had ended by itself."""
        self._requests: SimpleQueue[bytes | None] = SimpleQueue()
        self._awaited: dict[str, tuple[dict[str, list[bytes]], Future[keeper.Answer | None]]] = {}
        self._closed = self._is_deaf = self._has_answered = False
        self._files = ExitStack()
        self._errors = self._files.enter_context(file_in_memory())  # a bastion's ssh may outlast the connection
        patience = [str(destination.patience_s)] if destination.patience_s else []
        shell = ["bash", "--norc", "-c", keeper.KEEPER, "keeper", self.mark, *patience]
        limits = f"ConnectTimeout={round(paced(CONNECT_S))}", f"ServerAliveCountMax={round(paced(SILENCE_S))}"
        self.began = time.monotonic()
        self._last_sign = _uptime()
        self._process = subprocess.Popen(
            [
                *(() if self._shared else ("setpriv", "--pdeathsig", "TERM", "--")),
                *(*destination.enter, *destination.ssh, "-S", str(self.socket), "-T"),
                *ssh_options("ControlMaster=auto", *UNATTENDED, *(destination.limits or limits)),
                *(destination.host, destination.login_line(partial(keeper.clean_line, shell))),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            # The user's own: an agent may have the key. SSH asks for no password, not for a bastion either.
            env=make_environment(SSH_ASKPASS_REQUIRE="never"),
            # No terminal, and no Ctrl-C from there: who is interrupted still has commands to end.
            start_new_session=True,
        )
        self.pid = self._process.pid
        threading.Thread(target=self._send, args=[self._process.stdin], daemon=True).start()
        threading.Thread(target=self._receive, args=[self._process.stdout], daemon=True).start()

    def _send(self, pipe: IO[bytes]) -> None:
        """Write the requests, or else signs of life, until the connection ends or has timed out.

        This runs in a thread, because no event loop runs while the user is reading a prompt.
        """
        with suppress(BrokenPipeError), pipe:
            while (request := self._take_request()) is not None and not self._has_lapsed():
                self._last_sign = _uptime()
                pipe.write(request)
                pipe.flush()

    def _take_request(self) -> bytes | None:
        try:
            return self._requests.get(timeout=SIGN_OF_LIFE_S if self.destination.patience_s else None)
        except Empty:
            return keeper.SIGN_OF_LIFE

    def _receive(self, pipe: IO[bytes]) -> None:
        """Pass each answer to its caller, in any thread, until the keeper or the connection ends."""
        with pipe:
            for line in pipe:
                mark, field, value = keeper.split_line(line)
                if awaited := self._awaited.get(mark):
                    awaited[0].setdefault(field, []).append(value)
                    if field == "done":
                        self._has_answered = True
                        with suppress(InvalidStateError):  # its caller was cancelled
                            awaited[1].set_result(awaited[0])
                elif line.strip() and not mark.startswith(self.mark):
                    self.output = line.decode(errors="replace").strip()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_S)
        self._give_up()

    def _give_up(self) -> None:
        """Tell all callers, also later ones, that there will be no answer."""
        self._is_deaf = True
        for _, future in self._awaited.copy().values():
            with suppress(InvalidStateError):  # it is answered or cancelled
                future.set_result(None)

    async def ask(self, mark: str, request: bytes) -> keeper.Answer | None:
        """Send a request to the keeper; return its answer with this mark, or ``None`` if the connection ends."""
        future = Future[keeper.Answer | None]()
        self._awaited[mark] = {}, future
        try:
            if not self.lives():
                return None
            self._requests.put(request)
            return await asyncio.wrap_future(future)
        finally:
            del self._awaited[mark]

    def _has_lapsed(self) -> bool:
        """Say whether we sent nothing for so long, as in a suspension, that the keeper may have quit."""
        patience_s = self.destination.patience_s
        return bool(patience_s) and _uptime() - self._last_sign > patience_s - SIGN_OF_LIFE_S

    def lives(self) -> bool:
        """Say whether the SSH master process is connected or still connecting, and has not timed out."""
        return not self._is_deaf and self._process.poll() is None and not self._has_lapsed()

    def is_logged_in(self) -> bool:
        """Say whether sshd has accepted the login, and still answers. Another command may remove a shared socket."""
        return self.lives() and (self._has_answered or self.socket.exists())

    async def ready(self) -> None:
        """Wait until the SSH master has logged in; close it if that fails.

        Raises:
            MachineError: the machine can't be reached, or doesn't let us in.
        """
        settled = truth(lambda: self.is_logged_in() or not self.lives())
        with suppress(DeadlineExceeded):
            await wait_until(settled, deadline_s=LOGIN_S, interval_s=0.01, what="the login")
        if self.is_logged_in():
            return
        self.close(f"no login within {paced(LOGIN_S):g} s")
        what = f"can't be reached by SSH: {self.failure}"
        raise MachineError(what, where=self.destination.name, code="ssh-unreachable")

    def offer(self) -> None:
        """Leave a working connection to later commands, if logins are reused."""
        self.stays = self._shared is not None and hold_open(self._shared)

    def lost(self, command: str) -> MachineError:
        """Return the error for a command that was under way when the connection ended."""
        self.close("the SSH connection has stopped responding")
        return MachineError(
            f"the connection was lost during {command!r}: {self.failure}",
            where=self.destination.name,
            code="connection-lost",
        )

    async def end(self, marks: Iterable[str], *, seconds: float) -> bool:
        """Kill the remote processes tagged with these ``marks``; say whether that was confirmed in ``seconds``.

        Without marks, this only tests that the keeper answers.
        """

        async def confirm(verb: str, target: str = "") -> bool:
            question = f"{self.mark}.question.{next(self._questions)}"
            return await self.ask(question, keeper.encode_request(verb, question, target)) is not None

        try:
            async with asyncio.timeout(paced(seconds)):
                return all(await asyncio.gather(confirm("ping"), *(confirm("end", mark) for mark in marks)))
        except TimeoutError:
            return False

    def close(self, why: str = "closed") -> None:
        """Kill the SSH connection with its sessions, and record ssh's error, or else ``why``; safe to repeat."""
        if self._closed:
            return
        self.ran_nothing = self._process.poll() not in {None, LOST} and self._process.returncode >= 0
        if self._process.poll() is None:
            with suppress(ProcessLookupError):  # the receiving thread has reaped it meanwhile
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._closed = True
        self._requests.put(None)
        self.failure = read_all(self._errors).decode(errors="replace").strip() or why
        self._give_up()
        self._files.close()
        self.socket.unlink(missing_ok=True)


# --- What all objects of this process share of a machine: its connection

COMMANDS = itertools.count()  # of this process's commands
# For killing a command that is over its deadline, or cancelled; after that it is done before the next one.
KILL_S = 0.7
END_S = 5.0


class Connection:
    """The way to one machine: made when it is needed, and again when it was lost."""

    def __init__(self, destination: Destination) -> None:
        self.destination = destination
        # Another host may reach the same machine, and have a lab in a folder of the same name.
        place = f"{platform.node()}:{destination.socket}"
        self._lab = hashlib.sha256(place.encode()).hexdigest()[:12]
        """What the marks of all our commands on this machine begin with."""
        self._master: Master | None = None
        self._connecting = threading.Lock()  # calls of the API run in several threads
        self._unended: set[str] = set()  # marks of commands that no caller awaits, and that may still run

    def master(self) -> Master:
        """Return the current SSH master connection, which may still be logging in; start a new one if it is dead."""
        with self._connecting:
            if self._master is None or not self._master.lives():
                self.close()
                self._master = Master(self.destination, f"{self._lab}.{os.getpid()}")
            return self._master

    async def connected(self) -> Master:
        """Return a logged-in SSH connection, after killing the remote commands that earlier calls abandoned.

        Raises:
            MachineError: the machine can't be reached.
        """
        master = self.master()
        await master.ready()
        if left := set(self._unended):
            if not await master.end(left, seconds=sum_timeouts(END_S)):
                raise MachineError(
                    "does not terminate the commands of an earlier connection", where=self.destination.name
                )
            self._unended -= left
        return master

    @asynccontextmanager
    async def mark_command(self) -> AsyncIterator[tuple[Master, str]]:
        """Yield the connection, and the mark for one command; if the block raises, kill the processes with that mark.

        Raises:
            MachineError: the machine can't be reached.
        """
        master = await self.connected()
        mark = f"{master.mark}.{next(COMMANDS)}"
        try:
            yield master, mark
        except BaseException:
            self._unended.add(mark)
            if await asyncio.shield(master.end([mark], seconds=KILL_S)):
                self._unended.discard(mark)
            raise

    def is_established(self) -> bool:
        """Say whether sshd has accepted the login, and still answers ssh's keepalive messages."""
        master = self._master
        return master is not None and master.is_logged_in()

    def is_current(self, master: Master) -> bool:
        """Say whether ``master`` is still the connection, without making a new connection."""
        return master is self._master and master.lives()

    def leave(self) -> None:
        """End the connection at this process's end, unless it stays; then the end of its input ends the keeper."""
        if not (self._master and self._master.stays):
            self.close()

    def close(self) -> None:
        """End the connection at once; safe to repeat."""
        if self._master:
            self._master.close()
            self._master = None


@cache
def connection(destination: Destination) -> Connection:
    """Return this process's shared SSH connection to a machine; see ``Connection.leave`` for its end."""
    shared = Connection(destination)
    atexit.register(shared.leave)
    return shared


# --- A machine that takes commands and files by SSH

BOOT_S = 60.0
UNFRAME = Path(__file__).with_name("unframe.py")


def _render_session(master: Master, mark: str, marked: Callable[..., str], terminal: str = "") -> list[str]:
    """Return the local command that runs a ``marked_line`` in an SSH session of its own, with this TERM, if any."""
    destination = master.destination
    framed = destination.foreign and not terminal
    # If sshd refuses a further session (MaxSessions), ssh logs in by itself, and the frame hides its complaint.
    alone = destination.limits if destination.foreign else ("ProxyCommand=false",)
    command = [
        *(*destination.ssh, "-S", str(master.socket), *ssh_options(*UNATTENDED, "ControlMaster=no", *alone)),
        *("-t" if terminal else "-T", destination.host),
        destination.login_line(partial(marked, terminal=terminal, framed=framed), has_terminal=bool(terminal)),
    ]
    if not destination.foreign:
        return command
    return [sys.executable, "-IS", str(UNFRAME), str(master.pid), mark if framed else "", *command]


async def run_ssh(argv: Sequence[str], stdin: bytes = b"") -> tuple[int, bytes, bytes]:
    """Run a local ssh command, and return its status, stdout and stderr; kill it if cancelled."""
    # The connection's master holds these files as well: a pipe would end only with a machine that may be frozen.
    with file_in_memory(stdin) as given, file_in_memory() as output, file_in_memory() as errors:
        process = await asyncio.create_subprocess_exec(
            *argv, stdin=given, stdout=output, stderr=errors, env=ENVIRONMENT
        )
        try:
            status = await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return status, read_all(output), read_all(errors)


class SshNode(Executor):
    """A ``Node`` that is reached by SSH.

    All objects of a process for the same destination share a connection, which the first command makes. A command is
    killed at its deadline, or when its caller ends, with its children; after a connection that was lost at the latest
    by the next one. So is one that is under way when the machine says nothing for three seconds.
    """

    def __init__(self, destination: Destination) -> None:
        self.name = destination.name
        self.destination = destination
        self._connection = connection(destination)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run ``argv`` over SSH, as ``user`` if given, and return its exit status, stdout and stderr.

        A timeout kills the command. That and a lost connection raise.
        """
        limit = paced(timeout)
        try:
            async with asyncio.timeout(limit), self._connection.mark_command() as (master, mark):
                # Here it ends first, unless the machine has lost sight of us.
                marked = partial(keeper.marked_line, argv, mark=mark, user=user, seconds=limit + 1)
                if len(stdin) > keeper.MOST_INPUT_BYTES:
                    done = await run_ssh(_render_session(master, mark, marked), stdin)
                    if done[0] != LOST:
                        return done
                    if not await master.end((), seconds=timeout):
                        raise master.lost(in_words(argv))
                    why = done[2].decode(errors="replace").strip().rpartition("\n")[2]
                    what = f"the SSH session of {in_words(argv)!r} has ended without a result: {why}"
                    raise MachineError(what, where=self.name, code="connection-lost")
                answer = await master.ask(mark, keeper.encode_request("run", mark, marked(()), stdin))
                if answer is None:
                    raise master.lost(in_words(argv))
                if result := keeper.decode_result(answer):
                    return result
                what = f"the input or the output of {in_words(argv)!r} was cut off"
                raise MachineError(what, where=self.name, hint="check the machine's free memory, and its coreutils")
        except TimeoutError as error:
            raise not_ended(self.name, argv, limit) from error

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the local ssh command line that runs ``argv`` on the machine; it works while this process lives."""
        return await self._make_command(argv, "")

    async def interactive_command(self, argv: Sequence[str]) -> list[str]:
        """Return ``command`` for a remote program that gets a terminal if this process has one."""
        has_terminal = sys.stdin.isatty() and sys.stdout.isatty()
        return await self._make_command(argv, os.environ.get("TERM", "dumb") if has_terminal else "")

    async def _make_command(self, argv: Sequence[str], terminal: str) -> list[str]:
        """Return the ssh command line; ``terminal`` is the remote program's TERM, or empty for no terminal."""
        master = await self._connection.connected()
        mark = f"{master.mark}.{keeper.USERS}"
        return _render_session(master, mark, partial(keeper.marked_line, argv, mark=mark), terminal)

    async def is_alive(self) -> bool:
        """Say whether its sshd responds."""
        return self._connection.is_established()

    async def wait_ready(self) -> None:
        """Wait until its systemd has reached multi-user.target."""

        async def booted() -> bool:
            return await self.reached("multi-user.target")

        hint = "check the server's power and network; if the server is lost, 'tuchanka status' says how to go on"
        await wait_until(booted, deadline_s=BOOT_S, what=f"the boot of {self.name}", hint=hint)

    async def disconnect(self) -> None:
        """End the connection at once, with the commands that go through it: the machine's power was cut."""
        self._connection.close()
