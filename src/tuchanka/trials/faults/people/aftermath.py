"""What people do after a failover: the machine that was lost comes back, and isn't what it was."""

import asyncio
import time
from functools import partial

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import find_standby_and_primary, primary_of, stack_of
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Power, make_ready
from tuchanka.manage.operations.restore import RestoreRequest, plan_restore, restore_copies
from tuchanka.measure.events.kinds import RestoreStarted
from tuchanka.node.common.files import FORBID
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import needs_standby, survives
from tuchanka.trials.faults.fault import Fault, HealRank, Target, waits_for_healing
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.people.mistakes import run_script
from tuchanka.trials.faults.power import power_off, power_on
from tuchanka.trials.faults.roles import read_known_roles

NEEDS = (Runner, Power)
SECOND_PRIMARY, PROMOTED = "second-primary", "standby-promoted"
TAKEN_OVER_S = 90.0
# So long the new primary serves before it is lost, too; and so long a promotion of the old one would take at most.
SERVED_S, ALONE_S = 5.0, 20.0
START_S = 60.0

EMPTY = f"find {PATHS.home} -mindepth 1 -delete; chown root: {PATHS.home}; chmod 755 {PATHS.home}"
# On a node of a synchronous pair, no standby would confirm these commits.
WRITE = """\
sql -c 'set synchronous_commit = local' -c 'create table if not exists public.tuchanka_people (n int)' \\
    -c 'insert into public.tuchanka_people select generate_series(1, 1000)'
"""
# Debian's configuration is beside the data, so the server starts as a primary: nothing there says that it is none.
START = f"""\
log={PATHS.logs}/$instance-by-hand.log
$as_postgres "$programs/pg_ctl" -s -w -l "$log" -D "$config" start || {{ tail "$log" >&2; exit 1; }}
{WRITE}"""
PROMOTE = f"sql -c 'select pg_promote()'\n{WRITE}"
STOP = """\
! systemctl --quiet is-active pacemaker || exit 0
! serves || $as_postgres "$programs/pg_ctl" -s -w -m fast -D "$data" stop
"""


async def keep_out(target: Target, node: str) -> None:
    """Disable a node's automatic rejoin, which at the next boot would preempt the simulated administrator."""
    if any(cluster.heals_itself for cluster in target.clusters):
        await target.deployment.machine(node).run(["sh", "-c", FORBID, "rejoin"])


async def fail_over(target: Target, cluster: Cluster, instance: Instance) -> tuple[str, str]:
    """Power off the instance's primary, disable its rejoin, and await the failover; return old and new node.

    Raises:
        DeploymentError: there is no primary.
        DeadlineExceeded: no standby takes over.
    """
    old = primary_of(await read_known_roles(target.deployment, cluster, instance))
    if old is None:
        hint = "run 'tuchanka status' for details"
        raise DeploymentError(f"{instance.name} has no primary", where=cluster.name, hint=hint, code="no-primary")
    await keep_out(target, old)
    await target.deployment.machine(old).power_off()

    async def find_new() -> str | None:
        new = primary_of(await stack_of(cluster).read_roles(target.deployment, cluster, instance))
        return None if new == old else new

    what = f"a new primary of {instance.name}"
    return old, await wait_until(find_new, deadline_s=TAKEN_OVER_S, interval_s=0.5, what=what)


async def start_second_primary(target: Target) -> float:
    """Cause a split brain: fail over, start the old primary by hand, and write to it; return the monotonic time."""
    (cluster,) = target.clusters
    instance = target.instance or cluster.instances[0]
    old, _ = await fail_over(target, cluster, instance)
    mark(target.deployment, SECOND_PRIMARY, old)
    await make_ready(target.deployment.machine(old))
    await run_script(target, old, instance, START)
    return time.monotonic()


async def promote_standby(target: Target) -> float:
    """Cause a split brain: promote a standby by hand, and write to it; return the monotonic time after that."""
    (cluster,) = target.clusters
    instance = target.instance or cluster.instances[0]
    roles = await read_known_roles(target.deployment, cluster, instance)
    standby, _ = find_standby_and_primary(cluster, instance, roles)
    mark(target.deployment, PROMOTED, standby)
    await run_script(target, standby, instance, PROMOTE)
    return time.monotonic()


async def end_second_primary(target: Target) -> None:
    """Heal a split brain: stop each primary that was started or promoted by hand, and force its node's restore.

    The commits of that server are discarded.
    """
    for name in (SECOND_PRIMARY, PROMOTED):
        await _restore_marked(target, name)


