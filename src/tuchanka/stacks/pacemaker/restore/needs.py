"""What a cluster needs before its nodes can be restored, for ``up``, ``restore`` and ``cluster start``. Pure."""

from typing import Literal

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.restore import Purpose
from tuchanka.cluster.state import ClusterState
from tuchanka.stacks.pacemaker.observe.state import NO_SCORE, PacemakerState

Need = Literal["nothing", "time", "cold start"]


def need_of(state: ClusterState, purpose: Purpose) -> Need:
    """Return whether the cluster can be left to itself, gets time to elect primaries, or has its copies compared.

    ``up`` never prompts, so it waits for copies that may still be promoted. ``restore`` asks before a cold start,
    and waits only where there is quorum. ``start`` stops nothing that runs.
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
    """Whether there is one, and none is on a node that has just been lost: the others believe in it for a while."""
    nodes = [state.node(instance.primary) for instance in state.instances if instance.primary]
    return bool(nodes) and all(node.stack_running or node.silent for node in nodes)


def to_restore(state: ClusterState) -> list[str]:
    """Return the nodes with a copy that is neither primary nor streams."""
    return [
        node.name
        for node in state.nodes
        if any(
            copy.node == node.name and copy.role != "primary" and copy.state != "streaming"
            for instance in state.instances
            for copy in instance.copies
        )
    ]


def awaits_scores(state: PacemakerState) -> bool:
    """Say whether a streaming standby lacks the promotion score that the primary's next monitor operation gives."""
    copies = (copy for instance in state.instances if instance.primary for copy in instance.copies)
    return not (state.maintenance or state.unmanaged) and any(
        copy.role == "standby" and copy.state == "streaming" and copy.unelectable == NO_SCORE for copy in copies
    )


def nodes_down(state: ClusterState) -> list[str]:
    """Return the nodes to restore that don't run the stack; of one that doesn't answer in time that isn't known."""
    nodes = [state.node(name) for name in to_restore(state)]
    return [node.name for node in nodes if not (node.stack_running or node.silent)]


def may_serve(state: ClusterState) -> bool:
    """Whether anything accepts writes, or may do so because neither Pacemaker nor the server has answered."""
    copies = [copy for instance in state.instances for copy in instance.copies]
    return any(copy.role == "primary" or copy.in_recovery is False or copy.may_be_primary for copy in copies)


def _waits_in_vain(state: ClusterState) -> bool:
    """Whether no copy will be promoted: copies run, none of them has a score, and one that is down may be newer."""
    if all(instance.awaits_node for instance in state.instances) and not may_serve(state):
        return True
    running = [copy for instance in state.instances for copy in instance.copies if copy.role == "standby"]
    fenced = not any(node.unclean for node in state.nodes)
    return (
        bool(running and nodes_down(state))
        and fenced
        and not may_serve(state)
        and all(one.unelectable for one in running)
    )


def _waits_for_somebody(state: ClusterState) -> bool:
    """Return whether every instance has a copy that started without the others, and isn't promoted unasked."""
    return all(
        any(reason.code == "alone" for copy in instance.copies for reason in copy.found)
        for instance in state.instances
    )


def refuse_forbidden(state: ClusterState) -> None:
    """Refuse to start a cluster anew, where nothing serves because a copy that runs may not be promoted.

    Raises:
        DeploymentError: a constraint forbids it, and how to take that away.
    """
    for instance in state.instances:
        for copy in instance.copies:
            for reason in copy.found if copy.role == "standby" else ():
                if reason.code == "constraint":
                    what = f"{instance.name} on {copy.node} {reason.says}"
                    raise DeploymentError(what, where=state.name, hint=f"{reason.hint}; then the cluster promotes it")
