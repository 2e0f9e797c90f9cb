"""A machine that is reached by SSH: virtual machines, and servers that aren't ours."""

import asyncio
import atexit
import hashlib
import itertools
import math
import os
import platform
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import DeadlineExceeded, MachineError, in_words
from tuchanka.base.memory_file import file_in_memory
from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.base.waiting import paced, truth, wait_until
from tuchanka.machines.login_shell import (
    FRAMED,
    SUDO_ON_TERMINAL,
    give_terminal,
    is_bare_frame,
    quote_for_any_shell,
    unframe,
)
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


# --- What SSH runs on a machine: commands with a mark, and the keeper that ends them. Pure
#
# Every command has its mark in the environment, which its children inherit: ``LAB.PID.CONNECTION.NUMBER``, after the
# process here that wants it. The keeper is a shell that lives as long as the connection. It kills what has a mark
# that it is told, and at the connection's end every command that still runs: sshd would let them go on. A command
# that sshd starts only after the keeper has looked for it finds a file with its mark, and doesn't begin.

MARK = "TUCHANKA_RUN"
USERS = "user"
"""The number of a command that a user started: it ends with its connection, and what it leaves running is spared."""
ENDED = "/run/tuchanka-ssh"
"""The folder on the machine with a file for each mark that was ended, for as long as its connection lasts."""
KEEPER = with_variables(Path(__file__).with_name("keeper.sh").read_text(encoding="utf-8"), variable=MARK, ended=ENDED)
"""The arguments are what the marks of the connection begin with, and for bash how long it waits for a line.

sshd takes hours to notice a connection that was cut without a word, so an empty line says that we are still there.
A command that still runs is known by its timeout(1). What one that has ended left running (a database) is spared.
"""


def clean_line(argv: Sequence[str], become: Sequence[str], variables: Mapping[str, str] | None = None) -> str:
    """Return a shell line that runs ``argv`` in ``/``, with only our default environment and ``variables``.

    ``become`` is the prefix that gains root, such as ``sudo -n``. Every user may enter ``/``.
    """
    environment = [f"{name}={value}" for name, value in {**ENVIRONMENT, **(variables or {})}.items()]
    return "cd / && exec " + shlex.join([*become, "env", "--ignore-environment", *environment, *argv])


def marked_line(
    argv: Sequence[str],
    become: Sequence[str],
    mark: str,
    *,
    user: str | None = None,
    seconds: float = 0,
    terminal: str = "",
    framed: bool = False,
) -> str:
    """Return a shell line that runs ``argv`` as ``user``, and kills it after ``seconds`` (0: never).

    ``become`` is the prefix that gains root. ``mark`` is an ID in the command's environment, by which its processes
    can be killed. ``terminal`` is its TERM, if any. ``framed`` delimits the output, so that ``unframe`` can strip
    what the login shell prints.
    """
    as_user = ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "--"] if user else []
    limit = ["timeout", "--signal=KILL", *(["--foreground"] if terminal else []), f"{seconds:g}"]
    # A signal that ended the command would end timeout as well, and ssh has no status for that; a shell has.
    # The umask is set here because sudo and PAM set their own.
    shell = ["sh", "-c", FRAMED if framed else 'umask 022; [ ! -e "$0" ] && "$@"; exit $?', f"{ENDED}/{mark}"]
    variables = {MARK: mark, **({"TERM": terminal} if terminal else {})}
    return clean_line([*shell, *limit, *as_user, *argv], become, variables)


# --- Files in memory for what ssh reads and writes
#
# The connection's master holds them as well: a pipe wouldn't end with ssh, but with a machine that may be frozen. And
# what a command is given, a secret perhaps, touches no disk.


def read_all(descriptor: int) -> bytes:
    """Return the whole content of an open file, without moving the offset at which other processes write."""
    parts = []
    size = 0
    while part := os.pread(descriptor, 1 << 20, size):
        parts.append(part)
        size += len(part)
    return b"".join(parts)


# --- One connection to a machine: an ``ssh -M`` that the others go through, with the machine's keeper as its session

