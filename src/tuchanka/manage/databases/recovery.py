"""Keeps applications out of a new instance whose data a recovery from the archive may be about to replace."""

from tuchanka.base.runner import Runner
from tuchanka.manage.databases.model import Situation
from tuchanka.node.archive.contents import info, require_archive
from tuchanka.node.archive.owner import find_write_obstacle
from tuchanka.topology.types import Topology

WITHHELD = "no declared database or role is created"


async def explain_withholding(primary: Runner, topology: Topology, situation: Situation) -> str:
    """Return "why; what to do" if the instance must get no declared database or role yet, or else "".

    It must get none while it may not write to its archive. The archive is not asked once the server has an
    established role, so an outage of the storage delays no later change, such as that of a leaked password.

    Raises:
        DeploymentError: the archive can't be read (``archive-unreadable``).
    """
    instance = situation.instance
    is_established = not situation.former_roles.keys().isdisjoint(situation.catalog.roles)
    if is_established or not (topology.archive and instance.archive and instance.roles):
        return ""
    with require_archive(primary.name, instance.name):
        catalogue = await info(primary, instance.name)
        obstacle = await find_write_obstacle(primary, instance.name, instance.port, instance.postgresql, catalogue)
    cluster = topology.cluster_with_instance(instance.name).name
    return obstacle and f"{WITHHELD} and {obstacle.replace('restore CLUSTER', f'restore {cluster}')}"
