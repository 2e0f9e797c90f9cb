"""Finds what machines lack beside rendered files: the topology's requirements, data, and the witness's trust."""

from collections.abc import Collection, Mapping

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.manage.apply.planning.model import Difference, Unseen
from tuchanka.manage.apply.planning.observe import Observed
from tuchanka.manage.install.supplies import find_unmet
from tuchanka.topology.types import Cluster, Topology


async def find_lacks(
    deployment: Deployment, stable: Topology, observed: Mapping[str, Observed], uncreated: Collection[str]
) -> tuple[list[Difference], list[Unseen]]:
    """Return the missing packages, locales, files, data and witness certificates, and what could not be checked.

    Data and certificates are checked only in the clusters that are not ``uncreated``, and only for the members in
    ``stable``: the topology without what the change adds or removes.
    """
    lacks, unseen = list[Difference](), []
    running = {cluster.name: cluster for cluster in stable.clusters if cluster.name not in uncreated}
    for cluster in deployment.topology.clusters:
        comparisons = [
            _compare_requirements(deployment, node.name) for node in cluster.nodes if node.name in observed
        ]
        if cluster.name in running:
            lacks += list_lost_data(running[cluster.name], observed)
            if all(name in observed for name in needed_by(stable, [running[cluster.name]])):
                comparisons.append(_compare_trust(deployment, running[cluster.name]))
        try:
            lacks += (difference for differences in await together(*comparisons) for difference in differences)
        except (MachineError, DeadlineExceeded) as error:
            unseen.append(Unseen(cluster.name, f"the requirements and certificates of {cluster.name}: {error}"))
    return lacks, unseen


def list_lost_data(cluster: Cluster, observed: Mapping[str, Observed]) -> list[Difference]:
    """Return a difference for each observed node that lacks the data directory of one of its instances. Pure."""
    return [
        Difference(node, "data", f"the data of {instance.name}", "lost", "nothing")
        for instance in cluster.instances
        for node in instance.nodes
        if node in observed and instance.name in observed[node].without_data
    ]


async def _compare_requirements(deployment: Deployment, node: str) -> list[Difference]:
    """Return a difference for each package, locale and file that the topology requires and the node lacks."""
    unmet = await find_unmet(deployment.topology, deployment.machine(node))
    subjects = (
        *(f"the package {name}" for name in unmet.packages),
        *(f"the locale {name}" for name in unmet.locales),
        *(f"the file {path}" for path in unmet.files),
    )
    return [Difference(node, "requirement", subject, "required", "nothing", asked=True) for subject in subjects]


async def _compare_trust(deployment: Deployment, cluster: Cluster) -> list[Difference]:
    """Return a difference if the cluster's nodes do not trust the certificates of its witness."""
    witness = deployment.topology.witness
    if not (cluster.witness and witness) or await configuration_of(cluster).is_witness_trusted(deployment, cluster):
        return []
    return [Difference(cluster.name, "trust", f"the certificates of {witness.name}", "lost", "qdevice")]
