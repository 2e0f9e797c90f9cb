"""The SQL of a move. What it makes in a database is in the schema ``tuchanka_move``, or has that name.

Source: PostgreSQL, "Logical Replication" and "Event Triggers".
"""

import hashlib
from collections.abc import Collection, Iterable

from tuchanka.base.quoting import identifier, literal

NAME = "tuchanka_move"

# Event triggers don't fire where this is set, which only a superuser can: what holds others doesn't hold us. Names
# come with their schema. What the owner has set for a database's clients doesn't hold for a move.
OURS = (
    "set session_replication_role = replica; set search_path = ''; set default_transaction_read_only = off;\n"
    "set statement_timeout = 0; set lock_timeout = 0; set idle_in_transaction_session_timeout = 0;\n"
)

# Of extensions only the tables that pg_dump would dump are the owner's: the others come with the extension.
# Source: PostgreSQL, "Extension Configuration Tables".
OF_OWNER = """
 not exists (select from pg_depend d join pg_extension e on e.oid = d.refobjid
  where d.classid = 'pg_class'::regclass and d.objid = c.oid and d.refclassid = 'pg_extension'::regclass
  and d.deptype = 'e' and not c.oid = any (coalesce(e.extconfig, '{}')))
"""
PUBLISHED = f"""select c.oid, c.relreplident, c.relnamespace from pg_class c
 where c.relkind = 'r' and pg_relation_is_publishable(c.oid) and {OF_OWNER}"""
"""The query for every table that goes along, those of the move itself included."""

TABLES_OF_USERS = """select c.oid::regclass::text as name from pg_class c
 where c.relkind in ('r', 'p', 'm') and c.oid >= 16384 and c.relpersistence <> 't' and not exists
  (select from pg_depend d where d.classid = 'pg_class'::regclass and d.objid = c.oid and d.deptype = 'e')"""
"""The query for what has rows, and is neither PostgreSQL's nor an extension's."""

# An extension has filled its tables already when they are to be copied.
EMPTY = f"""
select 'truncate ' || string_agg(oid::regclass::text, ', ') || ' cascade' from ({PUBLISHED}) published
 where oid in (select unnest(extconfig) from pg_extension) having count(*) > 0 \\gexec
"""

# Without its slot, which is on the other server, and which it would want to remove itself.
UNSUBSCRIBE = f"""
select format(what, '{NAME}') from unnest(array[
  'alter subscription %I disable', 'alter subscription %I set (slot_name = none)', 'drop subscription %I']) what
 where exists (select from pg_subscription s join pg_database d on d.oid = s.subdbid
  where s.subname = '{NAME}' and d.datname = current_database()) \\gexec
"""

TABLES = f"""
select count(*) filter (where srsubstate <> 'r' and not ours), count(*) filter (where not ours),
  count(*) filter (where srsubstate <> 'r') = 0 and count(*) > 0
 from pg_subscription_rel r join pg_subscription s on s.oid = r.srsubid join pg_database d on d.oid = s.subdbid
 join pg_class c on c.oid = r.srrelid
 cross join lateral (select c.relnamespace::regnamespace::text = '{NAME}') o (ours)
 where s.subname = '{NAME}' and d.datname = current_database();
"""
"""How many of the owner's tables are still to be copied, how many there are, and whether all has come."""

FILLED = """
select format('select set_config(%L, %L, false), set_config(%L, %L, false);',
  'tuchanka.filled', coalesce(array_agg(oid::regclass order by oid) filter (where relispopulated), '{}'),
  'tuchanka.empty', coalesce(array_agg(oid::regclass order by oid) filter (where not relispopulated), '{}'))
 from pg_class where relkind = 'm' having count(*) > 0;
"""
"""Gives the statement that tells ``FILL`` which materialized views are filled here, and which are empty."""
# A materialized view may read others, also through views and through functions, whose bodies the catalog doesn't
# describe. So all are emptied, and each that reads an empty one is tried again later. One that is empty at the source
# is filled for a while if nothing else helps.
FILL = """
do $$
declare
  waiting regclass[] := current_setting('tuchanka.filled');
  empty regclass[] := current_setting('tuchanka.empty');
  spare regclass[] := empty;
  needed constant regclass[] := waiting;
  later regclass[];
  view regclass;
  why text;
begin
  foreach view in array waiting || empty loop
    execute format('refresh materialized view %s with no data', view);
  end loop;
  while waiting && needed loop
    later := '{}';
    foreach view in array waiting loop
      begin
        execute format('refresh materialized view %s', view);
      exception when object_not_in_prerequisite_state then
        later := later || view;
        why := sqlerrm;
      end;
    end loop;
    if later = waiting then
      if spare = '{}' then raise exception '%', why; end if;
      later := spare || later;
      spare := '{}';
    end if;
    waiting := later;
  end loop;
  foreach view in array empty loop
    execute format('refresh materialized view %s with no data', view);
  end loop;
end $$;
"""

