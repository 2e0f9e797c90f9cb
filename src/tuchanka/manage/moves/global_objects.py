"""What a server has beside the contents of its databases: roles, privileges and settings. They go along with a move.

They are read as data, and written as statements that quote each value themselves: no text out of a catalogue is ever
taken for SQL. Both sides are made alike when a copy begins, and again at each hand-over while writes are blocked.

A role that the other side lacks comes along as it is, and from then on follows the side that serves. One that both
had already keeps its password and attributes; it gets the memberships, privileges and settings that it lacks.
"""

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import REPLICATOR, ROLE_PREFIX
from tuchanka.base.quoting import identifier, literal
from tuchanka.services.heartbeat import USER

# --- What a server says of itself, as JSON. Columns that not every version has are read by name

FOLLOWS = "tuchanka.follows"
"""A setting of every database that follows another; it goes in the same transaction that opens the database."""

UNSEEN = f"set timezone = 'UTC';\n{HIDE_PASSWORDS}"
LABELS = """(select coalesce(json_object_agg(provider, label), '{{}}') from pg_shseclabel
   where classoid = '{0}'::regclass and objoid = o.oid)"""
READ = f"""{UNSEEN}
select json_build_object(
 'version', current_setting('server_version_num')::int / 10000,
 'roles', (select coalesce(json_object_agg(rolname, json_build_object(
   'oid', oid::bigint,
   'attributes', json_build_object('SUPERUSER', rolsuper, 'INHERIT', rolinherit, 'CREATEROLE', rolcreaterole,
    'CREATEDB', rolcreatedb, 'LOGIN', rolcanlogin, 'REPLICATION', rolreplication, 'BYPASSRLS', rolbypassrls),
   'limit', rolconnlimit, 'password', rolpassword, 'until', coalesce(rolvaliduntil, 'infinity'),
   'comment', shobj_description(oid, 'pg_authid'), 'labels', {LABELS.format("pg_authid")})), '{{}}')
  from pg_authid o),
 'members', (select coalesce(json_agg(json_build_array(
   g.rolname, m.rolname, a.admin_option, to_jsonb(a) -> 'inherit_option', to_jsonb(a) -> 'set_option')), '[]')
  from pg_auth_members a join pg_authid g on g.oid = roleid join pg_authid m on m.oid = member),
 'privileges', (select coalesce(json_agg(json_build_array(
   what, name, privilege_type, coalesce(rolname, ''), is_grantable)), '[]')
  from (select 'parameter' as what, parname as name, (aclexplode(paracl)).* from pg_parameter_acl union all
   select 'tablespace', spcname, (aclexplode(spcacl)).* from pg_tablespace) a
  left join pg_authid r on r.oid = grantee where grantee = 0 or rolname is not null),
 'tablespaces', (select json_agg(spcname) from pg_tablespace),
 'settings', (select coalesce(json_agg(json_build_array(
   coalesce(datname, ''), coalesce(rolname, ''), setconfig)), '[]')
  from pg_db_role_setting left join pg_database d on d.oid = setdatabase left join pg_authid r on r.oid = setrole),
 'databases', (select json_object_agg(datname, json_build_object(
   'owner', pg_get_userbyid(datdba), 'limit', datconnlimit,
   'comment', shobj_description(oid, 'pg_database'), 'labels', {LABELS.format("pg_database")},
   'acl', (select coalesce(json_agg(distinct jsonb_build_array(coalesce(rolname, ''), privilege_type, is_grantable)),
     '[]') from aclexplode(coalesce(datacl, acldefault('d', datdba))) left join pg_authid r on r.oid = grantee),
   'encoding', pg_encoding_to_char(encoding), 'provider', datlocprovider, 'collate', datcollate, 'ctype', datctype,
   'locale', coalesce(to_jsonb(o) ->> 'datlocale', to_jsonb(o) ->> 'daticulocale'),
   'rules', to_jsonb(o) ->> 'daticurules',
   'tablespace', (select spcname from pg_tablespace t where t.oid = dattablespace))) from pg_database o));
"""

# Who logs in reads them, and may. An autovacuum makes way after deadlock_timeout.
HOLD_ROLES = """
set deadlock_timeout = '50ms'; begin;
lock table pg_authid, pg_auth_members, pg_db_role_setting, pg_parameter_acl in share mode;
"""
"""Blocks changes of roles, privileges and settings until the end of the transaction."""

