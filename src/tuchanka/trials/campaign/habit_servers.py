"""The servers on which the load's habits run: their scripts, their roles, and the removal of the load's objects."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.quoting import literal
from tuchanka.base.runner import ENVIRONMENT, Completed, Runner
from tuchanka.base.waiting import UNLIMITED_S, together, wait_until
from tuchanka.measure.load import schema
from tuchanka.measure.load.habits import DATABASE, DATABASES, HABITS, TABLESPACE
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import command, psql

APPLICATION = "tuchanka-habit"
SHELL = "#!/bin/sh\n"
PUBLISHER = Path(__file__).with_name("publisher.sh")
FAILURES = (DeadlineExceeded, MachineError)
"""What a fault can make of any command."""
ASK_S, END_S = 10.0, 60.0
PREAMBLE = "set search_path = public; set client_min_messages = warning; set client_connection_check_interval = 1000;"
OWN_DATABASES = (schema.DATABASE, *DATABASES)
OBJECTS = f"""
select 'database', datname, pg_get_userbyid(datdba), datconnlimit <> -2 from pg_database
 where datname in ({", ".join(map(literal, OWN_DATABASES))})
 union all
select 'tablespace', spcname, pg_get_userbyid(spcowner), true from pg_tablespace where spcname = '{TABLESPACE}';
"""  # noqa: S608 - our own names
END_SESSIONS = f"""
select count(pg_terminate_backend(pid, 5000)) from pg_stat_activity where application_name = '{APPLICATION}';
"""  # noqa: S608 - our own name
OWN_SLOT = f"from pg_replication_slots where slot_name = '{DATABASE}' and database = '{schema.DATABASE}'"
DROP_SLOT = f"select slot_name, pg_drop_replication_slot(slot_name) {OWN_SLOT};"
# The removal must also end while a synchronous standby is away.
LOCAL = "set synchronous_commit = local;\n"


def _quote(text: str) -> str:
    """Return the text as an argument of a command of psql."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


@dataclass(frozen=True, slots=True)
class Server:
    """A PostgreSQL server that is reached through its machine's socket."""

    machine: Runner
    port: int
    programs: str
    sockets: str = PG_SOCKETS

    @property
    def path(self) -> str:
        """The assignment by which a script finds this server's programs."""
        return f"PATH={self.programs}{os.pathsep}{ENVIRONMENT['PATH']}"

    async def ask(self, statements: str, database: str = "postgres", timeout: float = ASK_S) -> list[list[str]]:
        """Return the rows of statements that take no time."""
        done = await psql(
            self.machine,
            self.port,
            statements,
            database=database,
            programs=self.programs,
            sockets=self.sockets,
            timeout=timeout,
        )
        return [line.split("|") for line in done.stdout.splitlines()]

    async def run_script(
        self,
        script: str,
        database: str,
        variables: Mapping[str, object],
        *,
        secrets: Mapping[str, str] | None = None,
        functions: str = "",
        what: str = "",
    ) -> Completed:
        """Run a script of ``habits.toml``. Only psql gets the ``secrets``, on its standard input.

        With ``what``, the script has to make progress. Otherwise it runs until it ends or is cancelled.

        Raises:
            CommandFailed, DeadlineExceeded, MachineError: see ``run_long``.
        """
        environment = {"PGHOST": self.sockets, "PGPORT": self.port, "PGDATABASE": database}
        environment |= {name.upper(): value for name, value in variables.items()}
        argv = ["env", self.path, *(f"{name}={value}" for name, value in environment.items())]
        if script.startswith(SHELL):
            argv, stdin = [*argv, "sh", "-ec", functions + script], ""
        else:
            argv += command(self.port, database, programs=self.programs, sockets=self.sockets)
            values = {**variables, **(secrets or {})}
            assignments = (f"\\set {name} {_quote(str(value))}" for name, value in values.items())
            stdin = "\n".join((*assignments, PREAMBLE, script, ""))
        if what:
            return await self.run_long(argv, what=what, stdin=stdin)
        argv.insert(1, f"PGAPPNAME={APPLICATION}")
        return await self.machine.run(argv, stdin=stdin.encode(), user="postgres", timeout=UNLIMITED_S)

    async def run_long(self, argv: Sequence[str], *, what: str, stdin: str = "", check: bool = True) -> Completed:
        """Run a command as postgres for as long as it, or its session, makes progress."""
        return await run_long(
            self.machine,
            argv,
            what=what,
            stdin=stdin.encode(),
            user="postgres",
            check=check,
            port=self.port,
            sockets=self.sockets,
        )


