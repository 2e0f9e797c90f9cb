"""Runs commands of the program in forks of a process that has imported it: a start takes a second of a processor."""

import atexit
import multiprocessing
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from multiprocessing.forkserver import set_forkserver_preload
from pathlib import Path
from typing import IO

from tuchanka.cli.entry import main
from tuchanka.ui.cli.main import COMMANDS

_forks = multiprocessing.get_context("forkserver")
set_forkserver_preload(["__main__", *(f"tuchanka.ui.cli.{one}" for modules in COMMANDS.values() for one in modules)])


def run(
    argv: Sequence[str],
    stdin: IO[str],
    stdout: IO[str],
    stderr: IO[str],
    seconds: float,
    before: Callable[[], None] | None = None,
) -> int:
    """Run a command to its end, and return its exit status; ``before`` is called in its process first."""
    files = [f"/proc/{os.getpid()}/fd/{file.fileno()}" for file in (stdin, stdout, stderr)]
    process = _forks.Process(target=become_command, args=(list(argv), files, dict(os.environ), Path.cwd(), before))
    process.start()
    try:
        process.join(seconds)
        if process.exitcode is None:
            raise subprocess.TimeoutExpired(list(argv), seconds)
        return process.exitcode
    finally:
        process.kill()  # after an interrupt it would hold the lock, and keep its lab from being destroyed
        process.join()


def become_command(
    argv: list[str],
    files: Sequence[str],
    environment: dict[str, str],
    folder: Path,
    before: Callable[[], None] | None,
) -> None:
    """Become what a shell would have started."""
    for number, (file, how) in enumerate(zip(files, (os.O_RDONLY, os.O_WRONLY, os.O_WRONLY), strict=True)):
        os.dup2(os.open(file, how), number)
    sys.stdin, sys.stdout, sys.stderr = (os.fdopen(number, mode, closefd=False) for number, mode in enumerate("rww"))
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = argv
    if before is not None:
        before()
    try:
        sys.exit(main())
    finally:
        atexit._run_exitfuncs()
