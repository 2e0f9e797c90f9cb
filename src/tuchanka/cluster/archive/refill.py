"""Which copies are filled from an archive, and up to where: an earlier time, or the end where no copy is left.

``refiller`` carries the plan out, and what happens around that is the stack's: ``Stack.plan_swap``.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.errors import DeploymentError, InputError, MachineError, RestoreRefused, TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.backup import list_skipped_wal, must_be_archived, push_all
from tuchanka.cluster.archive.placement import check_node, choose_place
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.contract.stack import observe_for_decision, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.state import ClusterState, InstanceState
from tuchanka.machines.base import Node
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.owner import StoredArchive
from tuchanka.node.archive.repositories import try_each
from tuchanka.node.archive.resolve import EVERYTHING, ArchiveGap, Scope, check_archive, resolve_target
from tuchanka.node.archive.restore import (
    abandon_recovery,
    has_old_data,
    locate_copy,
)
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.controldata import ControlData, lsn, parse_controldata
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.types import Cluster, Instance

# Only a copy that is half changed, or lacks a whole control file, is none. Any other failure leaves that unknown.
CONTROL = """
[ ! -e "$1" ] && [ -s "$3/global/pg_control" ] || exit 0
bytes=$(stat -c %s "$3/global/pg_control") || exit
[ "$bytes" -lt 512 ] || LC_ALL=C "$2/pg_controldata" -D "$3"
"""
NO_RESPONSE = 2
"""The exit status of pg_isready."""


@dataclass(frozen=True, slots=True)
class RecoveryOptions:
    """The administrator's choices: another deployment's archive, a stop at once, and no second copy."""

    archive_path: str = ""
    stops_clients: bool = False
    is_in_place: bool = False


USUAL = RecoveryOptions()


@dataclass(frozen=True, slots=True)
class PlannedRefill:
    """A ``refill`` and its ``point``, which is ``None`` in a dry run whose target has not been archived yet.

    The new copy is built at the ``place`` beside the old data, before the stop if it ``is_built_first``; without a
    place, it overwrites the old data. Its files are read once more beforehand if it ``is_verified``. ``source`` is
    another deployment's archive, and ``discards`` describes the losses and the risks.
    """

    refill: Refill
    point: RecoveryPoint | None
    discards: str = ""
    source: StoredArchive | None = None
    place: Aside | None = None
    primary: str | None = None
    is_built_first: bool = False
    is_verified: bool = False


async def plan_total_loss(
    deployment: Deployment,
    cluster: Cluster,
    progress: Progress,
    *,
    force: bool,
    sources: Mapping[str, StoredArchive],
    away: Sequence[str],
) -> tuple[PlannedRefill, ...]:
    """Return a copy to fill for each instance that has none left, on a node that is not ``away``.

    Raises:
        RestoreRefused: a copy is left or away, which may have more than the archive; ``force`` gives it up.
        DeploymentError: an instance has nothing in the archive either, or the store doesn't answer.
    """
    planned = []
    for whole in cluster.instances:
        instance, absent = leave_nodes_out(whole, away), [node for node in whole.nodes if node in away]
        left = await read_copies(deployment, instance, instance.nodes)
        if left and not force:
            node = max(left, key=lambda name: lsn(left[name].position))
            raise RestoreRefused(
                f"{instance.name}: {node} has data up to {left[node].position} at least, "
                "which may be more than the archive has",
                where=cluster.name,
                hint=f"run 'tuchanka restore {cluster.name}' to start from that data, or pass --force to discard it",
                code="newer-than-archive",
            )
        source = sources.get(instance.name)
        for node in absent:
            await _permit_absence(deployment, instance, node, force=force, is_foreign=bool(source))
        point = await _resolve_end(deployment, instance, source, progress, force=force)
        losses = [f"the data on {', '.join([*left, *absent])}"] if left or absent else []
        if point.target.position:
            losses.append(f"everything after WAL position {point.target.position}, where the archive has a gap")
        discards = " and ".join(losses)
        copy = PlannedRefill(Refill(instance.name, instance.home, has_old_data=bool(left)), point, discards, source)
        planned.append(await _place_copy(deployment, instance, copy, LATEST, point.backup.size, USUAL))
    return tuple(planned)


async def _resolve_end(
    deployment: Deployment, instance: Instance, source: StoredArchive | None, progress: Progress, *, force: bool
) -> RecoveryPoint:
    """Resolve the end of the archive. With ``force``, a gap in the archived WAL counts as that end."""
    try:
        return await resolve_in(deployment, instance, source, LATEST, progress)
    except ArchiveGap as gap:
        end = gap.reachable
        if not force:
            gap.hint = f"pass --force to recover up to the gap at {end.position}, and to give up the later commits"
            raise
    return await resolve_in(deployment, instance, source, end, progress)


def leave_nodes_out(instance: Instance, away: Collection[str]) -> Instance:
    """Return the instance as it is without these nodes, or raise ``MachineError`` if it has no other node. Pure."""
    if not (nodes := tuple(node for node in instance.nodes if node not in away)):
        raise MachineError(f"no node of {instance.name} can be reached", hint=f"bring {instance.home} back")
    return replace(instance, nodes=nodes, home=instance.home if instance.home in nodes else nodes[0])


async def _permit_absence(
    deployment: Deployment, instance: Instance, node: str, *, force: bool, is_foreign: bool
) -> None:
    """Raise ``RestoreRefused`` unless the instance may be recovered while this node cannot be reached."""
    server = f"--host={deployment.topology.machine(node).address}", f"--port={instance.port}"
    ping = [f"{instance.paths.programs}/pg_isready", *server]
    hint = "bring that node back"
    if (await deployment.machine(instance.home).run(ping, user="postgres", check=False)).status != NO_RESPONSE:
        why, hint = "may still run PostgreSQL", f"{hint}, or power it off"
    elif is_foreign:
        why = "would go on with the instance's former archive"
    elif not force:
        why, hint = "may have more data than the archive", f"{hint}, or pass --force to give its data up"
    else:
        return
    what = f"{instance.name}: the node cannot be reached, and {why}"
    raise RestoreRefused(what, where=node, hint=hint, code="newer-than-archive")


async def resolve_in(
    deployment: Deployment, instance: Instance, source: StoredArchive | None, target: Target, progress: Progress
) -> RecoveryPoint:
    """Resolve the target in the instance's archive or in the ``source``, without archiving any WAL first."""
    must_be_archived(deployment, instance)
    machine, scope = deployment.machine(instance.home), Scope(source.repositories if source else ())
    await check_archive(machine, instance.paths, target, scope)
    with progress.step("target", instance.name) as note:
        return await resolve_target(machine, instance.paths, target, note, scope=scope)


