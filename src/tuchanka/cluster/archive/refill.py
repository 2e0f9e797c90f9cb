"""Which copies are filled from an archive, and up to where: an earlier time, or the end where no copy is left.

What happens around that is the stack's: ``Stack.start_from_archive``.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError, InputError, MachineError, RestoreRefused, TuchankaError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.backup import list_skipped_wal, must_be_archived, push_all
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.contract.stack import observe_for_decision, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.state import ClusterState, InstanceState
from tuchanka.machines.base import Node
from tuchanka.node.archive.owner import ArchiveReader, StoredArchive
from tuchanka.node.archive.paths import FETCH
from tuchanka.node.archive.pgbackrest import CHOICE
from tuchanka.node.archive.recovery import BEGUN, RESTORED
from tuchanka.node.archive.resolve import check_archive, resolve_target
from tuchanka.node.archive.restore import (
    RESERVE_BYTES,
    Recovered,
    abandon_recovery,
    has_old_data,
    locate_copy,
    refill,
)
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.archive.timelines import list_histories
from tuchanka.node.postgres import storage, trial_start
from tuchanka.node.postgres.controldata import ControlData, lsn, parse_controldata
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import psql
from tuchanka.services.archive.service import read_resource
from tuchanka.topology.types import Cluster, Instance

# Only a copy that is half changed, or lacks a whole control file, is none. Any other failure leaves that unknown.
CONTROL = """
[ ! -e "$1" ] && [ -s "$3/global/pg_control" ] || exit 0
bytes=$(stat -c %s "$3/global/pg_control") || exit
[ "$bytes" -lt 512 ] || LC_ALL=C "$2/pg_controldata" -D "$3"
"""
NO_RESPONSE = 2
"""The exit status of pg_isready."""
USABLE = BEGUN + ' || test -z "$(ls -A "$1" 2>/dev/null)"'
# What is free there, and what the data has that is changed.
ROOM = """
folder=$1; while [ ! -e "$folder" ]; do folder=${folder%/*}; done
df -B1 --output=avail "$folder" | tail -n 1
du -scB1 "$1" 2>/dev/null | tail -n 1
"""


@dataclass(frozen=True, slots=True)
class PlannedRefill:
    """A ``refill`` and its ``point``, which is ``None`` in a dry run whose target has not been archived yet."""

    refill: Refill
    point: RecoveryPoint | None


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
        point = await resolve_in(deployment, instance, source, LATEST, progress)
        discards = f"the data on {', '.join([*left, *absent])}" if left or absent else ""
        plan = await _plan(deployment, instance, LATEST, point, point.backup.size, discards, is_foreign=bool(source))
        planned.append(replace(plan, refill=replace(plan.refill, has_old_data=bool(left))))
    return tuple(planned)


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
    home = deployment.machine(instance.home)
    machine = ArchiveReader(home, source.path) if source else home
    await check_archive(machine, instance.name, target)
    with progress.step("target", instance.name) as note:
        return await resolve_target(machine, instance.paths, target, note)


async def plan_point_in_time(
    deployment: Deployment,
    instance: Instance,
    target: Target,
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
    if source:
        found = await resolve_in(deployment, instance, source, target, progress)
        discards = "the instance's present data"
        return await _plan(deployment, instance, target, found, found.backup.size, discards, is_foreign=True)
    backup_bytes = await check_backups(deployment, instance, instance.home, target)
    point = await find_point(deployment, instance, instance.home, target, progress, dry_run=dry_run)
    discards = f"everything that was written after {target}"
    return await _plan(deployment, instance, target, point, point.backup.size if point else backup_bytes, discards)


async def check_backups(deployment: Deployment, instance: Instance, node: str, target: Target) -> int:
    """Refuse at once a target that no backup can lead to; return the size of the last backup before it, in bytes."""
    must_be_archived(deployment, instance)
    return (await check_archive(deployment.machine(node), instance.name, target)).size


async def find_point(
    deployment: Deployment, instance: Instance, node: str, target: Target, progress: Progress, *, dry_run: bool
) -> RecoveryPoint | None:
    """Resolve the target on a node. The primary archives its current WAL only if the target needs that WAL.

    A ``dry_run`` archives nothing, and returns ``None`` for such a target.
    """
    machine = deployment.machine(node)
    with progress.step("target", instance.name) as note:
        if dry_run or target.kind != "latest":
            try:
                return await resolve_target(machine, instance.paths, target, note)
            except (InputError, DeploymentError) as error:
                if not await _can_primary_supply(deployment, instance, error):
                    raise
            if dry_run:
                return None
        failure = await archive_current_wal(deployment, instance, note)
        try:
            return await resolve_target(machine, instance.paths, target, note)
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
        return bool(await list_skipped_wal(deployment.machine(primary), instance.name, instance.port))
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


async def _check_node(machine: Node, instance: Instance, backup_bytes: int) -> bool:
    """Refuse a node that could not hold or start the copy; return whether the old data fits beside the copy."""
    node, paths = machine.name, instance.paths
    await storage.run_as_root(machine, "mount", paths.storage)
    done = await machine.run(["sh", "-c", USABLE, "usable", paths.data], check=False)
    if done.status != 0:
        # Whose files they are isn't known.
        what = f"{paths.data} isn't empty, and isn't a data directory"
        raise DeploymentError(what, where=node, hint="move that directory away", code="directory-not-empty")
    shown = await run_long(
        machine, ["sh", "-c", ROOM, "room", paths.data], what="the measurement of the data's size", check=False
    )
    free, used = (int(line.split()[0]) for line in shown.stdout.splitlines())
    if free + used < backup_bytes + RESERVE_BYTES:
        raise DeploymentError(
            f"the backup needs {size(backup_bytes)}, "
            f"but only {size(free + used)} would be free after deleting the old data",
            where=node,
            hint="free disk space",
            code="no-space",
        )
    if said := await trial_start.refusal(machine, paths):
        raise DeploymentError(
            f"{instance.name} can't start: {said}",
            where=node,
            hint="correct the cause on that node, then repeat the command",
        )
    return free >= backup_bytes + RESERVE_BYTES


async def _plan(
    deployment: Deployment,
    instance: Instance,
    target: Target,
    point: RecoveryPoint | None,
    backup_bytes: int,
    discards: str,
    *,
    is_foreign: bool = False,
) -> PlannedRefill:
    """Plan the recovery on the home node, so that the old data outlasts a failure, there or on another node.

    The other copies are put aside afterwards if they may be further than the archive, or of another system.
    """
    is_alone = is_foreign or target == LATEST
    node, paths = instance.home, instance.paths
    machine, cluster = deployment.machine(node), deployment.topology.cluster_with_instance(instance.name)
    has_space = await _check_node(machine, instance, backup_bytes)
    state = await stack_of(cluster).observe(deployment, cluster)
    copies = await read_copies(deployment, instance, _list_reachable(state, instance, node))
    is_only = is_only_current_copy(node, state.instance(instance.name), copies)
    is_at_risk = is_only and not has_space

    async def fill(note: Note) -> Recovered:
        try:
            # The end of the archive moves until the primary has stopped.
            final = point if point and target.kind != "latest" else await resolve_target(machine, paths, target, note)
            if not is_alone:
                newest = max(final.newest_timeline, await _find_newest_timeline(deployment, instance))
                final = replace(final, newest_timeline=newest)
            return await refill(
                machine, paths, instance.port, final, note, keeps_old=is_only and has_space, is_foreign=is_foreign
            )
        except TuchankaError as error:
            if discards and not is_at_risk:
                back = f"to go on with the old data instead, run 'tuchanka restore {cluster.name}'"
                error.hint = f"{error.hint or 'repeat the command'}; {back}"
            raise

    if is_at_risk:
        discards += f"; if the recovery fails, the only current copy is lost, because {node} has no space to keep it"
    copy = Refill(instance.name, node, str(target), fill, alone=is_alone, discards=discards)
    return PlannedRefill(copy, point)


def _list_reachable(state: ClusterState, instance: Instance, node: str) -> list[str]:
    """Return ``node``, and the instance's other nodes that answer."""
    away = {other.name for other in state.nodes if other.power == "off" or other.silent} - {node}
    return [other for other in instance.nodes if other not in away]


async def update_restore_command(machine: Node) -> None:
    """Replace a ``restore_command`` of tuchanka 0.3.0 or earlier, with which a foreign timeline prevents any start.

    ``apply`` cannot do that for a cluster without a primary.
    """
    if (await machine.run(["grep", "-Fc", CHOICE, FETCH], check=False)).stdout.strip() == "0":
        await machine.put({FETCH: File(read_resource("fetch.pl"), mode=0o755)})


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


async def _find_newest_timeline(deployment: Deployment, instance: Instance) -> int:
    """Return the highest timeline that a node knows, which an archive that can't be written may lack."""
    data = instance.paths.data

    async def list_known(machine: Runner) -> list[int]:
        # An interrupted recovery may have ended its replay unattended, and its own timeline is still new.
        is_recovering = (await machine.run(["test", "-e", f"{data}/{RESTORED}"], check=False)).status == 0
        return [] if is_recovering else await list_histories(machine, data)

    histories = await together(*(list_known(deployment.machine(node)) for node in instance.nodes))
    return max((timeline for timelines in histories for timeline in timelines), default=1)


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
