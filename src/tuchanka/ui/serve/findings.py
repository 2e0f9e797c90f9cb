"""What the page says of a cluster: how bad it is, why, and what to type. Pure."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from tuchanka.base.findings import Finding
from tuchanka.cluster.alarms import Judged, judge_alarms, measure_clusters
from tuchanka.cluster.health import (
    describe_changes,
    describe_pairs,
    describe_pending_restarts,
    list_findings,
    list_service_findings,
)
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
        """Mark the node as off or silent if it is lost."""
        if node.name not in lost:
            return node
        is_off = "off" in {signs[node.name], node.power}
        return replace(node, power="off" if is_off else "on", silent=not is_off, stack_running=False)

    def silence_copy(copy: Copy) -> Copy:
        """Drop the answers of the copy's server if its node is lost."""
        return replace(copy, in_recovery=None, refused="", found=()) if copy.node in lost else copy

    instances = (replace(instance, copies=tuple(map(silence_copy, instance.copies))) for instance in state.instances)
    return replace(state, nodes=tuple(map(silence_node, state.nodes)), instances=tuple(instances))


def findings(
    topology: Topology,
    cluster: Cluster,
    state: ClusterState,
    services: Mapping[str, Sequence[str]],
    jobs: Mapping[str, int],
) -> Findings:
    """Rate a cluster's state for the web page; ``services`` maps machines to problems, ``jobs`` counts stuck jobs."""
    problems = (*list_findings(state, cluster), *list_service_findings(services))
    active = (alarm for alarm in judge_alarms(measure_clusters([(cluster, state)], services, jobs)) if alarm.on)
    alarms = [_reword_no_primary(alarm, state) for alarm in active]
    alarms.sort(key=lambda alarm: LEVELS.index(alarm.alarm.severity))
    unready = {
        (instance.name, copy.node): _list_hindrances(state, instance, copy)
        for instance in state.instances
        for copy in instance.copies
        if copy.role != "primary"
    }
    level: Level = "warning" if problems else "good"
    headline = "healthy"
    if alarms:
        level, headline = alarms[0].alarm.severity, alarms[0].headline
    remedies = [reason.hint for reasons in unready.values() for reason in reasons if reason.remedy]
    remedies += (*(alarm.alarm.hint for alarm in alarms), "run 'tuchanka status' for details")
    if level == "critical":
        remedies = [f"{alarms[0].headline}: {alarms[0].alarm.hint}"]
    if problems:
        headline = problems[0].text
        if problems[0].hint and problems[0].remedy:
            headline, remedies = problems[0].says, [problems[0].hint]
    unknown = not state.known and (state.unseen or state.running)
    return Findings(
        name=cluster.name,
        level=level,
        headline=headline,
        hint="" if level == "good" else remedies[0],
        state=state,
        # If the roles are unknown, every server would be drawn as stopped.
        picture=None if unknown else seen(topology, cluster, state, problems, when=""),
        alarms=tuple(alarms),
        problems=problems,
        notes=(*describe_changes(state, problems), *describe_pairs(state), *describe_pending_restarts(state)),
        unready=unready,
    )


def _reword_no_primary(alarm: Judged, state: ClusterState) -> Judged:
    """Let the alarm ``NoPrimary`` say whether its instance has no primary or several; return any other as it is."""
    if alarm.alarm.name != "NoPrimary":
        return alarm
    says = "has several primaries" if _is_served(state.instance(alarm.about)) else "has no primary that answers"
    return replace(alarm, alarm=replace(alarm.alarm, says=says))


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
