"""Who may log in through an instance's proxies: its clients by ``proxy_rules``, and the cluster's own roles. Pure."""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from tuchanka.node.proxy.names import CHECK_ROLE, LOOKUP_ROLE
from tuchanka.postgres import tls
from tuchanka.postgres.database_rules import render_database_rules
from tuchanka.postgres.hba import parse_rule
from tuchanka.postgres.privileged_logins import render_refusals, render_topology_rules
from tuchanka.postgres.proxy_rules import PHYSICAL, PLAIN, TLS, Clients, ProxyRules, derive_rules
from tuchanka.services import registry
from tuchanka.services.base import expand_networks
from tuchanka.topology.endpoint import Endpoint, find_endpoint, list_nodes
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address, find_client_subnet
from tuchanka.topology.types import Topology

ACCEPT_KEY = "proxy.accept_networks"
BREACH_HINT = f"use pooling, give all client_networks the same rules, or list the network in {ACCEPT_KEY}"


def list_client_rules(topology: Topology, instance: Instance) -> tuple[str, ...]:
    """Return the lines of pg_hba.conf that decide on the instance's clients, in the order of pg_hba.j2."""
    networks = expand_networks(topology, instance.client_networks)
    of_services = _list_service_rules(topology, instance, instance.home, for_standbys=False)
    return (
        *(line for line in of_services if parse_rule(line).users != {instance.paths.replicator}),  # not the replicas'
        *(["hostnossl all,replication all all reject"] if instance.ssl == "required" else []),
        *render_topology_rules(instance),
        *(instance.inherited.hba if instance.inherited else ()),
        *render_refusals(instance),
        *render_database_rules(topology, instance),
        *(f"host all all {network} scram-sha-256" for network in networks),
    )


def find_proxy_rules(topology: Topology, instance: Instance) -> ProxyRules:
    """Return the access rules for PostgreSQL, PgBouncer and HAProxy that enforce pg_hba.conf behind a proxy.

    A proxy hides its clients' addresses from the server. The rules are empty for an instance without a proxy.
    """
    if not (proxy := instance.proxy):
        return ProxyRules((), (), (), (), ())
    declared, accepted = (
        tuple(
            IPv4Network(network, strict=False)
            for network in expand_networks(topology, networks)
            if ":" not in network
        )
        for networks in (instance.client_networks, proxy.accept_networks)
    )
    lines = list_client_rules(topology, instance)
    hosts = [topology.machine(name) for name in proxy.machines]
    addresses = tuple(host.address for host in hosts)
    shared = tuple(host.address for host in hosts if host not in topology.services)
    transport = TLS if tls.offers_tls(instance) else PLAIN
    return derive_rules(Clients(lines, declared, accepted, addresses, shared, transport if proxy.is_pooled else ""))


def _list_service_rules(topology: Topology, instance: Instance, node: str, *, for_standbys: bool) -> list[str]:
    """Return the pg_hba.conf lines of optional services such as Kerberos: for physical replication, or the rest."""
    lines = registry.hba(topology, topology.cluster_with_instance(instance.name), instance, node)
    return [line for line in lines if (parse_rule(line).databases == PHYSICAL) == for_standbys]


def render_server_rules(
    topology: Topology, instance: Instance, node: str, node_roles: Mapping[str, str]
) -> Iterator[str]:
    """Yield the lines of a node's pg_hba.conf that decide every connection from a proxy's address."""
    kind, replicator = "hostssl" if instance.ssl == "required" else "host", instance.paths.replicator
    for name in instance.proxy.machines if instance.proxy else ():
        address = f"{topology.machine(name).address}/32"
        if name in instance.nodes:
            yield from _list_service_rules(topology, instance, node, for_standbys=True)
            yield f"{kind} replication {replicator} {address} scram-sha-256"
        if topology.is_node(name):
            yield f"{kind} all {node_roles.get(name, replicator)} {address} scram-sha-256"
        yield f"{kind} all {instance.paths.heartbeat} {address} scram-sha-256"
        yield f"{kind} postgres {LOOKUP_ROLE},{CHECK_ROLE} {address} scram-sha-256"
        yield from (rule.format(address) for rule in find_proxy_rules(topology, instance).server)
        yield f"host all,replication all {address} reject"


def find_heartbeat_source(topology: Topology, instance: Instance, proxy: str) -> IPv4Address:
    """Return the address from which tuchanka's own clients reach a proxy; on servers, SSH forwards them."""
    if not topology.environment.owns_network:
        return find_client_address(topology.cluster_with_instance(instance.name).nodes[-1])
    return topology.network.find_gateway(find_client_subnet(topology, proxy))


def find_own_endpoint(topology: Topology, instance: Instance) -> Endpoint:
    """Return where tuchanka's test clients connect: the instance's usual endpoint, or else directly at its nodes.

    They bypass an unpooled proxy whose HAProxy would refuse their source address.
    """
    if instance.proxy and not instance.proxy.is_pooled:
        passing = find_proxy_rules(topology, instance).passing
        sources = (find_heartbeat_source(topology, instance, name) for name in instance.proxy.machines)
        if not all(any(source in network for network in passing) for source in sources):
            return list_nodes(topology, instance)
    return find_endpoint(topology, instance)
