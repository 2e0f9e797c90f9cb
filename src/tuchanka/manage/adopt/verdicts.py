"""What the tables ``found`` of an adopted topology mean for ``check`` and ``timing``. Pure.

While the primary is on a node of ``found.no_failover``, the cluster is not healthy. Files that show a paused Patroni
or an unmanaged resource predict no failover. Pacemaker's files lack PostgreSQL's settings, so PAF's replication mode
is not judged from them.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from tuchanka.base.errors import Problem
from tuchanka.topology.instance import NO_VIP
from tuchanka.topology.prediction import Prediction, TimingSheet
from tuchanka.topology.types import Topology

OF_NODES = frozenset({"failover", "failover without device", "self-fence", "unnoticed"})
"""The reactions that don't depend on how a failed server is restarted."""


def find_doubts(topology: Topology) -> Iterator[Problem]:
    """Yield what ``adopt`` has recorded: nodes whose loss causes no failover, and configuration not understood."""
    for cluster, facts in ((cluster, cluster.found) for cluster in topology.clusters if cluster.found):
        key = f"clusters.{cluster.name}.found"
        for node, why in facts.no_failover.items():
            what = f"no failover after the loss of {node}: {why}"
            yield Problem(f"{key}.no_failover.{node}", what, "correct that, then run 'tuchanka adopt HOST' again")
        for unknown in facts.unknown:
            hint = "test a failover; if it is not affected, remove the entry from found.unknown"
            yield Problem(f"{key}.unknown", f"not understood: {unknown}", hint, "warning")


def restrict_sheet(sheet: TimingSheet, topology: Topology) -> TimingSheet:
    """Return the predicted failover times (``sheet``) without those that an adopted cluster leaves uncertain.

    ``found`` is what ``adopt`` has recorded of the existing setup. ``stock`` are the predictions for Pacemaker
    without tuchanka's additions. A topology that is not adopted keeps its sheet.
    """
    if not topology.adopted:
        return sheet
    clusters = [topology.cluster(name) for name in sheet.clusters]
    tables = [cluster.found for cluster in clusters if cluster.found]
    instances = [instance for cluster in clusters for instance in cluster.instances]
    unknown = tuple(entry for table in tables for entry in table.unknown)
    restarts = all(instance.found.restarts_in_place for instance in instances if instance.found)
    without_vip = [instance.name for instance in instances if instance.primary_vip == NO_VIP]

    no_failover = {**sheet.no_failover, **{node: why for table in tables for node, why in table.no_failover.items()}}
    is_blank = bool(unknown) or all(node in no_failover for instance in instances for node in instance.nodes)

    def restrict(predictions: Mapping[str, Prediction]) -> dict[str, Prediction]:
        skipped = "VIP up" if len(without_vip) == len(instances) else None
        return {
            fault: replace(prediction, phases=tuple(phase for phase in prediction.phases if phase.name != skipped))
            for fault, prediction in predictions.items()
            if not is_blank and (restarts or prediction.reaction in OF_NODES)
        }

    uncounted = [
        f"not counted: {name} has no VIP, so a proxy or load balancer needs more time to find the primary"
        for name in without_vip
    ]
    uncounted += [
        f"not counted: commits of {instance.name} may wait for a standby, since its replication mode is not known"
        for instance in instances
        if instance.found and instance.found.replication == "unknown"
    ]
    return replace(
        sheet,
        predicted=restrict(sheet.predicted),
        stock=sheet.stock and restrict(sheet.stock),
        margins=() if is_blank else (*sheet.margins, *uncounted),
        figures={} if is_blank else sheet.figures,
        no_failover=no_failover,
        unknown=unknown,
    )
