"""Faults of resources: a machine that has used up its processes, memory, disk or processor; never the host.

A machine that ignores the healing for 10 s is power-cycled. ``cpu-starved`` occupies one core of the host, and
``memory-exhausted`` is milder on a host with swap and cgroup v1.
"""

import os
import shlex
import time
from collections.abc import Sequence
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import together
from tuchanka.machines.base import Machine, Power, make_ready
from tuchanka.trials.faults.fault import Fault, HealRank, Target

# Units of the machine's own systemd: they outlive the command that started them, and can be found again.
UNITS = ("tuchanka-fork-bomb", "tuchanka-memory", "tuchanka-cpu")
FILLER = ".tuchanka-filler"
DISKS = {"data": PATHS.home, "root": "/"}
"""A machine for services keeps its data there as well."""
STOP_S = 10.0
FILL_S = 120.0
NEEDS = (Runner, Power)


def confine(processors: str) -> str:
    """Return the program that puts everything in the machine on these processors (an expression of Python)."""
    return f"""\
import glob, os
processors = {processors}
for thread in glob.glob("/proc/[0-9]*/task/*"):
    try:
        os.sched_setaffinity(int(os.path.basename(thread)), processors)
    except (ProcessLookupError, PermissionError):
        pass
"""


FEED = confine("range(os.cpu_count())")


async def start_unit(name: str, properties: Sequence[str], command: Sequence[str], target: Target) -> float:
    """Start a command as the transient systemd unit ``name`` on each target machine; return when the first ran."""
    # Dollars in the command are perl's and the shell's, not systemd's.
    options = [f"--unit={name}", "--collect", "--quiet", "--service-type=exec", "--expand-environment=no"]
    options += [f"--property={text}" for text in (*properties, "KillSignal=SIGKILL")]

    async def on_machine(machine: Machine) -> float:
        await machine.run(["systemd-run", *options, "--", *command], timeout=STOP_S)
        return time.monotonic()

    return min(await together(*(on_machine(machine) for machine in target.machines)))


async def fill(disk: str, target: Target) -> float:
    """Fill a disk of every machine of the target; return the monotonic time at which the first was full."""
    host = os.statvfs(target.deployment.path)

    async def on_machine(machine: Machine) -> float:
        size = await machine.run(["stat", "--file-system", "--format=%b %S", DISKS[disk]])
        blocks, block_size = (int(number) for number in size.stdout.split())
        if blocks * block_size == host.f_blocks * host.f_frsize:
            raise DeploymentError(
                f"its {disk} disk has no size limit: filling it would fill this host's disk",
                where=machine.name,
                hint="recreate the lab with 'tuchanka destroy' and 'tuchanka up'",
            )
        await machine.run(["sh", "-c", _fill_script(f"{DISKS[disk]}/{FILLER}")], timeout=FILL_S)
        return time.monotonic()

    return min(await together(*(on_machine(machine) for machine in target.machines)))


def _fill_script(path: str) -> str:
    """Return the shell command that takes all the room that is left, down to the last block."""
    file = shlex.quote(path)
    return (
        f'room=$(df --output=avail --block-size=1 "$(dirname {file})" | tail -n 1); '
        f'[ "$room" -eq 0 ] || fallocate --length "$room" {file} 2>/dev/null || true; '
        f"dd if=/dev/zero bs=4k >> {file} 2>/dev/null; sync {file} 2>/dev/null || true"
    )


async def heal(target: Target) -> None:
    """Stop the units that exhaust CPU, memory or processes on the target, and delete the files that fill disks.

    A machine that is too starved to run this command is power-cycled first.
    """
    units = " ".join(UNITS)
    files = " ".join(shlex.quote(f"{folder.rstrip('/')}/{FILLER}") for folder in DISKS.values())
    # A unit that isn't there is none to stop; without memory or processes the command itself comes to nothing.
    command = (
        f"for unit in {units}; do systemctl is-active --quiet $unit && systemctl stop $unit && starved=1; done; "
        f"rm -f {files}; sync {shlex.join(DISKS.values())}; "
        f'[ -z "${{starved-}}" ] || python3 -c {shlex.quote(FEED)}; echo healed'
    )

    async def on_machine(machine: Machine) -> None:
        if await machine.power_state() == "off":
            return
        try:
            healed = await machine.run(["sh", "-c", command], timeout=STOP_S, check=False)
            if healed.stdout.strip().endswith("healed"):
                return
        except DeadlineExceeded, MachineError:
            pass
        # No reset: its watchdog may just have done that, and a machine that is off for a moment refuses another.
        await machine.power_off()
        await make_ready(machine)
        await machine.run(["sh", "-c", command], timeout=STOP_S)

    await together(*(on_machine(machine) for machine in target.machines))


