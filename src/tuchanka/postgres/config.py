"""The configuration of PostgreSQL instances, outside the data directory, so that a base backup leaves it alone."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal

from tuchanka.base.files import File
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.node.postgres.replicator import verifying
from tuchanka.node.slots.timeouts import DEFAULT_MS
from tuchanka.postgres import log_files, tls
from tuchanka.postgres.database_rules import render_database_rules
from tuchanka.postgres.hba import split_local_rules
from tuchanka.postgres.logical_slots import TIMEOUT_OVERRIDES, derive_sync_settings
from tuchanka.postgres.privileged_logins import (
    list_node_roles,
    render_machine_rules,
    render_refusals,
    render_topology_rules,
)
from tuchanka.postgres.proxy_access import render_server_rules
from tuchanka.postgres.sizing import is_english, sized_settings
from tuchanka.services import exporters, registry
from tuchanka.services.base import client_networks
from tuchanka.services.templating import fill
from tuchanka.topology.endpoint import list_trusted_subnets, replicates_through_vip
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Node, Topology
from tuchanka.topology.values import SECRET_NAME

CLIENT_DEFAULTS = {
    "max_connections": 100,
    "tcp_keepalives_idle": 10,
    "tcp_keepalives_interval": 5,
    "tcp_keepalives_count": 3,
}
"""The settings that the proxies follow."""
NONLOCAL_BIND = "/etc/sysctl.d/60-tuchanka-vips.conf"
BIND_VIPS = "# PostgreSQL listens on VIPs that this node gets only later.\nnet.ipv4.ip_nonlocal_bind = 1\n"
APPLY_NONLOCAL_BIND = f"[ ! -e {NONLOCAL_BIND} ] || echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind"
SECRET_PARAMETER = re.compile(rf"passphrase_command$|\..*({SECRET_NAME})")
SECRET_VALUE = re.compile(
    r"pass(?!wordcheck)|secret|token|key\w*=|://[^/\s]*:\S*@|\s(-u|--user)\W+\w+:", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Timeouts:
    """How long the server's stop may take, and the parameters with these names, whose defaults are PostgreSQL's."""

    stop_timeout_s: int = 120
    tcp_user_timeout_ms: int = 0
    wal_retrieve_retry_interval_ms: int = 5000
    wal_sender_timeout_ms: int = 60000
    wal_receiver_timeout_ms: int = 60000


def instance_files(
    topology: Topology,
    cluster: Cluster,
    instance: Instance,
    node: str,
    timing: Timeouts,
    *,
    manager: Literal["Pacemaker", "Patroni", "its keeper"] = "Pacemaker",
    overrides: str = "",
    following: str = "",
    spares_consumers: bool = False,
) -> dict[str, File]:
    """Return path → file of an instance's configuration on a node: postgresql.conf, pg_hba.conf and others.

    ``manager`` is what starts the server; "its keeper" is a replica's service. Patroni itself says whom a standby
    follows, and asks its own server as a standby would. ``overrides`` and ``following`` are files that
    postgresql.conf includes last, if they exist. With ``spares_consumers``, only the standbys get the cluster's short
    ``wal_sender_timeout``, and logical consumers the default.
    """
    paths = instance.paths
    members = [cluster.node(name) for name in instance.nodes]
    here = cluster.node(node)
    of_services = registry.settings(topology, cluster, instance, node)
    networks = client_networks(topology, instance)
    hba, ident = (instance.inherited.hba, instance.inherited.ident) if instance.inherited else ((), ())
    leading, trailing = split_local_rules(hba, ident)
    node_roles = {name: ",".join(list_node_roles(instance, name)) for name in instance.nodes}
    contents = {
        "postgresql.conf": fill(
            "tuchanka.postgres",
            "postgresql.j2",
            instance=instance,
            node=node,
            paths=paths,
            sockets=PG_SOCKETS,
            topology=topology,
            synchronous=synchronous_standby_names(cluster, instance, node),
            timing=timing,
            primary=locate_primary(topology, instance, node),
            follows_vip=replicates_through_vip(topology, instance),
            manager=manager,
            overrides=overrides,
            following=following,
            timeouts=f"{TIMEOUT_OVERRIDES}{instance.port}.conf" if spares_consumers else "",
            default_ms=DEFAULT_MS,
            slot_sync=derive_sync_settings(instance, node, stack_has_slots=manager == "Patroni"),
            # PostgreSQL takes no less than a second, and has a minute as its default.
            authentication_s=max(1, min(timing.stop_timeout_s // 2, 60)),
            services=of_services,
            defaults=CLIENT_DEFAULTS,
            sized=sized_settings(topology, instance),
            messages=sized_settings(topology, instance).get("lc_messages", topology.locale),
            is_english=is_english,
            log_files=log_files.default_settings(instance),
            settings={**instance.settings, **log_files.destinations(instance)},
            listen_addresses=tls.listen_addresses(instance, here),
            tls={name: value for name, value in tls.default_settings(instance).items() if name not in of_services},
            verifying=verifying(instance.name) if tls.offers_tls(instance) else "",
        ),
        "pg_hba.conf": fill(
            "tuchanka.postgres",
            "pg_hba.j2",
            here=here,
            manager=manager,
            vips=instance.vips,
            others=[member for member in members if member.name != node],
            services=registry.hba(topology, cluster, instance, node),
            database_rules=[*render_database_rules(topology, instance)],
            rules=[*render_topology_rules(instance)],
            subnets=list_trusted_subnets(topology),
            networks=networks,
            inherited=hba,
            leading=leading,
            trailing=trailing,
            metrics_role=exporters.ROLE if topology.metrics else "",
            replicator=paths.replicator,
            heartbeat=paths.heartbeat,
            node_roles=node_roles,
            admits_nodes=not instance.role_prefix,  # without the prefix, clients may rely on that
            restricted=bool(instance.hba or hba) or not {*map(str, list_trusted_subnets(topology))} <= {*networks},
            proxies=[*render_server_rules(topology, instance, node, node_roles)],
            machine_rules=[*render_machine_rules(topology, instance)],
            refusals=[*render_refusals(instance)],
            requires_tls=instance.ssl == "required",
        ),
        "pg_ident.conf": "".join(f"{line}\n" for line in ident) or "# no user name maps\n",
        "environment": "# no environment variables\n",
        "pg_ctl.conf": "# no options for pg_ctl\n",
        # pg_ctlcluster(1): "manual" keeps Debian's scripts from starting what Pacemaker keeps.
        "start.conf": "manual\n",
    }
    files = {
        f"{paths.config}/{name}": File(text, mode=0o640, owner="postgres", group="postgres")
        for name, text in contents.items()
    }
    if instance.inherited and not list_secret_settings(instance.settings):
        # Debian's psql reads the port from this file, as the user who runs it.
        path = f"{paths.config}/postgresql.conf"
        files[path] = replace(files[path], mode=0o644)
    if not tls.listens_everywhere(instance):
        files[NONLOCAL_BIND] = File(BIND_VIPS)
    return files


def list_secret_settings(settings: Mapping[str, str]) -> list[str]:
    """Return the parameters that seem to hold a secret, which other system users must not read."""
    return [
        name
        for name, value in settings.items()
        if value and (SECRET_PARAMETER.search(name) or SECRET_VALUE.search(value))
    ]


def locate_primary(topology: Topology, instance: Instance, node: str) -> str:
    """Return the part of ``primary_conninfo`` by which a standby on ``node`` finds its primary.

    Without a VIP these are the other nodes. If there are several, the resource agent overrides the list with the
    primary's address, because a WAL receiver waits without end for a host that accepts connections and is silent.
    """
    cluster = topology.cluster_of(node)
    if replicates_through_vip(topology, instance):
        return f"host={instance.primary_vip.address}"
    others = [str(cluster.node(name).address) for name in instance.nodes if name != node]
    if len(others) > 1:
        # "read-write" rejects a primary with default_transaction_read_only, but PostgreSQL 13 has no other value.
        wanted = "primary" if instance.postgresql >= 14 else "read-write"
        return f"host={','.join(others)} target_session_attrs={wanted}"
    return f"host={others[0] if others else cluster.node(node).address}"


def synchronous_standby_names(cluster: Cluster, instance: Instance, node: str) -> str:
    """Return ``synchronous_standby_names`` for a primary on ``node``; empty for asynchronous replication.

    Source: PostgreSQL, "Synchronous Replication" (runtime-config-replication, ``synchronous_standby_names``).
    """
    if instance.synchronous is None:
        return ""
    names = ", ".join(f'"{other.name}"' for other in standbys_in_order(cluster, instance, node))
    return f"{instance.synchronous.method} {instance.synchronous.count} ({names})"


def standbys_in_order(cluster: Cluster, instance: Instance, node: str) -> list[Node]:
    """Return the synchronous candidates of a primary on ``node``, in the order of their priority."""
    others = [cluster.node(name) for name in instance.nodes if name != node]
    if instance.synchronous and instance.synchronous.other_site_first:
        site = cluster.node(node).site
        return sorted(others, key=lambda other: other.site == site)  # stable: the topology's order within a site
    return others