type Settings = Mapping[str, str]
ALL = ""
"""Instead of the name of a database or a role: all of them."""
OWN_REPLICATOR = f"coalesce(to_regrole('{ROLE_PREFIX}{REPLICATOR}'), to_regrole('{REPLICATOR}'))"


def list_own_roles(side: Globals) -> tuple[str, str]:
    """Return the superuser and the replication role, which every server of ours has with its own password."""
    return "postgres", ROLE_PREFIX + REPLICATOR if ROLE_PREFIX + REPLICATOR in side.roles else REPLICATOR


def of_users(role: str, side: Globals) -> bool:
    """Whether a role is neither PostgreSQL's, nor one that every server of ours has, or has for a moment."""
    return role not in list_own_roles(side) and not re.match(rf"pg_|({ROLE_PREFIX})?rewinder(_|$)", role)


@dataclass(frozen=True, slots=True)
class Grant:
    """A membership, or a privilege that isn't a database's: ``what`` the ``role`` has, as SQL says it.

    ``options``: whether it may be granted on; of a membership also whether it is inherited, and may be taken on with
    ``SET ROLE``, where the version knows that. ``group`` is empty but for a membership, ``tablespace`` but for a
    privilege on one.
    """

    what: str
    role: str
    options: tuple[bool | None, ...]
    group: str = ""
    tablespace: str = ""

    @property
    def key(self) -> str:
        """What it is known by."""
        return f"{self.what} to {_to(self.role)}"

    def same(self, other: Grant) -> bool:
        """Whether both are the same, as far as both versions know."""
        return all(None in pair or len({*pair}) == 1 for pair in zip(self.options, other.options, strict=True))

    def given(self, version: int) -> str:
        """Return the statement that grants it on a server of the version."""
        if version < MEMBERSHIPS_SINCE or not self.group:
            word = "ADMIN" if self.group else "GRANT"
            return f"grant {self.key}" + f" with {word} option" * bool(self.options[0])
        words = zip(("admin", "inherit", "set"), self.options, strict=True)
        return f"grant {self.key} with " + ", ".join(f"{word} {on}" for word, on in words if on is not None)

    def taken(self) -> str:
        """Return the statement that revokes it."""
        return f"revoke {self.what} from {_to(self.role)} cascade"


MEMBERSHIPS_SINCE = 16
"""From this version on a membership says whether it is inherited, and a role may only be one's to grant on."""


def _to(role: str) -> str:
    return identifier(role) if role else "public"


@dataclass(frozen=True, slots=True)
class Globals:
    """What ``READ`` gives. ``settings`` maps a database and a role, or ``ALL``, to theirs; ``grants`` go by key."""

    version: int
    roles: Mapping[str, Mapping[str, Any]]
    grants: Mapping[str, Grant]
    settings: Mapping[tuple[str, str], Settings]
    databases: Mapping[str, Mapping[str, Any]]
    tablespaces: Sequence[str] = ()


def parse(answer: str) -> Globals:
    """Return what a server has answered to ``READ``. Pure."""
    told = json.loads(answer)
    grants = dict[str, Grant]()
    for group, member, *options in told["members"]:
        one = Grant(identifier(group), member, tuple(options), group)
        # Since 16 several roles can have granted the same: what one of them allows, is allowed.
        if before := grants.get(one.key):
            pairs = zip(one.options, before.options, strict=True)
            one = replace(one, options=tuple(None if a is None else bool(a or b) for a, b in pairs))
        grants[one.key] = one
    for what, name, privilege, role, grantable in told["privileges"]:
        one = Grant(
            f"{privilege} on {what} {identifier(name)}", role, (grantable,), tablespace=name * (what == "tablespace")
        )
        grants[one.key] = one
    settings = {
        (database, role): {name: value for name, _, value in (line.partition("=") for line in lines)}
        for database, role, lines in told["settings"]
    }
    return Globals(told["version"], told["roles"], grants, settings, told["databases"], told["tablespaces"])


# --- How the side that follows is made like the one that serves. Pure


@dataclass(frozen=True, slots=True)
class Known:
    """What both sides had when they were last made alike.

    ``roles`` maps those of the side that serves to their OIDs, by which a renamed one is found. ``made`` came along
    with the move. ``both`` are the grants that both have. ``apart`` is what only the side that serves has, and keeps
    to itself: it was there before that side took over.
    """

    roles: Mapping[str, int] = field(default_factory=dict)
    made: Sequence[str] = ()
    both: Sequence[str] = ()
    apart: Sequence[str] = ()


