"""What is to move and where it goes, what both servers say of themselves, and what follows from that for the move."""

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from tuchanka.base.errors import DeploymentError, InputError, UnknownName
from tuchanka.base.sizes import size
from tuchanka.base.waiting import both, together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.moves import record
from tuchanka.manage.moves.copying import COMPARABLE, GENERATED_SINCE, poor, read_globals
from tuchanka.manage.moves.global_objects import Globals, Known, alike
from tuchanka.manage.moves.guards import list_own_databases, rival
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.rehearsal import rehearse_schemas
from tuchanka.manage.moves.side import Side, databases_of, side_of
from tuchanka.manage.moves.statements import HAS_UNLOGGED_ROWS, NAME, OURS, TABLES_OF_USERS
from tuchanka.topology.remarks import counted

# --- What a plan has to know of both servers

SAMPLE = 64 << 20
"""Of so many bytes of its largest table it is measured how fast a database can be read."""
LEAST_SAMPLE = 8 << 20

# Of one database, as JSON. Tables of extensions and of PostgreSQL itself are no business of a move.
# The function for it is one that an owner's event triggers could note, so all is taken back.
OF_DATABASE = f"""{OURS}
begin;
do $$ declare one name; begin
 for one in select evtname from pg_event_trigger where evtenabled in ('A', 'R') loop
  execute format('alter event trigger %I disable', one);
 end loop;
end $$;
{COMPARABLE}
with own as (
 select c.* from pg_class c
  where c.relnamespace not in ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
  and c.relnamespace::regnamespace::text !~ '^(pg_toast|pg_temp|{NAME})'
), poor as materialized ({poor(generated=True)})
select json_build_object(
 'bytes', pg_database_size(current_database()),
 'tables', (select count(*) from own where relkind = 'r'),
 'largest', (select json_build_array(oid::regclass::text, pg_relation_size(oid)) from own where relkind = 'r'
   order by pg_relation_size(oid) desc limit 1),
 'keyless', (select coalesce(json_agg(name order by name), '[]') from poor where key is null),
 'incomparable', (select coalesce(json_agg(name order by name), '[]') from poor where key is null and not comparable),
 'generated', (select coalesce(json_agg(name order by name), '[]') from poor where key is null and generated),
 'readonly', (select coalesce(json_agg(oid::regclass::text), '[]') from own
   where relkind = 'r' and relpersistence = 'p' and exists (select from unnest(array['select', 'insert', 'update',
     'delete', 'truncate']) privilege where not has_table_privilege(relowner, oid, privilege))),
 'enum_hashes', (select coalesce(json_agg(distinct partrelid::regclass::text), '[]') from pg_partitioned_table
   where partstrat = 'h' and exists (select from pg_opclass where oid = any (partclass) and opcname = 'enum_ops')),
 'unlogged', (select coalesce(json_agg(oid::regclass::text), '[]') from own where {HAS_UNLOGGED_ROWS}),
 'tablespaces', (select coalesce(json_agg(distinct spcname), '[]') from pg_tablespace t
   where t.oid in (select reltablespace from own union select dattablespace from pg_database
    where datname = current_database())),
 'login', (select coalesce(json_agg(evtname), '[]') from pg_event_trigger
   where evtevent = 'login' and evtenabled <> 'D'),
 'views', (select coalesce(json_agg(oid::regclass::text), '[]') from own where relkind = 'm'),
 'sequences', (select count(*) from own where relkind = 'S'),
 'large_objects', (select count(*) from pg_largeobject_metadata),
 'extensions', (select json_object_agg(extname, extversion) from pg_extension),
 'subscriptions', (select count(*) from pg_subscription s join pg_database d on d.oid = subdbid
   where datname = current_database() and subname <> '{NAME}'),
 'publications', (select coalesce(json_agg(pubname), '[]') from pg_publication where pubname <> '{NAME}'),
 'foreign_servers', (select coalesce(json_agg(srvname), '[]') from pg_foreign_server),
 'prepared', (select count(*) from pg_prepared_xacts where database = current_database()),
 'slots', (select coalesce(json_agg(slot_name), '[]') from pg_replication_slots
   where database = current_database() and slot_name !~ '^tuchanka_'),
 'superusers', (select coalesce(json_agg(distinct usename), '[]') from pg_stat_activity join pg_user using (usename)
   where datname = current_database() and usesuper and pid <> pg_backend_pid() and backend_type = 'client backend'),
 'oldest_s', (select coalesce(extract(epoch from max(now() - xact_start)), 0)::int from pg_stat_activity
   where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()),
 'settings', (select coalesce(sum(cardinality(setconfig)), 0) from pg_db_role_setting s join pg_database d
   on d.oid = setdatabase where datname = current_database()),
 'locale', (select datcollate from pg_database where datname = current_database()),
 'encoding', (select pg_encoding_to_char(encoding) from pg_database where datname = current_database()));
rollback;
"""
OF_SERVER = f"""
select json_build_object(
 'wal_level', current_setting('wal_level'),
 'free_slots', current_setting('max_replication_slots')::int - (select count(*) from pg_replication_slots),
 'free_senders', current_setting('max_wal_senders')::int - (select count(*) from pg_stat_replication),
 'free_origins', coalesce(current_setting('max_active_replication_origins', true),
   current_setting('max_replication_slots'))::int - (select count(*) from pg_replication_origin),
 'workers', least(current_setting('max_logical_replication_workers')::int,
   current_setting('max_worker_processes')::int - 1),
 'extensions', (select json_object_agg(name, default_version) from pg_available_extensions),
 'tablespaces', (select json_agg(spcname) from pg_tablespace),
 'shelved', (select coalesce(json_agg(datname), '[]') from pg_database where not datallowconn),
 'locales', (select json_agg(distinct collcollate) from pg_collation),
 'left_behind', (select coalesce(json_agg(name order by name), '[]') from ({TABLES_OF_USERS}) tables),
 'templates', (select coalesce(json_agg(datname), '[]') from pg_database
   where datistemplate and datname not in ('template0', 'template1')),
 'cron', (select count(*) from pg_extension where extname = 'pg_cron'));
"""


