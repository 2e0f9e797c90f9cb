"""Moves the witness's membership in etcd to another machine. etcd never admits a removed member's ID again."""

from collections.abc import Awaitable, Callable

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.services.base import ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE
from tuchanka.stacks.patroni import members
from tuchanka.stacks.patroni.render import etcd_files
from tuchanka.topology.types import Cluster


async def move_vote(
    deployment: Deployment, cluster: Cluster, witness: Node, write_voters: Callable[[], Awaitable[None]]
) -> None:
    """Add the topology's witness to etcd, and remove the former witness."""
    await write_voters()
    await members.regroup(deployment, cluster, (), ())
    await witness.run(["sync", "--file-system", "/etc"])


async def dismiss_witness(deployment: Deployment, witness: Node) -> None:
    """Stop etcd on a former witness, and remove its data, its configuration and its key."""
    await members.end_etcd(witness)
    files = etcd_files(deployment.topology, witness.name)
    await witness.run(["rm", "-f", ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE, *files])