type Step = tuple[str, str]
"""What a statement is about, in words that tell no secret, and the statement."""


@dataclass(frozen=True, slots=True)
class Alike:
    """What makes the other side alike, and what is known then: if the same side serves on, and if the other does.

    ``given`` are the keys of the grants that it gets. ``kept`` is what the other side has otherwise, and keeps.
    """

    steps: Sequence[Step]
    known: Known
    turned: Known
    given: Sequence[str]
    kept: Sequence[str]

    def with_failures(self, output: str) -> Alike:
        """Return it with the steps added to ``kept`` that have failed, as the ``output`` of ``carry_out`` tells."""
        return replace(self, kept=(*self.kept, *failures(output)))


def alike(
    serving: Globals, following: Globals, known: Known, databases: Collection[str] = (), *, whole: bool = False
) -> Alike:
    """Return what makes the side that follows like the one that serves.

    ``databases`` are those that are handed over, and get their owners, privileges and settings. ``whole``: the server
    that follows is the other one's next version, and has nothing of its own.

    Raises:
        DeploymentError: a role was renamed that the other side has for others, too.
    """
    renamed = _renamed(serving, following, known)
    steps = [
        (f"role {new}", f"alter role {identifier(old)} rename to {identifier(new)}") for old, new in renamed.items()
    ]
    following, known = _with_names(following, known, renamed)
    ours, wanted = following.roles, {name for name in serving.roles if of_users(name, serving)}
    needed = _referenced(serving, databases)
    made = {*known.made, *(name for name in wanted - ours.keys() if _key(name) not in known.apart or name in needed)}
    dropped = sorted((made - serving.roles.keys()) & ours.keys())
    made &= wanted
    for name in sorted(made):
        steps += _role(name, serving.roles[name], ours.get(name))
    for name in sorted({*made, *((ALL, *list_own_roles(following)) if whole else ())}):
        steps += _settings(following, (ALL, name), serving.settings.get((ALL, name), {}))
    there = {*ours, *made}
    grants = {
        key: one for key, one in serving.grants.items() if key not in known.apart and _fits(one, following, there)
    }
    revoked = [one for key, one in following.grants.items() if key in known.both and key not in serving.grants]
    steps += [(f"grant of {one.key}", one.taken()) for one in revoked]
    given = list[str]()
    for key, one in grants.items():
        if key in following.grants and (one.role not in made or one.same(following.grants[key])):
            continue
        steps += [(f"grant of {key}", one.taken())] * (key in following.grants)
        steps.append((f"grant of {key}", one.given(following.version)))
        given.append(key)
    overlaid = list[str]()
    for database in databases:
        steps += _database(database, serving, following)
        roles = {role for _, role in serving.settings if role in there or role == ALL}
        roles |= {role for place, role in following.settings if place == database}
        for role in sorted(roles):
            found, laid = _of_database(serving, following, database, role, known, follows=role in made or whole)
            steps += _settings(following, (database, role), found)
            overlaid += laid
    for name in dropped:
        steps += [(f"role {name}, which is dropped", f"alter role {identifier(name)} nologin password null")]
        steps += [(f"role {name}, which is dropped", f"drop role {identifier(name)}")]
    after = {*(following.grants.keys() - {one.key for one in revoked}), *grants}
    remaining = {name: ours.get(name, {}) for name in there - {*dropped}}
    unturned = _known(serving.roles, serving.grants, there, after, made)
    turned = _known(remaining, after, serving.roles, serving.grants, made, overlaid)
    return Alike(steps, unturned, turned, given, _kept(serving, ours, made))


def _fits(one: Grant, following: Globals, roles: Collection[str]) -> bool:
    """Whether the other side can have it: an older version would let a member do what it only may grant on."""
    names = {name for name in (one.role, one.group) if name}
    only_on = bool(one.group) and following.version < MEMBERSHIPS_SINCE and one.options[1:] == (False, False)
    there = names <= {*roles} and (not one.tablespace or one.tablespace in following.tablespaces)
    return there and one.role not in list_own_roles(following) and not only_on


