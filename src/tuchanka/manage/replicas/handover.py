"""Makes sure that the cluster has ended before a replica takes its place: by stopping it, or by asking around."""

import asyncio
import time
from contextlib import suppress
from datetime import UTC, datetime

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.quoting import literal
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.base import Node
from tuchanka.manage.operations.up import stop_cluster
from tuchanka.manage.replicas.keepers import read_mark, write_mark
from tuchanka.manage.replicas.marks import OLD_AUTHORITY, list_answering
from tuchanka.node.archive import contents
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import WITHOUT_STREAMING, make_standby
from tuchanka.node.replica import files
from tuchanka.node.replica.server import ReplicaSeen, observe_server
from tuchanka.node.restore.copy_facts import inspect_copy
from tuchanka.node.restore.node_state import ask
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.replica_files import render_conninfo
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.types import Instance

REPLAY_S, LAST_WAL_S, SETTLE_S = 90.0, 1.0, 10.0
LOGICAL_SLOTS = "select slot_name from pg_replication_slots where slot_type = 'logical' and not temporary"
RELOAD = "select pg_reload_conf();\n"


async def _observe(servers: Servers, name: str, instance: Instance) -> ReplicaSeen:
    return await observe_server(servers.machine(name), describe_copy(servers.topology, instance, name))


async def _wait_for_replay(servers: Servers, name: str, instance: Instance, position: int, seconds: float) -> None:
    left = position

    async def has_replayed() -> bool:
        nonlocal left
        left = position - lsn((await _observe(servers, name, instance)).replayed)
        return left <= 0

    what = f"the replay of {instance.name} up to {position_text(position)} on {name}"
    hint = "run 'tuchanka replicas' for the cause, and repeat the command; 'tuchanka up' cancels the detach"
    await wait_until(has_replayed, deadline_s=seconds, what=what, remaining=lambda: {name: left}, hint=hint)


# --- A planned detach


async def is_stopping(servers: Servers, name: str) -> bool:
    """Say whether an interrupted detach has marked every node. Each node has to answer."""
    nodes = servers.nodes(servers.topology.find_replica(name)[0])
    marks = {*await together(*(read_mark(node, files.SUPERSEDED) for node in nodes))}
    for other in marks - {"", name}:
        what, hint = f"the detach of {other} has begun", "complete that detach, or cancel it with 'tuchanka up'"
        raise DeploymentError(what, where=name, hint=hint, code="superseded")
    return marks == {name}


async def check_planned(servers: Servers, name: str) -> list[str]:
    """Refuse a replica that does not stream, and return what the detach loses."""
    cluster, losses = servers.topology.find_replica(name)[0], list[str]()
    for instance in () if await is_stopping(servers, name) else cluster.instances:
        primary = servers.machine(await find_primary_node(servers, cluster, instance))
        if not (await _observe(servers, name, instance)).streams:
            what, hint = f"{instance.name} does not stream from the primary", "run 'tuchanka replicas' for the cause"
            raise DeploymentError(what, where=name, hint=hint, code="not-streaming")
        slots = (await psql(primary, instance.port, LOGICAL_SLOTS)).stdout.split()
        losses += (f"{instance.name}: the logical slot {slot} is lost; reinitialise its consumer" for slot in slots)
    return losses


async def hand_over(servers: Servers, name: str, progress: Progress) -> None:
    """Stop the cluster for good, and return when the replica has replayed all of its WAL."""
    cluster = servers.topology.find_replica(name)[0]
    with progress.step("catch up", name):
        for instance in () if await is_stopping(servers, name) else cluster.instances:
            primary = servers.machine(await find_primary_node(servers, cluster, instance))
            await checkpoint(primary, instance.paths, instance.port)
            position = (await psql(primary, instance.port, "select pg_current_wal_flush_lsn()")).stdout
            await _wait_for_replay(servers, name, instance, lsn(position.strip()), REPLAY_S)
            await checkpoint(servers.machine(name), instance.paths, instance.port)
    await write_mark(servers.machine(name), files.DETACHING, "planned")
    await together(*(write_mark(node, files.SUPERSEDED, name) for node in servers.nodes(cluster)))
    await stop_cluster(servers, cluster, progress)
    with progress.step("last WAL", name):
        await together(*(_transfer_last_wal(servers, name, instance) for instance in cluster.instances))


async def _find_end(node: Node, instance: Instance) -> tuple[int, int, str]:
    """Stop a copy, and return its timeline, an LSN within its last record, and its node."""
    await pg_ctl.stop(node, instance.paths, check=False)
    copy = await inspect_copy(node, instance.paths)
    if copy.server_runs or copy.data is None or copy.log.last is None:
        what, hint = f"the end of the WAL of {instance.name} is unknown", "run 'tuchanka up' to cancel the detach"
        raise DeploymentError(what, where=node.name, hint=hint, code="state-unknown")
    return copy.data.timeline, lsn(copy.log.last) + 1, node.name


