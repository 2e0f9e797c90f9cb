"""Metrics and alarms as Prometheus takes them, printed or served by HTTP."""

import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any
from wsgiref.simple_server import WSGIServer

from prometheus_client import CollectorRegistry, start_http_server
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from tuchanka.cluster.alarm_rules import ALARMS
from tuchanka.cluster.alarms import HELP, Metric

Look = Callable[[], Iterable[Metric]]


class MetricsCollector(Collector):
    """Calls ``look`` anew whenever ``prometheus_client`` asks for the metrics, and never twice at the same time."""

    def __init__(self, look: Look) -> None:
        self._look, self._turn = look, threading.Lock()

    def collect(self) -> Iterator[GaugeMetricFamily]:
        """Yield one gauge family for each metric name in ``HELP`` that has samples."""
        with self._turn:
            metrics = tuple(self._look())
        for name, text in HELP.items():
            if samples := [metric for metric in metrics if metric.name == name]:
                family = GaugeMetricFamily(name, text, labels=list(samples[0].labels))
                for metric in samples:
                    family.add_metric(list(metric.labels.values()), metric.value)
                yield family


def serve(look: Look, address: str, port: int) -> tuple[WSGIServer, threading.Thread]:
    """Serve ``look()`` anew for each scrape; return the server and its thread, or raise ``OSError``."""
    served = CollectorRegistry()
    served.register(MetricsCollector(look))
    return start_http_server(port, address, served)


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


def rules() -> dict[str, Any]:
    """Return the alerting rules for Prometheus, which are YAML, and so also JSON."""
    alerts = [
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
        for alarm in ALARMS
    ]
    return {"groups": [{"name": "tuchanka", "rules": [SILENT, *alerts]}]}
