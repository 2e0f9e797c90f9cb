"""Measurement of any PostgreSQL server: the client, the heartbeat, the recorded events and their analysis."""
