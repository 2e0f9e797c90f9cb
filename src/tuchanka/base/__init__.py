"""The small modules that every package may use, on this host and on the nodes."""
