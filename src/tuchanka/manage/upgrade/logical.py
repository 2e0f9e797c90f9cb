"""Upgrades an instance while it serves: a move to servers of the new version on the same nodes, which take its place.

The new servers run beside the old ones and follow them (``moves``). At the cut the old ones stop, and the new ones
start again on the instance's port. The node, the VIP and the port stay, so clients only connect again. Then the old
version runs beside the new one and follows it: the way back is the same, and loses nothing either.

The first copy can be made of the data files, which is quicker where there is much: a base backup of the primary
becomes a subscriber by pg_createsubscriber, and then of the new version by pg_upgrade, which keeps subscriptions
since PostgreSQL 17. From then on it follows like any other copy. Source: pg_createsubscriber(1); pg_upgrade(1),
"Prepare for subscriber upgrades".
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from tuchanka.base.connections import format_conninfo
from tuchanka.base.errors import DeploymentError, InputError, TuchankaError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import PG_SOCKETS, InstancePaths
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.deployment.folder import keep_topology, with_version
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.manage.moves import engine, global_objects, hand_over, record
from tuchanka.manage.moves import statements as sql
from tuchanka.manage.moves.copying import GENERATED_SINCE, forget_slots, let_follow, silence
from tuchanka.manage.moves.guards import must_serve
from tuchanka.manage.moves.plan import Request, begin_move
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import Side, databases_of, in_other_version, let_in, side_of
from tuchanka.manage.upgrade import new_version as servers
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.base_backup import base_backup, is_fresh_copy
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import is_standby
from tuchanka.node.postgres.work_unit import stop_work, wait_for_work
from tuchanka.postgres import pg_upgrade
from tuchanka.postgres.logical_slots import WITHOUT_SYNC
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


@dataclass(frozen=True, slots=True)
class SamePort:
    """An instance in the version that serves, and in the one that follows, both on the instance's own port.

    An ``Endpoint``: that port, on the same nodes, behind the same VIP.
    """

    cluster: Cluster
    serving: Instance
    following: Instance

    @property
    def clusters(self) -> tuple[Cluster, ...]:
        """The only cluster that takes part, which is the instance's."""
        return (self.cluster,)

    @property
    def port(self) -> int:
        """The instance's port, which the new version takes over at the cutover."""
        return self.following.port

    async def prepare(self, deployment: Deployment, old: Side, new: Side) -> None:
        """Do nothing: a cutover between versions needs no preparation, because both run already."""

    async def take_back(self, deployment: Deployment) -> None:
        """Do nothing: ``prepare`` has changed nothing that a cancelled cutover would have to undo."""

    async def home(self, deployment: Deployment) -> str:
        """Return the node on which the subscribing version's data directory has no standby.signal."""
        for name in self.following.nodes:
            if not await is_standby(deployment.machine(name), self.following.paths):
                return name
        what = f"has no primary of PostgreSQL {self.following.postgresql}"
        raise DeploymentError(what, where=self.following.name, hint="restore the primary first", code="no-primary")

    async def swap(self, deployment: Deployment, home: str) -> None:
        """Put the other version on the instance's port, on the primary's node ``home`` and synchronous standbys."""
        standbys = [name for name in self.following.nodes if name != home and self.following.synchronous]
        # A standby that fails must not keep the databases closed; ``adopt`` tries it again, and reports the failure.
        early = apart(*(self._swap_node(deployment, name) for name in standbys))
        await together(self._swap_node(deployment, home), early)

    async def _swap_node(self, deployment: Deployment, node: str) -> None:
        """Stop both versions on a node, and start the subscribing one on the instance's port, unless that is done."""
        machine = deployment.machine(node)
        if await pg_ctl.port(machine, self.following.paths) != self.port:
            both = self.serving, self.following
            await together(*(pg_ctl.stop(machine, instance.paths, check=False) for instance in both))
            await pg_ctl.start_to_stay(machine, self.following.paths)

    async def adopt(self, deployment: Deployment, home: str, progress: Progress) -> Deployment:
        """After an upgrade's cutover, switch standbys, cluster manager and topology to the version that now serves.

        ``home`` is the primary's node. The other version is restarted beside it, on another port. Returns the updated
        deployment.
        """
        with progress.step("swap", self.cluster.name):
            await together(*(self._swap_node(deployment, name) for name in self.following.nodes if name != home))
        with progress.step("adopt", self.cluster.name) as note:
            await servers.adopt(deployment, self.cluster, self.following, note)
        text = deployment.folder.read_topology()
        keep_topology(
            deployment.folder, with_version(text, self.cluster.name, self.following), deployment.snapshots()
        )
        left = in_other_version(self.following, self.serving.postgresql)
        await servers.start_servers(deployment, left, home, left.nodes)
        await servers.drop_copy_slots(deployment, left)
        return deployment.at(servers.with_instance(deployment.topology, self.following))