async def plan_point_in_time(
    deployment: Deployment,
    instance: Instance,
    target: Target,
    options: RecoveryOptions,
    progress: Progress,
    *,
    dry_run: bool,
    source: StoredArchive | None = None,
) -> PlannedRefill:
    """Return the copy to fill; no data is changed.

    Raises:
        InputError: the archive can't have the target.
        DeploymentError: the instance isn't archived, the store doesn't answer, or the node can't hold the copy.
    """
    point: RecoveryPoint | None
    if source:
        point = await resolve_in(deployment, instance, source, target, progress)
        discards, backup_bytes = "the instance's present data", 0
    else:
        backup_bytes = await check_backups(deployment, instance, instance.home, target)
        point = await find_point(deployment, instance, instance.home, target, progress, dry_run=dry_run)
        discards = f"everything that was written after {target}"
    if point and point.version != instance.postgresql:
        what = (
            f"{instance.name} runs PostgreSQL {instance.postgresql}, but ran PostgreSQL {point.version} at {target}"
        )
        hint = f"pass '--aside {instance.home}:5499', and copy the data from that temporary server"
        raise InputError(what, hint=hint, code="target-before-backup")
    copy = PlannedRefill(Refill(instance.name, instance.home), point, discards, source)
    return await _place_copy(
        deployment, instance, copy, target, point.backup.size if point else backup_bytes, options
    )


async def check_backups(
    deployment: Deployment, instance: Instance, node: str, target: Target, scope: Scope = EVERYTHING
) -> int:
    """Refuse at once a target that no backup can lead to; return the size of the last backup before it, in bytes."""
    must_be_archived(deployment, instance)
    return (await check_archive(deployment.machine(node), instance.paths, target, scope)).size


