"""A hand-over after which clients find the service where it was: what follows takes the place of what served.

The cluster software lets go of the clusters meanwhile. Until the side that follows has everything, all can be taken
back; from then on the hand-over only goes forward, and a call that was killed there is gone on with.
"""

import time
from dataclasses import replace

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.global_objects import open_databases
from tuchanka.manage.moves.hand_over import sessions_with, take
from tuchanka.manage.moves.record import Move
from tuchanka.manage.upgrade import logical
from tuchanka.manage.upgrade.maintenance import reconfigurer_of, set_maintenance
from tuchanka.manage.upgrade.vip_exchange import VipExchange
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.types import Cluster

type Endpoint = logical.SamePort | VipExchange
"""What the clients know, and how it gets from one side to the other. Every method is safe to repeat."""


def endpoint_of(deployment: Deployment, move: Move) -> Endpoint | None:
    """Return the port or the VIPs that change sides at a cutover; None if clients need a new address instead."""
    if move.upgrades:
        return logical.versions(deployment, move)
    return VipExchange(move, deployment.topology) if move.vips else None


async def hand(
    deployment: Deployment, move: Move, endpoint: Endpoint, budget_s: float, progress: Progress
) -> tuple[Deployment, Move, float]:
    """Cut over, moving the clients' port or VIPs; return the updated deployment and move, and the downtime in s.

    Raises:
        DeadlineExceeded: over budget; nothing has happened.
        DeploymentError: the other side doesn't follow, or a cluster isn't healthy.
    """
    old, new = await engine.ready(deployment, move)
    await together(*(_must_be_healthy(deployment, cluster) for cluster in endpoint.clusters))
    move = await engine.prepare(move, old, new, progress)
    record.write(deployment.path, replace(move, state="handing over"))
    try:
        for cluster in endpoint.clusters:
            with progress.step("maintenance", cluster.name) as note:
                await set_maintenance(deployment, cluster, "on", note)
        await endpoint.prepare(deployment, old, new)
        async with (
            sessions_with(old, move.databases) as old_sessions,
            sessions_with(new, move.databases) as new_sessions,
        ):
            # A server that is stopped in the gap writes there what it hasn't written yet.
            await together(
                *(side.admin.ask_long("checkpoint;", what="the checkpoint") for side in (old_sessions, new_sessions))
            )
            began = time.monotonic()
            with progress.step("hand over", f"→ {new.name}"):
                done = await take(old_sessions, new_sessions, move, budget_s)
        # From here on there is one way: the old side is closed, and the new one has everything.
        move = replace(move, turned=done.turned, kept=tuple(done.kept))
        record.write(deployment.path, replace(move, state="swapping"))
    except BaseException:
        await settle(deployment, replace(move, state="handing over"), endpoint, progress)
        raise
    with progress.step("swap", new.machine.name):
        await _serve(deployment, move, endpoint, new.machine.name)
    gap = time.monotonic() - began
    return *await _go_on(deployment, move, endpoint, progress), gap


async def _must_be_healthy(deployment: Deployment, cluster: Cluster) -> None:
    reconfigurer_of(cluster)
    state = await stack_of(cluster).observe(deployment, cluster, thorough=True)
    if problems := list_problems(state, cluster):
        hint = "run 'tuchanka status' for details"
        raise DeploymentError(f"isn't healthy: {problems[0].text}", where=cluster.name, hint=hint, code="unhealthy")


async def settle(
    deployment: Deployment, move: Move, endpoint: Endpoint, progress: Progress
) -> tuple[Deployment, Move]:
    """Complete an interrupted cutover if its swap has begun, else roll it back; return the deployment and move."""
    if move.state == "swapping":
        return await _go_on(deployment, move, endpoint, progress)
    if move.state == "handing over":
        await engine.take_back(deployment, move)
        await endpoint.take_back(deployment)
        for cluster in endpoint.clusters:
            with progress.step("healthy", cluster.name) as note:
                await set_maintenance(deployment, cluster, "off", note)
        move = record.write(deployment.path, replace(move, state="following", turned=None))
    return deployment, await engine.with_marks(deployment, move)


async def _serve(deployment: Deployment, move: Move, endpoint: Endpoint, home: str) -> None:
    """Give the port or VIPs to the new primary on the node ``home``, and open its databases to clients."""
    await endpoint.swap(deployment, home)
    # A synchronous standby may not be streaming from this server yet.
    opening = f"set synchronous_commit = local;\n{open_databases(move.limits)}"
    await psql(deployment.machine(home), endpoint.port, opening)


async def _go_on(
    deployment: Deployment, move: Move, endpoint: Endpoint, progress: Progress
) -> tuple[Deployment, Move]:
    """Complete a cutover that can't be cancelled any more, and return the updated deployment and move.

    Gives the new primary the clients' port or VIPs (``endpoint``), hands it to the cluster manager, and reverses the
    logical replication.
    """
    primary_node = await endpoint.home(deployment)
    await _serve(deployment, move, endpoint, primary_node)
    deployment = await endpoint.adopt(deployment, primary_node, progress)
    with progress.step("turn round", f"→ {move.serving}"):
        old, new = await engine.sides(deployment, move)
        return deployment, await engine.turn_round(deployment, move, old, new)
