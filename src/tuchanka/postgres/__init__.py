"""One PostgreSQL server, regardless of its cluster: its programs, data directory, log and configuration."""