async def find_point(
    deployment: Deployment,
    instance: Instance,
    node: str,
    target: Target,
    progress: Progress,
    *,
    dry_run: bool,
    scope: Scope = EVERYTHING,
) -> RecoveryPoint | None:
    """Resolve the target on a node. The primary archives its current WAL only if the target needs that WAL.

    A ``dry_run`` archives nothing, and returns ``None`` for such a target.
    """
    machine = deployment.machine(node)
    with progress.step("target", instance.name) as note:
        if dry_run or target.kind != "latest":
            try:
                return await resolve_target(machine, instance.paths, target, note, scope=scope)
            except (InputError, DeploymentError) as error:
                if not await _can_primary_supply(deployment, instance, error):
                    raise
            if dry_run:
                return None
        failure = await archive_current_wal(deployment, instance, note)
        try:
            return await resolve_target(machine, instance.paths, target, note, scope=scope)
        except (InputError, DeploymentError) as error:
            error.what += f", and {failure}" if failure else ""
            raise


async def _can_primary_supply(deployment: Deployment, instance: Instance, refusal: TuchankaError) -> bool:
    """Say whether a primary has unarchived WAL that may make a refused target reachable."""
    if refusal.code not in {"target-after-archive", "archive-gap"}:
        return False
    primary = await _find_primary(deployment, instance)
    if primary is None:
        return False
    if refusal.code == "archive-gap":
        list_skipped = partial(list_skipped_wal, instance=instance.name, port=instance.port)
        return ".history" in refusal.what or any(
            (await try_each(deployment.machine(primary), list_skipped))[0].values()
        )
    return True


async def archive_current_wal(deployment: Deployment, instance: Instance, note: Note) -> str:
    """Have the primary archive all its WAL, if there is a primary. Return why that has failed, or an empty text."""
    primary = await _find_primary(deployment, instance)
    if primary is None:
        return ""
    note(f"archiving the current WAL of {primary}")
    try:
        await push_all(deployment.machine(primary), primary, instance.name, instance.port)
    except TuchankaError as error:
        failure = f"the latest WAL of {primary} could not be archived ({error.what})"
        note(failure)
        return failure
    return ""


async def _find_primary(deployment: Deployment, instance: Instance) -> str | None:
    cluster = deployment.topology.cluster_with_instance(instance.name)
    return (await observe_for_decision(deployment, cluster)).instance(instance.name).primary


def is_only_current_copy(home: str, state: InstanceState, copies: Mapping[str, ControlData]) -> bool:
    """Say whether the home node has data that no other node has; ``copies`` are those that could be started. Pure."""
    if home not in copies:
        return False
    if state.primary:
        return state.primary == home and not any(copy.state == "streaming" for copy in state.copies)
    # A primary that has crashed has WAL beyond the position in its control file.
    ranks = {node: (data.timeline, data.crashed, lsn(data.position)) for node, data in copies.items()}
    return all(rank < ranks[home] for node, rank in ranks.items() if node != home)


# Temporary slots are those of initial copies.
OUTSIDE = """
select (select coalesce(string_agg(subname, ', ' order by subname), '') from pg_subscription)
    || '|' || (select coalesce(string_agg(slot_name, ', ' order by slot_name), '')
        from pg_replication_slots where slot_type = 'logical' and not temporary)
"""


async def stays_behind(machine: Runner, port: int) -> tuple[str, ...]:
    """Return a line for each thing outside of the instance that doesn't go back with it, as its primary knows it."""
    answer = (await psql(machine, port, OUTSIDE)).stdout.strip()
    subscriptions, _, slots = answer.partition("|")
    return (
        *([f"the subscriptions {subscriptions} will not receive the discarded rows again"] if subscriptions else ()),
        *([f"the logical slots {slots} will be dropped, so their consumers must be reinitialised"] if slots else ()),
    )


async def _place_copy(
    deployment: Deployment,
    instance: Instance,
    copy: PlannedRefill,
    target: Target,
    backup_bytes: int,
    options: RecoveryOptions,
) -> PlannedRefill:
    """Choose the node and the order of the steps, so that the old data and the service outlast a failure."""
    cluster, place = deployment.topology.cluster_with_instance(instance.name), None
    state = await stack_of(cluster).observe(deployment, cluster)
    reachable = replace(instance, nodes=(*_list_reachable(state, instance, instance.home),))
    copies = await read_copies(deployment, instance, reachable.nodes)
    if copies and not options.is_in_place:
        fixed = copy.point if copy.source or target.kind != "latest" else None
        place = await choose_place(deployment, reachable, fixed, backup_bytes)
    node = place.node if place else instance.home
    await check_node(deployment.machine(node), instance, 0 if place else backup_bytes)
    copy = replace(copy, refill=replace(copy.refill, node=node), place=place)
    return order_steps(copy, target, options, state.instance(instance.name), copies)


