"""What stops an application although its primary works: locks, open transactions, connections and slow commits. Pure.

Findings reach receivers, so they have no text that a client has chosen: no query, and no application name.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from tuchanka.base.durations import format_duration
from tuchanka.base.findings import Finding
from tuchanka.base.quoting import literal
from tuchanka.node.proxy.full_pools import FULL_S, FullPool, parse_report
from tuchanka.node.proxy.names import CHECK_ROLE, FULL_POOL


class Limits(NamedTuple):
    """The seconds from which something is reported.

    ``lock_s`` is a wait for a lock, or the age of the blocker's transaction, because clients may give up sooner.
    """

    lock_s: float = 20
    idle_s: float = 600
    prepared_s: float = 3600
    commit_s: float = 10


CONNECTIONS_SHARE = 0.9
LINK_SHARE = 0.7
"""The link is the cause if WAL waits for it in this share of the samples. A standby with a slow disk stops reading,
so its write lag is no smaller than that of a slow link."""
END_PREPARED = "find it in pg_prepared_xacts, and have its transaction manager commit it or roll it back"

# Left out: an advisory lock, for which a spare worker may wait for days; a concurrent index build, which waits for
# transactions (virtualxid) and blocks no one; a blocker whose commit only waits for the standby; and the leader of a
# parallel pg_dump. pg_blocking_pids() locks the whole lock manager, so only the longest waits get a call.
# Source: PostgreSQL, "pg_locks", whose waitstart came with version 14.
QUERY = """(
with activity as materialized (select * from pg_stat_activity where not pg_is_in_recovery()),
clients as (select * from activity where backend_type = 'client backend'),
blocked as (select * from clients where wait_event_type = 'Lock' and wait_event not in ('advisory', 'virtualxid')),
waits as (
  select pid, datname, extract(epoch from now() - coalesce(
      (to_jsonb(wanted) ->> 'waitstart')::timestamptz, query_start)) as seconds
    from pg_locks wanted join blocked using (pid) where not granted and exists (table blocked)
    order by seconds desc limit 10)
select jsonb_strip_nulls(jsonb_build_object(
 'lock', (select jsonb_build_object('sessions', (select count(*) from blocked), 'database', waits.datname,
     'seconds', seconds, 'pid', blocker, 'role', coalesce(usename, backend_type), 'state', state,
     'began', ceil(extract(epoch from xact_start)))
   from waits cross join unnest(pg_blocking_pids(waits.pid)) blocker left join activity on activity.pid = blocker
   where blocker not in (select pid from blocked) and wait_event is distinct from 'SyncRep'
     and (blocker = 0 or xact_start is not null)
     and (seconds >= {lock_s} or seconds >= 1 and now() - xact_start >= '{lock_s} s')
   order by seconds desc, xact_start limit 1),
 'idle', (select jsonb_build_object('database', datname, 'pid', pid, 'role', usename,
     'seconds', extract(epoch from now() - state_change), 'began', ceil(extract(epoch from xact_start)))
   from clients where state = 'idle in transaction' and coalesce(backend_xid, backend_xmin) is not null
     and now() - state_change >= '{idle_s} s' and application_name <> 'pg_dump' order by xact_start limit 1),
 'prepared', (select jsonb_build_object('database', database, 'role', owner,
     'seconds', extract(epoch from now() - prepared))
   from pg_prepared_xacts where now() - prepared >= '{prepared_s} s' and not pg_is_in_recovery()
   order by prepared limit 1),
 'connections', (select jsonb_build_object('used', used, 'limit', most, 'role', usename, 'role_id', usesysid,
     'of_role', count(*), 'idle', count(*) filter (where state = 'idle' and client_port > 0))
   from clients, (select count(*) as used from clients) total, (
     select sum(case name when 'max_connections' then 1 else -1 end * current_setting(name, true)::int) as most
       from unnest(array['max_connections', 'superuser_reserved_connections', 'reserved_connections']) name) server
   where used >= {share} * most group by usename, usesysid, used, most order by count(*) desc limit 1),
 'pool', (select jsonb_build_object('proxy', host(client_addr), 'report', substring(query from '''([0-9a-f]*)'''))
   from clients where usename = '{check_role}' and application_name = '{full_pool}'
     and query ~ '^select ''[0-9a-f]*''$' order by client_addr, backend_start desc limit 1),
 'commits', (select jsonb_build_object('standby', application_name, 'seconds', extract(epoch from flush_lag),
     'client_port', client_port)
   from pg_stat_replication where sync_state in ('sync', 'quorum') and flush_lag >= '{commit_s} s'
     and exists (select from clients where wait_event = 'SyncRep')
   order by flush_lag limit 1))))"""


def render_query(limits: Limits | None = None) -> str:
    """Return a subquery whose value is a JSON object, with a member for each kind of stall that the server has."""
    names = {"check_role": CHECK_ROLE, "full_pool": FULL_POOL}
    return QUERY.format(**(limits or Limits())._asdict(), share=CONNECTIONS_SHARE, **names)


def judge_stalls(stalls: Mapping[str, Mapping[str, Any]]) -> Iterator[Finding]:
    """Yield a finding for each member in the answer to ``render_query``.

    The caller may add ``in_flight`` to ``commits``: the share of the time in which WAL waits for the link.
    """
    if lock := stalls.get("lock"):
        yield _report_lock(lock)
    if idle := stalls.get("idle"):
        says = (
            f"has a transaction of {idle.get('role', 'a dropped role')} in {idle['database']}, pid {idle['pid']}, "
            f"that has been idle for {format_duration(idle['seconds'])}; it holds its locks, and holds back VACUUM"
        )
        yield Finding("open-transaction", says, _advise_termination(idle))
    if prepared := stalls.get("prepared"):
        says = (
            f"has a transaction of {prepared.get('role', 'a dropped role')} in {prepared['database']} that was "
            f"prepared {format_duration(prepared['seconds'])} ago; it holds its locks, and holds back VACUUM"
        )
        yield Finding("open-transaction", says, END_PREPARED)
    if connections := stalls.get("connections"):
        yield _report_connections(connections)
    if (pool := stalls.get("pool")) and (full := parse_report(pool["report"])):
        yield _report_full_pool(pool["proxy"], full)
    if commits := stalls.get("commits"):
        yield _report_slow_commits(commits)


def _advise_termination(session: Mapping[str, Any]) -> str:
    """Return advice that spares a later transaction with the same process ID, as a pool's connection has them."""
    statement = (
        "select pg_terminate_backend(pid) from pg_stat_activity "  # noqa: S608 - numbers
        f"where pid = {session['pid']} and xact_start <= to_timestamp({session['began']:.0f})"
    )
    return f"to roll that transaction back, run '{statement}' there"


