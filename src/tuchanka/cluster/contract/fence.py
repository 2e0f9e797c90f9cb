"""How a stack tests fencing devices, and fences a node on request."""

from dataclasses import dataclass
from typing import Literal, Protocol

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.measure.events.journal import Fencing
from tuchanka.topology.failover import FencingDevice
from tuchanka.topology.types import Cluster


@dataclass(frozen=True, slots=True)
class DeviceAnswer:
    """A fencing device's answer to the node ``by``: ``on``, ``off``, or empty with the reason in ``problem``."""

    by: str
    says: Literal["on", "off", ""]
    seconds: float
    problem: str


@dataclass(frozen=True, slots=True)
class FencingPlan:
    """A permitted fencing: the node that requests it, and the instances that lose their primary."""

    by: str
    primaries: tuple[str, ...]


class Fencer(Protocol):
    """The part of a stack that fences a node on request."""

    def plan(self, state: ClusterState, cluster: Cluster, node: str) -> FencingPlan:
        """Return how the node would be fenced; refuse if the cluster could not keep serving."""

    async def ask_device(
        self, deployment: Deployment, cluster: Cluster, device: FencingDevice
    ) -> tuple[DeviceAnswer, ...]:
        """Query the state of a node's fencing device from every other node that is online."""

    async def fence(
        self,
        deployment: Deployment,
        cluster: Cluster,
        node: str,
        by: str,
        note: Note,
        known: tuple[Fencing, ...] = (),
    ) -> Fencing | None:
        """Fence the node, and return the fencing that the journals show in addition to the ``known`` fencings."""
