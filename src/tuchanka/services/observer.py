"""The observer of a machine that is no node: the witness, a replica, a proxy or another machine for services.

It needs only a shell. With ``[notify]`` or ``[metrics]``, the nodes' monitors fetch its report, which needs Python.
"""

from collections.abc import Iterator, Mapping
from pathlib import PurePath

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.node.events import log
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY, Service
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.monitor import ALERT_S, OUTLOOK_DIRECTORY, PEER_PORT, QUIET_S, has_exchange
from tuchanka.services.node_package import HOME, read_node_file
from tuchanka.services.tls import patroni_cluster_of
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.types import AnyMachine, Cluster, Topology

NAME, UNITS = "tuchanka-observer", "/etc/systemd/system"
UNIT, SOCKET_UNIT = f"{NAME}.service", f"{NAME}-answer.socket"
PROGRAM, CHECK, ANSWER = f"{HOME}/observer", f"{HOME}/observer-check", f"{HOME}/observer-answer"
REPORT = f"/run/{NAME}/report"
SERVED_NODES = "/etc/tuchanka/served-nodes"
"""The cluster, name and address of each node, by which a later deployment tells whether these nodes are lost."""
SERVICE = f"""\
[Unit]
Description=Checks the machine's services, and records its events
After=network.target
StartLimitIntervalSec=0

[Service]
ExecStart={PROGRAM}
SyslogIdentifier={NAME}
RuntimeDirectory={NAME}
RuntimeDirectoryMode=0750
StateDirectory={PurePath(log.DIRECTORY).name}
StateDirectoryMode=0750
Restart=always
RestartSec=5s
TimeoutStopSec=5s

[Install]
WantedBy=multi-user.target
"""
SOCKET = f"""\
[Unit]
Description=Lets the nodes' monitors read the machine's report

[Socket]
ListenStream={{address}}:{PEER_PORT}
FreeBind=yes
Accept=yes
MaxConnections=32
MaxConnectionsPerSource=4
TriggerLimitIntervalSec=0

[Install]
WantedBy=sockets.target
"""
ANSWER_SERVICE = f"""\
[Unit]
Description=Sends the machine's report to a monitor
CollectMode=inactive-or-failed

[Service]
ExecStart=/usr/bin/python3 -ISB {ANSWER} {REPORT} {LAB_CA} {TLS_CERTIFICATE} {TLS_KEY}
StandardInput=socket
StandardOutput=journal
SyslogLevel=notice
LogLevelMax=notice
RuntimeMaxSec=30s
"""
ACTIVATION = f"""\
systemctl daemon-reload
for unit in {UNIT} {SOCKET_UNIT}; do
    if [ -e {UNITS}/$unit ]; then
        systemctl enable --quiet $unit
        systemctl restart $unit
    else
        ! systemctl is-active --quiet $unit || systemctl stop $unit
        rm -f {UNITS}/*.wants/$unit
    fi
done"""
IS_RUNNING = f"""\
[ ! -e {UNITS}/{UNIT} ] || systemctl is-active --quiet {UNIT} ||
    echo "the observer is not running: see 'journalctl -u {UNIT}'"
"""


def has_observer(topology: Topology, machine: str) -> bool:
    """Say whether the machine runs the observer, the health check of machines other than database nodes.

    A witness that only votes has none, because it may serve other deployments too.
    """
    if topology.adopted or topology.is_node(machine):
        return False
    if topology.witness is None or topology.witness.name != machine:
        return True
    has_archive = topology.archive is not None and topology.archive.host == machine
    return has_archive or bool(list_proxied(topology, machine) or patroni_cluster_of(topology, machine))


def is_asked(topology: Topology, machine: str) -> bool:
    """Say whether the nodes' monitors fetch this non-node machine's health report, for notifications or metrics."""
    return has_exchange(topology) and has_observer(topology, machine)


def list_observed(topology: Topology, cluster: Cluster) -> tuple[str, ...]:
    """Return the machines with an observer that serve the cluster."""
    machines: tuple[AnyMachine, ...] = (*filter(None, [topology.witness]), *topology.services, *cluster.replicas)
    return tuple(machine.name for machine in machines if has_observer(topology, machine.name))


def is_observer_file(path: str) -> bool:
    """Say whether the path is a file of the observer, whose change needs the restart in ``ACTIVATION``."""
    return path.startswith((PROGRAM, f"{UNITS}/{NAME}", SERVED_NODES))


class ObserverService(Service):
    """``cluster.deployment.machine_checks`` renders the program ``CHECK``, since that needs the other services."""

    name = "observer"
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether the topology may have observers: not if it is adopted, as its machines get no programs."""
        return not topology.adopted

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine has an observer."""
        return has_observer(topology, machine)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the observer, which checks a non-node machine's health, and of its report socket."""
        values = {"check": CHECK, "report": REPORT, "log": log.LOG, "alert_s": ALERT_S, "quiet_s": QUIET_S}
        script = with_variables(read_node_file("observer/observe.sh"), machine=machine, **values)
        files = {PROGRAM: File(f"#!/bin/sh\n{script}", mode=0o755), f"{UNITS}/{UNIT}": File(SERVICE)}
        if not (topology.environment.owns_machines or topology.is_replica(machine)):
            lines = (f"{host.name} {node.name} {node.address}\n" for host in topology.clusters for node in host.nodes)
            files[SERVED_NODES] = File("".join(sorted(lines)))
        if is_asked(topology, machine):
            host, witness = topology.machine(machine), topology.witness
            address = (witness and host == witness and witness.private_address) or host.address
            files[ANSWER] = File(read_node_file("observer/answer.py"))
            files[f"{UNITS}/{SOCKET_UNIT}"] = File(SOCKET.format(address=address))
            files[f"{UNITS}/{NAME}-answer@.service"] = File(ANSWER_SERVICE)
        return files

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the port from which the nodes' monitors fetch this machine's health report, if they do."""
        if is_asked(topology, machine):
            served = (cluster for cluster in topology.clusters if machine in list_observed(topology, cluster))
            nodes = tuple(node.name for cluster in served for node in cluster.nodes)
            yield Port(PEER_PORT, "the observer", nodes, bind="address")

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield what the observer records."""
        yield OwnedPath(log.DIRECTORY, "the event log")
        yield OwnedPath(OUTLOOK_DIRECTORY, "the record of free disk space")

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units to start on boot: the observer, and its socket if the nodes fetch its health report."""
        return (UNIT, SOCKET_UNIT) if is_asked(topology, machine) else (UNIT,)

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine needs a certificate: the monitors that fetch its report verify it by one."""
        return is_asked(topology, machine)

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that reports a stopped observer."""
        return IS_RUNNING
