"""Moves databases to another instance or version while they serve, and moves them back."""

from dataclasses import dataclass, replace

from tuchanka.base.errors import InputError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import refuse_leaving_slots
from tuchanka.cluster.recording import record_nodes
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.plan import begin_move, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import side_of
from tuchanka.manage.upgrade import in_place, logical, vip_exchange


async def start_move(deployment: Deployment, what: str, to: str | None, progress: Progress) -> Move:
    """Copy ``what`` to the instance ``to``, or resume the copy, until the target replicates from the source.

    Raises:
        InputError: the move is new, and ``to`` is missing.
    """
    move = record.known(deployment.path, what)
    if move is None:
        if to is None:
            raise InputError("no target instance", where=what, hint="pass --to INSTANCE")
        move = await begin_move(deployment, await find_request(deployment, what, to))
    deployment, move = await settle_move(deployment, move, progress)
    if move.upgrades:
        move = await logical.ensure(deployment, move, progress)
    return await engine.follow(deployment, move, progress)


async def settle_move(deployment: Deployment, move: Move, progress: Progress) -> tuple[Deployment, Move]:
    """Finish an interrupted step of a move; after an upgrade the deployment may have another topology."""
    if place := in_place.endpoint_of(deployment, move):
        return await in_place.settle(deployment, move, place, progress)
    return deployment, await engine.settle(deployment, move)


@dataclass(frozen=True, slots=True)
class Cutover:
    """The deployment and the move after a cutover, and its outage; ``handed`` is empty if nothing had to change."""

    deployment: Deployment
    move: Move
    handed: Handed | None


async def cut_over(
    deployment: Deployment,
    what: str,
    budget_s: float,
    progress: Progress,
    *,
    back: bool = False,
    take_vip: bool = False,
) -> Cutover:
    """Make the target serve, or with ``back`` the source, and compare both sides.

    Raises:
        DeadlineExceeded: over budget; who served goes on.
    """
    deployment, move = await settle_move(deployment, record.find(deployment.path, what), progress)
    if move.serving == (move.source if back else move.target):
        return Cutover(deployment, move, None)
    serving = await side_of(deployment, move.serving)
    await refuse_leaving_slots(serving.machine, serving.instance, move.databases)
    if not back and not move.upgrades:
        move = replace(move, vips=await vip_exchange.vip_pairs(deployment, move) if take_vip else {})
    if endpoint := in_place.endpoint_of(deployment, move):
        deployment, move, gap_s = await in_place.hand(deployment, move, endpoint, budget_s, progress)
        for cluster in {deployment.topology.cluster_with_instance(side).name for side in move.instances}:
            await record_nodes(deployment, deployment.topology.cluster(cluster))
        return Cutover(deployment, move, Handed(gap_s, *await engine.compare_served(deployment, move, progress)))
    return Cutover(deployment, *await engine.hand(deployment, move, budget_s, progress))


async def finish_move(deployment: Deployment, move: Move, progress: Progress) -> None:
    """End a settled move, and remove the side that doesn't serve."""
    with progress.step("finish", move.name) as note:
        await (logical.finish if move.upgrades else engine.finish)(deployment, move, note)
