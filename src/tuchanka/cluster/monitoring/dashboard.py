"""A dashboard of Grafana over the figures: the state of every cluster at a glance, then what changed. Pure."""

from typing import Any

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
GOOD, BAD = "green", "red"
WIDTH = 24


def dashboard() -> dict[str, Any]:
    """Return the Grafana dashboard as importable JSON data; its Prometheus source and clusters are variables."""
    of_cluster = '{cluster=~"$cluster"}'
    stats = [
        _stat("Healthy", f"tuchanka_cluster_healthy{of_cluster}", "{{cluster}}", bad_below=1),
        _stat("Quorum", f"tuchanka_cluster_quorate{of_cluster}", "{{cluster}}", bad_below=1),
        _stat("Standbys missing", _instances("tuchanka_instance_standbys_missing"), "{{name}}", bad_from=1),
    ]
    lines = [
        _lines("Primaries", _instances("tuchanka_instance_primaries"), "{{name}}", "none"),
        _lines("Nodes that take part", f"sum by (cluster) (tuchanka_node_online{of_cluster})", "{{cluster}}", "none"),
        _lines("WAL that standbys lack", _instances("tuchanka_instance_lag_bytes"), "{{name}}", "bytes"),
        _lines("WAL to be archived", _instances("tuchanka_instance_waiting_bytes"), "{{name}}", "bytes"),
        _lines("Failures counted", f"tuchanka_node_failures{of_cluster}", "{{node}}", "none"),
        _lines("Jobs failed or missed", _instances("tuchanka_instance_jobs_stuck"), "{{name}}", "none"),
    ]
    panels = [*_placed(stats, columns=3, height=5, top=0), *_placed(lines, columns=2, height=8, top=5)]
    return {
        "title": "tuchanka",
        "uid": "tuchanka",
        "schemaVersion": 39,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {
            "list": [
                {"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Prometheus"},
                {
                    "name": "cluster",
                    "type": "query",
                    "datasource": SOURCE,
                    "query": "label_values(tuchanka_cluster_healthy, cluster)",
                    "includeAll": True,
                    "multi": True,
                    "refresh": 2,
                    "current": {"text": "All", "value": "$__all"},
                },
            ]
        },
        "panels": [{"id": number, **panel} for number, panel in enumerate(panels, 1)],
    }


def _instances(figure: str) -> str:
    """Return the PromQL query for a per-instance metric (``figure``), with the instance in the label ``name``.

    Prometheus has a label ``instance`` of its own, the address that it reads. Without ``honor_labels`` ours is called
    ``exported_instance`` there.
    """
    ours = f'label_replace({figure}{{cluster=~"$cluster"}}, "name", "$1", "instance", "(.*)")'
    return f'max by (cluster, name) (label_replace({ours}, "name", "$1", "exported_instance", "(.+)"))'


def _placed(panels: list[dict[str, Any]], *, columns: int, height: int, top: int) -> list[dict[str, Any]]:
    """Return the Grafana panels with grid positions: ``columns`` in each row, from the grid row ``top`` down."""
    width = WIDTH // columns
    return [
        {**panel, "gridPos": {"x": n % columns * width, "y": top + n // columns * height, "w": width, "h": height}}
        for n, panel in enumerate(panels)
    ]


def _stat(title: str, query: str, legend: str, *, bad_below: int = 0, bad_from: int = 0) -> dict[str, Any]:
    """Return a Grafana stat panel: red below ``bad_below`` (shown as yes or no), or else red from ``bad_from``."""
    first, then, at = (BAD, GOOD, bad_below) if bad_below else (GOOD, BAD, bad_from)
    steps = [{"color": first, "value": None}, {"color": then, "value": at}]
    words = {"0": {"text": "no"}, "1": {"text": "yes"}} if bad_below else {}
    defaults = {
        "thresholds": {"mode": "absolute", "steps": steps},
        "mappings": [{"type": "value", "options": words}] if words else [],
    }
    options = {"colorMode": "background", "reduceOptions": {"calcs": ["lastNotNull"]}, "textMode": "value_and_name"}
    return {**_panel("stat", title, query, legend), "options": options, "fieldConfig": {"defaults": defaults}}


def _lines(title: str, query: str, legend: str, unit: str) -> dict[str, Any]:
    """Return a Grafana time series panel that draws a Prometheus query as steps."""
    defaults = {"unit": unit, "min": 0, "custom": {"lineInterpolation": "stepAfter", "fillOpacity": 10}}
    return {**_panel("timeseries", title, query, legend), "fieldConfig": {"defaults": defaults}}


def _panel(kind: str, title: str, query: str, legend: str) -> dict[str, Any]:
    """Return a Grafana panel of the type ``kind`` with one Prometheus query."""
    target = {"refId": "A", "expr": query, "legendFormat": legend, "datasource": SOURCE}
    return {"type": kind, "title": title, "datasource": SOURCE, "targets": [target]}
