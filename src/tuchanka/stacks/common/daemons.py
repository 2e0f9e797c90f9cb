"""The unit that keeps a node's daemons running for as long as Pacemaker or Patroni runs there. Pure.

The stack's unit upholds this unit, and the stop of any daemon stops it. So systemd runs its program after each such
stop, and nothing polls. The daemons themselves are not upheld: systemd would also start a daemon that is disabled or
being removed, and the quorum device while a pair's keeper votes in its place. Source: systemd.unit(5).
"""

import re
from collections.abc import Iterable, Iterator, Mapping

from tuchanka.base.files import File
from tuchanka.node.replica.files import WATCH_UNIT
from tuchanka.services import monitor, registry
from tuchanka.services.node_package import HOME, read_node_file
from tuchanka.services.recorder import RECORDER_UNIT
from tuchanka.topology.types import Topology

UNITS, NAME, DROP_IN = "/etc/systemd/system", "tuchanka-daemons", "daemons.conf"
PROGRAM = f"{HOME}/start-daemons"
SERVICE = f"""\
[Unit]
Description=Starts the daemons that have stopped while {{stack}} runs
StopPropagatedFrom={{stack}} {{daemons}}
# That setting does not pass on a stop which the stop of another unit has caused.
PartOf={{stack}}
StartLimitIntervalSec=0

[Service]
ExecStart={PROGRAM} {{stack}} {{daemons}}
RemainAfterExit=yes
KillMode=mixed
TimeoutStopSec=15s
SyslogIdentifier={NAME}
SyslogLevel=warning
LogLevelMax=notice
Nice=10
"""
ACTIVATION = f"""\
systemctl daemon-reload
systemctl show --value --property=Upholds 'pacemaker.service*' 'patroni@*.service' | grep -o '{NAME}[^ ]*' |
    xargs --no-run-if-empty systemctl restart --no-block"""


def render_daemons_files(
    topology: Topology, node: str, stack_unit: str, files: Mapping[str, File], further_daemons: Iterable[str]
) -> dict[str, File]:
    """Return path → file of a node. ``files`` are the stack's other files there; ``stack_unit`` may be a template."""
    daemons = {*further_daemons, *_list_wanted_units(files)}
    daemons |= {unit for unit in registry.units(topology, node) if unit.endswith(".timer")}
    if monitor.has_monitor(topology, node):
        daemons |= {monitor.UNIT, monitor.SOCKET_UNIT, RECORDER_UNIT}
    if topology.cluster_of(node).replicas:
        daemons.add(WATCH_UNIT)
    if not daemons:
        return {}
    unit = f"{NAME}@.service" if "@" in stack_unit else f"{NAME}.service"
    service = SERVICE.format(stack=stack_unit.replace("@", "@%i"), daemons=" ".join(sorted(daemons)))
    return {
        PROGRAM: File(read_node_file("start_daemons.sh"), mode=0o755),
        f"{UNITS}/{unit}": File(service),
        f"{UNITS}/{stack_unit}.d/{DROP_IN}": File(f"[Unit]\nUpholds={unit.replace('@', '@%i')}\n"),
    }


def _list_wanted_units(files: Mapping[str, File]) -> Iterator[str]:
    """Yield the units, other than targets, that the drop-ins among the files want."""
    for path, file in files.items():
        if ".service.d/" in path and isinstance(file.content, str):
            units = " ".join(re.findall(r"^Wants=(.*)", file.content, re.MULTILINE)).split()
            yield from (unit for unit in units if not unit.endswith(".target"))


def is_daemons_file(path: str) -> bool:
    """Say whether ``render_daemons_files`` renders the path."""
    return path == PROGRAM or path.startswith(f"{UNITS}/{NAME}") or path.endswith(f".service.d/{DROP_IN}")
