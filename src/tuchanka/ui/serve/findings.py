"""What the page says of a cluster: how bad it is, why, and what to type. Pure."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from tuchanka.cluster.alarms import figures_of, judged
from tuchanka.cluster.findings import list_service_findings
from tuchanka.cluster.health import (
    against,
    describe_changes,
    describe_pairs,
    list_findings,
    restarts,
)
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState
from tuchanka.postgres.readiness import Reason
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
WAITS = Reason("node", "waits for a primary, or to become one", "")


@dataclass(frozen=True, slots=True)
class Raised:
    """An alarm that is on, with its remedy."""

    level: Level
    says: str
    todo: str


@dataclass(frozen=True, slots=True)
class Findings:
    """One cluster; without a ``state`` and a ``picture`` where it couldn't be read.

    ``unready`` maps an instance and a node to why that copy would not take over; ``notes`` are nothing wrong.
    """

    name: str
    level: Level
    headline: str
    todo: str = ""
    state: ClusterState | None = None
    picture: Picture | None = None
    alarms: tuple[Raised, ...] = ()
    problems: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    unready: Mapping[tuple[str, str], tuple[Reason, ...]] = field(default_factory=dict)


def with_signs(state: ClusterState, signs: Mapping[str, Sign]) -> ClusterState:
    """Return the state of the last look without what those nodes said that have fallen silent since."""
    lost = {name for name, sign in signs.items() if sign in {"silent", "off"}}

    def node(was: NodeState) -> NodeState:
        if was.name not in lost:
            return was
        off = "off" in {signs[was.name], was.power}
        return replace(was, power="off" if off else "on", silent=not off, stack_running=False)

    def copy(was: Copy) -> Copy:
        return replace(was, in_recovery=None, refused="", found=()) if was.node in lost else was

    instances = tuple(replace(instance, copies=tuple(map(copy, instance.copies))) for instance in state.instances)
    return replace(state, nodes=tuple(map(node, state.nodes)), instances=instances)


def findings(
    topology: Topology,
    cluster: Cluster,
    state: ClusterState,
    services: Mapping[str, Sequence[str]],
    jobs: Mapping[str, int],
) -> Findings:
    """Judge a state as ``status`` and ``alarms`` do; ``services`` and ``jobs`` are as for ``figures_of``."""
    problems = (*list_findings(state, cluster), *list_service_findings(services))
    wrong, alarms = tuple(problem.text for problem in problems), []
    for found in judged(figures_of([(cluster, state)], services, jobs)):
        if found.on:
            says = found.alarm.says
            if found.alarm.name == "NoPrimary":
                says = (
                    "has several primaries"
                    if _is_served(state.instance(found.about))
                    else "has no primary that answers"
                )
            alarms.append(Raised(found.alarm.severity, f"{found.about} {says}", found.alarm.todo))
    alarms.sort(key=lambda alarm: LEVELS.index(alarm.level))
    unready = {
        (instance.name, copy.node): _unready(state, instance, copy)
        for instance in state.instances
        for copy in instance.copies
        if copy.role != "primary"
    }
    headline = wrong[0] if wrong else alarms[0].says if alarms else "healthy"
    remedies = [reason.todo for reasons in unready.values() for reason in reasons if reason.remedy]
    remedies += (*(alarm.todo for alarm in alarms), "run 'tuchanka status' for details")
    level: Level = alarms[0].level if alarms else "warning" if wrong else "good"
    if level == "critical":
        remedies = [f"{alarms[0].says}: {alarms[0].todo}"]
    if problems and problems[0].todo and problems[0].remedy:
        headline, remedies = problems[0].says, [problems[0].todo]
    unknown = not state.known and (state.unseen or state.running)
    return Findings(
        name=cluster.name,
        level=level,
        headline=headline,
        todo="" if level == "good" else remedies[0],
        state=state,
        # If the roles are unknown, every server would be drawn as stopped.
        picture=None if unknown else seen(topology, cluster, state, wrong, when=""),
        alarms=tuple(alarms),
        problems=wrong,
        notes=(*describe_changes(state, wrong), *describe_pairs(state), *restarts(state)),
        unready=unready,
    )


def _is_served(instance: InstanceState) -> bool:
    return any(copy.in_recovery is False or (copy.refused and copy.role == "primary") for copy in instance.copies)


def _unready(state: ClusterState, instance: InstanceState, copy: Copy) -> tuple[Reason, ...]:
    if not state.running:
        return (Reason("node", "waits for the cluster", ""),)
    reasons = tuple(against(state, instance.name, copy))
    if not state.node(copy.node).stack_running:
        return reasons[:1]
    if copy.role == "standby" and not _is_served(instance):
        # It can't stream now. Don't suggest restoring the copy that is about to take over.
        return (WAITS, *(reason for reason in reasons if reason in copy.found))
    return reasons


def split_commands(text: str) -> list[str]:
    """Return a text in pieces, of which every second one is a command that it suggests."""
    return QUOTED_COMMAND.split(text)
