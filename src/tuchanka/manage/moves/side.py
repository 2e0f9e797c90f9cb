"""One side of a move: the server that is its instance's primary now."""

import asyncio
import contextlib
from dataclasses import dataclass, replace

from tuchanka.base.connections import format_dbname
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import REPLICATOR, ROLE_PREFIX, InstancePaths
from tuchanka.base.queries import TIMELINE
from tuchanka.base.system_paths import PATHS
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.manage.moves.global_objects import carry_out, failures
from tuchanka.node.postgres.long_work import STILL_S, psql_long
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.session import session
from tuchanka.postgres.tls import format_required_tls
from tuchanka.topology.instance import Instance

PASSWORD_FILE = f"{PATHS.home}/.tuchanka-move"
CONNECT_S = 3
DISTANCE = 10_000


@dataclass(frozen=True, slots=True)
class Side:
    """An instance, where its primary is, the addresses of all nodes that keep it, and its timeline.

    ``name`` is its name in the move.
    """

    name: str
    instance: Instance
    machine: Node
    others: tuple[Node, ...]
    addresses: tuple[str, ...]
    timeline: int

    @property
    def paths(self) -> InstancePaths:
        """The instance's directories, files and programs on its nodes."""
        return self.instance.paths

    @property
    def port(self) -> int:
        """The server's port."""
        return self.instance.port

    async def psql(self, statements: str, database: str = "postgres") -> str:
        """Run statements on the primary, and return psql's output; the first that fails raises ``CommandFailed``."""
        return (await psql(self.machine, self.port, statements, database=database)).stdout

    async def ask(self, statements: str, database: str = "postgres") -> list[str]:
        """Return the output of ``psql`` as lines."""
        return (await self.psql(statements, database)).splitlines()

    async def psql_long(
        self, statements: str, database: str = "postgres", *, what: str, still_s: float = STILL_S
    ) -> str:
        """Do as ``psql`` does, for as long as the server makes progress; see ``long_work.run_long``."""
        done = await psql_long(self.machine, self.port, statements, database=database, what=what, still_s=still_s)
        return done.stdout

    def connection(self, database: str) -> str:
        """Return how a subscriber reaches the database, on whichever node the primary is.

        Source: libpq, "Parameter Key Words" and "Specifying Multiple Hosts".
        """
        return (
            f"host={','.join(self.addresses)} port={self.port} {format_dbname(database)} user={self.paths.replicator}"
            f" passfile={PASSWORD_FILE} target_session_attrs=primary connect_timeout={CONNECT_S}"
            f"{format_required_tls(self.instance)}"
        )


def in_other_version(instance: Instance, version: int) -> Instance:
    """Return the instance in another version, which runs on the same nodes, on a port of its own."""
    away = DISTANCE if instance.port + DISTANCE < 65536 else -DISTANCE
    return replace(instance, postgresql=version, port=instance.port + away)


async def side_of(deployment: Deployment, name: str) -> Side:
    """Find the primary of the instance ``name``, and return it with its other nodes and timeline.

    ``INSTANCE@VERSION`` selects a major version, since two run side by side during an upgrade. Raises
    ``DeploymentError`` if there is no primary.
    """
    plain, _, version = name.partition("@")
    cluster = deployment.topology.cluster_with_instance(plain)
    instance = cluster.instance(plain)
    if version and int(version) != instance.postgresql:
        instance = in_other_version(instance, int(version))
        node = await _writable(deployment, instance)
    else:
        node = primary_of(await stack_of(cluster).read_roles(deployment, cluster, instance))
    if node is None:
        hint = "run 'tuchanka status' for the cause"
        raise DeploymentError("has no primary", where=name, hint=hint, code="no-primary")
    machine = deployment.machine(node)
    timeline = await psql(machine, instance.port, f"select {TIMELINE};\n")
    return Side(
        name,
        instance,
        machine,
        tuple(deployment.machine(other) for other in instance.nodes if other != node),
        tuple(str(cluster.node(member).address) for member in instance.nodes),
        int(timeline.stdout),
    )


