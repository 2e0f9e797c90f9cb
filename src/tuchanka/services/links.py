"""The files for two networks: a node's link watch, and the routes of a machine that has only the client network."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict

from tuchanka.base.files import File
from tuchanka.node.links.routes import PROTOCOL, REMOVE_DETOURS, RETURN_ADDRESS
from tuchanka.node.links.settings import RUNTIME, SETTINGS, LinkSettings
from tuchanka.services.archive.service import SERVER_PORT
from tuchanka.services.base import Service
from tuchanka.services.observer import UNITS, has_observer
from tuchanka.services.recorder import RECORDER_UNIT
from tuchanka.topology.links import is_client_only, list_links
from tuchanka.topology.types import Topology

DROP_IN = f"{UNITS}/{RECORDER_UNIT}.d/links.conf"
WITH_LINK_WATCH = f"""\
# On a node with two networks, the recorder also watches the links.
[Unit]
After=network.target
Before={{units}}

[Service]
RuntimeDirectory={RUNTIME}
ExecStopPost=-/bin/sh -c '{REMOVE_DETOURS}; {RETURN_ADDRESS}'
RestartSec=1s
Nice=-10
OOMScoreAdjust=-900
"""
RESTART_WATCH = f"""\
systemctl daemon-reload
systemctl try-restart {RECORDER_UNIT}
[ -e {SETTINGS} ] || {{ {REMOVE_DETOURS}; {RETURN_ADDRESS}; }}"""
ROUTES = "tuchanka-routes"
ROUTES_SERVICE = """\
[Unit]
Description=Routes the nodes' replication addresses over the client network
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
SyslogLevel=warning
LogLevelMax=notice
"""
ROUTES_TIMER = """\
[Unit]
Description=Restores the routes to the nodes, which a restart of the interface removes

[Timer]
OnActiveSec=1ms
OnUnitActiveSec=10s
AccuracySec=1s

[Install]
WantedBy=timers.target
"""
ACTIVATE_ROUTES = f"""\
! systemctl is-active --quiet {ROUTES}.timer || systemctl stop {ROUTES}.timer
rm -f {UNITS}/timers.target.wants/{ROUTES}.timer
systemctl daemon-reload
ip -4 route flush protocol {PROTOCOL}
if [ -e {UNITS}/{ROUTES}.timer ]; then
    systemctl start {ROUTES}.service
    systemctl enable --quiet --now {ROUTES}.timer
fi"""


def derive_link_settings(topology: Topology, node: str, timeout_s: float) -> LinkSettings:
    """Return the settings of a node's link watch, which pings over the client and replication networks.

    ``timeout_s`` is the time after which a primary with a failed link hands over.
    """
    cluster = topology.cluster_of(node)
    hosts = {host.name: list_links(topology, host) for host in topology.machines if not topology.is_node(host.name)}
    ports = [instance.port for instance in cluster.instances]
    if topology.archive:
        ports += [SERVER_PORT, topology.archive.port]
    repositories = topology.archive.repositories.values() if topology.archive else ()
    return LinkSettings(
        node,
        list_links(topology, cluster.node(node)),
        nodes={peer.name: list_links(topology, peer) for peer in cluster.nodes if peer.name != node},
        hosts={name: addresses for name, addresses in hosts.items() if "client" in addresses},
        timeout_s=timeout_s,
        confined_ports=() if topology.network.replicate_on_client_subnet else sorted({*filter(None, ports)}),
        data_directories=[instance.paths.data for instance in cluster.instances if node in instance.nodes],
        client_subnet=str(topology.network.client_subnet),
        archive_ports=sorted({repository.port for repository in repositories if repository.port}),
    )


def render_link_files(settings: LinkSettings, units: Sequence[str]) -> dict[str, File]:
    """Return path → settings and systemd drop-in of the link watch, which monitors a node's two networks.

    At a shutdown, it stops only after the failover manager's ``units``.
    """
    return {
        SETTINGS: File(json.dumps(asdict(settings), indent=2) + "\n"),
        DROP_IN: File(WITH_LINK_WATCH.format(units=" ".join(units))),
    }


def is_watch_file(path: str) -> bool:
    """Say whether the path configures the watch over a node's two networks, which must restart after a change."""
    return path in {SETTINGS, DROP_IN}


def is_routes_file(path: str) -> bool:
    """Say whether the path is the service or timer that adds the routes to the nodes' replication addresses."""
    return path.startswith(f"{UNITS}/{ROUTES}.")


class RoutesService(Service):
    """Lets a proxy, a replica or the witness call the nodes' replication addresses from the client network."""

    name = "routes"
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has a separate client network, on which machines may need routes to the nodes."""
        return topology.network.client_subnet is not None

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → service and timer that route the nodes' addresses over the client network, if needed."""
        if not self.units(topology, machine):
            return {}
        nodes = (node for cluster in topology.clusters for node in cluster.nodes if node.client_address)
        routes = "".join(
            f"ExecStart=ip route replace {node.address} via {node.client_address} protocol {PROTOCOL}\n"
            for node in nodes
        )
        return {
            f"{UNITS}/{ROUTES}.service": File(ROUTES_SERVICE + routes),
            f"{UNITS}/{ROUTES}.timer": File(ROUTES_TIMER),
        }

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the routes' timer for a machine with only the client network, except a witness that only votes."""
        has_routes = is_client_only(topology, topology.machine(machine)) and has_observer(topology, machine)
        return (f"{ROUTES}.timer",) if has_routes else ()
