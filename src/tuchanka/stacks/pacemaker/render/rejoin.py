"""The units of the automatic rejoin. Pure."""

from tuchanka.base.files import File
from tuchanka.node.common.files import ALLOW, FORBID, KEPT, ON_BOOT, OWN_STOP, RUNTIME, TIMER, UNIT
from tuchanka.services.node_package import render_program
from tuchanka.stacks.pacemaker.render.helpers import UNITS
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

PROGRAM = "/usr/lib/tuchanka/rejoin"
SERVICE = """\
[Unit]
Description=Rejoins the node to its cluster
Wants=network-online.target
After=network-online.target remote-fs.target
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={program} {directories}
SyslogLevel=notice
LogLevelMax=notice
"""
SCHEDULE = """\
[Unit]
Description=Rejoins the node to its cluster at boot, and whenever a standby has failed

[Timer]
OnActiveSec=1ms
OnUnitActiveSec=60s
AccuracySec=100ms
"""
AROUND_PACEMAKER = f"""\
[Unit]
Wants={TIMER}

# A node stays out after a stop by any tool. A crash, a restart and a shutdown of the machine are no such stop.
[Service]
ExecStartPre=-/bin/sh -c '{ALLOW}'
ExecStartPost=-/bin/systemctl start --no-block {UNIT}
ExecStop=-/bin/sh -c 'test -z "$$MAINPID" || test -e {OWN_STOP} || \\
    test "$$(systemctl is-system-running)" = stopping || ! systemctl list-jobs %n | grep -qw stop || \\
    {FORBID}'
"""
FIXED = {
    f"{UNITS}/{TIMER}": SCHEDULE,
    f"{UNITS}/timers.target.d/tuchanka-rejoin.conf": f"[Unit]\nWants={TIMER}\n",
    f"{UNITS}/pacemaker.service.d/rejoin.conf": AROUND_PACEMAKER,
}
REJOIN_PATHS = (PROGRAM, f"{UNITS}/{UNIT}", f"{UNITS}/{ON_BOOT}", *FIXED)
ACTIVATE_REJOIN = f"""\
if [ -e {UNITS}/{TIMER} ]; then
    systemctl daemon-reload
    if systemctl is-active --quiet pacemaker; then {ALLOW}; systemctl start {TIMER}; fi
else
    for unit in {TIMER} {UNIT}; do ! systemctl is-active --quiet $unit || systemctl stop $unit; done
    rm -rf {KEPT} {RUNTIME}
    systemctl daemon-reload
    if [ -e {UNITS}/{ON_BOOT} ] && systemctl is-active --quiet pacemaker; then systemctl enable --quiet {ON_BOOT}; fi
fi"""


def count_needed_standbys(instance: Instance) -> int | None:
    """Return how many standbys must follow a new primary before the old one may discard its unreplicated commits.

    Then too few of the old primary's standbys are left to have confirmed those commits. The result is 0 if a loss is
    accepted, or for a synchronous pair, whose own records give that proof; ``None`` (never) if it is asynchronous.
    """
    if instance.accept_loss or instance.is_pair:
        return 0
    return len(instance.nodes) - 1 - instance.synchronous.count if instance.synchronous else None


def render_rejoin_files(cluster: Cluster, node: str) -> dict[str, File]:
    """Return path → file of the program and units by which a failed node rejoins; empty if rejoin is manual."""
    if not cluster.heals_itself:
        return {}
    directories = " ".join(instance.paths.data for instance in cluster.instances if node in instance.nodes)
    texts = {**FIXED, f"{UNITS}/{UNIT}": SERVICE.format(program=PROGRAM, directories=directories)}
    return {path: File(text) for path, text in texts.items()} | render_program("rejoin", PROGRAM)
