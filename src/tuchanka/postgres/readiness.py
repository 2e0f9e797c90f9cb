"""Whether a standby would take over now, and whether a server would start again: reasons as values. Pure.

What SQL tells stands here, for any PostgreSQL from 12 on; what only the machine or the cluster software knows is
added by the stack. The facts are asked for with ``FACTS`` (``pg_monitor`` is enough) and ``FILES`` (a superuser).

Source: PostgreSQL, "Hot Standby", "Administrator's Overview" (which settings a standby may not have lower than its
primary), and the views pg_file_settings, pg_hba_file_rules and pg_stat_replication.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tuchanka.base.findings import Finding
from tuchanka.base.sizes import size
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.postgres.written import OWN_SUBSCRIPTION
from tuchanka.node.slots.rules import REPLICA_PREFIX

# Replay that is so late makes a promotion wait, and readers see old data: long after any busy minute.
LATE_S = 15.0
# A query that holds up replay for a shorter time is not reported.
HOLDS_S = 10.0
# So much is kept for a slot without a client before it is reported, where nothing limits it.
MUCH_WAL = 1 << 30
COPY_SLOT = "copy_on_"
"""How the names of the slots begin that keep the WAL for another node's copy (``wal_slots.pl``)."""

# PostgreSQL gives out no more transaction numbers 3 million before they repeat ("Routine Vacuuming").
LAST_TRANSACTION = (1 << 31) - 3_000_000

READ_ONLY = "default_transaction_read_only"
# Why a slot can't be used any more, as PostgreSQL 17 and newer say it.
LOST = {
    "rows_removed": "is invalid: required rows were removed",
    "wal_level_insufficient": "is invalid: wal_level was lowered",
    "idle_timeout": "is invalid: it was inactive for longer than idle_replication_slot_timeout",
}
SLOTS = """(select coalesce(json_agg(json_build_object('name', slot_name, 'type', slot_type, 'active', active,
     'status', to_jsonb(slot) ->> 'wal_status', 'safe', (to_jsonb(slot) ->> 'safe_wal_size')::bigint,
     'failover', to_jsonb(slot) -> 'failover', 'synced', to_jsonb(slot) -> 'synced', 'awaited',
       slot_name = any (regexp_split_to_array(current_setting('synchronized_standby_slots', true), '[, "]+')),
     'why', to_jsonb(slot) ->> 'invalidation_reason', 'kept', pg_wal_lsn_diff(
       case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end, restart_lsn))),
     '[]')
   from pg_replication_slots slot where not temporary)"""
DURABILITY = "('synchronous_commit', 'fsync')"
"""The parameters that ``postgres.durability`` judges."""


def together(questions: Mapping[str, str]) -> str:
    """Return SQL that answers several questions in one JSON object."""
    return "\nselect json_build_object(" + ",".join(f"\n '{name}', {sql}" for name, sql in questions.items()) + ")\n"


