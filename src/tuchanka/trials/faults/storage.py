"""Faults of storage: data that is lost, can't be written, or is wrong, and a disk that hangs.

Healing ``disk-errors`` reboots the machine, because its file system does not recover otherwise. ``table-corrupted``
damages only the trial's table, and causes no failover, because neither stack checks data pages.
"""

import time
from functools import partial

from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.machines.base import DiskFaults, DiskHang, Machine, Power
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.trials.faults.conditions import survives
from tuchanka.trials.faults.etcd import DATA_LOST, DISK_SLOW
from tuchanka.trials.faults.fault import Fault, HealRank, Target
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.resources import DISKS

NEEDS = (Runner, Power)
DELAY_MS = 100
DELETE = 'rm -rf "$@" && for data; do sync "${data%/*}"; done'
DROP_TABLE = "DROP TABLE IF EXISTS public.tuchanka_damaged"
# PostgreSQL's count of checksum failures would keep the alarm on for weeks.
RESET_STATISTICS = "SELECT pg_stat_reset()"
CORRUPTED = "table-corrupted"
# Nothing to do unless the folder itself is immutable: the fault begins with it, so it ends the healing. Files come
# and go below it meanwhile, and one that has gone needs no healing.
WRITABLE = """\
lsattr -d "$1" 2>/dev/null | grep -q '^[^ ]*i' || exit 0
find "$1" -mindepth 1 -exec chattr -f -i '{}' +
chattr -i "$1"
"""


# An ext4 that got an error where it can't go on writes nothing any more until it is mounted again.
WRITES = 'touch "$1"/.written && rm "$1"/.written'


def list_instances(target: Target, machine: Machine) -> list[Instance]:
    """Return the instances that a fault affects on a machine: the target's instance, else all that run there."""
    if target.instance is not None:
        return [target.instance]
    cluster = target.deployment.topology.cluster_of(machine.name)
    return [instance for instance in cluster.instances if machine.name in instance.nodes]


async def run_on_data(command: str, target: Target) -> float:
    """Run a shell command on the target's data directories (``"$@"``); return the monotonic time of the first."""

    async def on_machine(machine: Machine) -> float:
        folders = [instance.paths.data for instance in list_instances(target, machine)]
        started = time.monotonic()
        await machine.run(["sh", "-c", command, "data", *folders])
        return started

    return min(await together(*(on_machine(machine) for machine in target.machines)))


async def ask(machine: Machine, instance: Instance, sql: str, *, check: bool = True) -> tuple[int, str]:
    """Run SQL in the test database of the instance's server on ``machine``; return psql's status and output."""
    done = await psql(machine, instance.port, sql, database=instance.paths.heartbeat, timeout=30, check=check)
    return done.status, (done.stdout + done.stderr).strip()


async def primary_machine(target: Target, machine: Machine, instance: Instance) -> Machine:
    """Return the machine that runs the instance's primary; ``machine`` is any node of the same cluster.

    Raises:
        DeploymentError: there is none.
    """
    nodes = target.deployment.nodes(target.deployment.topology.cluster_of(machine.name))
    for node in nodes:
        if node.name in instance.nodes and await node.power_state() == "on":
            status, text = await ask(node, instance, "SELECT pg_is_in_recovery()", check=False)
            if status == 0 and text == "f":
                return node
    hint = "run 'tuchanka status' for details"
    raise DeploymentError(f"{instance.name} has no primary", where=machine.name, hint=hint, code="no-primary")


async def heal(target: Target) -> None:
    """Make data directories writable, drop the damaged table and end its alarm. Deleted data needs a restore."""

    async def on_machine(machine: Machine) -> None:
        if not target.deployment.topology.is_node(machine.name) or await machine.power_state() == "off":
            return
        await machine.wait_ready()  # a fault may have reset it
        for instance in list_instances(target, machine):
            await machine.run(["sh", "-c", WRITABLE, "writable", instance.paths.data])
            try:
                primary = await primary_machine(target, machine, instance)
            except DeploymentError:
                continue  # the table can't be read either
            await ask(primary, instance, DROP_TABLE)
            copy = f"{machine.name}.{instance.name}"
            if has_mark(target.deployment, CORRUPTED, copy):
                status, _ = await ask(machine, instance, RESET_STATISTICS, check=False)
                if status == 0:  # a stopped server keeps its mark for the next healing
                    unmark(target.deployment, CORRUPTED, copy)

    await together(*(on_machine(machine) for machine in target.machines))


def failing_disks(target: Target) -> list[DiskFaults]:
    """Return the target's machines that support the injection of I/O errors and delays into their data disks."""
    return [machine for machine in target.machines if isinstance(machine, DiskFaults)]


async def heal_disks(target: Target) -> None:
    """Let the data disks work again. A machine whose file system has given up is reset, as nothing else helps it."""

    async def on_machine(machine: Machine) -> None:
        if not isinstance(machine, DiskFaults) or await machine.power_state() == "off":
            return
        await machine.heal_disk()
        if (await machine.run(["sh", "-c", WRITES, "writes", DISKS["data"]], check=False)).status != 0:
            await machine.reset()
            await machine.wait_ready()

    await together(*(on_machine(machine) for machine in target.machines))


async def hang_disk(target: Target) -> float:
    """Block writes to the data disks of the target's machines; return the monotonic time of the first."""
    return min(await together(*(machine.hang_disk() for machine in target.machines)))


async def release_disk(target: Target) -> None:
    """Heal a disk hang: unblock writes to the data disks of the target's machines."""
    await together(*(machine.release_disk() for machine in target.machines))


