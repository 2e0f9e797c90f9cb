"""Records what tuchanka has last put on a cluster: the shared configuration, such as the CIB, and the nodes' files.

By these records a plan tells what an earlier version of tuchanka has written from what an administrator has.
"""

import json
from pathlib import Path

from tuchanka.base.files import write_atomically
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import record_matching
from tuchanka.topology.types import Cluster


def _file(folder: Path, cluster: str) -> Path:
    return folder / f"shared-{cluster}.json"


def read_shared_record(folder: Path, cluster: str) -> dict[str, str] | None:
    """Return key → value; ``None`` for a cluster whose version kept no record."""
    file = _file(folder, cluster)
    return dict(json.loads(file.read_text(encoding="utf-8"))) if file.exists() else None


async def record_shared(deployment: Deployment, cluster: Cluster) -> None:
    """Record what this version renders for the cluster, whose nodes run."""
    rendered = await configuration_of(cluster).render_shared(
        deployment, deployment.topology, cluster, cluster.nodes[-1].name
    )
    write_atomically(_file(deployment.path, cluster.name), json.dumps(dict(rendered)))


async def record_nodes(deployment: Deployment, cluster: Cluster) -> None:
    """Record the files that an upgrade or a move has put on the nodes, so that a later version may replace them.

    Those of a node that can't be reached need ``apply --take-over`` then.
    """
    await apart(
        *(record_matching(node, machine_files(deployment.topology, node.name)) for node in deployment.nodes(cluster))
    )
