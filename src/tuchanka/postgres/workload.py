"""What a server is doing: its sessions, its costliest statements, and its largest tables.

No query waits for a table's lock, because that lock may be the problem. So sizes are the planner's estimates.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tuchanka.base.errors import CommandFailed, DeadlineExceeded
from tuchanka.base.quoting import identifier
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.postgres.psql import psql, skip_to_json
from tuchanka.topology.instance import Instance

MOST_ROWS, DATABASES_AT_ONCE, ANSWER_S = 10, 4, 15.0
Row = Mapping[str, Any]

# A query of a database with another encoding may be invalid here, so no function reads its characters.
SERVER = """
select json_build_object(
 'sessions', (select coalesce(json_agg(session order by transaction_s desc nulls last, pid), '[]') from (
   select pid, usename as role, datname as database, application_name as application, client_addr as client, state,
       wait_event_type || ': ' || wait_event as wait,
       case when wait_event_type = 'Lock' then pg_blocking_pids(pid) else '{}' end as blockers,
       round(extract(epoch from now() - xact_start)::numeric, 1) as transaction_s,
       round(extract(epoch from now() - state_change)::numeric, 1) as state_s, query
     from pg_stat_activity where backend_type in ('client backend', 'autovacuum worker') and pid <> pg_backend_pid()
   ) session),
 'databases', (select json_agg(datname order by datname) from pg_database
   where datallowconn and datconnlimit <> -2 and not datistemplate),
 'statements_schema', (select nspname from pg_extension join pg_namespace on pg_namespace.oid = extnamespace
   where extname = 'pg_stat_statements' and current_setting('pg_stat_statements.max', true) is not null));
"""
STATEMENTS = f"""
select json_build_object('rows', coalesce(json_agg(costly), '[]')) from (
  select rolname as role, datname as database, calls, round(total_exec_time::numeric / 1000, 3) as total_s,
      round(mean_exec_time::numeric, 3) as mean_ms, rows, query
    from {{}}.pg_stat_statements left join pg_roles on pg_roles.oid = userid
      join pg_database on pg_database.oid = dbid
    where (datname = current_database()
      and (rolname = current_user or rolreplication or rolname ~ '^(tuchanka_|pgbouncer_lookup$)')) is not true
    order by total_exec_time desc limit {MOST_ROWS}) costly;
"""  # noqa: S608
TABLES = f"""
with indexes as (
  select indrelid, sum(relpages) as pages from pg_index join pg_class on oid = indexrelid group by indrelid)
select json_build_object('rows', coalesce(json_agg(large), '[]')) from (
  select current_database() as database, main.oid::regclass::text as name,
      greatest(main.reltuples, 0)::bigint as rows,
      (main.relpages::bigint + coalesce(toast.relpages, 0) + coalesce(pages, 0))
        * current_setting('block_size')::int as bytes
    from pg_class main left join pg_class toast on toast.oid = main.reltoastrelid
      left join indexes on indrelid = main.oid
    where main.relkind in ('r', 'm') and main.oid >= 16384 order by bytes desc limit {MOST_ROWS}) large;
"""  # noqa: S608


@dataclass(frozen=True, slots=True)
class Workload:
    """``statements`` is ``None`` without pg_stat_statements. ``unread`` maps a database to why its tables lack."""

    sessions: Sequence[Row]
    statements: Sequence[Row] | None
    tables: Sequence[Row]
    unread: Mapping[str, str]


async def read_workload(machine: Runner, instance: Instance) -> Workload:
    """Ask an instance's server. The statements of the cluster's own roles in ``postgres`` are left out."""
    paths, unread = instance.paths, dict[str, str]()

    async def ask(query: str, database: str = "postgres") -> Any:
        options: dict[str, Any] = {"programs": paths.programs, "sockets": paths.sockets, "timeout": ANSWER_S}
        done = await psql(machine, instance.port, query, database=database, **options)
        return json.loads(skip_to_json(done.stdout))

    async def list_tables(databases: Sequence[str]) -> list[Row]:
        tables: list[Row] = []
        for database in databases:
            try:
                tables += (await ask(TABLES, database))["rows"]
            except (CommandFailed, DeadlineExceeded) as error:
                unread[database] = str(error)
        return tables

    server, statements = await ask(SERVER), None
    if schema := server["statements_schema"]:
        statements = (await ask(STATEMENTS.format(identifier(schema))))["rows"]
    shares = (server["databases"][first::DATABASES_AT_ONCE] for first in range(DATABASES_AT_ONCE))
    tables = [table for share in await together(*map(list_tables, shares)) for table in share]
    tables.sort(key=lambda table: -table["bytes"])
    return Workload(server["sessions"], statements, tables[:MOST_ROWS], unread)