# Nothing but a look at the tables lets queries be planned well, and autovacuum takes its time for that.
ANALYZE = """
select format('analyze %s', relid::regclass) from pg_stat_user_tables
 where last_analyze is null and last_autoanalyze is null \\gexec
"""

# Only the sequence itself knows whether its value was taken already: pg_sequence_last_value() tells no other.
SEQUENCES = f"""
select format('select format(''select setval(%%L, %%s, %%L);'', %L, last_value, is_called) from %s', name, name)
 from pg_class c cross join lateral cast(c.oid::regclass as text) name
 where c.relkind = 'S' and c.relpersistence <> 't' and ({OF_OWNER} or exists (select from pg_depend d
  join pg_extension e on d.refobjid = any (e.extconfig)
  where d.classid = 'pg_class'::regclass and d.objid = c.oid and d.deptype in ('a', 'i'))) \\gexec
"""
"""Gives the statements that set every sequence as it is here."""

HAS_UNLOGGED_ROWS = """case when relkind = 'r' and relpersistence = 'u' and pg_relation_size(oid) > 0
 then query_to_xml(format('select 1 as a from only %s limit 1', oid::regclass), false, true, '')::text <> '' end"""
"""A condition on a row of pg_class. A table with only dead rows, such as an application's locks, loses nothing."""

LEFT_BEHIND = f"""
select 'large objects' from pg_largeobject_metadata union
 select 'prepared transactions' from pg_prepared_xacts where database = current_database() union
 select 'rows in ' || oid::regclass from pg_class where {HAS_UNLOGGED_ROWS};
"""
"""Names what isn't replicated, and would be lost with a cut."""


def slot(database: str, follower: str) -> str:
    """Return the name of the replication slot of a database for the side that follows: letters, digits, underscores.

    Two versions of an instance change their ports. For a moment the one that followed knows itself as its publisher,
    and must not find a slot there.
    """
    return f"tuchanka_{_short(follower)}_{_short(database)}"


def _short(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:16]


def drop_slots(databases: Iterable[str]) -> str:
    """Return the statements that end the senders of these databases' slots, and remove the slots, where there are."""
    ours = literal(f"^tuchanka_.*_({'|'.join(map(_short, databases))})$")
    return (
        f"select pg_terminate_backend(active_pid, 5000) from pg_replication_slots\n"
        f" where slot_name ~ {ours} and active_pid is not null;\n"
        f"select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name ~ {ours};\n"
    )


def fed_by(databases: Iterable[str]) -> str:
    """Return the query for the slots by which others follow these databases now: one can't be removed with them."""
    names = ", ".join(map(literal, databases))
    return (
        f"select slot_name || ' of ' || database from pg_replication_slots where active\n"
        f" and database in ({names}) and slot_name !~ '^(tuchanka_|pg_[0-9]+_sync_)' order by 1;\n"
    )


def make_slot(name: str) -> str:
    """Return the statement that makes the slot; it keeps everything that is written from then on.

    It waits for every transaction of the server that has written something, in whichever database.
    """
    return f"select pg_create_logical_replication_slot({literal(name)}, 'pgoutput');\n"


def passing_slot(database: str) -> str:
    """Return the statement that only waits as ``make_slot`` does."""
    return f"select pg_create_logical_replication_slot({literal(slot(database, 'wait'))}, 'pgoutput', true);\n"


def keep_from_now(name: str) -> str:
    """Return the statements that let a slot keep what is written from now on, and nothing of before.

    What was replicated is committed without waiting for the disk, or for a standby: the message does that for all,
    whatever ``synchronous_commit`` the database or the role has.
    """
    return (
        "set synchronous_commit = on;\n"
        f"select pg_logical_emit_message(true, '{NAME}', '');\n"
        f"select pg_replication_slot_advance({literal(name)}, pg_current_wal_flush_lsn());\n"
    )


