"""From a machine's clocks to ours: by boot, and by samples of both.

A machine's wall clock may be wrong, and may be set in the middle of a trial; nothing sets its monotonic clock, which
begins anew with every boot. So the time of a journal's entry is its boot and that boot's monotonic time, and samples
of the same boot say what that is on our clock. That clock, too, runs faster or slower where the kernel is told so
(adjtimex(2)), and stops where the machine does: a fault of that kind has samples of its own, between which it is one
or the other. Containers share the host's monotonic clock, under a boot ID of their own: a sample that can't tell the
two clocks apart takes them for one.

Source: systemd.journal-fields(7): ``__MONOTONIC_TIMESTAMP`` and ``_BOOT_ID`` are the journal's own, of the moment it
got the entry; ``_SOURCE_REALTIME_TIMESTAMP`` is the sender's wall clock, a moment before.
"""

import asyncio
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from tuchanka.base.errors import MachineError
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.base.waiting import paced
from tuchanka.machines.base import Node
from tuchanka.measure.events.kinds import ClocksCompared

SAMPLE_S = 10.0
GOOD_S = 0.005
TRIES = 5
# A wall clock that differs by more from the monotonic one in the course of a boot has been set.
STEADY_S = 0.05
# No kernel lets a clock run faster or slower by more; what differs by more has stopped in between.
MOST_SKEW = 0.11
# Answers each line with the boot and both clocks. Perl is on every node, and starts in a few milliseconds.
SCRIPT = (
    'open my $f, "<", "/proc/sys/kernel/random/boot_id"; chomp(my $boot = <$f>); $| = 1;'
    'printf "%s %.6f %.6f\\n", $boot, clock_gettime(CLOCK_MONOTONIC), clock_gettime(CLOCK_REALTIME) while <STDIN>'
)
COMMAND = ("perl", "-MTime::HiRes=clock_gettime,CLOCK_MONOTONIC,CLOCK_REALTIME", "-e", SCRIPT)


@dataclass(frozen=True, slots=True)
class Stamp:
    """When the journal got an entry: boot, monotonic and wall seconds; ``sent`` is the sender's wall clock."""

    boot: str
    monotonic: float
    wall: float
    sent: float | None = None


async def sample(machine: Node) -> ClocksCompared | None:
    """Compare the machine's clocks with ours; ``None`` if there is no answer.

    It is asked several times, and the quickest answer counts. The first one waits for a program to start, which may
    take a second.
    """
    found: list[ClocksCompared] = []
    with suppress(MachineError, TimeoutError):
        pipe, quiet = asyncio.subprocess.PIPE, asyncio.subprocess.DEVNULL
        process = await asyncio.create_subprocess_exec(
            *await machine.command(COMMAND),
            stdin=pipe,
            stdout=pipe,
            stderr=quiet,
            env=ENVIRONMENT,
        )
        assert process.stdin  # noqa: S101 - it was asked for
        assert process.stdout  # noqa: S101
        try:
            async with asyncio.timeout(paced(SAMPLE_S)):
                while len(found) < TRIES and not (found and found[-1].error <= GOOD_S):
                    before = time.monotonic()
                    process.stdin.write(b"\n")
                    answer = await process.stdout.readline()
                    one = read_sample(machine.name, answer.decode(errors="replace"), before, time.monotonic())
                    if one is None:
                        break
                    found.append(one)
        finally:
            process.stdin.close()
            if process.returncode is None:
                process.kill()
            await process.wait()
    return min(found, key=lambda one: one.error, default=None)


def read_sample(node: str, text: str, before: float, after: float) -> ClocksCompared | None:
    """Read what ``COMMAND`` wrote between two moments of our clock; ``None`` if that is nothing of the kind."""
    words = text.split()
    if len(words) != 3:
        return None
    boot, monotonic, wall = words
    middle, error = (before + after) / 2, (after - before) / 2
    return ClocksCompared(middle, node, boot.replace("-", ""), float(monotonic), float(wall), error)


def is_shared(one: ClocksCompared) -> bool:
    """Whether the machine's monotonic clock can't be told from ours."""
    return abs(one.monotonic - one.t) <= one.error


def wall_at(one: ClocksCompared, moment: float) -> float:
    """Return what the machine's wall clock read at a moment of our clock, had it not been set."""
    return one.wall - (one.t - moment)


def carried(one: ClocksCompared, moment: float) -> ClocksCompared:
    """Return what a sample would have been at a later moment of our clock, with nothing done to either."""
    passed = moment - one.t
    return replace(one, t=moment, monotonic=one.monotonic + passed, wall=one.wall + passed)


def translate(stamps: Sequence[Stamp], samples: Sequence[ClocksCompared]) -> list[float]:
    """Return our monotonic time of each stamp of one machine; there must be a sample. Pure.

    An entry of a boot without one has nothing but its wall clock, compared as in the sample whose wall clock is
    nearest; unless the machine shares our clock.
    """
    by_boot: dict[str, list[ClocksCompared]] = {}
    for one in sorted(samples, key=lambda one: one.monotonic):
        by_boot.setdefault(one.boot, []).append(one)
    shared = all(map(is_shared, samples))
    steady = _steady(stamps, samples)

    def ours(stamp: Stamp) -> float:
        of_boot = by_boot.get(stamp.boot)
        if shared or (of_boot and all(map(is_shared, of_boot))):
            moment = stamp.monotonic
        elif of_boot:
            moment = _in_boot(stamp.monotonic, of_boot)
        else:
            nearest = min(samples, key=lambda one: abs(one.wall - stamp.wall))
            moment = stamp.wall + nearest.t - nearest.wall
        waited = stamp.wall - stamp.sent if stamp.sent is not None and stamp.boot in steady else 0.0
        return moment - max(0.0, waited)

    return list(map(ours, stamps))


def _in_boot(monotonic: float, samples: Sequence[ClocksCompared]) -> float:
    """Return our time of a monotonic one, by the samples of its boot, in their order.

    Where they agree the one with the smallest error speaks; else the two around the moment.
    """
    best = min(samples, key=lambda one: one.error)
    if all(abs(_ahead(one) - _ahead(best)) <= one.error + best.error for one in samples):
        return monotonic - _ahead(best)
    later = next((one for one in samples if one.monotonic >= monotonic), samples[-1])
    earlier = next((one for one in reversed(samples) if one.monotonic < monotonic), samples[0])
    passed, counted = later.t - earlier.t, later.monotonic - earlier.monotonic
    if abs(counted - passed) > MOST_SKEW * passed or later is earlier:
        return monotonic - _ahead(later)
    return earlier.t + (monotonic - earlier.monotonic) * passed / counted


def _ahead(one: ClocksCompared) -> float:
    """Return by how much the machine's monotonic clock was ahead of ours."""
    return one.monotonic - one.t


def _steady(stamps: Iterable[Stamp], samples: Iterable[ClocksCompared]) -> set[str]:
    """Return the boots in which the wall clock was never set, as far as can be seen."""
    offsets: dict[str, list[float]] = {}
    seen: list[Stamp | ClocksCompared] = [*stamps, *samples]
    for one in seen:
        offsets.setdefault(one.boot, []).append(one.wall - one.monotonic)
    return {boot for boot, all_of in offsets.items() if max(all_of) - min(all_of) < STEADY_S}
