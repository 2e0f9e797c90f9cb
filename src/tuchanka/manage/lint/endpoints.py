"""Whether the sites' subnets, the VIPs and the proxies let clients and standbys find each primary. Pure."""

import json
import re
from collections.abc import Iterator
from difflib import get_close_matches
from itertools import combinations

from tuchanka.base.errors import Problem
from tuchanka.postgres.proxy_access import BREACH_HINT, find_proxy_rules
from tuchanka.postgres.proxy_settings import (
    SETTABLE,
    derive_budget,
    derive_share,
    find_server_sslmode,
    read_client_setting,
    spell_for_pgbouncer,
)
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.explain import suggest_table
from tuchanka.topology.instance import Instance
from tuchanka.topology.model import TopologyInput
from tuchanka.topology.network import PROXY, Proxy
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology

LEAST_READ_LAG_S = 2


def subnets_fit(topology: Topology) -> Iterator[Problem]:
    """Report overlapping subnets, VIPs that would cross a router, and network keys that can't work as written."""
    for subnet, other in combinations(topology.subnets, 2):
        if subnet.overlaps(other):
            site = next(site.name for site in topology.sites if site.subnet == other)
            yield Problem(f"sites.{site}.subnet", f"{other} overlaps {subnet}", "use a separate subnet")
    if len(topology.subnets) > 1 and topology.provider == "virtualbox":
        yield Problem("provider", "a VirtualBox lab has no router", 'use "nspawn" or "libvirt"')
    if len(topology.subnets) > 1 and topology.bmcs:
        yield Problem("sites", "a lab's BMCs can't be reached through its router", "remove bmc from the nodes")
    for key in (key for key in ("round_trip_ms", "bandwidth_mbit") if getattr(topology.network, key)):
        if topology.provider == "virtualbox":
            yield Problem(f"network.{key}", "has no effect in VirtualBox", 'use "nspawn" or "libvirt"', "warning")
        elif len({machine.site for machine in topology.machines}) == 1:
            yield Problem(f"network.{key}", "has no effect within one site", "add a site", "warning")
    for cluster in topology.clusters:
        for instance in cluster.instances:
            yield from _lint_vips(topology, cluster, instance)
            yield from _lint_ipv6(cluster, instance)
    yield from _lint_nat(topology)


def _lint_nat(topology: Topology) -> Iterator[Problem]:
    """Yield an error if a witness behind NAT (it has a ``private_address``) is in a lab, or is a proxy."""
    if (witness := topology.witness) and witness.private_address:
        key = "witness.private_address"
        if topology.environment.owns_network:
            yield Problem(key, "a lab has no NAT", "remove this key")
        elif list_proxied(topology, witness.name):
            yield Problem(key, "a machine behind NAT can't be a proxy", "choose other proxy.machines")


def _lint_ipv6(cluster: Cluster, instance: Instance) -> Iterator[Problem]:
    if network := next((network for network in instance.client_networks if ":" in network), ""):
        key = f"{instance_key(cluster, instance)}.client_networks"
        if "*" not in instance.listen_addresses:
            what = f"{network} is an IPv6 network, but PostgreSQL listens only on IPv4"
            yield Problem(key, what, 'set listen_addresses = ["*"]')
        elif instance.vips or instance.proxy:
            what = f"clients in {network} can't use a VIP or a proxy, which have only IPv4"
            hint = "let these clients list the nodes, with target_session_attrs=read-write"
            yield Problem(key, what, hint, "warning")


def _lint_vips(topology: Topology, cluster: Cluster, instance: Instance) -> Iterator[Problem]:
    """Yield errors for VIPs that would cross subnets, and for several standbys with neither a VIP nor our agent.

    ``helpers.stock`` means unmodified PAF, whose standbys find a new primary only by its VIP.
    """
    key = instance_key(cluster, instance)
    subnets = [*dict.fromkeys(str(topology.subnet_of(node)) for node in instance.nodes)]
    if instance.vips and len(subnets) > 1:
        keys = {"primary_vip": instance.has_vip, "standby_vips": instance.standby_vips, "proxy.vip": True}
        name = next(name for name, is_set in keys.items() if is_set)
        hint = f"remove {name}, and let clients use a proxy or the list of hosts that 'tuchanka uri' shows"
        yield Problem(f"{key}.{name}", f"a VIP can't move between the subnets {' and '.join(subnets)}", hint)
    must_be_told = cluster.traits.standbys_follow_vip and not instance.has_vip and len(instance.nodes) > 2
    if must_be_told and topology.helpers.stock:
        what = "without a VIP, the standbys learn of a new primary only from tuchanka's resource agent"
        yield Problem(key, what, "remove helpers.stock, or add primary_vip")


