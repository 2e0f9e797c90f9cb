"""Grafana's dashboard: the state of every cluster at a glance, its workload, and its history. Pure."""

from typing import Any

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
GOOD, BAD = "green", "red"
WIDTH = 24
OF_CLUSTER = 'cluster=~"$cluster"'
ACTIVE_TIME, POOL_WAITS = "pg_stat_database_active_time_seconds_total", "pgbouncer_pools_client_waiting_connections"


def dashboard() -> dict[str, Any]:
    """Return the Grafana dashboard as importable JSON data; its Prometheus source and clusters are variables."""
    of_cluster = _select("")
    online = f"max by (cluster, node) (tuchanka_node_online{of_cluster})"  # each node serves the whole cluster
    stats = [
        _stat("Healthy", f"min by (cluster) (tuchanka_cluster_healthy{of_cluster})", "{{cluster}}", bad_below=1),
        _stat("Quorum", f"min by (cluster) (tuchanka_cluster_quorate{of_cluster})", "{{cluster}}", bad_below=1),
        _stat("Standbys missing", _instances("tuchanka_instance_standbys_missing"), "{{name}}", bad_from=1),
    ]
    lines = [
        _lines("Primaries", _instances("tuchanka_instance_primaries"), "{{name}}", "none"),
        _lines("Nodes that take part", f"sum by (cluster) ({online})", "{{cluster}}", "none"),
        _lines("WAL that standbys lack", _instances("tuchanka_instance_lag_bytes"), "{{name}}", "bytes"),
        _lines("WAL to be archived", _instances("tuchanka_instance_waiting_bytes"), "{{name}}", "bytes"),
        _lines("Failures counted", f"max by (node) (tuchanka_node_failures{of_cluster})", "{{node}}", "none"),
        _lines("Jobs failed or missed", _instances("tuchanka_instance_jobs_stuck"), "{{name}}", "none"),
        _lines("Age of the last backup", _instances("tuchanka_archive_backup_age_seconds"), "{{name}}", "s"),
        _lines("Age of the last test restore", _instances("tuchanka_archive_restore_age_seconds"), "{{name}}", "s"),
    ]
    graphs = [*_list_workload_panels(), *lines]
    panels = [*_placed(stats, columns=3, height=5, top=0), *_placed(graphs, columns=2, height=8, top=5)]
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


def _list_workload_panels() -> list[dict[str, Any]]:
    """Return the panels for the exporters' metrics."""
    commits, rollbacks = (_sum_on_nodes(_rate(f"pg_stat_database_xact_{end}")) for end in ("commit", "rollback"))
    transactions, active_s = f"({commits} + {rollbacks})", _sum_on_nodes(_rate(ACTIVE_TIME))
    connections = _sum_on_nodes(_select("pg_stat_database_numbackends"))
    waiting = _select("pg_stat_activity_count", 'wait_event_type="Lock"')
    size = _select("pg_database_size_bytes", 'datname!~"template[01]"')
    on_node, of_database = "{{name}} on {{node}}", "{{name}}: {{datname}}"
    return [
        _lines("Transactions", transactions, on_node, "ops"),
        _lines("Active time per transaction", f"{active_s} / ({transactions} > 0)", on_node, "s"),
        _lines("Connections", connections, on_node, "none"),
        _lines("Clients that wait for a pool", _sum_on_nodes(_select(POOL_WAITS)), on_node, "none"),
        _lines("Locks", _sum_on_nodes(_select("pg_locks_count")), on_node, "none"),
        _lines("Sessions that wait for a lock", f"{_sum_on_nodes(waiting)} or 0 * {connections}", on_node, "none"),
        _lines(
            "Largest databases", f"topk(10, max by (cluster, name, datname) ({_name(size)}))", of_database, "bytes"
        ),
        _lines("Deadlocks", _sum_on_nodes(_rate("pg_stat_database_deadlocks")), on_node, "ops"),
    ]


def _select(metric: str, *matchers: str) -> str:
    return f"{metric}{{{','.join((OF_CLUSTER, *matchers))}}}"


def _rate(counter: str) -> str:
    return f"rate({_select(counter)}[$__rate_interval])"


def _sum_on_nodes(query: str) -> str:
    """Return the query's sum for each instance on each node, which counts once although every node serves it."""
    return f"max by (cluster, name, node) (sum by (cluster, name, node, seen_by) ({_name(query)}))"


def _instances(metric: str) -> str:
    """Return the PromQL query for a metric of instances, with the instance in the label ``name``."""
    return f"max by (cluster, name) ({_name(_select(metric))})"


def _name(query: str) -> str:
    """Return the query with the PostgreSQL instance in the label ``name``.

    Prometheus has a label ``instance`` of its own, the address that it reads. Without ``honor_labels`` ours is called
    ``exported_instance`` there.
    """
    ours = f'label_replace({query}, "name", "$1", "instance", "(.*)")'
    return f'label_replace({ours}, "name", "$1", "exported_instance", "(.+)")'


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
    target = {"refId": "A", "expr": query, "legendFormat": legend, "datasource": SOURCE}
    return {"type": kind, "title": title, "datasource": SOURCE, "targets": [target]}
