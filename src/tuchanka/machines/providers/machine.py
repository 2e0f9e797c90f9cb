"""What the machines of every lab provider have in common: run, put and get, their place on this host."""

import contextlib
import fcntl
import io
import re
import tarfile
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from pathlib import Path

from tuchanka.base import directories
from tuchanka.base.errors import (
    CommandFailed,
    DeadlineExceeded,
    DeploymentError,
    MachineError,
    TuchankaError,
    in_words,
)
from tuchanka.base.files import File
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import wait_until
from tuchanka.machines.base import BmcBehaviour, PowerState, Stop
from tuchanka.machines.logbook import log
from tuchanka.machines.providers import layers, powerlog
from tuchanka.machines.providers.bmc import control as bmcs
from tuchanka.machines.providers.paths import LabPaths

GET_S = 60.0
# The argument is an option of tar. Flushes the files and their directories; concurrent flushes share journal commits.
UNPACK = r"""
names=$(tar --extract "$1" --directory=/ --verbose --quoting-style=literal)
printf '%s\n' "$names" | while IFS= read -r name; do
    path=/$name
    while [ -n "$path" ]; do [ ! -r "$path" ] || printf '%s\0' "$path"; path=${path%/*}; done
done | sort -zu | xargs -0 -r -n 32 -P 8 sync --
"""
_USED: ContextVar[dict[str, Runner]] = ContextVar("used machines")


@contextmanager
def track_machines() -> Iterator[Mapping[str, Runner]]:
    """Collect, by name, the machines that have answered their last command in the block. Blocks don't share them."""
    used: dict[str, Runner] = {}
    with _USED.set(used):
        yield used


class Executor(ABC):
    """The commands and file transfers of a ``Node``, on top of ``execute``."""

    name: str

    @abstractmethod
    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run a command on the machine, as ``user`` if given; return its exit status, stdout and stderr."""

    @abstractmethod
    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` on the machine; see ``Runner``."""

    async def interactive_command(self, argv: Sequence[str]) -> list[str]:
        """Return ``command`` for a program that has this process's standard streams, which may be a terminal."""
        return await self.command(argv)

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 60,
        check: bool = True,
    ) -> Completed:
        """Run and log a command on the machine; with ``check``, a nonzero status raises ``CommandFailed``."""
        began = time.monotonic()
        try:
            status, stdout, stderr = await self.execute(argv, stdin, user, timeout)
        except TuchankaError as error:
            log(self.name, argv, began, str(error))
            _USED.get({}).pop(self.name, None)
            raise
        _USED.get({})[self.name] = self
        log(self.name, argv, began, status, stdout, stderr)
        completed = Completed(status, stdout.decode(errors="replace"), stderr.decode(errors="replace"))
        if check and status != 0:
            raise CommandFailed(self.name, in_words(argv), status, completed.stderr or completed.stdout)
        return completed

    async def put(self, files: Mapping[str, File]) -> None:
        """Write the files as archives that tar unpacks on the machine: as postgres in the directories of postgres."""
        of_postgres = {path: file for path, file in files.items() if directories.belongs_to_postgres(path)}
        files = {path: file for path, file in files.items() if path not in of_postgres}
        if of_postgres:
            give = directories.command("give", map(directories.parent_of, of_postgres))
            await self.run(give, stdin=directories.SCRIPT.encode())
            unpack = ["sh", "-ec", UNPACK, "put", "--preserve-permissions"]
            await self.run(unpack, stdin=as_tar(of_postgres), user=directories.OWNER)
        if files:
            await self.run(["sh", "-ec", UNPACK, "put", "--no-overwrite-dir"], stdin=as_tar(files))

    async def get(self, path: str) -> bytes:
        """Read a file of the machine."""
        status, stdout, stderr = await self.execute(["cat", "--", path], b"", None, GET_S)
        if status != 0:
            raise CommandFailed(self.name, f"cat {path}", status, stderr.decode(errors="replace"))
        return stdout

    async def reached(self, target: str) -> bool:
        """Say whether the machine answers, and its systemd has reached this target."""
        try:
            state = await self.run(["systemctl", "is-active", target], check=False, timeout=10)
        except MachineError, DeadlineExceeded:
            return False
        return state.stdout.strip() == "active"


def not_ended(machine: str, argv: Sequence[str], seconds: float) -> DeadlineExceeded:
    """Return the error for a command that was killed at its deadline."""
    return DeadlineExceeded(f"{in_words(argv)!r} had not ended after {seconds:g} s", where=machine)


