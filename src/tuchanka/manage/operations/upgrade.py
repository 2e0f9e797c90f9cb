"""Upgrades an instance to a newer major version: by logical replication, or by ``pg_upgrade --link``."""

import time
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from tuchanka.base.errors import InputError
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.folder import keep_topology, with_version
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.recorded import as_applied
from tuchanka.cluster.logical_slots import refuse_leaving_slots
from tuchanka.cluster.recording import record_nodes
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import side_of
from tuchanka.manage.operations.archive import back_up
from tuchanka.manage.operations.outage import Gap, Watched, watch_outage
from tuchanka.manage.upgrade import in_place, link, logical
from tuchanka.manage.upgrade.by_hand import ByHand, set_by_hand
from tuchanka.manage.upgrade.link import Upgrade
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.logical_slots import TRANSIENT
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster, Instance


@dataclass(frozen=True, slots=True)
class UpgradeRequest:
    """The instance to upgrade, the version ``to``, the method, and the time limit of the cutover."""

    cluster: Cluster
    instance: Instance
    to: int
    method: Literal["logical", "physical", "link"] = "logical"
    budget_s: float = 2.0


async def find_set_by_hand(deployment: Deployment, request: UpgradeRequest) -> ByHand:
    """Return the parameters that were set outside the topology, and whether the new version has each."""
    _find_begun_move(deployment, request)
    if request.to <= request.instance.postgresql:
        return ByHand((), ())
    return await set_by_hand(deployment, request.instance, replace(request.instance, postgresql=request.to).paths)


async def find_lost_slots(deployment: Deployment, request: UpgradeRequest) -> list[str]:
    """Return the logical slots that a new online upgrade would leave behind in the old version."""
    if request.method == "link" or _find_begun_move(deployment, request):
        return []
    query = "select slot_name from pg_replication_slots where slot_type = 'logical' and not pg_is_in_recovery();\n"
    instance = request.instance
    # The upgrade itself refuses a cluster in which a server does not answer.
    answers, _ = await apart(*(psql(deployment.machine(node), instance.port, query) for node in instance.nodes))
    return sorted(name for done in answers for name in done.stdout.split() if not TRANSIENT.fullmatch(name))


def _find_begun_move(deployment: Deployment, request: UpgradeRequest) -> Move | None:
    """Return the move of this upgrade, if it was begun.

    Raises:
        InputError: the instance is in another one.
    """
    name = request.instance.name
    move = record.known(deployment.path, name)
    if move and (request.method == "link" or move.target != f"{name}@{request.to}"):
        what = f"is being moved from {move.source} to {move.target}"
        raise InputError(what, where=name, hint=f"first run 'tuchanka move finish {name}'", code="move-in-progress")
    return move


def _render_new_topology(deployment: Deployment, request: UpgradeRequest) -> str:
    """Return the topology's text after the upgrade; it is rendered first, so that a failure begins nothing."""
    text = deployment.folder.topology_file.read_text(encoding="utf-8")
    return with_version(text, request.cluster.name, replace(request.instance, postgresql=request.to))


async def _begin(deployment: Deployment, request: UpgradeRequest, progress: Progress) -> Move:
    if request.method == "physical":
        await logical.check_data_files(deployment, request.instance, request.to)
    await link.plan(deployment, request.cluster, request.instance, request.to)
    _render_new_topology(deployment, request)
    return await logical.begin_upgrade(deployment, request.instance, request.to, progress)


async def check_online(deployment: Deployment, request: UpgradeRequest, progress: Progress) -> None:
    """Refuse an upgrade that ``upgrade_online`` would refuse; the check leaves nothing behind."""
    if _find_begun_move(deployment, request) is None:
        await logical.finish(deployment, await _begin(deployment, request, progress))


async def upgrade_online(
    deployment: Deployment, request: UpgradeRequest, progress: Progress, *, measure: bool = True
) -> Watched[tuple[Move, Handed]]:
    """Replicate an instance into the new version, switch the clients over, and compare both versions.

    The old version follows then; ``move`` has the way back, and the end.
    """
    move = _find_begun_move(deployment, request)
    if move is None:
        await _refuse_leaving_slots(deployment, request.instance.name)
        move = await _begin(deployment, request, progress)
    deployment, move = await in_place.settle(deployment, move, logical.versions(deployment, move), progress)
    if move.serving == move.target:
        cutover = Watched((deployment, move, 0.0), time.monotonic(), None)
    else:
        await _refuse_leaving_slots(deployment, move.serving)
        move = await logical.ensure(deployment, move, progress)
        if request.method == "physical" and not move.timelines:
            move = await logical.copy_data_files(deployment, move, progress)
        move = await engine.follow(deployment, move, progress)
        cluster = deployment.topology.cluster_with_instance(move.name)
        act = partial(in_place.hand, deployment, move, logical.versions(deployment, move), request.budget_s, progress)
        cutover = await watch_outage(deployment, cluster, cluster.instance(move.name), act, progress, measure=measure)
    deployment, move, gap_s = cutover.result
    await record_nodes(deployment, deployment.topology.cluster_with_instance(move.name))
    handed = Handed(gap_s, *await engine.compare_served(deployment, move, progress))
    return Watched((move, handed), cutover.began, cutover.gap)


async def _refuse_leaving_slots(deployment: Deployment, serving: str) -> None:
    side = await side_of(deployment, serving)
    await refuse_leaving_slots(side.machine, side.instance)


@dataclass(frozen=True, slots=True)
class LinkPlan:
    """An upgrade that pg_upgrade has checked, or that was begun; ``lost`` lists what the upgrade doesn't keep."""

    request: UpgradeRequest
    upgrade: Upgrade
    lost: tuple[str, ...]


async def plan_link(deployment: Deployment, request: UpgradeRequest, progress: Progress) -> LinkPlan:
    """Have pg_upgrade check the running server; ``upgrade_by_link`` or ``drop_link`` has to follow."""
    _find_begun_move(deployment, request)
    upgrade = await link.plan(deployment, request.cluster, request.instance, request.to)
    _render_new_topology(deployment, request)
    if upgrade.begun:
        return LinkPlan(request, upgrade, ())
    await link.check(deployment, request.cluster, request.instance, upgrade, progress)
    return LinkPlan(request, upgrade, await link.find_losses(deployment, request.instance, upgrade))


async def drop_link(deployment: Deployment, plan: LinkPlan) -> None:
    """Remove what ``plan_link`` has left; an upgrade that was begun is kept."""
    if not plan.upgrade.begun:
        await link.forget(deployment, plan.request.instance, plan.upgrade)


async def upgrade_by_link(deployment: Deployment, plan: LinkPlan, progress: Progress) -> Gap | None:
    """Make a backup, and upgrade irreversibly; return the outage, unless an earlier call began the upgrade."""
    cluster, instance, upgrade = plan.request.cluster, plan.request.instance, plan.upgrade
    text = _render_new_topology(deployment, plan.request)
    if not upgrade.begun and deployment.topology.archive is not None and instance.archive:
        await back_up(deployment, instance, upgrade.node, "diff", progress)
    act = partial(link.carry_out, deployment, cluster, instance, upgrade, progress)
    done = await watch_outage(deployment, cluster, instance, act, progress, measure=not upgrade.begun)
    keep_topology(deployment.folder, text, deployment.snapshots())
    upgraded = parse(text, deployment.topology.source, deployment.folder.topology_folder, existing=True)
    await record_nodes(
        deployment.at(replace(as_applied(deployment.folder, upgraded), ssh=deployment.topology.ssh)), cluster
    )
    await link.clean(deployment, instance, upgrade, progress)
    return done.gap
