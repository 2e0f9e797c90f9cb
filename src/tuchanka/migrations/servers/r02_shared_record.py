"""Infers the record of a cluster's shared configuration, which the first versions did not keep."""

from collections.abc import Mapping

from tuchanka.topology.types import Cluster, Topology


def infer_shared_record(topology: Topology, cluster: Cluster, rendered: Mapping[str, str]) -> Mapping[str, str]:
    """Return the cluster-wide settings that an old cluster, which has no record of them, must have been given.

    They are today's ``rendered`` settings, except for the promote timeout of tuchanka's own Pacemaker agent.
    """
    if cluster.stack != "pacemaker" or topology.helpers.stock:
        return rendered
    from tuchanka.stacks.pacemaker.timing.derive import timing_of  # noqa: PLC0415 - a stack is loaded only if used

    timing = timing_of(topology, cluster)
    operation = f"interval=0s timeout={max(timing.promote_timeout_s, timing.busy_timeout_s)}s"
    return {**rendered, **{f"resource {instance.name} op promote": operation for instance in cluster.instances}}
