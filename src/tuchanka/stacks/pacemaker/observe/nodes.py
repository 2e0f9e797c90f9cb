"""Looks at a live cluster: one script on every node, all at once, each with a deadline of its own."""

import shlex
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.sections import limited, side_by_side
from tuchanka.cluster.deployment.asking import collect_reports, reread_reports, run_probes, why_silent
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node, Power, Watchdog, WatchdogState
from tuchanka.node.common.files import KEPT, ON_BOOT, REPORT, WANTED
from tuchanka.node.events.rules import join_messages
from tuchanka.stacks.common import copies
from tuchanka.stacks.pacemaker.observe import pairs, readiness
from tuchanka.stacks.pacemaker.observe.event_rules import FENCINGS
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, find_incomplete, join_reports, read_report
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.render.fencing import agent_names
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster

SINCE = "-24h"
LINES = 200


def report_script(cluster: Cluster, node: str, watchdog: WatchdogState = "unknown", *, thorough: bool = False) -> str:
    """Return the shell script that prints a node's status; ``thorough`` adds whether its copies could be promoted.

    sbd is asked only if the state of the ``watchdog`` is not already known from the machine's provider.
    """
    sections = report_sections(cluster, node) | (readiness.sections(cluster, node) if thorough else {})
    return side_by_side({name: script for name, script in sections.items() if name != "sbd" or watchdog == "unknown"})


def report_sections(cluster: Cluster, node: str) -> dict[str, str]:
    """Return name → shell command for each part of a node's status: Pacemaker, quorum, fencing and PostgreSQL."""
    return {
        "stack": limited(3, "systemctl is-active corosync pacemaker"),
        "sbd": limited(3, "systemctl is-active sbd"),
        "quorum": limited(3, "corosync-quorumtool -s"),
        "qdevice": limited(3, "corosync-qdevice-tool -s"),
        "crm": limited(5, "crm_mon --output-as=xml --one-shot --failcounts --operations --show-node-attributes"),
        "fencing": _render_fencing_search(cluster),
        "written": _render_last_write(cluster, node),
        **_list_start_sections(cluster),
        **({"rings": limited(3, "corosync-cfgtool -s")} if has_two_networks(cluster) else {}),
        **copies.sections(cluster, node),
        **pairs.list_sections(cluster, node),
    }


def _list_start_sections(cluster: Cluster) -> dict[str, str]:
    """Return the sections about the node's automatic start.

    The section ``boot`` says "disabled" if a command has stopped a node that otherwise starts by itself.
    """
    if cluster.heals_itself:
        return {"rejoin": f"cat {REPORT}", "boot": f"[ ! -x {KEPT} ] || [ -e {WANTED} ] || echo disabled"}
    return {"boot": limited(3, f"systemctl is-enabled {ON_BOOT}")} if cluster.start_on_boot else {}


def _render_last_write(cluster: Cluster, node: str) -> str:
    """Return the shell command that shows when WAL was last written, where the cluster doesn't run."""
    files = " ".join(f"{instance.paths.data}/pg_wal/0*" for instance in cluster.instances if node in instance.nodes)
    return f"[ -e /run/corosync.pid ] || stat --format=%Y {files} | sort -n | tail -n 1"


def _render_fencing_search(cluster: Cluster) -> str:
    units = ("pacemaker-fenced", *agent_names(cluster))
    chosen = [f"--identifier={unit}" for unit in units]
    grep = f"--grep={join_messages(FENCINGS)}"
    options = ["--quiet", "--output=short-unix", f"--since={SINCE}", f"--lines={LINES}", grep, *chosen]
    return limited(3, f"journalctl {shlex.join(options)}")


LOOK_S = 8.0


async def ask_node(cluster: Cluster, machine: Node, stretch: int, *, thorough: bool = False) -> NodeReport:
    """Return a node's report, which says only "off" or "silent" if so; ``stretch`` multiplies the timeouts."""
    try:
        power = await machine.power_state() if isinstance(machine, Power) else "on"
        watchdog = await machine.watchdog() if isinstance(machine, Watchdog) else "unknown"
    except (MachineError, DeadlineExceeded):
        return NodeReport("on", "unknown", silent=True)
    if power == "off":
        return NodeReport(power, watchdog)
    try:
        render = partial(report_script, cluster, machine.name, watchdog, thorough=thorough)
        done = await run_probes(machine, render, stretch, timeout=LOOK_S)
    except (MachineError, DeadlineExceeded) as error:
        return NodeReport(power, watchdog, silent=True, why_silent=why_silent(machine, error))
    return read_report(done.stdout, power, watchdog, cluster.node_names)


async def observe(deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PacemakerState:
    """Look at every node of the cluster at once and join what they show.

    ``thorough``: find out as well whether each copy would take over, which costs the nodes some time.
    """
    read = partial(ask_node, cluster, thorough=thorough)
    reports = await collect_reports(
        deployment.nodes(cluster), read, partial(find_incomplete, cluster), timeout=LOOK_S
    )
    overtaken = copies.find_overtaken_primaries({node: report.sql for node, report in reports.items()})
    reports |= await reread_reports(deployment.nodes(cluster), read, overtaken)
    return join_reports(cluster, reports)
