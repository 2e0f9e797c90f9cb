"""Reads what a primary has of the declared databases and roles, in two round trips however many there are."""

# ruff: noqa: S608 - the queries are constants, and names are quoted

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from tuchanka.base.connections import format_dbname
from tuchanka.base.quoting import identifier, literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.manage.moves.global_objects import MARKED
from tuchanka.manage.moves.statements import NAME as MOVE_SCHEMA
from tuchanka.node.postgres.psql import OPENING, psql
from tuchanka.topology.instance import Instance

LANES = 4
"""So many sessions read the databases at the same time."""
FIRST_USER_OID = 16384
GRANT = "array[case grantee when 0 then '' else pg_get_userbyid(grantee) end, privilege_type]::text[]"
SERVER = f"""
select to_regclass('cron.job') is not null as has_cron \\gset
\\set jobs null
\\if :has_cron
\\set jobs '(select json_agg(array[jobname::text, schedule, command, database]) from cron.job where username = user)'
\\endif
select jsonb_build_object('jobs', :jobs,
 'roles', (select jsonb_object_agg(rolname, jsonb_build_object(
   'can_log_in', rolcanlogin, 'is_privileged', rolsuper or rolreplication, 'connection_limit', rolconnlimit,
   'verifier', coalesce(rolpassword, ''), 'comment', coalesce(shobj_description(r.oid, 'pg_authid'), ''),
   'may_use_postgres', has_database_privilege(r.oid, current_database(), 'connect'),
   'member_of', array(select pg_get_userbyid(roleid) from pg_auth_members where member = r.oid),
   'settings', coalesce(setconfig, '{{}}')))
  from pg_authid r left join pg_db_role_setting on (setrole, setdatabase) = (r.oid, 0)),
 'databases', (select jsonb_object_agg(datname, jsonb_build_object(
   'owner', pg_get_userbyid(datdba), 'encoding', pg_encoding_to_char(encoding), 'locale', datcollate,
   'is_open', datallowconn and datconnlimit <> -2, 'is_following', {MARKED},
   'grants', array(select {GRANT} from aclexplode(coalesce(datacl, acldefault('d', datdba))) where grantor = datdba)))
  from pg_database d));
"""
"""A connection limit of -2 marks a database whose DROP was interrupted."""
CONTENTS = f"""
with owner as (select oid from pg_authid where rolname = {{owner}}),
 relations as (
  select c.oid, relkind, relowner, relnamespace, relacl from pg_class c
  where c.oid >= {FIRST_USER_OID} and relkind in ('r', 'p', 'v', 'm', 'f', 'S') and relpersistence <> 't'
   and c.oid not in (select objid from pg_depend
    where refclassid = 'pg_extension'::regclass and classid = 'pg_class'::regclass and deptype = 'e')),
 objects (kind, name, owner, acl) as (
  select case relkind when 'S' then 'sequence' else 'table' end, oid::regclass::text, relowner, relacl
   from relations where relowner in (table owner)
  union all select 'schema', quote_ident(nspname), nspowner, nspacl from pg_namespace
   where nspname = 'public' or oid >= {FIRST_USER_OID} and nspname !~ '^pg_' and (nspowner in (table owner)
    or oid in (select relnamespace from relations where relowner in (table owner)))
  union all select kind, null, owner.oid, defaclacl
   from owner cross join (values ('table', 'r'), ('sequence', 'S'), ('schema', 'n')) kinds (kind, letter)
   left join pg_default_acl on (defaclrole, defaclnamespace, defaclobjtype::text) = (owner.oid, 0, letter))
select jsonb_build_object('database', current_database(),
 'extensions', array(select extname from pg_extension),
 'foreign_tables', array(select oid::regclass::text from relations
   where relowner not in (table owner) and relkind <> 'S' and relnamespace::regnamespace::text <> '{MOVE_SCHEMA}'
   order by 1),
 'objects', array(select jsonb_build_object('kind', kind, 'names', names, 'grants', array(
    select {GRANT} from aclexplode(nullif(acl, '{{{{}}}}')::aclitem[]) where grantor = owner))
  from (select kind, owner, acl::text, array_agg(name order by name) filter (where name is not null) as names
   from objects group by kind, owner, acl::text, name is null, name = 'public' order by 1, 4) alike));
"""
"""Objects with equal privileges are one entry, and the schema ``public`` has an entry of its own."""

