"""The recorder, which keeps the event log of every node. Each stack supplies the rules."""

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePath

from tuchanka.base.files import File
from tuchanka.node.events import log
from tuchanka.node.events.rules import MARKED, EventRule, name_instances
from tuchanka.services.base import Service
from tuchanka.services.claims import OwnedPath
from tuchanka.services.node_package import render_program
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster, Topology

RECORDER, RECORDER_UNIT = "/usr/lib/tuchanka/events", "tuchanka-events.service"
UNIT_TEXT = f"""\
[Unit]
Description=Records the node's events
StartLimitIntervalSec=0

[Service]
ExecStart={RECORDER}
SyslogIdentifier=tuchanka-events
Group=postgres
StateDirectory={PurePath(log.DIRECTORY).name}
StateDirectoryMode=0750
Restart=always
RestartSec=5s
TimeoutStopSec=5s

[Install]
WantedBy=multi-user.target
"""


def render_recorder_files(cluster: Cluster, node: str, rules: Sequence[EventRule]) -> dict[str, File]:
    """Return path → program and settings of a node's event recorder; ``rules`` turn journal lines into events."""
    if has_two_networks(cluster):
        rules = (*rules, EventRule("", "tuchanka-events", MARKED, "{text}"))
    settings = {"node": node, "rules": name_instances(rules, [instance.name for instance in cluster.instances])}
    return {**render_program("events", RECORDER), log.SETTINGS: File(json.dumps(settings, indent=1) + "\n")}


class RecorderService(Service):
    """Starts the recorder at boot, whether or not the cluster runs."""

    name = "recorder"

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has a cluster, since every node records events."""
        return bool(topology.clusters)

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is a node."""
        return topology.is_node(machine)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the event recorder's systemd unit."""
        return {f"/etc/systemd/system/{RECORDER_UNIT}": File(UNIT_TEXT)}

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the event log."""
        yield OwnedPath(log.DIRECTORY, "the event log")

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the systemd unit of the event recorder, which starts on boot on each node."""
        return (RECORDER_UNIT,)
