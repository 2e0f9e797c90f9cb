"""Upgrades an instance to a newer major version: by logical replication, or by ``pg_upgrade --link``."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from tuchanka.base.advice import Words
from tuchanka.base.errors import InputError
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.folder import keep_topology, with_version
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.recorded import as_applied
from tuchanka.cluster.logical_slots import refuse_leaving_slots
from tuchanka.cluster.recording import record_nodes
from tuchanka.cluster.state_store.journal import UpgradeEntry, read_entry, write_entry
from tuchanka.manage.moves import record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import in_other_version, side_of
from tuchanka.manage.operations.archive import archive_last_wal, back_up
from tuchanka.manage.operations.move import Moving
from tuchanka.manage.operations.outage import Gap, Watched, watch_outage
from tuchanka.manage.procedure.record import end_change
from tuchanka.manage.procedure.tasks import MAINTENANCE, Act, Procedure, Task, carry_out
from tuchanka.manage.upgrade import link, logical
from tuchanka.manage.upgrade.by_hand import ByHand, set_by_hand
from tuchanka.manage.upgrade.link import Upgrade
from tuchanka.manage.upgrade.new_version import remove_servers
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres import pg_upgrade
from tuchanka.postgres.logical_slots import TRANSIENT
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster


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
    """Return the move of this upgrade if it was begun, else None; raise ``InputError`` during any other move."""
    name = request.instance.name
    move = record.known(deployment.path, name)
    if move and (request.method == "link" or move.target != f"{name}@{request.to}"):
        what = f"is being moved from {move.source} to {move.target}"
        raise InputError(what, where=name, hint=f"first run 'tuchanka move finish {name}'", code="move-in-progress")
    return move


def _render_new_topology(deployment: Deployment, request: UpgradeRequest) -> str:
    """Return the topology's text after the upgrade; it is rendered first, so that a failure begins nothing."""
    text = deployment.folder.read_topology()
    return with_version(text, request.cluster.name, replace(request.instance, postgresql=request.to))


async def _check_new(deployment: Deployment, request: UpgradeRequest) -> None:
    """Raise if an online major upgrade can't begin; first remove the empty data directories of an interrupted try."""
    instance = request.instance
    if link.is_begun(deployment, instance):
        what, hint = "an upgrade by pg_upgrade --link is in progress", "repeat that upgrade with --method link"
        raise InputError(what, where=instance.name, hint=hint, code="move-in-progress")
    await _remove_trial_servers(deployment, request)
    if request.method == "physical":
        await logical.check_data_files(deployment, instance, request.to)
    await link.plan(deployment, request.cluster, instance, request.to)
    _render_new_topology(deployment, request)


async def _remove_trial_servers(deployment: Deployment, request: UpgradeRequest) -> None:
    """Remove the new version's empty data directories, if an upgrade was killed during its preliminary check."""
    instance = request.instance
    entry = read_entry(deployment.path, UpgradeEntry(instance.name))
    if entry.trial_version != request.to or request.to <= instance.postgresql:
        return
    if await pg_ctl.port((await side_of(deployment, instance.name)).machine, instance.paths) == instance.port:
        await remove_servers(deployment, in_other_version(instance, request.to))
        await end_change(deployment, entry)


def _record_trial_servers(deployment: Deployment, instance: Instance, version: int | None) -> None:
    """Record in the journal the version whose trial data directories may need a cleanup; None clears that."""
    entry = read_entry(deployment.path, UpgradeEntry(instance.name))
    write_entry(deployment.path, replace(entry, trial_version=version))


def _name_trial_servers(request: UpgradeRequest) -> str:
    """Return the words by which the journal names what the rehearsal of an upgrade leaves on the nodes."""
    return f"a data directory for PostgreSQL {request.to}"


def _format_command(request: UpgradeRequest) -> Words:
    """Return the arguments of the ``tuchanka upgrade`` command that repeats this request."""
    budget = () if request.method == "link" else ("--budget", f"{request.budget_s:g}")
    return "upgrade", request.instance.name, "--to", str(request.to), "--method", request.method, *budget


async def check_online(deployment: Deployment, request: UpgradeRequest, progress: Progress) -> None:
    """Refuse an upgrade that ``upgrade_online`` would refuse; the check leaves nothing behind."""
    if _find_begun_move(deployment, request) is None:
        await _check_new(deployment, request)
        await logical.finish(
            deployment, await logical.begin_upgrade(deployment, request.instance, request.to, progress)
        )


async def upgrade_online(
    deployment: Deployment, request: UpgradeRequest, progress: Progress, *, measure: bool = True
) -> Watched[tuple[Move, Handed]]:
    """Upgrade by logical replication: copy the instance to the new version, cut over, and compare the rows.

    Returns the move and the cutover's result, with the outage if ``measure`` is set. The old version then subscribes
    to the new one, until ``tuchanka move back`` or ``move finish``.
    """
    move, name = _find_begun_move(deployment, request), request.instance.name
    if move is None:
        await _refuse_leaving_slots(deployment, name)
        await _check_new(deployment, request)
        source = f"{name}@{request.instance.postgresql}"
        move = Move(name, source, f"{name}@{request.to}", (), source)
    moving, cutovers = Moving(deployment, move, progress, Handed(0.0, 0, ())), [Watched(None, time.monotonic(), None)]
    await carry_out(deployment, describe_online(moving, request, cutovers.append, measure=measure), progress)
    assert moving.handed is not None  # noqa: S101 - see above
    return Watched((moving.move, moving.handed), cutovers[-1].began, cutovers[-1].gap)


