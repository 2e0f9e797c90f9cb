"""Databases go to another instance, or another version, while they serve; and back."""

from dataclasses import dataclass, replace

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.recording import record_nodes
from tuchanka.errors import InputError
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.plan import begin_move, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.upgrade import in_place, logical, vip_exchange


async def start(lab: Deployment, what: str, to: str | None, progress: Progress) -> Move:
    """Copy ``what`` to the instance ``to``, or go on with that, until the copy follows.

    Raises:
        InputError: the move is new, and ``to`` is missing.
    """
    move = record.known(lab.path, what)
    if move is None:
        if to is None:
            raise InputError("is to be moved, but not where", where=what, hint="say --to INSTANCE")
        move = await begin_move(lab, await find_request(lab, what, to))
    lab, move = await settle(lab, move, progress)
    if move.upgrades:
        move = await logical.ensure(lab, move, progress)
    return await engine.follow(lab, move, progress)


async def settle(lab: Deployment, move: Move, progress: Progress) -> tuple[Deployment, Move]:
    """Bring what was interrupted to its end; an upgrade may have changed what the lab's topology says."""
    if place := in_place.endpoint_of(lab, move):
        return await in_place.settle(lab, move, place, progress)
    return lab, await engine.settle(lab, move)


@dataclass(frozen=True, slots=True)
class Cutover:
    """The lab and the move afterwards, and what it cost; nothing was ``handed`` where that side served already."""

    lab: Deployment
    move: Move
    handed: Handed | None


async def cut_over(
    lab: Deployment, what: str, budget_s: float, progress: Progress, *, back: bool = False, take_vip: bool = False
) -> Cutover:
    """Let the target serve, or with ``back`` the source, and compare both.

    Raises:
        DeadlineExceeded: over budget; who served goes on.
    """
    lab, move = await settle(lab, record.find(lab.path, what), progress)
    if move.serving == (move.source if back else move.target):
        return Cutover(lab, move, None)
    if not back and not move.upgrades:
        move = replace(move, vips=await vip_exchange.vip_pairs(lab, move) if take_vip else {})
    if endpoint := in_place.endpoint_of(lab, move):
        lab, move, gap_s = await in_place.hand(lab, move, endpoint, budget_s, progress)
        for cluster in {lab.topology.cluster_with_instance(side).name for side in move.instances}:
            await record_nodes(lab, lab.topology.cluster(cluster))
        return Cutover(lab, move, Handed(gap_s, *await engine.compare_served(lab, move, progress)))
    return Cutover(lab, *await engine.hand(lab, move, budget_s, progress))


async def finish(lab: Deployment, move: Move, progress: Progress) -> None:
    """End a move that is settled, and remove the copy that doesn't serve."""
    with progress.step("finish", move.name) as note:
        await (logical.finish if move.upgrades else engine.finish)(lab, move, note)
