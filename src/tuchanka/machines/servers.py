"""Machines that exist, reached with the user's own OpenSSH. They have no power switch and no snapshots."""

import atexit
import math
import os
import re
import shlex
import shutil
import socket
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import replace
from functools import cache
from ipaddress import IPv4Address
from pathlib import Path

from tuchanka.base.errors import HostError, InputError, MachineError, NoRoot, NoWay
from tuchanka.base.waiting import UNLIMITED_S, within
from tuchanka.machines.login_shell import BECOME, NEEDS_TERMINAL
from tuchanka.machines.programs import run_now
from tuchanka.machines.slowness import await_answer, can_wait_for
from tuchanka.machines.ssh import Destination, Master, SshNode, run_ssh

LOGIN_S = 7
"""For the whole way, unless the user's ``ConnectTimeout`` is longer."""
LOOPBACK = IPv4Address("127.0.0.2")
"""The first address of this host that stands for one behind a server."""
PATIENCE = 2
"""For so many logins' time a server waits for a word from us."""
# Who looks again and again isn't held up by a server that has just failed: its login goes on meanwhile.
JUST_S, AGAIN_S = 3.0, 0.5
SUDO = re.compile(r"sudo(?:-rs)?: (?!unable to resolve).*|.*sudoers.*|Sorry, user \S+ (?:is not allowed|may not)")
NO_SUDO = re.compile(r"sudo: not found")
NOT_RUN = "the login succeeds, but runs no command"
NO_SESSION = "the connection ended without a session"
CHANGED_KEY = re.compile(
    r"Offending \S+ key in (?P<file>[^\n]+):\d+\s.*?[Hh]ost key for (?P<host>\S+) has changed", re.DOTALL
)
FINGERPRINT = re.compile(r"SHA256:[\w+/]+")
HINTS = (
    (NOT_RUN, "'{ssh} true' must work: check the account's shell, its startup files, and sshd's ForceCommand"),
    (NO_SESSION, "try '{ssh} true', and set MaxSessions to at least 1 in its sshd_config"),
    ("Host key verification failed", "log in once with '{ssh}', and compare the key's fingerprint"),
    ("Permission denied", "'{ssh}' must work without a prompt: add your key to ssh-agent"),
    ("Could not resolve hostname", "add a Host entry for the server to ~/.ssh/config"),
    (
        "no answer within",
        "check that the server and its bastion are up; if '{ssh}' is merely slow, raise ConnectTimeout",
    ),
    ("", "check that the server and its bastion are up, and try '{ssh}'"),
)
"""What ssh says, and what to do."""
ECHOES = re.compile(
    r"UNKNOWN port 65535|stdio forwarding failed|^kex_exchange_identification|^mux_client|^@|^Warning: Permanently"
)
"""What ssh says besides the cause."""
_GIVEN_UP: ContextVar[set[Server] | None] = ContextVar("servers given up", default=None)


@contextmanager
def without_login_retries() -> Iterator[None]:
    """Give up a server at its first failed login: each later use fails at once, and nothing waits for its boot."""
    with _GIVEN_UP.set(set()):
        yield


def login_error(name: str, ssh: str, said: str) -> MachineError:
    """Turn the output ``said`` of a failed login into an error with a hint; ``ssh`` is the user's command. Pure."""
    if NO_SUDO.search(said):
        return NoRoot("sudo is not installed", where=name, hint="install sudo, or log in as root")
    if refusal := SUDO.search(said):
        hint = "grant the account 'NOPASSWD: ALL' in sudoers on that server"
        return NoRoot(f"sudo is refused ({refusal[0].strip()})", where=name, hint=hint)
    if changed := CHANGED_KEY.search(said):  # the host may be a bastion
        key = "".join(f" to {fingerprint}" for fingerprint in FINGERPRINT.findall(said)[:1])
        forget = shlex.join(["ssh-keygen", "-f", changed["file"], "-R", changed["host"]])
        what = f"can't be reached by SSH (the host key of {changed['host']} has changed{key})"
        hint = (
            f"if it was reinstalled, compare that key at its console, run \"{forget}\", and log in once with '{ssh}'"
        )
        return MachineError(what, where=name, hint=hint, code="ssh-unreachable")
    lines = [line.strip().rstrip(".") for line in said.splitlines() if line.strip() and not ECHOES.search(line)]
    hint = next(hint for words, hint in HINTS if words in said)
    why = lines[-1] if lines else "the connection was closed during login"
    return MachineError(
        f"can't be reached by SSH ({why})", where=name, hint=hint.format(ssh=ssh), code="ssh-unreachable"
    )


