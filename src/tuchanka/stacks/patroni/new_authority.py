"""Restarts the programs that read the trusted CAs only at their start. Patroni reads them for each connection."""

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.stacks.patroni.etcd_restart import RESTART_S, restart_functions, wait_for_members
from tuchanka.stacks.patroni.names import members
from tuchanka.topology.types import Cluster

RESTART_CLIENTS = ("systemctl", "try-restart", "vip-manager@*.service", "patroni-http@*.service")


async def take_authority(deployment: Deployment, cluster: Cluster) -> None:
    """Restart etcd's clients, then each member, to load new CAs; etcd may refuse the clients' old certificates."""
    voters = members(deployment.topology, cluster)
    await wait_for_members(deployment, voters)
    for node in deployment.nodes(cluster):
        await node.run(RESTART_CLIENTS)
    for voter in voters:
        script = f"{restart_functions()}hand_over_lead; restart_etcd"
        await run_to_its_end(deployment.machine(voter.name), "restart of etcd", script, [], RESTART_S)
        await wait_for_members(deployment, voters)
