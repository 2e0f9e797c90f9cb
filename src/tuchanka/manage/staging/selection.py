"""Restores only the chosen databases of a backup, and drops the others.

pgBackRest restores the other databases' files as sparse zeros, so that the WAL can be replayed. It always restores
``postgres`` and the templates, which may have an application's rows, too.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.manage.staging.logins import WRITING
from tuchanka.node.archive.contents import ask, require_archive
from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.psql import psql, skip_to_json

READ_MANIFEST = Path(__file__).with_name("read_manifest.sh").read_text(encoding="utf-8")
TEMPLATES = frozenset({"template0", "template1"})
ALWAYS_RESTORED = TEMPLATES | {"postgres"}
OIDS = """\
select json_build_object('oids', json_object_agg(datname, oid::bigint))
  from pg_database where datallowconn and datconnlimit <> -2;
"""
# DROP DATABASE refuses a template, and a database with a subscription.
DROP_OTHERS = """\
update pg_database set datistemplate = false where datistemplate and datname not in ({staying});
with deleted as (
    delete from pg_subscription where subdbid in (select oid from pg_database where datname not in ({staying}))
    returning oid
)
delete from pg_shdepend where classid = 'pg_subscription'::regclass and objid in (select oid from deleted);
select format('drop database %I', datname) from pg_database where datname not in ({staying}) \\gexec
create database template1 template template0 is_template true;
select 'create database postgres' where not exists (select from pg_database where datname = 'postgres') \\gexec
"""


@dataclass(frozen=True, slots=True)
class Selection:
    """pgBackRest's ``options`` for a restore of ``size`` bytes, without the databases whose OIDs are ``omitted``."""

    size: int
    options: tuple[str, ...] = ()
    omitted: frozenset[int] = frozenset()


async def select_databases(client: Runner, stanza: str, backup: Backup, chosen: Sequence[str]) -> Selection:
    """Return how to restore the ``chosen`` databases, or all if there is none; the ``client`` reads the archive.

    Raises:
        InputError: the backup lacks a chosen database.
        DeploymentError: the archive can't be read.
    """
    if not chosen:
        return Selection(backup.size)
    with require_archive(client.name, stanza):
        listing = await ask(client, ["bash", "-s", stanza, backup.label], READ_MANIFEST.encode())
    rows = [line.split(" ", 2) for line in listing.splitlines()]
    oids = {name: int(oid) for kind, oid, name in rows if kind == "name" and name not in TEMPLATES}
    for name in chosen:
        if name not in oids:
            what = f"the backup {backup.label} has no database {name!r}"
            hint = f"choose from: {', '.join(oids)}; a newer database needs 'tuchanka archive backup {stanza}'"
            raise InputError(what, where="--database", hint=hint, code="unknown-name")
    omitted = frozenset(oid for name, oid in oids.items() if name not in {*chosen, *ALWAYS_RESTORED})
    omitted_bytes = sum(int(size) for kind, oid, size in rows if kind == "bytes" and int(oid) in omitted)
    # pgBackRest refuses to be told to include postgres.
    included = [f"--db-include={oids[name]}" for name in chosen if name not in ALWAYS_RESTORED]
    options = included or [f"--db-exclude={oid}" for oid in sorted(omitted)]
    return Selection(backup.size - omitted_bytes, tuple(options), omitted)


async def require_databases(host: Runner, port: int, chosen: Sequence[str], selection: Selection) -> None:
    """Raise ``InputError`` unless each ``chosen`` name is still that of a restored database after the WAL replay."""
    oids = json.loads(skip_to_json((await psql(host, port, OIDS)).stdout))["oids"]
    for name in chosen:
        if name not in oids or oids[name] in selection.omitted:
            what = f"the database {name!r} was dropped, renamed or closed to connections after the backup"
            hint = "choose another database, or take a new backup first"
            raise InputError(what, where="--database", hint=hint, code="unknown-name")


async def drop_other_databases(host: Runner, port: int, chosen: Sequence[str]) -> None:
    """Drop all databases but the ``chosen``; ``template1``, and ``postgres`` unless it is chosen, become empty."""
    statements = WRITING + DROP_OTHERS.format(staying=",".join(map(literal, (*chosen, "template0"))))
    await psql_long(host, port, statements, database=chosen[0], what="the removal of the other databases")