def proxies_fit(topology: Topology) -> Iterator[Problem]:
    """Report unused proxies, an instance whose proxies share one site, and faulty access rules or pooling keys."""
    for machine in (machine for machine in topology.services if PROXY in machine.runs):
        if not list_proxied(topology, machine.name):
            hint = f'set proxy = {{ machines = ["{machine.name}"] }} in an instance'
            yield Problem(f"services.{machine.name}", "no instance uses this proxy", hint, "warning")
    for cluster in topology.clusters:
        for instance in cluster.instances:
            if instance.proxy:
                yield from _lint_proxy(topology, instance, instance.proxy, f"{instance_key(cluster, instance)}.proxy")


def _lint_proxy(topology: Topology, instance: Instance, proxy: Proxy, key: str) -> Iterator[Problem]:
    """Yield the problems of an instance's proxy table ``key``: a single site, access rules, and pooling options."""
    site, *others = {topology.machine(name).site for name in proxy.machines}
    if not others:
        what = f"the loss of {f'site {site}' if proxy.machines[1:] else proxy.machines[0]} cuts off all clients"
        yield Problem(f"{key}.machines", what, "add a proxy in another site", "warning")
    nodes = [name for name in proxy.machines if topology.is_node(name)]
    if proxy.vip and (len(nodes) < 2 or not {*nodes} <= {*instance.nodes}):
        what = "needs proxies on two or more of the instance's nodes, and on no other node"
        yield Problem(f"{key}.vip", what, f"set machines = {json.dumps(instance.nodes)}, or remove vip")
    rules = find_proxy_rules(topology, instance)
    yield from (Problem(f"{key}.accept_networks", breach, BREACH_HINT) for breach in rules.breaches)
    hint = "let these clients connect to the nodes, or see docs/applications.md#access-rules-of-proxies"
    yield from (Problem(key, refusal, hint, "warning") for refusal in rules.refusals)
    if proxy.read_lag_s < LEAST_READ_LAG_S:
        what = "is shorter than the proxies need to compare the copies"
        yield Problem(f"{key}.max_read_lag", what, f"use at least {LEAST_READ_LAG_S}s")
    if proxy.is_pooled:
        yield from _check_pooler(instance, proxy, key)
    elif proxy.settings or proxy.tls_files or proxy.connections:
        yield Problem(key, "has keys for PgBouncer, but no pooling", 'set pooling = "transaction"', "warning")
    if proxy.is_pooled and topology.accounts.directory:
        what = "PgBouncer accepts only passwords that PostgreSQL stores, so central accounts can't log in through it"
        yield Problem(f"{key}.pooling", what, "let people use the unpooled port", "warning")


def _check_pooler(instance: Instance, proxy: Proxy, key: str) -> Iterator[Problem]:
    """Yield the problems of the PgBouncer options in the table ``key``: settings, connection limits and TLS files."""
    for name, value in proxy.settings.items():
        if name not in SETTABLE:
            hint = f"choose from: {', '.join(get_close_matches(name, SETTABLE) or sorted(SETTABLE))}"
            hint = suggest_table(TopologyInput, (*key.split("."), "settings", name)) or hint
            yield Problem(f"{key}.settings.{name}", "is unknown to PgBouncer, or controlled by tuchanka", hint)
        elif not re.fullmatch(SETTABLE[name][0], spell_for_pgbouncer(name, value)):
            yield Problem(f"{key}.settings.{name}", f"{value!r} is not valid", f"use {SETTABLE[name][1]}")
    total = derive_share(instance, proxy) * len(proxy.machines)
    most, budget = read_client_setting(instance, "max_connections"), derive_budget(instance, proxy)
    if total >= most:
        what = f"the pools may take {total} connections, and max_connections is {most}"
        yield Problem(f"{key}.connections", what, "lower this key, or raise settings.max_connections")
    if proxy.pool_size > budget:
        what = f"exceeds the {budget} connections that each proxy may have"
        yield Problem(f"{key}.pool_size", what, "raise settings.max_connections or proxy.connections", "warning")
    elif total < most <= budget * len(proxy.machines):
        what = f"lets the proxies together take all {most} connections of max_connections"
        yield Problem(f"{key}.pool_size", what, "raise settings.max_connections, or set proxy.connections", "warning")
    if bool(proxy.certificate_file) != bool(proxy.key_file):
        yield Problem(key, "has only one of certificate_file and key_file", "set both keys")
    if find_server_sslmode(instance, proxy) == "require":
        what = "the servers have your own certificate, which PgBouncer does not verify"
        yield Problem(key, what, "set ca_file, and also certificate_file and key_file for the clients", "warning")
