"""The rules of pg_hba.conf that keep ``postgres`` and the cluster's own roles from the clients' networks. Pure."""

from collections.abc import Iterator

from tuchanka.node.proxy.names import CHECK_ROLE, LOOKUP_ROLE
from tuchanka.postgres import rewind
from tuchanka.topology.endpoint import list_trusted_subnets
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.links import list_addresses
from tuchanka.topology.types import Node, Topology


def list_node_roles(instance: Instance, node: str) -> tuple[str, ...]:
    """Return the roles as which the cluster's programs on a node log in at the other nodes."""
    return instance.paths.replicator, instance.paths.rewind_role, rewind.role(node)


def list_cluster_logins(instance: Instance) -> tuple[str, ...]:
    """Return the roles as which the nodes, the heartbeat and the proxies log in at an instance."""
    of_nodes = (role for node in instance.nodes for role in list_node_roles(instance, node))
    return (
        *dict.fromkeys(of_nodes),
        instance.paths.heartbeat,
        *((LOOKUP_ROLE, CHECK_ROLE) if instance.proxy else ()),
    )


def render_machine_rules(topology: Topology, instance: Instance) -> Iterator[str]:
    """Yield the pg_hba.conf lines that admit tuchanka's roles (replication, pg_rewind, test client) by address.

    Any node may replicate, as the subscriber in a migration or an upgrade. On servers, SSH forwards the test client
    (heartbeat) from a node of the cluster, which may send from its VIP; in a lab, it runs in the lab's own network.
    """
    paths, cluster = instance.paths, topology.cluster_with_instance(instance.name)
    hosts: list[Node | Vip] = [node for any_cluster in topology.clusters for node in any_cluster.nodes]
    for host in (*hosts, *instance.vips):
        roles = list_node_roles(instance, host.name) if host.name in instance.nodes else (paths.replicator,)
        if host in cluster.nodes or host in instance.vips:
            roles += (paths.heartbeat,)
        yield from (f"host all {','.join(roles)} {address}/32 scram-sha-256" for address in list_addresses(host))
    if topology.environment.owns_network:
        yield from (f"host all {paths.heartbeat} {subnet} scram-sha-256" for subnet in list_trusted_subnets(topology))


def render_refusals(instance: Instance) -> Iterator[str]:
    """Yield the pg_hba.conf lines that reject postgres and tuchanka's own roles, before the lines that admit clients.

    There are none if the instance allows ``privileged_clients``.
    """
    if not instance.privileged_clients:
        yield "host all postgres all reject"
        yield f"host all {','.join(list_cluster_logins(instance))} all reject"
