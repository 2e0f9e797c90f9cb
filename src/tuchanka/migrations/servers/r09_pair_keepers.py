"""Finds the pairs that cannot be updated one node after the other. Pure.

Their keepers send no epoch, so a keeper of this version ignores their announcements and answers. No commit would be
lost between two such keepers, but the pair could not fail over.
"""

from collections.abc import Mapping

from tuchanka.cluster.deployment.revision import Stamp
from tuchanka.topology.types import Cluster

FIRST_WITH_EPOCHS = 9


def needs_pause(cluster: Cluster, stamps: Mapping[str, Stamp]) -> bool:
    """Say whether a synchronous pair can't be updated node by node, because a node's version (``stamps``) is too old.

    Such a node's messages lack the epoch counter, so its updated peer ignores them, and no failover is possible.
    """
    revisions = [stamps[node.name].revision for node in cluster.nodes if node.name in stamps]
    has_pair = any(instance.is_pair for instance in cluster.instances)
    return has_pair and any(revision < FIRST_WITH_EPOCHS for revision in revisions)
