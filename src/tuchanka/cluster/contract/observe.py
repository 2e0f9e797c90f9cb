"""How a stack reports the state of a cluster."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.node.events.rules import EventRule
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology


class Observer(Protocol):
    """The members of a stack that read the state of a cluster, and change nothing."""

    @property
    def event_rules(self) -> Sequence[EventRule]:
        """The patterns that turn log lines of the stack's programs into events, or into steps of a failover."""

    async def observe(self, deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> ClusterState:
        """Return the state of the cluster, read from all nodes at once.

        With ``thorough``, also check whether each copy could take over, which takes the nodes some time.
        """

    def join_kept_reports(
        self, topology: Topology, cluster: Cluster, texts: Mapping[str, str]
    ) -> ClusterState | None:
        """Return the cluster's state from ``texts``, node → the last report that its monitor has stored.

        Return ``None`` if a probe has timed out, or if only the reports' ages may put a standby ahead of its primary.
        """

    async def read_roles(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return node → role (``primary``, ``standby``, ``stopped``) of each copy of the instance."""

    async def read_alarms(self, deployment: Deployment, cluster: Cluster) -> tuple[Sequence[str], Sequence[str]]:
        """Return the active alarms, and all problems of the cluster and of its services."""

    async def is_lost(self, deployment: Deployment, cluster: Cluster, node: str) -> bool:
        """Say whether the cluster has dealt with the loss of a node: it is fenced, and the rest has quorum."""

    async def wait_healthy(self, deployment: Deployment, cluster: Cluster, note: Note) -> ClusterState:
        """Wait until the cluster is healthy, or raise ``DeadlineExceeded``; it and ``note`` say what is missing."""
