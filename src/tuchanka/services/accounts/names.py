"""The names of the roles, secrets and Kerberos principals. Pure."""

from tuchanka.topology.links import list_addresses
from tuchanka.topology.services import ServiceMachine
from tuchanka.topology.types import Topology

REPLICATOR = "replicator"
"""The role of standbys, and their principal."""
SERVERS = "kerberos postgres"
"""The name of the secret that the principals of all PostgreSQL servers share."""
STANDBYS = "kerberos replicator"
READER = "directory reader"
"""The name of the secret with which nodes read the directory."""
MASTER = "kerberos master"
KDCS = "kerberos host"
CERTIFIED = "by_certificate"
"""The role of PostgreSQL that every service is a member of which logs in by certificate."""
KRB5_CONF = "/etc/krb5.conf"
ENCRYPTION = "aes256-cts-hmac-sha384-192"


def person_secret(name: str) -> str:
    """Return the name of a person's password among the lab's secrets."""
    return f"person {name}"


def running(topology: Topology, service: str) -> tuple[ServiceMachine, ...]:
    """Return the machines that run the service."""
    return tuple(machine for machine in topology.services if service in machine.runs)


def server_principals(topology: Topology) -> tuple[str, ...]:
    """Return the principals of PostgreSQL: one for each address and name under which clients connect.

    Source: PostgreSQL, "GSSAPI Authentication"; the host is what stands in the connection string.
    """
    vips = [vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips]
    nodes = [node for cluster in topology.clusters for node in cluster.nodes]
    places = [(str(vip.address), vip.name) for vip in vips]
    places += [(str(address), node.name) for node in nodes for address in list_addresses(node)]
    hosts = dict.fromkeys(place for address, name in places for place in (address, f"{name}.{topology.domain}"))
    return tuple(f"postgres/{host}" for host in hosts)
