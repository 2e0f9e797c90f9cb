"""Every file that Patroni, etcd and vip-manager need on a machine. Pure.

vip-manager asks the local Patroni only if a watchdog is required, because the VIP would stay on a node whose Patroni
was killed. Otherwise it follows etcd, so an isolated node keeps the VIP until it reaches etcd again.
"""

import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import Literal

from tuchanka.base.files import File
from tuchanka.base.system_paths import PATHS
from tuchanka.cluster.deployment.late_address import LATE_ADDRESS, wait_for_address
from tuchanka.machines.systems import system_of
from tuchanka.node.archive.paths import SETTINGS as ARCHIVE_SETTINGS
from tuchanka.node.guard.settings import NOT_REWOUND
from tuchanka.node.postgres import own_files
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.node.slots.rules import name_replica
from tuchanka.postgres.config import Timeouts, instance_files
from tuchanka.postgres.tls import listen_addresses, offers_tls
from tuchanka.services.archive.service import PUSH_S, archived_here, programs_conf
from tuchanka.services.base import ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE, PATRONI_KEY
from tuchanka.services.links import derive_link_settings, render_link_files
from tuchanka.services.node_package import CHOOSE_PYTHON, read_node_file, render_program
from tuchanka.services.replicas import render_watch
from tuchanka.services.templating import fill
from tuchanka.stacks.common.slot_guard import guard_files
from tuchanka.stacks.common.storage import storage_files
from tuchanka.stacks.patroni.guard_files import render_guard_files
from tuchanka.stacks.patroni.names import (
    CLIENT_PORT,
    ETCD_CONFIG,
    ETCDCTL_ENV,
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
from tuchanka.stacks.patroni.settings import find_max_lag, sender_timeout_s, settings_of
from tuchanka.topology.endpoint import find_local_address
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address, find_client_subnet, list_addresses
from tuchanka.topology.traits import PATRONI
from tuchanka.topology.types import Cluster, Node, Topology

PACKAGE = "tuchanka.stacks.patroni"
FETCH_S = 5
"""How long a promotion waits for the store of an archive that doesn't answer."""
REWIND, API = PATRONI.secrets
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
REWIND_CHECK, COPY_CHECK = "/etc/patroni/rewind-check", "/etc/patroni/copy-check"
WATCHDOG_UNIT = f"{DROP_INS}/watchdog.conf"
HTTP_RELAY, HTTP_UNIT = "/usr/lib/tuchanka/patroni-http", f"{UNITS}/patroni-http@.service"
FOR_ETCDCTL = f"export ETCDCTL_CACERT={PATRONI_CA} ETCDCTL_CERT={PATRONI_CERTIFICATE} ETCDCTL_KEY={ETCD_KEY}\n"
ETCD_CLIENT = f"  protocol: https\n  cacert: {PATRONI_CA}\n  cert: {PATRONI_CERTIFICATE}\n  key: {PATRONI_KEY}\n"
CTL = f"ctl:\n  cacert: {PATRONI_CA}\n"
"""By these lines of patroni.yml Patroni logs in at etcd, and verifies the REST API of the other nodes."""

Phase = Literal["plain", "both", "tls"]
"""What a member of etcd accepts. With ``both`` it offers TLS to clients, can use it for peers, and requires none."""


def _fill_file(template: str, **values: object) -> File:
    return File(fill(PACKAGE, template, **values))


def timeouts_of(cluster: Cluster, instance: Instance) -> Timeouts:
    """Return the instance's PostgreSQL timeouts: the defaults, with a short ``wal_sender_timeout`` if synchronous.

    Commits wait for a lost synchronous standby until its WAL sender ends, or else until its lease in etcd does.
    """
    if instance.synchronous is None:
        return Timeouts()
    return Timeouts(wal_sender_timeout_ms=1000 * sender_timeout_s(settings_of(cluster)))


def node_files(topology: Topology, cluster: Cluster, name: str) -> dict[str, File]:
    """Return path → file of one node, without its secrets."""
    here, files = cluster.node(name), {ETCDCTL_ENV: File(FOR_ETCDCTL), **etcd_files(topology, name)}
    if topology.archive is not None and archived_here(cluster, name):
        files[ARCHIVE_SETTINGS] = File(
            programs_conf(topology.archive, push_s=PUSH_S, fetch_s=FETCH_S, gives_permits=True)
        )
    for instance in instances_on(cluster, name):
        # Patroni writes the list of synchronous standbys.
        plain = replace(instance, synchronous=None)
        files |= instance_files(topology, cluster, plain, name, timeouts_of(cluster, instance), manager="Patroni")
        files |= _instance(topology, cluster, instance, here)
        files |= render_guard_files(topology, cluster, instance, name)
        files |= storage_files(topology, instance, [InstanceNames(instance).patroni])
    if here.client_address:
        files |= _render_link_watch(topology, cluster, name)
    files |= render_watch(topology, name, {"patroni@.service": "patroni@*.service"})
    return files | guard_files(
        *(cluster, name, "patroni@.service", lambda member: member.replace("-", "_")),
        1000 * sender_timeout_s(settings_of(cluster)),
        stack_has_slots=True,
    )


def _render_link_watch(topology: Topology, cluster: Cluster, node: str) -> dict[str, File]:
    instances = [InstanceNames(instance) for instance in instances_on(cluster, node)]
    settings = replace(
        derive_link_settings(topology, node, settings_of(cluster).retry_timeout),
        patroni_ports=[names.api_port for names in instances],
        authority=PATRONI_CA,
        secrets=SECRETS,
    )
    return render_link_files(settings, ["etcd.service", *(names.patroni for names in instances)])


def dcs_parameters(instance: Instance) -> dict[str, str]:
    """Return the instance's PostgreSQL parameters that Patroni takes only from its dynamic configuration in etcd."""
    return PARAMETERS | {name: value for name, value in instance.settings.items() if name in FROM_ETCD}


def _facts(topology: Topology, cluster: Cluster, instance: Instance, here: Node) -> dict[str, object]:
    return {
        "names": InstanceNames(instance),
        "instance": instance,
        "here": here,
        "replica_slots": [name_replica(replica.name) for replica in cluster.replicas if not replica.delay_s],
        "members": members(topology, cluster),
        "client": CLIENT_PORT,
        "ca": PATRONI_CA,
        "certificate": PATRONI_CERTIFICATE,
        "key": PATRONI_KEY,
    }


def patroni_config(
    topology: Topology, cluster: Cluster, instance: Instance, here: Node, *, tls: bool = True, verifies: bool = True
) -> str:
    """Return patroni.yml. ``tls`` is for etcd and the REST API; with ``verifies``, replication uses TLS, too."""
    return fill(
        PACKAGE,
        "patroni.yml.j2",
        home=PATHS.home,
        **_locate_own_files(instance),
        **_facts(topology, cluster, instance, here),
        settings=settings_of(cluster),
        max_lag=find_max_lag(cluster, instance),
        namespace=NAMESPACE,
        secrets=SECRETS,
        parameters=dcs_parameters(instance),
        listen=listen_addresses(instance, here),
        tls=tls,
        etcd_client=ETCD_CLIENT,
        ctl=CTL,
        relayed=tls and cluster.patroni.plain_api,
        trust=trust_file(instance.name) if verifies and offers_tls(instance) else "",
    )


def vip_config(topology: Topology, cluster: Cluster, instance: Instance, here: Node, *, tls: bool = True) -> str:
    """Return the environment of vip-manager, without the network card."""
    return fill(
        PACKAGE,
        "vip.j2",
        **_facts(topology, cluster, instance, here),
        prefix=find_client_subnet(topology, here.name).prefixlen,
        watched=settings_of(cluster).watchdog == "required",
        tls=tls,
        plain_api=cluster.patroni.plain_api or not tls,
    )


def _instance(topology: Topology, cluster: Cluster, instance: Instance, here: Node) -> dict[str, File]:
    names, choose_python = InstanceNames(instance), CHOOSE_PYTHON if system_of(topology).has_old_python else ""
    check_start = f"{_render_copy_check('start', instance, here)} {names.guard_config}"
    own_drop_ins = f"{UNITS}/{names.patroni}.d"
    files = {
        names.config: File(patroni_config(topology, cluster, instance, here)),
        **({names.vip_config: File(vip_config(topology, cluster, instance, here))} if instance.has_vip else {}),
        names.pg_isready: File(fill(PACKAGE, "pg_isready.j2", instance=instance), mode=0o755),
        **_render_copy_scripts(instance, here),
        **render_program("rewind-check", REWIND_CHECK),
        **render_program("copy-check", COPY_CHECK),
        f"{UNITS}/patroni@.service": _fill_file("patroni_service.j2", secrets=SECRETS),
        f"{UNITS}/vip-manager@.service": _fill_file("vip_manager_service.j2"),
        HTTP_RELAY: File(choose_python + read_node_file("http_relay.py")),
        HTTP_UNIT: _fill_file("http_service.j2", program=HTTP_RELAY, ca=PATRONI_CA),
        f"{DROP_INS}/http.conf": File("[Unit]\nWants=patroni-http@%i.service\n"),
        f"{DROP_INS}/{LATE_ADDRESS}": wait_for_address(here.address),
        f"{UNITS}/vip-manager@.service.d/{LATE_ADDRESS}": wait_for_address(find_client_address(here)),
        f"{DROP_INS}/around-postgres.conf": _fill_file("around_postgres.j2"),
        f"{DROP_INS}/data-disk.conf": _fill_file("data_disk.j2", home=PATHS.home),
        f"{own_drop_ins}/whole-data.conf": _fill_file("whole_data.j2", paths=instance.paths, check=check_start),
        f"{own_drop_ins}/private-backups.conf": _fill_file("private_backups.j2", config=instance.paths.config),
    }
    if cluster.patroni.plain_api:
        addresses = ",".join(map(str, list_addresses(here)))
        methods = "METHODS=GET HEAD OPTIONS\n" if cluster.patroni.plain_api == "read" else ""
        files[names.http_config] = File(f"ADDRESS={addresses}\nPORT={names.api_port}\n{methods}")
    if settings_of(cluster).watchdog != "required":
        files |= {
            **render_program("vip-check", VIP_CHECK),
            f"{UNITS}/vip-check@.timer": _fill_file("vip_check_timer.j2"),
            f"{UNITS}/vip-check@.service": _fill_file("vip_check_service.j2", script=VIP_CHECK),
            f"{UNITS}/vip-manager@.service.d/check.conf": _fill_file("vip_manager.j2"),
        }
    if settings_of(cluster).watchdog != "off":
        files[WATCHDOG_UNIT] = _fill_file("watchdog.j2")
    return files


def _render_copy_scripts(instance: Instance, here: Node) -> dict[str, File]:
    """Return path → Patroni's wrappers of pg_rewind and pg_basebackup, and a script that saves node-local files."""
    names = InstanceNames(instance)
    checked_rewind, check_copy = (_render_copy_check(verb, instance, here) for verb in ("rewind", "copied"))
    local_files = _locate_own_files(instance)
    name_wal = f"wal=$({local_files['own_files']} name-wal {local_files['arguments']}) || exit\n"
    keep_link = "" if instance.paths.wal else f'{name_wal}[ -z "$wal" ] || set -- "$@" --waldir="$wal"\n'
    commands = {
        "pg_rewind": fill(PACKAGE, "checked_rewind.j2", command=checked_rewind, not_rewound=NOT_REWOUND).strip(),
        "pg_basebackup": f'{keep_link}{instance.paths.programs}/pg_basebackup "$@" && {check_copy}',
    }
    rewind, copy = (
        fill(PACKAGE, "keep_own_files.j2", instance=instance, program=program, command=command, **local_files)
        for program, command in commands.items()
    )
    check = "#!/bin/sh\n"
    if instance.synchronous and not instance.accept_loss:
        check = fill(PACKAGE, "pg_rewind.j2", instance=instance, here=here, scope=names.scope, program=REWIND_CHECK)
    scripts = {
        names.own_files: own_files.SCRIPT,
        names.pg_rewind: check + rewind,
        names.pg_basebackup: f"#!/bin/sh\n{copy}",
    }
    return {path: File(text, mode=0o755) for path, text in scripts.items()}


def _render_copy_check(verb: str, instance: Instance, here: Node) -> str:
    paths = instance.paths
    return shlex.join([COPY_CHECK, verb, here.name, instance.name, str(paths.version), paths.data, paths.wal])


def _locate_own_files(instance: Instance) -> dict[str, str]:
    """Return the path and arguments of the script that preserves node-local files over a rewind or base backup."""
    arguments = " ".join(own_files.list_arguments(instance.paths))
    return {"own_files": InstanceNames(instance).own_files, "arguments": arguments}


def etcd_files(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file of the etcd member on a node or the witness; empty if the machine is no member."""
    for cluster in patroni_clusters(topology):
        voters = members(topology, cluster)
        if here := next((voter for voter in voters if voter.name == machine), None):
            return {
                ETCD_CONFIG: File(etcd_config(cluster, here, voters)),
                ETCDCTL_ENV: File(FOR_ETCDCTL),
                f"{UNITS}/etcd.service.d/{LATE_ADDRESS}": wait_for_address(find_local_address(here)),
            }
    return {}


def etcd_config(cluster: Cluster, here: Member, voters: tuple[Member, ...], phase: Phase = "tls") -> str:
    """Return the environment file of the etcd member ``here``; ``phase`` selects plain HTTP, TLS or both."""
    scheme, local = "https" if phase == "tls" else "http", find_local_address(here)
    schemes = ("http", "https") if phase == "both" else (scheme,)
    return fill(
        PACKAGE,
        "etcd.j2",
        cluster=cluster.name,
        here=here,
        peers=peers(voters, scheme),
        client=CLIENT_PORT,
        peer=PEER_PORT,
        local=local,
        phase=phase,
        scheme=scheme,
        listen=",".join(f"{word}://{host}:{CLIENT_PORT}" for word in schemes for host in (local, "127.0.0.1")),
        ca=PATRONI_CA,
        certificate=PATRONI_CERTIFICATE,
        key=ETCD_KEY,
    )


def secret_files(replication: str, others: Mapping[str, str]) -> dict[str, File]:
    """Return path → file with a node's passwords; ``others`` has those of ``REWIND`` and ``API``."""
    lines = {
        "PATRONI_REPLICATION_PASSWORD": replication,
        "PATRONI_REWIND_PASSWORD": others[REWIND],
        "PATRONI_RESTAPI_USERNAME": API_USER,
        "PATRONI_RESTAPI_PASSWORD": others[API],
    }
    return {SECRETS: File("".join(f"{name}={value}\n" for name, value in lines.items()), mode=0o600)}
