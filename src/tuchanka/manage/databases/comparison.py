"""From an instance's declarations and its catalog to the changes, in the order in which they can be made. Pure.

A new database takes two comparisons: the first creates it, and the second finds what it lacks inside. Its marker is
written last, so after a kill the next comparison knows the database as one that is still being created.
"""

from collections.abc import Iterator
from dataclasses import replace

from tuchanka.base.quoting import identifier, literal
from tuchanka.manage.databases import privileges, roles
from tuchanka.manage.databases.catalog import PUBLIC, Contents, ExistingDatabase
from tuchanka.manage.databases.model import Change, Origin, Situation
from tuchanka.services.extensions import scheduled
from tuchanka.topology.databases import Database, format_marker

CREATING = "tuchanka: the readers of a database that is being created"
"""The marker until a new database is complete."""
VANISHED = (
    "has vanished, and is not created again; recover it from the archive, or to start empty, "
    "run 'apply --prune' without its table, and then declare it again"
)
ICU_SINCE = 15


def find_changes(situation: Situation) -> list[Change]:
    """Return every difference between the instance's declarations and its catalog; nothing is ever dropped."""
    databases = situation.instance.databases
    return [
        *roles.compare_roles(situation),
        *(change for database in databases for change in _create_groups(situation, database)),
        *(change for database in databases for change in _compare_database(situation, database)),
        *roles.compare_memberships(situation),
        *roles.compare_removed_roles(situation),
        *_compare_removed_databases(situation),
    ]


def _create_groups(situation: Situation, database: Database) -> Iterator[Change]:
    """Yield the changes that create a database's two group roles, unless the database has vanished."""
    for group in () if situation.has_vanished(database) else (database.reader_group, database.writer_group):
        if group not in situation.catalog.roles:
            create = f"create role {identifier(group)} nologin"
            yield Change("database", database.name, "topology", f"create the group {group}", (create,))


def _render_marking(database: Database, marker: str | None) -> str:
    """Return the statement that sets a database's marker, or removes it for ``None``."""
    return f"comment on role {identifier(database.reader_group)} is{literal(marker) if marker else ' null'}"


def _compare_database(situation: Situation, database: Database) -> Iterator[Change]:
    """Yield the changes of one declared database. The closed side of a move is left to that move."""
    existing = situation.catalog.databases.get(database.name)
    if situation.has_vanished(database):
        yield Change("database", database.name, "lost", VANISHED)
    elif existing is None:
        yield _create_database(situation, database)
    elif existing.is_following:
        return
    elif existing.contents:
        yield from _compare_existing(situation, database, existing, existing.contents)
    elif situation.read_marker(database) == CREATING:
        yield Change("database", database.name, "topology", "complete its creation", _render_opening(database))
    else:
        yield Change("database", database.name, "required", "allows no connections; open it with ALTER DATABASE")


def _create_database(situation: Situation, database: Database) -> Change:
    """Return the change that creates a database from template0, closed to PUBLIC from its first moment."""
    options = f" encoding{literal(database.encoding)}" if database.encoding else ""
    if database.locale:
        options += f" locale{literal(database.locale)}"
        options += " locale_provider libc" if situation.instance.postgresql >= ICU_SINCE else ""
    create = (
        f"create database {identifier(database.name)} owner {identifier(database.owner)} template template0"
        f"{options} allow_connections false"
    )
    parts = (
        f"the owner {database.owner}",
        *([f"the locale {database.locale}"] if database.locale else ()),
        *([f"the encoding {database.encoding}"] if database.encoding else ()),
        *(f"the extension {name}" for name in database.extensions),
    )
    words = f"create it, closed to other roles, with {', '.join(parts)}"
    origin = situation.choose_origin(database.owner, is_asked=True)
    statements = (_render_marking(database, CREATING), create, *_render_opening(database))
    return Change("database", database.name, origin, words, statements)


def _render_opening(database: Database) -> tuple[str, ...]:
    """Return the statements that open a new database, but not to PUBLIC."""
    name = identifier(database.name)
    return f"revoke all on database {name} from public", f"alter database {name} allow_connections true"