@dataclass(frozen=True, slots=True)
class Facts:
    """What one server says of itself, and of each of the databases that are asked about; ``free`` is in bytes.

    ``rates`` maps a database to the bytes a second that it can be read with, where it is large enough to tell.
    ``shelved`` are those that allow no connections, and tell nothing.
    """

    name: str
    version: int
    free: int
    server: dict[str, Any]
    databases: dict[str, dict[str, Any]]
    beside: Globals
    rates: Mapping[str, float] = field(default_factory=dict)
    shelved: tuple[str, ...] = ()


async def ask_server(side: Side, databases: tuple[str, ...]) -> Facts:
    """Collect what a move's plan needs from a server and these databases; also samples their read rate."""
    room = ["df", "--output=avail", "--block-size=1", side.paths.data]
    df, server = await both(side.machine.run(room), side.psql_long(OF_SERVER, what="the inspection of the server"))
    beside = await read_globals(side)
    server_facts = json.loads(server)
    shelved = tuple(name for name in databases if name in server_facts["shelved"])
    asked = [name for name in databases if name not in shelved]
    answers = await together(
        *(side.psql_long(OF_DATABASE, name, what="the inspection of a database") for name in asked)
    )
    database_facts = dict(zip(asked, map(json.loads, answers), strict=True))
    rates = {}
    for name, facts in database_facts.items():
        facts["orphans"] = await _orphans(side, name)
        if facts["largest"] and facts["largest"][1] >= LEAST_SAMPLE:
            rates[name] = await _rate(side, name, *facts["largest"])
    free = int(df.stdout.split()[-1])
    return Facts(side.name, side.paths.version, free, server_facts, database_facts, beside, rates, shelved)


