"""What an upgrade asks of a stack: to let go of a cluster, and to take it up again as it is then."""

from typing import Literal

from tuchanka.cluster.contract.operate import Reconfigurer
from tuchanka.cluster.contract.stack import require_part, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster


def reconfigurer_of(cluster: Cluster) -> Reconfigurer:
    """Return the part of the cluster's stack (Pacemaker or Patroni) that adopts a new major version or other VIPs.

    Raises ``DeploymentError`` if the stack has none.
    """
    return require_part(stack_of(cluster).reconfigurer, cluster)


async def set_maintenance(
    deployment: Deployment, cluster: Cluster, mode: Literal["on", "off"], note: Note
) -> ClusterState:
    """Turn a cluster's maintenance mode on or off, and return its state then; ``note`` gets progress messages."""
    work = await stack_of(cluster).set_maintenance(deployment, cluster, mode)
    return await work(note)
