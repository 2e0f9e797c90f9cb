"""The privileges of a database's readers and writers, and the changes that grant exactly those. Pure."""

from collections.abc import Iterator, Mapping
from itertools import batched

from tuchanka.base.quoting import identifier
from tuchanka.manage.databases.catalog import Grants, Objects
from tuchanka.manage.databases.model import Change, Origin
from tuchanka.topology.databases import Database

READING: Mapping[str, set[str]] = {
    "database": {"CONNECT"},
    "schema": {"USAGE"},
    "table": {"SELECT"},
    "sequence": {"SELECT"},
}
WRITING: Mapping[str, set[str]] = {
    "database": {"CONNECT", "TEMPORARY"},
    "schema": {"USAGE"},
    "table": {"SELECT", "INSERT", "UPDATE", "DELETE"},
    "sequence": {"SELECT", "USAGE"},
}
BATCH = 100
"""So many objects get a privilege in one transaction; until its commit, DDL on these objects may have to wait."""
NAMED = 3


def list_some(names: tuple[str, ...]) -> str:
    """Join the first few names, and add the number of the others."""
    return ", ".join(names[:NAMED]) + (f" and {len(names) - NAMED} more" if names[NAMED:] else "")


def _list_corrections(database: Database, kind: str, grants: Grants) -> Iterator[tuple[str, str, str]]:
    """Yield the verb, the privileges and the rest of each GRANT or REVOKE that an object with ``grants`` needs."""
    for group, wanted in ((database.reader_group, READING[kind]), (database.writer_group, WRITING[kind])):
        granted = {privilege for role, privilege in grants if role == group}
        if missing := wanted - granted:
            yield "grant", ", ".join(sorted(missing)), f"to {identifier(group)}"
        if excess := granted - wanted:
            yield "revoke", ", ".join(sorted(excess)), f"from {identifier(group)} cascade"


def compare_database_grants(database: Database, grants: Grants, origin: Origin) -> Iterator[Change]:
    """Yield the changes of the two groups' privileges on the database itself; ``origin`` is that of a missing one."""
    for verb, privileges, group in _list_corrections(database, "database", grants):
        statement = f"{verb} {privileges} on database {identifier(database.name)} {group}"
        is_grant = verb == "grant"
        yield Change(
            "database", database.name, origin if is_grant else "hand", statement, (statement,), withholds=is_grant
        )


def compare_object_grants(database: Database, objects: Objects, origin: Origin) -> Iterator[Change]:
    """Yield the changes of the two groups' privileges on these objects; ``origin`` is that of a missing one."""
    for verb, privileges, group in _list_corrections(database, objects.kind, objects.grants):
        if objects.names:
            words = f"{verb} {privileges} on {objects.kind} {list_some(objects.names)} {group}"
            batches = map(", ".join, batched(objects.names, BATCH, strict=False))
            statements = tuple(f"{verb} {privileges} on {objects.kind} {names} {group}" for names in batches)
        else:
            words = f"{verb} {privileges} on future {objects.kind}s {group}"
            defaults = f"alter default privileges for role {identifier(database.owner)}"
            statements = (f"{defaults} {verb} {privileges} on {objects.kind}s {group}",)
        is_grant = verb == "grant"
        cause = origin if is_grant else "hand"
        yield Change("database", database.name, cause, words, statements, place=database.name, withholds=is_grant)
