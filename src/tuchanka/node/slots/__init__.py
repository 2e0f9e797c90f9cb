"""The work of slot-guard on logical replication slots and their consumers."""
