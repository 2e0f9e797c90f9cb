"""The primary and the standby as plain processes, and the ports that lead to them."""

import secrets
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, LiteralString

import psycopg
from psycopg.conninfo import make_conninfo

from tuchanka.base.connections import format_options
from tuchanka.base.errors import CommandFailed, HostError, InputError, MachineError
from tuchanka.base.waiting import both, wait_until
from tuchanka.machines.pki import make_certificate
from tuchanka.measure.application.program import Lifeline, open_lifeline
from tuchanka.trials.pair.link import Intercept, Link
from tuchanka.trials.pair.options import ServerOptions
from tuchanka.trials.pair.proxy import Proxy, find_free_port
from tuchanka.trials.pair.stream import HOST, Tls
from tuchanka.trials.pair.wire import Address, Traffic
from tuchanka.trials.pair.workspace import FINISH, POLL_S, Process, Workspace, open_workspace

OLDEST_VERSION = 13
ADMIN, APPLICATION = "postgres", "app"
STEP_S = 120.0
TLS_FILES = ("ca.crt", "server.crt", "server.key")
AUTO_CONF = "postgresql.auto.conf"
IS_ALTERED = "SELECT count(*) > 0 FROM pg_file_settings WHERE sourcefile LIKE '%.auto.conf'"
END_DECODING = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_type = 'logical'"
EXECUTES = """SELECT count(*) FROM pg_stat_activity
 WHERE datname <> current_database() AND backend_type = 'client backend'
   AND state = 'active' AND coalesce(wait_event_type, 'IO') = 'IO'"""
# The caller's environment may have libpq's variables for another server.
NOT_INHERITED = {
    "sslmode": "disable",
    "gssencmode": "disable",
    "channel_binding": "disable",
    "target_session_attrs": "any",
    "options": r"-c synchronous_commit=local -c statement_timeout=0 -c default_transaction_isolation=read\ committed",
}


