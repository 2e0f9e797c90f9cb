"""The database, the role and the password that ``uri`` shows for an instance."""

from pathlib import Path

from tuchanka.manage.install.own_files import list_role_files, password_in
from tuchanka.topology.instance import Instance


def complete_login(instance: Instance, role: str, database: str) -> tuple[str, str]:
    """Return the role and the database; either may be given as empty. Pure.

    The default database is the only declared one, of all or of those that name the role, or else postgres. The
    default role is the owner of a declared database, or else empty.
    """
    if not database:
        names = [declared.name for declared in instance.databases if not role or role in declared.logins]
        database = names[0] if len(names) == 1 else "postgres"
    owners = {declared.name: declared.owner for declared in instance.databases}
    return role or owners.get(database, ""), database


def find_password(instance: Instance, role: str) -> str:
    """Return the password of a declared role; empty for any other role, or if this user lacks the role's file."""
    file = list_role_files(instance).get(role)
    return password_in(Path(file)) if file else ""


def find_missing_file(instance: Instance, role: str) -> str | None:
    """Return the password file of a declared role if this user can't read it; otherwise ``None``."""
    files = {declared.name: declared.password_file for declared in instance.roles}
    return None if role in list_role_files(instance) else files.get(role)
