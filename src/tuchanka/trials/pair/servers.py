"""The primary and the standby as plain processes, and the ports that lead to the primary."""

import secrets
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, LiteralString

import psycopg
from psycopg.conninfo import make_conninfo

from tuchanka.base.errors import CommandFailed, HostError, MachineError
from tuchanka.base.waiting import both, wait_until
from tuchanka.trials.pair.proxy import HOST, Proxy
from tuchanka.trials.pair.workspace import FINISH, POLL_S, Process, Workspace, open_private, open_workspace

OLDEST_VERSION = 13
ADMIN, APPLICATION = "postgres", "app"
STEP_S = 120.0
SETTINGS = {
    "listen_addresses": "",
    "fsync": "off",
    "shared_buffers": "32MB",
    "max_connections": "200",
    "dynamic_shared_memory_type": "mmap",  # in the data directory, so that it is removed with it
    "autovacuum": "off",  # its transactions would count as the application's
    "wal_keep_size": "1GB",
    "wal_retrieve_retry_interval": "50ms",
}
EXECUTES = """SELECT count(*) FROM pg_stat_activity
 WHERE datname <> current_database() AND state = 'active' AND coalesce(wait_event_type, 'IO') = 'IO'"""
# The caller's environment may have libpq's variables for another server.
NOT_INHERITED = {
    "sslmode": "disable",
    "gssencmode": "disable",
    "channel_binding": "disable",
    "target_session_attrs": "any",
    "options": "-c synchronous_commit=local",
}


@dataclass(frozen=True, slots=True)
class Server:
    """A running PostgreSQL server. Its data directory is named by a number, which is also its socket's port."""

    data: Path
    process: Process
    password: str = field(repr=False)

    @property
    def socket(self) -> Path:
        """The server's only address."""
        return self.data.with_name(f".s.PGSQL.{self.data.name}")

    async def connect(self) -> psycopg.AsyncConnection[tuple[Any, ...]]:
        """Connect as the superuser, whose commits never wait for a standby."""
        conninfo = _make_admin_conninfo(self.password, host=str(self.data.parent), hostaddr="", port=self.data.name)
        return await psycopg.AsyncConnection.connect(conninfo, autocommit=True, connect_timeout=int(STEP_S))

    async def ask(self, *statements: str) -> Any:
        """Run statements, and return the first value of the last statement's result, if there is one."""
        try:
            async with await self.connect() as connection:
                for statement in statements:
                    cursor = await connection.execute(statement.encode())
                row = await cursor.fetchone() if cursor.description else None
        except psycopg.Error as error:
            raise MachineError(str(error), where=f"server {self.data.name} of the pair") from None
        return row[0] if row else None

    async def wait_for(self, question: str, what: str, deadline_s: float = STEP_S) -> None:
        """Wait until a query returns true."""
        await wait_until(lambda: self.ask(question), deadline_s=deadline_s, interval_s=2 * POLL_S, what=what)

    async def configure(self, name: LiteralString, value: LiteralString) -> None:
        """Change a setting, and wait until the server has reloaded it."""
        await self.ask(f"ALTER SYSTEM SET {name} = '{value}'", "SELECT pg_reload_conf()")
        await self.wait_for(f"SELECT current_setting('{name}') = '{value}'", f"the reload of {name}")