ObjectKind = Literal["schema", "table", "sequence"]
Grants = frozenset[tuple[str, str]]
"""The pairs of role and privilege that an object's owner has granted. The role ``PUBLIC`` has the empty name."""
PUBLIC = ""


@dataclass(frozen=True, slots=True)
class ExistingRole:
    """A role on the server. ``verifier`` is empty without a password; ``is_privileged``: superuser or replication."""

    can_log_in: bool = True
    is_privileged: bool = False
    may_use_postgres: bool = True
    connection_limit: int = -1
    verifier: str = field(default="", repr=False)
    comment: str = ""
    member_of: frozenset[str] = frozenset()
    settings: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Objects:
    """Objects of one ``kind`` with the same ``grants``, by quoted ``names``; without names, the future objects."""

    kind: ObjectKind
    names: tuple[str, ...]
    grants: Grants


@dataclass(frozen=True, slots=True)
class Contents:
    """A database's extensions, its declared owner's ``objects``, and the names of other owners' tables."""

    extensions: frozenset[str]
    objects: tuple[Objects, ...]
    foreign_tables: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ExistingDatabase:
    """A database on the server. One that ``is_following`` is the closed side of a move.

    It has ``contents`` only if it is declared, allows connections, and is not following.
    """

    owner: str
    encoding: str
    locale: str
    is_open: bool
    is_following: bool
    grants: Grants
    contents: Contents | None = None


@dataclass(frozen=True, slots=True)
class Catalog:
    """All roles and databases of a server by name, and the name, schedule, command and database of each job."""

    roles: Mapping[str, ExistingRole] = field(default_factory=dict)
    databases: Mapping[str, ExistingDatabase] = field(default_factory=dict)
    jobs: frozenset[tuple[str, ...]] = frozenset()


def render_connect(database: str) -> str:
    """Return the lines by which psql goes on in another database, with the settings of tuchanka's sessions."""
    return f"\\connect -reuse-previous=on {identifier(format_dbname(database))}\n{OPENING};\n"


async def _ask(primary: Runner, instance: Instance, statements: str) -> list[Any]:
    """Return the JSON objects that the statements print, one in each line."""
    paths = instance.paths
    done = await psql(primary, instance.port, statements, programs=paths.programs, sockets=paths.sockets)
    return [json.loads(line) for line in done.stdout.split("\n") if line.startswith("{")]


async def read_catalog(primary: Runner, instance: Instance) -> Catalog:
    """Read the roles, the jobs and the databases of the instance's server, without the databases' contents."""
    (server,) = await _ask(primary, instance, SERVER)
    databases = {
        name: ExistingDatabase(**facts | {"grants": _parse_grants(facts["grants"])})
        for name, facts in server["databases"].items()
    }
    roles = {name: _parse_role(facts) for name, facts in server["roles"].items()}
    return Catalog(roles, databases, frozenset(map(tuple, server["jobs"] or ())))


async def add_contents(primary: Runner, instance: Instance, catalog: Catalog) -> Catalog:
    """Return the catalog with the contents of the instance's declared databases."""
    databases = dict(catalog.databases)
    queries = [
        f"{render_connect(database.name)}set jit = off;{CONTENTS.format(owner=literal(database.owner))}"
        for database in instance.databases
        if (existing := databases.get(database.name)) and existing.is_open and not existing.is_following
    ]
    scripts = filter(None, ("".join(queries[lane::LANES]) for lane in range(LANES)))
    for answers in await together(*(_ask(primary, instance, script) for script in scripts)):
        for answer in answers:
            name = answer["database"]
            databases[name] = replace(databases[name], contents=_parse_contents(answer))
    return replace(catalog, databases=databases)


def _parse_grants(pairs: Sequence[Sequence[str]]) -> Grants:
    return frozenset((role, privilege) for role, privilege in pairs)


def _parse_role(facts: dict[str, Any]) -> ExistingRole:
    """Return the role in a JSON object of ``SERVER``; the names of its parameters are put in lower case."""
    settings = {name.lower(): value for name, _, value in (line.partition("=") for line in facts["settings"])}
    return replace(ExistingRole(**facts), member_of=frozenset(facts["member_of"]), settings=settings)


def _parse_contents(answer: Mapping[str, Any]) -> Contents:
    objects = tuple(
        Objects(alike["kind"], tuple(alike["names"] or ()), _parse_grants(alike["grants"]))
        for alike in answer["objects"]
    )
    return Contents(frozenset(answer["extensions"]), objects, tuple(answer["foreign_tables"]))