CONNECTIONS = itertools.count()  # of this process's connections
CONNECT_S = 5
SILENCE_S = 3
SIGN_OF_LIFE_S = 1.0
# For the whole way: bastions, keys, the login.
LOGIN_S = 15.0
LOST = 255  # ssh's status where the command has none; or the command's own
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
    """A connection, begun when this is made. It ends with this process, however that ends."""

    def __init__(self, destination: Destination, owner: str, *, spare: bool = False) -> None:
        """Start an SSH master process; ``owner`` is the prefix of the IDs (marks) of its remote commands.

        Its first session is the keeper, a remote shell that kills abandoned commands. A ``spare`` connection has no
        keeper, so that this session is free for a command.
        """
        self.destination = destination
        number = next(CONNECTIONS)
        self.mark = f"{owner}.{number}"
        self.socket = destination.socket.with_name(f"{destination.socket.name}.{os.getpid()}.{number}")
        self.socket.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.socket.unlink(missing_ok=True)  # of a process that had the same PID
        self._questions = itertools.count()
        self.failure = self.output = ""
        self.ran_nothing = False
        """Once it is closed: ssh had logged in, and the session had ended by itself."""
        self._ended = threading.Event()
        self._files = ExitStack()
        self._answers, self._errors = (self._files.enter_context(file_in_memory()) for _ in range(2))
        shell, *patience = ("bash", str(destination.patience_s)) if destination.patience_s else ("sh",)
        keeper = destination.login_line(partial(clean_line, [shell, "-c", KEEPER, "keeper", self.mark, *patience]))
        limits = f"ConnectTimeout={round(paced(CONNECT_S))}", f"ServerAliveCountMax={round(paced(SILENCE_S))}"
        self.began = time.monotonic()
        self._last_sign = _uptime() if patience and not spare else math.inf
        self._process = subprocess.Popen(
            [
                *("setpriv", "--pdeathsig", "TERM", "--", *destination.enter),
                *(*destination.ssh, "-M", "-S", str(self.socket), "-T"),
                *ssh_options(*UNATTENDED, *(destination.limits or limits)),
                *(("-N", destination.host) if spare else (destination.host, keeper)),
            ],
            stdin=subprocess.PIPE,
            stdout=self._answers,
            stderr=self._errors,
            # The user's own: an agent may have the key. SSH asks for no password, not for a bastion either.
            env=make_environment(SSH_ASKPASS_REQUIRE="never"),
            # No terminal, and no Ctrl-C from there: who is interrupted still has commands to end.
            start_new_session=True,
        )
        assert self._process.stdin is not None  # noqa: S101 - it was asked for
        self._pipe = self._process.stdin
        self._closed = False
        if patience and not spare:
            threading.Thread(target=self._give_signs_of_life, args=[os.dup(self._pipe.fileno())], daemon=True).start()

    def _give_signs_of_life(self, descriptor: int) -> None:
        """Write keepalive newlines to ssh's stdin (``descriptor``) until the connection ends or has timed out.

        This runs in a thread, because no event loop runs while the user is reading a prompt.
        """
        with suppress(BrokenPipeError), os.fdopen(descriptor, "wb", buffering=0) as pipe:
            while not self._ended.wait(SIGN_OF_LIFE_S) and not self._has_lapsed():
                self._last_sign = _uptime()
                pipe.write(b"\n")

    def _has_lapsed(self) -> bool:
        """Say whether we sent no keepalive for so long, as in a suspension, that the remote shell may have quit."""
        return _uptime() - self._last_sign > self.destination.patience_s - SIGN_OF_LIFE_S

    def lives(self) -> bool:
        """Say whether the SSH master process is connected or still connecting, and has not timed out."""
        return self._process.poll() is None and not self._has_lapsed()

    async def ready(self) -> None:
        """Wait until the SSH master has logged in and opened its control socket; close it if that fails.

        Raises:
            MachineError: the machine can't be reached, or doesn't let us in.
        """
        settled = truth(lambda: self.socket.exists() or not self.lives())
        with suppress(DeadlineExceeded):
            await wait_until(settled, deadline_s=LOGIN_S, interval_s=0.01, what="the login")
        if self.lives() and self.socket.exists():
            return
        self.close(f"no login within {paced(LOGIN_S):g} s")
        what = f"can't be reached by SSH: {self.failure}"
        raise MachineError(what, where=self.destination.name, code="ssh-unreachable")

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

        A mark is a command's ID in its environment. The keeper, a remote shell that lasts as long as the connection,
        does the killing. Without marks, this only tests that the keeper answers.
        """
        # It takes one mark after the other, and nothing has the last one.
        last = f"{self.mark}.question.{next(self._questions)}"

        def answered() -> bool:
            return not self._closed and f"{last}\n".encode() in read_all(self._answers)

        if self._closed:
            return False
        # ssh may still take the question, and then find out that the machine says nothing any more.
        settled = truth(lambda: answered() or self._closed or not self.lives())
        try:
            os.write(self._pipe.fileno(), "".join(f"{mark}\n" for mark in (*marks, last)).encode())
            await wait_until(settled, deadline_s=seconds, interval_s=0.01, what="the keeper's answer")
        except BrokenPipeError, DeadlineExceeded:
            return False
        return answered()

    def close(self, why: str = "closed") -> None:
        """Kill the SSH connection with its sessions, and record ssh's error, or else ``why``; safe to repeat."""
        if self._closed:
            return
        self.ran_nothing = self._process.poll() not in {None, LOST} and self._process.returncode >= 0
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._closed = True
        self._ended.set()
        self._pipe.close()
        self.failure = read_all(self._errors).decode(errors="replace").strip() or why
        self.output = read_all(self._answers).decode(errors="replace").strip()
        self._files.close()
        self.socket.unlink(missing_ok=True)


