"""Plans a recovery from the archive: which copy gets the data, up to where, and in which order. Changes no data.

``refiller`` carries the plan out, and ``Stack.plan_swap`` has the steps that stop and start the instance around it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Self

from tuchanka.base.errors import InputError, RestoreRefused
from tuchanka.base.runner import Runner
from tuchanka.cluster.archive.copies import leave_nodes_out, list_reachable, read_copies
from tuchanka.cluster.archive.placement import check_node, choose_place
from tuchanka.cluster.archive.targets import check_backups, find_point, resolve_archived_target
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state import InstanceState
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.owner import StoredArchive
from tuchanka.node.archive.resolve import ArchiveGap
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.postgres.controldata import ControlData, lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

NO_RESPONSE = 2
"""The exit status of pg_isready."""


@dataclass(frozen=True, slots=True)
class RecoveryOptions:
    """The administrator's choices: another deployment's archive, a stop at once, and no second copy.

    If ``stops_clients`` is ``None``, the target decides; see ``settle_stop``.
    """

    archive_path: str = ""
    stops_clients: bool | None = None
    is_in_place: bool = False

    def settle_stop(self, target: Target) -> Self:
        """Return the options with ``stops_clients`` set, which stops the service before the recovery begins.

        Unless it was given, it is true if further commits would be lost: for any target but the own archive's end.
        """
        keeps_new_commits = replace(target, backup="") == LATEST and not self.archive_path
        return replace(self, stops_clients=not keeps_new_commits) if self.stops_clients is None else self


DEFAULT_OPTIONS = RecoveryOptions()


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
    """Plan the recovery of each instance to the end of its archive, without the unreachable nodes ``away``.

    ``sources`` maps an instance to another deployment's archive, which is used instead of its own.

    Raises:
        RestoreRefused: a remaining or unreachable copy may have more than the archive; ``force`` gives it up.
        DeploymentError: an instance has nothing in the archive either, or the store doesn't answer.
    """
    planned = []
    for full_instance in cluster.instances:
        instance = leave_nodes_out(full_instance, away)
        absent = [node for node in full_instance.nodes if node in away]
        copies = await read_copies(deployment, instance, instance.nodes)
        if not force:
            _refuse_remaining_copies(cluster, instance, copies)
        source = sources.get(instance.name)
        for node in absent:
            await _check_absent_node(deployment, instance, node, force=force, is_foreign=bool(source))
        point = await _resolve_end(deployment, instance, source, progress, force=force)
        discards = _describe_total_loss([*copies, *absent], point)
        copy = PlannedRefill(Refill(instance.name, instance.home, has_old_data=bool(copies)), point, discards, source)
        planned.append(await _place_copy(deployment, instance, copy, LATEST, point.backup.size, DEFAULT_OPTIONS))
    return tuple(planned)


def _refuse_remaining_copies(cluster: Cluster, instance: Instance, copies: Mapping[str, ControlData]) -> None:
    """Raise ``RestoreRefused`` if any node still has a copy, because that copy may be further than the archive."""
    if copies:
        node = max(copies, key=lambda name: lsn(copies[name].position))
        raise RestoreRefused(
            f"{instance.name}: {node} has data up to {copies[node].position} at least, "
            "which may be more than the archive has",
            where=cluster.name,
            hint=f"run 'tuchanka restore {cluster.name}' to start from that data, or pass --force to discard it",
            code="newer-than-archive",
        )


def _describe_total_loss(nodes: Sequence[str], point: RecoveryPoint) -> str:
    """Say what a recovery to the end of the archive gives up: these nodes' data, and the WAL after a gap."""
    losses = [f"the data on {', '.join(nodes)}"] if nodes else []
    if point.target.position:
        losses.append(f"everything after WAL position {point.target.position}, where the archive has a gap")
    return " and ".join(losses)


async def _resolve_end(
    deployment: Deployment, instance: Instance, source: StoredArchive | None, progress: Progress, *, force: bool
) -> RecoveryPoint:
    """Return the recovery point at the archive's end. A gap in the WAL raises, or with ``force`` is that end."""
    try:
        return await resolve_archived_target(deployment, instance, source, LATEST, progress)
    except ArchiveGap as gap:
        end = gap.reachable
        if not force:
            gap.hint = f"pass --force to recover up to the gap at {end.position}, and to give up the later commits"
            raise
    return await resolve_archived_target(deployment, instance, source, end, progress)


