"""Leaves a cluster that heals itself to its nodes, and finds out whether they need a command."""

from collections.abc import Hashable
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.health import list_findings, list_problems
from tuchanka.cluster.rejoin import resume_rejoin
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.topology.types import Cluster

STILL_S = 180.0
"""Longer than a node's timer, its wait for Pacemaker and its pause after two failed attempts."""
FAILURES_EXPIRE_S = 120.0


async def wait_for_rejoin(deployment: Deployment, cluster: Cluster, note: Note = lambda _: None) -> str:
    """Wait for automatic rejoin, without repairing; return "" if the cluster becomes healthy, else the reasons."""
    reasons: tuple[str, ...] = ()
    reached: Hashable = None
    servers = ServerProgress(deployment, cluster)

    async def is_decided() -> bool:
        nonlocal reasons, reached
        state = await stack_of(cluster).observe(deployment, cluster)
        if not list_problems(state, cluster):
            reasons = ()
            return True
        reasons = tuple(finding.text for finding in list_findings(state, cluster))
        if waiting := [node for node in state.nodes if node.needs_administrator]:
            reasons = tuple(f"{node.name} waits for an administrator: {node.rejoin}" for node in waiting)
            return True
        note(reasons[-1])
        reached = state.reached
        await servers.measure(state)
        return False

    await resume_rejoin(deployment, cluster)
    with suppress(DeadlineExceeded):  # the last reasons are the result
        await wait_until(
            is_decided,
            deadline_s=STILL_S,
            interval_s=1,
            what="the rejoin",
            reached=lambda: reached,
            remaining=servers.remaining,
        )
    return ", ".join(reasons)


async def wait_for_failures_to_expire(deployment: Deployment, cluster: Cluster) -> None:
    """Wait for the end of the fail counts that a repair would have cleared."""

    async def have_expired() -> bool:
        return not any(node.failures for node in (await stack_of(cluster).observe(deployment, cluster)).nodes)

    with suppress(DeadlineExceeded):  # the audit reports what is left
        await wait_until(have_expired, deadline_s=FAILURES_EXPIRE_S, interval_s=2, what="the end of the fail counts")
