"""What the page says of a cluster: how bad it is, why, and what to type. Pure.

An alarm appears when the page's process has seen its condition for the alarm's delay, and the last hour lists only
the findings that this process has seen.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from tuchanka.base.advice import quote_command
from tuchanka.base.findings import Finding
from tuchanka.cluster.alarms import Judged
from tuchanka.cluster.health import UNCHECKED, describe_changes, describe_pairs, describe_pending_restarts
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState
from tuchanka.topology.types import Cluster, Topology
from tuchanka.ui.diagram.live import seen
from tuchanka.ui.diagram.model import Picture
from tuchanka.ui.serve.pulse import Sign

Level = Literal["critical", "warning", "unknown", "good"]
LEVELS: tuple[Level, ...] = ("critical", "warning", "unknown", "good")
"""The worst first."""

QUOTED_COMMAND = re.compile(
    r"'((?:tuchanka|pcs|patronictl|etcdctl|stonith_admin|journalctl|systemctl|SELECT|ALTER) [^'\n]+)'(?!\w)"
)
"""Only for the markup of any text on the page."""
WAITS = Finding("node", "waits for a primary, or to become one", "")


@dataclass(frozen=True, slots=True)
class Findings:
    """One cluster; without a ``state`` and a ``picture`` where it couldn't be read.

    ``unready`` maps an instance and a node to why that copy would not take over; ``notes`` are nothing wrong.
    """

    name: str
    level: Level
    headline: str
    hint: str = ""
    state: ClusterState | None = None
    picture: Picture | None = None
    alarms: tuple[Judged, ...] = ()
    problems: tuple[Finding, ...] = ()
    notes: tuple[str, ...] = ()
    unready: Mapping[tuple[str, str], tuple[Finding, ...]] = field(default_factory=dict)


def with_signs(state: ClusterState, signs: Mapping[str, Sign]) -> ClusterState:
    """Return the state without the stale answers of the nodes that ``signs`` (liveness) shows as silent or off."""
    lost = {name for name, sign in signs.items() if sign in {"silent", "off"}}

    def silence_node(node: NodeState) -> NodeState:
        if node.name not in lost:
            return node
        is_off = "off" in {signs[node.name], node.power}
        return replace(node, power="off" if is_off else "on", silent=not is_off, stack_running=False)

    def silence_copy(copy: Copy) -> Copy:
        if copy.node not in lost:
            return copy
        return replace(copy, in_recovery=None, refused="", found=(), silent=nodes[copy.node].silent)

    nodes = {node.name: silence_node(node) for node in state.nodes}
    instances = (replace(instance, copies=tuple(map(silence_copy, instance.copies))) for instance in state.instances)
    return replace(state, nodes=tuple(nodes.values()), instances=tuple(instances))


def findings(
    topology: Topology,
    cluster: Cluster,
    state: ClusterState,
    problems: Sequence[Finding],
    active_s: Mapping[Judged, float],
) -> Findings:
    """Rate a cluster's state for the page; ``active_s`` has the seconds for which each active alarm has lasted.

    An alarm is shown after its delay, as the monitors send it. Until then, it only makes the problems critical.
    """
    alarms = [judged for judged, seconds in active_s.items() if seconds >= judged.alarm.seconds]
    alarms.sort(key=lambda judged: LEVELS.index(judged.alarm.severity))
    unready = {
        (instance.name, copy.node): _list_hindrances(state, instance, copy)
        for instance in state.instances
        for copy in instance.copies
        if copy.role != "primary"
    }
    level: Level = "good"
    headline, hint = "healthy", ""
    if problems:
        level = "critical" if any(judged.alarm.severity == "critical" for judged in active_s) else "warning"
        headline, hint = problems[0].text, "run 'tuchanka status' for details"
        if problems[0].hint and problems[0].remedy:
            headline, hint = problems[0].says, problems[0].hint
        elif problems[0].remedy and level == "warning":  # in a failover, no command is needed yet
            hint = f"run {quote_command(problems[0].remedy)}"
    elif alarms:
        level, headline, hint = alarms[0].alarm.severity, alarms[0].headline, alarms[0].alarm.hint
    elif any(UNCHECKED in instance.doubts for instance in state.instances):
        level, headline = "unknown", "checking the servers after a change"
    unknown = not state.known and (state.unseen or state.running)
    return Findings(
        name=cluster.name,
        level=level,
        headline=headline,
        hint=hint,
        state=state,
        # If the roles are unknown, every server would be drawn as stopped.
        picture=None if unknown else seen(topology, cluster, state, problems, when=""),
        alarms=tuple(alarms),
        problems=tuple(problems),
        notes=(*describe_changes(state, problems), *describe_pairs(state), *describe_pending_restarts(state)),
        unready=unready,
    )


def _is_served(instance: InstanceState) -> bool:
    """Say whether a primary of the instance answers, even if it refuses the login."""
    return any(copy.in_recovery is False or (copy.refused and copy.role == "primary") for copy in instance.copies)


def _list_hindrances(state: ClusterState, instance: InstanceState, copy: Copy) -> tuple[Finding, ...]:
    """Return the reasons why a copy could not be promoted now; empty if it could."""
    if not state.running:
        return (Finding("node", "waits for the cluster", ""),)
    reasons = tuple(find_promotion_obstacles(state, instance.name, copy))
    if not state.node(copy.node).stack_running:
        return reasons[:1]
    if copy.role == "standby" and not _is_served(instance):
        # It can't stream now. Don't suggest restoring the copy that is about to take over.
        return (WAITS, *(reason for reason in reasons if reason in copy.found))
    return reasons


def split_commands(text: str) -> list[str]:
    """Split a text at the quoted commands that it suggests; the commands are at the odd indexes."""
    return QUOTED_COMMAND.split(text)
