"""Runs a command whose work grows with the data: it has no deadline, and ends when it makes no progress."""

import hashlib
from collections.abc import Sequence
from contextlib import suppress

from tuchanka.errors import DeadlineExceeded, MachineError
from tuchanka.machines.base import Completed, Runner
from tuchanka.waiting import UNLIMITED_S, while_progressing

STILL_S = 600.0
"""pg_basebackup does nothing during the primary's checkpoint, nor does a program while the kernel flushes for it."""
MARK = "TUCHANKA_WORK"
# Argument: the mark in their environment. It prints "PID bytes ticks" of the command and its descendants.
WORK = """\
for file in $(grep -lszxF "$1" /proc/[0-9]*/environ); do
    process=${file%/*}
    echo "${process##*/} $(awk '/^[rw]char/ { sum += $2 } END { printf "%.0f", sum }' "$process/io") \\
        $(sed 's/.*) //' "$process/stat" | awk '{ print $12 + $13 }')"
done 2> /dev/null
"""
STEP_BYTES, STEP_TICKS = 1 << 20, 100
"""The least that counts as progress: a program that only waits also polls, and answers keepalives."""


class Meter:
    """Adds up what the processes of a command have read, written and computed, also after they have ended."""

    def __init__(self) -> None:
        self._steps: dict[str, int] = {}

    def count_steps(self, shown: str) -> int:
        """Take in what ``WORK`` wrote, and return a number that grows only with real work."""
        for pid, moved, ticks in (words for line in shown.splitlines() if len(words := line.split()) == 3):
            self._steps[pid] = max(int(moved) // STEP_BYTES + int(ticks) // STEP_TICKS, self._steps.get(pid, 0))
        return sum(self._steps.values())


async def run_long(
    machine: Runner,
    argv: Sequence[str],
    *,
    what: str,
    stdin: bytes = b"",
    user: str | None = None,
    check: bool = True,
    still_s: float = STILL_S,
) -> Completed:
    """Run a command like ``Runner.run``; ``what`` names the work in an error.

    Raises:
        DeadlineExceeded: it has made no progress for ``still_s`` seconds, and has been killed.
    """
    mark, meter = f"{MARK}={hashlib.sha256(repr(list(argv)).encode()).hexdigest()[:16]}", Meter()

    async def count_steps() -> int:
        shown = ""
        with suppress(MachineError, DeadlineExceeded):  # the work itself fails if the machine is gone
            shown = (await machine.run(["sh", "-c", WORK, "progress", mark], check=False)).stdout
        return meter.count_steps(shown)

    work = machine.run(["env", mark, *argv], stdin=stdin, user=user, timeout=UNLIMITED_S, check=check)
    return await while_progressing(work, count_steps, still_s=still_s, what=f"the end of {what} on {machine.name}")
