"""Infers the record of a cluster's shared configuration, which the first versions did not keep."""

from collections.abc import Mapping

from tuchanka.topology.types import Cluster, Topology


def infer_shared_record(topology: Topology, cluster: Cluster, rendered: Mapping[str, str]) -> Mapping[str, str]:
    """Return the shared configuration that a cluster without a record of it was given, from today's ``rendered`` one.

    Only one value differs: with its own agent, Pacemaker gave a promotion no longer than ``busy_timeout_s``.
    """
    if cluster.stack != "pacemaker" or topology.helpers.stock:
        return rendered
    from tuchanka.stacks.pacemaker.timing.derive import timing_of  # noqa: PLC0415 - a stack is loaded only if used

    timing = timing_of(topology, cluster)
    operation = f"interval=0s timeout={max(timing.promote_timeout_s, timing.busy_timeout_s)}s"
    return {**rendered, **{f"resource {instance.name} op promote": operation for instance in cluster.instances}}
