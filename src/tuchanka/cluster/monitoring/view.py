"""Joins the reports of a cluster's nodes to its metrics, as one node's monitor sees them. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from tuchanka.base.sections import read_sections
from tuchanka.cluster.alarms import Metric, measure_clusters, measure_outlooks
from tuchanka.cluster.health import list_findings
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.cluster.outlook import OUTLOOK
from tuchanka.cluster.state import ClusterState
from tuchanka.services.zabbix.names import SERVICES

FAILED_JOBS = "failed-jobs"
Join = Callable[[MonitorSettings, Mapping[str, str], Mapping[str, str]], ClusterState]
"""A stack's function from node → report, and node → why it has none, to the state of the cluster."""


@dataclass(frozen=True, slots=True)
class View:
    """The metrics of one look at the cluster, which is ``complete`` if every node has reported.

    ``problems`` are the findings that come with a command.
    """

    metrics: tuple[Metric, ...]
    problems: tuple[str, ...] = ()
    complete: bool = False
    is_running: bool = False


def list_service_problems(machine: str, report: str) -> tuple[str, ...]:
    """Return the problems of a machine's services, by its report."""
    return tuple(f"{machine}: {line}" for line in read_sections(report).get(SERVICES, "").splitlines())


def make_view(settings: MonitorSettings, join: Join, reports: Mapping[str, str], silent: Mapping[str, str]) -> View:
    """Return the cluster's metrics and problems from ``reports`` (machine → text) and ``silent`` (machine → error).

    ``join`` is the stack's function that turns the nodes' reports into the cluster's state.
    """
    node_reports = {name: text for name, text in reports.items() if name not in settings.observers}
    silent_nodes = {name: why for name, why in silent.items() if name not in settings.observers}
    cluster, state = settings.cluster, join(settings, node_reports, silent_nodes)
    sections = {name: read_sections(text) for name, text in reports.items()}
    services = {name: list_service_problems(name, text) for name, text in reports.items()}
    services |= {name: (f"{name}: {why}",) for name, why in silent.items() if name in settings.observers}
    outlooks = {name: shown[OUTLOOK] for name, shown in sections.items() if OUTLOOK in shown}
    jobs = {
        instance.name: int(count)
        for instance in state.instances
        if (count := sections.get(instance.primary or "", {}).get(f"{FAILED_JOBS} {instance.name}", "")).isdecimal()
    }
    findings = (finding for finding in list_findings(state, cluster) if not finding.is_advisory)
    remedied = (finding.text for finding in findings if finding.hint and finding.remedy)
    return View(
        (*measure_clusters([(cluster, state)], services, jobs), *measure_outlooks(cluster, outlooks)),
        tuple(remedied),
        complete=not silent_nodes,
        is_running=state.running,
    )
