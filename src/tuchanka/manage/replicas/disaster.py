"""A detach after a disaster: looks for any sign of a primary, finds out what is lost, and promotes the replica."""

import asyncio
import time
from datetime import UTC, datetime
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, InputError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.replicas.keepers import read_mark, write_mark
from tuchanka.cluster.replicas.marks import OLD_AUTHORITY, list_answering, list_successors
from tuchanka.cluster.state_store.journal import DetachEntry
from tuchanka.machines.base import Node
from tuchanka.manage.operations.up import stop_cluster
from tuchanka.manage.procedure.tasks import Procedure, Task
from tuchanka.manage.replicas.handover import REPLAY_S, wait_for_replay
from tuchanka.manage.replicas.promotion import commit_detach, finish_detach
from tuchanka.node.archive import contents
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.recovery import read_sound_backups
from tuchanka.node.archive.resolve import resolve_target
from tuchanka.node.archive.target import LATEST
from tuchanka.node.postgres.controldata import lsn, parse_controldata
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.psql import psql
from tuchanka.node.replica.files import SUPERSEDED
from tuchanka.node.replica.rules import has_left
from tuchanka.node.replica.server import ReplicaSeen, observe_server, read_control_file
from tuchanka.node.restore.node_state import KeptInstance, ask
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.replicas import Replica

SETTLE_S, PUSH_S = 5.0, 10.0
ROLE = "SHOW in_hot_standby"
NO_RESPONSE = 2
"""The status of pg_isready without a server."""
UNGUARDED = "the old nodes do not wait for this replica, so they start a second primary if they return"
FROM_ARCHIVE = "recover from the archive (docs/emergencies.md#both-nodes-are-lost)"


def check_successor(replica: Replica, *, is_disaster: bool, force: bool) -> None:
    """Refuse a replica that may not replace its cluster; in a disaster, ``force`` allows any undelayed one. Pure."""
    if replica.promotable:
        return
    if replica.delay_s:
        what, hint = "a delayed replica can't take over", f"pass --at for a rescue, or {FROM_ARCHIVE}"
    elif not is_disaster:
        what = "is not installed as a promotable replica"
        hint = "set promotable = true and run 'tuchanka apply'; if the nodes are lost, pass --disaster"
    elif not force:
        what, hint = f"is not promotable: {UNGUARDED}", "make sure that they stay off, then add --force"
    else:
        return
    raise InputError(what, where=replica.name, hint=hint, code="unsupported")


def _refuse_running(name: str, what: str) -> DeploymentError:
    hint = "omit --disaster for a detach without a loss, or switch the old nodes off"
    return DeploymentError(f"the cluster still runs: {what}", where=name, hint=hint, code="primary-running")


async def rule_out_primary(machine: Runner, kept: KeptInstance, node: str) -> None:
    """Raise unless ``node`` has a standby or no server, as seen from ``machine``; a rejected login proves neither."""
    if machine.name == node:
        host, role = kept.paths.sockets, (await psql(machine, kept.port, ROLE, check=False)).stdout.strip()
    else:
        host, role = kept.others[node], await ask(machine, kept, node, ROLE)
    if role == "on":
        return
    if role == "off":
        raise _refuse_running(node, f"a primary of {kept.name} answers")
    ping = [f"{kept.paths.programs}/pg_isready", f"--host={host}", f"--port={kept.port}"]
    if (await machine.run(ping, user="postgres", check=False)).status != NO_RESPONSE:
        what = f"its server of {kept.name} does not tell whether it is a primary"
        raise DeploymentError(what, where=node, hint="switch that node off", code="state-unknown")


async def refuse_primaries(servers: Servers, name: str) -> tuple[list[Node], list[str]]:
    """Refuse if a primary answers; return the nodes that answer by SSH, and the other replicas that do not."""
    cluster, replica = servers.topology.find_replica(name)[0], servers.machine(name)
    others = tuple(other for other in list_successors(servers, cluster) if other.name != name)
    nodes, rivals = await together(list_answering(servers.nodes(cluster)), list_answering(others))
    for rival in rivals:
        if await read_mark(rival, OLD_AUTHORITY):
            what = f"the detached replica {rival.name} has already taken the cluster's place"
            raise DeploymentError(what, where=name, hint=f"use {rival.name}", code="superseded")
    for instance in cluster.instances:
        server = describe_copy(servers.topology, instance, name)
        await together(*(rule_out_primary(node, server, node.name) for node in nodes if node.name in server.others))
        await together(*(rule_out_primary(replica, server, node) for node in server.others))
    return nodes, [other.name for other in others if other not in rivals]


async def check_disaster(servers: Servers, name: str, note: Note, *, force: bool) -> list[str]:
    """Check the promotion of the replica ``name`` after a disaster; return a line for each certain or possible loss.

    Raises while there is any sign of a running primary. Waits for the replica's last WAL replay; ``force`` accepts
    that it lacks archived commits.
    """
    topology, replica = servers.topology, servers.machine(name)
    nodes, silent = await refuse_primaries(servers, name)
    losses = [f"{node.name} answers, and may have later commits than {name}" for node in nodes]
    losses += (f"the replica {other} does not answer; make sure that it was not detached" for other in silent)
    if not topology.find_replica(name)[1].promotable:
        losses.append(f"{name}: {UNGUARDED}; keep them off")
    for instance in topology.find_replica(name)[0].instances:
        server = describe_copy(topology, instance, name)
        if topology.archive and instance.archive:
            doubt = await drain_archive(replica, server, topology.archive.timeout_s, note, force=force)
            losses += [f"{server.name}: {doubt}"] if doubt else []
        losses.append(describe_loss(server.name, await _replay_received_wal(replica, server, note)))
    return losses


