"""SQL expressions that clients, commands and nodes share."""

TIMELINE = "('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int"
"""A primary's timeline. The control file learns of a promotion only with the next checkpoint."""