ORPHANS_S = 60
# Gives a query for each foreign key that is validated: whether there is a row without a parent, by the key's own
# operators. Those that there is no time for any more say so with a question mark.
ORPHANS = f"""{OURS}
\\set ON_ERROR_STOP off
set statement_timeout = '{ORPHANS_S // 2}s';
select format('select case when clock_timestamp() > %L then %L when exists (select from %s %s f where %s'
  ' and not exists (select from %s %s p where %s)) then %L end', clock_timestamp() + '{ORPHANS_S}s', '?' || name,
  case when f.relkind = 'r' then 'only' end, c.conrelid::regclass, filled, case when p.relkind = 'r' then 'only' end,
  c.confrelid::regclass, same, name)
 from pg_constraint c join pg_class f on f.oid = conrelid join pg_class p on p.oid = confrelid
 cross join lateral (select format('%I of %s', conname, conrelid::regclass)) n (name)
 cross join lateral (
  select string_agg(format('f.%I is not null', a.attname), ' and '),
   string_agg(format('p.%I operator(%s.%s) f.%I', b.attname, oprnamespace::regnamespace, oprname, a.attname), ' and ')
   from unnest(conkey, confkey, conpfeqop) k (one, other, op) join pg_operator o on o.oid = op
   join pg_attribute a on a.attrelid = conrelid and a.attnum = one
   join pg_attribute b on b.attrelid = confrelid and b.attnum = other) k (filled, same)
 where contype = 'f' and conparentid = 0 and convalidated and coalesce(to_jsonb(c) ->> 'conperiod', 'false') = 'false'
 order by f.relpages \\gexec
"""


async def _orphans(side: Side, database: str) -> list[str]:
    """Return the foreign keys that have rows without parents; those that take too long are left out."""
    result = await side.psql_long(ORPHANS, database, what="the check of the foreign keys")
    return [line for line in result.splitlines() if line and not line.startswith("?")]


async def _rate(side: Side, database: str, table: str, size: int) -> float:
    """Return how many bytes of a table the server gives in a second, as the copy will ask for them."""
    part = min(1.0, SAMPLE / size)
    sample = f"\\copy (select * from {table} tablesample system ({100 * part:.6f})) to /dev/null\n"
    began = time.monotonic()
    await side.psql_long(sample, database, what="the sample copy")
    return size * part / (time.monotonic() - began)


# --- What stands in the way of a move, and what its owner should know: from what both servers say. Pure

# The copy, its indexes, and the log that both leave.
ROOM = 1.5
LONG_S = 60
KEY = "add a primary key, or a unique index on NOT NULL columns, to these tables"
SHOWN = 5
OWNER_SINCE = 16
"""From this version on a subscriber writes with the rights of a table's owner."""
UPGRADE = "@"
"""In the name of a target that is the source in another version."""
ORIGINS_SINCE = 18
"""Before this version max_replication_slots was the limit of replication origins, too."""
TO_MIND = {
    "superusers": (
        "has clients that are superusers:",
        "superusers can still connect after the cutover, so stop these clients first",
    ),
    "slots": ("has the logical replication slots", "reinitialise the slots' consumers after the cutover"),
    "publications": ("publishes", "point the subscribers at the target after the cutover"),
    "foreign_servers": ("uses the foreign servers", "check that the target can reach these servers"),
}
"""A list of names in ``OF_DATABASE`` → the words before these names in a warning, and its hint."""


@dataclass(frozen=True, slots=True)
class Point:
    """One thing about a move. ``no``: it can't be done without a loss; ``mind``: it can; ``note``: how it is done."""

    weight: Literal["no", "mind", "note"]
    where: str
    what: str
    hint: str = ""


def plan(source: Facts, target: Facts) -> tuple[Point, ...]:
    """Return the obstacles, warnings and notes for a move from ``source`` to ``target``, in that order."""
    order = ("no", "mind", "note")
    points = [*_servers(source, target)]
    for name, database in source.databases.items():
        points += _database(name, database, source, target)
    return tuple(sorted(points, key=lambda point: order.index(point.weight)))


