"""What a cluster needs before its nodes can be restored, for ``up``, ``restore`` and ``cluster start``. Pure."""

from typing import Literal

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.restore import Purpose
from tuchanka.cluster.state import ClusterState
from tuchanka.stacks.pacemaker.observe.state import NO_SCORE, PacemakerState

Need = Literal["nothing", "time", "cold start"]


def need_of(state: ClusterState, purpose: Purpose) -> Need:
    """Return what a cluster needs before the command ``purpose``: nothing, time to promote, or a cold start.

    ``up`` never prompts, so it waits for copies that may still be promoted. ``restore`` asks before a cold start,
    and waits only where there is quorum. ``start`` stops nothing that runs.

    "time" means that Pacemaker may still promote a copy; "cold start", a restart from the most advanced copies.
    """
    match purpose:
        case "up":
            return "time" if state.running and not _waits_in_vain(state) else "cold start"
        case "start":
            return "nothing" if state.running else "cold start"
        case "restore":
            if any(instance.awaits_node for instance in state.instances):
                return "cold start"
            if has_primaries(state):
                return "nothing"
            return "time" if state.quorum.quorate and not _waits_for_somebody(state) else "cold start"


def has_primaries(state: ClusterState) -> bool:
    """Say whether there is a primary, and none is on a node that was just lost, which peers report for a while."""
    nodes = [state.node(instance.primary) for instance in state.instances if instance.primary]
    return bool(nodes) and all(node.stack_running or node.silent for node in nodes)


def to_restore(state: ClusterState) -> list[str]:
    """Return the nodes with a copy that is neither primary nor streams."""
    copies = (copy for instance in state.instances for copy in instance.copies)
    failed = {copy.node for copy in copies if copy.role != "primary" and copy.state != "streaming"}
    return [node.name for node in state.nodes if node.name in failed]


def awaits_scores(state: PacemakerState) -> bool:
    """Say whether a streaming standby lacks the promotion score that the primary's next monitor operation gives."""
    copies = (copy for instance in state.instances if instance.primary for copy in instance.copies)
    return not (state.maintenance or state.unmanaged) and any(
        copy.role == "standby" and copy.state == "streaming" and copy.unelectable == NO_SCORE for copy in copies
    )


def nodes_down(state: ClusterState) -> list[str]:
    """Return the nodes that need a restore and are known not to run the stack, so not those that are silent."""
    nodes = [state.node(name) for name in to_restore(state)]
    return [node.name for node in nodes if not (node.stack_running or node.silent)]


def may_serve(state: ClusterState) -> bool:
    """Whether anything accepts writes, or may do so because neither Pacemaker nor the server has answered."""
    copies = [copy for instance in state.instances for copy in instance.copies]
    return any(copy.role == "primary" or copy.in_recovery is False or copy.may_be_primary for copy in copies)


def _waits_in_vain(state: ClusterState) -> bool:
    """Say whether no copy will be promoted by waiting, because a node that is down may have newer data.

    Either each instance is a synchronous pair that waits for that node, or no running standby has a promotion score.
    """
    if all(instance.awaits_node for instance in state.instances) and not may_serve(state):
        return True
    running = [copy for instance in state.instances for copy in instance.copies if copy.role == "standby"]
    fenced = not any(node.unclean for node in state.nodes)
    return (
        bool(running and nodes_down(state))
        and fenced
        and not may_serve(state)
        and all(standby.unelectable for standby in running)
    )


def _waits_for_somebody(state: ClusterState) -> bool:
    """Say whether each instance has a copy that needs a manual promotion, since an absent node may be newer."""
    return all(
        any(reason.code == "alone" for copy in instance.copies for reason in copy.found)
        for instance in state.instances
    )


def refuse_forbidden(state: ClusterState) -> None:
    """Raise ``DeploymentError`` if a constraint bars a running standby's promotion: a cold start wouldn't help."""
    for instance in state.instances:
        for copy in instance.copies:
            for reason in copy.found if copy.role == "standby" else ():
                if reason.code == "constraint":
                    what = f"{instance.name} on {copy.node} {reason.says}"
                    raise DeploymentError(what, where=state.name, hint=f"{reason.hint}; then the cluster promotes it")
