"""Faults of the archive's store, and those that only an archive brings a copy back from.

``store-off``, ``store-hung``, ``store-full`` and ``store-then-primary`` also apply to a repository host. Only a
verification or a restore detects ``store-corrupted``. ``total-loss`` first waits for ``archive_timeout``, at most
five minutes.
"""

import asyncio
import contextlib
import time
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeploymentError, MachineError, RestoreRefused
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.archive.backup import must_be_archived
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Machine, Pause, Power, make_ready
from tuchanka.manage.operations.recovery import plan_total_loss, recover_from_archive
from tuchanka.measure.events.kinds import CopiesLost, RestoreStarted
from tuchanka.node.archive.contents import info
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import STORE
from tuchanka.trials.faults.conditions import needs_standby, survives
from tuchanka.trials.faults.fault import Fault, HealRank, Target, waits_for_healing
from tuchanka.trials.faults.inside import run_inside
from tuchanka.trials.faults.inside.store_object import NOT_NOTICED, NOTHING_TO_DAMAGE
from tuchanka.trials.faults.machine import pause, resume
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.power import power_off, power_on
from tuchanka.trials.faults.resources import empty_disks, fill
from tuchanka.trials.faults.services.servers import NEEDS, apply_script, heal_script, machines_on, that_run
from tuchanka.trials.faults.storage import ask, list_instances, primary_machine, run_on_data

BACKUP_S = 180.0


def store_of(target: Target) -> Machine:
    """Return the lab's machine that stores the archive, or raise ``DeploymentError`` if there is none."""
    archive = target.deployment.topology.archive
    name = archive and (archive.store or archive.host)
    if not name:
        raise DeploymentError("no machine of the lab stores the archive", where=target.name)
    return target.deployment.machine(name)


async def wait_for_backup(target: Target, machine: Machine, instance: Instance) -> None:
    """Wait until pgBackRest on ``machine`` lists a backup of the instance; a new lab's archive begins with it.

    Raises:
        DeploymentError: the instance isn't archived.
        DeadlineExceeded: there is no backup after ``BACKUP_S``.
    """
    must_be_archived(target.deployment, instance)
    why = ""

    async def has_backup() -> bool:
        nonlocal why
        try:
            return bool((await info(machine, instance.name)).backups)
        except Unavailable as error:
            why = str(error)
            return False

    await wait_until(
        has_backup,
        deadline_s=BACKUP_S,
        interval_s=1.0,
        what=f"the first backup of {instance.name}",
        why_not=lambda: why or "its archive has none",
        hint="see 'tuchanka archive status'",
    )


# A standby is away for longer than the primary keeps WAL for it

# 16 MiB of WAL that can't be compressed to nothing. It belongs to no transaction, so no commit waits for a standby.
WRITE = """\
DO $$ BEGIN
    FOR i IN 1..16 LOOP
        PERFORM pg_logical_emit_message(false, 'tuchanka',
            (SELECT string_agg(md5(random()::text || i), '') FROM generate_series(1, 32768)));
    END LOOP;
END $$
"""
FILE = "SELECT right(pg_walfile_name(pg_current_wal_insert_lsn()), 16)"
CHUNKS = "SELECT 4 + ceil(pg_size_bytes(current_setting('wal_keep_size')) / 16777216.0)::int"
OLDEST = "SELECT min(right(name, 16)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'"
# Dropping the standby's slot stands for the much longer absence after which the slot would pass its bound.
DROP_SLOT = """
SELECT CASE WHEN active THEN pg_terminate_backend(active_pid)::text ELSE pg_drop_replication_slot(slot_name)::text END
FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name IN ('{slot}', 'copy_on_{slot}')
"""
# The first checkpoint still needs the WAL since the one before.
CHECKPOINT = "CHECKPOINT"
GONE_S = 180.0


