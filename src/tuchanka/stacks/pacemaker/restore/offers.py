"""Restores and cold starts in the form in which any stack offers them: see ``cluster.contract.restore``."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.operate import Work
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Purpose
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.power import switch_on
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.unknowns import find_start_unknowns, observe_until_known
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate.control import wait_healthy
from tuchanka.stacks.pacemaker.render.files import noticed_ms
from tuchanka.stacks.pacemaker.render.helpers import needs_failover_quorum
from tuchanka.stacks.pacemaker.restore import bans, bring_up, cold_start, one_instance, repair
from tuchanka.stacks.pacemaker.restore.needs import awaits_scores, has_primaries, need_of, refuse_forbidden
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# A failover that is under way has ended by then, unless the timeouts are long.
FAILOVER_S = 30.0


async def plan_cold_start(
    deployment: Deployment, cluster: Cluster, purpose: Purpose, progress: Progress
) -> ColdStart | None:
    """Return the plan to start instances without a primary from their best copies; ``None`` if none is needed.

    ``purpose`` is the calling command. This may wait for a failover, and power the cluster's machines on.

    Raises:
        DeploymentError: an administrator has forbidden a promotion; nothing serves until that is taken back.
    """
    state = await _observe_outcome(deployment, cluster)
    stopped = await _find_stopped_by_recovery(deployment, cluster, state)
    if not stopped and purpose == "restore":
        stopped = await _find_awaiting_nodes(deployment, cluster, state)
    if stopped:
        away = tuple(node.name for node in state.nodes if node.silent or node.power == "off")
        cold = await cold_start.plan(deployment, replace(cluster, instances=stopped), away)
        return _offer(cluster, cold, purpose, partial(one_instance.start_again, deployment, cluster, cold))
    if purpose != "start" and await _gets_primary(deployment, cluster, state, purpose, progress):
        return None
    away = await switch_on(deployment, cluster)
    observe_cluster = partial(_observe_outcome, deployment, cluster)
    state = await observe_until_known(observe_cluster, partial(find_start_unknowns, away=away))
    if need_of(state, purpose) == "nothing":
        return None
    cold = await cold_start.plan(deployment, cluster, away)
    offer = _offer(cluster, cold, purpose, partial(bring_up.start_from_nothing, deployment, cluster, cold))
    return None if purpose == "start" and not (cold.away or cold.behind) else offer  # every copy can simply start


async def _find_stopped_by_recovery(
    deployment: Deployment, cluster: Cluster, state: PacemakerState
) -> tuple[Instance, ...]:
    """Return the instances without a primary that an unfinished archive recovery has left banned in Pacemaker."""
    unserved = [instance for instance in cluster.instances if not state.instance(instance.name).primary]
    banned = dict(await bans.read_bans(deployment, state)) if unserved and state.quorum.quorate else {}
    return tuple(instance for instance in unserved if instance.name in banned)


async def _find_awaiting_nodes(
    deployment: Deployment, cluster: Cluster, state: PacemakerState
) -> tuple[Instance, ...]:
    """Return the instances that the resource agent leaves without a primary, because too many copies are missing."""
    candidates = filter(needs_failover_quorum, cluster.instances)
    unserved = [instance for instance in candidates if not state.instance(instance.name).primary]
    if not (unserved and state.quorum.quorate):
        return ()
    state = await _observe_outcome(deployment, cluster, thorough=True)
    return tuple(
        instance
        for instance in unserved
        if any(
            finding.code == "awaits-nodes" for copy in state.instance(instance.name).copies for finding in copy.found
        )
    )


def _offer(cluster: Cluster, cold: cold_start.ColdPlan, purpose: Purpose, carry_out: Work) -> ColdStart:
    """Return the start plan ``cold`` as steps for the user to confirm, with ``carry_out``, which will run them.

    If acknowledged commits may be lost, raise ``RestoreRefused``, unless the command (``purpose``) is ``restore``.
    """
    if purpose != "restore":
        cold.refuse_losses(cluster.name)
    steps = cold_start.list_steps(cold)
    if rest := [node.name for node in cluster.nodes if node.name not in cold.start]:
        steps += (PlannedStep("first", "", f"then restore {', '.join(rest)}"),)
    choice = "; ".join(f"{name} from {ranking.best} ({ranking.why})" for name, ranking in cold.rankings.items())
    if not cold.losses:
        return ColdStart(steps, choice, cold.away, carry_out)
    choice = "; ".join((choice, *cold.losses.values()))
    return ColdStart(steps, choice, cold.away, carry_out, partial(cold.refuse_losses, cluster.name))


async def _observe_outcome(deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PacemakerState:
    """Observe the cluster after any promotion: Pacemaker calls a copy promoted even while the agent refuses that."""

    async def observe_decided() -> PacemakerState | None:
        state = await observe(deployment, cluster, thorough=thorough)
        copies = (copy for instance in state.instances for copy in instance.copies)
        return None if any(copy.role == "primary" and copy.in_recovery for copy in copies) else state

    with suppress(DeadlineExceeded):  # a promotion that lasts so long is replaying WAL
        return await wait_until(observe_decided, deadline_s=FAILOVER_S, interval_s=0.5, what="a promotion's end")
    return await observe(deployment, cluster, thorough=thorough)


async def _gets_primary(
    deployment: Deployment, cluster: Cluster, state: PacemakerState, purpose: Purpose, progress: Progress
) -> bool:
    """Say whether the cluster has a primary, or elects one in the time that a failover takes.

    ``purpose`` is the calling command. Raises ``DeploymentError`` if a constraint forbids the promotion.
    """
    if need_of(state, purpose) != "nothing" and state.quorum.quorate:
        state = await _observe_outcome(deployment, cluster, thorough=True)
        refuse_forbidden(state)
    if (need := need_of(state, purpose)) != "time":
        return need == "nothing"

    async def has_primary() -> bool:
        return has_primaries(await _observe_outcome(deployment, cluster))

    with suppress(DeadlineExceeded), progress.step("failover", cluster.name) as note:
        note("waiting for the cluster to elect a primary")
        seconds = max(FAILOVER_S, 2 * noticed_ms(timing_of(deployment.topology, cluster)) / 1000)
        await wait_until(has_primary, deadline_s=seconds, interval_s=0.5, what=f"a primary in {cluster.name}")
        return True
    return False


async def plan_all(deployment: Deployment, cluster: Cluster, *, force: bool) -> tuple[PlannedStep, ...]:
    """Return the planned repair steps of all nodes with a failed standby; ``force`` may overwrite unique data."""
    failed = await bring_up.find_nodes_to_restore(deployment, cluster)
    plans = [await repair.RemoteRestorer(deployment, cluster, node, force=force).offer() for node in failed]
    return tuple(step for plan in plans for step in plan.steps)


async def restore_all(
    deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
) -> tuple[PlannedStep, ...]:
    """Wait for the primaries, repair the standbys that don't stream then, and return the steps that were run.

    ``force`` may overwrite data that no other copy has; the unreachable nodes ``away`` are skipped. It also waits for
    the promotion scores, without which a standby that has started by itself can't take over.
    """
    state = await bring_up.settle(deployment, cluster, progress)
    done = await bring_up.restore_all(deployment, cluster, state, progress, force=force, away=away)
    if awaits_scores(await observe(deployment, cluster)):
        with progress.step("healthy", cluster.name) as note:
            await wait_healthy(deployment, cluster, note=note, unless=lambda seen: not awaits_scores(seen))
    return tuple(step for steps in done.values() for step in steps)