class Servers:
    """The pair. The application, the heartbeat and the standby each reach the primary through a proxy of their own.

    ``demoted`` has the old primaries that still run, with their next transaction ID at the time of their demotion.
    """

    primary: Server

    def __init__(self, workspace: Workspace, programs: Path) -> None:
        self.workspace, self._programs = workspace, programs
        self.application, self.heartbeat, self.replication = Proxy(), Proxy(), Proxy()
        self.standby: Server | None = None
        self.demoted: dict[Server, int] = {}
        self._password = secrets.token_hex(16)
        self._created = self._seen_executing = 0
        self._stopped: list[Path] = []

    @property
    def clients(self) -> tuple[Proxy, Proxy]:
        """The proxies that a fault affects alike."""
        return self.application, self.heartbeat

    @property
    def url(self) -> str:
        """The application's connection string. It has no parameters, so every driver accepts it."""
        return f"postgresql://{APPLICATION}:{self._password}@{HOST}:{self.application.port}/{APPLICATION}"

    @property
    def heartbeat_conninfo(self) -> str:
        """The heartbeat's connection string, to a database that the application doesn't use."""
        return _make_admin_conninfo(self._password, host=HOST, hostaddr=HOST, port=self.heartbeat.port)

    async def create(self) -> None:
        """Create and start both servers."""
        first, second = self._name_directory(), self._name_directory()
        await self._initialize(first)
        await self._run("cp", "-Rp", first, second)
        await self._run("touch", second / "standby.signal")
        self.primary = await self._start(first)
        self.lead_to_primary()
        role = f"CREATE ROLE {APPLICATION} LOGIN SUPERUSER PASSWORD '{self._password}'"
        database = f"CREATE DATABASE {APPLICATION} OWNER {APPLICATION}"
        self.standby, _ = await both(self._start(second), self.primary.ask(role, database))

    async def prepare_standby(self) -> Server:
        """Return a standby that has all of the primary's commits; after a failover it is a new base backup."""
        while self._stopped:  # not during the failover, whose downtime that would lengthen
            await self._run("rm", "-r", self._stopped.pop())
        if self.standby is None:
            data = self._name_directory()
            source = f"--dbname={self._replication_conninfo}"
            await self._run(self._programs / "pg_basebackup", source, "-D", data, "--checkpoint=fast", "--no-sync")
            await self._run("touch", data / "standby.signal")
            self.standby = await self._start(data)
        await _catch_up(self.standby, await self.primary.ask("CHECKPOINT", "SELECT pg_current_wal_flush_lsn()"))
        await self.primary.wait_for("SELECT 'streaming' IN (SELECT state FROM pg_stat_replication)", "streaming")
        return self.standby

    async def stop_primary(self) -> None:
        """Shut the primary down, which sends all of its WAL to a standby that is connected."""
        self.primary.process.send_signal(signal.SIGINT)
        await self.workspace.wait_for(self.primary.process, "the old primary", STEP_S)
        self._stopped.append(self.primary.data)

    async def promote(self, standby: Server) -> None:
        """Make the standby the primary; the clients' proxies don't lead to it yet."""
        await standby.ask("SELECT pg_promote(false)")
        await standby.wait_for("SELECT NOT pg_is_in_recovery()", "the promotion")
        self.primary, self.standby = standby, None

    async def count_stray_writes(self) -> int:
        """Return how many transactions have written to a demoted primary, in spite of its read-only default."""
        return sum([await read_next_xid(server) - xid for server, xid in self.demoted.items()])

    async def measure_work(self) -> int:
        """Return a number that grows while the primary answers the application, or executes one of its statements."""
        self._seen_executing += await self.primary.ask(EXECUTES)
        return self._seen_executing + self.application.replied.total()

    def lead_to_primary(self) -> None:
        """Lead all new connections to the primary."""
        for proxy in (*self.clients, self.replication):
            proxy.forward_to(self.primary.socket)

    @property
    def _replication_conninfo(self) -> str:
        return f"host={HOST} port={self.replication.port} user={ADMIN} sslmode=disable gssencmode=disable"

    def _name_directory(self) -> Path:
        self._created += 1
        return self.workspace.data / str(self._created)

    async def _initialize(self, data: Path) -> None:
        """Run initdb. Any local user can reach the port, so even the pair requires a password."""
        file = self.workspace.path / "password"
        with open(file, "w", encoding="ascii", opener=open_private) as secret:
            secret.write(self._password)
        self.workspace.hand_over(file)
        options = ["--no-sync", "--locale=C", "--encoding=UTF8", "--auth=scram-sha-256", f"--pwfile={file}"]
        await self._run(self._programs / "initdb", "-D", data, "-U", ADMIN, *options)
        file.unlink()
        version = (data / "PG_VERSION").read_text(encoding="ascii").strip()
        if float(version) < OLDEST_VERSION:
            hint = f"install PostgreSQL {OLDEST_VERSION} or newer"
            raise HostError(f"PostgreSQL {version} is too old for a pair", where=str(self._programs), hint=hint)

    async def _run(self, *argv: str | Path) -> None:
        name = Path(argv[0]).name
        process = self.workspace.start_unprivileged(argv, FINISH, f"{name}.log", {"PGPASSWORD": self._password})
        if status := await self.workspace.wait_for(process, name, STEP_S, self.replication.replied.total):
            raise CommandFailed("the pair", name, status, self.workspace.read_log(f"{name}.log"))

    async def _start(self, data: Path) -> Server:
        settings = SETTINGS | {"unix_socket_directories": str(data.parent), "port": data.name}
        settings["primary_conninfo"] = self._replication_conninfo
        argv: list[str | Path] = [self._programs / "postgres", "-D", data]
        argv += [f"--{name}={value}" for name, value in settings.items()]
        log = f"server-{data.name}.log"
        process = self.workspace.start_unprivileged(argv, signal.SIGQUIT, log, {"PGPASSWORD": self._password})

        async def accepts_connections() -> bool:
            if (status := process.poll()) is not None:
                raise CommandFailed("the pair", "postgres", status, self.workspace.read_log(log))
            return "database system is ready to accept" in self.workspace.read_log(log)

        await wait_until(accepts_connections, deadline_s=STEP_S, interval_s=POLL_S, what="the start of PostgreSQL")
        return Server(data, process, self._password)


@asynccontextmanager
async def run_servers(programs: Path) -> AsyncIterator[Servers]:
    """Run a new pair inside the block."""
    async with AsyncExitStack() as stack:
        servers = Servers(stack.enter_context(open_workspace()), programs)
        for proxy in (*servers.clients, servers.replication):
            stack.push_async_callback(proxy.close)
        await servers.create()
        yield servers


async def _catch_up(standby: Server, position: str) -> None:
    lag: dict[str, int] = {}

    async def has_caught_up() -> bool:
        lag["bytes"] = int(await standby.ask(f"SELECT '{position}' - pg_last_wal_replay_lsn()"))
        return lag["bytes"] <= 0

    what = "the standby's replay of the primary's WAL"
    await wait_until(has_caught_up, deadline_s=STEP_S, interval_s=2 * POLL_S, what=what, remaining=lambda: lag)


async def read_next_xid(server: Server) -> int:
    """Return the first transaction ID after those of the transactions that have ended."""
    return int(await server.ask("SELECT txid_snapshot_xmax(txid_current_snapshot())"))


def _make_admin_conninfo(password: str, **address: str | int) -> str:
    return make_conninfo("", user=ADMIN, dbname=ADMIN, password=password, **NOT_INHERITED, **address)