async def _restore_marked(target: Target, name: str) -> None:
    """Stop the hand-made primary on each node recorded for the fault ``name``, and force a restore of the node.

    A node that the cluster has made a primary meanwhile is not restored. A node's record stays while there is no
    primary.
    """
    deployment = target.deployment
    for cluster in target.clusters:
        stack = stack_of(cluster)
        for node in [node.name for node in cluster.nodes if has_mark(deployment, name, node.name)]:
            await make_ready(deployment.machine(node))
            instances = [instance for instance in cluster.instances if node in instance.nodes]
            for instance in instances:
                await run_script(target, node, instance, STOP)
            primaries = {primary_of(await stack.read_roles(deployment, cluster, instance)) for instance in instances}
            if None in primaries:
                continue  # there is nothing to restore it from; the mark stays for the next healing
            if node not in primaries:
                target.record(RestoreStarted(time.monotonic(), target.trial, node))
                plan = await plan_restore(deployment, RestoreRequest(cluster, node, force=True), Silent())
                await restore_copies(deployment, plan, Silent())
            unmark(deployment, name, node)


async def leave_old_primary_alone(target: Target) -> float:
    """Fail over, power off the new primary too, and start the cluster on only the outdated old primary's node.

    Return the monotonic time of the second power cut, after waiting long enough for a wrong promotion to happen.
    """
    (cluster,) = target.clusters
    old, new = await fail_over(target, cluster, target.instance or cluster.instances[0])
    await asyncio.sleep(SERVED_S)
    cut_at = await target.deployment.machine(new).power_off()
    machine = target.deployment.machine(old)
    await make_ready(machine)
    await machine.run(["pcs", "cluster", "start"], timeout=START_S, check=False)
    await asyncio.sleep(ALONE_S)
    return cut_at


async def replace_disk(target: Target) -> float:
    """Simulate a new disk: power-cycle the target's machines, and empty their data disks; return the cut's time."""
    await together(*(keep_out(target, name) for name in target.machine_names))
    cut_at = await power_off(target)
    await power_on(target)
    await together(*(machine.run(["sh", "-c", EMPTY]) for machine in target.machines))
    return cut_at


def a_pair(cluster: Cluster) -> str:
    """Return why the cluster doesn't suit a fault that needs exactly two nodes and a standby; empty if it does."""
    return needs_standby(cluster) or ("" if len(cluster.nodes) == 2 else f"{cluster.name} has more than two nodes")


_make_fault = partial(Fault, family="people", stack="pacemaker", scope="cluster", needs=NEEDS, promises=("told",))
FAULTS = (
    _make_fault(
        name=SECOND_PRIMARY,
        does="cuts the primary's power, starts the old primary by hand after the failover, and writes to it",
        expect="clients stay on the new primary; an alarm names the old primary, and a restore requires --force",
        proves=(
            "A primary that was started by hand is detected, and its commits are not discarded without confirmation."
        ),
        apply=start_second_primary,
        heal=end_second_primary,
        heal_rank=HealRank.CLUSTER,
        unfit=needs_standby,
        exempt=("one primary", "margin"),
        needs_command=True,
    ),
    _make_fault(
        name=PROMOTED,
        does="promotes a standby by hand (pg_promote) beside the running primary, and writes to that server",
        expect="clients stay on the primary; the promoted server is stopped, and an alarm reports a missing standby",
        proves="Promoting a standby by mistake loses no commit of the real primary.",
        apply=promote_standby,
        heal=end_second_primary,
        heal_rank=HealRank.CLUSTER,
        unfit=needs_standby,
        exempt=("one primary", "margin"),
        needs_command=True,
    ),
    _make_fault(
        name="stale-primary",
        does="cuts the power of the primary and later of the new primary, then starts only the first node",
        expect="the outdated server is not promoted; the service is down until the newer primary's node is back",
        proves="An outdated server is not promoted, even if it is the only running server.",
        apply=leave_old_primary_alone,
        heal=power_on,
        heal_rank=None,
        returns=waits_for_healing,
        unfit=a_pair,
        gives_up="in turn",
    ),
    Fault(
        name="data-disk-replaced",
        family="people",
        scope="node",
        needs=NEEDS,
        does="cuts a node's power, and boots the node with an empty data disk that belongs to root",
        expect="a standby is promoted; the restore creates the directories, and takes a base backup",
        proves="A node with an empty data disk is restored without manual preparation.",
        apply=replace_disk,
        heal=power_on,
        heal_rank=None,
        returns=survives,
        predicts="failover",
        needs_command=True,
    ),
)