# For PostgreSQL from 12 on. What only the account has that asks, is no setting of the server (``read_only``). The
# settings are those of which a standby needs at least as much as its primary has. Of the process that replays WAL
# pg_blocking_pids() doesn't say who blocks it. ``oldest`` is the database with the oldest transaction numbers, once
# VACUUM does nothing there but freeze, and who keeps old rows from being frozen: every transaction that began later
# seems to be as old as that one. ``sorts`` are the databases whose indexes were built with another version of ICU or
# glibc than the server has here; only servers from 15 on have the columns, so that question is a text until it is
# asked. ``writes`` is the oldest transaction that has written.
OF_SERVER = {
    "version": "current_setting('server_version_num')::int",
    "in_recovery": "pg_is_in_recovery()",
    "paused": "case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end",
    "replayed_at": "to_char(pg_last_xact_replay_timestamp() at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS')",
    "delay_s": "(select setting::bigint / 1000 from pg_settings where name = 'recovery_min_apply_delay')",
    "read_only": """(select setting::bool and source not in ('user', 'database user', 'client', 'session')
   from pg_settings where name = 'default_transaction_read_only')""",
    "read_only_by": "(select source from pg_settings where name = 'default_transaction_read_only')",
    "sync_names": """case when current_setting('synchronous_commit') in ('off', 'local') then ''
   else current_setting('synchronous_standby_names') end""",
    "sync_standbys": """(select count(*) from pg_stat_replication
   where state = 'streaming' and sync_state in ('sync', 'quorum'))""",
    "oldest": """(select json_build_object('database', datname, 'age', age, 'holder', (
       select json_build_object('what', what, 'age', age) from (
         select age(transaction), 1 rank, prepared since, format('the prepared transaction %s', gid) what
           from pg_prepared_xacts
         union all select age(backend_xmin), 2, xact_start, format('a transaction of %s, pid %s,', usename, pid)
           from pg_stat_activity where backend_type = 'client backend'
         union all select greatest(age(xmin), age(catalog_xmin)), 3, null, 'the slot ' || slot_name
           from pg_replication_slots
         union all select age(backend_xmin), 4, null, 'a query on the standby ' || application_name
           from pg_stat_replication
       ) holders where age is not null order by age desc, rank, since limit 1))
     from (select datname, greatest(age(datfrozenxid), mxid_age(datminmxid)) age from pg_database) databases
     where age > greatest(coalesce(current_setting('vacuum_failsafe_age', true)::bigint, 1600000000),
       1.05 * current_setting('autovacuum_freeze_max_age')::bigint) order by age desc limit 1)""",
    "sorts": """(select coalesce(json_agg(datname order by datname), '[]') from pg_database where oid::text = any (
     xpath('//oid/text()', query_to_xml(case when current_setting('server_version_num')::int < 150000
       then 'select 1 n' else 'select oid from pg_database
         where datcollversion <> pg_database_collation_actual_version(oid)' end, false, false, ''))::text[]))""",
    "writes": """(select json_build_object('pid', pid, 'user', usename, 'since',
     to_char(xact_start at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS'))
   from pg_stat_activity where backend_xid is not null order by xact_start limit 1)""",
    # Patroni removes its empty recovery targets from the file of a primary, which PostgreSQL takes for a change.
    "pending": "(select coalesce(json_agg(name), '[]') from pg_settings where pending_restart"
    " and not (name like 'recovery_target%' and setting = ''))",
    "streams": STREAMS,
    "settings": """(select json_object_agg(name, setting::bigint) from pg_settings where name in
   ('max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders',
    'max_worker_processes'))""",
    "holders": """(select coalesce(json_agg(json_build_object('pid', holder.pid, 'user', holder.usename,
     'program', holder.application_name, 'since_s', extract(epoch from now() - holder.xact_start)::bigint)), '[]')
   from pg_stat_activity replay join pg_stat_activity holder
     on holder.pid in (
       select held.pid from pg_locks wanted join pg_locks held on held.granted and held.pid <> wanted.pid
         and held.locktype = wanted.locktype
         and (held.database, held.relation) is not distinct from (wanted.database, wanted.relation)
       where wanted.pid = replay.pid and not wanted.granted)
     or replay.wait_event in ('RecoveryConflictSnapshot', 'RecoveryConflictTablespace')
       and holder.backend_type = 'client backend' and holder.backend_xmin is not null
   where replay.backend_type = 'startup' and pg_is_in_recovery())""",
    "slots": SLOTS,
    "durability": f"""(select coalesce(jsonb_agg(found order by name, role, database), '[]') from (
     select name, setting as value, source, sourcefile as file, null as role, null as database from pg_settings
       where source in ('configuration file', 'command line')
     union all
     select lower(split_part(entry, '=', 1)), split_part(entry, '=', 2), 'catalog', null,
         nullif(setrole, 0)::regrole::text, (select quote_ident(datname) from pg_database where oid = setdatabase)
       from pg_db_role_setting, unnest(setconfig) entry) found where name in {DURABILITY})""",  # noqa: S608
    "subscriptions": f"""(select coalesce(json_agg(json_build_object('name', quote_ident(subname),
     'database', quote_ident(datname), 'value', subsynccommit) order by datname, subname), '[]')
   from pg_subscription join pg_database on pg_database.oid = subdbid where subname !~ '{OWN_SUBSCRIPTION}')""",  # noqa: S608
}
"""Fact → the SQL that tells it, to any role or to ``pg_monitor``; ``FACTS`` is all of it at once."""
# A value that waits for a restart "could not be applied" either, and is right all the same. After a crash a server
# reads its WAL from the last checkpoint on: a file of that may have been deleted by hand while it runs. The server
# deletes what it doesn't need any more, so the files are listed first, and the checkpoint is looked up after that.
OF_FILES = {
    "wrong": """(select coalesce(json_agg(json_build_object('file', file, 'line', line, 'error', error)), '[]') from (
    select sourcefile file, sourceline line, concat_ws(': ', name, error) error from pg_file_settings wrong
      where error is not null and (sourcefile is not null or error !~ 'without restarting') and not exists (
        select from pg_settings waits where waits.name = wrong.name and waits.pending_restart)
    union all
    select coalesce(to_jsonb(rule) ->> 'file_name', current_setting('hba_file')), line_number, error
      from pg_hba_file_rules rule where error is not null) lines)""",
    "target": """(select string_agg(format('%s = ''%s''', name, setting), ', ') from (
    select distinct on (name) name, setting from pg_file_settings where name like 'recovery_target%'
      and name not in ('recovery_target_action', 'recovery_target_inclusive') order by name, seqno desc) last
    where setting <> case name when 'recovery_target_timeline' then 'latest' else '' end)""",
    # A setting of the asking role hides the server's own value in pg_settings, and a file may await its reload.
    "durability_in_files": f"""(select coalesce(jsonb_agg(last), '[]') from (
    select distinct on (1) lower(name) as name, setting as value, 'configuration file' as source, sourcefile as file
      from pg_file_settings where lower(name) in {DURABILITY} order by 1, seqno desc) last)""",  # noqa: S608
    "listens": "(select setting from pg_file_settings where name = 'listen_addresses' order by seqno desc limit 1)",
    "missing": """(select coalesce(json_agg(library), '[]') from (
    select btrim(word, ' "') library from regexp_split_to_table(coalesce(
      (select setting from pg_file_settings where name = 'shared_preload_libraries' order by seqno desc limit 1),
      current_setting('shared_preload_libraries')), ',') word) named
    where library <> '' and not exists (
      select from regexp_split_to_table(
          case when library like '%/%' then '' else current_setting('dynamic_library_path') end, ':') folder,
        (select setting from pg_config where name = 'PKGLIBDIR') own, unnest(array['', '.so', '.dylib']) ending,
        pg_stat_file(
          replace(concat_ws('/', nullif(folder, ''), library) || ending, '$libdir', own.setting), true) file
      where file.size is not null))""",
    "no_wal": """(select min(file) from (
    select upper(lpad(to_hex(number / files), 8, '0') || lpad(to_hex(number % files), 8, '0')) file, there.names
      from (select setting::bigint size, 4294967296 / setting::bigint files from pg_settings
          where name = 'wal_segment_size') segment,
        (select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end lsn
          offset 0) used,
        lateral (select array_agg(substr(name, 9, 16)) as names from pg_ls_waldir()
          where used.lsn > '0/0' offset 0) there,
        lateral (select redo_lsn from pg_control_checkpoint() where there.names is not null offset 0) last,
        generate_series((last.redo_lsn - '0/0')::bigint / size,
          (least(used.lsn, case when pg_is_in_recovery() then last.redo_lsn end) - '0/0' - 1)::bigint / size)
            number) needed
    where file <> all (names))""",
}
"""What a superuser is told of a server's files; ``FILES`` is all of it at once."""
# A string may be a secret, and so may a parameter that the server does not know. These are sent as short digests.
IN_FILES = """(select json_object_agg(name, json_strip_nulls(json_build_object(
     'altered', nullif(sourcefile like '%/postgresql.auto.conf', false), 'value', case when is_plain then setting end,
     'digest', case when not is_plain then left(encode(sha256(convert_to(
       (pg_control_system()).system_identifier || name || setting, getdatabaseencoding())), 'hex'), 8) end)))
   from (select distinct on (1) lower(name) as name, setting, sourcefile,
       lower(name) in (select lower(name) from pg_settings where vartype <> 'string') as is_plain
     from pg_file_settings where name is not null order by 1, seqno desc) last)"""
