"""Measures any PostgreSQL behind a connection string: no lab, no topology, no root."""