def _renamed(serving: Globals, following: Globals, known: Known) -> dict[str, str]:
    """Return old name → new name of the roles that the other side still has by the old one."""
    by_oid = {role["oid"]: name for name, role in serving.roles.items()}
    gone = {name: by_oid[oid] for name, oid in known.roles.items() if name not in serving.roles and oid in by_oid}
    found = {old: new for old, new in gone.items() if old in following.roles}
    for old, new in found.items():
        if old not in known.made:
            what = f"was renamed to {new!r}, but the other instance has its own role {old!r}"
            hint = "rename the role in the other instance, too"
            raise DeploymentError(what, where=f"role {old}", hint=hint, code="role-conflict")
    return found


def _with_names(following: Globals, known: Known, renamed: Mapping[str, str]) -> tuple[Globals, Known]:
    """Return what the other side has once its roles are renamed."""
    if not renamed:
        return following, known
    grants = dict[str, Grant]()
    keys = dict[str, str]()
    for key, one in following.grants.items():
        group = renamed.get(one.group, one.group)
        now = replace(
            one, role=renamed.get(one.role, one.role), group=group, what=identifier(group) if group else one.what
        )
        grants[now.key], keys[key] = now, now.key
    roles = {renamed.get(name, name): role for name, role in following.roles.items()}
    settings = {
        (database, renamed.get(role, role)): values for (database, role), values in following.settings.items()
    }
    made, both = [renamed.get(name, name) for name in known.made], [keys.get(key, key) for key in known.both]
    return replace(following, roles=roles, grants=grants, settings=settings), replace(known, made=made, both=both)


def _referenced(serving: Globals, databases: Collection[str]) -> set[str]:
    """Return the roles that these databases can't be without."""
    found = {role for database, role in serving.settings if database in databases}
    for database in databases:
        facts = serving.databases[database]
        found |= {facts["owner"], *(role for role, _, _ in facts["acl"])}
    return found


def _key(role: str) -> str:
    return f"role {identifier(role)}"


def _known(
    roles: Mapping[str, Mapping[str, Any]],
    grants: Collection[str],
    other_roles: Collection[str],
    other_grants: Collection[str],
    made: Collection[str],
    overlaid: Sequence[str] = (),
) -> Known:
    """Return what is known while the side with ``roles`` and ``grants`` serves; those just made have no OID yet."""
    apart = [_key(name) for name in roles if name not in other_roles]
    apart += [key for key in grants if key not in other_grants]
    both = sorted(key for key in grants if key in other_grants)
    oids = {name: role["oid"] for name, role in roles.items() if role}
    return Known(oids, sorted(made), both, sorted([*apart, *overlaid]))


def _kept(serving: Globals, ours: Mapping[str, Mapping[str, Any]], made: Collection[str]) -> list[str]:
    """Return in words what roles have on both sides, and not the same."""
    found = list[str]()
    heartbeat = ROLE_PREFIX + USER if ROLE_PREFIX + USER in serving.roles else USER
    for name, role in sorted(serving.roles.items()):
        if not of_users(name, serving) or name == heartbeat or name in made or name not in ours:
            continue
        there = ours[name]
        differs = [word for word, on in role["attributes"].items() if there["attributes"][word] != on]
        differs += [word for word, key in KEPT.items() if there[key] != role[key]]
        if role["attributes"]["LOGIN"] and differs:
            found.append(f"role {name} keeps its own {', '.join(differs)}")
    return found


KEPT = {"password": "password", "connection limit": "limit", "valid until": "until"}


def _role(name: str, role: Mapping[str, Any], there: Mapping[str, Any] | None) -> Iterator[Step]:
    """Make the role, or make it the same."""
    what, quoted = f"role {name}", identifier(name)
    if there is None:
        yield what, f"create role {quoted}"
    if there is None or any(role[key] != there[key] for key in ("attributes", *KEPT.values())):
        words = [word if on else f"NO{word}" for word, on in role["attributes"].items()]
        # A role that never had an end keeps none.
        if role["until"] != (there["until"] if there else "infinity"):
            words.append(f"valid until {_text(role['until'])}")
        words += [f"connection limit {role['limit']}", f"password {_text(role['password'])}"]
        yield what, f"alter role {quoted} {' '.join(words)}"
    yield from _said(f"role {quoted}", role, there)


def _said(what: str, facts: Mapping[str, Any], there: Mapping[str, Any] | None) -> Iterator[Step]:
    """Make comment and security labels the same."""
    said, labels = (there["comment"], there["labels"]) if there else (None, {})
    if facts["comment"] != said:
        yield f"comment on {what}", f"comment on {what} is {_text(facts['comment'])}"
    for provider in {*facts["labels"], *labels}:
        if facts["labels"].get(provider) != labels.get(provider):
            label = _text(facts["labels"].get(provider))
            yield f"label of {what}", f"security label for {identifier(provider)} on {what} is {label}"


