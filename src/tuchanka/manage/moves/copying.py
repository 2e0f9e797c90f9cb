"""Makes the databases of one server anew on another, and has them follow from then on.

During a move, GRANT, REVOKE and CONCURRENTLY are rejected even on a temporary table, because PostgreSQL does not tell
an event trigger their table in time.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.quoting import identifier
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.manage.moves import global_objects
from tuchanka.manage.moves import statements as sql
from tuchanka.manage.moves.definitions import make_database
from tuchanka.manage.moves.gauge import Gauge
from tuchanka.manage.moves.global_objects import Alike, Globals, Known
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import PATIENCE_S, Side, blockers, let_in, patiently
from tuchanka.manage.moves.statements import NAME, OURS, PUBLISHED, passing_slot
from tuchanka.migrations.moves import CONVERT_KEYLESS
from tuchanka.node.postgres.psql import psql

# --- What a database gets so that another can follow it, and how that is taken back while clients go on
#
# Each table needs an identity that its rows are known by: one without is refused every update once it is published.
# Setting one takes a lock that blocks all other sessions, so the lock is requested briefly and repeatedly. The
# previous identity is recorded in the database itself.
#
# Source: PostgreSQL, "Logical Replication" (Publication, Restrictions), "ALTER TABLE" and "CREATE PUBLICATION".

AGAIN_S = 1.0
GENERATED_SINCE = 18
"""From this version on updates are refused where whole rows are the identity, and have a generated column."""

# Whether rows can be told apart by columns of a type: a subscriber has to, and GROUP BY asks the same of a type.
COMPARABLE = """
create or replace function pg_temp.comparable(a_type oid) returns boolean language plpgsql as $$
begin
 execute format('select from (select null::%s) as one(value) group by value', format_type(a_type, null));
 return true;
exception when undefined_function then return false;
end $$;
"""


def poor(*, generated: bool) -> str:
    """Return the query for the tables whose replica identity is unusable; it needs ``COMPARABLE``.

    Its column ``key`` is the best identity that a key of the table gives, if any. ``generated``: whether a generated
    column rules out REPLICA IDENTITY FULL.
    """
    return f"""
 with published as ({PUBLISHED}), keys as (
  select i.indrelid, i.indisprimary, i.indisreplident, c.relname
   from pg_index i join pg_class c on c.oid = i.indexrelid
   where i.indisunique and i.indimmediate and i.indisvalid and i.indpred is null
   and not exists (select from unnest((i.indkey::int2[])[0:i.indnkeyatts - 1]) k
    left join pg_attribute a on a.attrelid = i.indrelid and a.attnum = k
    where a.attnum is null or not a.attnotnull or a.attgenerated <> '')
 ), seen as (
  select p.oid::regclass::text as name, p.relreplident as now,
   exists (select from keys where indrelid = p.oid and indisprimary) as has_primary,
   exists (select from keys where indrelid = p.oid and indisreplident) as chosen_does,
   (select 'using index ' || quote_ident(relname) from pg_index i join pg_class c on c.oid = i.indexrelid
     where i.indrelid = p.oid and i.indisreplident) as chosen,
   (select 'using index ' || quote_ident(min(relname)) from keys where indrelid = p.oid) as a_key,
   exists (select from pg_attribute where attrelid = p.oid and attgenerated <> '') as generated,
   (select coalesce(bool_and(pg_temp.comparable(atttypid)), true) from pg_attribute
     where attrelid = p.oid and attnum > 0 and not attisdropped and attgenerated = '') as comparable
  from published p
  where p.relreplident <> 'd' or not exists (select from keys where indrelid = p.oid and indisprimary)
 )
 select name, comparable, generated, case when has_primary then 'default' else a_key end as key,
  case now when 'd' then 'default' when 'f' then 'full' else coalesce(chosen, 'nothing') end as before
 from seen where not case now when 'i' then chosen_does
  when 'f' then (has_primary or comparable) and not (generated and {generated}) else false end