def _servers(source: Facts, target: Facts) -> Iterator[Point]:
    """Yield a move plan's obstacles ("no"), warnings ("mind") and notes about the two servers as a whole."""
    count, content = len(source.databases), sum(database["bytes"] for database in source.databases.values())
    for facts in (source, target):
        if facts.server["wal_level"] != "logical":
            yield Point("no", facts.name, "wal_level isn't logical", "remove wal_level from the instance's settings")
        yield from _room(facts, count)
    if content * ROOM > target.free:
        what = f"has {size(target.free)} free, but the copy needs up to {size(round(content * ROOM))}"
        yield Point("no", target.name, what, "free disk space")
    if source.server["cron"] and target.server["cron"]:
        yield Point("note", source.name, "has pg_cron: its jobs are moved too, and are paused during the cutover")
    elif source.server["cron"]:
        what = "has pg_cron, but the target does not"
        yield Point("mind", source.name, what, "install pg_cron on the target, or the jobs stop at the cutover")
    for name in source.shelved:
        hint = "run 'alter database … allow_connections true', or drop the database"
        yield Point("no", name, "allows no connections, so it cannot be copied", hint)
    yield from _roles(source, target)
    if target.version < source.version:
        what = f"runs PostgreSQL {target.version}, which is older than the source's {source.version}"
        yield Point("mind", target.name, what, "the move fails if the schema uses features of the newer version")
    if UPGRADE in target.name:
        yield from _left_behind(source)
    yield Point(
        "note", target.name, f"receives {size(content)}; clients can read and write meanwhile, but can't alter tables"
    )
    if source.rates:
        seconds = sum(source.databases[name]["bytes"] / rate for name, rate in source.rates.items())
        rate = size(round(min(source.rates.values())))
        what = f"can be read in {seconds:.0f} s ({rate}/s), so the copy takes at least that long"
        yield Point(
            "note", source.name, what, "after the copy, 'tuchanka move status' estimates the duration of the cutover"
        )


def _roles(source: Facts, target: Facts) -> Iterator[Point]:
    """Yield a move plan's notes and warnings on roles: created on the target, given privileges, or already there."""
    done = alike(source.beside, target.beside, Known(), whole=UPGRADE in target.name)
    if done.known.made:
        yield Point("note", target.name, f"gets the roles {_some(done.known.made)}, with their passwords")
    if given := [key for key in done.given if source.beside.grants[key].role not in done.known.made]:
        what = f"has roles that the move grants additional privileges: {_some(given)}"
        yield Point("mind", target.name, what, "check that these privileges are acceptable")
    if done.kept:
        what = f"already has roles with the same names as the source's: {_some(done.kept)}"
        yield Point("mind", target.name, what, "check that clients can log in to the target with these roles")


def _left_behind(source: Facts) -> Iterator[Point]:
    """Yield an obstacle for what a logical upgrade would lose: tables in ``postgres``, and template databases."""
    if source.server["left_behind"]:
        what = f"has tables in the database postgres, which is not copied: {_some(source.server['left_behind'])}"
        yield Point("no", source.name, what, "move the tables to another database, or upgrade with --method link")
    if source.server["templates"]:
        what = f"has template databases, which are not copied: {_some(source.server['templates'])}"
        yield Point(
            "no", source.name, what, "run 'alter database … is_template false', or upgrade with --method link"
        )


def _room(facts: Facts, count: int) -> Iterator[Point]:
    """Yield an obstacle if slots, senders, origins or workers are too few for ``count`` databases and one copy."""
    origins = "max_active_replication_origins" if facts.version >= ORIGINS_SINCE else "max_replication_slots"
    for key, what, setting in (
        ("free_slots", "replication slots", "max_replication_slots"),
        ("free_senders", "connections for replication", "max_wal_senders"),
        ("free_origins", "replication origins", origins),
        ("workers", "workers for replication", "max_logical_replication_workers"),
    ):
        if facts.server[key] <= count:
            have = f"has {max(0, facts.server[key])} {what} left"
            yield Point("no", facts.name, f"{have}, but the move needs {count + 1}", f"raise {setting}")


