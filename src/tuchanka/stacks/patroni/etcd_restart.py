"""Restarts one member of etcd after the other, and waits for all members in between."""

from collections.abc import Sequence
from importlib import resources

from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, ETCDCTL, Member, members
from tuchanka.stacks.patroni.render import PACKAGE
from tuchanka.topology.types import Cluster

RESTART_S, HEALTHY_S = 180.0, 90.0
RESTART_CLIENTS = ("systemctl", "try-restart", "vip-manager@*.service", "patroni-http@*.service")
"""These programs read the trusted CAs only at their start. Patroni reads them for each connection."""


def restart_functions() -> str:
    """Return the beginning of a shell script that may call the functions of restart_etcd.sh."""
    return AS_ETCD_CLIENT + resources.files(PACKAGE).joinpath("restart_etcd.sh").read_text(encoding="utf-8")


async def wait_for_members(deployment: Deployment, voters: Sequence[Member]) -> None:
    """Wait until each member of etcd is healthy."""
    ailing: list[str] = []

    async def are_healthy() -> bool:
        asked = (
            deployment.machine(member.name).run([*ETCDCTL, "endpoint", "health"], check=False) for member in voters
        )
        ailing[:] = (member.name for member, done in zip(voters, await together(*asked), strict=True) if done.status)
        return not ailing

    await wait_until(
        are_healthy,
        deadline_s=HEALTHY_S,
        interval_s=0.5,
        what="all members of etcd",
        why_not=lambda: f"etcd on {', '.join(ailing)} is not healthy",
        hint="run 'tuchanka restore CLUSTER', then apply again",
    )


async def take_authority(deployment: Deployment, cluster: Cluster) -> None:
    """Restart etcd's clients, then each member in turn, so that they trust the CAs that are new in their files.

    The clients go first, because etcd may refuse their old certificates.
    """
    voters = members(deployment.topology, cluster)
    await wait_for_members(deployment, voters)
    for node in deployment.nodes(cluster):
        await node.run(RESTART_CLIENTS)
    for voter in voters:
        script = f"{restart_functions()}hand_over_lead; restart_etcd"
        await run_to_its_end(deployment.machine(voter.name), "restart of etcd", script, [], RESTART_S)
        await wait_for_members(deployment, voters)
