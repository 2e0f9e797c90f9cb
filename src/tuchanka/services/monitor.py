"""The units of the monitor, which is the observer of every node. Each stack renders the program."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import PurePath
from typing import Any, Literal

from tuchanka.base.files import File
from tuchanka.node.events import log
from tuchanka.node.pair.settings import KEPT
from tuchanka.services.base import Service, expand_networks
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.recorder import RECORDER, RECORDER_UNIT
from tuchanka.topology.monitoring import Receiver
from tuchanka.topology.types import Topology

PROGRAM, REPORT = "/usr/lib/tuchanka/monitor", "/usr/lib/tuchanka/report"
SETTINGS, RECEIVERS = "/etc/tuchanka/monitor.json", "/etc/tuchanka/notify.json"
STATE, UNDELIVERED = "/var/lib/tuchanka-monitor/state.json", "/run/tuchanka-monitor/undelivered"
SOCKET = "/run/tuchanka-report.socket"
PATIENT_REPORT = f"{REPORT}-patiently"
OBSERVATION, OUTLOOK_DIRECTORY = "/run/tuchanka-monitor/observation", "/var/lib/tuchanka-outlook"
PEER_PORT = 9751
ALERT_S, WATCHED_S, QUIET_S = 30, 60, 300
"""The intervals of the looks: after a change, during an alarm or while Prometheus scrapes, and otherwise."""
REPORT_S = 60
UNIT, SOCKET_UNIT = "tuchanka-monitor.service", "tuchanka-report.socket"
ORDER = f"/etc/systemd/system/{UNIT}.d/order.conf"
COMMAND = ("/usr/bin/python3", "-ISB", PROGRAM)
RESTART = f"systemctl daemon-reload; systemctl try-restart '{UNIT}*' '{RECORDER_UNIT}*'"
UNITS = {
    UNIT: f"""\
[Unit]
Description=Observes the node, and sends the cluster's notifications and metrics
Wants={SOCKET_UNIT} {RECORDER_UNIT}
After={SOCKET_UNIT} {RECORDER_UNIT} network.target
StartLimitIntervalSec=0

[Service]
User=postgres
# The monitor reads the marks of pairs. On servers, their parent directory is created for root alone.
ExecStartPre=-+/bin/chmod go+x {PurePath(KEPT).parent}
ExecStart={" ".join(COMMAND)}
SyslogIdentifier=tuchanka-monitor
StateDirectory=tuchanka-monitor
RuntimeDirectory=tuchanka-monitor
RuntimeDirectoryMode=0750
Restart=always
RestartSec=5s
TimeoutStopSec=5s

[Install]
WantedBy=multi-user.target
""",
    SOCKET_UNIT: f"""\
[Unit]
Description=Lets the monitor read the node's state without being root

[Socket]
ListenStream={SOCKET}
SocketMode=0660
SocketGroup=postgres
Accept=yes

[Install]
WantedBy=sockets.target
""",
    "tuchanka-report@.service": f"""\
[Unit]
Description=Reports the node's state to the monitor
CollectMode=inactive-or-failed

[Service]
ExecStart={REPORT}
StandardInput=null
StandardOutput=socket
StandardError=journal
RuntimeMaxSec={REPORT_S}s
TimeoutStopSec=2s
LogLevelMax=notice
""",
}
CHECK = f"""\
[ -e /etc/systemd/system/{UNIT} ] || exit 0
# After a change of its settings, the monitor exits with success, and systemd starts it again.
systemctl is-active --quiet {UNIT} ||
    [ "$(systemctl show --value -p ActiveState -p Result {UNIT} | sort | xargs)" = "activating success" ] ||
    echo "the monitor is not running: see 'journalctl -u {UNIT}'"
[ "$(systemctl is-active {RECORDER_UNIT})" != activating ] ||
    echo "no events are recorded: see 'journalctl -u {RECORDER_UNIT}'"
[ ! -e {UNDELIVERED} ] || runuser -u postgres -- cat {UNDELIVERED}
"""


def has_monitor(topology: Topology, machine: str) -> bool:
    """Say whether the machine runs the monitor, which sends notifications and metrics: any node unless adopted."""
    return not topology.adopted and topology.is_node(machine)


def has_exchange(topology: Topology) -> bool:
    """Say whether the monitors query other machines, for notifications or metrics; else no port is opened."""
    return bool(topology.notify or topology.metrics)


def is_monitor_file(path: str) -> bool:
    """Say whether the path is a file of the monitor or event recorder, whose change needs their restart."""
    return path in {SETTINGS, REPORT, PATIENT_REPORT, RECORDER, log.SETTINGS, ORDER} or path.startswith(f"{PROGRAM}/")


def locate_secret(receiver: Receiver, key: str) -> str:
    """Return where a node has the content of a receiver's ``url_file`` or ``secret_file``."""
    return f"/etc/tuchanka/notify{receiver.name and '-'}{receiver.name}.{key.removesuffix('_file')}"


def list_secret_files(topology: Topology) -> Iterator[tuple[str, str, str]]:
    """Yield (topology key, the user's path, the nodes' path) for each secret file of a notification receiver."""
    for receiver in topology.notify.list_receivers() if topology.notify else ():
        for key, path in (("url_file", receiver.url_file), ("secret_file", receiver.secret_file)):
            if path:
                yield f"{receiver.key}.{key}", path, locate_secret(receiver, key)


def _omit_directories(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict in which each ``*_file`` path is cut to its base name; a ``dict_factory`` for ``asdict``."""
    return {key: PurePath(value).name if value and key.endswith("_file") else value for key, value in members}


class MonitorService(Service):
    """Starts the monitor at boot, whether or not the cluster runs."""

    name = "monitor"
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has monitors: all do but adopted clusters, whose machines get no programs."""
        return not topology.adopted

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine has a monitor."""
        return has_monitor(topology, machine)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the monitor's systemd units, and of the list of notification receivers.

        That list has the base names of the secret files, so renaming a ``url_file`` makes ``apply`` install it.
        """
        files = {f"/etc/systemd/system/{name}": File(text) for name, text in UNITS.items()}
        if notify := topology.notify:
            text = json.dumps(asdict(notify, dict_factory=_omit_directories))
            files[RECEIVERS] = File(f"{text}\n", mode=0o640, group="postgres")
        return files

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the port for the other nodes, and the port of the metrics."""
        if not has_exchange(topology):
            return
        yield Port(PEER_PORT, "the monitor", tuple(node.name for node in topology.cluster_of(machine).nodes))
        if metrics := topology.metrics:
            networks = expand_networks(topology, metrics.client_networks)
            bind: Literal["any", "loopback"] = "any" if networks else "loopback"
            yield Port(metrics.port, "the metrics", networks=networks, key="metrics.port", bind=bind)

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the monitor's state and the receivers' secrets."""
        yield OwnedPath(str(PurePath(STATE).parent), "the monitor's state")
        yield OwnedPath(OUTLOOK_DIRECTORY, "the record of free disk space")
        for key, _, path in list_secret_files(topology):
            yield OwnedPath(path, f"the copy of {key}", "installed")

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return a node's systemd units to start on boot: the monitor, and the socket for the node's report."""
        return (SOCKET_UNIT, UNIT)

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that reports a stopped monitor, and messages that can't be delivered."""
        return CHECK