def _compare_existing(
    situation: Situation, database: Database, existing: ExistingDatabase, contents: Contents
) -> Iterator[Change]:
    """Yield the changes of a database that exists and is open; its marker comes last."""
    name, former = database.name, situation.former_databases.get(database.name)
    is_marked = situation.is_marked(database)
    is_settled = is_marked and former is not None and former.owner == database.owner
    origin = situation.choose_origin(database.owner, is_asked=not is_settled)
    yield from _compare_fixed_keys(database, existing)
    if existing.owner != database.owner:
        cause = situation.choose_origin(
            database.owner, is_asked=former is not None and former.owner == existing.owner
        )
        words = f"change its owner from {existing.owner} to {database.owner}; its objects keep their owners"
        alter = f"alter database {identifier(name)} owner to {identifier(database.owner)}"
        yield Change("database", name, cause, words, (alter,))
    elif not {(database.owner, "CONNECT"), (database.owner, "CREATE")} <= existing.grants:
        grant = f"grant all on database {identifier(name)} to {identifier(database.owner)}"
        yield Change("database", name, "hand", grant, (grant,))
    yield from privileges.compare_database_grants(database, existing.grants, origin)
    # Future objects come first: a table that is created meanwhile is covered by one of the two.
    for objects in sorted(contents.objects, key=lambda objects: bool(objects.names)):
        yield from privileges.compare_object_grants(database, objects, origin)
    yield from _compare_public(situation, database, existing, contents, origin)
    for extension in database.extensions:
        if extension not in contents.extensions:
            is_asked = not (former and extension in former.extensions)
            create = f"create extension if not exists {identifier(extension)} cascade"
            words, cause = f"create the extension {extension}", situation.choose_origin(is_asked=is_asked)
            yield Change("database", name, cause, words, (create,), place=name, withholds=False)
    for job in situation.instance.jobs:
        if job.database == name and (job.name, job.schedule, job.command, name) not in situation.catalog.jobs:
            schedule = scheduled(job).removesuffix(";\n")
            yield Change("database", name, "topology", f"schedule the job {job.name}", (schedule,), withholds=False)
    if not is_marked:
        marking = _render_marking(database, format_marker(situation.instance.name, name))
        yield Change("database", name, "topology", "mark it as declared", (marking,), withholds=False)


def _compare_fixed_keys(database: Database, existing: ExistingDatabase) -> Iterator[Change]:
    """Yield a difference for a declared locale or encoding that the database lacks; PostgreSQL can't change them."""

    def simplify(value: str) -> str:
        return value.lower().replace("-", "").replace("posix", "c")

    keys = (("locale", database.locale, existing.locale), ("encoding", database.encoding, existing.encoding))
    for key, wanted, actual in keys:
        if wanted and simplify(wanted) != simplify(actual):
            words = f"has the {key} {actual}; correct that key, or load a dump into a new database"
            yield Change("database", database.name, "required", words, withholds=False)


def _compare_public(
    situation: Situation, database: Database, existing: ExistingDatabase, contents: Contents, origin: Origin
) -> Iterator[Change]:
    """Yield the changes that take from PUBLIC the database, and the right to create objects in the schema public.

    Undeclared roles may rely on both, so only a new database loses them unasked. ``origin`` is that of a missing
    privilege. Until PostgreSQL 14, the database's owner has that schema only through PUBLIC.
    """
    is_new = situation.read_marker(database) == CREATING
    closing = Change("database", database.name, situation.choose_origin(is_asked=is_new), "", withholds=False)
    if any(role == PUBLIC for role, _ in existing.grants):
        words = "close it to PUBLIC; undeclared roles then need a GRANT CONNECT"
        yield replace(closing, words=words, statements=_render_opening(database)[:1])
    for schema in contents.objects:
        if (schema.kind, schema.names) == ("schema", ("public",)):
            creators = {role for role, privilege in schema.grants if privilege == "CREATE"}
            if creators.isdisjoint({database.owner, "pg_database_owner"}):
                grant = f"grant USAGE, CREATE on schema public to {identifier(database.owner)}"
                yield Change("database", database.name, origin, grant, (grant,), place=database.name)
            if PUBLIC in creators:
                revoke = "revoke CREATE on schema public from PUBLIC"
                yield replace(closing, words=revoke, statements=(revoke,), place=database.name)


def _compare_removed_databases(situation: Situation) -> Iterator[Change]:
    """Yield the changes that remove the markers of the databases that are no longer declared; the data stays."""
    declared = {database.name for database in situation.instance.databases}
    begun = {database.name: database for version in situation.begun for database in version.databases}
    for name, database in sorted({**begun, **situation.former_databases}.items()):
        if name not in declared and situation.is_marked(database):
            words = "stop managing it; nothing is dropped"
            yield Change("database", name, "removed", words, (_render_marking(database, None),))