"""The value that the files give each parameter, for ``postgres.drift``."""
FACTS, FILES = together(OF_SERVER), together(OF_FILES | {"settings": IN_FILES})


@dataclass(frozen=True, slots=True)
class Facts:
    """What a server says of itself; ``files`` is ``None`` where it wasn't asked as a superuser.

    ``pending`` are the settings that change with the next restart. ``sync_names`` is the list of the standbys that a
    commit waits for, ``sync_standbys`` how many of them are there. ``oldest`` is a database not frozen in time,
    ``sorts`` are databases whose text it sorts otherwise than their indexes do, and ``writes`` is the oldest
    transaction that has written. ``durability`` has each value of the ``DURABILITY`` parameters, with its source,
    and ``subscriptions`` each subscription's own ``synchronous_commit``.
    """

    version: int
    in_recovery: bool
    paused: bool = False
    replayed_at: str | None = None
    delay_s: int = 0
    streams: bool = False
    read_only: bool = False
    read_only_by: str = ""
    sync_names: str = ""
    sync_standbys: int = 0
    oldest: Mapping[str, Any] | None = None
    sorts: Sequence[str] = ()
    writes: Mapping[str, Any] | None = None
    pending: Sequence[str] = ()
    settings: Mapping[str, int] = field(default_factory=dict)
    holders: Sequence[Mapping[str, Any]] = ()
    slots: Sequence[Mapping[str, Any]] = ()
    durability: Sequence[Mapping[str, Any]] = ()
    subscriptions: Sequence[Mapping[str, Any]] = ()
    files: Mapping[str, Any] | None = None