def describe_disaster(servers: Servers, name: str, progress: Progress, *, force: bool) -> Procedure:
    """Return the procedure of ``detach --disaster``; without a lock, only the replica's marker files record it."""
    cluster = servers.topology.find_replica(name)[0]
    answering: list[Node] = []

    async def inspect() -> None:  # the nodes may have returned while the question was open
        with progress.step("inspect", cluster.name):
            answering[:], _ = await refuse_primaries(servers, name)

    async def stop_old_nodes() -> None:
        for node in answering:
            await write_mark(node, SUPERSEDED, name)
            await stop_cluster(servers, cluster, progress, [node])

    tasks = (
        Task("inspect", inspect, is_preparation=True),
        Task("commit", partial(commit_detach, servers, name, calls_nodes=True)),
        Task("stop", stop_old_nodes),
        Task("promote", partial(finish_detach, servers, name, progress)),
    )
    resume = ("detach", name, "--disaster", *["--force"] * force)
    return Procedure(DetachEntry(name), (cluster.name,), resume, tasks, None, is_urgent=True)


async def drain_archive(replica: Runner, kept: KeptInstance, timeout_s: float, note: Note, *, force: bool) -> str:
    """Have the replica replay the whole archive; return why commits may still be missing, or "".

    Raise if the archive grows within ``timeout_s``, as from an isolated primary. ``force`` accepts lost commits.
    """
    try:
        newest = (await contents.choose_repository(replica, kept.name))[1].newest
    except Unavailable as error:
        return f"the archive can't be read ({error}); it may have later commits, or a primary that still writes"
    doubt = await _replay_archived_wal(replica, kept, note, force=force)
    committed_at = (await observe_server(replica, kept)).committed_at
    quiet_s = max(time.time() - committed_at, 0) if committed_at and not doubt else 0
    note("waiting to see whether the archive still grows")
    await asyncio.sleep(timeout_s + PUSH_S - quiet_s)
    if (await contents.read_any_repository(replica, kept.name)).newest > newest:
        raise _refuse_running(replica.name, f"the archive of {kept.name} grows")
    return doubt


async def _replay_archived_wal(replica: Runner, kept: KeptInstance, note: Note, *, force: bool) -> str:
    """Wait for the replay of the last archived commit; return why it may be missing, or "". ``force`` allows that."""
    try:
        point = await resolve_target(replica, kept.paths, LATEST, note)
    except (InputError, DeploymentError) as error:
        if error.code not in {"no-backup", "timeline-unreachable", "archive-gap"} and not force:
            error.hint = "repeat the command, or pass --force to give the archived commits up"
            raise
        return f"the archive may have later commits, because its end is unknown: {error.what}"
    note("the replica replays the archived WAL")
    try:
        await wait_for_replay(replica, kept, lsn(point.position) + (not point.is_end_of_backup), REPLAY_S)
    except DeadlineExceeded:
        cause = f"its replay has stalled ('journalctl -t postgres-{kept.name}')"
    else:
        if not await _has_left_archive(replica, kept):
            return ""
        cause = "it has replayed WAL that the cluster has abandoned"
    last = f"{point.kept.time} UTC" if point.kept else f"the backup {point.backup.label}"
    what = f"the replica lacks archived commits up to {last}, because {cause}"
    if force:
        return what
    hint = f"{FROM_ARCHIVE}, or pass --force to give those commits up"
    raise DeploymentError(f"{kept.name}: {what}", where=replica.name, hint=hint, code="behind-archive")


async def _has_left_archive(replica: Runner, kept: KeptInstance) -> bool:
    """Force a restartpoint, and say whether the replica has replayed past the fork of a newer archived timeline."""
    _, way = await read_sound_backups(replica, kept.name)
    # Only a restartpoint that finds no new checkpoint writes the replay's position to the control file.
    await psql_long(replica, kept.port, "checkpoint; checkpoint", what=f"the restartpoint of {kept.name}")
    data = parse_controldata(await read_control_file(replica, kept), where=replica.name)
    return data.timeline < way.timeline and has_left(way, data.timeline, data.position)


async def _replay_received_wal(replica: Runner, kept: KeptInstance, note: Note) -> ReplicaSeen:
    """Wait until the replica has replayed all WAL that it has, and return its final state."""
    seen, moved_at = ReplicaSeen(runs=False), time.monotonic()

    async def has_ended() -> bool:
        nonlocal seen, moved_at
        before, seen = seen, await observe_server(replica, kept)
        if seen.replayed != before.replayed:
            moved_at = time.monotonic()
        return bool(seen.in_recovery and seen.lacks_wal) and time.monotonic() > moved_at + SETTLE_S

    note("the replica replays its last WAL")
    what, hint = f"the end of the replay of {kept.name} on {replica.name}", "run 'tuchanka replicas' for the cause"
    await wait_until(
        has_ended, deadline_s=REPLAY_S, what=what, remaining=lambda: {kept.name: -lsn(seen.replayed)}, hint=hint
    )
    return seen


def describe_loss(instance: str, seen: ReplicaSeen) -> str:
    """Return the warning that names the commits which the promotion of a replica loses. Pure."""
    when = seen.committed_at and f"{datetime.fromtimestamp(seen.committed_at, UTC):%Y-%m-%d %H:%M:%S.%f} UTC, "
    return f"{instance}: all commits after {when or ''}LSN {seen.replayed} are lost, and so are its logical slots"
