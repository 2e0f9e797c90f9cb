"""Every file that Patroni, etcd and vip-manager need on a machine. Pure."""

from collections.abc import Mapping
from dataclasses import replace

from tuchanka.files import File
from tuchanka.postgres.config import instance_files
from tuchanka.services.archive.paths import SETTINGS as ARCHIVE_SETTINGS
from tuchanka.services.archive.service import PUSH_S, archived_here, programs_conf
from tuchanka.stacks.common.storage import storage_files
from tuchanka.stacks.patroni.names import (
    CLIENT_PORT,
    ETCD_CONFIG,
    NAMESPACE,
    PEER_PORT,
    SECRETS,
    InstanceNames,
    Member,
    instances_on,
    members,
    patroni_clusters,
    peers,
)
from tuchanka.stacks.patroni.settings import settings_of
from tuchanka.templating import fill
from tuchanka.topology.types import Cluster, Instance, Node, Topology

PACKAGE = "tuchanka.stacks.patroni"
FETCH_S = 5
"""How long a promotion waits for the store of an archive that doesn't answer."""
REWINDER = "rewinder"
REWIND, API = "patroni_rewind", "patroni_api"
"""The names of the secrets: the password of that role, and what changes something through the REST API."""
API_USER = "patroni"
PARAMETERS = {
    "max_connections": "100",
    "max_replication_slots": "20",
    "max_wal_senders": "20",
    "max_worker_processes": "32",
    "wal_keep_size": "256MB",
    "wal_level": "logical",
}
"""What these parameters are, unless the topology says so."""
FROM_ETCD = frozenset(
    (
        *("hot_standby", "max_connections", "max_locks_per_transaction", "max_prepared_transactions"),
        *("max_replication_slots", "max_wal_senders", "max_worker_processes", "track_commit_timestamp"),
        *("wal_keep_size", "wal_level", "wal_log_hints"),
    )
)
"""Parameters that Patroni gives the server on its command line, from etcd alone.

Source: Patroni, "Patroni configuration".
"""


UNITS = "/etc/systemd/system"
DROP_INS = f"{UNITS}/patroni@.service.d"
VIP_CHECK = "/etc/patroni/vip-check"
WATCHDOG_UNIT = f"{DROP_INS}/watchdog.conf"


class Timeouts:
    """What postgresql.conf has of a stack's timeouts: PostgreSQL's own, for Patroni has none for them."""

    stop_timeout_s = 120
    tcp_user_timeout_ms = 0
    wal_retrieve_retry_interval_ms = 5000
    wal_sender_timeout_ms = 60000
    wal_receiver_timeout_ms = 60000


def node_files(topology: Topology, cluster: Cluster, name: str) -> dict[str, File]:
    """Return path → file of one node, without its secrets."""
    here, files = cluster.node(name), etcd_files(topology, name)
    if topology.archive is not None and archived_here(cluster, name):
        files[ARCHIVE_SETTINGS] = File(programs_conf(topology.archive, push_s=PUSH_S, fetch_s=FETCH_S))
    for instance in instances_on(cluster, name):
        # Patroni writes the list of synchronous standbys.
        plain = replace(instance, synchronous=None)
        files |= instance_files(topology, cluster, plain, name, Timeouts(), manager="Patroni")
        files |= _instance(topology, cluster, instance, here)
        files |= storage_files(topology, instance, [InstanceNames(instance).patroni])
    return files


def dcs_parameters(instance: Instance) -> dict[str, str]:
    """Return the parameters that are written into etcd."""
    return PARAMETERS | {name: value for name, value in instance.settings.items() if name in FROM_ETCD}


def _instance(topology: Topology, cluster: Cluster, instance: Instance, here: Node) -> dict[str, File]:
    names, voters = InstanceNames(instance), members(topology, cluster)
    known = {"names": names, "instance": instance, "here": here, "members": voters, "client": CLIENT_PORT}
    patroni = fill(
        PACKAGE,
        "patroni.yml.j2",
        **known,
        settings=settings_of(cluster),
        namespace=NAMESPACE,
        secrets=SECRETS,
        rewinder=REWINDER,
        parameters=dcs_parameters(instance),
    )
    prefix = topology.network.subnet.prefixlen
    vip = fill(PACKAGE, "vip.j2", **known, prefix=prefix, watched=settings_of(cluster).watchdog == "required")
    files = {
        names.config: File(patroni),
        names.vip_config: File(vip),
        f"{DROP_INS}/data-disk.conf": File(fill(PACKAGE, "data_disk.j2")),
    }
    if settings_of(cluster).watchdog != "required":
        files |= {
            VIP_CHECK: File(fill(PACKAGE, "vip_check.j2"), mode=0o755),
            f"{UNITS}/vip-check@.timer": File(fill(PACKAGE, "vip_check_timer.j2")),
            f"{UNITS}/vip-check@.service": File(fill(PACKAGE, "vip_check_service.j2", script=VIP_CHECK)),
            f"{UNITS}/vip-manager@.service.d/check.conf": File(fill(PACKAGE, "vip_manager.j2")),
        }
    if settings_of(cluster).watchdog != "off":
        files[WATCHDOG_UNIT] = File(fill(PACKAGE, "watchdog.j2"))
    return files


def etcd_files(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file of a member of an etcd, which the witness may be, too."""
    for cluster in patroni_clusters(topology):
        voters = members(topology, cluster)
        if here := next((one for one in voters if one.name == machine), None):
            return {ETCD_CONFIG: File(_etcd(cluster, here, voters))}
    return {}


def _etcd(cluster: Cluster, here: Member, voters: tuple[Member, ...]) -> str:
    ports = {"client": CLIENT_PORT, "peer": PEER_PORT}
    return fill(PACKAGE, "etcd.j2", cluster=cluster.name, here=here, peers=peers(voters), **ports)


def secret_files(replication: str, others: Mapping[str, str]) -> dict[str, File]:
    """Return path → file with a node's passwords; ``others`` has those of ``REWIND`` and ``API``."""
    lines = {
        "PATRONI_REPLICATION_PASSWORD": replication,
        "PATRONI_REWIND_PASSWORD": others[REWIND],
        "PATRONI_RESTAPI_USERNAME": API_USER,
        "PATRONI_RESTAPI_PASSWORD": others[API],
    }
    return {SECRETS: File("".join(f"{name}={value}\n" for name, value in lines.items()), mode=0o600)}
