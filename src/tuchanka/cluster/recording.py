"""Records what tuchanka has last put on a cluster: the shared configuration, such as the CIB, and the nodes' files.

By these records a plan tells tuchanka's own values from an administrator's changes.
"""

from pathlib import Path

from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import record_matching
from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.types import Cluster


def _locate_record(cluster: str) -> Record[dict[str, str]]:
    """Return the state folder's file for the CIB or DCS configuration that tuchanka last wrote for the cluster."""
    return Record(f"shared-{cluster}.json", dict[str, str])


def read_shared_record(folder: Path, cluster: str) -> dict[str, str] | None:
    """Return key → value of the shared configuration that was last written; ``None`` if there is no record."""
    return _locate_record(cluster).read(folder)


async def record_shared(deployment: Deployment, cluster: Cluster) -> None:
    """Record the CIB or DCS configuration that this version renders for a running cluster, to detect drift."""
    rendered = await configuration_of(cluster).render_shared(
        deployment, deployment.topology, cluster, cluster.nodes[-1].name
    )
    _locate_record(cluster.name).write(deployment.path, dict(rendered))


async def record_nodes(deployment: Deployment, cluster: Cluster) -> None:
    """Record the files that an upgrade or a move has put on the nodes, so that a later version may replace them.

    Those of a node that can't be reached need ``apply --take-over`` then.
    """
    await apart(
        *(record_matching(node, machine_files(deployment.topology, node.name)) for node in deployment.nodes(cluster))
    )
