"""A deployment's state folder: the applied topology, the lock, and the secrets."""
