"""A load beside the heartbeat: many clients' transactions, in a process of its own."""