"""


# An owner's event triggers that fire for replication, too, would fire for what the move itself does. Until its end
# they are ordinary ones, which is the same for clients. Changing one fires none.
STEP = f"create table if not exists {NAME}.step (what text primary key, tab text, todo text, undo text)"
EVENT_TRIGGERS = f"""
do $$ declare one record; names text[] := '{{}}'; undone text[] := '{{}}'; begin
 for one in select evtname, evtenabled as mode from pg_event_trigger
  where evtenabled in ('A', 'R') and evtname !~ '^{NAME}' loop
  execute format('alter event trigger %I %s', one.evtname, case one.mode when 'A' then 'enable' else 'disable' end);
  names := names || format('event trigger %s', one.evtname);
  undone := undone || format('alter event trigger %I enable %s', one.evtname,
   case one.mode when 'A' then 'always' else 'replica' end);
 end loop;
 create schema if not exists {NAME};
 {STEP};
 insert into {NAME}.step (what, undo) select * from unnest(names, undone)
  on conflict (what) do update set undo = excluded.undo;
end $$;
"""
HOLD = f"""
begin;
{EVENT_TRIGGERS}
create table if not exists {NAME}.mark (n bigint primary key);
insert into {NAME}.mark select 0 where not exists (select from {NAME}.mark);
create table if not exists {NAME}.follower (system text primary key);
create or replace function {NAME}.hold() returns event_trigger language plpgsql as $$
begin
 if tg_event = 'ddl_command_start' and tg_tag !~ 'SUBSCRIPTION' and current_query() !~* '\\mconcurrently\\M'
  or tg_event = 'ddl_command_end' and not exists (select from pg_event_trigger_ddl_commands()
   where schema_name is distinct from 'pg_temp' and coalesce(object_identity, '') !~ ' on pg_temp[.]'
   and command_tag not in ('REFRESH MATERIALIZED VIEW', 'REINDEX'))
  or tg_event = 'sql_drop' and not exists (select from pg_event_trigger_dropped_objects()
   where original and not is_temporary and address_names[1] is distinct from 'pg_temp')
 then return; end if;
 raise exception 'this database is being moved: its structure has to stay as it is'
  using hint = 'tuchanka move finish ends the move.';
end $$;
drop event trigger if exists {NAME}_start;
drop event trigger if exists {NAME}_ddl;
drop event trigger if exists {NAME}_drop;
create event trigger {NAME}_start on ddl_command_start when tag in ('CREATE INDEX', 'DROP INDEX', 'ALTER TABLE',
 'CREATE SUBSCRIPTION', 'ALTER SUBSCRIPTION', 'DROP SUBSCRIPTION') execute function {NAME}.hold();
create event trigger {NAME}_ddl on ddl_command_end execute function {NAME}.hold();
create event trigger {NAME}_drop on sql_drop execute function {NAME}.hold();
commit;
"""
"""Keeps the structure as it is. What is done in several transactions is refused before the first."""

# Those that had begun before are not refused, and would end on this side alone.
CONCURRENT = r"""
select format('%s (pid %s): %s', usename, pid, left(regexp_replace(query, '\s+', ' ', 'g'), 60)) from pg_stat_activity
 where datname = current_database() and state = 'active' and pid <> pg_backend_pid() and query ~* '\mconcurrently\M';
"""

# Creates the list of the changes to each table, with the statements that take them back.
STEPS = f"""
begin;
{STEP};
{CONVERT_KEYLESS}
commit;
"""


def identities(*, generated: bool) -> str:
    """Return SQL that records the ALTER TABLE, and its undo, for each table without a usable replica identity.

    ``generated``: whether a generated column rules out REPLICA IDENTITY FULL.
    """
    return f"""{COMPARABLE}
insert into {NAME}.step
 select 'identity of ' || name, name, format('alter table only %s replica identity %s', name, coalesce(key, 'full')),
  format('alter table only %s replica identity %s', name, before)
 from ({poor(generated=generated)}) poor
 on conflict (what) do update set todo = excluded.todo;