# --- What all objects of this process share of a machine: its connection, and who may use it when

COMMANDS = itertools.count()  # of this process's commands
SESSIONS = 8  # sshd permits ten for each connection (MaxSessions), and the keeper is one
# For killing a command that is over its deadline, or cancelled; after that it is done before the next one.
KILL_S = 0.7
END_S = 5.0


class Connection:
    """The way to one machine: made when it is needed, and again when it was lost."""

    def __init__(self, destination: Destination) -> None:
        """Set up the state that all commands to one machine share; SSH connects only when it is first needed."""
        self.destination = destination
        # Another host may reach the same machine, and have a lab in a folder of the same name.
        place = f"{platform.node()}:{destination.socket}"
        self._lab = hashlib.sha256(place.encode()).hexdigest()[:12]
        """What the marks of all our commands on this machine begin with."""
        self._master: Master | None = None
        self._connecting = threading.Lock()  # calls of the API run in several threads
        self._sessions = 0
        self.crowded = False
        """sshd permits too few sessions (``MaxSessions``), so each command has a connection to itself."""
        self._spares: list[Master] = []  # the idle ones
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
    async def session(self, seconds: float) -> AsyncIterator[tuple[Master, str]]:
        """Reserve an SSH session; yield the connection and a unique ID (mark) with which to tag one command.

        If the block raises, the remote processes with that mark are killed.

        Raises:
            MachineError: the machine can't be reached.
            DeadlineExceeded: other commands took all sessions for so many seconds.
        """

        async def has_room() -> bool:
            if self._sessions < SESSIONS:
                self._sessions += 1
                return True
            return False

        await wait_until(
            has_room, deadline_s=seconds, interval_s=0.02, what=f"a free session on {self.destination.name}"
        )
        try:
            master = await self.connected()
            mark = f"{master.mark}.{next(COMMANDS)}"
            try:
                yield master, mark
            except BaseException:
                self._unended.add(mark)
                if await asyncio.shield(master.end([mark], seconds=KILL_S)):
                    self._unended.discard(mark)
                raise
        finally:
            self._sessions -= 1

    def note_refusal(self) -> None:
        """Note that sshd refused a session; on a user's server, give each command its own connection from now on.

        If many commands are running, nothing changes, since a short wait is enough.
        """
        self.crowded |= self.destination.foreign and self._sessions <= SESSIONS // 2

    @asynccontextmanager
    async def carrier(self, master: Master) -> AsyncIterator[Master]:
        """Yield the SSH connection for one session: ``master``, or a spare one if sshd permits too few sessions.

        Raises:
            MachineError: the machine can't be reached.
        """
        if not self.crowded:
            yield master
            return
        spare = self._spares.pop(0) if self._spares else None
        if spare is None or not spare.lives():
            if spare:
                spare.close()
            spare = Master(self.destination, master.mark, spare=True)
        try:
            await spare.ready()
            yield spare
        except BaseException:
            spare.close()
            raise
        self._spares.append(spare)

    def is_established(self) -> bool:
        """Say whether sshd has accepted the login, and still answers ssh's keepalive messages."""
        master = self._master
        return master is not None and master.lives() and master.socket.exists()

    def is_current(self, master: Master) -> bool:
        """Say whether ``master`` is still the connection, without making a new connection."""
        return master is self._master and master.lives()

    def close(self) -> None:
        """End the connection at once; safe to repeat."""
        while self._spares:
            self._spares.pop().close()
        if self._master:
            self._master.close()
            self._master = None


