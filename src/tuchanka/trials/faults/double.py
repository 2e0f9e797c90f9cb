"""Double faults: the primary is lost while the cluster has not got over the loss of a standby."""

import asyncio
import contextlib

from tuchanka.base.errors import TuchankaError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.stack import find_standby_and_primary, stack_of
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Power
from tuchanka.manage.operations.restore import RestoreRequest, plan_restore, restore_copies
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import needs_standby, serves_without
from tuchanka.trials.faults.etcd import QUORUM_LOST
from tuchanka.trials.faults.fault import Fault, HealRank, Target
from tuchanka.trials.faults.power import power_on
from tuchanka.trials.faults.roles import read_known_roles

# Until the others are sure that the standby is fenced.
LOST_S = 90.0


async def lose_standby(target: Target, cluster: Cluster) -> tuple[str, str]:
    """Cut the first standby's power, and wait until it is fenced; returns its name and the primary's."""
    instance = target.instance or cluster.instances[0]
    roles = await read_known_roles(target.deployment, cluster, instance)
    standby, primary = find_standby_and_primary(cluster, instance, roles)
    await target.deployment.machine(standby).power_off()

    async def has_settled() -> bool:
        return await stack_of(cluster).is_lost(target.deployment, cluster, standby)

    hint = "run 'tuchanka status' for details"
    await wait_until(has_settled, deadline_s=LOST_S, interval_s=0.3, what=f"the end of {standby}", hint=hint)
    return standby, primary


def others_serve(target: Target) -> bool:
    """Say whether the instance under test should accept writes again after losing its primary and one standby."""
    standbys = [node for node in target.instance.nodes if node != target.primary] if target.instance else []
    return serves_without(target, [target.primary, *standbys[:1]])


# The restore has begun with its work on the node, and can't have ended.
INTO_RESTORE_S = 1.0


async def primary_during_restore(target: Target) -> float:
    """Power a standby off, begin to repair it, and power the primary off meanwhile; return that monotonic time."""
    (cluster,) = target.clusters
    standby, primary = await lose_standby(target, cluster)
    plan = await plan_restore(target.deployment, RestoreRequest(cluster, standby), Silent())
    work = asyncio.create_task(restore_copies(target.deployment, plan, Silent()))
    try:
        # Where the restore fails before that, its reason is the trial's.
        await asyncio.wait({work}, timeout=INTO_RESTORE_S)
        if work.done():
            work.result()
        return await target.deployment.machine(primary).power_off()
    finally:
        # It fails as it must: what it was just doing to the primary, or asking of it, has come to nothing.
        work.cancel()
        with contextlib.suppress(asyncio.CancelledError, TuchankaError):
            await work


async def standby_then_primary(target: Target) -> float:
    """Power a standby off, wait until it is fenced, and power the primary off; return the latter's monotonic time."""
    (cluster,) = target.clusters
    _, primary = await lose_standby(target, cluster)
    return await target.deployment.machine(primary).power_off()


FAULTS = (
    Fault(
        name="primary-during-restore",
        family="double",
        scope="cluster",
        needs=(Power,),
        does="cuts a standby's power, starts restoring that standby, and cuts the primary's power meanwhile",
        expect="the partly restored node is never promoted; another standby is promoted if the cluster has one",
        proves="An interrupted restore leaves no data directory that could be mistaken for valid data.",
        apply=primary_during_restore,
        heal=power_on,
        heal_rank=HealRank.POWER,
        returns=others_serve,
        unfit=needs_standby,
        gives_up="in turn",
        needs_command=True,
    ),
    Fault(
        name="standby-then-primary",
        family="double",
        scope="cluster",
        needs=(Power,),
        does="cuts a standby's power, waits until the cluster has settled, and cuts the primary's power",
        expect="another standby is promoted if quorum remains; a pair recovers only after the healing",
        proves=(
            "The trial measures the outage of a second failure, "
            "and checks that no server is promoted without the guaranteed commits."
        ),
        apply=standby_then_primary,
        heal=power_on,
        heal_rank=HealRank.POWER,
        returns=others_serve,
        unfit=needs_standby,
        gives_up="in turn",
    ),
    QUORUM_LOST,
)
