"""SQL as PostgreSQL's superuser, through the socket of a machine's own server."""

import shlex

from tuchanka.base.connections import LIFT_TIMEOUTS, ON_STANDBY, UNLOGGED_WAITS, format_dbname, format_statements
from tuchanka.base.instance_paths import PG_SOCKETS, InstancePaths
from tuchanka.base.runner import Completed, Runner

# What runs a command as PostgreSQL's user, in a script that root runs.
AS_POSTGRES = "setpriv --reuid=postgres --regid=postgres --init-groups"
ANSWER_S = 60.0
NOT_CONNECTED = 2
"""Status of psql when it had no connection."""
# A limit for the clients' statements isn't meant for what looks after the server, which has deadlines of its own.
SETTINGS = {"statement_timeout": "0", "client_encoding": "'UTF8'", **ON_STANDBY, **UNLOGGED_WAITS}
OPENING = f"{format_statements(**SETTINGS)}; {LIFT_TIMEOUTS}"


def as_account(user: str) -> str:
    """Return what runs a command as any account; ``user`` is a word of the shell. An old ``setpriv`` can do this."""
    return f'setpriv --reuid="$(id -u {user})" --regid="$(id -g {user})" --groups="$(id -G {user} | tr " " ,)"'


def as_owner(paths: InstancePaths) -> str:
    """Return what runs a command as the account of an instance, which may be any account in an adopted cluster."""
    return as_account(shlex.quote(paths.user)) if "user" in paths.found else AS_POSTGRES


def dbname(database: str) -> str:
    """Return a database's name for ``--dbname``, which takes some names for connection strings."""
    if "=" not in database and "://" not in database:
        return database
    return format_dbname(database)


def command(port: int, database: str = "postgres", *, programs: str = "", sockets: str = PG_SOCKETS) -> list[str]:
    """Return psql's command line; statements come by standard input, and qualify all names outside the catalog.

    Without the folder of PostgreSQL's ``programs`` it is Debian's ``psql``: a Perl script that finds the real one,
    and takes several times as long as that. What is asked again and again should name the folder.
    """
    psql = f"{programs}/psql" if programs else "psql"
    there = ["-h", sockets, "-p", str(port), "-d", dbname(database)]
    return [psql, "-XAtq", "-v", "ON_ERROR_STOP=1", *there, "-c", OPENING, "-f", "-"]


def skip_to_json(output: str) -> str:
    """Return psql's output from the line that begins a JSON object; empty if there is none.

    A server warns of a changed collation version at each login, before it applies the client's settings.
    """
    _, brace, rest = f"\n{output}".partition("\n{")
    return brace.lstrip() + rest


async def psql(
    machine: Runner,
    port: int,
    statements: str,
    *,
    database: str = "postgres",
    programs: str = "",
    sockets: str = PG_SOCKETS,
    timeout: float = ANSWER_S,
    check: bool = True,
) -> Completed:
    """Run statements and return what psql wrote; the first that fails ends it. ``timeout`` is in seconds.

    For ``programs`` see ``command``.

    Raises:
        CommandFailed: a statement failed, or there is no server, and ``check`` is true.
        DeadlineExceeded, MachineError: see ``Runner.run``.
    """
    argv = command(port, database, programs=programs, sockets=sockets)
    return await machine.run(argv, stdin=statements.encode(), user="postgres", timeout=timeout, check=check)