def describe_online(
    moving: Moving, request: UpgradeRequest, report: Callable[[Watched[None]], object], *, measure: bool
) -> Procedure:
    """Return the procedure of an online upgrade; ``report`` gets the outage of its cutover."""
    name, command = request.instance.name, _format_command(request)

    async def rehearse() -> None:
        _record_trial_servers(moving.deployment, request.instance, request.to)
        moving.move = await logical.begin_upgrade(moving.deployment, request.instance, request.to, moving.progress)
        _record_trial_servers(moving.deployment, request.instance, None)

    async def copy() -> None:
        if moving.move.serving != moving.move.target:
            await _refuse_leaving_slots(moving.deployment, moving.move.serving)
            await moving.copy(by_files=request.method == "physical")

    async def cut_over() -> None:
        deployment, act = moving.deployment, partial(moving.hand_over, request.budget_s)
        cluster = deployment.topology.cluster_with_instance(name)
        if moving.move.serving != moving.move.target:
            report(
                await watch_outage(deployment, cluster, cluster.instance(name), act, moving.progress, measure=measure)
            )

    if record.known(moving.deployment.path, name):
        first = moving.make_task("settle", moving.settle)
    else:
        first = Task("rehearse", rehearse, (_name_trial_servers(request),), (*command, "--dry-run"))
    cutover = moving.make_cutover_task("cutover", cut_over, is_in_place=True)
    last = replace(moving.make_task("compare", moving.compare), undo=cutover.undo)
    return moving.describe(command, (first, moving.make_task("copy", copy), cutover, last), is_copying=True)


async def _refuse_leaving_slots(deployment: Deployment, serving: str) -> None:
    """Raise ``LossNotConfirmed`` if an upgrade would leave logical slots behind on the instance ``serving``."""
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
    await _remove_trial_servers(deployment, request)
    upgrade = await link.plan(deployment, request.cluster, request.instance, request.to)
    _render_new_topology(deployment, request)
    if upgrade.begun:
        return LinkPlan(request, upgrade, ())
    await link.check(deployment, upgrade, progress)
    lost = await pg_upgrade.lost(deployment.machine(upgrade.node), upgrade.old.paths, upgrade.old.port)
    return LinkPlan(request, upgrade, lost)


async def drop_link(deployment: Deployment, plan: LinkPlan) -> None:
    """Remove the data directory and files that pg_upgrade's check has left, unless the upgrade was begun."""
    if not plan.upgrade.begun:
        await link.forget(deployment, plan.upgrade)


async def upgrade_by_link(deployment: Deployment, plan: LinkPlan, progress: Progress) -> Gap | None:
    """Make a backup, and upgrade irreversibly; return the outage, unless an earlier call began the upgrade."""
    gaps: list[Gap | None] = [None]
    await carry_out(deployment, describe_link(deployment, plan, progress, gaps.append), progress)
    return gaps[-1]


def describe_link(
    deployment: Deployment, plan: LinkPlan, progress: Progress, report: Callable[[Gap | None], object]
) -> Procedure:
    """Return the procedure of an upgrade by ``pg_upgrade --link``; ``report`` gets its outage."""
    cluster, instance, upgrade = plan.request.cluster, plan.request.instance, plan.upgrade
    text = _render_new_topology(deployment, plan.request)
    topology = parse(text, deployment.topology.source, deployment.folder.topology_folder, existing=True)
    upgraded = deployment.at(replace(as_applied(deployment.folder, topology), ssh=deployment.topology.ssh))

    async def save_old_version() -> None:
        _record_trial_servers(deployment, instance, upgrade.new.postgresql)
        if deployment.topology.archive is not None and instance.archive:
            await back_up(deployment, instance, upgrade.node, "diff", progress)
        await archive_last_wal(deployment, instance.name, progress)

    async def measure(act: Act) -> None:
        report((await watch_outage(deployment, cluster, instance, act, progress, measure=not upgrade.begun)).gap)

    async def record_version() -> None:
        keep_topology(deployment.folder, text, deployment.snapshots())
        await record_nodes(upgraded, cluster)

    async def release() -> bool:
        if link.is_begun(deployment, instance):
            return False
        await link.take_back(deployment, upgrade)
        return not (await stack_of(cluster).observe(deployment, cluster)).maintenance

    directory = _name_trial_servers(plan.request)
    acts = {
        "maintenance": partial(link.begin, deployment, upgrade, progress),
        "convert": partial(link.convert_data, deployment, upgrade, progress),
        "start": partial(link.start_primary, deployment, upgrade, progress),
        "copy": partial(link.copy_standbys, deployment, upgrade, progress),
        "adopt": partial(link.adopt_servers, deployment, upgrade, progress),
    }
    tasks = [] if upgrade.begun else [Task("backup", save_old_version, (directory,))]
    holds = (MAINTENANCE, directory)
    tasks += (Task(name, act, holds, has_control=True, is_measured=True) for name, act in acts.items())
    tasks.append(Task("record", record_version, has_control=True))
    tasks.append(Task("clean", partial(link.clean, deployment, upgrade, progress)))
    entry, command = UpgradeEntry(instance.name), _format_command(plan.request)
    return Procedure(entry, (cluster.name,), command, tasks, lambda: upgraded, release, measure=measure)