async def fail_disk(target: Target) -> float:
    """Make each access to the target's data disks fail with an I/O error; return the first's monotonic time."""
    return min(await together(*(machine.fail_disk() for machine in failing_disks(target))))


async def slow_disk(target: Target) -> float:
    """Add ``DELAY_MS`` to each access to the target's data disks; return the monotonic time of the first."""
    return min(await together(*(machine.slow_disk(DELAY_MS) for machine in failing_disks(target))))


# A table of a hundred pages or so, used only by this fault.
MAKE_TABLE = """\
CREATE EXTENSION IF NOT EXISTS pg_buffercache SCHEMA public;
CREATE TABLE IF NOT EXISTS public.tuchanka_damaged AS
    SELECT n, repeat('x', 500) AS text FROM generate_series(1, 1500) AS n;
CHECKPOINT;
"""
WHERE = "SELECT pg_relation_filepath('public.tuchanka_damaged')"
EVICT = """\
SELECT count(public.pg_buffercache_evict(bufferid)) FROM public.pg_buffercache
    WHERE relfilenode = pg_relation_filenode('public.tuchanka_damaged')
"""
READ = "SELECT count(*) FROM public.tuchanka_damaged"
REPLAYED_S = 30.0


async def corrupt(target: Target) -> float:
    """Make a table, overwrite one of its pages on the disk, and see that reading it says so; return when.

    Raises:
        DeploymentError: the instance has no primary, so no table can be made.
        MachineError: the damage isn't noticed (checksums are off).
    """
    moments: list[float] = []
    for machine in target.machines:
        for instance in list_instances(target, machine):
            await ask(await primary_machine(target, machine, instance), instance, MAKE_TABLE)

            async def has_replayed(machine: Machine = machine, instance: Instance = instance) -> bool:
                return (await ask(machine, instance, READ, check=False))[1] == "1500"

            await wait_until(has_replayed, deadline_s=REPLAYED_S, what=f"the replay of a new table on {machine.name}")
            # On a standby this is a restartpoint, and it needs the primary's checkpoint, which has just been.
            await ask(machine, instance, "CHECKPOINT")
            _, path = await ask(machine, instance, WHERE)
            file = f"{instance.paths.data}/{path}"
            damage = f"dd if=/dev/urandom of='{file}' bs=8192 seek=1 count=1 conv=notrunc,fsync status=none"
            mark(target.deployment, CORRUPTED, f"{machine.name}.{instance.name}")
            await machine.run(["sh", "-c", damage])
            moments.append(time.monotonic())
            await ask(machine, instance, EVICT)
            status, text = await ask(machine, instance, READ, check=False)
            if status == 0 or "invalid page" not in text:
                raise MachineError(
                    f"{instance.name} read a damaged table without an error",
                    where=machine.name,
                    hint="its data has no checksums: recreate the lab",
                )
    return min(moments)


_make_data_fault = partial(Fault, family="storage", scope="node", needs=NEEDS, heal=heal, heal_rank=HealRank.DATA)
_make_disk_fault = partial(Fault, family="storage", scope="node", heal_rank=HealRank.DISK)
FAULTS = (
    _make_disk_fault(
        name="data-disk-hung",
        needs=(DiskHang,),
        does="blocks every write to the data disk without an error, like unresponsive storage",
        expect="the monitor's test write times out; PostgreSQL cannot be stopped, so the node is fenced",
        proves="Unresponsive storage is detected, although processes that wait for it cannot be killed.",
        apply=hang_disk,
        heal=release_disk,
        returns=survives,
        predicts="stuck stop",
        needs_command=True,
    ),
    _make_disk_fault(
        name="disk-errors",
        needs=(DiskFaults, *NEEDS),
        does="makes every access to the data disk fail with an I/O error (EIO), like a dead disk",
        expect="the primary cannot write WAL, exits and cannot restart; a standby is promoted",
        proves="A primary with a dead disk is replaced, and acknowledges no commit that it has not written.",
        apply=fail_disk,
        heal=heal_disks,
        returns=survives,
        needs_command=True,
    ),
    _make_disk_fault(
        name="disk-slow",
        needs=(DiskFaults, *NEEDS),
        does=f"adds {DELAY_MS} ms to every read, write and flush of the data disk",
        expect="commits are slower, and there is no failover",
        proves="The cluster's timeouts tolerate slow storage.",
        apply=slow_disk,
        heal=heal_disks,
    ),
    _make_data_fault(
        name="pgdata-lost",
        does="deletes the data directory while PostgreSQL is running",
        expect="the monitor's test write fails, and the primary moves to another node",
        proves="A primary without a data directory is replaced, and its node can be restored.",
        apply=partial(run_on_data, DELETE),
        predicts="move",
        needs_command=True,
    ),
    _make_data_fault(
        name="pgdata-read-only",
        does="makes every file and directory in the data directory immutable",
        expect="PostgreSQL's writes and the monitor's test write fail, and the primary moves to another node",
        proves="Read-only storage is detected, even if the server can still answer queries.",
        # The first pass fails if a file vanishes under it. After that pass, no file can.
        apply=partial(run_on_data, '{ chattr -Rf +i "$@" || chattr -R +i "$@"; } && sync "$@"'),
        predicts="move",
        needs_command=True,
    ),
    _make_data_fault(
        name=CORRUPTED,
        does="corrupts one page of a test table on disk, and reads that page",
        expect="the read fails with a checksum error, which PostgreSQL counts; other clients are not affected",
        proves="A corrupted page is not returned to clients, and causes no outage.",
        apply=corrupt,
        predicts="unnoticed",
        exempt=("checksums",),
    ),
    DATA_LOST,
    DISK_SLOW,
)
