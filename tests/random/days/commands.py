"""Runs the real command line at a terminal whose user accepts each question, and may interrupt the command."""

import atexit
import gc
import os
import pkgutil
import re
import select
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any

from tests.pidfd import pidfd_open
from tests.random.mortal import HANGS_S, Wrong
from tests.real import forks
from tuchanka.base.errors import MachineError
from tuchanka.machines.providers.machine import Executor
from tuchanka.stacks import pacemaker
from tuchanka.ui.cli.main import COMMANDS
from tuchanka.ui.cli.progress import TerminalProgress

INTERRUPTED = "the user interrupts the command"


@dataclass(frozen=True)
class Interruption:
    """A signal after so many ``lines`` of progress, and then so many ``moments``, as in ``tests.random.mortal``."""

    lines: int
    moments: int
    signal: str = "SIGINT"


@dataclass(frozen=True)
class Outcome:
    words: tuple[str, ...]
    status: int
    output: str

    @property
    def confirmations(self) -> list[str]:
        return re.findall(r"This will (.*?)\. Continue\?", self.output)

    @property
    def error(self) -> str:
        return "".join(re.findall(r"tuchanka: error: (.*)", self.output)[-1:]).partition("; the command's log")[0]

    @property
    def is_interrupted(self) -> bool:
        return INTERRUPTED in self.output


def run_command(lab: Path, words: Sequence[str], preparations: Sequence[Callable[[], None]]) -> Outcome:
    """Run a command after the ``preparations`` of its process; raise ``Wrong`` if it hangs or crashes."""
    with ExitStack() as stack:
        keyboard, terminal = (stack.enter_context(os.fdopen(descriptor, "w")) for descriptor in os.openpty())
        os.write(keyboard.fileno(), b"y\n" * 3)
        out, err = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(2))
        argv = ["tuchanka", "--lab", str(lab), *words]
        files = [f"/proc/{os.getpid()}/fd/{file.fileno()}" for file in (terminal, out, err)]
        load_program()
        status = _run_fork(
            partial(forks.become_command, argv, files, dict(os.environ), Path.cwd(), partial(_prepare, preparations))
        )
        outcome = Outcome(tuple(words), status, out.read() + err.read())
    if "Traceback" in outcome.output or (status < 0 and not outcome.is_interrupted):
        raise Wrong(f"'{' '.join(words)}' has crashed or hung ({status}): {outcome.output[-2000:]}")
    return outcome


@cache
def load_program() -> None:
    """Import once what each command would import."""
    names = [f"tuchanka.ui.cli.{name}" for name in COMMANDS]
    names += (module.name for module in pkgutil.walk_packages(pacemaker.__path__, f"{pacemaker.__name__}."))
    for name in names:
        import_module(name)


def _run_fork(program: Callable[[], None]) -> int:
    """Fork this process itself, which saves each job a second import; the child leaves our objects alone."""
    if not (pid := os.fork()):
        status = 1
        try:
            gc.freeze()
            atexit._clear()
            os.closerange(3, 1 << 16)
            program()
        except SystemExit as end:
            status = end.code or 0
        except BaseException:  # noqa: BLE001 - reported as a crash
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(status)
    try:
        with os.fdopen(pidfd_open(pid), "rb") as ended:
            select.select([ended], [], [], HANGS_S)
    finally:
        os.kill(pid, signal.SIGKILL)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return status


def _prepare(preparations: Sequence[Callable[[], None]]) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for prepare in preparations:
        prepare()


def keep_off(kind: Any, names: Collection[str]) -> None:
    """Let the power switches of these machines, whose class is ``kind``, fail."""
    power_on = kind.power_on

    async def power_on_unless_lost(machine: Any) -> None:
        if machine.name in names:
            raise MachineError("does not boot", where=machine.name)
        await power_on(machine)

    kind.power_on = power_on_unless_lost


def arrange_interruption(interruption: Interruption) -> None:
    step, run = TerminalProgress.step, Executor.run
    lines: set[str] = set()
    moments = 0

    @contextmanager
    def count_lines(progress: TerminalProgress, *names: str) -> Iterator[Callable[[str], None]]:
        lines.add(names[0])
        with step(progress, *names) as note:
            yield lambda text: lines.add(re.sub(r"[^a-z]", "", text)[:20]) or note(text)

    def count_moment() -> None:
        nonlocal moments
        moments += len(lines) >= interruption.lines
        if moments == interruption.moments:
            os.write(2, f"{INTERRUPTED}\n".encode())
            os.kill(os.getpid(), signal.Signals[interruption.signal])

    async def count_moments(machine: Executor, argv: Sequence[str], **options: Any) -> Any:
        count_moment()
        done = await run(machine, argv, **options)
        count_moment()
        return done

    TerminalProgress.step, Executor.run = count_lines, count_moments