def followed_by(system: str) -> str:
    """Return the statement that writes down the system identifier of a server that copies tables from here."""
    return f"insert into {NAME}.follower values ({literal(system)}) on conflict do nothing;\n"


# Named pg_SUBSCRIPTION_sync_TABLE_SYSTEM: each copies one table, and stays when its subscriber is taken away before.
_SYNC_SLOTS = f"""from pg_replication_slots where database = current_database()
  and slot_name ~ (select '^pg_[0-9]+_sync_[0-9]+_(' || string_agg(system, '|') || ')$' from {NAME}.follower)"""
DROP_SYNC_SLOTS = f"""
select to_regclass('{NAME}.follower') is not null as followed \\gset
\\if :followed
select pg_terminate_backend(active_pid, 5000) {_SYNC_SLOTS} and active_pid is not null;
select pg_drop_replication_slot(slot_name) {_SYNC_SLOTS};
\\endif
"""


def subscribe(slot: str, connection: str, *, copy: bool) -> str:
    """Return the statement that has a database follow the one at the other end of ``connection`` (for libpq).

    The slot is there. With ``copy`` everything is copied first.
    """
    options = f"slot_name = {slot}, create_slot = false, copy_data = {str(copy).lower()}"
    return f"create subscription {NAME} connection{literal(connection)} publication {NAME} with ({options});\n"


def copy_name(number: int) -> str:
    """Return the name of the publication and the subscription that pg_createsubscriber makes for a database."""
    return f"{NAME}_{number}"


def adopt(connection: str) -> str:
    """Return the statements that make the subscription of pg_createsubscriber one that ``subscribe`` has made."""
    ours = f"""from pg_subscription s join pg_database d on d.oid = s.subdbid
 where s.subname ~ '^{NAME}_[0-9]+$' and d.datname = current_database() \\gexec
"""
    return (
        f"select format('alter subscription %I rename to {NAME}', s.subname) {ours}"
        f"alter subscription {NAME} connection{literal(connection)};\n"
        f"alter subscription {NAME} set publication {NAME} with (refresh = false);\n"
        f"alter subscription {NAME} enable;\n"
    )


def forget_copies() -> str:
    """Return the statement that removes the publications of pg_createsubscriber."""
    return f"select format('drop publication %I', pubname) from pg_publication where pubname ~ '^{NAME}_' \\gexec\n"


def limit(limits: Iterable[tuple[str, int]], *, seals: bool = False) -> str:
    """Return the statements that set the databases' limits of connections, all at once.

    No limit binds a superuser, but a database that it ``seals`` takes no new session at all.
    """
    each = "".join(
        f"alter database {identifier(name)} connection limit {number}"
        f" allow_connections {not seals or name == 'postgres'};\n"
        for name, number in limits
    )
    return f"begin;\n{each}commit;\n"


def close(databases: Iterable[str], *, seals: bool = False) -> str:
    """Return the statements that let only superusers connect; see ``limit``."""
    return limit(((name, 0) for name in databases), seals=seals)


def end_clients(databases: Iterable[str], own: Collection[int]) -> str:
    """Return the statement that ends every client and job of the databases but ours, and gives a line for each."""
    names = ", ".join(literal(one) for one in databases)
    spared = ", ".join(map(str, own)) or "0"
    return (
        f"select pg_terminate_backend(pid) from pg_stat_activity where datname in ({names})\n"
        f" and backend_type in ('client backend', 'pg_cron') and pid not in ({spared});\n"
    )


PIN = "begin isolation level repeatable read read only; select 1;\n"
"""Lets a session see what there is now, until its end."""

USER_TABLES = f"""
select oid::regclass::text from ({PUBLISHED}) published where relnamespace::regnamespace::text <> '{NAME}' order by 1;
"""

A_MOMENT = "do 'begin perform pg_sleep(0.005); end';\n"

MARK = f"update {NAME}.mark set n = n + 1 returning n;\n"


def wait_for_mark(number: int) -> str:
    """Return the statement that ends when the mark is there, and with it all that was committed before it."""
    return (
        f"do $$ begin while not exists (select from {NAME}.mark where n >= {number})\n"
        " loop perform pg_sleep(0.002); end loop; end $$;\n"
    )
