"""The changes that make a server's roles as declared. Undeclared roles, attributes and memberships stay. Pure."""

from collections.abc import Iterable, Iterator

from tuchanka.base.quoting import identifier, literal
from tuchanka.manage.databases.catalog import ExistingRole
from tuchanka.manage.databases.model import Change, Origin, Situation
from tuchanka.manage.moves.global_objects import setting
from tuchanka.node.roles.roles import END
from tuchanka.topology.databases import Database, Role
from tuchanka.topology.variables import is_variable

Memberships = set[tuple[str, str]]
"""Pairs of a member and its group."""


def compare_roles(situation: Situation) -> Iterator[Change]:
    """Yield the changes that create the declared roles, and give them their logins, limits and settings."""
    for role in situation.instance.roles:
        if situation.is_person(role.name):
            words = "is a person of the LDAP directory; remove it, and give its rights through accounts.groups"
            yield Change("role", role.name, "required", words)
            continue
        existing = situation.catalog.roles.get(role.name)
        if existing:
            yield from _compare_login(situation, role, existing)
        else:
            origin = situation.choose_origin(role.name, is_asked=True)
            words = f"create it, with the password in {role.password_file}"
            words += "" if is_variable(role.password_file) else ", which is generated if it is missing"
            create = f"create role {identifier(role.name)} login"
            yield Change("role", role.name, origin, words, (create,), sets_password=True)
        yield from _compare_attributes(situation, role, existing or ExistingRole())


def _compare_login(situation: Situation, role: Role, existing: ExistingRole) -> Iterator[Change]:
    """Yield the changes of an existing role's login and password; none without its password file."""
    if role.name not in situation.password_matches:
        return
    is_new = role.name not in situation.former_roles
    allow = (f"alter role {identifier(role.name)} login",)
    if not situation.password_matches[role.name]:
        origin: Origin = "topology" if is_new and not existing.verifier else "given"
        words = f"set the password in {role.password_file}"
        yield Change("role", role.name, origin, words, allow, sets_password=True)
    elif not existing.can_log_in:
        yield Change("role", role.name, situation.choose_origin(is_asked=is_new), "allow it to log in", allow)


def _compare_attributes(situation: Situation, role: Role, existing: ExistingRole) -> Iterator[Change]:
    """Yield the changes of the connection limit and the settings that a role declares, or has declared before."""
    former = situation.former_roles.get(role.name, Role(role.name))

    def alter(clause: str, *, is_asked: bool) -> Change:
        origin = situation.choose_origin(role.name, is_asked=is_asked)
        return Change(
            "role", role.name, origin, clause, (f"alter role {identifier(role.name)} {clause}",), withholds=False
        )

    limit = role.connection_limit or -1
    if (role.connection_limit or former.connection_limit) and existing.connection_limit != limit:
        yield alter(f"connection limit {limit}", is_asked=role.connection_limit != former.connection_limit)
    for name, value in role.settings.items():
        if name not in existing.settings or setting(name, existing.settings[name]) != setting(name, value):
            clause = f"set {identifier(name)} to {setting(name, value)}"
            yield alter(clause, is_asked=former.settings.get(name) != value)
    for name in sorted((former.settings.keys() - role.settings.keys()) & existing.settings.keys()):
        yield alter(f"reset {identifier(name)}", is_asked=True)


def list_memberships(databases: Iterable[Database], roles: Iterable[Role] = ()) -> Memberships:
    """Return the memberships that these declarations ask for."""
    memberships = {(role.name, group) for role in roles for group in role.member_of}
    for database in databases:
        memberships.update((reader, database.reader_group) for reader in database.readers)
        memberships.update((writer, database.writer_group) for writer in database.writers)
    return memberships


def compare_memberships(situation: Situation) -> Iterator[Change]:
    """Yield the changes that grant the declared memberships, once the declared roles and databases are created."""
    instance, existing = situation.instance, situation.catalog.roles
    established = list_memberships(situation.established.databases, situation.established.roles)
    declared_roles = {role.name for role in instance.roles}
    groups = {
        group: database for database in instance.databases for group in (database.reader_group, database.writer_group)
    }
    for member, group in sorted(list_memberships(instance.databases, instance.roles)):
        if situation.is_person(member) or (member in existing and group in existing[member].member_of):
            continue
        is_coming = group not in existing
        if is_coming and group in groups and situation.has_vanished(groups[group]):
            continue
        # A server that is still to be created has no roles at all, not even PostgreSQL's own.
        if is_coming and existing and group not in groups and group not in declared_roles:
            yield Change("role", member, "required", f"there is no role {group}; create it, or correct member_of")
            continue
        is_asked = (member, group) not in established or is_coming
        grant = f"grant {identifier(group)} to {identifier(member)}"
        origin = situation.choose_origin(member, group, is_asked=is_asked)
        yield Change("role", member, origin, f"make it a member of {group}", (grant,))


def compare_removed_roles(situation: Situation) -> Iterator[Change]:
    """Yield the changes that end the memberships and the logins that are no longer declared; no role is dropped."""
    instance, established, existing = situation.instance, situation.established, situation.catalog.roles
    former = list_memberships(established.databases, established.roles)
    former.update(*(list_memberships(version.databases) for version in situation.begun))
    for member, group in sorted(former - list_memberships(instance.databases, instance.roles)):
        if member in existing and group in existing[member].member_of and not situation.is_person(member):
            revoke = f"revoke {identifier(group)} from {identifier(member)}"
            yield Change("role", member, "removed", f"end its membership in {group}", (revoke,), withholds=False)
    for name in sorted(situation.former_roles.keys() - {role.name for role in instance.roles}):
        if name in existing and existing[name].can_log_in and not situation.is_person(name):
            # In this order: a client that connects again at once must not be let in.
            statements = (f"alter role {identifier(name)} nologin", END.format(literal(name)).removesuffix(";\n"))
            yield Change("role", name, "removed", "disable its login, and end its sessions", statements)