@dataclass(frozen=True, slots=True)
class Server:
    """A running PostgreSQL server on ``node`` 0 or 1. Its data directory is named by a number."""

    data: Path
    node: int
    address: Address
    process: Process

    async def connect(self, role: str = ADMIN) -> psycopg.AsyncConnection[tuple[Any, ...]]:
        """Connect to a role's database without a proxy. The commits never wait for a standby."""
        conninfo = _make_conninfo(role, host=str(self.data.parent), hostaddr="", port=self.address.port)
        if role == ADMIN:  # the application's role runs the user's queries
            conninfo = make_conninfo(conninfo, options=f"{NOT_INHERITED['options']} {format_options()}")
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

    The application also has a proxy for each of the ``nodes``, and ``replica`` for the standby. Its ``traffic`` is
    counted since the last fault. The user's commands end with the ``lifeline``.
    """

    primary: Server

    def __init__(self, workspace: Workspace, lifeline: Lifeline, programs: Path, options: ServerOptions) -> None:
        """Create the TCP proxies and the password of a throwaway primary and standby; ``create`` starts those."""
        self.workspace, self.lifeline, self._programs, self._options = workspace, lifeline, programs, options
        self.traffic = Traffic()
        self.entrances = [Proxy(self.traffic) for _ in range(4)]
        self.application, self.replica, *self.nodes = self.entrances
        self.heartbeat, self.replication = Proxy(Traffic()), Proxy(Traffic())
        self.standby: Server | None = None
        self.password = secrets.token_hex(16)
        self.has_met_a_fault = False
        self._authority, self._certificate, self._key = (workspace.path / name for name in TLS_FILES)
        self._created = self._seen_executing = 0
        self._stopped: list[Path] = []

    @property
    def clients(self) -> tuple[Proxy, ...]:
        """The proxies through which clients reach the primary: the application's, the heartbeat's and its node's."""
        return self.application, self.heartbeat, self.nodes[self.primary.node]

    @property
    def url(self) -> str:
        """The application's connection string. Without TLS it has no parameters, so every driver accepts it."""
        return self._format_url([self.application])

    @property
    def replica_url(self) -> str:
        """The connection string of the standby; it still leads to that server after its promotion."""
        return self._format_url([self.replica])

    @property
    def multihost_url(self) -> str:
        """The connection string that lists both nodes, and leaves it to the driver to find the primary."""
        return self._format_url(self.nodes, "target_session_attrs=read-write")

    @property
    def variables(self) -> dict[str, str]:
        """The application's environment variables beside ``DATABASE_URL`` and those of libpq."""
        return {
            "DATABASE_REPLICA_URL": self.replica_url,
            "DATABASE_MULTIHOST_URL": self.multihost_url,
            "DATABASE_NODE_PORTS": ",".join(str(node.port) for node in self.nodes),
        }

    @property
    def heartbeat_conninfo(self) -> str:
        """The heartbeat's connection string, to a database that the application doesn't use."""
        return _make_conninfo(ADMIN, password=self.password, host=HOST, hostaddr=HOST, port=self.heartbeat.port)

    async def create(self) -> None:
        """Create and start both servers."""
        first, second = self._name_directory(), self._name_directory()
        if self._options.tls:
            self._set_up_tls()
        await self._initialize(first)
        await self._run("cp", "-Rp", first, second)
        try:
            self.primary = await self._start(first, 0)
        except CommandFailed as error:
            if not self._options.settings:
                raise
            reason = error.output.strip().partition("\n")[0].split(":  ", 1)[-1].partition(" in file ")[0]
            raise InputError(f"PostgreSQL does not start: {reason}", hint="correct the settings") from None
        self.lead_to_primary()
        role = f"CREATE ROLE {APPLICATION} LOGIN SUPERUSER PASSWORD '{self.password}'"
        database = f"CREATE DATABASE {APPLICATION} OWNER {APPLICATION}"
        standby, _ = await both(self._start_standby(second, 1), self.primary.ask(role, database))
        await self._catch_up(standby)
        self.replica.forward_to(standby.address)

    async def complete_setup(self) -> None:
        """After ``--setup``: sync the standby, restart both servers after any ALTER SYSTEM, and reset counters."""
        standby = await self.prepare_standby()
        if await self.primary.ask(IS_ALTERED):
            await self._stop(self.primary)
            self.primary = await self._start(self.primary.data, self.primary.node)
            await self._stop(standby)
            self._stopped.append(standby.data)  # a standby refuses to start with lower limits than its WAL names
            self.standby = None
            self.lead_to_primary()
            await self.prepare_standby()
        self.traffic.clear()

    async def prepare_standby(self) -> Server:
        """Return a standby that has the primary's commits and settings; if there is none, make a base backup."""
        while self._stopped:  # not during the failover, whose downtime that would lengthen
            await self._run("rm", "-r", self._stopped.pop())
        if (standby := self.standby) is None:
            data = self._name_directory()
            source = f"--dbname={self._replication_conninfo}"
            await self._run(self._programs / "pg_basebackup", source, "-D", data, "--checkpoint=fast", "--no-sync")
            standby = await self._start_standby(data, 1 - self.primary.node)
        await self._run("cp", self.primary.data / AUTO_CONF, standby.data)
        await standby.ask("SELECT pg_reload_conf()")
        await self.primary.ask("CHECKPOINT")
        await self._catch_up(standby)
        await standby.wait_for("SELECT 'streaming' IN (SELECT status FROM pg_stat_wal_receiver)", "streaming")
        if self.replica.server is not standby.address:
            await self.replica.reset()
            self.replica.forward_to(standby.address)
        return standby

    async def _catch_up(self, standby: Server) -> None:
        """Wait until the standby has replayed what the primary has committed by now."""
        position = await self.primary.ask("SELECT pg_current_wal_flush_lsn()")
        lag: dict[str, int] = {}

        async def has_caught_up() -> bool:
            lag["bytes"] = int(await standby.ask(f"SELECT '{position}' - pg_last_wal_replay_lsn()"))
            return lag["bytes"] <= 0

        what = "the standby's replay of the primary's WAL"
        await wait_until(has_caught_up, deadline_s=STEP_S, interval_s=2 * POLL_S, what=what, remaining=lambda: lag)

    async def stop_primary(self) -> None:
        """Shut the primary down for good, which sends all of its WAL to a standby that is connected."""
        await self._stop(self.primary)
        self._stopped.append(self.primary.data)

    async def demote(self) -> Server:
        """Restart the primary as a standby and return it; replication is refused until there is a new primary."""
        await self._stop(self.primary)
        await self.replication.refuse()
        return await self._start_standby(self.primary.data, self.primary.node)

    async def promote(self, standby: Server) -> None:
        """Promote a standby. Clients of the primary's proxies reach it only after ``lead_to_primary``."""
        await standby.ask("SELECT pg_promote(false)")
        await standby.wait_for("SELECT NOT pg_is_in_recovery()", "the promotion")
        self.primary = standby
        if self.standby is standby:
            self.standby = None

    def list_links(self, server: Address | None = None) -> list[Link]:
        """Return the application's connections to a server, by default to the primary."""
        server = server or self.primary.address
        return [link for proxy in self.entrances for link in proxy.links if link.server is server]

    def intercept(self, check: Intercept | None) -> None:
        """Pass the application's requests for the primary to a function first; ``None`` ends that."""
        for proxy in self.entrances:
            proxy.intercept = check if proxy in self.clients else None

    def note_fault(self) -> None:
        """At a fault, set ``has_met_a_fault`` if the application had logged in before; reset the traffic counters."""
        self.has_met_a_fault |= self.traffic.logins > 0
        self.traffic.clear()

    def count_statements(self) -> int:
        """Count the application's successful statements; only the primary's, if a standby has refused a write."""
        succeeded = self.traffic.succeeded
        return succeeded[self.primary.address] if self.traffic.refused else succeeded.total()

    async def list_values(self, query: str) -> list[str]:
        """Return the first column of a user's query on the primary, as psql prints it, without nulls."""
        async with await self.primary.connect(APPLICATION) as connection:
            result = (await connection.execute(query.encode())).pgresult
            values = [result.get_value(row, 0) for row in range(result.ntuples)] if result and result.nfields else []
        return [value.decode(errors="replace") for value in values if value is not None]

    async def measure_work(self) -> int:
        """Poll the primary; return a counter that grows while the application gets replies or executes SQL."""
        self._seen_executing += int(await self.primary.ask(EXECUTES))
        return self._seen_executing + self.traffic.replied.total()

    def lead_to_primary(self) -> None:
        """Point the clients' proxies and the replication proxy at the current primary, for new connections."""
        for proxy in (*self.clients, self.replication):
            proxy.forward_to(self.primary.address)

    @property
    def _replication_conninfo(self) -> str:
        return f"host={HOST} port={self.replication.port} user={ADMIN} sslmode=disable gssencmode=disable"

    def _format_url(self, proxies: list[Proxy], *parameters: str) -> str:
        if self._options.tls:
            parameters += ("sslmode=verify-full", f"sslrootcert={self._authority}")
        hosts = ",".join(f"{HOST}:{proxy.port}" for proxy in proxies)
        return f"postgresql://{APPLICATION}:{self.password}@{hosts}/{APPLICATION}?{'&'.join(parameters)}".rstrip("?")

    def _name_directory(self) -> Path:
        """Return the path of a new, numbered data directory; it is not created."""
        self._created += 1
        return self.workspace.data / str(self._created)

    def _set_up_tls(self) -> None:
        """Issue the servers' certificate with a throwaway CA, and give it to the clients' proxies, too."""
        certificate, key = make_certificate("tuchanka try", "authority")
        self.workspace.write(self._authority.name, certificate).chmod(0o644)
        self.workspace.write(self._authority.with_suffix(".key").name, key)
        hosts = (IPv4Address(HOST), "localhost")
        certificate, key = make_certificate(HOST, "machine", hosts, authority=self._authority)
        self.workspace.write(self._certificate.name, certificate)
        self.workspace.write(self._key.name, key)
        tls = Tls.load(self._certificate, self._key, self._authority)
        for proxy in self.entrances:
            proxy.tls = tls

    async def _initialize(self, data: Path) -> None:
        """Run initdb, and write the configuration."""
        file = self.workspace.write("password", self.password)
        options = ["--no-sync", "--encoding=UTF8", "--auth=scram-sha-256", f"--pwfile={file}"]
        options += self._options.list_locale_options()
        try:
            await self._run(self._programs / "initdb", "-D", data, "-U", ADMIN, *options)
        except CommandFailed as error:
            if self._options.locale == "C":
                raise
            hint = "choose a UTF-8 locale from 'locale -a', or with PostgreSQL 15 or newer one such as icu:de-DE"
            raise InputError(error.what, hint=hint) from None
        file.unlink()
        version = (data / "PG_VERSION").read_text(encoding="ascii").strip()
        if float(version) < OLDEST_VERSION:
            hint = f"install PostgreSQL {OLDEST_VERSION} or newer"
            raise HostError(f"PostgreSQL {version} is too old for a pair", where=str(self._programs), hint=hint)
        settings = self.workspace.write("settings", self._options.render_settings())
        await self._run("sh", "-c", 'cat "$0" >> "$1"', settings, data / "postgresql.conf")
        await self._run("cp", self.workspace.write("pg_hba.conf", self._options.render_hba(ADMIN)), data)

    async def _run(self, *argv: str | Path) -> None:
        name = Path(argv[0]).name
        process = self.workspace.start_unprivileged(argv, FINISH, f"{name}.log", {"PGPASSWORD": self.password})
        if status := await self.workspace.wait_for(process, name, STEP_S, self.replication.traffic.replied.total):
            raise CommandFailed("the pair", name, status, self.workspace.read_log(f"{name}.log"))

    async def _stop(self, server: Server) -> None:
        await server.ask(END_DECODING)  # a shutdown would wait until each consumer has confirmed all WAL
        server.process.send_signal(signal.SIGINT)
        await self.workspace.wait_for(server.process, "PostgreSQL", STEP_S)

    async def _start_standby(self, data: Path, node: int) -> Server:
        await self._run("touch", data / "standby.signal")
        self.standby = await self._start(data, node)
        self.nodes[node].forward_to(self.standby.address)
        return self.standby

    async def _start(self, data: Path, node: int) -> Server:
        """Start PostgreSQL on a free port as node 0 or 1, and return the server once it accepts connections."""
        port = find_free_port()
        settings = {
            "listen_addresses": HOST,
            "port": port,
            "unix_socket_directories": data.parent,
            "primary_conninfo": self._replication_conninfo,
            "ssl": self._options.tls,
            "ssl_cert_file": self._certificate,
            "ssl_key_file": self._key,
        }
        argv: list[str | Path] = [self._programs / "postgres", "-D", data]
        argv += [f"--{name}={value}" for name, value in settings.items()]
        log = f"server-{data.name}.log"
        process = self.workspace.start_unprivileged(argv, signal.SIGQUIT, log, {"PGPASSWORD": self.password})

        async def accepts_connections() -> bool:
            if (status := process.poll()) is not None:
                raise CommandFailed("the pair", "postgres", status, self.workspace.read_log(log))
            with suppress(FileNotFoundError):  # the server has not written it yet
                return (data / "postmaster.pid").read_bytes().rstrip().endswith(b"\nready")
            return False

        await wait_until(accepts_connections, deadline_s=STEP_S, interval_s=POLL_S, what="the start of PostgreSQL")
        return Server(data, node, Address(port, data.with_name(f".s.PGSQL.{port}")), process)


@asynccontextmanager
async def run_servers(programs: Path, options: ServerOptions) -> AsyncIterator[Servers]:
    """Create a throwaway primary and standby with their proxies, and remove them after the block."""
    async with AsyncExitStack() as stack:
        workspace = stack.enter_context(open_workspace())
        servers = Servers(workspace, await stack.enter_async_context(open_lifeline()), programs, options)
        for proxy in (*servers.entrances, servers.heartbeat, servers.replication):
            stack.push_async_callback(proxy.close)
        await servers.create()
        yield servers


def _make_conninfo(role: str, **options: str | int) -> str:
    return make_conninfo("", user=role, dbname=role, **NOT_INHERITED, **options)