def _report_lock(lock: Mapping[str, Any]) -> Finding:
    sessions = "a session that waits" if lock["sessions"] == 1 else f"{lock['sessions']} sessions that wait"
    says = f"has {sessions} for a lock, for {format_duration(lock['seconds'])} in {lock['database']}, behind "
    if not lock["pid"]:
        return Finding("lock-wait", f"{says}a prepared transaction", END_PREPARED)
    says += f"a transaction of {lock['role']}, pid {lock['pid']}, which is {lock.get('state', 'active')}"
    return Finding("lock-wait", says, _advise_termination(lock))


def _report_connections(connections: Mapping[str, Any]) -> Finding:
    role = connections.get("role", "a dropped role")
    says = (
        f"uses {connections['used']} of its {connections['limit']} connections for clients; "
        f"{role} has {connections['of_role']}, of which {connections['idle']} are idle"
    )
    hint = "shrink that application's pool, or raise max_connections"
    if connections["idle"]:
        statement = (
            "select pg_terminate_backend(pid) from pg_stat_activity "  # noqa: S608 - a number
            f"where usesysid = {connections['role_id']} and xact_start is null and client_port > 0 "
            "and pid not in (select pid from pg_stat_replication)"
        )
        hint += f"; to close its idle connections, run '{statement}' there"
    return Finding("connections", says, hint)


def _report_full_pool(proxy: str, pool: FullPool) -> Finding:
    if pool.client_limit:
        says = (
            f"has a PgBouncer on {proxy} with {pool.all_clients} of its {pool.client_limit} clients; "
            f"{pool.role} has {pool.clients} in {pool.database}"
        )
        return Finding("connections", says, "shrink that application's pool, or raise proxy.settings.max_client_conn")
    says = (
        f"has a full pool on {proxy}: {pool.role} holds all its {pool.busy} connections to {pool.database}, "
        f"and {pool.waiting} more {'client waits' if pool.waiting == 1 else 'clients wait'}"
    )
    statement = (
        "select pg_terminate_backend(pid) from pg_stat_activity "  # noqa: S608 - literals
        f"where (usename, datname, client_addr) = ({','.join(map(literal, (pool.role, pool.database, proxy)))}) "
        f"and now() - coalesce(xact_start, state_change) > make_interval(secs => {FULL_S:g})"
    )
    hint = f"raise the pool_size; to end the sessions that keep a connection for long, run '{statement}' there"
    return Finding("connections", says, hint)


def _report_slow_commits(commits: Mapping[str, Any]) -> Finding:
    standby, lag_s = commits["standby"], commits["seconds"]
    says = f"has commits that wait {format_duration(lag_s)} for {standby}, "
    if "in_flight" not in commits:
        return Finding("slow-commits", says.removesuffix(", "), f"check the link to {standby}, and its disk")
    if commits["in_flight"] < LINK_SHARE:
        return Finding(
            "slow-commits", f"{says}which stores its WAL slowly", f"check the disk and the load of {standby}"
        )
    hint = f"check the link to {standby}, and look for a job that writes more WAL than the link carries"
    return Finding("slow-commits", f"{says}where the WAL arrives late", hint)
