"""What a replica needs of its cluster and of the archive. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.types import DAY_S, Topology

LEAST_VERSION, LONGEST_DELAY_S = 15, 24 * DAY_S
"""The second is the limit of ``recovery_min_apply_delay``."""


def check_replicas(topology: Topology) -> Iterator[Problem]:
    """Yield the errors in the replicas' tables."""
    for cluster, replica in (topology.find_replica(replica.name) for replica in topology.replicas):
        key, archive = f"clusters.{cluster.name}.replicas.{replica.name}", topology.archive
        if any(instance.postgresql < LEAST_VERSION for instance in cluster.instances):
            yield Problem(key, f"a replica needs PostgreSQL {LEAST_VERSION}", "upgrade the instances first")
        if not replica.delay_s:
            continue
        if replica.promotable:
            what = "a delayed replica lacks the latest commits, so it can't take over the service"
            yield Problem(f"{key}.promotable", what, "remove promotable or delay")
        if not (archive and all(instance.archive for instance in cluster.instances)):
            what = "a delayed replica reads its WAL from the archive"
            yield Problem(f"{key}.delay", what, "archive every instance of the cluster")
        elif replica.delay_s >= min(archive.keep_s, LONGEST_DELAY_S):
            what = f"is not below both archive.keep and {LONGEST_DELAY_S // DAY_S} days"
            yield Problem(f"{key}.delay", what, "shorten the delay")
