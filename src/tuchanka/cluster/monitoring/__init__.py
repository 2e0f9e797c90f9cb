"""Live clusters for monitoring: figures, alarms, and the files that Prometheus and Grafana import."""