def read_facts(facts: str, files: str = "") -> Facts:
    """Parse a server's JSON answers to the queries ``FACTS`` and, if it was run, ``FILES``."""
    values = json.loads(facts)
    values["streams"] = bool(values["streams"])
    # A replica's keeper looks after its slots, and nothing about a replica may stop an operation.
    values["slots"] = [slot for slot in values.get("slots", ()) if not slot["name"].startswith(REPLICA_PREFIX)]
    return Facts(**values, files=json.loads(files) if files else None)


def check_standby(standby: Facts, primary: Facts | None) -> Iterator[Finding]:
    """Yield why a standby would not take over, or only late; ``primary`` is ``None`` if no primary answers."""
    too_low = [
        f"{name} = {standby.settings[name]}, the primary has {needed}"
        for name, needed in (primary.settings if primary else {}).items()
        if name in standby.settings and standby.settings[name] < needed
    ]
    if too_low:
        yield Finding(
            "settings",
            f"can't replay WAL or be promoted: {'; '.join(too_low)}",
            "set at least the primary's value ('alter system set …' works on a standby), and restart the standby",
        )
    elif standby.paused:
        last_commit = f"; the last replayed commit is from {standby.replayed_at} UTC" if standby.replayed_at else ""
        yield Finding(
            "paused", f"has WAL replay paused{last_commit}", "run 'select pg_wal_replay_resume()' on the standby"
        )
    if standby.sorts:
        hint = "install the primary's OS release on the standby, which is not promoted while their versions differ"
        yield Finding("sorting", f"may return wrong results from indexes: {_describe_sorting(standby.sorts)}", hint)
    if standby.delay_s:
        yield Finding(
            "delayed",
            f"delays WAL replay by {standby.delay_s} s (recovery_min_apply_delay)",
            "remove that setting, or don't rely on this standby for failover",
        )
    blocker = max(standby.holders, key=lambda query: query["since_s"] or 0, default=None)
    if blocker and (blocker["since_s"] or 0) >= HOLDS_S:
        yield Finding(
            "query",
            f"has a query of {blocker['user']} that blocks WAL replay, running for {blocker['since_s']} s",
            f"wait for the query, or run 'select pg_terminate_backend({blocker['pid']})' on the standby",
        )


def check_startup(server: Facts) -> Iterator[Finding]:
    """Yield the errors in a server's files that would keep it from starting again, whatever its role is."""
    files = server.files or {}
    for error in files.get("wrong", ()):
        yield Finding(
            "configuration",
            f"would not start again: {error['file']}, line {error['line']}: {error['error']}",
            "correct that line, then run 'select pg_reload_conf()' on that server",
        )
    if target := files.get("target"):
        yield Finding(
            "configuration",
            f"would stop WAL replay early when it starts as a standby: {target}",
            "remove the recovery target ('alter system reset …')",
        )
    for library in files.get("missing", ()):
        yield Finding(
            "library",
            f"would not start again: the library {library} of shared_preload_libraries is not installed",
            "install its package on that node, or remove it from shared_preload_libraries",
        )


def check_primary(server: Facts) -> Iterator[Finding]:
    """Yield what is wrong with a primary: collations, WAL, refused writes, old transaction IDs and slots."""
    if server.sorts:
        hint = "run 'reindex database', then 'alter database … refresh collation version'"
        yield Finding("sorting", f"may miss rows and accept duplicates: {_describe_sorting(server.sorts)}", hint)
    if segment := (server.files or {}).get("no_wal"):
        yield Finding(
            "wal",
            f"would not start again after a crash: a WAL segment was deleted (…{segment})",
            "run 'select pg_switch_wal()' and 'checkpoint' on the primary, and never delete files in pg_wal; if the "
            "checkpoint fails, keep the primary running until a standby has every commit, and then fail over",
        )
    if server.read_only:
        yield report_read_only(server)
    if server.sync_standbys < (required := count_sync_standbys(server.sync_names)):
        yield Finding(
            "commits",
            (
                f"blocks all commits: synchronous_standby_names = '{server.sync_names}' requires {required} of these "
                f"standbys, and has {server.sync_standbys}"
            ),
            "bring a standby back; if that setting was changed by hand, revert the change and reload the primary",
        )
    if oldest := server.oldest:
        left, holder = (LAST_TRANSACTION - oldest["age"]) // 1_000_000, oldest["holder"]
        is_held = holder is not None and holder["age"] > oldest["age"] // 2
        yield Finding(
            "wraparound",
            f"will refuse writes after {left:,} million more transactions: no VACUUM has frozen the database "
            f"{oldest['database']} in time" + (f", because {holder['what']} needs its old rows" if is_held else ""),
            f"{'end that, then ' if is_held else ''}run 'vacuum (freeze)' in that database, and check autovacuum",
        )
    yield from filter(None, map(_check_slot, server.slots))


