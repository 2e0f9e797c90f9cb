"""Makes a database anew on another server, with all that is defined in it and none of its rows."""

import base64
import json
import re
from collections.abc import Mapping
from typing import Any

from tuchanka.base.connections import format_environment
from tuchanka.manage.moves.global_objects import Globals, create_database
from tuchanka.manage.moves.side import Side
from tuchanka.manage.moves.statements import OURS
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import command, dbname

# The dump is in the database's own encoding, and has bytes that are none where that is SQL_ASCII.
AS_BYTES = ["bash", "-o", "pipefail", "-c", '"$@" | base64 --wrap=0', "dump"]


async def make_database(source: Side, target: Side, database: str, of_source: Globals) -> None:
    """Make the database with its definitions; it is closed, and known as one that follows.

    Raises:
        CommandFailed: it can't be made there; psql's line says why.
    """
    await target.psql_long(create_database(database, of_source.databases[database]), what="CREATE DATABASE")
    text = await dump_schema(source, target, database)
    making = ["env", format_environment(session_replication_role="replica"), *command(target.port, database)]
    await run_long(target.machine, making, stdin=text, user="postgres", port=target.port, what="the schema's restore")


async def dump_schema(source: Side, target: Side, database: str, *options: str) -> bytes:
    """Return the database's definitions as the target needs them; ``options`` are for pg_dump."""
    dumping = ["env", format_environment(), f"{source.paths.programs}/pg_dump", "--schema-only", *options]
    dumping += ["-p", str(source.port), "--", dbname(database)]
    dump = await run_long(source.machine, [*AS_BYTES, *dumping], user="postgres", port=source.port, what="pg_dump")
    text = base64.b64decode(dump.stdout)
    children = await source.psql_long(OURS + CHILDREN, database, what="the listing of the partitions")
    return adapted(text, json.loads(children), older=target.paths.version < source.paths.version)


# --- A dump as the target needs it. Pure
#
# What is quoted in it stays as it is: a line of that may look like a statement, and is none.

type Child = Mapping[str, Any]
"""``columns``: name → definition, in order. ``checks``: those that a dump leaves out, as the parents have them.
``after``: statements that make it a child like before."""

SQL_NAME = r'("(?:[^"]|"")*"|[^\s;,"]+)'
# What pg_dump of a newer version writes, and an older server doesn't know: a setting since 17, and since 18 that a
# column is not null as a constraint of the table.
NEWER = re.compile(r"^SET transaction_timeout = 0;\n", re.MULTILINE)
TABLE = re.compile(
    r"^(?P<begin>CREATE (?:UNLOGGED )?TABLE (?P<name>.+) \(\n)(?P<body>(?:    .*\n)*)(?P<end>\)[^;]*;\n?)",
    re.MULTILINE,
)
NOT_NULL = re.compile(rf"^    (?:CONSTRAINT {SQL_NAME} )?NOT NULL {SQL_NAME}(?: NO INHERIT)?,?\n", re.MULTILINE)
# A comment, a text or a name.
QUOTED = re.compile(
    r"""--[^\n]*|[eE]'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"(?:[^"]|"")*"|(?P<tag>\$\w*\$).*?(?P=tag)""", re.DOTALL
)
INHERITS = re.compile(r"\nINHERITS \(.*\)(?=;|\n)")
HIDDEN = re.compile("\0([0-9]+)\0")


def adapted(dump: bytes, children: Mapping[str, Child], *, older: bool = False) -> bytes:
    """Return the dump with the columns of these tables in their own order; for an ``older`` server in its words."""
    quoted = list[str]()

    def hide(found: re.Match[str]) -> str:
        if "\n" not in found[0]:
            return found[0]
        quoted.append(found[0])
        return f"\0{len(quoted) - 1}\0"

    # Whatever the encoding is, ASCII is the same in it, and every byte has a character here.
    text = QUOTED.sub(hide, dump.decode("latin-1"))
    if children:
        text = TABLE.sub(lambda found: _child(found, children), text)
    if older:
        text = TABLE.sub(_table, NEWER.sub("", text))
    return HIDDEN.sub(lambda found: quoted[int(found[1])], text).encode("latin-1")


