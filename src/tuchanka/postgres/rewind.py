"""pg_rewind: makes data that diverged from the primary's the primary's again, by copying only what differs.

It reads the primary's files through a connection, as a role made for this one run: it may call the four functions
that pg_rewind(1) names, has a password of its own that is known for as long as the run takes, and is dropped
afterwards. So nothing that could read the primary's files stays behind.
"""

import contextlib
import secrets

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.errors import TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.pages import Fork
from tuchanka.node.postgres.pg_rewind import FUNCTIONS, run_rewind
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.replicator import LOCATIONS, locate_server
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import find_work
from tuchanka.postgres.checkpoint import checkpoint

LOGIN_S = 3600.0
"""For so long the role's password is valid; pg_rewind connects at its start, and stays connected."""


def role(node: str) -> str:
    """Return the temporary role with which a node runs pg_rewind; each has its own, so that several can at once."""
    return f"rewinder_{node}"


def drop_sql(node: str) -> str:
    """Return the SQL that drops a node's temporary pg_rewind role, if it exists."""
    # No standby may be left to confirm it, and nothing is lost if it is forgotten.
    return (
        "set synchronous_commit = local;\nset default_transaction_read_only = off;\n"
        f"do $do$ begin if exists (select from pg_roles where rolname = '{role(node)}') then\n"
        f'  drop owned by "{role(node)}"; drop role "{role(node)}";\n'
        "end if; end $do$;\n"
    )


def render_grants(identifier: str) -> str:
    """Return the statements that let a role run pg_rewind, whatever PUBLIC may do."""
    grants = "".join(f"grant execute on function pg_catalog.{name} to {identifier};\n" for name in FUNCTIONS)
    return f"{grants}grant connect on database postgres to {identifier};\n"


def make_sql(node: str, password: str) -> str:
    """Return the SQL that recreates a node's temporary pg_rewind role, whose password expires after ``LOGIN_S``."""
    grants = render_grants(f'"{role(node)}"')
    return (
        drop_sql(node)
        + f"{HIDE_PASSWORDS}create role \"{role(node)}\" login password '{password}';\n"
        + f"do $do$ begin execute format('alter role %I valid until %L', '{role(node)}', "
        + f"now() + interval '{LOGIN_S:.0f} seconds'); end $do$;\n{grants}"
    )


async def rewind(
    machine: Runner,
    source: Runner,
    paths: InstancePaths,
    *,
    address: str,
    port: int,
    fork: Fork,
    archived: bool = False,
    note: Note = ignore_note,
) -> None:
    """Rewind the machine's stopped copy to the primary on ``source``, at this address, and make it a standby.

    The rewind is a unit on the machine (``work_unit``), and raises as ``run_rewind`` does. If the instance is
    ``archived``, missing WAL is fetched from the archive.
    """
    name = role(machine.name)
    password = secrets.token_urlsafe(24)
    line = f"*:{port}:postgres:{name}:{password}\n"
    server = await locate_server(machine, paths, address, port, name)
    server += f" dbname=postgres connect_timeout=10 passfile={paths.rewinder}"
    # The control file of a primary that was promoted just now names the new timeline only after a checkpoint.
    await checkpoint(source, paths, port)
    try:
        await psql(source, port, make_sql(machine.name, password))
        write = ["sh", "-c", 'umask 077; rm -f "$0"; cat > "$0"', paths.rewinder]
        await machine.run(write, stdin=line.encode(), user="postgres")
        locations = (await psql(source, port, LOCATIONS)).stdout.splitlines()
        await run_rewind(machine, paths, server, tuple(filter(None, locations)), note, fork=fork, archived=archived)
    finally:
        # A rewind that goes on needs its role; the password expires, and the next restore drops the role.
        with contextlib.suppress(TuchankaError):
            if await find_work(machine, paths) is None:
                await tidy(machine, source, paths, port)


async def tidy(machine: Runner, source: Runner, paths: InstancePaths, port: int) -> None:
    """Clean up after pg_rewind: its password file on ``machine``, and its temporary role on the primary ``source``.

    Errors are ignored.
    """
    with contextlib.suppress(TuchankaError):
        await machine.run(["rm", "-f", paths.rewinder], user="postgres")
    with contextlib.suppress(TuchankaError):
        await psql(source, port, drop_sql(machine.name))
