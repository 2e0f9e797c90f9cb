"""Finds the unlogged tables and sequences of a primary, whose contents no standby has."""

import json

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import printable
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import psql, skip_to_json

SHOWN, ANSWER_S = 10, 5
"""The most names that a warning lists and databases that it asks, and the seconds for each answer."""
DATABASES = "select json_object_agg(oid, datname order by datname) from pg_database"
# The sequence of a serial or identity column goes with its table.
RELATIONS = """\
select json_build_object('names', coalesce(json_agg(name order by name), '[]')) from (
  select format('%I.%s', current_database(), oid::regclass) as name from pg_class
  where relpersistence = 'u' and relkind in ('r', 'S') and not exists (
    select from pg_depend where relkind = 'S' and (classid, objid) = ('pg_class'::regclass, pg_class.oid)
    and refobjid in (select oid from pg_class where relpersistence = 'u') and deptype in ('a', 'i'))
) as relations"""


async def describe_unlogged(primary: Runner, paths: InstancePaths, port: int) -> str | None:
    """Return the names of the unlogged relations as words for a warning, or ``None`` if there is none.

    Each such relation has an "init" fork, so only the databases that have such a file are asked.
    """
    folders = (f"{paths.data}/{name}" for name in ("base", "pg_tblspc"))
    forks = await primary.run(["find", "-L", *folders, "-name", "*_init", "-printf", r"%h\n"], check=False)
    oids = {folder.rpartition("/")[2] for folder in forks.stdout.splitlines()}
    if not oids:
        return None

    async def ask(query: str, database: str) -> str:
        answer = await psql(primary, port, query, database=database, sockets=paths.sockets, timeout=ANSWER_S)
        return skip_to_json(answer.stdout)

    names: list[str] = []
    try:
        databases = [name for oid, name in json.loads(await ask(DATABASES, "postgres")).items() if oid in oids]
        for database in databases[:SHOWN]:
            names += json.loads(await ask(RELATIONS, database))["names"]
    except (MachineError, DeadlineExceeded) as error:  # the warning holds without the names
        return ", ".join((*map(printable, names[:SHOWN]), f"not all could be named ({error})"))
    more = [f"and {len(names) - SHOWN} more"] if names[SHOWN:] else []
    more += [f"and others in {len(databases) - SHOWN} more databases"] if databases[SHOWN:] else []
    return ", ".join((*map(printable, names[:SHOWN]), *more)) or None
