"""A workload of concurrent transactions, which records the history that ``anomalies`` checks."""
