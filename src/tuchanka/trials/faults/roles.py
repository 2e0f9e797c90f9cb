"""The roles that a fault aims at. No probe waits for a slow node during a fault, so a late answer is asked again."""

from collections.abc import Mapping

from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.unknowns import ANSWER_S
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


async def read_known_roles(deployment: Deployment, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
    """Return node → role as soon as no role is unknown, or raise ``DeadlineExceeded``."""

    async def read_once() -> Mapping[str, str] | None:
        roles = await stack_of(cluster).read_roles(deployment, cluster, instance)
        return None if "unknown" in roles.values() else roles

    return await wait_until(read_once, deadline_s=ANSWER_S, interval_s=1, what=f"the roles of {instance.name}")
