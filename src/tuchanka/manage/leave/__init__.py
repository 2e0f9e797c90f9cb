"""Ends a deployment on servers: its primaries become plain PostgreSQL services, and tuchanka's files are removed."""
