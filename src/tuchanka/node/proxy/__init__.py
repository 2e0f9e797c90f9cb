"""Controls the HAProxy and PgBouncer of a proxy machine."""
