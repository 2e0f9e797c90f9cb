"""What a cluster needs for a fault to be tried on it, and whether it serves without some of its nodes. Pure."""

from collections.abc import Collection

from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.fault import Target

# For ``Fault.unfit``: why it can't be tried, empty where it can


def several_sites(cluster: Cluster) -> str:
    """Return why a cluster can't be split."""
    return "" if len({node.site for node in cluster.nodes}) > 1 else f"all of {cluster.name} is in one site"


def needs_witness(cluster: Cluster) -> str:
    """Return why a cluster can't lose its witness."""
    return "" if cluster.witness else f"{cluster.name} has no witness"


def needs_standby(cluster: Cluster) -> str:
    """Return why a cluster has no standby to lose, or to move to."""
    has_standby = any(len(instance.nodes) > 1 for instance in cluster.instances)
    return "" if has_standby else f"{cluster.name} has no standby"


def three_nodes(cluster: Cluster) -> str:
    """Return why no two nodes of a cluster can have a third that sees both."""
    return "" if len(cluster.nodes) > 2 else f"{cluster.name} has no third node"


def fenced_by_bmcs(cluster: Cluster) -> str:
    """Return why no BMC of the lab can fail a cluster."""
    by_bmc = cluster.fencing.device and all(node.bmc for node in cluster.nodes)
    return "" if by_bmc else f"{cluster.name} is not fenced by BMCs of the lab"


def fenced_by_one_of_two_bmcs(cluster: Cluster) -> str:
    """Return why no BMC of a cluster can be taken for another node's."""
    return fenced_by_bmcs(cluster) or needs_standby(cluster)


def fenced_by_watchdogs(cluster: Cluster) -> str:
    """Return why it doesn't matter to a cluster whether a watchdog fires."""
    return "" if cluster.fencing.watchdog else f"{cluster.name} does not use watchdogs"


# For ``Fault.returns``: whether the service comes back before the healing


def quorate(cluster: Cluster, left: Collection[str], *, witness: bool = True) -> bool:
    """Say whether these nodes, which see each other, have the quorum.

    The witness has one vote, and gives it to one group of nodes. Of two nodes without a witness each is enough
    (corosync's ``two_node``).
    """
    if not cluster.witness and len(cluster.nodes) == 2:
        return len(left) > 0
    votes = len(cluster.nodes) + cluster.witness
    return len(left) + (cluster.witness and witness) > votes // 2


def serves(cluster: Cluster, instance: Instance, left: Collection[str], *, witness: bool = True) -> bool:
    """Say whether these nodes alone can go on: with quorum, a copy, and the standbys that commits wait for."""
    copies = [node for node in instance.nodes if node in left]
    waited_for = instance.synchronous.count if instance.synchronous and not instance.is_pair else 0
    if cluster.traits.drops_lost_synchronous and not cluster.patroni.keys.get("synchronous_mode_strict"):
        waited_for = 0  # without a standby Patroni has the primary go on alone
    return quorate(cluster, left, witness=witness) and len(copies) > waited_for


def serves_without(target: Target, lost: Collection[str | None]) -> bool:
    """Say whether the target's instance comes back while these machines are lost."""
    if target.cluster is None or target.instance is None:
        return True
    left = [node.name for node in target.cluster.nodes if node.name not in lost]
    witness = target.deployment.topology.witness
    return serves(target.cluster, target.instance, left, witness=witness is not None and witness.name not in lost)


def survives(target: Target) -> bool:
    """Say whether the instance comes back while every machine of the target is lost."""
    return serves_without(target, target.machine_names)


def survives_without_device(target: Target) -> bool:
    """Say the same where no fencing device answers: without a watchdog behind it the others wait for a person."""
    return survives(target) and (target.cluster is None or target.cluster.fencing.watchdog)