async def _check_absent_node(
    deployment: Deployment, instance: Instance, node: str, *, force: bool, is_foreign: bool
) -> None:
    """Raise ``RestoreRefused`` unless the instance may be recovered while this node cannot be reached.

    That needs no PostgreSQL answering there, ``force``, and a source that is not another deployment's
    (``is_foreign``).
    """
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
    """Plan the recovery of an instance to a target in its own archive, or in the archive ``source``.

    Raises:
        InputError: the archive can't have the target.
        DeploymentError: the instance isn't archived, the store doesn't answer, or the node can't hold the copy.
    """
    point: RecoveryPoint | None
    if source:
        point = await resolve_archived_target(deployment, instance, source, target, progress)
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


def is_only_current_copy(home: str, state: InstanceState, copies: Mapping[str, ControlData]) -> bool:
    """Return whether node ``home`` has data that all others lack; ``copies`` are the startable ones. Pure."""
    if home not in copies:
        return False
    if state.primary:
        return state.primary == home and not any(copy.state == "streaming" for copy in state.copies)
    # A primary that has crashed has WAL beyond the position in its control file.
    ranks = {node: (data.timeline, data.crashed, lsn(data.position)) for node, data in copies.items()}
    return all(rank < ranks[home] for node, rank in ranks.items() if node != home)


# Temporary slots are those of initial copies.
SUBSCRIPTIONS_AND_SLOTS = """
select (select coalesce(string_agg(subname, ', ' order by subname), '') from pg_subscription)
    || '|' || (select coalesce(string_agg(slot_name, ', ' order by slot_name), '')
        from pg_replication_slots where slot_type = 'logical' and not temporary)
"""


async def list_external_effects(machine: Runner, port: int) -> tuple[str, ...]:
    """Ask a primary for the subscriptions and logical slots that a recovery breaks; return the warnings."""
    answer = (await psql(machine, port, SUBSCRIPTIONS_AND_SLOTS)).stdout.strip()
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
    """Return the recovery plan ``copy`` with its node, directory and order of steps; raise if the node is unfit.

    They are chosen so that the old data and the service outlast a failed recovery, if the backup fits beside the
    data.
    """
    cluster, place = deployment.topology.cluster_with_instance(instance.name), None
    state = await stack_of(cluster).observe(deployment, cluster)
    reachable = replace(instance, nodes=(*list_reachable(state, instance, instance.home),))
    copies = await read_copies(deployment, instance, reachable.nodes)
    if copies and not options.is_in_place:
        fixed_point = copy.point if copy.source or target.kind != "latest" else None
        place = await choose_place(deployment, reachable, fixed_point, backup_bytes)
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
    """Return the recovery plan ``copy`` with its order of steps, and with its risks added to ``discards``. Pure.

    The new copy is built before the instance stops, or else its archived files may be verified first. The end of the
    instance's own archive moves until the primary has stopped, so such a copy can't be built first. The other nodes'
    data is set aside afterwards (``alone``) if it may be further than the archive, or of another system. ``copies``
    maps each node with startable data to its control data.
    """
    has_fixed_target = bool(copy.source) or target.kind != "latest"
    is_built_first = bool(copy.place) and has_fixed_target and not options.stops_clients
    keeps_serving = bool(state.primary) and not options.stops_clients
    overwrites_data = copy.place is None and copy.refill.node in copies
    is_alone = bool(copy.source) or replace(target, backup="") == LATEST
    copy = replace(
        copy,
        refill=replace(copy.refill, alone=is_alone),
        primary=state.primary,
        is_built_first=is_built_first,
        is_verified=not is_built_first and (keeps_serving or overwrites_data),
    )
    if keeps_serving and target.kind != "latest":
        lost = ", including the commits during the recovery"
        copy = replace(copy, discards=copy.discards + lost)
    return replace(copy, discards="; ".join((copy.discards, *_describe_risks(copy, state, copies))))


def _describe_risks(copy: PlannedRefill, state: InstanceState, copies: Mapping[str, ControlData]) -> Iterator[str]:
    """Yield a clause for the downtime of a planned recovery, and for what its failure would cost. Pure."""
    name, node = copy.refill.instance, copy.refill.node
    if state.primary and not copy.is_built_first:
        yield f"{name} does not serve while its backup is restored"
    if copy.place is None and is_only_current_copy(node, state, copies):
        yield f"if the recovery fails, the only current copy is lost, because {node} has no space to keep it"
    elif copy.place is None and node in copies:
        yield f"the data on {node} is overwritten, so after a failure {name} stays down until it is restored"
