"""The log of one command: each program that it ran, where, for how long, how it ended and what it wrote.

A command has one file, which begins with the first program. Secrets are left out: those that were named to ``hide``,
and what looks like one.
"""

import os
import re
import shlex
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import IO

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, HostError, ImageError, MachineError

USERS_LOGS = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "tuchanka" / "command-logs"
"""For the logs of commands that are about no lab."""
KEPT = 20
"""How many files stay in a folder; those of commands that still run don't count."""
LONGEST = 64 * 1024
"""Characters that are kept of the output of a program that succeeded: its first half and its last."""
MOST_BYTES = 50 * 1024 * 1024
"""After so much only what fails is written: a campaign may run for days."""
SECRET = re.compile(
    r"SCRAM-SHA-256\$[^\s'\",]+|\bmd5[0-9a-f]{32}\b|(?<=password=)(?:'[^']*'|[^\s'\"]+)|(?<=PASSWORD ')[^']+(?=')"
    r"|(?<=PGPASSWORD=)\S+|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)",
    re.DOTALL | re.IGNORECASE,
)
IN_URL = re.compile(r"(://[^\s:/@]*:)[^\s/@]+(?=@)")
NAME = re.compile(r"\d{8}-\d{6}-[\w-]+\.(\d+)\.log")


def without_secrets(text: str, hidden: Iterable[str] = ()) -> str:
    """Return the text with a star in place of each secret. Pure."""
    for secret in hidden:
        text = text.replace(secret, "*")
    return IN_URL.sub(r"\1*", SECRET.sub("*", text))


def shorten(text: str) -> str:
    """Return the text without its middle, if the text is too long for the log. Pure."""
    if len(text) <= LONGEST:
        return text
    half = LONGEST // 2
    # Whole lines: half a secret would not be known for one.
    head, tail = text[:half].rpartition("\n")[0], text[-half:].partition("\n")[2]
    return f"{head}\n[{len(text) - len(head) - len(tail)} characters are left out]\n{tail}"


@dataclass
class Logbook:
    """The log of a command; there is no file before its first program has ended.

    ``folders``: where it may be, the best one first. Only the last one is made with all that is above it.
    """

    command: str
    folders: list[Path]
    live: bool = False
    hidden: set[str] = field(default_factory=set)
    path: Path | None = None
    size: int = 0
    machines: set[str] = field(default_factory=set)
    step_failed: bool = False
    _file: IO[str] | None = None

    def close(self) -> None:
        """Close the log file, and keep later entries from opening another."""
        self.folders = []
        if self._file is not None:
            self._file.close()
            self._file = None

    def write(self, where: str, argv: Sequence[str], began: float, ending: str, output: str, *, failed: bool) -> None:
        """Log a program that has ended on the machine ``where``; ``began`` is monotonic, and ``ending`` its status.

        Unless it has ``failed``, its output is shortened, and it is left out of a file that is too large already.
        """
        self.machines.add(where)
        if not self.live and not failed and self.size > MOST_BYTES:
            return
        took = time.monotonic() - began
        text = "".join(f"  | {line}\n" for line in (output if failed else shorten(output)).splitlines())
        entry = f"{datetime.now().astimezone():%H:%M:%S.%f} {where}: {shlex.join(argv)}\n"
        entry += f"  {ending}, {took:.3f} s\n{text}"
        self.add(entry)

    def add(self, entry: str) -> None:
        """Append text to the log without its secrets, opening the file if needed; if ``live``, also to stderr."""
        entry = without_secrets(entry, self.hidden)
        if self.live:
            sys.stderr.write(entry)
        if self._file is None and self.folders:
            self._open()
        if self._file is not None:
            try:
                self.size += self._file.write(entry)
                self._file.flush()
            except OSError as error:
                self._give_up(error)

    def _open(self) -> None:
        """Create the log file in the first folder that permits it, and delete old logs there; or else give up."""
        why = OSError()
        for folder in self.folders:
            try:
                folder.mkdir(exist_ok=True, mode=0o700, parents=folder == self.folders[-1])
                _thin_out(folder)
                name = f"{datetime.now().astimezone():%Y%m%d-%H%M%S}-{self.command or 'tuchanka'}.{os.getpid()}.log"
                handle = os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
            except OSError as error:
                why = error
                continue
            self._file, self.path = os.fdopen(handle, "w", encoding="utf-8", errors="replace"), folder / name
            return
        self._give_up(why)

    def _give_up(self, error: OSError) -> None:
        """Warn that the log can't be written, and stop logging; the command continues without a log."""
        where = error.filename or self.path
        sys.stderr.write(f"tuchanka: warning: {where}: {error.strerror}, so there is no log of this command\n")
        self.folders, self._file, self.path = [], None, None


def _thin_out(folder: Path) -> None:
    """Remove the oldest logs of commands that have ended."""
    pids = {file: match[1] for file in folder.iterdir() if (match := NAME.fullmatch(file.name))}
    ended = [file for file, pid in pids.items() if not Path("/proc", pid).exists()]
    for file in sorted(ended)[: -(KEPT - 1)]:
        file.unlink(missing_ok=True)


CURRENT: ContextVar[Logbook | None] = ContextVar("logbook", default=None)


@contextmanager
def keeping(command: str, folder: Path) -> Iterator[Logbook]:
    """Log the programs that run in the block, to a file in ``folder`` unless ``prefer`` names another in time."""
    with closing(Logbook(command, [folder])) as book, CURRENT.set(book):
        yield book


def show() -> None:
    """Echo the current command's log to standard error from now on."""
    if book := CURRENT.get():
        book.live = True


def place() -> Path | None:
    """Return the path of the current command's log; ``None`` if nothing was written."""
    book = CURRENT.get()
    return book.path if book else None


def prefer(folder: Path) -> None:
    """Make ``folder`` the first choice for the current command's log, unless its file is open already."""
    if (book := CURRENT.get()) and folder not in book.folders:
        book.folders.insert(0, folder)


def hide(secrets: Iterable[str]) -> None:
    """Mask these secrets in the current command's log from now on."""
    if book := CURRENT.get():
        book.hidden.update(secret for secret in secrets if secret)


def log(where: str, argv: Sequence[str], began: float, ending: int | str, *output: bytes) -> None:
    """Log a program that has ended on the machine ``where``; ``ending`` is its exit status, or a description."""
    if book := CURRENT.get():
        combined = "\n".join(text for stream in output if (text := stream.decode(errors="replace").rstrip("\n")))
        words = f"status {ending}" if isinstance(ending, int) else ending
        book.write(where, argv, began, words, combined, failed=ending != 0)


def log_step(stage: str, node: str, began: float, *, failed: bool) -> None:
    """Log the end and the duration of a step, if the command's log has begun; ``began`` is monotonic."""
    if (book := CURRENT.get()) and book.path:
        book.step_failed |= failed
        ending = f"{'failed' if failed else 'done'}, {time.monotonic() - began:.3f} s"
        book.add(f"{datetime.now().astimezone():%H:%M:%S.%f} == {stage} {node}: {ending}\n")


def may_explain(error: BaseException) -> bool:
    """Say whether this command's log may explain the error: not for bad input, nor for a refusal before any step."""
    book = CURRENT.get()
    if book is None or book.path is None:
        return False
    failure = isinstance(error, HostError | ImageError | MachineError | DeadlineExceeded)
    return failure or (isinstance(error, DeploymentError) and (book.step_failed or error.__cause__ is not None))


def machines() -> set[str]:
    """Return the names of the machines on which the current command has run a program."""
    book = CURRENT.get()
    return set(book.machines) if book else set()
