"""The rules of pg_hba.conf that keep ``postgres`` and the cluster's own roles from the clients' networks. Pure."""

from collections.abc import Iterator
from dataclasses import replace

from tuchanka.node.proxy.names import CHECK_ROLE, LOOKUP_ROLE
from tuchanka.postgres import rewind
from tuchanka.postgres.hba import UNRESOLVED, has_address_and_method, parse_quoted_rule, parse_rule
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


def render_topology_rules(instance: Instance) -> Iterator[str]:
    """Yield the lines of the key ``hba``, so that they admit postgres and tuchanka's roles only by their names.

    Lines that reject those roles precede a line for all users, a group, a pattern or a file. There are none with
    ``privileged_clients``, or on a taken-over server, whose own rules follow.
    """
    is_open = instance.privileged_clients or instance.data_from or instance.inherited
    roles = set() if is_open else {"postgres", *list_cluster_logins(instance)}
    users = [parse_rule(line).users if has_address_and_method(line) else frozenset() for line in instance.hba]
    for index, line in enumerate(instance.hba):
        is_generic = any(user == "all" or UNRESOLVED.fullmatch(user) for user in users[index])
        if is_generic and (rule := parse_quoted_rule(line)).method != ("reject",):
            # A proxy can enforce a refusal only if it holds for every address.
            if unnamed := roles.difference(*users[index:]):
                yield f"host all,replication {','.join(sorted(unnamed))} all reject"
                roles -= unnamed
            if named_later := frozenset(roles - users[index]):
                yield replace(rule, users=named_later, method=("reject",)).format(rule.address)
        yield line