"""


# Triggers that fire for what is replicated, too, would do their work twice: they rest where a database follows, and
# fire there as ordinary ones once it serves. From 16 on rows are written with the rights of a table's owner, for whom
# there must be no row security.
QUIET = f"""
insert into {NAME}.step
 select format('trigger %s of %s', tgname, tab), tab,
  format('alter table only %s %s trigger %I', tab, case tgenabled when 'A' then 'enable' else 'disable' end, tgname),
  format('alter table only %s enable %s trigger %I', tab,
   case tgenabled when 'A' then 'always' else 'replica' end, tgname)
 from pg_trigger cross join lateral cast(tgrelid::regclass as text) tab where tgenabled in ('A', 'R') union all
 select 'row security of ' || tab, tab, format('alter table only %s no force row level security', tab),
  format('alter table only %s force row level security', tab)
 from pg_class c cross join lateral cast(c.oid::regclass as text) tab where relkind = 'r' and relforcerowsecurity
 on conflict (what) do update set todo = excluded.todo;
"""

# Clients must not be let in without it.
SECURE = f"""
select to_regclass('{NAME}.step') is not null as has_steps \\gset
\\if :has_steps
select undo from {NAME}.step where what ~ '^row security' \\gexec
\\endif
"""

UNDO = f"update {NAME}.step set todo = undo where what !~ '^event trigger';\n"

# While tables are still copied, one of two that a foreign key connects may be known to be emptied, and not the other:
# a server refuses that without end. So foreign keys wait until all have come. Nothing is to be undone about them.
LATER = f"""
begin;
create temp table foreign_key on commit drop as select c.oid, conname, cast(conrelid::regclass as text) as tab,
  convalidated and relkind = 'r' as apart, obj_description(c.oid, 'pg_constraint') as said
 from pg_constraint c join pg_class t on t.oid = conrelid where contype = 'f' and conparentid = 0;
insert into {NAME}.step
 select format('foreign key %s of %s', conname, tab), tab, format('alter table %s add constraint %I %s', tab, conname,
   pg_get_constraintdef(oid) || case when apart then ' not valid' else '' end)
   || case when said is null then '' else format('; comment on constraint %I on %s is %L', conname, tab, said) end
 from foreign_key union all
 select format('foreign key %s of %s, validated', conname, tab), tab,
  format('alter table %s validate constraint %I', tab, conname) from foreign_key where apart;
select format('alter table %s drop constraint %I', tab, conname) from foreign_key \\gexec
commit;
"""

# Rows that came past a foreign key, as with triggers off, keep it from being validated there, and nothing else.
IN_VAIN = " in vain"

# A lock that isn't there at once is asked for again later. An autovacuum makes way after deadlock_timeout.
DO = f"""
set lock_timeout = '200ms'; set deadlock_timeout = '50ms';
do $do$ declare one record; begin
 for one in select what, todo from {NAME}.step where {{due}} order by what loop
  begin
   execute one.todo;
   update {NAME}.step set todo = null where what = one.what;
  exception when lock_not_available or deadlock_detected or undefined_object then null;
   when foreign_key_violation then
    if one.what !~ ', validated$' then raise; end if;
    update {NAME}.step set todo = null, what = one.what || '{IN_VAIN}' where what = one.what;
  end;
  commit;
 end loop;
end $do$;
select what || coalesce(', which ' || (select string_agg(distinct usename || ' uses', ' and ') from pg_locks
   join pg_stat_activity using (pid) where relation = to_regclass(tab) and pid <> pg_backend_pid()), '')
 from {NAME}.step where {{due}} order by what;
"""
AT_ONCE = "todo is not null and what !~ '^foreign key'"
AFTER_COPY = "todo is not null and what ~ '^foreign key'"

PUBLISH = f"""
do $do$ declare tables text; begin
 drop publication if exists {NAME};
 select string_agg('only ' || oid::regclass, ', ') into tables from ({PUBLISHED}) published;
 execute 'create publication {NAME} for table ' || tables;