def versions(deployment: Deployment, move: Move) -> SamePort:
    """Return an upgrade's endpoint: its instance in the serving and in the subscribing PostgreSQL version."""
    cluster = deployment.topology.cluster_with_instance(move.name)
    instance = cluster.instance(move.name)
    serving, following = (int(name.partition("@")[2]) for name in (move.serving, move.following))
    return SamePort(cluster, replace(instance, postgresql=serving), replace(instance, postgresql=following))


async def begin_upgrade(deployment: Deployment, instance: Instance, to: int, progress: Progress) -> Move:
    """Create empty servers of version ``to``, and return the recorded move to them; if it is refused, remove them."""
    source = await side_of(deployment, f"{instance.name}@{instance.postgresql}")
    try:
        await _make(deployment, replace(instance, postgresql=to), source.machine.name, progress)
        target = await side_of(deployment, f"{instance.name}@{to}")
        limits = await databases_of(source)
        del limits["postgres"]
        with progress.step("rehearse", target.name):
            return await begin_move(deployment, Request(instance.name, source, target, limits))
    except TuchankaError:
        await servers.remove_servers(deployment, in_other_version(instance, to))
        raise


async def _make(deployment: Deployment, new: Instance, primary: str, progress: Progress) -> None:
    """Create and start empty servers of the version ``new`` beside the serving ones; ``primary`` is a node."""
    cluster = deployment.topology.cluster_with_instance(new.name)
    with progress.step("prepare", f"PostgreSQL {new.postgresql}"):
        topology = servers.with_instance(deployment.topology, new)
        await servers.put_files(deployment, cluster, topology, below=new.paths.config)
        publisher = await side_of(deployment, new.name)
        await let_in(deployment, publisher, publisher)
        await servers.make_servers(deployment, in_other_version(new, new.postgresql), primary)


async def ensure(deployment: Deployment, move: Move, progress: Progress) -> Move:
    """Recreate the subscribing version's servers if they are gone, which restarts the copy; return the move."""
    try:
        await side_of(deployment, move.following)
    except DeploymentError:
        serving = await side_of(deployment, move.serving)
        await _make(deployment, versions(deployment, move).following, serving.machine.name, progress)
        move = record.write(deployment.path, replace(move, state="copying", timelines={}))
    return move


async def finish(deployment: Deployment, move: Move, note: Note = lambda _: None) -> None:
    """End an upgrade: remove the version that doesn't serve, and then the move's slots, which it would recreate."""
    both = versions(deployment, move)
    await must_serve(await side_of(deployment, move.serving), move)
    await servers.remove_servers(deployment, in_other_version(both.serving, both.following.postgresql))
    intermediate = both.serving.paths.beside(".copy")  # of an interrupted copy of the data files
    await together(*(_remove_copy(deployment.machine(name), intermediate) for name in both.serving.nodes))
    await engine.strip(deployment, move, note)
    record.forget(deployment.path, move)


SINCE = 17
FOLLOWS = "tuchanka.follows"
"""In the new version's data directory from when its primary follows the old version until it has its standbys."""
TABLESPACES = "select spcname from pg_tablespace where pg_tablespace_location(oid) <> '' limit 1"
# The publisher's own user, by its socket; what a move holds there holds not us.
PUBLISHER = f"host={PG_SOCKETS} port={{port}} user=postgres {format_conninfo(session_replication_role='replica')}"
CONF = """\
# A copy of {instance} on its way to a newer version.
include '{config}/postgresql.conf'
data_directory = '{data}'
external_pid_file = ''
primary_conninfo = 'host={sockets} port={port} user=postgres'
synchronous_standby_names = ''
archive_mode = off
# Neither jobs nor triggers of the copy may do anything.
shared_preload_libraries = ''
session_replication_role = replica
"""


async def check_data_files(deployment: Deployment, instance: Instance, to: int) -> None:
    """Refuse ``upgrade --method physical`` where a copy of the data files can't be upgraded.

    Raises:
        InputError: the instance's version has no pg_createsubscriber, or it has tablespaces.
        DeploymentError: the new version can't read its catalogue.
    """
    if instance.postgresql < SINCE:
        what = f"has PostgreSQL {instance.postgresql}, which lacks pg_createsubscriber"
        raise InputError(what, where=instance.name, hint="use --method logical or --method link")
    old = await side_of(deployment, instance.name)
    if (await old.psql(TABLESPACES)).strip():
        # A copy on the same node would need the same locations.
        what = "has tablespaces outside of its data directory, so a node can't hold a second copy"
        raise InputError(what, where=instance.name, hint="use --method logical or --method link")
    await pg_upgrade.check_release(old.machine, old.paths, old.port, replace(instance, postgresql=to).paths)