async def empty_disks(target: Target) -> None:
    """Heal a full disk: power on the target's machines, which may have been fenced, and delete the filler files."""
    await together(*map(make_ready, target.machines))
    await heal(target)


# Everything in the machine on one processor, and there a crowd that is always ready to run.
STARVE = (
    confine("{max(os.sched_getaffinity(0))}")
    + """\
for _ in range(99):
    if os.fork() == 0:
        break
while True:
    pass
"""
)


# A bomb of processes that sleep between their tries, each at its own times: together they take whatever becomes free
# within a millisecond or two, and not the host's processors (with 0.2 s between them, 2,000 kept four cores busy).
FORK_BOMB = "while (1) { defined(fork) or select(undef, undef, undef, 1 + $$ % 100 / 50) }"


# Files in memory, which no process owns: the kernel can only kill others. What they set free is filled again.
MEMORY = "/run/tuchanka-memory"
EAT_MEMORY = (
    f"mkdir -p {MEMORY}; mountpoint -q {MEMORY} || mount -t tmpfs -o size=$1 tuchanka {MEMORY}; "
    f"while :; do dd if=/dev/zero bs=64k >> {MEMORY}/filler 2>/dev/null; sleep 0.05; done"
)


async def exhaust_memory(target: Target) -> float:
    """Fill as much memory as the topology gives a machine; return when the first machine began."""
    size = str(target.deployment.topology.limits.memory_bytes)
    return await start_unit(UNITS[1], (), ("sh", "-c", EAT_MEMORY, "eat", size), target)


_make_fault = partial(Fault, family="resources", scope="node", needs=NEEDS, heal=heal, heal_rank=HealRank.RESOURCES)
_make_full_disk = partial(Fault, family="resources", scope="node", needs=NEEDS, heal=empty_disks, heal_rank=None)
FAULTS = (
    _make_fault(
        name="cpu-starved",
        does="restricts a machine to one core, and starts 100 busy processes on that core",
        expect="the service is slow, or a monitor times out and the node is recovered or fenced",
        proves="An overloaded node causes neither repeated failovers nor an indefinite outage.",
        apply=partial(start_unit, UNITS[2], ("TasksMax=infinity",), ("python3", "-c", STARVE)),
    ),
    _make_full_disk(
        name="data-disk-full",
        does="fills the data disk completely",
        expect="the monitor's test write fails, and the primary moves to another node",
        proves="A primary that cannot write is replaced by a standby.",
        apply=partial(fill, "data"),
        predicts="move",
        needs_command=True,
    ),
    _make_fault(
        name="fork-bomb",
        does="forks processes until the machine reaches its process limit",
        expect="the monitor cannot start and fails, and the node is fenced",
        proves="A node that responds but cannot start processes is fenced.",
        apply=partial(start_unit, UNITS[0], ("TasksMax=infinity", "Nice=19"), ("perl", "-e", FORK_BOMB)),
        predicts="failed stop",
    ),
    _make_fault(
        name="memory-exhausted",
        does="keeps all memory of a machine filled with files that belong to no process",
        expect="the OOM killer kills PostgreSQL or a cluster daemon; the node recovers or is fenced",
        proves="The cluster recovers or fails over, whichever process the OOM killer chooses.",
        apply=exhaust_memory,
    ),
    _make_full_disk(
        name="root-disk-full",
        does="fills the system disk completely",
        expect="clients are not affected, because PostgreSQL and the cluster software keep running",
        proves="PostgreSQL stays in service without space for logs and temporary files.",
        apply=partial(fill, "root"),
        predicts="unnoticed",
    ),
)