end $do$;
"""

STRIP = f"""
do $$ declare undone text[]; one text; begin
 select array_agg(undo) into undone from {NAME}.step where what ~ '^event trigger';
 drop event trigger if exists {NAME}_start;
 drop event trigger if exists {NAME}_ddl;
 drop event trigger if exists {NAME}_drop;
 drop schema {NAME} cascade;
 foreach one in array coalesce(undone, '{{}}') loop
  begin execute one; exception when undefined_object then null; end;
 end loop;
end $$;
"""
"""Takes back what is left, once all steps are undone."""

EQUIPPED = f"select count(*) from pg_namespace where nspname = '{NAME}';\n"


async def let_follow(side: Side, database: str, note: Note, *, generated: bool) -> None:
    """Prepare a database as a publisher: block DDL, give each table a replica identity, and publish the tables.

    ``generated``: whether a generated column rules out REPLICA IDENTITY FULL.
    """
    await side.psql_long(OURS + HOLD + STEPS, database, what="the preparation of the schema")
    end = time.monotonic() + PATIENCE_S
    while sessions := await side.ask(CONCURRENT, database):
        note(f"waits for {'; '.join(sessions)}")
        if time.monotonic() > end:
            raise DeadlineExceeded(f"concurrent schema changes have not ended: {sessions[0]}", where=database)
        await asyncio.sleep(AGAIN_S)
    # A slot is there when every transaction has ended that was open: so has each that changed the structure.
    await patiently(side, database, OURS + passing_slot(database), note)
    await do_steps(side, database, identities(generated=generated), note)
    await patiently(side, database, OURS + PUBLISH, note)


async def silence(side: Side, database: str, *, empty: bool = False) -> None:
    """Keep triggers from firing for replicated rows in a subscriber's database, and lift forced row security.

    If it is still ``empty``, also drop its foreign keys, until ``complete_keys`` adds them again.
    """
    await do_steps(side, database, QUIET + (LATER if empty else ""), lambda _: None)


async def complete_keys(side: Side, database: str, note: Note) -> None:
    """Add the foreign keys again that were dropped on the subscriber while its tables were copied."""
    await do_steps(side, database, "", note, due=AFTER_COPY)


async def strip_database(side: Side, database: str, note: Note) -> None:
    """Remove a move's publication, DDL block and schema from a database, and undo its changes to the tables."""
    schema_count = (await side.psql(EQUIPPED, database)).strip()
    if schema_count != "0":
        await side.psql(f"{OURS}drop publication if exists {NAME};\n", database)
        await do_steps(side, database, UNDO, note)
        await side.psql_long(
            OURS + STRIP + global_objects.replicate_no_more(database), database, what="the cleanup of the schema"
        )


async def do_steps(side: Side, database: str, steps: str, note: Note, *, due: str = AT_ONCE) -> None:
    """Run the SQL ``steps``, which queues schema changes, then retry those that match ``due`` until all are made.

    Raises:
        DeadlineExceeded: a table was in use without a pause.
    """
    await side.psql_long(OURS + STEPS + steps, database, what="the planning of the schema changes")
    end = time.monotonic() + PATIENCE_S
    doing = OURS + DO.format(due=due)
    while left := await side.psql_long(doing, database, what="a schema change", still_s=PATIENCE_S):
        first, *more = left.splitlines()
        what = f"{first}" + (f" and {len(more)} more" if more else "")
        note(f"{what}: waiting until no session uses it")
        if time.monotonic() > end:
            raise DeadlineExceeded(f"{what} could not be set: its table is always in use", where=database)
        await asyncio.sleep(AGAIN_S)


# --- Makes the databases of one server anew on another, and has them follow from then on

