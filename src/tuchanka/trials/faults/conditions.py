"""What a cluster needs for a fault to be tried on it, and whether it serves without some of its nodes. Pure."""

from collections.abc import Collection

from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.fault import Target

# For ``Fault.unfit``: why it can't be tried, empty where it can


def several_sites(cluster: Cluster) -> str:
    """Return why a fault that needs several sites can't be tried on the cluster; empty if it can."""
    return "" if len({node.site for node in cluster.nodes}) > 1 else f"all of {cluster.name} is in one site"


def needs_witness(cluster: Cluster) -> str:
    """Return why a fault that needs a witness can't be tried on the cluster; empty if it can."""
    return "" if cluster.witness else f"{cluster.name} has no witness"


def needs_standby(cluster: Cluster) -> str:
    """Return why a fault that needs a standby can't be tried on the cluster; empty if it can."""
    has_standby = any(len(instance.nodes) > 1 for instance in cluster.instances)
    return "" if has_standby else f"{cluster.name} has no standby"


def three_nodes(cluster: Cluster) -> str:
    """Return why a fault that needs three nodes can't be tried on the cluster; empty if it can."""
    return "" if len(cluster.nodes) > 2 else f"{cluster.name} has no third node"


def fenced_by_bmcs(cluster: Cluster) -> str:
    """Return why a fault of the lab's simulated BMCs can't be tried on the cluster; empty if they fence it."""
    by_bmc = cluster.fencing.device and all(node.bmc for node in cluster.nodes)
    return "" if by_bmc else f"{cluster.name} is not fenced by BMCs of the lab"


def fenced_by_watchdogs(cluster: Cluster) -> str:
    """Return why a fault of a watchdog can't be tried on the cluster; empty if watchdogs fence it."""
    return "" if cluster.fencing.watchdog else f"{cluster.name} does not use watchdogs"


# For ``Fault.returns``: whether the service comes back before the healing


def quorate(cluster: Cluster, left: Collection[str], *, witness: bool = True) -> bool:
    """Say whether the nodes ``left``, which see each other, have quorum; ``witness``: they reach the witness.

    The witness has one vote, and gives it to one group of nodes. Of two nodes without a witness each is enough
    (corosync's ``two_node``).
    """
    if not cluster.witness and len(cluster.nodes) == 2:
        return len(left) > 0
    votes = len(cluster.nodes) + cluster.witness
    return len(left) + (cluster.witness and witness) > votes // 2


def serves(cluster: Cluster, instance: Instance, left: Collection[str], *, witness: bool = True) -> bool:
    """Say whether the nodes ``left`` can accept writes: they have quorum, a copy, and enough synchronous standbys.

    ``witness`` says whether they still reach the witness.
    """
    copies = [node for node in instance.nodes if node in left]
    waited_for = instance.synchronous.count if instance.synchronous and not instance.is_pair else 0
    if cluster.traits.drops_lost_synchronous:  # Patroni waits for the standbys that are left; if strict, for one
        waited_for = min(waited_for, int(cluster.patroni.keys.get("synchronous_mode_strict", False)))
    return quorate(cluster, left, witness=witness) and len(copies) > waited_for


def serves_without(target: Target, lost: Collection[str | None]) -> bool:
    """Say whether the instance under test should accept writes again while the machines ``lost`` are down."""
    if target.cluster is None or target.instance is None:
        return True
    left = [node.name for node in target.cluster.nodes if node.name not in lost]
    witness = target.deployment.topology.witness
    return serves(target.cluster, target.instance, left, witness=witness is not None and witness.name not in lost)


def survives(target: Target) -> bool:
    """Say whether the instance under test should accept writes again while the fault's target machines are down."""
    return serves_without(target, target.machine_names)


def survives_without_device(target: Target) -> bool:
    """Say whether the instance should recover from the target's loss if no fencing device answers: by a watchdog."""
    return survives(target) and (target.cluster is None or target.cluster.fencing.watchdog)
