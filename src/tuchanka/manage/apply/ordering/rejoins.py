"""The steps for machines of running clusters that have lost their installation, data or certificates. Pure."""

from collections.abc import Iterator, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import Part
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.ordering.clusters import order_parts
from tuchanka.manage.apply.ordering.refusals import refuse_unknown_timeouts
from tuchanka.manage.apply.planning.host_moves import list_readdressed
from tuchanka.manage.apply.planning.membership import find_member_changes, list_cluster_versions
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.rebuild import Rebuild, choose_rebuild, list_other_topologies, refuse_new_change
from tuchanka.manage.apply.steps.machines import RejoinMachine
from tuchanka.topology.types import Cluster


def plan_rejoins(change: TopologyChange) -> list[RejoinMachine]:
    """Return the steps for reinstalled machines. Lost data and certificates wait for a run without other changes."""
    if change.plan.bare:
        return [*_plan_reinstalled_machines(change)]
    return [] if change.changed_keys else [*_plan_lost_data(change), *_plan_lost_certificates(change)]


def _plan_reinstalled_machines(change: TopologyChange) -> Iterator[RejoinMachine]:
    """Yield a step that readmits each wiped (``bare``) machine to its running cluster; raise if that is unsafe.

    A machine that the change adds, removes or gives another address is left out.
    """
    for cluster in change.running_clusters:
        names = {*change.plan.bare} - {*list_readdressed(change.earlier, change.desired)}
        for topology in (*change.earlier, change.desired):
            names &= {*needed_by(topology, list_cluster_versions(cluster.name, [topology]))}
        for name in sorted(names):
            refuse_new_change(name, change.earlier, change.desired)
            _refuse_without_installed_node(change.plan, cluster)
            yield RejoinMachine(name, cluster.name)


def _refuse_without_installed_node(plan: Plan, cluster: Cluster) -> None:
    """Refuse if all of the cluster's supposedly installed nodes are unreachable: they may be wiped, too."""
    others = [node.name for node in cluster.nodes if node.name not in plan.bare]
    if others and all(name in plan.silent for name in others):
        what, hint = plan.silent[others[0]], "then run apply again"
        raise DeploymentError(what, where=others[0], hint=hint, code="node-unavailable")


def _plan_lost_data(change: TopologyChange) -> Iterator[RejoinMachine]:
    """Yield a step for each node that has lost a copy, if each instance of its cluster has a primary."""
    nodes = (difference.where for difference in change.plan.differences if difference.kind == "data")
    for node in dict.fromkeys(nodes):
        cluster = change.desired.cluster_of(node)
        if change.plan.has_all_primaries(cluster):
            yield RejoinMachine(node, cluster.name)


def _plan_lost_certificates(change: TopologyChange) -> Iterator[RejoinMachine]:
    """Yield a step for each cluster that does not trust the witness's certificates.

    New certificates interrupt the witness's vote, so they wait until no cluster depends on that vote.
    """
    plan, witness = change.plan, change.desired.witness
    if witness and not (plan.silent or plan.unseen or plan.alone):
        for difference in plan.differences:
            if difference.kind == "trust":
                yield RejoinMachine(witness.name, difference.where)


def choose_rebuilds(change: TopologyChange, steps: Sequence[RejoinMachine]) -> dict[str, Rebuild]:
    """Return cluster → the configuration with which its wiped machines rejoin; empty with no unfinished change."""
    earlier, desired = change.earlier, change.desired
    if not (change.plan.bare and change.has_unfinished_change and list_other_topologies(earlier, desired)):
        return {}
    rebuilds: dict[str, Rebuild] = {}
    for step in steps:
        cluster = desired.cluster(step.cluster)
        if any(machine.name == step.machine for machine in desired.services):  # it has no vote and no timeouts
            rebuilds.setdefault(cluster.name, Rebuild(desired, cluster, desired))
            continue
        refuse_unknown_timeouts(change, cluster)
        if find_member_changes(cluster, earlier):  # a node needs what the shared configuration still names
            order: Sequence[Part] = ("shared", "nodes", "quorum")
        else:
            order = order_parts(change, cluster)
        rebuilds[cluster.name] = choose_rebuild(change.plan, step.machine, cluster, earlier, desired, order)
    return rebuilds
