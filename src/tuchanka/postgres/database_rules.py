"""The rules of pg_hba.conf that admit a declared database's roles from that database's networks. Pure."""

from collections.abc import Iterator

from tuchanka.services.base import expand_networks
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology


def can_be_in_rule(name: str) -> bool:
    """Say whether quotes make a name mean itself in a rule; a leading slash begins a regular expression."""
    return '"' not in name and not name.startswith("/")


def render_database_rules(topology: Topology, instance: Instance) -> Iterator[str]:
    """Yield a line for each network of each database. It names the roles, because PgBouncer knows no groups."""
    for database in instance.databases:
        roles = ",".join(f'"{role}"' for role in database.logins)
        for network in expand_networks(topology, database.client_networks):
            yield f'host "{database.name}" {roles} {network} scram-sha-256'
