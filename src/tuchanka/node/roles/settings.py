"""The settings of roles-sync for each instance, which are kept in a file on the node. Pure."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

PEOPLE = "people"
"""The role of PostgreSQL that every person of the directory is a member of."""
SYNCED = "/etc/tuchanka/roles.json"
DIRECTORY_PASSWORD = "/etc/tuchanka/directory.password"  # noqa: S105 - where it is
ROLES_PROGRAM = "/usr/lib/tuchanka/roles-sync"


@dataclass(frozen=True, slots=True)
class Synced:
    """An instance, and the directory that it follows: see ``topology.types.Directory``.

    ``groups`` maps a group of the directory to roles of PostgreSQL.
    """

    instance: str
    postgresql: int
    port: int
    uri: str
    base: str
    reader: str
    groups: Mapping[str, Sequence[str]]


def roles_unit(instance: str) -> str:
    """Return the name of the unit that makes an instance's roles, without its ending."""
    return f"roles-{instance}"


def synced_json(synced: Sequence[Synced]) -> str:
    """Return what the program reads: instance → what it has to know."""
    return json.dumps({one.instance: asdict(one) for one in synced}, indent=2) + "\n"