def _check_slot(slot: Mapping[str, Any]) -> Finding | None:
    """Return a finding for a replication slot that is invalid, is about to be, or retains much WAL."""
    name, kept = slot["name"], slot.get("kept")
    drop = f"run 'select pg_drop_replication_slot('{name}')'"
    reconnect = f"reconnect the slot's client, or {drop}"
    if slot["status"] == "lost" or slot.get("why"):
        why = LOST.get(slot.get("why") or "", "has lost WAL that its client needs")
        then = "have the slot's client create a new slot and resynchronize"
        if slot["type"] == "physical":
            then = "rebuild that standby"
        hint = f"the slot can't be recovered; {drop}, then {then}"
        return Finding("slot", f"has the slot {name}, which {why}", hint)
    if slot["status"] == "unreserved":
        return Finding("slot", f"has the slot {name}, which is about to lose required WAL", reconnect)
    if not kept or kept <= (slot["safe"] or MUCH_WAL):
        return None
    if name.startswith(COPY_SLOT):
        outlook = f"after {size(slot['safe'] or 0)} more, that standby needs a new base backup"
        hint = "restore the standby's node, or raise max_slot_wal_keep_size if disk space allows"
        return Finding("slot", f"retains {size(kept)} of WAL in the slot {name}; {outlook}", hint)
    if slot["active"]:
        return None
    return Finding("slot", f"retains {size(kept)} of WAL for the inactive slot {name}", reconnect)


def report_read_only(server: Facts) -> Finding:
    """Return the finding for a server whose sessions begin read-only, with the command that resets that."""
    scope, reset = {
        "database": ("in this database", "alter database … reset"),
        "global": ("for every role", "alter role all reset"),
    }.get(server.read_only_by, ("in every new session", "alter system reset"))
    reload = " and 'select pg_reload_conf()'" if "system" in reset else ""
    return Finding(
        "read-only",
        f"refuses writes {scope} ({READ_ONLY})",
        f"unless this is intended, run '{reset} {READ_ONLY}'{reload}",
        is_limited_to_database=server.read_only_by == "database",
    )


def report_closed_standby(primary: Facts | None) -> Finding:
    """Return the finding for a streaming standby that refuses connections until a primary's transaction ends."""
    writes = primary.writes if primary else None
    culprit = (
        f", probably that of {writes['user']}, pid {writes['pid']}, since {writes['since']} UTC" if writes else ""
    )
    return Finding(
        "closed",
        (
            "does not accept connections yet: it is still replaying its first WAL, or it has started while a "
            f"transaction with many savepoints was open on the primary{culprit}"
        ),
        "wait for the replay, or for that transaction to end; a failover does not have to wait",
    )


def _describe_sorting(databases: Sequence[str]) -> str:
    more = f" (and {len(databases) - 1} more)" if databases[1:] else ""
    return f"the database {databases[0]}{more} was indexed with another version of ICU or glibc"


def count_sync_standbys(names: str) -> int:
    """Return for how many standbys a commit waits, given the value of ``synchronous_standby_names``."""
    number = re.match(r"\s*(?:(?:FIRST|ANY)\s+)?(\d+)\s*\(", names, re.IGNORECASE)
    return int(number[1]) if number else int(bool(names.strip()))


def named(names: str) -> set[str]:
    """Return the standbys that ``synchronous_standby_names`` lists, in lower case as PostgreSQL compares them."""
    listed = re.sub(r"^\s*(?:(?:FIRST|ANY)\s+)?\d+\s*\((.*)\)\s*$", r"\1", names, flags=re.IGNORECASE | re.DOTALL)
    return {name.strip().strip('"').lower() for name in listed.split(",")} - {""}