class Server(SshNode):
    """A ``base.Node`` with a ``Login``."""

    def __init__(self, destination: Destination, login_s: int, route: str = "") -> None:
        """Describe an existing server, whose SSH login may take ``login_s`` seconds; nothing connects yet."""
        super().__init__(destination)
        self.route = route
        """Where ssh connects to: it distinguishes servers of the same name."""
        self._login_s = login_s
        self._failure, self._failed = "", -math.inf
        self._admitted: Master | None = None

    def begin_login(self) -> None:
        """Start the login in the background; ``log_in`` waits for it, and reports a failure."""
        self._connection.master()

    async def log_in(self) -> None:
        """Open the shared SSH connection unless it is open, and verify that it can run commands.

        Raises:
            NoRoot: sudo is refused.
            MachineError: it can't be reached.
        """
        given_up = _GIVEN_UP.get()
        if given_up is not None and self in given_up:
            raise self._explain_failure()
        again = time.monotonic() - self._failed < JUST_S
        master = self._connection.master()
        if master is not self._admitted and await self._wait_for_keeper(master, again=again):
            master.offer()
            self._admitted = master
        if master is self._admitted:
            self._failed = -math.inf
            return
        if not (again and master.lives() and time.monotonic() - master.began < self._login_s):
            master.close(f"no answer within {self._login_s} s" if master.lives() else NO_SESSION)
            self._failure = master.failure
            if master.ran_nothing and not (SUDO.search(self._failure) or NO_SUDO.search(self._failure)):
                self._failure = ": ".join([NOT_RUN, *master.output.splitlines()])
            if NEEDS_TERMINAL in master.failure and not master.destination.requires_tty:
                self._connection.destination = replace(master.destination, requires_tty=True)
                await self.log_in()
                return
        self._failed = time.monotonic()
        if given_up is not None:
            given_up.add(self)
        raise self._explain_failure()

    async def _wait_for_keeper(self, master: Master, *, again: bool) -> bool:
        """Say whether a new SSH login works: whether its remote shell (the keeper) answers in time.

        On a busy server, the shell and sudo start slowly. ``again`` means that a login has just failed; the wait is
        then short, unless the server is only slow.
        """
        if again and not await can_wait_for(self):
            return await master.end((), seconds=AGAIN_S)
        answer = master.end((), seconds=UNLIMITED_S)
        return bool(await await_answer(self, answer, subject="the login", timeout_s=self._login_s))

    def _explain_failure(self) -> MachineError:
        """Return the error, with a hint, for the last failed SSH login."""
        return login_error(self.name, " ".join((*self.destination.ssh, self.destination.host)), self._failure)

    async def wait_ready(self) -> None:
        """Wait until the server has booted; under ``without_login_retries``, only if the server accepts a login."""
        if _GIVEN_UP.get() is not None:
            await self.log_in()
        await super().wait_ready()

    @property
    def login(self) -> str:
        """The unique ID of the last successful SSH login, which its remote shell has as an argument; or empty."""
        return self._admitted.mark if self._admitted else ""

    def has_login(self, mark: str) -> bool:
        """Say whether the SSH login with the ID ``mark``, an earlier value of ``login``, is still connected."""
        return self._admitted is not None and self.login == mark and self._connection.is_current(self._admitted)

    @asynccontextmanager
    async def forwarded(self, addresses: Sequence[str], port: int) -> AsyncIterator[tuple[dict[str, str], int]]:
        """Forward ``port`` of these addresses through the server; yield address → loopback address, and the port.

        Raises:
            NoWay: the server can't forward a connection to any of them.
        """
        await self.log_in()
        master = self._connection.master()

        async def ask(*words: str) -> int:
            argv = ["ssh", "-F", os.devnull, "-S", str(master.socket), "-o", "ProxyCommand=false", *words, self.name]
            status, _, _ = await within(self._login_s, run_ssh(argv), what=f"port forwarding through {self.name}")
            return status

        with socket.socket() as probe:
            probe.bind((str(LOOPBACK), 0))
            local_port = probe.getsockname()[1]
        loopbacks = {address: str(LOOPBACK + number) for number, address in enumerate(addresses)}
        forwardings = [f"-L{near}:{local_port}:{far}:{port}" for far, near in loopbacks.items()]

        async def can_reach_any() -> bool:
            for address in addresses:
                if not await ask("-W", f"{address}:{port}"):
                    return True
            return False

        if not await can_reach_any() or await ask("-O", "forward", *forwardings):
            hint = "check that the port is open, and that sshd has AllowTcpForwarding enabled"
            raise NoWay(f"can't forward a connection to {addresses[0]}:{port}", where=self.name, hint=hint)
        try:
            yield loopbacks, local_port
        finally:
            await ask("-O", "cancel", *forwardings)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Log in, with a separate deadline, then run ``argv``; return its exit status, stdout and stderr."""
        await self.log_in()
        return await super().execute(argv, stdin, user, timeout)

    async def _make_command(self, argv: Sequence[str], terminal: str) -> list[str]:
        await self.log_in()
        return await super()._make_command(argv, terminal)


@cache
def _sockets() -> Path:
    """Return this process's folder for control sockets, whose paths have to be short."""
    folder = tempfile.mkdtemp(prefix="tuchanka-ssh-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


@cache
def server(name: str, host: str, config: str | None, *, root: bool = True) -> Server:
    """Return the cached server for ``ssh host``, with ``config`` or the user's own; ``root`` asks for sudo.

    Raises:
        HostError: there is no ssh.
        InputError: there is no such file.
    """
    if not shutil.which("ssh"):
        raise HostError("ssh was not found", hint="install OpenSSH's client (openssh-client)")
    if config and not os.access(config, os.R_OK):
        hint = "specify a readable ssh_config file, or none to use ~/.ssh/config"
        raise InputError("can't be read", where=config, hint=hint, code="file-unreadable")
    become = BECOME if root else ()
    to = Destination(
        name, Path(config or os.devnull), _sockets() / "ssh", (), become, host, own=not config, foreign=True
    )
    effective = run_now([*to.ssh, "-TG", host], seconds=60, where=name, hint="correct the SSH configuration").stdout
    login_s = max([LOGIN_S, *map(int, re.findall(r"^connecttimeout (\d+)", effective, re.MULTILINE))])
    limits = (f"ServerAliveCountMax={login_s - 2}",)
    route = [config or "", *re.findall(r"^(?:hostname|port|proxyjump) (.*)", effective, re.MULTILINE)]
    to = replace(to, limits=limits, patience_s=PATIENCE * login_s, settings=f"{config}\n{effective}")
    return Server(to, login_s, " ".join(route))
