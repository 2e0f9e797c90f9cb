"""Replicas outside the failover set: their keeper, and the watch that the nodes keep on them."""