async def _transfer_last_wal(servers: Servers, name: str, instance: Instance) -> None:
    """A primary's stop waits for no replica, so the newest copy may have to send the rest as a standby."""
    _, end, newest = max(await together(*(_find_end(servers.machine(node), instance) for node in instance.nodes)))
    with suppress(DeadlineExceeded):
        await _wait_for_replay(servers, name, instance, end, LAST_WAL_S)
        return
    node, replica = servers.machine(newest), servers.machine(name)
    conninfo = literal(render_conninfo(servers.topology, instance, name, standby=newest))
    await make_standby(node, instance.paths)
    try:
        await pg_ctl.start_to_stay(node, instance.paths, settings=WITHOUT_STREAMING, properties=())
        await psql(replica, instance.port, f"alter system set primary_conninfo = {conninfo};\n{RELOAD}")
        await _wait_for_replay(servers, name, instance, end, REPLAY_S)
    finally:
        await pg_ctl.stop(node, instance.paths, check=False)
        await psql(replica, instance.port, f"alter system reset primary_conninfo;\n{RELOAD}")


# --- A disaster


def _refuse_running(name: str, what: str) -> DeploymentError:
    hint = "omit --disaster for a detach without a loss, or switch the old nodes off"
    return DeploymentError(f"the cluster still runs: {what}", where=name, hint=hint, code="primary-running")


async def refuse_primaries(servers: Servers, name: str) -> list[Node]:
    """Refuse if a primary answers the replica or this host, and return the nodes that answer by SSH."""
    cluster, replica = servers.topology.find_replica(name)[0], servers.machine(name)
    others = tuple(
        servers.machine(other.name) for other in cluster.replicas if other.promotable and other.name != name
    )
    nodes, rivals = await together(list_answering(servers.nodes(cluster)), list_answering(others))
    for rival in rivals:
        if await read_mark(rival, OLD_AUTHORITY):
            what = f"the detached replica {rival.name} has already taken the cluster's place"
            raise DeploymentError(what, where=name, hint=f"use {rival.name}", code="superseded")
    for instance in cluster.instances:
        kept = describe_copy(servers.topology, instance, name)
        roles = [*await together(*(ask(replica, kept, node, "SHOW in_hot_standby") for node in kept.others))]
        roles += [(await psql(node, kept.port, "SHOW in_hot_standby", check=False)).stdout.strip() for node in nodes]
        if "off" in roles:
            raise _refuse_running(name, f"a primary of {instance.name} answers")
    return nodes


async def check_disaster(servers: Servers, name: str, note: Note) -> list[str]:
    """Refuse while there is any sign of a primary, and return what the detach loses."""
    nodes = await refuse_primaries(servers, name)
    losses = [f"{node.name} answers, and may have later commits than {name}" for node in nodes]
    for instance in servers.topology.find_replica(name)[0].instances:
        last = await _wait_for_last_wal(servers, name, instance, note)
        losses.append(describe_loss(instance.name, last))
    return losses


async def _read_newest_segment(replica: Node, instance: Instance) -> str:
    """Return the archive's newest segment; empty if the disaster has taken the archive, too."""
    try:
        return (await contents.info(replica, instance.name)).newest
    except Unavailable:
        return ""


async def _wait_for_last_wal(servers: Servers, name: str, instance: Instance, note: Note) -> ReplicaSeen:
    """Replay all WAL within reach. A primary that is merely cut off archives a segment within ``archive_timeout``."""
    archive, replica = servers.topology.archive if instance.archive else None, servers.machine(name)
    newest = await _read_newest_segment(replica, instance) if archive else ""
    seen, moved_at = ReplicaSeen(runs=False), time.monotonic()

    async def has_ended() -> bool:
        nonlocal seen, moved_at
        before, seen = seen, await _observe(servers, name, instance)
        if seen.replayed != before.replayed:
            moved_at = time.monotonic()
        return bool(seen.in_recovery and seen.lacks_wal) and time.monotonic() > moved_at + SETTLE_S / 2

    note("the replica replays its last WAL")
    what, hint = f"the end of the replay of {instance.name} on {name}", "run 'tuchanka replicas' for the cause"
    await wait_until(
        has_ended, deadline_s=REPLAY_S, what=what, remaining=lambda: {name: -lsn(seen.replayed)}, hint=hint
    )
    if archive and newest:
        quiet_s = max(time.time() - (seen.committed_at or time.time()), 0)
        note("waiting to see whether the archive still grows")
        await asyncio.sleep(archive.timeout_s + SETTLE_S - quiet_s)
        if await _read_newest_segment(replica, instance) > newest:
            raise _refuse_running(name, f"the archive of {instance.name} grows")
    return seen


def describe_loss(instance: str, seen: ReplicaSeen) -> str:
    """Say which commits a promotion loses. Pure."""
    when = seen.committed_at and f"{datetime.fromtimestamp(seen.committed_at, UTC):%Y-%m-%d %H:%M:%S.%f} UTC, "
    return f"{instance}: all commits after {when or ''}LSN {seen.replayed} are lost, and so are its logical slots"
