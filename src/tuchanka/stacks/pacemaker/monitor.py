"""The entry point of the monitor on a node of Pacemaker."""

from collections.abc import Mapping

from tuchanka.cluster.monitoring.daemon import run_monitor
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.cluster.state import ClusterState
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports, read_report


def join_texts(settings: MonitorSettings, texts: Mapping[str, str], silent: Mapping[str, str]) -> ClusterState:
    """Return the cluster's state, given the nodes' reports and why the other nodes have none."""
    reports = {name: read_report(text) for name, text in texts.items()}
    reports |= {name: NodeReport("on", "unknown", silent=True, why_silent=why) for name, why in silent.items()}
    return join_reports(settings.cluster, reports)


def main() -> int:
    """Run the monitor."""
    return run_monitor(join_texts)