async def stay_away(target: Target) -> float:
    """Power off a standby, and write until the primary has removed the WAL it needs; return the power cut's time."""
    cut_at = await power_off(target)
    for machine in target.machines:
        for instance in list_instances(target, machine):
            await outrun(await primary_machine(target, machine, instance), instance, machine.name)
    return cut_at


async def outrun(primary: Machine, instance: Instance, standby: str) -> None:
    """Make the primary remove WAL that the absent ``standby`` needs: write WAL, drop its slot, and checkpoint."""
    _, file = await ask(primary, instance, FILE)
    _, chunks = await ask(primary, instance, CHUNKS)
    for _ in range(int(chunks)):
        await ask(primary, instance, WRITE)

    async def is_gone() -> bool:
        await ask(primary, instance, DROP_SLOT.format(slot=standby.replace("-", "_")))
        await ask(primary, instance, CHECKPOINT)
        return (await ask(primary, instance, OLDEST))[1] > file

    hint = "log that waits for the archive is kept: 'tuchanka archive status'"
    await wait_until(is_gone, deadline_s=GONE_S, interval_s=1.0, what=f"the removal of {file} there", hint=hint)


# The store fails

NOT_DAMAGED = {
    NOTHING_TO_DAMAGE: "the S3 store has no archived WAL",
    NOT_NOTICED: "the S3 store serves a corrupted object without an error",
}
DONE_S = 120.0


async def damage_object(target: Target) -> float:
    """Corrupt the newest WAL file in the S3 store, check that reading it fails, and return the monotonic time.

    Raises:
        MachineError: the store has no such file, or doesn't notice.
    """
    for machine in target.machines:
        await _tell(machine, "damage")
    return time.monotonic()


async def delete_damaged(target: Target) -> None:
    """Delete the corrupted object, and have archive-keeper recheck all WAL since the last backup; idempotent.

    The primary archives the segment again if it still has it; otherwise archive-keeper takes a new backup.
    """
    was_deleted = False
    for machine in await that_run(STORE, target):
        was_deleted = bool((await _tell(machine, "forget")).strip()) or was_deleted
    if not was_deleted:
        return
    topology = target.deployment.topology
    for cluster in topology.clusters:
        # Up to where the archive is whole, as a keeper remembers it.
        progress_files = [f"{PG_SOCKETS}/{instance.name}.archive-whole" for instance in cluster.instances]
        for node in await machines_on(target.deployment.nodes(cluster)):
            await node.run(["rm", "-f", *progress_files])


async def _tell(machine: Machine, verb: str) -> str:
    """Run ``store_object.py damage|forget`` on the store's machine, and return the object name that it prints."""
    done = await run_inside(machine, "store_object", verb, timeout=DONE_S)
    if done.status != 0:
        why = NOT_DAMAGED.get(done.status) or done.stderr.strip().rpartition("\n")[2] or "it doesn't say why"
        raise MachineError(f"can't {verb} an object: {why}", where=machine.name, hint="see 'tuchanka archive status'")
    return done.stdout


CONF = "/etc/swift/proxy-server.conf"
KEPT = f"{CONF}.tuchanka-kept"
# The new key belongs to no account. What is kept is the file before the first of several such faults.
REVOKE = f"""\
umask 077
[ -e {KEPT} ] || {{ cp -p {CONF} {KEPT}.new && sync {KEPT}.new && mv {KEPT}.new {KEPT}; }}
key=$(head -c 24 /dev/urandom | base64 | tr -d '/+=')
cp -p {KEPT} {CONF}.new
sed -i "s/^\\(user_[^ ]* = \\)[^ ]*/\\1$key/" {CONF}.new
chown --reference={KEPT} {CONF}.new
mv {CONF}.new {CONF}
sync {CONF}
systemctl restart swift-proxy.service
"""
ALLOW = f"""\
rm -f {KEPT}.new {CONF}.new
[ -e {KEPT} ] || exit 0
cp -p {KEPT} {CONF}.new
mv {CONF}.new {CONF}
systemctl restart swift-proxy.service
rm {KEPT}
"""


