"""Decides in which state a machine that was lost during an unfinished change is rebuilt. Pure.

The parts of a change have a safe order, and the node joins in a state that this order passes through. It gets the
wanted files if the parts before ``nodes`` are complete, and otherwise the files that the change set out from. What
all nodes reload together, it gets as the other nodes have it. The next plan completes the change.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import Part
from tuchanka.cluster.deployment.watchdogs import factors_of
from tuchanka.manage.apply.planning import host_moves
from tuchanka.manage.apply.planning.membership import find_member_changes, narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.links import list_rewired
from tuchanka.topology.types import Cluster, Topology

REVERT = "run 'tuchanka apply --revert --prune' to rebuild the machine"
RESUME = "run 'tuchanka apply --resume --prune' to rebuild the machine"
RECOVER = "apply can't rebuild it safely, so recover the data into a new deployment"


@dataclass(frozen=True, slots=True)
class Rebuild:
    """A node is installed with ``topology``, and then ``cluster`` has to become healthy.

    All nodes reload the ``joint_paths`` together, and get those files from ``joint_topology``.
    """

    topology: Topology
    cluster: Cluster
    joint_topology: Topology
    joint_paths: tuple[str, ...] = ()


def list_other_topologies(earlier: Sequence[Topology], desired: Topology) -> list[Topology]:
    """Return the earlier topologies that differ from ``desired``, and from each other."""
    others: list[Topology] = []
    for topology in earlier:
        if not any(_is_same(topology, known) for known in (desired, *others)):
            others.append(topology)
    return others


def _is_same(first: Topology, second: Topology) -> bool:
    """Say whether two topologies have the same keys, and allow their watchdogs the same time for a reset."""
    return not find_key_changes(first, second) and factors_of(first) == factors_of(second)


def refuse_new_change(machine: str, earlier: Sequence[Topology], desired: Topology) -> None:
    """Refuse to reinstall a wiped machine unless ``desired`` is the applied topology or an unfinished change's."""
    if all(find_key_changes(topology, desired) for topology in earlier):
        hint = "first run 'tuchanka apply' with the last applied topology to rebuild the machine"
        raise DeploymentError("has lost its installation", where=machine, hint=hint, code="installation-lost")


def choose_rebuild(
    plan: Plan, machine: str, cluster: Cluster, earlier: Sequence[Topology], desired: Topology, order: Sequence[Part]
) -> Rebuild:
    """Choose the configuration with which a machine rejoins that was wiped during an unfinished change.

    ``order`` is the sequence in which that change updates the ``nodes``' files, the ``quorum`` files and the
    ``shared`` CIB or DCS. The result is a state that this order passes through; if none is known to be safe, this
    raises.
    """
    survivors = [node.name for node in cluster.nodes if node.name not in plan.bare]
    asked = {path: find_impact(desired, node, path) for node in survivors for path in plan.asked.get(node, ())}
    joint_paths = tuple(path for path, impact in asked.items() if impact.together)
    pending = [difference for difference in plan.differences if difference.asked and not difference.instance]
    files = {(difference.where, difference.subject) for difference in pending if difference.where in survivors}
    is_shared_pending = any(
        difference.where == cluster.name and difference.kind == "shared" for difference in pending
    )
    # A part that has reached some nodes may be completed, whichever way the change goes.
    is_quorum_pending = any(all((node, path) in files for node in survivors) for path in joint_paths)
    reshape, is_revert = find_member_changes(cluster, earlier), not find_key_changes(earlier[0], desired)

    def refuse(what: str, hint: str) -> DeploymentError:
        what = f"has lost its installation during {what}"
        return DeploymentError(what, where=machine, hint=hint, code="installation-lost")

    before_nodes = order[: order.index("nodes")]
    is_rewired = cluster.nodes[0].name in list_rewired(desired, earlier)
    changes_votes = reshape.regroups or is_rewired or host_moves.is_witness_moved(earlier, desired)
    if joint_paths or changes_votes or "shared" in before_nodes:
        _refuse_unknown_state(plan, cluster)
    if not is_revert and (changes_votes or host_moves.has_moves(earlier, desired)):
        raise refuse("a change of the cluster's machines or networks", REVERT)
    if changes_votes:
        impacts = (asked[path] for _, path in files if path in asked)
        if is_shared_pending or any(impact.together or impact.of_voters or impact.while_away for impact in impacts):
            raise refuse("a change of votes or links that has reached the other nodes", RECOVER)
    elif reshape.new_instances or reshape.new_copies:
        raise refuse("a change of instances or copies", RESUME if is_revert else REVERT)

    def choose_topology(*, is_pending: bool) -> Topology:
        if not is_pending:
            return desired
        other, *more = list_other_topologies(earlier, desired)
        if more:
            raise refuse("several unfinished changes, so the other nodes' state is unknown", RECOVER)
        return other

    is_early = ("shared" in before_nodes and is_shared_pending) or ("quorum" in before_nodes and is_quorum_pending)
    topology = choose_topology(is_pending=is_early)
    serving = topology.cluster(cluster.name)
    if not reshape:  # a VIP or a synchronous standby may not be in force yet
        stable = narrow_to_stable_part(topology, (*earlier, desired)).cluster(cluster.name)
        serving = replace(serving, instances=stable.instances)
    return Rebuild(topology, serving, choose_topology(is_pending=is_quorum_pending), joint_paths)


def _refuse_unknown_state(plan: Plan, cluster: Cluster) -> None:
    """Refuse to rebuild a machine unless all other nodes and the cluster's CIB or DCS were observed."""
    for node in (node.name for node in cluster.nodes if node.name in plan.silent):
        raise DeploymentError(plan.silent[node], where=node, hint="then run apply again", code="node-unavailable")
    for part in plan.unseen:
        if part.is_shared and part.cluster == cluster.name:
            hint = "run 'tuchanka status' for details"
            raise DeploymentError(f"apply can't determine {part.what}", where=cluster.name, hint=hint)
