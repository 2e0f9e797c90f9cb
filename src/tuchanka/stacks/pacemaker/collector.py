"""The program beside a Zabbix server: it asks the agents of all machines, and serves the state of the clusters.

So the server needs no way into a machine: an agent shows how things are, and takes no orders.
"""

import subprocess
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime
from itertools import chain
from pathlib import Path
from zoneinfo import ZoneInfo

from tuchanka.base.sections import read_sections
from tuchanka.cluster.alarms import Metric, measure_clusters
from tuchanka.cluster.monitoring.exposition import UNREADABLE, with_alarms
from tuchanka.cluster.monitoring.prometheus import serve
from tuchanka.postgres.jobs import read_jobs, stuck
from tuchanka.services.zabbix.monitored import MONITORED, Monitored, read_monitored
from tuchanka.services.zabbix.names import AGENT_PORT, COLLECTOR_PORT, IDENTITY, LOOK, PSK, SERVICES, jobs_section
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports, read_report

ADDRESS, PORT = "127.0.0.1", COLLECTOR_PORT
SILENT_S, ANSWER_S = 3, 10
NOBODY = NodeReport("on", "unknown")


def main() -> int:
    """Serve the clusters' metrics to Zabbix until the process is stopped; each request queries all agents."""
    monitored = read_monitored(Path(MONITORED).read_text(encoding="utf-8"))
    zone = ZoneInfo(monitored.timezone)
    _, thread = serve(lambda: state(monitored, ask_all(monitored.machines), datetime.now(zone)), ADDRESS, PORT)
    thread.join()
    return 0


def state(told: Monitored, shown: Mapping[str, str], now: datetime) -> tuple[Metric, ...]:
    """Return the metrics and alarms of the clusters that the settings ``told`` describe. Pure.

    ``shown`` maps each machine to its Zabbix agent's report, and ``now`` is in the clusters' time zone.
    """
    return with_alarms(_figures(told, shown, now))


def _figures(told: Monitored, shown: Mapping[str, str], now: datetime) -> tuple[Metric, ...]:
    """Return the metrics of the clusters in the settings ``told``, from ``shown``: machine → Zabbix agent's report.

    A cluster whose reports can't be parsed is logged and marked as unread, and hides no other.
    """
    try:
        return _read(told, shown, now)
    except UNREADABLE as error:
        if len(told.clusters) == 1:
            name = told.clusters[0].name
            sys.stderr.write(f"{name} can't be read: {error!r}\n")
            return measure_clusters((), {}, {}, unread=[name])
    each = [_figures(replace(told, clusters=(cluster,)), shown, now) for cluster in told.clusters]
    return tuple(chain.from_iterable(each))


def _read(told: Monitored, shown: Mapping[str, str], now: datetime) -> tuple[Metric, ...]:

    def read_node(name: str) -> NodeReport:
        return read_report(shown[name]) if shown[name] else NOBODY

    states = [
        (cluster, join_reports(cluster, {node.name: read_node(node.name) for node in cluster.nodes}))
        for cluster in told.clusters
    ]
    services = {
        name: read_sections(text).get(SERVICES, "").splitlines() if text else [f"the agent of {name} doesn't answer"]
        for name, text in shown.items()
    }
    jobs = {
        instance.name: stuck(read_jobs(text, instance.name, now))
        for _, cluster_state in states
        for instance in cluster_state.instances
        if instance.primary and (text := read_sections(shown[instance.primary]).get(jobs_section(instance.name), ""))
    }
    return measure_clusters(states, services, jobs)


def ask_all(machines: Mapping[str, str]) -> dict[str, str]:
    """Query the Zabbix agents of machine → address at once; return machine → report, empty without an answer."""
    with ThreadPoolExecutor(len(machines)) as pool:
        return dict(zip(machines, pool.map(ask, machines.values()), strict=True))


def ask(address: str) -> str:
    """Return the report of the Zabbix agent at the address; empty if a quick ping or the query fails."""
    return _item(address, LOOK, ANSWER_S) if _item(address, "agent.ping", SILENT_S) else ""


def _item(address: str, key: str, seconds: int) -> str:
    """Return the item ``key`` from the Zabbix agent at an address; empty on failure or after ``seconds``."""
    argv = ["zabbix_get", "-s", address, "-p", str(AGENT_PORT), "-k", key, "-t", str(seconds)]
    argv += ["--tls-connect", "psk", "--tls-psk-identity", IDENTITY, "--tls-psk-file", PSK]
    done = subprocess.run(argv, capture_output=True, encoding="utf-8", errors="replace", check=False)
    return done.stdout if done.returncode == 0 else ""
