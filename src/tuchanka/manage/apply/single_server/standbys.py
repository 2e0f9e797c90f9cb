"""Copies a single server to the other nodes, and runs the copies as its standbys until the stack takes them over."""

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.quoting import literal
from tuchanka.base.sizes import size
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.health import BUSY_LAG_BYTES, BUSY_LAG_S, CAUGHT_UP_BYTES
from tuchanka.machines.base import Node
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies
from tuchanka.manage.apply.single_server.exchange import OF_CLUSTER, join_names, restart_as
from tuchanka.node.postgres import data_files, pg_ctl
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import is_standby
from tuchanka.node.postgres.replicator import refusal, tls_options
from tuchanka.node.postgres.work_unit import wait_for_work
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.stacks.common.instance import refuse_data
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance

STILL_S = 60.0
# Arguments: postgresql.auto.conf, the pattern of the parameters that leave it, and the line that it gets.
FOLLOW = """\
sed -i -E "/^\\s*($2)\\s*=/Id" "$1"
echo "$3" >> "$1"
touch "${1%/*}/standby.signal"
sync "$1" "${1%/*}"
"""


def record_copy(deployment: Deployment, instance: Instance, node: str) -> None:
    """Record that the node's data directory is our copy of the standalone server, which we may stop or delete."""
    changes.record_note(deployment.path, "copy", f"{instance.name}.{node}", instance.paths.data)


def is_copy_begun(deployment: Deployment, instance: Instance, node: str) -> bool:
    """Say whether the node's data directory is recorded as our copy of the standalone server (``data_from``).

    No other directory is ever stopped or deleted during the takeover.
    """
    noted = changes.read_note(deployment.path, "copy", f"{instance.name}.{node}")
    return node != instance.data_from and noted == instance.paths.data


def has_replica(instance: Instance, node: str) -> bool:
    """Say whether the node had a hand-made replica, whose data directory the cluster keeps. Pure."""
    return instance.inherited is not None and node in instance.inherited.replicas


async def refuse_other_data(deployment: Deployment, instance: Instance, node: str) -> None:
    """Refuse a node whose directories have anything but a replica, or a copy that an earlier ``apply`` has begun.

    Raises:
        DeploymentError: they have other files.
    """
    if not (is_copy_begun(deployment, instance, node) or has_replica(instance, node)):
        await refuse_data(deployment.machine(node), instance.paths)
    elif not await _is_half_deleted(deployment.machine(node), instance):
        await copies.refuse_foreign_data(deployment, instance, node, (str(instance.data_from),))


async def _is_half_deleted(machine: Node, instance: Instance) -> bool:
    """Say whether a deletion of the instance's data directory was interrupted, which leaves a marker file."""
    return not (await machine.run(["test", "-e", f"{instance.paths.data}/deleted"], check=False)).status


async def end_following(machine: Node, instance: Instance) -> None:
    """Leave it to the stack which server a standby follows. Either stack does the same when it starts a server."""
    await psql(
        machine, instance.port, "alter system reset primary_conninfo;\nselect pg_reload_conf();\n", check=False
    )


async def make_standby(
    deployment: Deployment, instance: Instance, node: str, overruled: list[str], progress: Progress
) -> None:
    """Make a node a standby of the standalone server: copy the data if needed, start it, and let it catch up.

    An existing replica is reused, and a copy that lacks WAL is taken again. The ``overruled`` parameters are removed
    from the standby's postgresql.auto.conf.

    Raises:
        DeploymentError, DeadlineExceeded: the node is refused, or its copy doesn't follow the server.
    """
    machine, paths = deployment.machine(node), instance.paths
    with progress.step("copy", node) as note:
        await _copy(deployment, instance, node, note)
    if instance.inherited and has_replica(instance, node):
        with progress.step("hand over", node):
            if not await is_standby(machine, instance.paths):
                hint = "stop that server, move its data away, and run apply again"
                raise DeploymentError("its replica has been promoted", where=node, hint=hint, code="foreign-data")
            record_copy(deployment, instance, node)
            await restart_as(deployment, instance, instance.inherited, "cluster", replica=node)
        await _follow(deployment, instance, node, overruled, progress)
        return
    try:
        await _follow(deployment, instance, node, overruled, progress)
    except DeadlineExceeded:
        if not (is_copy_begun(deployment, instance, node) and await _lacks_wal(deployment, instance, node)):
            raise
        with progress.step("copy", node) as note:
            note("the server no longer has the WAL for the earlier copy")
            await pg_ctl.stop(machine, paths)
            await data_files.handle(machine, paths, "delete")
            await _copy(deployment, instance, node, note)
        await _follow(deployment, instance, node, overruled, progress)