@dataclass(frozen=True, slots=True)
class Publisher:
    """A server outside the cluster, which admits the ``clients``. Its sockets are in its data directory."""

    server: Server
    address: str
    clients: tuple[str, ...]

    async def control(self, action: str, timeout: float = 120.0) -> None:
        """Run an action of ``publisher.sh``."""
        server = self.server
        argv = ["env", server.path, "sh", "-c", PUBLISHER.read_text(encoding="utf-8"), PUBLISHER.name, action]
        argv += [server.sockets, str(server.port), self.address, *self.clients]
        await server.machine.run(argv, user="postgres", timeout=timeout)


@dataclass(frozen=True, slots=True)
class LoadSite:
    """An instance's servers by node, and what its load may use. The ``owner`` of an object marks it as the load's."""

    instance: str
    servers: Mapping[str, Server]
    owner: str
    tablespace_directory: str
    publisher: Publisher | None = None
    has_archive: bool = False
    has_failover_slots: bool = False
    replicas: Sequence[Runner] = ()


async def refuse_taken_names(site: LoadSite, primary: str) -> None:
    """Refuse a load whose database or tablespace would replace that of another role.

    Raises:
        DeploymentError: another role owns an object of such a name.
    """
    for kind, name, owner, _ in await site.servers[primary].ask(OBJECTS):
        if owner != site.owner:
            what = f"the load needs the {kind} name {name}, but that {kind} belongs to {owner}"
            raise DeploymentError(what, where=site.instance, hint=f"rename the {kind}", code="load-name-taken")


async def list_own_databases(site: LoadSite, node: str) -> list[str]:
    """Return the load's databases that accept connections."""
    rows = await site.servers[node].ask(OBJECTS)
    return [name for kind, name, owner, is_valid in rows if (kind, owner, is_valid) == ("database", site.owner, "t")]


async def remove_load(site: LoadSite, primary: str) -> None:
    """Remove whatever a load has created, however far it came; safe to repeat.

    The tablespace's empty directory stays, because a server that replays the WAL of its creation needs it.
    """
    server, what = site.servers[primary], "the removal of the load"
    await server.ask(END_SESSIONS, timeout=END_S)
    if DATABASE in await list_own_databases(site, primary):
        for habit in HABITS.values():
            if habit.remove and (site.has_archive or habit.needs != "archive"):
                script = habit.remove if habit.remove.startswith(SHELL) else LOCAL + habit.remove
                variables = {"instance": site.instance}
                await server.run_script(script, DATABASE, variables, functions=habit.functions, what=what)
    if site.publisher:
        await site.publisher.control("remove")
    if site.has_failover_slots and await server.ask(DROP_SLOT):
        await together(*map(_wait_for_dropped_slot, site.servers.values()))
    # The databases come before the tablespace. A database takes its replication slot with it.
    drops = [
        f"drop {kind} if exists {name}{' with (force)' if kind == 'database' else ''};\n"
        for kind, name, owner, _ in sorted(await server.ask(OBJECTS))
        if owner == site.owner
    ]
    if drops:
        await server.run_script(LOCAL + "".join(drops), "postgres", {}, what=what)


async def _wait_for_dropped_slot(server: Server) -> None:
    """A standby crashes if it replays DROP DATABASE while it is still synchronizing a new slot of that database."""

    async def is_dropped() -> bool:
        return not await server.ask(f"select slot_name {OWN_SLOT} and temporary;")

    with suppress(*FAILURES):  # a standby that is down synchronizes nothing
        await wait_until(is_dropped, deadline_s=ASK_S, interval_s=0.5, what="the removal of the load's slot")
