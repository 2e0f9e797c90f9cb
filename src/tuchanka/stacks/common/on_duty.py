"""What people on duty would be told of a cluster now."""

from collections.abc import Sequence

from tuchanka.cluster.alarms import COUNTED_ALARMS, judge_alarms, measure_cluster
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.service_health import around
from tuchanka.cluster.deployment.service_health import problems as of_services
from tuchanka.cluster.health import problems
from tuchanka.cluster.links import find_link_problems
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster


async def alarms(
    deployment: Deployment, cluster: Cluster, state: ClusterState
) -> tuple[Sequence[str], Sequence[str]]:
    """Return the active alarms and the problems that a trial judges; a lost node isn't asked about its services.

    Advisory findings, such as a certificate that expires soon, are left out of both: no repair would end them.
    A faulty link counts, because a fault can cause that.
    """
    away = {node.name for node in state.nodes if not node.online}
    services = await of_services(deployment, (name for name in around(deployment, cluster) if name not in away))
    wrong = (*problems(state, cluster), *(line for lines in services.values() for line in lines))
    wrong += tuple(finding.text for finding in find_link_problems(state, cluster))
    found = [
        alarm
        for alarm in judge_alarms(measure_cluster(cluster, state, services))
        if alarm.alarm.name not in {*COUNTED_ALARMS, "ChecksLate"}
    ]
    return [f"{one.alarm.name} ({one.about})" for one in found if one.on], wrong