def order_steps(
    copy: PlannedRefill,
    target: Target,
    options: RecoveryOptions,
    state: InstanceState,
    copies: Mapping[str, ControlData],
) -> PlannedRefill:
    """Decide what precedes the stop, and say what that costs. Pure.

    The end of the own archive moves until the primary has stopped, so that copy can't be built first. The other
    copies are put aside afterwards if they may be further than the archive, or of another system.
    """
    name, node, keeps_serving = copy.refill.instance, copy.refill.node, state.primary and not options.stops_clients
    is_built_first = bool(copy.place) and not options.stops_clients and bool(copy.source or target.kind != "latest")
    is_verified = not is_built_first and bool(keeps_serving or (copy.place is None and node in copies))
    is_alone, discards = bool(copy.source) or replace(target, backup="") == LATEST, copy.discards
    if keeps_serving and target.kind != "latest":
        discards += ", including the commits during the recovery (--stop-clients stops the clients at once)"
    if state.primary and not is_built_first:
        discards += f"; {name} does not serve while its backup is restored"
    if copy.place is None and is_only_current_copy(node, state, copies):
        discards += f"; if the recovery fails, the only current copy is lost, because {node} has no space to keep it"
    elif copy.place is None and node in copies:
        discards += f"; the data on {node} is overwritten, so after a failure {name} stays down until it is restored"
    copy = replace(copy, is_built_first=is_built_first, is_verified=is_verified, primary=state.primary)
    return replace(copy, refill=replace(copy.refill, alone=is_alone), discards=discards)


def _list_reachable(state: ClusterState, instance: Instance, node: str) -> list[str]:
    """Return ``node``, and the instance's other nodes that answer."""
    away = {other.name for other in state.nodes if other.power == "off" or other.silent} - {node}
    return [other for other in instance.nodes if other not in away]


async def abandon_recoveries(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> None:
    """Remove what failed or interrupted recoveries have left on a node, so that the old data can go on.

    Raises:
        DeploymentError: no node that answers has the old data.
    """
    machine = deployment.machine(node)
    for instance in cluster.instances:
        paths = instance.paths
        if node not in instance.nodes:
            continue
        is_marked = (await machine.run(["test", "-e", paths.rewinding], check=False)).status == 0
        if not (is_marked or await has_old_data(machine, paths)):
            continue
        reachable = _list_reachable(await stack_of(cluster).observe(deployment, cluster), instance, node)
        if not await read_copies(deployment, instance, reachable):
            what = f"the recovery of {instance.name} has not finished, and no other node that answers has a copy"
            raise DeploymentError(what, where=node, hint="repeat the recovery", code="no-usable-data")
        note(f"removing the unfinished recovery of {instance.name} from {node}")
        await abandon_recovery(machine, paths)


async def read_copies(deployment: Deployment, instance: Instance, nodes: Sequence[str]) -> dict[str, ControlData]:
    """Return node → control data, for the copies that could be started, or that a recovery has set aside."""

    async def show(machine: Node) -> str:
        paths = await locate_copy(machine, instance.paths)
        command = ["sh", "-c", CONTROL, "control", paths.rewinding, paths.programs, paths.data]
        return (await machine.run(command, user="postgres")).stdout.strip()

    shown = zip(nodes, await together(*(show(deployment.machine(node)) for node in nodes)), strict=True)
    return {node: parse_controldata(text, where=node) for node, text in shown if text}


async def put_others_aside(deployment: Deployment, instance: Instance, filled: str, paths: InstancePaths) -> None:
    """Put what other nodes have aside: on the same timeline it could be further than what the archive had."""

    async def one(node: Node) -> None:
        # A run that was killed after this has left no data, and its data as the old.
        if (await node.run(["test", "-e", paths.data], check=False)).status == 0:
            await handle(node, paths, "drop-old")
        await handle(node, paths, "put-aside")
        await storage.remove(node, paths.rewinding)

    await together(*(one(deployment.machine(name)) for name in instance.nodes if name != filled))
