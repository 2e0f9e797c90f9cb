"""Metrics and alarms as Prometheus takes them, printed or served by HTTP."""

import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any
from wsgiref.simple_server import WSGIServer

from prometheus_client import CollectorRegistry, start_http_server
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from tuchanka.cluster.alarm_rules import ALARMS, Alarm
from tuchanka.cluster.alarms import HELP, Metric


class Told(Collector):
    """Metrics as ``prometheus_client`` writes and serves them."""

    def __init__(self, found: Iterable[Metric]) -> None:
        self.found = tuple(found)

    def collect(self) -> Iterator[GaugeMetricFamily]:
        """Yield one gauge family for each metric name in ``HELP`` that has samples."""
        for name, text in HELP.items():
            samples = [metric for metric in self.found if metric.name == name]
            if samples:
                family = GaugeMetricFamily(name, text, labels=list(samples[0].labels))
                for metric in samples:
                    family.add_metric(list(metric.labels.values()), metric.value)
                yield family


def registry(found: Iterable[Metric]) -> CollectorRegistry:
    """Return a ``prometheus_client`` registry that serves these fixed metrics."""
    collectors = CollectorRegistry()
    collectors.register(Told(found))
    return collectors


SILENT = {
    "alert": "NothingTold",
    "expr": "absent(tuchanka_alarm)",
    "for": "60s",
    "labels": {"severity": "critical"},
    "annotations": {
        "summary": "no cluster is being monitored: a fault would go unnoticed",
        "description": "check that Prometheus can reach the nodes' /metrics, or 'tuchanka metrics --listen'",
    },
}
"""The alert that no figure can raise: there is none."""


def rules(alarms: Sequence[Alarm] = ALARMS) -> dict[str, Any]:
    """Return the alerting rules for Prometheus, which are YAML, and so also JSON."""
    found = [
        {
            "alert": alarm.name,
            "expr": f'tuchanka_alarm{{alarm="{alarm.name}"}} == 1',
            "for": f"{alarm.seconds}s",
            "labels": {"severity": alarm.severity},
            "annotations": {
                "summary": "{{ $labels.cluster }}: {{ $labels.about }} " + alarm.says,
                "description": alarm.fill_names("{{ $labels.cluster }}", "{{ $labels.about }}").hint,
            },
        }
        for alarm in alarms
    ]
    return {"groups": [{"name": "tuchanka", "rules": [SILENT, *found]}]}


# The state of live clusters by HTTP, for Prometheus and Zabbix.

Look = Callable[[], Iterable[Metric]]


class _Live(Collector):
    """Looks at the clusters whenever it is asked, one question after the other."""

    def __init__(self, look: Look) -> None:
        self.look = look
        self.turn = threading.Lock()

    def collect(self) -> Iterator[GaugeMetricFamily]:
        with self.turn:
            found = tuple(self.look())
        yield from Told(found).collect()


def serve(look: Look, address: str, port: int) -> tuple[WSGIServer, threading.Thread]:
    """Serve ``look()`` anew for each scrape; return the server and its thread, or raise ``OSError``."""
    served = CollectorRegistry()
    served.register(_Live(look))
    return start_http_server(port, address, served)
