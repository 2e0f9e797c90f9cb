"""Whether a topology's two networks are complete, and fit its other keys. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.links import collect_second_addresses, has_two_networks, is_client_only
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology

KEY = "network.client_subnet"


def check_networks(topology: Topology) -> Iterator[Problem]:
    """Yield what is wrong with the client network; ``addresses_are_inside`` checks the addresses themselves."""
    network = topology.network
    if network.client_subnet is None:
        for name, address in [*collect_second_addresses(topology).items()][:1]:
            what = f"this key is missing, although {name} has a client_address"
            yield Problem(KEY, what, f"set it to the subnet of {address}")
        if not network.replicate_on_client_subnet:
            what = f"has no effect without {KEY}"
            yield Problem("network.replicate_on_client_subnet", what, "remove it", "warning")
        return
    for subnet in filter(network.client_subnet.overlaps, topology.subnets):
        yield Problem(KEY, f"{network.client_subnet} overlaps {subnet}", "use a separate subnet")
    if not any(map(has_two_networks, topology.clusters)):
        yield Problem(KEY, "no node has a client_address", "give each node one, or remove this key")
    if topology.environment.owns_network:
        yield from _check_lab(topology)
    witness = topology.witness
    if witness and witness.client_address and (witness.private_address or witness.address not in network.subnet):
        what = f"needs a witness whose own address is in {network.subnet}"
        yield Problem("witness.client_address", what, "give a witness with one network only an address")
    for machine in topology.machines:
        if not any(machine.address in subnet for subnet in (network.subnet, network.client_subnet)):
            what = f"{machine.name} is on neither network, and calls the nodes at their replication addresses"
            yield Problem(KEY, what, f"make sure that its routers lead to {network.subnet}", "warning")
    for cluster in topology.clusters:
        yield from _check_cluster(topology, cluster)


def _check_lab(topology: Topology) -> Iterator[Problem]:
    if topology.provider != "nspawn":
        yield Problem(KEY, "a lab's virtual machines have only one network", 'use provider = "nspawn"')
    if len(topology.subnets) > 1 or topology.network.has_distance:
        hint = "remove the sites' subnets, round_trip_ms and bandwidth_mbit"
        yield Problem(KEY, "a lab with two networks has neither a router nor distant sites", hint)
    stranded = [machine.name for machine in topology.machines if is_client_only(topology, machine)]
    for cluster in (cluster for cluster in topology.clusters if stranded and not has_two_networks(cluster)):
        what = f"can't reach {stranded[0]}, which is only on the client network"
        yield Problem(f"clusters.{cluster.name}", what, "give its nodes a client_address")


def _check_cluster(topology: Topology, cluster: Cluster) -> Iterator[Problem]:
    if not has_two_networks(cluster):
        return
    attached = next(node.name for node in cluster.nodes if node.client_address)
    for node in cluster.nodes:
        key = f"clusters.{cluster.name}.nodes.{node.name}.client_address"
        if node.client_address is None:
            what = f"this key is missing, although {attached} has a client_address"
            yield Problem(key, what, "give every node of the cluster a client_address, or none")
        elif topology.subnet_of(node.name) != topology.network.subnet:
            what = f"two networks can't cross a router, and site {node.site} has its own subnet"
            yield Problem(key, what, "put all nodes in network.subnet, or remove the client addresses")
    for instance in cluster.instances:
        key = instance_key(cluster, instance)
        if cluster.traits.standbys_follow_vip and len(instance.nodes) > 2 and topology.helpers.stock:
            what = "with two networks, the standbys learn of a new primary only from tuchanka's resource agent"
            yield Problem(key, what, "remove helpers.stock")
        if cluster.traits.has_etcd and instance.has_vip and cluster.patroni.watchdog != "required":
            what = "the VIP may move late, because vip-manager can follow an etcd member that has lost a network"
            yield Problem(f"{key}.primary_vip", what, 'set patroni.watchdog = "required"', "warning")
        for name in instance.proxy.machines if instance.proxy else ():
            if not topology.is_node(name) and topology.machine(name).address in topology.network.subnet:
                what = f"the proxy {name} would depend on the replication network"
                yield Problem(f"{key}.proxy.machines", what, f"give {name} only an address, in {KEY}")
            elif topology.is_node(name) and not topology.network.replicate_on_client_subnet:
                what = f"the proxy on the node {name} would depend on the replication network"
                hint = "move the proxy to another machine, or remove network.replicate_on_client_subnet"
                yield Problem(f"{key}.proxy.machines", what, hint)
