"""What an upgrade asks of a stack: to let go of a cluster, and to take it up again as it is then."""

from typing import Literal

from tuchanka.cluster.contract.stack import Reconfigurer, require
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster


def reconfigurer_of(lab: Deployment, cluster: Cluster) -> Reconfigurer:
    """Return what lets the cluster's stack take over other servers and VIPs.

    Raises:
        LabError: it can't.
    """
    return require(lab.stack_of(cluster).reconfigurer, cluster)


async def set_maintenance(lab: Deployment, cluster: Cluster, mode: Literal["on", "off"], note: Note) -> ClusterState:
    """Begin or end the maintenance, as a part of another step."""
    work = await lab.stack_of(cluster).set_maintenance(lab, cluster, mode)
    return await work(note)
