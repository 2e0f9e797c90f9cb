"""What replicas add to a deployment: rules and a watch on the nodes, and units on their own machines. Pure."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict, replace

from tuchanka.base.files import File
from tuchanka.base.instance_paths import SPARE_PGPASS
from tuchanka.node.archive.paths import SECRETS
from tuchanka.node.postgres.discarded_wal import SAVED
from tuchanka.node.replica import files
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.services.archive.service import UNITS
from tuchanka.services.base import Service, list_admitted_networks
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.node_package import render_program
from tuchanka.topology.endpoint import list_callers, list_read_replicas
from tuchanka.topology.instance import Instance
from tuchanka.topology.services import Accounts
from tuchanka.topology.types import Cluster, Node, Topology

LAG_S = 60
"""The lag, beyond a replica's delay and the time for archiving, from which the replica is behind."""
DROP_IN = "superseded.conf"
WATCH = f"""\
[Unit]
Description=Compares the replicas with the primary
After=network.target

[Service]
ExecStart={files.WATCH}
Restart=always
RestartSec=5s

[Install]
WantedBy=multi-user.target
"""
UNLESS_SUPERSEDED = f"[Unit]\nConditionPathExists=!{files.SUPERSEDED}\n"
ASK_AT_BOOT = f"\n[Service]\nExecCondition=+{files.WATCH} %n\n"
ACTIVATION = f"""\
systemctl daemon-reload
if [ -e {files.WATCH_SETTINGS} ]; then
    systemctl enable --quiet {files.WATCH_UNIT}
    systemctl restart {files.WATCH_UNIT}
else
    ! systemctl is-active --quiet {files.WATCH_UNIT} || systemctl stop {files.WATCH_UNIT}
    rm -f {UNITS}/multi-user.target.wants/{files.WATCH_UNIT}
fi"""


def is_watch_file(path: str) -> bool:
    """Say whether the path belongs to a node's watch on the replicas."""
    return path in {files.WATCH, files.WATCH_SETTINGS} or path.endswith((f"/{files.WATCH_UNIT}", f".d/{DROP_IN}"))


def view_as_node(topology: Topology, name: str) -> Topology:
    """Return a topology in which the read-only replica ``name`` is a node of its cluster.

    The code that renders a node's PostgreSQL files, packages and secrets then works for the replica too.
    """
    cluster, replica = topology.find_replica(name)
    instances = tuple(
        replace(
            instance,
            nodes=(*instance.nodes, name),
            settings={**instance.settings, "hot_standby_feedback": "off", **replica.settings},
            synchronous=None,
            failover_slots=False,
            proxy=None,
        )
        for instance in cluster.instances
    )
    nodes = (*cluster.nodes, Node(name, replica.address, replica.site, None))
    return replace(
        topology,
        clusters=(replace(cluster, nodes=nodes, instances=instances, replicas=()),),
        accounts=Accounts({}, {}, None, None),
        archive=topology.archive and replace(topology.archive, backup_from="primary"),
    )


def describe_copy(topology: Topology, instance: Instance, machine: str) -> KeptInstance:
    """Return the instance's settings for the replica programs on a machine: its port, peers and directories."""
    others = {name: str(topology.machine(name).address) for name in instance.nodes if name != machine}
    return KeptInstance(
        *(instance.name, instance.postgresql, instance.port, others),
        directories={**instance.paths.found},
        is_archived=bool(topology.archive and instance.archive),
        needed_standbys=0,
        accepts_loss=True,
    )


def render_watch(topology: Topology, node: str, units: Mapping[str, str]) -> dict[str, File]:
    """Return path → file of a node's replica-watch, the service that compares read-only replicas with the primary.

    ``units`` maps the failover manager's unit files to systemctl patterns. Unless all replicas are delayed, a drop-in
    keeps these units from starting once a replica has taken the node's place.
    """
    cluster = topology.cluster_of(node)
    if not cluster.replicas:
        return {}
    archiving_s = topology.archive.timeout_s if topology.archive else 0
    replicas = tuple(
        files.WatchedReplica(
            *(replica.name, str(replica.address), LAG_S + (replica.delay_s + archiving_s if replica.delay_s else 0)),
            is_delayed=bool(replica.delay_s),
            is_promotable=replica.promotable,
        )
        for replica in cluster.replicas
    )
    copies = tuple(
        describe_copy(topology, instance, node) for instance in cluster.instances if node in instance.nodes
    )
    settings = files.WatchSettings(node, [*units.values()], replicas, copies)
    texts = {
        files.WATCH_SETTINGS: json.dumps(asdict(settings), indent=2) + "\n",
        f"{UNITS}/{files.WATCH_UNIT}": WATCH,
    }
    asks = cluster.traits.always_starts_on_boot and any(replica.promotable for replica in cluster.replicas)
    for unit in units if any(not replica.delay_s for replica in cluster.replicas) else ():
        texts[f"{UNITS}/{unit}.d/{DROP_IN}"] = UNLESS_SUPERSEDED + ASK_AT_BOOT * asks
    return {path: File(text) for path, text in texts.items()} | render_program("replica-watch", files.WATCH)


class ReplicaService(Service):
    """``postgres.replica_files`` renders the files of the replicas themselves."""

    name = "replicas"
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether a cluster has a replica."""
        return bool(topology.replicas)

    def hba(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> tuple[str, ...]:
        """Return the pg_hba.conf lines that let the cluster's replicas stream from a node."""
        kind, role = "hostssl" if instance.ssl == "required" else "host", instance.paths.replicator
        return tuple(
            f"{kind} replication,postgres {role} {replica.address}/32 scram-sha-256" for replica in cluster.replicas
        )

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is a replica, which needs a certificate for clients and the repository host."""
        return topology.is_replica(machine)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units to start on boot: a replica's target, or replica-watch on a node with replicas."""
        if topology.is_node(machine):
            return (files.WATCH_UNIT,) if topology.cluster_of(machine).replicas else ()
        return (files.TARGET,) if topology.is_replica(machine) else ()

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the ports of a replica's servers."""
        if not topology.is_replica(machine):
            return
        cluster, replica = topology.find_replica(machine)
        for instance in cluster.instances:
            callers = list_callers(instance) if replica in list_read_replicas(cluster, instance) else instance.nodes
            yield Port(instance.port, "PostgreSQL", callers, list_admitted_networks(topology, instance))

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield a replica's secrets and state."""
        if topology.is_replica(machine):
            secrets = [topology.find_replica(machine)[0].instances[0].paths.pgpass, SPARE_PGPASS]
            secrets += [place.locate(SECRETS) for place in topology.archive.repositories] if topology.archive else []
            yield from (OwnedPath(path, "a file with tuchanka's secrets", "installed") for path in secrets)
            yield OwnedPath(files.STATE, "tuchanka's state")
            yield OwnedPath(SAVED, "the WAL that restores have saved")
