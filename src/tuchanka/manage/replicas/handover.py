"""A planned detach: stops the cluster, and gives the replica all of its WAL."""

from contextlib import suppress
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.replicas.keepers import read_mark, write_mark
from tuchanka.cluster.state_store.journal import DetachEntry
from tuchanka.machines.base import Node
from tuchanka.manage.operations.up import stop_cluster
from tuchanka.manage.procedure.tasks import STOPPED, Procedure, Task
from tuchanka.manage.replicas.promotion import commit_detach, finish_detach
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import WITHOUT_STREAMING, make_standby
from tuchanka.node.replica import files
from tuchanka.node.replica.server import observe_server
from tuchanka.node.restore.copy_facts import inspect_copy
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.replica_files import render_conninfo
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.instance import Instance

REPLAY_S, LAST_WAL_S = 90.0, 1.0
LOGICAL_SLOTS = "select slot_name from pg_replication_slots where slot_type = 'logical' and not temporary"
RELOAD = "select pg_reload_conf();\n"


async def wait_for_replay(replica: Runner, kept: KeptInstance, position: int, seconds: float) -> None:
    """Wait until a replica's server ``kept`` has replayed to the LSN ``position``; fail after ``seconds`` idle."""
    left = position

    async def has_replayed() -> bool:
        nonlocal left
        left = position - lsn((await observe_server(replica, kept)).replayed)
        return left <= 0

    what = f"the replay of {kept.name} up to {position_text(position)} on {replica.name}"
    hint = "run 'tuchanka replicas' for the cause, and repeat the command; 'tuchanka up' cancels the detach"
    await wait_until(has_replayed, deadline_s=seconds, what=what, remaining=lambda: {kept.name: left}, hint=hint)


async def is_stopping(servers: Servers, name: str) -> bool:
    """Say whether an interrupted ``detach``, the promotion of the replica ``name``, has marked all nodes superseded.

    Every node must answer. Raises ``DeploymentError`` if a node's marker file names another replica.
    """
    nodes = servers.nodes(servers.topology.find_replica(name)[0])
    marks = {*await together(*(read_mark(node, files.SUPERSEDED) for node in nodes))}
    for other in marks - {"", name}:
        what, hint = f"the detach of {other} has begun", "complete that detach, or cancel it with 'tuchanka up'"
        raise DeploymentError(what, where=name, hint=hint, code="superseded")
    return marks == {name}


async def check_planned(servers: Servers, name: str) -> list[str]:
    """Check a planned promotion of the replica ``name``: raise unless it streams; return a warning per lost slot."""
    cluster, losses = servers.topology.find_replica(name)[0], list[str]()
    for instance in () if await is_stopping(servers, name) else cluster.instances:
        primary = servers.machine(await find_primary_node(servers, cluster, instance))
        if not (await observe_server(servers.machine(name), describe_copy(servers.topology, instance, name))).streams:
            what, hint = f"{instance.name} does not stream from the primary", "run 'tuchanka replicas' for the cause"
            raise DeploymentError(what, where=name, hint=hint, code="not-streaming")
        slots = (await psql(primary, instance.port, LOGICAL_SLOTS)).stdout.split()
        losses += (f"{instance.name}: the logical slot {slot} is lost; reinitialise its consumer" for slot in slots)
    return losses


def describe_detach(servers: Servers, replica: Servers, name: str, progress: Progress) -> Procedure:
    """Return the resumable tasks by which the replica ``name`` replaces its cluster: catch up, stop it, promote.

    ``replica`` is the deployment as that replica knows it, from ``open_replica``.
    """

    async def promote() -> None:
        await commit_detach(servers, name, calls_nodes=False)
        await finish_detach(replica, name, progress)

    cluster = servers.topology.find_replica(name)[0].name
    tasks = (
        Task("catch up", partial(_catch_up, servers, name, progress), undo=("up", cluster), is_preparation=True),
        Task("stop", partial(_stop, servers, name, progress), (STOPPED,), ("up", cluster), has_control=True),
        Task("promote", promote, (STOPPED,), has_control=True),
    )
    return Procedure(DetachEntry(name), (cluster,), ("detach", name), tasks, None)


async def _catch_up(servers: Servers, name: str, progress: Progress) -> None:
    """Wait until the replica has replayed each primary's current WAL, with a checkpoint on both sides."""
    cluster = servers.topology.find_replica(name)[0]
    with progress.step("catch up", name):
        for instance in () if await is_stopping(servers, name) else cluster.instances:
            primary = servers.machine(await find_primary_node(servers, cluster, instance))
            await checkpoint(primary, instance.paths, instance.port)
            position = (await psql(primary, instance.port, "select pg_current_wal_flush_lsn()")).stdout
            kept = describe_copy(servers.topology, instance, name)
            await wait_for_replay(servers.machine(name), kept, lsn(position.strip()), REPLAY_S)
            await checkpoint(servers.machine(name), instance.paths, instance.port)


async def _stop(servers: Servers, name: str, progress: Progress) -> None:
    """Mark the nodes as superseded by the replica ``name``, stop the cluster, and wait until that has all its WAL."""
    cluster = servers.topology.find_replica(name)[0]
    await write_mark(servers.machine(name), files.DETACHING, "planned")
    await together(*(write_mark(node, files.SUPERSEDED, name) for node in servers.nodes(cluster)))
    await stop_cluster(servers, cluster, progress)
    with progress.step("last WAL", name):
        await together(*(_transfer_last_wal(servers, name, instance) for instance in cluster.instances))


async def _find_end(node: Node, instance: Instance) -> tuple[int, int, str]:
    """Stop a copy, and return its timeline, an LSN within its last record, and its node."""
    await pg_ctl.stop(node, instance.paths, check=False)
    copy = await inspect_copy(node, instance.paths)
    if copy.server_runs or copy.data is None or not copy.log.last or copy.log.may_hide(copy.log.last):
        what, hint = f"the end of the WAL of {instance.name} is unknown", "run 'tuchanka up' to cancel the detach"
        raise DeploymentError(what, where=node.name, hint=hint, code="state-unknown")
    return copy.data.timeline, lsn(copy.log.last) + 1, node.name


async def _transfer_last_wal(servers: Servers, name: str, instance: Instance) -> None:
    """Get the stopped nodes' last WAL to the replica, if need be by starting the newest copy as its upstream.

    A primary's stop waits for no replica.
    """
    _, end, newest = max(await together(*(_find_end(servers.machine(node), instance) for node in instance.nodes)))
    node, replica = servers.machine(newest), servers.machine(name)
    kept = describe_copy(servers.topology, instance, name)
    with suppress(DeadlineExceeded):
        await wait_for_replay(replica, kept, end, LAST_WAL_S)
        return
    conninfo = literal(render_conninfo(servers.topology, instance, name, standby=newest))
    await make_standby(node, instance.paths)
    try:
        await pg_ctl.start_to_stay(node, instance.paths, settings=WITHOUT_STREAMING, properties=())
        await psql(replica, instance.port, f"alter system set primary_conninfo = {conninfo};\n{RELOAD}")
        await wait_for_replay(replica, kept, end, REPLAY_S)
    finally:
        await pg_ctl.stop(node, instance.paths, check=False)
        await psql(replica, instance.port, f"alter system reset primary_conninfo;\n{RELOAD}")
