"""Servers of another major version on an instance's nodes: beside the old ones, and then in their place."""

from dataclasses import replace

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import InputError
from tuchanka.base.instance_paths import overlap
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.manage.moves.side import PASSWORD_FILE
from tuchanka.manage.upgrade.by_hand import take_system_settings, with_changes
from tuchanka.manage.upgrade.maintenance import reconfigurer_of, set_maintenance
from tuchanka.migrations.servers.r71_pair_settings import put_pair_settings
from tuchanka.migrations.servers.r73_monitor_settings import omit_unreadable_settings
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.base_backup import base_backup, is_fresh_copy
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.replicator import tls_options
from tuchanka.node.postgres.work_state import ignore_note
from tuchanka.node.postgres.work_unit import stop_work, wait_for_work
from tuchanka.node.slots.timeouts import DEFAULT_MS
from tuchanka.postgres.logical_slots import WITHOUT_SYNC
from tuchanka.postgres.readiness import COPY_SLOT
from tuchanka.postgres.tls import format_required_tls
from tuchanka.services.archive.service import SERVER
from tuchanka.services.base import Sql
from tuchanka.services.extensions import CREATE_STATEMENTS_VIEW, created
from tuchanka.services.proxy.service import render_lookup
from tuchanka.stacks.common.instance import initdb, replicator_sql
from tuchanka.topology.instance import SYNC_SINCE, Instance
from tuchanka.topology.types import Cluster, Topology


async def adopt(deployment: Deployment, cluster: Cluster, upgraded: Instance, note: Note) -> None:
    """Switch the cluster manager and the nodes' files to the ``upgraded`` version, and wait for a healthy cluster.

    Each of the instance's nodes must have the new data directory, and the new servers must all be stopped or run on
    the instance's port; none is restarted. The old version's directories stay, and the caller stores the new
    topology.

    Safe to repeat; a kill may leave the cluster in maintenance mode. Raises ``DeadlineExceeded`` with the reason if
    the cluster isn't healthy in time.
    """
    await set_maintenance(deployment, cluster, "on", note)
    note("files")
    await put_files(deployment, cluster, with_instance(deployment.topology, upgraded))
    # Or ``plan`` would say that its files are newer than what it has read; a server that is stopped reads them later.
    reload = [f"{upgraded.paths.programs}/pg_ctl", "reload", "--pgdata", upgraded.paths.data]
    if_it_runs = ["sh", "-c", f'! {pg_ctl.runs(upgraded.paths.data)} || exec "$@"', "reload", *reload]
    await together(*(deployment.machine(node).run(if_it_runs, user="postgres") for node in upgraded.nodes))
    note("parameters")
    await reconfigurer_of(cluster).adopt_version(deployment, cluster, upgraded)
    # To the topology as it was, the new version's servers are strangers on the instance's port.
    adopted = deployment.at(with_instance(deployment.topology, upgraded))
    await set_maintenance(adopted, adopted.topology.cluster(cluster.name), "off", note)


async def put_files(deployment: Deployment, cluster: Cluster, now: Topology, *, below: str = "/") -> None:
    """Write the nodes' files under ``below`` that the new topology ``now`` renders differently; keep manual edits."""

    async def on_machine(node: Node) -> None:
        before, after = machine_files(deployment.topology, node.name), machine_files(now, node.name)
        files = {path: file for path, file in after.items() if before.get(path) != file and path.startswith(below)}
        for instance in now.cluster(cluster.name).instances:
            if node.name in instance.nodes:
                await own_folders(node, instance)
                old = deployment.topology.cluster(cluster.name).instance(instance.name)
                files = await with_changes(node, old, instance, before, files)
        files = await omit_unreadable_settings(node, files)
        await node.put(await put_pair_settings(node, files))
        # The units of services name folders of the data; the archive's server reads its configuration when it starts.
        await node.run(["systemctl", "daemon-reload"])
        if deployment.topology.archive is not None:
            await node.run(["systemctl", "try-restart", SERVER])

    await together(*(on_machine(node) for node in deployment.nodes(cluster)))


async def own_folders(node: Node, instance: Instance) -> None:
    """Create the parent directories of this version's configuration and data, as Debian's packages do."""
    await storage.run_as_root(node, "give", (parent_of(instance.paths.config),))
    await storage.make_parents(node, instance.paths)


def refuse_shared_directories(topology: Topology, new: Instance) -> None:
    """Raise ``InputError`` if a data or WAL directory of ``new`` overlaps another version's or instance's. Pure."""
    for key, path in zip(("data_directory", "wal_directory"), new.paths.storage, strict=False):
        for other in topology.cluster_with_instance(new.name).instances:
            is_itself = (other.name, other.postgresql) == (new.name, new.postgresql)
            if is_itself or not set(other.nodes) & set(new.nodes):
                continue
            if any(overlap(path, taken) for taken in other.paths.storage):
                table = f'{other.postgresql} = "{path}", {new.postgresql} = "{path}-{new.postgresql}"'
                hint = f"set {key} = {{ {table} }}" if other.name == new.name else f"change {key}"
                what = f"PostgreSQL {new.postgresql} needs a directory of its own, and {path} is in use"
                raise InputError(
                    what, where=new.name, hint=f"{hint}, and run 'tuchanka apply'", code="directory-in-use"
                )


