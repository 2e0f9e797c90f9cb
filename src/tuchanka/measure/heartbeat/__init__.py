"""The recorder: a process that writes, reads and probes each node's role ten times a second."""
