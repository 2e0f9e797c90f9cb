"""Runs commands of the program in forks of a process that has imported it: a start takes a second of a processor."""

import atexit
import multiprocessing
import os
import runpy
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from multiprocessing.forkserver import set_forkserver_preload
from pathlib import Path
from typing import IO

from tuchanka.cli.entry import main
from tuchanka.ui.cli.main import COMMANDS

PROGRAM = Path(sys.executable).with_name("tuchanka")
_forks = multiprocessing.get_context("forkserver")
set_forkserver_preload(["__main__", *(f"tuchanka.ui.cli.{module}" for module in COMMANDS)])


def capture(
    argv: Sequence[str], seconds: float, stdin: str = "", before: Callable[[], None] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a command, and return its output. The program and ``python -m`` run in a fork."""
    with ExitStack() as stack:
        # Files, not pipes: what a command leaves running may hold its output open.
        given, out, err = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
        given.write(stdin)
        given.seek(0)
        if argv[0] == str(PROGRAM) or [*argv[:2]] == [sys.executable, "-m"]:
            status = run(argv, given, out, err, seconds, before)
        else:
            status = subprocess.run(
                argv, stdin=given, stdout=out, stderr=err, timeout=seconds, check=False
            ).returncode
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(argv, status, out.read(), err.read())


def set_environment(environment: dict[str, str]) -> None:
    os.environ.clear()
    os.environ.update(environment)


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
    set_environment(environment)
    sys.argv = argv
    if before is not None:
        before()
    try:
        if argv[0] != sys.executable:
            sys.exit(main())
        del sys.argv[:2]
        runpy.run_module(sys.argv[0], run_name="__main__")
    finally:
        atexit._run_exitfuncs()
