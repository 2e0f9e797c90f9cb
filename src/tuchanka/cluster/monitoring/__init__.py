"""Monitoring of running clusters: the metrics endpoint, Prometheus rules and the Grafana dashboard."""