# --- Tables whose parents' columns are not the first
#
# A dump makes them so, and who writes rows without naming columns would write into others. They are made as tables of
# their own, and get their parents then, as pg_upgrade does it.

CHILDREN = """
select coalesce(json_object_agg(tab, json_build_object('columns', columns, 'checks', checks, 'after', after)), '{}')
 from (select distinct inhrelid as oid, inhrelid::regclass::text as tab from pg_inherits
   join pg_class on pg_class.oid = inhrelid where relkind = 'r' and not relispartition) t
 cross join lateral (
  select json_agg(json_build_array(quote_ident(attname), definition) order by attnum),
   array_agg(attnum order by attnum) <> array_agg(attnum order by place, attnum)
   from pg_attribute a left join pg_attrdef d on adrelid = attrelid and adnum = attnum
   cross join lateral (
    select min(array[inhseqno, p.attnum]) from pg_inherits
     join pg_attribute p on p.attrelid = inhparent and p.attname = a.attname where inhrelid = t.oid) i (place)
   cross join lateral (
    select concat(quote_ident(attname), ' ', format_type(atttypid, atttypmod),
     (select format(' collate %s.%I', collnamespace::regnamespace, collname) from pg_collation c join pg_type y
       on y.oid = atttypid where c.oid = attcollation and attcollation <> typcollation),
     case when attgenerated = 's' then format(' generated always as (%s) stored', pg_get_expr(adbin, adrelid)) end,
     case when attnotnull then ' not null' end)) e (definition)
   where attrelid = t.oid and attnum > 0 and not attisdropped) c (columns, moved)
 cross join lateral (
  select coalesce(json_agg(format('constraint %I %s', conname, pg_get_constraintdef(oid))), '[]') from pg_constraint
   where conrelid = t.oid and contype = 'c' and not conislocal) k (checks)
 cross join lateral (
  select json_agg(statement order by rank) from (
   select inhseqno, format('alter table only %s inherit %s', tab, inhparent::regclass) from pg_inherits
    where inhrelid = t.oid union all
   select 1000000, format('update pg_catalog.pg_attribute set attislocal = false where attrelid = %L::regclass'
     ' and attname = %L', tab, attname) from pg_attribute
    where attrelid = t.oid and attnum > 0 and not attisdropped and not attislocal union all
   select 1000000, format('update pg_catalog.pg_constraint set conislocal = false where conrelid = %L::regclass'
     ' and conname = %L', tab, conname) from pg_constraint
    where conrelid = t.oid and contype = 'c' and not conislocal) s (rank, statement)) s (after)
 where moved;
"""


def _child(found: re.Match[str], children: Mapping[str, Child]) -> str:
    child = children.get(found["name"])
    if child is None:
        return found[0]
    lines = [line.strip().removesuffix(",") for line in found["body"].splitlines()]
    own = {name: line for name, _ in child["columns"] for line in lines if line.startswith(f"{name} ")}
    # A dump leaves out how a column is generated that is so in a parent.
    columns = [text if " generated always as (" in text else own.get(name, text) for name, text in child["columns"]]
    others = [line for line in lines if line not in own.values()]
    body = ",\n".join(f"    {line}" for line in (*columns, *others, *child["checks"]))
    after = "".join(f"{statement};\n" for statement in child["after"])
    return f"{found['begin']}{body}\n{INHERITS.sub('', found['end'])}{after}"


# --- A dump in the words of an older version, as far as it has them


def _table(found: re.Match[str]) -> str:
    columns = [one[2] for one in NOT_NULL.finditer(found["body"])]
    body = NOT_NULL.sub("", found["body"]).replace(" NOT NULL NO INHERIT", " NOT NULL").rstrip().removesuffix(",")
    after = "".join(f"ALTER TABLE {found['name']} ALTER COLUMN {one} SET NOT NULL;\n" for one in columns)
    return f"{found['begin']}{body}\n{found['end']}{after}"
