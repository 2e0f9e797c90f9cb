"""The record of the databases and roles that ``apply`` has last established in each instance.

The applied topology can't serve for this, since it is stored before a first ``apply`` or ``up`` has created anything.
"""

from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.databases import Database, Role


@dataclass(frozen=True, slots=True)
class Declarations:
    """The declared databases and roles of one instance, each sorted by name."""

    databases: tuple[Database, ...] = ()
    roles: tuple[Role, ...] = ()

    def strip_files(self) -> "Declarations":
        """Return the declarations without the paths of password files, which are each administrator's own."""
        return replace(self, roles=tuple(replace(role, password_file="") for role in self.roles))


DECLARATIONS = Record("databases.json", dict[str, Declarations])


def read_declarations(folder: Path, instance: str) -> Declarations:
    """Return what was last established in the instance; it is empty if nothing was."""
    return (DECLARATIONS.read(folder) or {}).get(instance, Declarations())


def record_declarations(folder: Path, instance: str, declarations: Declarations) -> None:
    """Record what is now established in the instance; the caller holds the lock."""
    if declarations != read_declarations(folder, instance):
        DECLARATIONS.write(folder, {**(DECLARATIONS.read(folder) or {}), instance: declarations})