async def _writable(deployment: Deployment, instance: Instance) -> str | None:
    """Return the first of the instance's nodes whose server answers that it is not in recovery, or None."""
    for name in instance.nodes:
        with contextlib.suppress(MachineError, DeadlineExceeded):
            if (await psql(deployment.machine(name), instance.port, "select pg_is_in_recovery();\n")).stdout == "f\n":
                return name
    return None


# What a database has for its clients would end the copy of a table that takes longer. A role's own settings win.
TIMEOUTS = ("statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "transaction_timeout")
TRANSACTIONS_SINCE = 17
"""From this version on there is the last one."""

DATABASES = "select datconnlimit, datname from pg_database where not datistemplate order by datname;\n"


async def databases_of(side: Side) -> dict[str, int]:
    """Return the side's databases and their limits of connections, without templates."""
    return {name: int(limit) for limit, _, name in (line.partition("|") for line in await side.ask(DATABASES))}


async def let_in(deployment: Deployment, publisher: Side, subscriber: Side) -> None:
    """Let the subscriber's nodes log in to the publisher as its replication role, and read all its tables.

    Writes a password file on those nodes, and gives the role pg_read_all_data, BYPASSRLS and no timeouts.
    """
    password = deployment.secrets().replication
    role = publisher.paths.replicator
    line = "".join(f"*:*:*:{prefix}{REPLICATOR}:{password}\n" for prefix in ("", ROLE_PREFIX))
    file = File(line, mode=0o600, owner="postgres", group="postgres")
    await subscriber.machine.put({PASSWORD_FILE: file})
    for machine in subscriber.others:
        # One that is off is no primary before the copy begins anew, and that comes by here.
        with contextlib.suppress(MachineError):
            await machine.put({PASSWORD_FILE: file})
    limits = TIMEOUTS if publisher.paths.version >= TRANSACTIONS_SINCE else TIMEOUTS[:-1]
    rights = [f"grant pg_read_all_data to {role}", f"alter role {role} bypassrls"]
    rights += [f"alter role {role} set {limit} to 0" for limit in limits]
    output = await publisher.psql(carry_out([("rights", statement) for statement in rights]))
    if failed := failures(output):
        hint = f"check the privileges of the role {role}"
        raise DeploymentError(f"can't be read by {role}: {failed[0]}", where=publisher.name, hint=hint)


# --- Statements that wait for others' transactions, however long those take; it is told whom they wait for

PATIENCE_S = 24 * 3600.0
ASK_S = 1.0
# When a command that waits is killed, the server should not go on waiting for it.
NOTICED = "set client_connection_check_interval = '2s';\n"

# Those that these processes wait for, and that copy tables for a subscriber. A prepared transaction has no process.
BLOCKERS = """
select distinct coalesce(format('%s in %s, whose transaction is open for %s s (pid %s)', a.usename, a.datname,
  extract(epoch from now() - a.xact_start)::int, a.pid), 'a prepared transaction')
 from pg_stat_activity w cross join lateral unnest(pg_blocking_pids(w.pid)) b (pid)
 left join pg_stat_activity a on a.pid = b.pid
 where w.pid in ({pids}) or w.backend_type = 'walsender' and w.application_name ~ '_sync_';
"""


async def blockers(side: Side, *pids: int) -> str:
    """Describe the sessions that block these processes and the copies of tables; empty if there are none."""
    question = BLOCKERS.format(pids=", ".join(map(str, (0, *pids))))
    return "; ".join(await side.ask(question))


async def patiently(side: Side, database: str, statements: str, note: Note) -> list[str]:
    """Run SQL that may wait long for locks, telling ``note`` which sessions block it; return its output lines.

    Raises:
        DeadlineExceeded: they have been blocked for a day.
        CommandFailed: one failed, or the server has gone.
    """
    async with session(side.machine, side.port, database) as waiting:
        work = asyncio.ensure_future(waiting.ask_long(NOTICED + statements, what="a statement", still_s=PATIENCE_S))
        try:
            while not (await asyncio.wait({work}, timeout=ASK_S))[0]:
                if blocking := await blockers(side, waiting.pid):
                    note(f"waits for {blocking}")
            return work.result()
        finally:
            work.cancel()
