"""A writable copy of an instance on a server outside the deployment, made from the archive."""