def as_tar(files: Mapping[str, File]) -> bytes:
    """Return the files (path → content) as a tar archive, with their modes and the names of their owners."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for path, file in files.items():
            data = file.content.encode()
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size, entry.mode, entry.uname, entry.gname = len(data), file.mode, file.owner, file.group
            entry.mtime = int(time.time())
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


START_S = 60.0
SHUTDOWN_S = 120.0
"""Longer than the 90 s after which systemd kills a service that doesn't stop (systemd-system.conf(5))."""
CONSOLE_SUFFIXES = (".0", ".1", "")
"""Of a console's logs: the older one as virtlogd or a supervisor names it, and the current one."""
# Colours and the like, the terminal's settings, and the carriage returns in front of line feeds.
CONTROL = re.compile(r"\x1b\[[0-9;?!]*[A-Za-z]|\x1b\][^\a]*\a|\r")


def plain(console: bytes) -> str:
    """Return a console's output as text, without terminal control sequences."""
    return CONTROL.sub("", console.decode(errors="replace"))


def make_off_error(machine: str) -> MachineError:
    """Return the error for an operation that needs the machine to be powered on."""
    hint = f"power the machine on with 'tuchanka power-on {machine}'"
    return MachineError("is off", where=machine, hint=hint, code="machine-off")


class LabMachine(ABC):
    """One machine of a lab. All its state is on disk and in what runs it, so that it can be made at any time."""

    name: str

    def __init__(self, lab: LabPaths, name: str, *, has_bmc: bool) -> None:
        self.lab = lab
        self.name = name
        self.paths = lab.machine(name)
        self.has_bmc = has_bmc

    @abstractmethod
    async def power_state(self) -> PowerState:
        """Return whether the machine is ``on`` or ``off``."""

    @asynccontextmanager
    async def starting(self) -> AsyncIterator[None]:
        """Hold the machine's start lock in the block, so that only one process starts it.

        Clusters that come up at the same time all switch the witness on: the first starts it, the others wait.
        """
        self.paths.run.mkdir(parents=True, exist_ok=True, mode=0o700)
        with (self.paths.run / "power.lock").open("w") as lock:

            async def alone() -> bool:
                with contextlib.suppress(BlockingIOError):
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    return True
                return False

            await wait_until(alone, deadline_s=START_S, interval_s=0.05, what=f"the other start of {self.name}")
            yield

    async def wait_off(self, seconds: float) -> None:
        """Wait until the machine is off, or raise ``DeadlineExceeded`` after ``seconds``."""

        async def off() -> bool:
            return await self.power_state() == "off"

        hint = f"see {self.paths.console}; 'tuchanka power-off {self.name}' cuts its power"
        await wait_until(off, deadline_s=seconds, interval_s=0.01, what=f"the end of {self.name}", hint=hint)

    async def must_be_on(self) -> None:
        """Raise ``MachineError`` if the machine is off."""
        if await self.power_state() == "off":
            raise make_off_error(self.name)

    async def must_be_off(self) -> None:
        """Raise ``DeploymentError`` if the machine is on, because its disks can't be changed then."""
        if await self.power_state() == "on":
            what = "is on, so its disk can't be changed"
            raise DeploymentError(what, where=self.name, hint="power the machine off first", code="machine-on")

    def snapshots(self) -> tuple[str, ...]:
        """The snapshots' names, oldest first."""
        return layers.names(self.paths.disk)

    def stops(self) -> tuple[Stop, ...]:
        """Return when and why the machine has stopped, from its power log, oldest first."""
        return powerlog.read(self.paths.log)

    def console_log(self) -> str:
        """Return the machine's recent console output, without terminal control sequences."""
        files = (Path(f"{self.paths.console}{suffix}") for suffix in CONSOLE_SUFFIXES)
        return plain(b"".join(file.read_bytes() for file in files if file.exists()))

    def keep(self, mark: Path, *, there: bool) -> None:
        """Create the file ``mark`` if ``there``, or else delete it; it lasts until the lab's host restarts."""
        self.paths.run.mkdir(parents=True, exist_ok=True, mode=0o700)
        if there:
            mark.touch()
        else:
            mark.unlink(missing_ok=True)

    async def set_bmc(self, behaviour: BmcBehaviour, other: str = "") -> float:
        """Set the simulated BMC's behaviour (``wrong node`` switches ``other``); return the monotonic time."""
        if not self.has_bmc:
            raise MachineError("has no BMC", where=self.name, hint="give the node a 'bmc' in the topology")
        await bmcs.behave(self.lab.bmcs, self.name, behaviour, other)
        return time.monotonic()

    async def bmc(self) -> BmcBehaviour | None:
        """Return the behaviour of the machine's simulated BMC; ``None`` if it has no BMC."""
        return await bmcs.behaviour(self.lab.bmcs, self.name) if self.has_bmc else None

    def bmc_password(self) -> str:
        """Return the password of the machine's simulated BMC, which is generated on the first call."""
        return bmcs.password(self.paths.bmc_password)