# Without a table that came to its end, or a byte that was copied.
STILL_S = 120.0
LOOK_S = 0.5
SYSTEM = "select system_identifier from pg_control_system();\n"
COPIED = "select coalesce(sum(bytes_processed), 0) from pg_stat_progress_copy;\n"
# A table that is copied has to apply what was written meanwhile. This number falls for as long as a slot advances;
# the slot of a whole database counts only while it gains on the publisher.
UNAPPLIED = """
select (coalesce(sum(case when slot_name ~ '_sync_' then '0/0' else pg_current_wal_lsn() end
 - confirmed_flush_lsn), 0) / 1048576)::bigint from pg_replication_slots where slot_type = 'logical';
"""


@dataclass(frozen=True, slots=True)
class Copied:
    """How many tables of the databases' owners are still to be copied, and how many there are.

    ``whole``: everything has come, what the move itself needs included.
    """

    left: int
    tables: int
    whole: bool


async def copy_anew(deployment: Deployment, move: Move, publisher: Side, subscriber: Side, note: Note) -> Known:
    """Replace the subscriber's databases by empty ones with the same schema, and subscribe them to the publisher.

    Returns the record of the roles, privileges and settings that both sides then have. ``note`` gets the waits.

    Raises:
        CommandFailed: the schema can't be created there; psql's line says why.
        DeploymentError: the subscriber's databases have clients of their own.
    """
    await let_in(deployment, publisher, subscriber)
    await let_in(deployment, subscriber, publisher)
    for one in move.databases:
        await publisher.psql(global_objects.let_replicate(one))
    of_source, made = await make_alike(publisher, subscriber, move)
    await remove_followers(subscriber, move.databases)
    await forget_slots(publisher, move.databases)
    system = (await subscriber.psql(SYSTEM)).strip()
    generated = max(publisher.paths.version, subscriber.paths.version) >= GENERATED_SINCE
    for database in move.databases:
        slot = sql.slot(database, subscriber.name)
        await let_follow(publisher, database, note, generated=generated)
        await patiently(publisher, database, OURS + sql.followed_by(system) + sql.make_slot(slot), note)
        await make_database(publisher, subscriber, database, of_source)
        await silence(subscriber, database, empty=True)
        follow = sql.subscribe(slot, publisher.connection(database), copy=True)
        # A dump leaves out that an extension's tables are published.
        begin = OURS + PUBLISH + sql.EMPTY + follow
        await subscriber.psql_long(begin, database, what="the subscription")
    return made.known


async def make_alike(serving: Side, following: Side, move: Move) -> tuple[Globals, Alike]:
    """Copy the roles, privileges and settings that belong to no single database to the subscriber, ``following``.

    Returns the serving side's globals, and the outcome, whose ``kept`` lists what still differs or has failed.

    Raises:
        DeploymentError: see ``alike``.
    """
    theirs, ours = await together(read_globals(serving), read_globals(following))
    outcome = global_objects.alike(theirs, ours, move.known or Known(), whole=move.upgrades)
    if outcome.steps:
        outcome = outcome.with_failures(await following.psql(global_objects.carry_out(outcome.steps)))
    return theirs, outcome


async def read_globals(side: Side) -> Globals:
    """Return the server's global objects: its roles, privileges and settings."""
    return global_objects.parse(await side.psql(global_objects.READ))


async def remove_followers(side: Side, databases: Collection[str]) -> None:
    """Drop the databases on the side that only subscribes to them, unless that could lose writes.

    Raises:
        DeploymentError: a database still has subscribers, serves, or was opened, and may have rows that the other
            side lacks. Nothing is removed.
    """
    if fed := await side.ask(sql.fed_by(databases)):
        hint = "point those subscribers at the active instance, or drop their subscriptions"
        raise DeploymentError(f"still has subscribers on the slots {', '.join(fed)}", where=side.name, hint=hint)
    if served := await side.ask(global_objects.not_following(databases)):
        what = f"accepts clients in {', '.join(served)}, whose writes would be lost"
        hint = (
            "save those writes, then run in psql: alter database … connection limit 0; "
            f"alter database … set {global_objects.FOLLOWS} = on"
        )
        raise DeploymentError(what, where=side.name, hint=hint)
    await remove(side, databases)


