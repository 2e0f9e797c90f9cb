"""Whether the sites' subnets, the VIPs and the proxies let clients and standbys find each primary. Pure."""

from collections.abc import Iterator
from itertools import combinations

from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.network import PROXY, Proxy
from tuchanka.topology.remarks import Remark, instance_key
from tuchanka.topology.types import Cluster, Instance, Topology


def subnets_fit(topology: Topology) -> Iterator[Remark]:
    """Subnets don't overlap, no VIP has to cross a router, and the standbys can follow a primary without a VIP."""
    for subnet, other in combinations(topology.subnets, 2):
        if subnet.overlaps(other):
            site = next(site.name for site in topology.sites if site.subnet == other)
            yield Remark("error", f"sites.{site}.subnet", f"{other} overlaps {subnet}", "use a separate subnet")
    if len(topology.subnets) > 1 and topology.provider == "virtualbox":
        yield Remark("error", "provider", "a VirtualBox lab has no router", 'use "nspawn" or "libvirt"')
    if len(topology.subnets) > 1 and topology.bmcs:
        yield Remark(
            "error", "sites", "a lab's BMCs can't be reached through its router", "remove bmc from the nodes"
        )
    if topology.network.round_trip_ms and len(topology.subnets) == 1:
        yield Remark("warning", "network.round_trip_ms", "has no effect within one subnet", "give a site a subnet")
    for cluster in topology.clusters:
        for instance in cluster.instances:
            yield from _lint_vips(topology, cluster, instance)


def _lint_vips(topology: Topology, cluster: Cluster, instance: Instance) -> Iterator[Remark]:
    key = instance_key(cluster, instance)
    subnets = " and ".join(map(str, dict.fromkeys(map(topology.subnet_of, instance.nodes))))
    if instance.vips and " and " in subnets:
        name = "primary_vip" if instance.has_vip else "standby_vips"
        hint = f"remove {name}, and let clients use a proxy or the list of hosts that 'tuchanka uri' shows"
        yield Remark("error", f"{key}.{name}", f"a VIP can't move between the subnets {subnets}", hint)
    must_be_told = cluster.traits.standbys_follow_vip and not instance.has_vip and len(instance.nodes) > 2
    if must_be_told and not topology.helpers.first_aid:
        what = "without a VIP, the standbys learn of a new primary only from the helper first_aid"
        yield Remark("error", key, what, "enable helpers.first_aid, or add primary_vip")


def proxies_fit(topology: Topology) -> Iterator[Remark]:
    """Each proxy has a port for each of its instances, and no site's loss takes all proxies of an instance."""
    for machine in (machine for machine in topology.services if PROXY in machine.runs):
        key, proxied = f"services.{machine.name}", list_proxied(topology, machine.name)
        if not proxied:
            hint = f'set proxy = {{ machines = ["{machine.name}"] }} in an instance'
            yield Remark("warning", key, "no instance uses this proxy", hint)
        for instance, other in combinations(proxied, 2):
            if instance.port == other.port:
                what = f"{instance.name} and {other.name} both need port {instance.port} on this proxy"
                yield Remark("error", key, what, "give the instances different ports or different proxies")
    for cluster in topology.clusters:
        for instance in cluster.instances:
            if instance.proxy:
                yield from _lint_proxy(topology, instance, instance.proxy, f"{instance_key(cluster, instance)}.proxy")


def _lint_proxy(topology: Topology, instance: Instance, proxy: Proxy, key: str) -> Iterator[Remark]:
    site, *others = {topology.machine(name).site for name in proxy.machines}
    if not others:
        what = f"the loss of {f'site {site}' if proxy.machines[1:] else proxy.machines[0]} cuts off all clients"
        yield Remark("warning", f"{key}.machines", what, "add a proxy in another site")
    if instance.hba or instance.inherited:
        what = "PostgreSQL sees the proxy's address, so rules of pg_hba.conf for a client's address don't apply"
        yield Remark("warning", key, what, "restrict clients with client_networks, which the proxy enforces")
    if proxy.is_pooled and topology.accounts.directory:
        what = "PgBouncer accepts only passwords that PostgreSQL stores, so central accounts can't log in through it"
        yield Remark("warning", f"{key}.pooling", what, "let people connect to the nodes")