def _text(text: str | None) -> str:
    return "null" if text is None else literal(text).strip()


def _database(name: str, serving: Globals, following: Globals) -> Iterator[Step]:
    """Make owner, privileges and comment the same."""
    what, facts, there = f"database {identifier(name)}", serving.databases[name], following.databases[name]
    replicators = {list_own_roles(side)[1] for side in (serving, following)}
    if facts["owner"] != there["owner"]:
        yield f"owner of {what}", f"alter {what} owner to {identifier(facts['owner'])}"
    wanted, found = ([one for one in side["acl"] if one[0] not in replicators] for side in (facts, there))
    if facts["owner"] != there["owner"] or sorted(wanted) != sorted(found):
        roles = {role for role, _, _ in (*wanted, *found)} | {facts["owner"]}
        gone = ", ".join(_to(role) for role in sorted(roles - {there["owner"]} | {facts["owner"]}))
        yield f"privileges of {what}", f"revoke all on {what} from {gone} cascade"
        for role, privilege, grantable in wanted:
            option = " with grant option" if grantable and role != facts["owner"] else ""
            yield f"privileges of {what}", f"grant {privilege} on {what} to {_to(role)}{option}"
    yield from _said(what, facts, there)


def _of_database(
    serving: Globals, following: Globals, database: str, role: str, known: Known, *, follows: bool
) -> tuple[Settings, Sequence[str]]:
    """Return the settings that a role has to have in a database, and which are laid over the other side's own.

    What a role has in all databases, and the other side's role of that name hasn't, it gets in this one alone: where
    the role ``follows``, it has that already.
    """
    own = serving.settings.get((database, role), {})
    wanted = {name: value for name, value in own.items() if _laid(database, role, name, value) not in known.apart}
    wanted.pop(FOLLOWS, None)
    laid = list[str]()
    if not follows and role not in list_own_roles(following):
        there = following.settings.get((ALL, role), {})
        for name, value in serving.settings.get((ALL, role), {}).items():
            if name not in own and there.get(name) != value:
                wanted[name] = value
                laid.append(_laid(database, role, name, value))
    return wanted, laid


def _laid(database: str, role: str, name: str, value: str) -> str:
    return f"{name} = {value} of {role} in {database}"


def _settings(following: Globals, place: tuple[str, str], wanted: Settings) -> Iterator[Step]:
    """Make the settings of a database, of a role, or of both the same."""
    there, (database, role) = following.settings.get(place, {}), place
    whose = f"database {identifier(database)}"
    if role or not database:
        whose = f"role {identifier(role) if role else 'all'}" + f" in {whose}" * bool(database)
    for name in dict.fromkeys((*wanted, *there)):
        if name not in wanted and name != FOLLOWS:
            yield f"{name} of {whose}", f"alter {whose} reset {identifier(name)}"
        elif name in wanted and there.get(name) != wanted[name]:
            yield f"{name} of {whose}", f"alter {whose} set {identifier(name)} to {setting(name, wanted[name])}"


# The catalogue has these as lists of quoted names, and each name is a value. Source: ``GUC_LIST_QUOTE`` in
# PostgreSQL's ``src/backend/utils/misc/guc_tables.c``; extensions may not make such parameters.
LISTS = (
    *("local_preload_libraries", "search_path", "session_preload_libraries", "shared_preload_libraries"),
    *("temp_tablespaces", "unix_socket_directories"),
)
ELEMENT = re.compile(r'\s*(?:"((?:[^"]|"")*)"|([^",]+))\s*(?:,|$)')


def setting(name: str, value: str) -> str:
    """Return a value as the catalogue has it in the words of ``SET``. Pure."""
    if name.lower() not in LISTS:
        return _text(value)
    found = [quoted.replace('""', '"') or plain.strip() for quoted, plain in ELEMENT.findall(value)]
    return ", ".join(map(_text, found or [""]))


# --- The statements

