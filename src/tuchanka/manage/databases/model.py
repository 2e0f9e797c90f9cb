"""What the comparison of declared databases and roles knows, and the changes that it finds. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Literal

from tuchanka.cluster.deployment.declarations import Declarations
from tuchanka.manage.databases.catalog import Catalog
from tuchanka.node.roles.settings import PEOPLE
from tuchanka.topology.databases import Database, Role, format_marker
from tuchanka.topology.instance import Instance

Origin = Literal["topology", "removed", "hand", "given", "lost", "required"]
"""Why something differs, as in ``apply.planning.model``.

``apply`` makes the changes of the ``topology``, those that are ``removed`` with ``--prune``, and those made by
``hand`` or in a ``given`` password file with ``--take-over``. It can't change what is ``lost`` or ``required``.
"""


@dataclass(frozen=True, slots=True)
class Change:
    """A difference in a role or a database, in ``words``, and the SQL that ends it in the database ``place``.

    Each of the ``statements`` runs in a transaction of its own. The role of a change that ``sets_password`` gets its
    password in the transaction of the last statement, so no change has a secret. A change that ``withholds`` a right
    or a login for as long as it is not made excuses its role or database from the verification.
    """

    kind: Literal["role", "database"]
    name: str
    origin: Origin
    words: str
    statements: tuple[str, ...] = ()
    place: str = "postgres"
    sets_password: bool = False
    withholds: bool = True

    @property
    def subject(self) -> str:
        """The heading of the change in a plan."""
        return f"the {self.kind} {self.name}"


@dataclass(frozen=True)
class Situation:
    """An ``instance``'s declarations, those that were last ``established``, and what its primary has.

    ``password_matches`` says for each existing role with a password file whether it has that password.
    ``begun`` are the instance's versions in unfinished changes. ``has_directory``: roles are synchronized from LDAP.
    """

    instance: Instance
    established: Declarations
    catalog: Catalog
    password_matches: Mapping[str, bool] = field(default_factory=dict)
    begun: Sequence[Instance] = ()
    has_directory: bool = False

    @cached_property
    def former_roles(self) -> Mapping[str, Role]:
        """The roles as they were last established, by name."""
        return {role.name: role for role in self.established.roles}

    @cached_property
    def former_databases(self) -> Mapping[str, Database]:
        """The databases as they were last established, by name."""
        return {database.name: database for database in self.established.databases}

    @cached_property
    def dropped_roles(self) -> frozenset[str]:
        """The established roles that the server no longer has. Only ``--take-over`` brings such a login back."""
        return frozenset(self.former_roles.keys() - self.catalog.roles.keys())

    def choose_origin(self, *roles: str, is_asked: bool) -> Origin:
        """Return the origin of a change that needs these roles; ``is_asked``: its declaration is new."""
        return "topology" if is_asked and self.dropped_roles.isdisjoint(roles) else "hand"

    def read_marker(self, database: Database) -> str:
        """Return the comment on the database's group of readers; empty without a comment, or without that role."""
        group = self.catalog.roles.get(database.reader_group)
        return group.comment if group else ""

    def is_marked(self, database: Database) -> bool:
        """Say whether the server itself records that the database has been completely established."""
        return self.read_marker(database) == format_marker(self.instance.name, database.name)

    def has_vanished(self, database: Database) -> bool:
        """Say whether the database once existed, and is gone.

        The state folder knows that after a recovery to an earlier time, and the marker after the loss of that folder.
        """
        has_existed = database.name in self.former_databases or self.is_marked(database)
        return has_existed and database.name not in self.catalog.databases

    def is_person(self, name: str) -> bool:
        """Say whether a role belongs to the LDAP synchronization, which would undo changes of that role."""
        role = self.catalog.roles.get(name)
        return self.has_directory and role is not None and PEOPLE in role.member_of

    def derive_record(self) -> Declarations:
        """Return the declarations to record as established: all except databases that have never existed."""
        existing, declared = self.catalog.databases, self.instance.databases
        databases = tuple(
            database for database in declared if database.name in existing or self.has_vanished(database)
        )
        return Declarations(databases, self.instance.roles).strip_files()
