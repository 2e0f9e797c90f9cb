"""HAProxy and PgBouncer on machines beside the clusters, which lead clients to the primaries."""
