"""What people on duty would be told of a cluster now."""

from collections.abc import Sequence

from tuchanka.cluster.alarms import COUNTED_ALARMS, judge_alarms, measure_cluster
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.health import list_problems, list_service_findings
from tuchanka.cluster.links import find_link_problems
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster


async def alarms(
    deployment: Deployment, cluster: Cluster, state: ClusterState
) -> tuple[Sequence[str], Sequence[str]]:
    """Return the names of a cluster's active alarms, and the texts of its problems; lost nodes are not asked.

    Advisory findings, such as a certificate that expires soon, are left out of both: no repair would end them.
    A faulty link counts, because a fault can cause that.
    """
    offline = {node.name for node in state.nodes if not node.online}
    machines = (name for name in service_health.around(deployment, cluster) if name not in offline)
    services = await service_health.problems(deployment, machines)
    findings = (*list_problems(state, cluster), *list_service_findings(services), *find_link_problems(state, cluster))
    active = (judged for judged in judge_alarms(measure_cluster(cluster, state, services)) if judged.on)
    ignored_alarms = {*COUNTED_ALARMS, "ChecksLate"}
    names = [f"{judged.alarm.name} ({judged.about})" for judged in active if judged.alarm.name not in ignored_alarms]
    return names, tuple(finding.text for finding in findings)