def _database(name: str, facts: Mapping[str, Any], source: Facts, target: Facts) -> Iterator[Point]:
    """Yield the obstacles ("no"), warnings and notes for moving the database ``name`` by logical replication.

    ``facts`` is what the query ``OF_DATABASE`` has found in it on the source.
    """
    if facts["large_objects"]:
        hint = "store the large objects in bytea columns, or upgrade with --method link"
        yield Point("no", name, f"has {facts['large_objects']} large objects, which aren't replicated", hint)
    if facts["unlogged"]:
        what = f"has unlogged tables with rows, which aren't replicated: {_some(facts['unlogged'])}"
        link = ", or upgrade with --method link" * (UPGRADE in target.name)
        yield Point("no", name, what, f"run 'alter table … set logged', or empty the tables{link}")
    if facts["subscriptions"]:
        yield Point("no", name, "subscribes to another server", "drop its subscriptions")
    if facts["login"]:
        what = f"has login event triggers, which would fire for the move: {_some(facts['login'])}"
        hint = "run 'alter event trigger … disable', and leave the triggers disabled until the move is finished"
        yield Point("no", name, what, hint)
    if facts["orphans"]:
        what = f"has rows that violate foreign keys: {_some(facts['orphans'])}"
        yield Point("no", name, what, "correct the rows, or recreate the foreign keys as NOT VALID")
    if facts["prepared"]:
        yield Point("no", name, "has prepared transactions", "commit or roll back the prepared transactions")
    if _plain(facts["locale"]) not in map(_plain, (*target.server["locales"], "C", "POSIX")):
        yield Point(
            "no", name, f"has the locale {facts['locale']}", f"generate the locale on the nodes of {target.name}"
        )
    for extension, version in facts["extensions"].items():
        there = target.server["extensions"].get(extension)
        if there is None:
            hint = f"install the extension on the nodes of {target.name}"
            yield Point("no", name, f"has the extension {extension}, which the target lacks", hint)
        elif there != version:
            yield Point("note", name, f"gets {extension} {there} instead of {version}")
    if lacking := sorted({*facts["tablespaces"]} - {*target.server["tablespaces"]}):
        hint = "upgrade with --method link" if UPGRADE in target.name else f"create the tablespaces on {target.name}"
        yield Point("no", name, f"uses the tablespaces {_some(lacking)}", hint)
    yield from _tables(name, facts, max(source.version, target.version))
    yield from _to_mind(name, facts)


def _tables(name: str, facts: Mapping[str, Any], newest: int) -> Iterator[Point]:
    """Yield an obstacle for tables that can't be replicated; ``newest`` is the higher PostgreSQL version."""
    if facts["incomparable"]:
        what = (
            "has tables without a key that have a column without an equality operator: "
            f"{_some(facts['incomparable'])}"
        )
        yield Point("no", name, what, KEY)
    if facts["generated"] and newest >= GENERATED_SINCE:
        what = f"has tables without a key, but with a generated column: {_some(facts['generated'])}"
        yield Point("no", name, f"{what}; PostgreSQL {GENERATED_SINCE} refuses their updates", KEY)
    if facts["readonly"] and newest >= OWNER_SINCE:
        what = f"has tables that their owner may not write to: {_some(facts['readonly'])}"
        hint = "grant all privileges on these tables to their owner, because replicated rows are written as the owner"
        yield Point("no", name, what, hint)
    if facts["enum_hashes"]:
        what = (
            "has tables that are hash-partitioned on an enum, whose hash values differ on the target: "
            f"{_some(facts['enum_hashes'])}"
        )
        yield Point("no", name, what, "upgrade with --method link")


def _to_mind(name: str, facts: Mapping[str, Any]) -> Iterator[Point]:
    """Yield the warnings and notes about a database, which do not prevent its move."""
    if facts["keyless"]:
        what = f"has {counted(len(facts['keyless']), 'table')} without a key: {_some(facts['keyless'])}"
        hint = "add keys to these tables; without a key, each replicated change scans the whole table on the target"
        yield Point("mind", name, what, hint)
    for key, (has, hint) in TO_MIND.items():
        if facts[key]:
            yield Point("mind", name, f"{has} {_some(facts[key])}", hint)
    if facts["oldest_s"] > LONG_S:
        what = f"has a transaction that has been open for {facts['oldest_s']} s"
        yield Point("mind", name, what, "the copy begins when that transaction ends")
    if facts["views"]:
        yield Point(
            "note", name, f"has materialized views, which are refreshed before the cutover: {_some(facts['views'])}"
        )
    parts = ", ".join(counted(facts[f"{noun}s"], noun) for noun in ("table", "sequence", "setting")) + " of its own"
    yield Point("note", name, f"{size(facts['bytes'])}: {parts}, {facts['encoding']}, {facts['locale']}")