def with_instance(topology: Topology, upgraded: Instance) -> Topology:
    """Return the topology with this instance in place of the one of its name. Pure."""
    return replace(
        topology,
        clusters=tuple(
            replace(
                cluster,
                instances=tuple(
                    upgraded if instance.name == upgraded.name else instance for instance in cluster.instances
                ),
            )
            for cluster in topology.clusters
        ),
    )


# The archive is the other version's, and so are the standbys that a commit waits for.
ALONE = "-c archive_mode=off -c synchronous_standby_names="
DROP_COPY_SLOTS = f"""
select pg_drop_replication_slot(slot_name) from pg_replication_slots
 where slot_type = 'physical' and starts_with(slot_name, '{COPY_SLOT}') and not active;
"""  # noqa: S608 - of constants


async def make_servers(deployment: Deployment, new: Instance, primary: str) -> None:
    """Create and start an empty primary of the ``new`` major version on the node ``primary``, with its standbys.

    Any data that an earlier call has left for that version is deleted.
    """
    machine = deployment.machine(primary)
    await make_empty(deployment, new, primary)
    await start_servers(deployment, new, primary, (primary,))
    secrets = deployment.secrets()
    await psql(
        machine,
        new.port,
        replicator_sql(secrets.replication, new.paths.replicator) + render_lookup(new, secrets.services),
    )
    # Its jobs come with the databases.
    for extension in (*created(new), Sql("postgres", CREATE_STATEMENTS_VIEW)):
        await psql(machine, new.port, extension.statements, database=extension.database)
    await make_standbys(deployment, new, primary)


async def make_empty(deployment: Deployment, new: Instance, primary: str) -> None:
    """Stop the version's servers, remove their data, and make an empty data directory on ``primary``."""
    refuse_shared_directories(deployment.topology, new)
    await together(*(_clear(deployment.machine(name), new) for name in new.nodes))
    await own_folders(deployment.machine(primary), new)
    await initdb(deployment.machine(primary), new.paths, deployment.topology.locale)
    old = deployment.topology.cluster_with_instance(new.name).instance(new.name)
    await take_system_settings(deployment.machine(primary), old.paths, new.paths)


async def make_standbys(deployment: Deployment, new: Instance, primary: str, note: Note = ignore_note) -> None:
    """Copy the running server on ``primary`` to the other nodes that have no copy, and start its standbys there."""
    address = str(deployment.topology.machine(primary).address)

    async def standby(name: str) -> None:
        node = deployment.machine(name)
        await wait_for_work(node, new.paths, note)
        if await pg_ctl.port(node, new.paths) is not None:
            return
        if not await is_fresh_copy(node, new.paths, deployment.machine(primary), new.paths):
            await storage.remove(node, *new.paths.storage)
            await own_folders(node, new)
            await base_backup(node, new.paths, address, new.port, note=note)
        await start_servers(deployment, new, primary, (name,))

    await together(*(standby(name) for name in new.nodes if name != primary))


async def start_servers(deployment: Deployment, new: Instance, primary: str, names: tuple[str, ...]) -> None:
    """Start another major version outside the stack on the nodes ``names``; all but ``primary`` are standbys.

    The servers neither archive nor wait for a standby. ``primary`` ignores ``primary_conninfo``, and receives the old
    version's rows by logical replication.
    """
    address = deployment.topology.machine(primary).address
    source = f"host={address} port={new.port} user={new.paths.replicator} passfile={PASSWORD_FILE}"
    source += format_required_tls(new)
    options = f"-p {new.port} {ALONE}"
    if new.failover_slots and new.postgresql >= SYNC_SINCE:
        options += "".join(f" -c {name}={value}" for name, value in WITHOUT_SYNC.items())

    async def on_machine(name: str) -> None:
        tls = await tls_options(deployment.machine(name), new.paths)
        follows = f"-c primary_conninfo='{source} application_name={name}{tls}'"
        # The primary subscribes to the old version, and slot-guard does not watch this port.
        follows += f" -c wal_receiver_timeout={DEFAULT_MS}" if name == primary else ""
        await pg_ctl.start_to_stay(deployment.machine(name), new.paths, settings=f"{options} {follows}")

    await together(*map(on_machine, names))


async def drop_copy_slots(deployment: Deployment, left: Instance) -> None:
    """Drop the resource agent's slots from the version ``left``, which the stack no longer manages; they retain WAL.

    A failure must not interrupt the cutover, because max_slot_wal_keep_size bounds a slot that stays.
    """
    await together(*(psql(deployment.machine(name), left.port, DROP_COPY_SLOTS, check=False) for name in left.nodes))


async def _clear(machine: Node, new: Instance) -> None:
    """Stop the ``new`` major version's server and background work on a machine, and delete its data and WAL."""
    await stop_work(machine, new.paths)
    await pg_ctl.stop(machine, new.paths, check=False)
    await storage.remove(machine, *new.paths.storage, new.paths.copying)


async def remove_servers(deployment: Deployment, new: Instance) -> None:
    """Stop this major version of an instance on all its nodes, and delete its data and configuration."""
    refuse_shared_directories(deployment.topology, new)

    async def on_machine(machine: Node) -> None:
        await _clear(machine, new)
        await storage.remove_config(machine, new.paths)

    await together(*(on_machine(deployment.machine(name)) for name in new.nodes))
