"""A temporary directory and the processes that work in it. Both are removed at the end, also after SIGKILL."""

import fcntl
import os
import pwd
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

from tuchanka.base.errors import HostError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.trials.pair import keeper

PREFIX = "tuchanka-try-"
SHARED = Path("/tmp")  # noqa: S108 - the directory in it has a random name, and is created exclusively
# The path of a Unix socket has at most 103 bytes on macOS, and PostgreSQL's list of such paths has its own syntax.
FITS_A_SOCKET = re.compile(r"[\w/.+-]{1,54}", re.ASCII)
# PostgreSQL refuses to run as root. As postgres, the pair's clients could read the host's real databases.
UNPRIVILEGED = "nobody"
INHERITED = ("PATH", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "LOCPATH")
ABANDONED_S = 60.0
POLL_S = 0.01
FINISH = 0
"""Instead of a signal: the process is left to finish. A killed initdb would leave shared memory behind."""

Process = subprocess.Popen[bytes]


@dataclass
class Workspace:
    """``path`` belongs to the caller and has the logs; ``data`` belongs to the account that runs PostgreSQL."""

    path: Path
    account: pwd.struct_passwd | None
    _keeper: IO[bytes]
    _endings: dict[Process, int] = field(default_factory=dict)

    @property
    def data(self) -> Path:
        """The parent of the data directories."""
        return self.path / "data"

    def hand_over(self, path: Path) -> None:
        """Give a file to the account that runs PostgreSQL."""
        if self.account:
            try:
                os.chown(path, self.account.pw_uid, self.account.pw_gid)
            except OSError as error:
                what = f"PostgreSQL can't run as root, and root can't switch to {UNPRIVILEGED} ({error.strerror})"
                raise HostError(what, hint="run tuchanka as an ordinary user") from None

    def write(self, name: str, text: str) -> Path:
        """Create a file that only the account that runs PostgreSQL can read."""
        with open(self.path / name, "w", encoding="utf-8", opener=open_private) as file:
            file.write(text)
        self.hand_over(self.path / name)
        return self.path / name

    def start(self, argv: Sequence[str | Path], ending: int, **options: Any) -> Process:
        """Start a process group, which gets the signal ``ending`` when the workspace is removed."""
        process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, start_new_session=True, **options)
        self._endings[process] = ending
        _tell(self._keeper, f"{process.pid} {ending:d}")
        return process

    def start_unprivileged(
        self, argv: Sequence[str | Path], ending: int, log: str, variables: Mapping[str, str]
    ) -> Process:
        """Start a program as the account that runs PostgreSQL, without the caller's settings for libpq."""
        environment = {name: os.environ[name] for name in INHERITED if name in os.environ}
        environment |= {"HOME": str(self.data), "LC_ALL": "C", "TZ": "UTC", **variables}
        account = self.account
        become = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []} if account else {}
        with open(self.path / log, "wb", opener=open_private) as output:
            try:
                return self.start(argv, ending, stdout=output, stderr=output, cwd="/", env=environment, **become)
            except OSError as error:
                what = f"can't be run{f' as {UNPRIVILEGED}' if account else ''}: {error.strerror}"
                hint = "run tuchanka as an ordinary user" if account else "check the installation of PostgreSQL"
                raise HostError(what, where=str(argv[0]), hint=hint) from None

    async def wait_for(
        self, process: Process, what: str, deadline_s: float, progress: Callable[[], int] = lambda: 0
    ) -> int:
        """Return a process's exit status when it has ended. The deadline counts from its last ``progress``."""
        await wait_until(
            truth(lambda: process.poll() is not None),
            deadline_s=deadline_s,
            interval_s=POLL_S,
            what=f"the end of {what}",
            remaining=lambda: {what: -progress()},
        )
        self.end(process)
        return process.returncode

    def end(self, process: Process) -> None:
        """End a process with its group."""
        ending = self._endings.pop(process, None)
        if ending is None:
            return
        keeper.signal_group(process.pid, ending)
        try:
            process.wait(keeper.END_S)
        except subprocess.TimeoutExpired:
            keeper.signal_group(process.pid, signal.SIGKILL)
            process.wait(keeper.END_S)
        _tell(self._keeper, str(process.pid))

    def end_all(self) -> None:
        """End every process, the newest first."""
        for process in reversed([*self._endings]):
            self.end(process)

    def read_log(self, log: str) -> str:
        """Return what a program has printed."""
        return (self.path / log).read_text(encoding="utf-8", errors="replace")


@contextmanager
def open_workspace() -> Iterator[Workspace]:
    """Create a workspace that lasts for the block."""
    account = _find_account()
    parent = Path(tempfile.gettempdir())
    if account or not FITS_A_SOCKET.fullmatch(str(parent)):  # root's own TMPDIR may be closed to other accounts
        parent = SHARED
    remove_abandoned(parent)
    path = parent / f"{PREFIX}{secrets.token_hex(4)}"
    with ExitStack() as stack:
        workspace = Workspace(path, account, stack.enter_context(_run_keeper(path)))
        path.mkdir(0o700)
        stack.callback(shutil.rmtree, path)
        stack.enter_context(_lock(path))
        stack.callback(workspace.end_all)
        workspace.data.mkdir(0o700)
        workspace.hand_over(workspace.data)
        if account:
            path.chmod(0o711)
        yield workspace


def remove_abandoned(parent: Path) -> None:
    """Remove the caller's workspaces whose keeper was killed, too. A server stops when its directory is missing."""
    for path in parent.glob(f"{PREFIX}*"):
        with suppress(BlockingIOError, FileNotFoundError, NotADirectoryError):  # in use, just removed, or a file
            found = path.lstat()
            if found.st_uid == os.geteuid() and not path.is_symlink() and time.time() - found.st_mtime > ABANDONED_S:
                with _lock(path):
                    shutil.rmtree(path, ignore_errors=True)  # the next run removes the rest


def open_private(path: str, flags: int) -> int:
    """Open a file so that only its owner can read it; an ``opener`` for ``open``."""
    return os.open(path, flags, 0o600)


def _find_account() -> pwd.struct_passwd | None:
    if os.geteuid() != 0:
        return None
    try:
        return pwd.getpwnam(UNPRIVILEGED)
    except KeyError:
        what = f"PostgreSQL can't run as root, and there is no account {UNPRIVILEGED}"
        raise HostError(what, hint="run tuchanka as an ordinary user") from None


@contextmanager
def _lock(directory: Path) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def _run_keeper(path: Path) -> Iterator[IO[bytes]]:
    argv: list[str | Path] = [sys.executable, "-I", "-S", keeper.__file__, path]
    nowhere = subprocess.DEVNULL  # a caller that reads tuchanka's output must not wait for the keeper
    with subprocess.Popen(
        argv, bufsize=0, stdin=subprocess.PIPE, stdout=nowhere, stderr=nowhere, cwd="/", start_new_session=True
    ) as process:
        assert process.stdin is not None  # noqa: S101 - it is a pipe
        try:
            yield process.stdin
        finally:
            _tell(process.stdin, "")


def _tell(pipe: IO[bytes], line: str) -> None:
    with suppress(BrokenPipeError):  # the keeper was killed; an orderly end doesn't need it
        pipe.write(f"{line}\n".encode())
