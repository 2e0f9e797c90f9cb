"""Reads a running Pacemaker cluster: its state, its failover readiness, and the journals."""
