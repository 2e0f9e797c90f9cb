"""Rehearses a move's schemas in a temporary server on the target's machine, which leaves the target unchanged."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from tuchanka.base.connections import format_options
from tuchanka.base.quoting import identifier
from tuchanka.manage.moves.definitions import dump_schema
from tuchanka.manage.moves.global_objects import Globals, create_database
from tuchanka.manage.moves.side import Side
from tuchanka.manage.moves.statements import FILLED, OURS
from tuchanka.node.postgres.long_work import run_long

SCRIPT = Path(__file__).with_name("rehearsal.sh").read_text(encoding="utf-8")
NEXT_DATABASE = "tuchanka-rehearses-the-next-database"
# The tables are empty here, so only a name that is not found proves that the real refresh would fail. The second
# round reaches the views that read a later view through a function.
REFRESH = r"""
create function pg_temp.rehearse(view regclass) returns void language plpgsql as $$
begin
 execute format('refresh materialized view %s', view);
exception when undefined_table or undefined_function or undefined_object or undefined_column then
  if view = any (current_setting('tuchanka.filled')::regclass[]) then
   raise exception 'the materialized view % cannot be refreshed: %', view, sqlerrm;
  end if;
 when query_canceled or others then raise notice 'not rehearsed: %', sqlerrm;
end $$;
set statement_timeout = '5s';
\set ECHO none
select format('select pg_temp.rehearse(%s)', oid) from pg_class, generate_series(1, 2) round
 where relkind = 'm' order by round, oid \gexec
\set ECHO errors
"""


async def rehearse_schemas(
    source: Side, target: Side, databases: Sequence[str], of_source: Globals
) -> dict[str, list[str]]:
    """Return database → the errors of restoring its schema and of refreshing its materialized views."""
    script = "".join(_create_roles(of_source)).encode()
    for database in databases:
        create = create_database("rehearsal", {**of_source.databases[database], "tablespace": "pg_default"})
        script += f"\\warn {NEXT_DATABASE}\n{create}\\connect rehearsal\n".encode()
        script += await dump_schema(source, target, database, "--no-tablespaces", "--no-subscriptions")
        views = await source.psql(OURS + FILLED, database)
        script += f"\\connect rehearsal\n\\encoding UTF8\n{OURS}{views}{REFRESH}".encode()
        script += b"\\connect postgres\ndrop database rehearsal with (force);\n"
    libraries = (await target.psql("show shared_preload_libraries;\n")).strip()
    options = format_options(session_replication_role="replica")
    argv = ["sh", "-c", SCRIPT, "rehearsal", target.paths.programs, libraries, options]
    done = await run_long(target.machine, argv, stdin=script, user="postgres", what="the rehearsal of the schema")
    return dict(zip(databases, map(read_errors, done.stdout.split(NEXT_DATABASE)[1:]), strict=True))


def _create_roles(of_source: Globals) -> Iterator[str]:
    """Yield the statements for the objects' owners, so that no owner's function runs as a superuser."""
    yield "set client_encoding = 'UTF8';\n"
    for name, role in of_source.roles.items():
        rights = "superuser" if role["attributes"]["SUPERUSER"] else "in role pg_read_all_data"
        yield f"create role {identifier(name)} {rights};\n"


def read_errors(messages: str) -> list[str]:
    """Return each of psql's errors once, with the first words of its statement; the rest may have a secret."""
    errors = []
    for message in re.split(r"^ERROR: +", messages, flags=re.MULTILINE)[1:]:
        statement = re.search(r"^STATEMENT: +([A-Z ]+ [^\s(;']+)", message, re.MULTILINE)
        error = message.partition("\n")[0]
        errors.append(f"{statement[1]}: {error}" if statement else error)
    return list(dict.fromkeys(errors))
