"""The files of a replica's machine: a node's PostgreSQL configuration, the archive's client, and units. Pure."""

import json
from dataclasses import asdict, replace

from tuchanka.base.files import File
from tuchanka.base.instance_paths import FETCH
from tuchanka.node.archive import paths as archive
from tuchanka.node.postgres.replicator import verifying
from tuchanka.node.proxy.names import READ_PROXIES
from tuchanka.node.replica import files
from tuchanka.node.slots.rules import name_replica
from tuchanka.postgres import tls
from tuchanka.postgres.config import Timeouts, instance_files
from tuchanka.services.archive.service import PUSH_S, UNITS, ArchiveService, programs_conf
from tuchanka.services.node_package import render_program
from tuchanka.services.replicas import describe_copy, view_as_node
from tuchanka.services.templating import fill
from tuchanka.topology.endpoint import list_read_replicas
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

FETCH_S = 60
TIMEOUTS = Timeouts(tcp_user_timeout_ms=5000, wal_retrieve_retry_interval_ms=2000, wal_receiver_timeout_ms=20000)
"""They allow for a distant site. Only ``tcp_user_timeout`` makes a WAL receiver pass over a silent node."""
OF_READER = frozenset(
    {
        archive.CONF,
        FETCH,
        archive.BOUNDED,
        archive.PROBE,
        *map(archive.SECOND.locate, (archive.CONF, archive.SETTINGS)),
    }
)
KEEPER = f"""\
[Unit]
Description=Keeps the replica of %i following its primary
After=network.target {files.SERVER.format("%i")}
PartOf={files.TARGET}
StartLimitIntervalSec=0

[Service]
ExecStart={files.PROGRAM} keep %i
SyslogIdentifier=replica-%i
Restart=always
RestartSec=5s
"""
TARGET = "[Unit]\nDescription=The replicas on this machine\nWants={}\n\n[Install]\nWantedBy=multi-user.target\n"


def render_conninfo(topology: Topology, instance: Instance, replica: str, standby: str = "") -> str:
    """Return the ``primary_conninfo`` for the primary, or for this ``standby``.

    With ``prefer-standby``, a replica would stay on a standby that is cut off, and serve old data.
    """
    paths = instance.paths
    hosts = ",".join(str(topology.machine(node).address) for node in ([standby] if standby else instance.nodes))
    return (
        f"host={hosts} port={instance.port} target_session_attrs={'standby' if standby else 'primary'} "
        f"user={paths.replicator} passfile={paths.pgpass} application_name={name_replica(replica)} "
        f"tcp_user_timeout={TIMEOUTS.tcp_user_timeout_ms} keepalives_idle=5 keepalives_interval=2 keepalives_count=2"
    ) + (verifying(instance.name) if tls.offers_tls(instance) else "")


def make_replica_settings(topology: Topology, name: str) -> files.ReplicaSettings:
    """Return the settings of the service that keeps the read-only replica ``name`` following its primaries."""
    cluster, replica = topology.find_replica(name)
    limits = {key: int(value) for key, value in replica.settings.items() if key[:4] == "max_" and value.isdecimal()}
    copies = tuple(describe_copy(topology, instance, name) for instance in cluster.instances)
    return files.ReplicaSettings(name, cluster.name, replica.delay_s or 0, limits, copies, replica.promotable)


def render_replica_files(topology: Topology, name: str) -> dict[str, File]:
    """Return path → file for the read-only replica ``name``: PostgreSQL's and pgBackRest's settings, and its units.

    The result is empty for any other machine.
    """
    if not topology.is_replica(name):
        return {}
    (cluster, replica), view = topology.find_replica(name), view_as_node(topology, name)
    rendered = {path: file for path, file in ArchiveService().files(view, name).items() if path in OF_READER}
    if topology.archive:
        rendered[archive.SETTINGS] = File(
            programs_conf(topology.archive, push_s=PUSH_S, fetch_s=FETCH_S, is_delayed=bool(replica.delay_s))
        )
    for instance, copy in zip(cluster.instances, view.clusters[0].instances, strict=True):
        overrides = {"primary_conninfo": render_conninfo(topology, instance, name)}
        overrides |= {"archive_mode": "off", "archive_command": ""}
        proxy = instance.proxy if replica in list_read_replicas(cluster, instance) else None
        if proxy:
            overrides[READ_PROXIES] = ",".join(str(topology.machine(host).address) for host in proxy.machines)
        following = replace(copy, settings={**copy.settings, **overrides}, proxy=proxy)
        rendered |= instance_files(view, view.clusters[0], following, name, TIMEOUTS, manager="its keeper")
    texts = {
        files.SETTINGS: json.dumps(asdict(make_replica_settings(topology, name)), indent=2) + "\n",
        f"{UNITS}/{files.KEEPER.format('')}": KEEPER,
        f"{UNITS}/{files.TARGET}": TARGET.format(
            " ".join(files.KEEPER.format(replicated.name) for replicated in cluster.instances)
        ),
    }
    for unit in (files.SERVER, files.RESCUED):
        texts[f"{UNITS}/{unit.format('')}"] = fill(
            *("tuchanka.postgres", "replica_server.j2"),
            is_rescued=unit == files.RESCUED,
            server=files.SERVER.format("%i"),
            target=files.TARGET,
            program=files.PROGRAM,
            storage=" ".join(path for instance in cluster.instances for path in instance.paths.storage),
        )
    return rendered | {path: File(text) for path, text in texts.items()} | render_program("replica", files.PROGRAM)