RATE = "16kbit"
# Whatever it sends waits in line, so that nothing of it is lost: slow, and not broken.
SLOW = f"""\
for device in $(ip -oneline link show up | awk -F'[ :@]+' '$2 != "lo" {{ print $2 }}'); do
    tc qdisc replace dev "$device" root tbf rate {RATE} burst 4kb limit 1mb
done
"""
FAST = """\
tc qdisc show | awk '$2 == "tbf" && $4 == "dev" { print $5 }' | while read -r device; do
    tc qdisc del dev "$device" root
done
"""


# The first push has failed by then, with every profile but the slowest, and WAL waits.
WITHOUT_STORE_S = 5.0
SWITCH = "SELECT pg_switch_wal()"


async def store_then_primary(target: Target) -> float:
    """Power off the archive store, switch WAL, then power off the primary; return the time of that power cut."""
    await store_of(target).power_off()
    for machine in target.machines:
        for instance in list_instances(target, machine):
            # A standby refuses it, and nothing waits there.
            await ask(machine, instance, SWITCH, check=False)
    await asyncio.sleep(WITHOUT_STORE_S)
    return await power_off(target)


async def both_on(target: Target) -> None:
    """Power on the archive's store, and then the target's node."""
    await make_ready(store_of(target))
    await power_on(target)


# Every copy of a cluster is lost at once

TOTAL_LOSS = "total-loss"
# A server that is killed is started again at once, but not without its control file. What lies beside the data an
# earlier restore has put there.
LOSE = """\
for data; do rm -f "$data/global/pg_control"; sync "$data/global"; done
pkill -KILL -x postgres
for data; do rm -rf "$data" "$data".*; done
"""
# A node that was fenced meanwhile has left half of it.
DELETE = 'for data; do [ -e "$data/global/pg_control" ] || rm -rf "$data" "$data".*; done'
MOST_S = 300.0
"""With a longer timeout of the archive nothing need be archived by the time of the loss."""


async def lose_everything(target: Target) -> float:
    """Wait for a backup and ``archive_timeout``, then delete all data directories; return the time of the loss."""
    archive = target.deployment.topology.archive
    timeout = float(archive.timeout_s) if archive else 0.0
    for cluster in target.clusters:
        for instance in cluster.instances:
            await wait_for_backup(target, target.deployment.machine(instance.home), instance)
        await asyncio.sleep(min(timeout, MOST_S))
        mark(target.deployment, TOTAL_LOSS, cluster.name)
    # All instances: a cluster of which a copy is left isn't lost.
    lost_at = await run_on_data(LOSE, replace(target, instance=None))
    for cluster in target.clusters:
        for instance in cluster.instances:
            target.record(CopiesLost(lost_at, instance.name, timeout))
    return lost_at


async def bring_back(target: Target) -> None:
    """Heal ``total-loss``: recover each cluster from its archive, unless a copy has survived for a normal restore."""
    deployment = target.deployment
    for cluster in target.clusters:
        if not has_mark(deployment, TOTAL_LOSS, cluster.name):
            continue
        nodes = replace(target, machines=tuple(deployment.nodes(cluster)), instance=None)
        await together(*map(make_ready, nodes.machines))
        await run_on_data(DELETE, nodes)
        target.record(RestoreStarted(time.monotonic(), target.trial, cluster.name))
        with contextlib.suppress(RestoreRefused):  # the loss was cut short: a copy is left
            await recover_from_archive(deployment, await plan_total_loss(deployment, cluster, Silent()), Silent())
        unmark(deployment, TOTAL_LOSS, cluster.name)


_make_store_fault = partial(
    Fault,
    family="services",
    scope="service",
    needs=NEEDS,
    expect="clients are not affected; WAL stays on the primary, and is archived after the healing",
    predicts="unnoticed",
)


