"""Repairs a cluster with the commands that its alarms and findings advise, so that a trial also tests that advice."""

import time
from collections.abc import Iterator

from tuchanka.base.advice import Words, quote_command
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import paced, together, wait_until
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.contract.stack import observe_for_decision
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_findings, list_problems
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import make_ready
from tuchanka.manage.operations.restore import RestoreRequest, plan_restore, restore_copies
from tuchanka.manage.operations.up import bring_up
from tuchanka.topology.types import Cluster

REPAIR_S, EFFECT_S = 600.0, 20.0
"""The limits for a whole repair, and for the end of the advice after its command has run."""
MOST_COMMANDS = 3
"""A late reaction of the cluster may need a second command."""


def list_repairs(state: ClusterState, cluster: Cluster) -> Iterator[Words]:
    """Yield the advised commands that repair copies: those of the alarms, the worst first, then those of status."""
    of_alarms = (
        judged.alarm.advice.remedy
        for judged in judge_alarms(measure_clusters([(cluster, state)], {}, {}))
        if judged.on
    )
    for remedy in (*of_alarms, *(finding.remedy for finding in list_findings(state, cluster))):
        if remedy[:-1] in {("tuchanka", "restore"), ("tuchanka", "up")}:
            yield remedy


async def repair_cluster(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Power the machines on, run the repair commands that alarms and status advise, and clear the fail counts.

    Raises:
        TuchankaError: an advised command has failed, or is still advised afterwards.
    """
    ended: list[float] = []

    async def follow_advice() -> bool:
        state = await observe_for_decision(deployment, cluster)
        command = next(list_repairs(state, cluster), ())
        if command and not (ended and time.monotonic() < ended[-1] + paced(EFFECT_S)):
            if len(ended) == MOST_COMMANDS:
                remaining = "; ".join(problem.text for problem in list_problems(state, cluster))
                what = f"the advised {quote_command(command)} has not helped: {remaining}"
                raise DeploymentError(what, where=cluster.name, hint="report this run as a bug")
            await _run_command(deployment, cluster, command, progress)
            ended.append(time.monotonic())
        return not command

    if not cluster.found:  # the advice for an adopted cluster is to use its own tools
        await together(*map(make_ready, deployment.machines_of((cluster,))))
        await wait_until(follow_advice, deadline_s=REPAIR_S, interval_s=0.5, what=f"a repaired {cluster.name}")
    await bring_up(deployment, cluster, progress)


async def _run_command(deployment: Deployment, cluster: Cluster, command: Words, progress: Progress) -> None:
    """Do an advised ``tuchanka up`` or ``tuchanka restore`` in this process, which already holds the lock."""
    _, verb, target = command
    with progress.step("advice", cluster.name) as note:
        note(" ".join(command))
    if verb == "up":
        await bring_up(deployment, cluster, progress)
    else:
        request = RestoreRequest(cluster, None if target == cluster.name else target)
        await restore_copies(deployment, await plan_restore(deployment, request, progress), progress)