async def _copy(deployment: Deployment, instance: Instance, node: str, note: Note) -> None:
    """Take a base backup of the standalone server on a node that has no copy yet; refuse foreign data there."""
    machine, paths, source = deployment.machine(node), instance.paths, str(instance.data_from)
    address = str(deployment.topology.machine(source).address)
    await wait_for_work(machine, paths, note)
    await refuse_other_data(deployment, instance, node)
    if await _is_half_deleted(machine, instance):
        await data_files.handle(machine, paths, "delete")
    if why := await refusal(machine, address, instance.port, paths):
        hint = f"see the server's log on {source}"
        raise DeploymentError(f"can't replicate from {source}: {why}", where=node, hint=hint)
    if not await copies.read_system_identifier(machine, paths):
        record_copy(deployment, instance, node)
        await checkpoint(deployment.machine(source), paths, instance.port)
        await base_backup(machine, paths, address, instance.port, note=note)


async def _follow(
    deployment: Deployment, instance: Instance, node: str, overruled: list[str], progress: Progress
) -> None:
    """Run the node's copy as a standby of the standalone server, and wait until it has caught up.

    The ``overruled`` parameters are removed from its postgresql.auto.conf.
    """
    machine, paths, topology = deployment.machine(node), instance.paths, deployment.topology
    with progress.step("catch up", node) as note:
        source = (
            f"host={topology.machine(str(instance.data_from)).address} port={instance.port} user={paths.replicator} "
            f"passfile={paths.pgpass} application_name={node}{await tls_options(machine, paths)}"
        )
        system, names = f"{paths.data}/postgresql.auto.conf", join_names([*overruled, *OF_CLUSTER])
        argv = ["sh", "-ec", FOLLOW, "follow", system, names, f"primary_conninfo = '{source}'"]
        await machine.run(argv, user="postgres")
        if await pg_ctl.port(machine, paths):
            await machine.run([f"{paths.programs}/pg_ctl", "reload", "-s", "-D", paths.data], user="postgres")
        else:
            await pg_ctl.stop(machine, paths, check=False)  # removes the PID file of a crash
            options = handover_of(topology.cluster_with_instance(instance.name)).start_options(instance)
            await pg_ctl.start_to_stay(machine, paths, settings=options)
        await wait_caught_up(deployment, instance, node, note)


async def drop_replica_slots(deployment: Deployment, instance: Instance, record: Inheritance) -> None:
    """Drop the slots that the replicas used before they became standbys; they would hold back WAL and VACUUM."""
    for replica in record.replicas.values():
        statement = (
            "select pg_drop_replication_slot(slot_name) from pg_replication_slots"  # noqa: S608 - quoted
            f" where slot_name = {literal(replica.slot)} and slot_type = 'physical' and not active;\n"
        )
        await psql(deployment.machine(str(instance.data_from)), instance.port, statement)


async def wait_caught_up(deployment: Deployment, instance: Instance, node: str, note: Note) -> None:
    """Wait until the standby on a node streams with little lag, for as long as its replay advances."""
    source, replayed = deployment.machine(str(instance.data_from)), 0
    query = (
        f"select replay_lag < interval '{BUSY_LAG_S} s' and behind < {BUSY_LAG_BYTES} or behind < {CAUGHT_UP_BYTES} "  # noqa: S608
        "from pg_stat_replication, pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) behind "
        f"where application_name = '{node}' and state = 'streaming';\nselect pg_current_wal_lsn();\n"
    )

    async def is_caught_up() -> bool:
        nonlocal replayed
        replayed = lsn(await _read_replayed(deployment, instance, node))
        *is_near, position = (await psql(source, instance.port, query)).stdout.split()
        note(f"{size(max(lsn(position) - replayed, 0))} behind")
        return "t" in is_near

    await wait_until(
        is_caught_up,
        deadline_s=STILL_S,
        interval_s=0.5,
        what=f"the streaming of {node} from {source.name}",
        remaining=lambda: {node: -replayed},
        hint=f"see 'journalctl -t postgres-{instance.name}' on {node}; {source.name} still serves",
    )


async def _read_replayed(deployment: Deployment, instance: Instance, node: str) -> str:
    """Return the last LSN that the node's server has replayed; ``0/0`` if there is none."""
    query = "select coalesce(pg_last_wal_replay_lsn(), '0/0');\n"
    done = await psql(deployment.machine(node), instance.port, query, programs=instance.paths.programs)
    return done.stdout.strip()


async def _lacks_wal(deployment: Deployment, instance: Instance, node: str) -> bool:
    """Say whether the node runs a standby that needs WAL which its primary, the standalone server, has removed."""
    if await pg_ctl.port(deployment.machine(node), instance.paths) is None:
        return False
    replayed = await _read_replayed(deployment, instance, node)
    query = (
        f"select '{replayed}'::pg_lsn > '0/0' and min(substr(name, 9)) > substr(pg_walfile_name('{replayed}'), 9) "  # noqa: S608
        "from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$';\n"
    )
    return (await psql(deployment.machine(str(instance.data_from)), instance.port, query)).stdout.strip() == "t"