async def remove(side: Side, databases: Collection[str]) -> None:
    """Drop those of the databases that exist on this side, with their subscriptions and sessions."""
    rows = (row.rpartition("|") for row in await side.ask("select datname, datallowconn from pg_database;\n"))
    allows_connections = {name: allows for name, _, allows in rows}
    for database in databases:
        if database in allows_connections:
            # A subscription keeps its database. One that was never finished has none.
            if allows_connections[database] == "t":
                await side.psql(OURS + sql.UNSUBSCRIBE, database)
            await side.psql(f"drop database {identifier(database)} with (force);\n")


async def forget_slots(side: Side, databases: Collection[str]) -> None:
    """Drop a move's logical slots for these databases on all of the instance's nodes, or they would retain WAL."""

    async def one(node: Node) -> None:
        # One that is off loses them with its restore.
        with contextlib.suppress(MachineError, DeadlineExceeded):
            await psql(node, side.port, sql.drop_slots(databases))

    existing = await side.ask("select datname from pg_database;\n")
    for database in sorted({*databases} & {*existing}):
        await side.psql(sql.DROP_SYNC_SLOTS, database)
    await together(*map(one, (side.machine, *side.others)))


async def tables(subscriber: Side, databases: Collection[str]) -> Copied:
    """Return the progress of the subscriber's initial table copy, summed over the databases."""
    answers = await together(*(subscriber.psql(sql.TABLES, entry) for entry in databases))
    counts = [answer.strip().split("|") for answer in answers]
    left, total = (sum(int(entry[at]) for entry in counts) for at in (0, 1))
    return Copied(left, total, all(entry[2] == "t" for entry in counts))


async def wait_copied(
    publisher: Side,
    subscriber: Side,
    databases: Collection[str],
    note: Note,
    broken: Callable[[], Awaitable[str]],
) -> None:
    """Wait for the initial copy, then add foreign keys, analyze and refresh views; ``broken`` gives a failure or "".

    Raises:
        DeploymentError: it is broken.
        DeadlineExceeded: nothing has moved for ``STILL_S``, and no lock was awaited.
    """
    last, since = (0, 0), time.monotonic()
    least_behind, gauge = math.inf, Gauge(publisher, subscriber, databases)
    while True:
        state = await tables(subscriber, databases)
        if state.whole:
            break
        left, total = state.left, state.tables
        copied = int(await subscriber.psql(COPIED))
        note(await gauge.measure() or f"{total - left} of {total} tables")
        if (left, copied) != last:
            last, since, least_behind = (left, copied), time.monotonic(), math.inf
        elif why := await broken():
            raise DeploymentError(why, where=subscriber.name)
        elif (behind := int(await publisher.psql(UNAPPLIED))) < least_behind:
            since, least_behind = time.monotonic(), behind
        elif others := await blockers(publisher):
            since = time.monotonic()
            note(f"{total - left} of {total} tables, waits for {others}")
        if time.monotonic() - since > STILL_S:
            what = f"nothing was copied for {STILL_S:g} s, and {left} of {total} tables are left"
            hint = f"run 'tuchanka logs {subscriber.machine.name}' for the cause"
            raise DeadlineExceeded(what, where=subscriber.name, hint=hint, code="no-progress")
        await asyncio.sleep(LOOK_S)
    for database in databases:
        await complete_keys(subscriber, database, note)
        await subscriber.psql_long(OURS + sql.ANALYZE, database, what="ANALYZE")
        await fill_views(publisher, subscriber, database, note)


async def fill_views(publisher: Side, subscriber: Side, database: str, note: Note) -> None:
    """Refresh the subscriber's materialized views that are populated on the publisher, and empty the others."""
    views = await publisher.psql(OURS + sql.FILLED, database)
    if views:
        note(f"{database}: refreshes materialized views")
        await subscriber.psql_long(OURS + views + sql.FILL, database, what="the refresh of the materialized views")