@cache
def connection(destination: Destination) -> Connection:
    """Return this process's shared SSH connection to a machine, which is closed at exit."""
    shared = Connection(destination)
    atexit.register(shared.close)
    return shared


# --- A machine that takes commands and files by SSH

BOOT_S = 60.0
# sshd counts a session for a moment after its end, and refuses one that is too many. Then ssh tries to connect by
# itself, which fails, see ``_client``: that command has not begun. How it words the failure depends on who is faster.
NO_SESSION = re.compile(
    rb"mux_client_request_session: session request failed: .*\s*"
    rb"((kex_exchange_identification: |banner exchange: |Connection (closed|reset) ).*\s*)*"
)
AGAIN_S = 0.05
FOR_LOGIN = ("HOME", "PATH", "SSH_AUTH_SOCK", "KRB5CCNAME")
"""The variables that ssh needs to log in by itself."""
UNFRAME = Path(__file__).with_name("unframe.py")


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
        self._noisy = False  # the login has added text to the output of the last command

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run ``argv`` over SSH, as ``user`` if given, and return its exit status, stdout and stderr.

        A session that sshd refuses is retried. A timeout kills the command. That and a lost connection raise.
        """
        limit = paced(timeout)
        try:
            async with asyncio.timeout(limit), self._connection.session(timeout) as (master, mark):
                # Here it ends first, unless the machine has lost sight of us.
                framed = master.destination.foreign
                line = master.destination.login_line(
                    partial(marked_line, argv, mark=mark, user=user, seconds=limit + 1, framed=framed)
                )
                done = await self._send(master, line, stdin)
                while NO_SESSION.fullmatch(done[2]) and await master.end((), seconds=timeout):
                    self._connection.note_refusal()
                    await asyncio.sleep(AGAIN_S)
                    done = await self._send(master, line, stdin)
                if done[0] == LOST and not await master.end((), seconds=timeout):
                    raise master.lost(in_words(argv))
                if not framed:
                    return done
                self._noisy = not is_bare_frame(mark, done[1])
                return unframe(mark, *done)
        except TimeoutError as error:
            raise not_ended(self.name, argv, limit) from error

    async def _send(self, master: Master, line: str, stdin: bytes) -> tuple[int, bytes, bytes]:
        """Run a shell line over SSH; return its status, stdout and stderr, or raise if a spare connection dies."""
        async with self._connection.carrier(master) as carrier:
            done = await self._talk([*self._client(carrier), "-T", self.name, line], stdin)
            if done[0] == LOST and carrier is not master and not carrier.lives():
                raise carrier.lost("a command")
            return done

    def _client(self, master: Master) -> list[str]:
        """Return the start of an ssh command that can connect only through the control socket of ``master``."""
        # Without a session of its master ssh would connect by itself.
        alone = ssh_options(*PLAIN, "ControlMaster=no", "ProxyCommand=false")
        return ["ssh", "-F", str(self.destination.config), "-S", str(master.socket), *alone]

    async def _talk(self, argv: Sequence[str], stdin: bytes) -> tuple[int, bytes, bytes]:
        """Run the local ssh command ``argv``, and return its status, stdout and stderr; kill it if cancelled."""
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
        destination, mark, framed = master.destination, f"{master.mark}.{USERS}", self._noisy and not terminal
        marked = partial(marked_line, argv, mark=mark, terminal=terminal, framed=framed)
        line, mode = destination.login_line(marked, has_terminal=bool(terminal)), "-t" if terminal else "-T"
        command = [*self._client(master), mode, self.name, line]
        if self._connection.crowded:
            login_variables = [f"{name}={os.environ[name]}" for name in FOR_LOGIN if name in os.environ]
            options = ssh_options(*UNATTENDED, *destination.limits, "ControlPath=none")
            command = ["env", *login_variables, *destination.ssh, *options, mode, destination.host, line]
        return [sys.executable, "-IS", str(UNFRAME), mark, *command] if framed else command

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
