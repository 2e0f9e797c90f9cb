"""The applications' databases and roles: ``catalog`` reads, ``comparison`` decides, ``establishing`` acts."""