def _plain(locale: str) -> str:
    """Return a locale's name in a normal form, so that C.UTF-8 equals C.utf8."""
    return locale.lower().replace("-", "")


def _some(names: Sequence[str]) -> str:
    more = len(names) - SHOWN
    return ", ".join(names[:SHOWN]) + (f" and {more} more" if more > 0 else "")


# --- What is to move: an instance, or one database of it, and where it goes


@dataclass(frozen=True, slots=True)
class Request:
    """What is to move, from where to where. ``limits`` maps each database to its limit of connections."""

    name: str
    source: Side
    target: Side
    limits: Mapping[str, int]

    @property
    def move(self) -> Move:
        """The initial record of the requested database move, in which the source instance still serves."""
        source, target = self.source.name, self.target.name
        return Move(self.name, source, target, tuple(self.limits), serving=source, limits=self.limits)


async def find_request(deployment: Deployment, what: str, to: str) -> Request:
    """Return the request to move ``INSTANCE[.DATABASE]`` to ``to``, or raise ``UnknownName`` or ``InputError``."""
    name, _, wanted = what.partition(".")
    if name == to:
        raise InputError("is already on that instance", where=what, hint="name another instance with --to")
    source, target = await together(side_of(deployment, name), side_of(deployment, to))
    limits, on_target = await together(databases_of(source), databases_of(target))
    if wanted and wanted not in limits:
        raise UnknownName("database", wanted, sorted(limits.keys() - list_own_databases(source)))
    chosen = [wanted] if wanted else [database for database in limits if database not in list_own_databases(source)]
    if not chosen:
        raise InputError("has no user database", where=what, hint="create a database first")
    if taken := sorted({*chosen} & on_target.keys()):
        hint = "drop or rename that database"
        raise InputError(f"{to} already has a database {taken[0]!r}", where=what, hint=hint, code="database-exists")
    request = Request(what, source, target, {database: limits[database] for database in chosen})
    _must_have_no_rival(deployment, request)
    return request


def _must_have_no_rival(deployment: Deployment, request: Request) -> None:
    if other := rival(record.read_all(deployment.path), request.move):
        what = f"{other.name} is still being moved from {other.source} to {other.target}"
        hint = f"first run 'tuchanka move finish {other.name}'"
        raise InputError(what, where=request.name, hint=hint, code="move-in-progress")


async def examine(request: Request) -> tuple[Point, ...]:
    """Return a move's obstacles, warnings and notes, including the errors of a trial of its schemas on the target."""
    names = tuple(request.limits)
    source, target = await together(ask_server(request.source, names), ask_server(request.target, ()))
    points = plan(source, target)
    refused = {point.where for point in points if point.weight == "no"}
    chosen = [name for name in names if name not in refused]
    if not chosen:
        return points
    errors = await rehearse_schemas(request.source, request.target, chosen, source.beside)
    hint = "correct that definition on the source; names in function bodies and in strings need their schema"
    failures = (
        Point("no", name, f"has a definition that fails on {target.name}: {error}", hint)
        for name in chosen
        for error in errors[name][:SHOWN]
    )
    return (*failures, *points)


async def begin_move(deployment: Deployment, request: Request) -> Move:
    """Check a requested move, record it as begun and return it; raise ``DeploymentError`` for an obstacle."""
    _must_have_no_rival(deployment, request)
    for point in await examine(request):
        if point.weight == "no":
            raise DeploymentError(f"{point.where} {point.what}", where=request.name, hint=point.hint)
    return record.write(deployment.path, request.move)