async def copy_data_files(deployment: Deployment, move: Move, progress: Progress) -> Move:
    """Build the new version's servers from a base backup, as subscribers of the old one; return the updated move.

    After an interruption the next call uses the base backup, or the new version's primary, if that is complete.

    Raises:
        DeploymentError: pg_upgrade refuses.
        CommandFailed, DeadlineExceeded: another step failed.
    """
    old, new = await engine.sides(deployment, move)
    primary_node, marker = old.machine.name, f"{new.paths.data}/{FOLLOWS}"
    if (await old.machine.run(["test", "-e", marker], check=False)).status != 0:
        await _convert_copy(deployment, move, old, new, progress)
        await old.machine.run(["touch", marker], user="postgres")
    with progress.step("standbys", new.name) as note:
        await servers.make_standbys(deployment, new.instance, primary_node, note)
    await together(*(storage.remove(deployment.machine(name), marker) for name in new.instance.nodes))
    return engine.record_timelines(deployment, move, *await engine.sides(deployment, move))


async def _convert_copy(deployment: Deployment, move: Move, old: Side, new: Side, progress: Progress) -> None:
    """Turn a base backup into the new version's primary, subscribed to the old: pg_createsubscriber, pg_upgrade."""
    machine, primary_node = old.machine, old.machine.name
    intermediate = old.paths.beside(".copy")
    with progress.step("base backup", primary_node) as note:
        await wait_for_work(machine, intermediate, note)
        is_copied = await is_fresh_copy(machine, intermediate, machine, old.paths)
        if not is_copied:
            await _remove_copy(machine, intermediate)
        for database in move.databases:
            await let_follow(old, database, note, generated=new.paths.version >= GENERATED_SINCE)
            await old.psql(sql.OURS + sql.forget_copies(), database)
        await forget_slots(old, move.databases)
        if not is_copied:
            await base_backup(machine, intermediate, PG_SOCKETS, old.port, user="postgres", note=note)
        await _configure_copy(machine, old, intermediate)
    with progress.step("pg_createsubscriber", primary_node):
        command = createsubscriber_command(old, intermediate, new.name, move.databases)
        await run_long(machine, command, user="postgres", what="pg_createsubscriber")
    with progress.step("pg_upgrade", primary_node) as note:
        await pg_upgrade.make_work_folder(machine, new.paths)
        await servers.make_empty(deployment, new.instance, primary_node)
        await pg_upgrade.link(machine, intermediate, new.paths, note)
        await servers.start_servers(deployment, new.instance, primary_node, (primary_node,))
        await _remove_copy(machine, intermediate)
        await storage.remove(machine, pg_upgrade.work_folder(new.paths))
    with progress.step("follow", primary_node):
        closing = hand_over.let_jobs_rest(move.databases) + global_objects.let_follow(move.databases)
        await psql(machine, new.port, closing)
        for database in move.databases:
            await silence(new, database)
            await psql(machine, new.port, sql.OURS + sql.adopt(old.connection(database)), database=database)
            await old.psql(sql.OURS + sql.forget_copies(), database)


def createsubscriber_command(old: Side, half: InstancePaths, follower: str, databases: Iterable[str]) -> list[str]:
    """Return the command that makes subscribers of the databases of the copy ``half``. Pure.

    Each gets a publication and a subscription of its own name, because one name is not taken twice.
    """
    each = [
        (
            f"--database={database}",
            f"--publication={sql.copy_name(number)}",
            f"--subscription={sql.copy_name(number)}",
            f"--replication-slot={sql.slot(database, follower)}",
        )
        for number, database in enumerate(databases)
    ]
    return [
        *(f"{half.programs}/pg_createsubscriber", f"--pgdata={half.data}"),
        f"--config-file={half.config}/postgresql.conf",
        f"--publisher-server={PUBLISHER.format(port=old.port)}",
        f"--socketdir={PG_SOCKETS}",
        *(word for words in each for word in words),
    ]


async def _configure_copy(machine: Node, old: Side, half: InstancePaths) -> None:
    """Write postgresql.conf for the intermediate copy ``half``: a local standby that archives and runs nothing."""
    config, name = old.paths.config, old.instance.name
    text = CONF.format(instance=name, config=config, data=half.data, sockets=PG_SOCKETS, port=old.port)
    text += "".join(f"{parameter} = '{value}'\n" for parameter, value in WITHOUT_SYNC.items())
    file = File(text, mode=0o640, owner="postgres", group="postgres")
    await machine.put({f"{half.config}/postgresql.conf": file})


async def _remove_copy(machine: Node, half: InstancePaths) -> None:
    """Stop any work on the intermediate copy ``half`` of a physical upgrade, and delete its files."""
    await stop_work(machine, half)
    await storage.remove(machine, half.data, half.copying)
    await storage.remove_config(machine, half)
