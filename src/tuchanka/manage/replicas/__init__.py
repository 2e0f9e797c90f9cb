"""Installs, restores and detaches the replicas outside the failover set."""
