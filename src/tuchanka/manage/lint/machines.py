"""No name and no address has two meanings; the machines have the time zone and the locale that are meant. Pure."""

import re
from collections.abc import Iterator
from difflib import get_close_matches
from ipaddress import IPv4Address, IPv4Network

from tuchanka.base.errors import Problem
from tuchanka.postgres.known import locales, old_time_zones, time_zones
from tuchanka.topology.links import collect_second_addresses, find_client_subnet, find_own_subnet, list_client_subnets
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology


def _list_shared_machines(topology: Topology) -> Iterator[tuple[str, str]]:
    """Yield the key and the name of each machine that belongs to no cluster."""
    if topology.witness:
        yield "witness.name", topology.witness.name
    yield from ((f"services.{machine.name}", machine.name) for machine in topology.services)


def _list_members(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield the key and the name of each node and replica of a cluster."""
    for table, members in ("nodes", cluster.nodes), ("replicas", cluster.replicas):
        yield from ((f"clusters.{cluster.name}.{table}.{member.name}", member.name) for member in members)


def _host_names(topology: Topology) -> Iterator[tuple[str, str]]:
    """Yield the key and the name of every machine and VIP: they share /etc/hosts."""
    yield from _list_shared_machines(topology)
    for cluster in topology.clusters:
        yield from _list_members(cluster)
        for instance in cluster.instances:
            key = instance_key(cluster, instance)
            yield f"{key}.primary_vip.name", instance.primary_vip.name
            for index, vip in enumerate(instance.standby_vips):
                yield f"{key}.standby_vips[{index}].name", vip.name
            if instance.proxy_vip:
                yield f"{key}.proxy.vip", instance.proxy_vip.name


def _target_names(topology: Topology) -> Iterator[tuple[str, str]]:
    """Yield the topology key and name of every site, machine and cluster; commands take any as their target."""
    for site in topology.sites:
        yield f"sites.{site.name}", site.name
    yield from _list_shared_machines(topology)
    for cluster in topology.clusters:
        yield f"clusters.{cluster.name}", cluster.name
        yield from _list_members(cluster)


def _instance_names(topology: Topology) -> Iterator[tuple[str, str]]:
    for cluster in topology.clusters:
        for instance in cluster.instances:
            yield instance_key(cluster, instance), instance.name


def names_are_unique(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each name that two machines, VIPs, instances or command-line targets share."""
    reported: set[tuple[str, str]] = set()
    for names in (_host_names, _target_names, _instance_names):
        first: dict[str, str] = {}
        for key, name in names(topology):
            if name and name in first and (key, first[name]) not in reported:
                reported.add((key, first[name]))
                yield Problem(key, f"the name {name} is already taken by {first[name]}", "choose another name")
            first.setdefault(name, key)


def _addresses(topology: Topology) -> Iterator[tuple[str, str, IPv4Address, IPv4Network]]:
    """Yield the key, the owner's name, the address and the subnet of everything that has an address."""
    network = topology.network
    yield "network.host", "the host's side of the network", network.host, network.subnet
    for subnet in (
        (*topology.subnets[1:], *list_client_subnets(topology)) if topology.environment.owns_network else ()
    ):
        yield "the lab's router", "the lab's router", network.find_gateway(subnet), subnet
    if witness := topology.witness:
        yield "witness.address", witness.name, witness.address, find_own_subnet(topology, witness)
    yield from _list_second_addresses(topology)
    for machine in topology.services:
        yield f"services.{machine.name}.address", machine.name, machine.address, find_own_subnet(topology, machine)
    for cluster in topology.clusters:
        for node in cluster.nodes:
            key, subnet = f"clusters.{cluster.name}.nodes.{node.name}", topology.subnet_of(node.name)
            yield f"{key}.address", node.name, node.address, subnet
            if node.bmc:
                yield f"{key}.bmc", f"the BMC of {node.name}", node.bmc, subnet
        for replica in cluster.replicas:
            key = f"clusters.{cluster.name}.replicas.{replica.name}.address"
            yield key, replica.name, replica.address, find_own_subnet(topology, replica)
        for instance in cluster.instances:
            key, subnet = instance_key(cluster, instance), find_client_subnet(topology, instance.home)
            if instance.has_vip:
                yield f"{key}.primary_vip.address", instance.primary_vip.name, instance.primary_vip.address, subnet
            for index, vip in enumerate(instance.standby_vips):
                yield f"{key}.standby_vips[{index}].address", vip.name, vip.address, subnet
            if instance.proxy_vip:
                yield f"{key}.proxy.vip", instance.proxy_vip.name, instance.proxy_vip.address, subnet


def _list_second_addresses(topology: Topology) -> Iterator[tuple[str, str, IPv4Address, IPv4Network]]:
    """Yield the topology key, machine name, address and subnet of each address on the separate client network."""
    for name, address in collect_second_addresses(topology).items():
        table = f"clusters.{topology.cluster_of(name).name}.nodes.{name}" if topology.is_node(name) else "witness"
        yield from ((f"{table}.client_address", name, address, subnet) for subnet in list_client_subnets(topology))


def addresses_are_unique(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each address that two machines, VIPs or the host share, over all clusters."""
    first: dict[IPv4Address, str] = {}
    for key, _name, address, subnet in _addresses(topology):
        if address in first and not address.is_unspecified:
            what = f"{address} is already the address of {first[address]}"
            yield Problem(key, what, _free(topology, subnet))
        first.setdefault(address, key)


def addresses_are_inside(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each address that is not a host address of its subnet, so that no node could hold it."""
    for key, name, address, subnet in _addresses(topology):
        may_be_routed = key in {"network.host", "witness.address"} or topology.is_replica(name)
        if not topology.environment.owns_network and may_be_routed:
            continue  # a third site is often routed
        if address not in subnet:
            what = f"the address {address} of {name} is outside the network {subnet}"
            is_of_site = topology.has_machine(name) and not topology.network.client_subnet
            routed = ", or set the subnet of its site" if is_of_site else ""
            yield Problem(key, what, _free(topology, subnet) + routed)
        elif subnet.num_addresses == 2:
            continue  # a direct cable uses both addresses (RFC 3021)
        elif address == subnet.network_address:
            yield Problem(key, f"{address} is the address of the network itself", _free(topology, subnet))
        elif address == subnet.broadcast_address:
            yield Problem(key, f"{address} is the broadcast address", _free(topology, subnet))


def _free(topology: Topology, subnet: IPv4Network) -> str:
    """Return a hint that names an unused address of the subnet."""
    taken = {address for _key, _name, address, _subnet in _addresses(topology)}
    free = next((host for host in subnet.hosts() if host not in taken), None)
    return f"use a free address in {subnet}, such as {free}" if free else "enlarge network.subnet"


BUILT_IN = ("C", "POSIX", "C.UTF-8")
"""Locales that need no making (locale-gen(8))."""
_LOCALE = re.compile(r"([^.@]*)(\.[^@]*)?(@.*)?")
_OFFSET = re.compile(r"(?:UTC|GMT)([+-])0?([0-9]{1,2})(?::?00)?", re.IGNORECASE)


def time_zone_is_there(topology: Topology) -> Iterator[Problem]:
    """Report a time zone that the machines lack, or a UTC offset whose sign is easily misread."""
    name = topology.timezone
    if name in time_zones():
        if (given := _OFFSET.fullmatch(name.removeprefix("Etc/"))) and given[2] != "0":
            where = "behind" if given[1] == "+" else "ahead of"
            what = f"{name} is {given[2]} h {where} UTC: the sign is reversed in these names"
            yield Problem("timezone", what, 'if that is not intended, use a name such as "Europe/Berlin"', "warning")
        return
    if given := _OFFSET.fullmatch(name):
        what = f"{name} is ambiguous: PostgreSQL counts offsets westwards, and would be {2 * int(given[2])} h off"
        turned = f"Etc/GMT{'-' if given[1] == '+' else '+'}{given[2]}"
        hint = f'use "{turned}"' if turned in time_zones() else 'use "Etc/UTC"'
        yield Problem("timezone", what, f'{hint}, or a name such as "Europe/Berlin"')
        return
    near = old_time_zones().get(name) or _near(name, time_zones()) or _by_city(name)
    hint = f"did you mean {near}?" if near else 'use a name such as "Europe/Berlin" or "Etc/UTC"'
    yield Problem("timezone", f"the machines have no time zone {name}", hint)


def locale_is_there(topology: Topology) -> Iterator[Problem]:
    """Yield an error unless the topology's locale is a UTF-8 locale that the machines can generate."""
    name = topology.locale
    if name in BUILT_IN:
        return
    place, codeset, kind = _LOCALE.fullmatch(name).groups("")  # type: ignore[union-attr]
    if codeset == ".UTF-8" and place + kind in locales():
        return
    near = place if place in locales() else _near(place, locales())
    what = (
        "is not an available locale" if codeset == ".UTF-8" else "is not a UTF-8 locale, which the databases require"
    )
    hint = f'use "{near}.UTF-8"' if near else 'use a locale such as "en_US.UTF-8" or "C.UTF-8"'
    yield Problem("locale", f"{name} {what}", hint)


def _near(word: str, known: frozenset[str]) -> str:
    """Return the name that the user probably meant, whatever the case of its letters; empty where there is none."""
    names = {name.lower(): name for name in sorted(known)}
    return next((names[close] for close in get_close_matches(word.lower(), names, n=1, cutoff=0.75)), "")


def _by_city(word: str) -> str:
    """Return the time zone of a bare city name, such as Europe/Berlin for "berlin"; "" if there is none."""
    return next((name for name in sorted(time_zones()) if name.lower().endswith(f"/{word.lower()}")), "")
