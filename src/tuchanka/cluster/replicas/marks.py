"""The marks that keep a cluster and its replicas from both serving, and a replica from discarding the only copy."""

import uuid
from collections.abc import Collection

from tuchanka.base.certificates import share_certificate
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.authorities import read_all_authorities
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.replicas.keepers import find_silence, read_mark, read_reports, write_mark
from tuchanka.machines.base import Node
from tuchanka.node.replica import files
from tuchanka.topology.types import Cluster

DETACHED = "/var/lib/detached-replica"
"""The directory that outlives the installation on a detached replica."""
OLD_AUTHORITY = f"{DETACHED}/superseded.pem"
"""The CA of the superseded deployment, which identifies that deployment. It is written before the promotion."""
HERALD_UNIT = "detached-replica.service"
FORGET = f"""\
[ -e {DETACHED} ] || exit 0
[ ! -e /etc/systemd/system/{HERALD_UNIT} ] || systemctl disable --quiet --now {HERALD_UNIT}
rm -rf /etc/systemd/system/{HERALD_UNIT} {DETACHED}
"""


async def list_answering(machines: tuple[Node, ...]) -> list[Node]:
    """Return the machines that answer soon."""
    silences = await together(*map(find_silence, machines))
    return [machine for machine, silence in zip(machines, silences, strict=True) if not silence]


def list_successors(deployment: Deployment, cluster: Cluster) -> tuple[Node, ...]:
    """Return the replicas that may take the cluster's place; after a disaster, they need not be promotable."""
    return tuple(deployment.machine(replica.name) for replica in cluster.replicas if not replica.delay_s)


async def permit_start(deployment: Deployment, cluster: Cluster) -> list[str]:
    """Refuse an administrator's start beside a detached replica, and cancel a detach that has not promoted yet.

    Return the promotable replicas that do not answer.
    """
    successors = list_successors(deployment, cluster)
    if not (successors and deployment.topology.environment.shares_state):
        return []
    state = await stack_of(cluster).observe(deployment, cluster)
    nodes = [deployment.machine(node.name) for node in state.nodes if not node.silent]
    marked = {*await together(*(read_mark(node, files.SUPERSEDED) for node in nodes))} - {""}
    if not marked and all(instance.writable_primary for instance in state.instances):
        return []
    answering, own = await list_answering(successors), read_all_authorities(deployment.folder, deployment.topology)
    for replica in answering:
        is_detached = share_certificate(await read_mark(replica, OLD_AUTHORITY), own)
        if is_detached or (replica.name in marked and not await read_mark(replica, files.DETACHING)):
            await together(*(write_mark(node, files.SUPERSEDED, replica.name) for node in nodes))
            what = f"the detached replica {replica.name} has taken its place"
            hint = "see docs/emergencies.md#both-nodes-are-lost"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="superseded")
    for name in marked - {replica.name for replica in answering}:
        hint = f"if {name} is off for good, remove {files.SUPERSEDED} on each node"
        what = f"{name} does not answer, and may have taken this cluster's place"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="superseded")
    for machine in (*nodes, *answering):  # the replica's mark goes last, since it proves that it is not promoted
        await machine.run(["rm", "-f", files.SUPERSEDED, files.DETACHING])
    silent = {replica.name for replica in successors if replica not in answering}
    return [replica.name for replica in cluster.replicas if replica.promotable and replica.name in silent]


async def mark_forced_start(deployment: Deployment, cluster: Cluster, away: Collection[str]) -> None:
    """Tell the replicas, also those that return later, that the next timeline may lack acknowledged commits.

    Only the nodes that stay ``away`` may miss the mark. Data that a recovery has set aside may be put back.
    """
    if not cluster.replicas:
        return
    token, nodes = uuid.uuid4().hex, deployment.nodes(cluster)
    starting = [node for node in nodes if node.name not in away]
    for node in starting + await list_answering(tuple(node for node in nodes if node.name in away)):
        for data in (path for instance in cluster.instances for path in (instance.paths.data, instance.paths.old)):
            if await read_mark(node, f"{data}/PG_VERSION", user="postgres"):
                await write_mark(node, f"{data}/{files.FORCED}", token, user="postgres")


async def describe_replicas(deployment: Deployment, cluster: Cluster) -> list[str]:
    """Say how far each streaming replica is, for an administrator who is about to accept a loss."""
    names = [replica.name for replica in cluster.replicas if not replica.delay_s]
    return [
        f"the replica {report.replica} may have later commits of {report.instance}, which it then keeps: "
        + (f"its WAL ends at {report.replayed}" if report.replayed else report.reason)
        for reports in await together(*(read_reports(deployment, name) for name in names))
        for report in reports
    ]
