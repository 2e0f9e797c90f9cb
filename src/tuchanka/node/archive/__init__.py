"""Archives and fetches WAL, and takes the scheduled backups."""
