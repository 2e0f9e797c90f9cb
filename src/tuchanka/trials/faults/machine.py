"""Faults of a whole machine: it stops in the middle of what it does, its kernel panics, or its clock is wrong.

``softdog`` stops in a kernel panic, so such a machine reboots only if ``kernel.panic`` is set.
"""

from functools import partial

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.machines.base import Machine, OwnClock, Panic, Pause, Power, Stall
from tuchanka.trials.faults.conditions import needs_witness, survives
from tuchanka.trials.faults.fault import Fault, HealRank, Target


def clocks(target: Target) -> list[OwnClock]:
    """Return the target's machines whose clocks can be changed independently of this host's clock."""
    return [machine for machine in target.machines if isinstance(machine, OwnClock)]


async def correct_clocks(target: Target) -> None:
    """Set the clocks of the target's machines back in step with this host's."""
    await together(*(machine.correct_clock() for machine in clocks(target)))


HOUR_S = 3600.0
# Before any lab was made.
YEARS = 20
YEARS_S = YEARS * 365.25 * 24 * HOUR_S
RECONNECT = ["systemctl", "try-restart", "corosync-qdevice"]


async def step_clocks(seconds: float, target: Target) -> float:
    """Set the clocks of the target's machines forward or back; return the monotonic time of the first."""
    return min(await together(*(machine.step_clock(seconds) for machine in clocks(target))))


async def distrust_witness(target: Target) -> float:
    """Set the clocks before the certificates' validity, and reconnect to qnetd; return the monotonic time."""
    when = await step_clocks(-YEARS_S, target)
    await together(*(machine.run(RECONNECT) for machine in target.machines))
    return when


# As fast as chronyd corrects a clock that is wrong (chrony.conf(5), maxslewrate).
PPM = 83_300
PERCENT = PPM / 10_000


async def skew_clocks(ppm: int, target: Target) -> float:
    """Let the clocks of the target's machines run faster or slower; return the monotonic time of the first."""
    return min(await together(*(machine.skew_clock(ppm) for machine in clocks(target))))


async def pause(target: Target) -> float:
    """Pause the machines with their watchdogs, as a hypervisor does; return the monotonic time of the first."""
    return min([await machine.pause() for machine in target.machines])


async def resume(target: Target) -> None:
    """Resume the target's paused machines."""
    await together(*(machine.resume() for machine in target.machines))


async def panic(target: Target) -> float:
    """Cause a kernel panic on the target's machines; return the monotonic time of the first."""
    return min(await together(*(machine.panic() for machine in target.machines if isinstance(machine, Panic))))


async def boot(target: Target) -> None:
    """Wait for the machines to boot after a kernel panic, and reset those that no watchdog has reset."""

    async def on_machine(machine: Machine) -> None:
        if not isinstance(machine, Panic) or await machine.power_state() == "off":
            return
        try:
            await machine.wait_ready()
        except DeadlineExceeded:
            await machine.reset()
            await machine.wait_ready()

    await together(*(on_machine(machine) for machine in target.machines))


async def stall(target: Target) -> float:
    """Freeze the machines while their watchdogs keep counting; return the monotonic time of the first."""
    return min([await machine.stall() for machine in target.machines])


async def end_stall(target: Target) -> None:
    """Resume the stalled machines that their watchdogs haven't reset."""
    await together(*(machine.end_stall() for machine in target.machines))


_make_clock_fault = partial(
    Fault,
    family="machine",
    scope="node",
    needs=(OwnClock,),
    heal=correct_clocks,
    heal_rank=HealRank.PROCESSES,
    predicts="unnoticed",
)


_make_halt_fault = partial(Fault, family="machine", scope="node", returns=survives)
FAULTS = (
    _make_clock_fault(
        name="clock-jump",
        apply=partial(step_clocks, HOUR_S),
        does="sets a machine's clock forward by an hour, and stops time synchronisation",
        expect="clients are not affected, because timeouts use the monotonic clock",
        proves="No timeout, promotion score or measurement depends on the time of day.",
    ),
    _make_clock_fault(
        name="clock-jump-back",
        apply=partial(step_clocks, -HOUR_S),
        does="sets a machine's clock back by an hour, and stops time synchronisation",
        expect="clients are not affected; the timestamps in the machine's journal go backwards",
        proves="No timeout, promotion score or measurement depends on the time of day.",
    ),
    _make_clock_fault(
        name="clock-before-certificates",
        apply=distrust_witness,
        does=f"sets a node's clock back by {YEARS} years, and reconnects the node to the quorum device",
        expect="the node rejects the quorum device's certificate as not yet valid, and continues without that vote",
        proves="A node with an unset clock loses the quorum device's vote, but PostgreSQL stays in service.",
        needs=(OwnClock, Runner),
        unfit=needs_witness,
    ),
    *(
        _make_clock_fault(
            name=name,
            apply=partial(skew_clocks, ppm),
            does=f"makes all clocks of a machine, including the monotonic clock, run {PERCENT:.1f} % too {way}",
            expect="clients are not affected, because every timeout has a larger margin",
            proves="A node is not declared dead while chronyd slews its clock.",
        )
        for name, way, ppm in (("clock-skew", "fast", PPM), ("clock-skew-slow", "slow", -PPM))
    ),
    _make_halt_fault(
        name="freeze-machine",
        needs=(Pause,),
        does="freezes a machine together with its watchdog, like a hypervisor pause; healing resumes the machine",
        expect="the node counts as fenced, and a standby is promoted; the old primary fences itself when it resumes",
        proves="The trial measures how long a replaced primary can accept writes after its machine resumes.",
        apply=pause,
        heal=resume,
        heal_rank=HealRank.RUNNING,
        predicts="failover",
        exempt=("margin",),
    ),
    _make_halt_fault(
        name="kernel-panic",
        needs=(Panic, Power),
        does="causes a kernel panic, after which only the watchdog can reset the machine",
        expect="the watchdog resets the node before it counts as fenced; a standby is promoted",
        proves="The watchdog resets a node with a kernel panic before a standby is promoted.",
        apply=panic,
        heal=boot,
        heal_rank=HealRank.BOOTED,
        predicts="failover",
    ),
    _make_halt_fault(
        name="stall-machine",
        needs=(Stall,),
        does="freezes a machine while its watchdog keeps counting, like a stalled server with a hardware watchdog",
        expect="the watchdog resets the node before it counts as fenced; a standby is promoted",
        proves="The watchdog resets a machine even if no process on the machine can run.",
        apply=stall,
        heal=end_stall,
        heal_rank=HealRank.RUNNING,
    ),
)