FAULTS = (
    Fault(
        name="standby-away",
        family="services",
        scope="node",
        needs=(Power, Runner),
        does="cuts a standby's power, and writes more WAL than the primary retains for that standby",
        expect="writes continue; the restored standby fetches the WAL from the archive, and needs no base backup",
        proves=(
            "The trial measures how long a standby takes to rejoin after the primary has removed the WAL that "
            "the standby needs."
        ),
        apply=stay_away,
        heal=power_on,
        heal_rank=None,
        returns=survives,
        unfit=needs_standby,
        role="standby",
    ),
    _make_store_fault(
        name="store-corrupted",
        apply=damage_object,
        heal=delete_damaged,
        heal_rank=HealRank.DATA,
        does="corrupts one byte of the newest WAL segment on the store's disk, and reads that segment",
        expect="archiving continues; after the object is deleted, the segment is archived again or a backup is taken",
        proves="A corrupted WAL segment in the archive is detected and replaced, and archiving continues.",
    ),
    _make_store_fault(
        name="store-forbidden",
        apply=partial(apply_script, REVOKE),
        heal=partial(heal_script, STORE, ALLOW),
        heal_rank=HealRank.PROCESSES,
        does="changes the store's secret key, so that the store rejects every request",
        proves="A revoked S3 key stops only the archiving, which resumes when the key is valid again.",
    ),
    _make_store_fault(
        name="store-full",
        apply=partial(fill, "data"),
        heal=empty_disks,
        heal_rank=None,
        does="fills the store's data disk completely",
        proves="A full archive does not affect clients, and archiving resumes when space is available.",
    ),
    _make_store_fault(
        name="store-hung",
        apply=pause,
        heal=resume,
        heal_rank=HealRank.RUNNING,
        does="freezes the store's machine, so that connections are accepted but never answered",
        proves="Every request to the archive has a timeout.",
        needs=(Pause,),
    ),
    _make_store_fault(
        name="store-off",
        apply=power_off,
        heal=power_on,
        heal_rank=HealRank.POWER,
        does="cuts the power of the store's machine",
        proves="No commit waits for the WAL archive.",
        needs=(Power,),
    ),
    Fault(
        name="store-then-primary",
        family="services",
        scope="node",
        needs=(Power, Runner),
        does=(
            f"cuts the store's power, and {WITHOUT_STORE_S:g} s later the power of the primary, which has "
            "unarchived WAL"
        ),
        expect="a standby is promoted without additional delay, and archives the remaining WAL later",
        proves=(
            "A promotion does not wait for the archive, and the new primary archives the old primary's remaining WAL."
        ),
        apply=store_then_primary,
        heal=both_on,
        heal_rank=None,
        returns=survives,
        role="primary",
        predicts="failover",
    ),
    _make_store_fault(
        name="store-slow",
        apply=partial(apply_script, SLOW),
        heal=partial(heal_script, STORE, FAST),
        heal_rank=HealRank.RESOURCES,
        does=f"limits the store's outgoing traffic to {RATE}/s, so that each response takes seconds",
        proves="Every request to a very slow archive times out, and does not affect clients.",
    ),
    Fault(
        name=TOTAL_LOSS,
        needs_command=True,
        family="services",
        scope="cluster",
        needs=NEEDS,
        does="waits for archive_timeout while writes continue, and deletes every data directory of the cluster",
        expect="the service is down until the healing recovers the cluster from the archive",
        proves=(
            "The trial measures the duration and the lost commits of a recovery after the loss of "
            "all data directories."
        ),
        apply=lose_everything,
        heal=bring_back,
        heal_rank=HealRank.CLUSTER,
        returns=waits_for_healing,
        # A recovery ends where the archive ends, so the new timeline may begin before what was seen last.
        exempt=("commits", "commits in place", "timelines"),
        promises=("lost log",),
    ),
)
