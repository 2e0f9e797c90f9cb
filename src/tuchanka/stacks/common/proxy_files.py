"""The configuration and the units of a machine's proxies. Pure."""

import json
import math
from dataclasses import asdict

from tuchanka.base.files import File
from tuchanka.base.system_paths import FAMILY_PATHS
from tuchanka.cluster.contract.blueprint import blueprint_of
from tuchanka.node.proxy.haproxy import POOLER, READERS, Answer
from tuchanka.node.proxy.names import (
    CHECK_EVERY_S,
    CHECK_ROLE,
    CHECK_S,
    CONTROL,
    LOOKUP_ROLE,
    POOLER_ADDRESS,
    PRIMARY_CHECK_EVERY_S,
    ProxyNames,
    Settings,
)
from tuchanka.node.slots.rules import name_replica
from tuchanka.postgres.proxy_access import find_heartbeat_source, find_proxy_rules
from tuchanka.postgres.proxy_settings import (
    LOGIN_WAIT_S,
    derive_budget,
    derive_keepalives,
    derive_settings,
    find_server_sslmode,
    list_pool_sizes,
    render_database_entries,
)
from tuchanka.services import exporters
from tuchanka.services.base import LAB_CA, PATRONI_CA_OF, TLS_CERTIFICATE, TLS_KEY
from tuchanka.services.proxy.service import PACKAGE, UNITS, locate_tls_file
from tuchanka.services.templating import fill
from tuchanka.topology.endpoint import list_proxied, list_proxy_ports, list_read_replicas
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.network import ROLE_CHECK_OFFSET, Proxy
from tuchanka.topology.traits import StackName
from tuchanka.topology.types import Topology

LEAST_SILENCE_S = 25
FAILOVER_MARGIN_S = 10
"""Pooled clients wait this much longer than a failover is predicted to take."""


def render_proxy_files(topology: Topology, machine: str, stack: StackName) -> dict[str, File]:
    """Return path → HAProxy and PgBouncer file on a machine, for the instances that ``stack`` manages; no secrets."""
    files: dict[str, File] = {}
    for instance in list_proxied(topology, machine):
        if instance.proxy and topology.cluster_with_instance(instance.name).stack == stack:
            files |= _render_instance(topology, machine, instance, instance.proxy)
    return files


def derive_silence_limit(topology: Topology, instance: Instance) -> int:
    """Return the seconds after which the server has dropped a cut-off client, and a failover has ended."""
    cluster, keepalives = topology.cluster_with_instance(instance.name), derive_keepalives(instance)
    blueprint = blueprint_of(cluster.stack)
    stopped_s = blueprint.derive_client_timeout(topology, cluster).seconds or 0
    sheets = blueprint.make_timing_sheets(topology, [cluster], {"power-off": "failover"})
    failover_s = max((prediction.seconds for sheet in sheets for prediction in sheet.predicted.values()), default=0)
    dropped_s = keepalives["idle"] + keepalives["intvl"] * keepalives["cnt"]
    return max(LEAST_SILENCE_S, stopped_s, math.ceil(failover_s) + FAILOVER_MARGIN_S, dropped_s)


def _render_instance(topology: Topology, machine: str, instance: Instance, proxy: Proxy) -> dict[str, File]:
    """Return path → configuration and systemd units of one instance's HAProxy, and of PgBouncer if it is pooled."""
    cluster, names = topology.cluster_with_instance(instance.name), ProxyNames(instance.name)
    of_pgbouncer = derive_settings(instance, proxy)
    replicas = {replica.name: str(replica.address) for replica in list_read_replicas(cluster, instance)}
    settings = Settings(
        str(find_client_address(topology.machine(machine))),
        *list_proxy_ports(topology, instance),
        nodes={name: str(cluster.node(name).address) for name in instance.nodes},
        server_port=instance.port,
        silence_s=derive_silence_limit(topology, instance),
        budget=derive_budget(instance, proxy) if proxy.is_pooled else 0,
        pool_size=proxy.pool_size,
        idle_timeout=of_pgbouncer["server_idle_timeout"],
        pause_s=proxy.pause_s,
        vips=[*map(str, proxy.vip_addresses)] if topology.is_node(machine) else [],
        user_limit=of_pgbouncer.get("max_user_connections", "0"),
        pool_sizes=list_pool_sizes(instance),
        read_port=proxy.read_port or 0,
        read_lag_s=proxy.read_lag_s,
        replicas=replicas,
        streams={node: node for node in instance.nodes} | {name: name_replica(name) for name in replicas},
        source=str(topology.machine(machine).address),
        lifetime=of_pgbouncer["server_lifetime"],
        client_limit=int(of_pgbouncer["max_client_conn"]),
    )
    tls = {"certificate_file": TLS_CERTIFICATE, "key_file": TLS_KEY, "ca_file": LAB_CA}
    values = asdict(settings) | {
        "instance": instance,
        "addresses": [settings.address, *settings.vips],
        "proxy": proxy,
        "names": names,
        "system": FAMILY_PATHS[topology.family],
        "answers": Answer,
        "pooler": POOLER,
        "pooler_address": POOLER_ADDRESS,
        "readers": READERS,
        "login_wait_s": LOGIN_WAIT_S,
        "rules": find_proxy_rules(topology, instance),
        "heartbeat_source": find_heartbeat_source(topology, instance, machine),
        "check_port": instance.port + ROLE_CHECK_OFFSET,
        "check_authority": PATRONI_CA_OF.format(cluster.name) if cluster.traits.has_etcd else LAB_CA,
        "every_ms": round(1000 * CHECK_EVERY_S),
        "primary_ms": round(1000 * PRIMARY_CHECK_EVERY_S),
        "check_ms": round(1000 * CHECK_S),
        "keepalives": derive_keepalives(instance),
        "settings": of_pgbouncer,
        "database_entries": [*render_database_entries(instance, settings.port)],
        "tls": tls | {key: locate_tls_file(instance, key) for key in proxy.tls_files},
        "server_sslmode": find_server_sslmode(instance, proxy),
        "role": LOOKUP_ROLE,
        "check_role": CHECK_ROLE,
        "metrics_role": exporters.ROLE if topology.metrics else "",
        "control": f"/usr/bin/python3 -IB {CONTROL} {instance.name} {settings.port}",
    }
    templates = {names.find_config("haproxy.cfg"): "haproxy.cfg"}
    templates |= {f"{UNITS}/{names.haproxy}": "haproxy.service", f"{UNITS}/{names.watch}": "watch.service"}
    if proxy.is_pooled:
        templates |= {names.find_config(name): name for name in ("pgbouncer.ini", "pgbouncer_hba.conf")}
        templates |= {f"{UNITS}/{names.pgbouncer}": "pgbouncer.service", f"{UNITS}/{names.pause}": "pause.service"}
    files = {path: File(fill(PACKAGE, f"{template}.j2", **values)) for path, template in templates.items()}
    return files | {names.find_config("settings.json"): File(json.dumps(asdict(settings), indent=2) + "\n")}
