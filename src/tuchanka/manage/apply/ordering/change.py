"""What the functions that order the steps know about a change. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from tuchanka.manage.apply.planning.membership import narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.topology.differ import KeyChange, find_key_changes
from tuchanka.topology.types import Cluster, Topology


@dataclass(frozen=True)
class TopologyChange:
    """A ``plan`` for the ``desired`` topology, and those of its differences that are to be removed (``taken``).

    ``earlier`` has the topology that was applied last, and then those of unfinished changes.
    """

    plan: Plan
    desired: Topology
    earlier: Sequence[Topology]
    taken: tuple[Difference, ...] = ()

    @property
    def applied(self) -> Topology:
        """The topology that was applied last."""
        return self.earlier[0]

    @property
    def has_unfinished_change(self) -> bool:
        """Whether an earlier ``apply`` was interrupted or has failed."""
        return len(self.earlier) > 1

    @cached_property
    def left(self) -> tuple[Difference, ...]:
        """The plan's differences that ``apply`` leaves in place."""
        return tuple(difference for difference in self.plan.differences if difference not in self.taken)

    @cached_property
    def stable(self) -> Topology:
        """The desired topology without the nodes, instances and VIPs that the change adds or removes."""
        return narrow_to_stable_part(self.desired, self.earlier)

    @cached_property
    def changed_keys(self) -> list[KeyChange]:
        """The keys in which the desired topology differs from any earlier topology."""
        return [key for topology in self.earlier for key in find_key_changes(topology, self.desired)]

    @cached_property
    def running_clusters(self) -> tuple[Cluster, ...]:
        """The desired topology's clusters that have been created."""
        uncreated = {*self.plan.new, *self.plan.idle}
        return tuple(cluster for cluster in self.desired.clusters if cluster.name not in uncreated)