# A statement that fails keeps no other from being done, and is told. Another move may have made the role meanwhile.
DO = """
begin;
do $$ declare one json; failed jsonb := '[]'; begin
 perform pg_advisory_xact_lock(hashtext('tuchanka_move'));
 for one in select json_array_elements(current_setting('tuchanka.steps')::json) loop
  begin
   execute one ->> 1;
  exception when duplicate_object then null;
   when others then failed := failed || jsonb_build_array(one ->> 0, sqlerrm);
  end;
 end loop;
 perform set_config('tuchanka.steps', failed::text, false);
end $$;
commit;
select current_setting('tuchanka.steps');
"""


def carry_out(steps: Sequence[Step]) -> str:
    """Return the statements that do the steps, and give a line for ``failures``. Pure."""
    # A body in dollars could be ended by a text in it; a literal can't.
    return f"{UNSEEN}set tuchanka.steps to{literal(json.dumps(steps))};\n{DO}"


def failures(line: str) -> tuple[str, ...]:
    """Return in words which steps have failed, and why. Pure."""
    told = json.loads(line)
    return tuple(f"{what}: {why}" for what, why in zip(told[::2], told[1::2], strict=True))


def create_database(name: str, facts: Mapping[str, Any]) -> str:
    """Return the statements that make a database like that of ``facts``: empty, and closed from its first moment.

    Until it is known as one that follows, it allows no connections at all.
    """
    quoted = identifier(name)
    words = [f"encoding{literal(facts['encoding'])}", f"lc_collate{literal(facts['collate'])}"]
    words += [f"lc_ctype{literal(facts['ctype'])}", f"tablespace {identifier(facts['tablespace'])}"]
    if facts["provider"] != "c":
        provider = {"i": "icu", "b": "builtin"}[facts["provider"]]
        words += [f"locale_provider {provider}", f"{provider}_locale{literal(facts['locale'])}"]
        words += [f"icu_rules{literal(facts['rules'])}"] if facts["rules"] else []
    made = (
        f"create database {quoted} template template0 {' '.join(words)} connection limit 0 allow_connections false;\n"
    )
    return f"{made}begin;\nalter database {quoted} allow_connections true;\n{let_follow((name,))}commit;\n"


def let_follow(databases: Iterable[str]) -> str:
    """Return the statements that close databases for their clients, and mark them as those that follow others.

    What their owners have set doesn't hold there: a database that is read-only could not follow.
    """
    return "".join(
        f"alter database {one} connection limit 0;\nalter database {one} reset all;\n"
        f"alter role postgres in database {one} reset all;\nalter database {one} set {FOLLOWS} = 'on';\n"
        for one in map(identifier, databases)
    )


def let_replicate(database: str) -> str:
    """Return the statement that lets the other side read a database to which PUBLIC may not connect."""
    name = literal(database)
    return (
        f"select format('grant connect on database %I to %s',{name}, {OWN_REPLICATOR})\n"
        f" where not has_database_privilege({OWN_REPLICATOR}::oid,{name}, 'connect') \\gexec\n"
    )


def replicate_no_more(database: str) -> str:
    """Return the statement that takes back what ``let_replicate`` has granted."""
    return (
        f"select format('revoke connect on database %I from %s', datname, {OWN_REPLICATOR}) from pg_database\n"
        f" where datname ={literal(database)} and exists (select from aclexplode(datacl)"
        f" where grantee = {OWN_REPLICATOR}) \\gexec\n"
    )


def open_databases(limits: Mapping[str, int]) -> str:
    """Return the statements that let clients in, all at once; the databases serve from then on."""
    each = "".join(
        f"alter database {one} reset {FOLLOWS};\nalter database {one} connection limit {limit};\n"
        for one, limit in ((identifier(name), limit) for name, limit in limits.items())
    )
    return f"begin;\n{each}{''.join(map(let_replicate, limits))}commit;\n"


def not_following(databases: Iterable[str]) -> str:
    """Return the query for those of these databases that clients may use, or that serve and are closed.

    One that allows no connections at all was never finished.
    """
    return _marked(databases, f"datallowconn and (datconnlimit <> 0 or not {MARKED})")


def following(databases: Iterable[str]) -> str:
    """Return the query for those of these databases that follow others."""
    return _marked(databases, MARKED)


MARKED = f"""exists (select from pg_db_role_setting
  where setdatabase = d.oid and setrole = 0 and '{FOLLOWS}=on' = any (setconfig))"""


def _marked(databases: Iterable[str], which: str) -> str:
    names = ", ".join(map(literal, databases)) or "null"
    return f"select datname from pg_database d where datname in ({names}) and {which} order by 1;\n"
