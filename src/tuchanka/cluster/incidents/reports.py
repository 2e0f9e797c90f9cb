"""What a message about an incident says: the service, the cause, what the cluster did, and what to do."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from tuchanka.base.advice import quote_command
from tuchanka.base.durations import format_duration
from tuchanka.cluster.alarms import Judged
from tuchanka.cluster.incidents.losses import Loss, judge_loss
from tuchanka.cluster.incidents.news import News
from tuchanka.cluster.incidents.outages import Outage
from tuchanka.cluster.incidents.service import Service
from tuchanka.cluster.open_changes import OpenChange, join_changes
from tuchanka.cluster.rejoin_reports import correct_report
from tuchanka.node.events.log import NodeEvent, has_running_command
from tuchanka.node.rejoin.report import RejoinReport, parse_report
from tuchanka.topology.types import Cluster

NO_ACTION = "No action is needed."
DOWN_S = 30.0
"""Writes that have stopped for so long are critical."""
PLANNED_DOWN_S = 120.0
"""A restart or a switchover by the cluster's own tools may stop writes for so long."""
HEALING_S = 180.0
"""A cluster that is not whole after so long, and restores no copy, needs a person."""
MOST_LINES = 8
DELIBERATE_WAITS = frozenset({"stopped", "standalone", "suspended", "unmanaged"})
"""In these states, the automatic rejoin waits for an administrator because of what an administrator has done."""
FOLLOWS = {
    "crash": ("hang", "disk-full", "storage-failed", "quorum-lost", "node-down"),
    "node-down": ("daemon-failed", "storage-failed", "out-of-processes"),
}
"""A kind → the kinds after which it is the cluster's own reaction on that machine, and no further cause."""


@dataclass(frozen=True, slots=True)
class Situation:
    """A cluster as one node knows it. ``story`` has the events since the cluster was last whole and quiet.

    ``news`` has the nodes that answer. The cluster has been out of order for ``troubled_s``, without writes for
    ``down_s`` or with them for ``up_s``, and whole without an event for ``calm_s``. For ``stuck_s``, all nodes have
    answered, and none has restored a missing copy. ``findings`` are those of a look at the present state.
    A running server has not answered for ``mute_s``. The cluster software was told to stop on the ``stopped`` nodes.
    For ``unexcused_s``, a copy has been missing that no one has stopped.
    """

    cluster: Cluster
    service: Service
    news: Mapping[str, News]
    story: Sequence[NodeEvent] = ()
    outages: Sequence[Outage] = ()
    findings: Sequence[str] = ()
    stopped: frozenset[str] = frozenset()
    mute_s: float = 0.0
    troubled_s: float = 0.0
    down_s: float = 0.0
    up_s: float = 0.0
    calm_s: float = 0.0
    stuck_s: float = 0.0
    unexcused_s: float = 0.0
    is_flapping: bool = False

    @property
    def has_command(self) -> bool:
        """Whether a tuchanka command is changing the cluster."""
        return any(has_running_command(news.events) for news in self.news.values())

    @property
    def changes(self) -> tuple[OpenChange, ...]:
        """The cluster's begun and unfinished operations, such as an upgrade, merged from the nodes that answer."""
        return join_changes(self.cluster.name, (news.changes for news in self.news.values()))

    @property
    def has_failed_rejoin(self) -> bool:
        """Whether a node's automatic rejoin waits for an administrator because of a fault."""
        reports = (parse_report(news.rejoin) for news in self.news.values())
        return any(report.needs_administrator and report.state not in DELIBERATE_WAITS for report in reports)

    @property
    def is_planned(self) -> bool:
        """Whether an orderly stop or a tuchanka command explains all events since the cluster was last healthy.

        A fault, a failed rejoin, or a long outage that nothing explains makes it false.
        """
        if self.down_s and any(change.has_control and change.state == "unfinished" for change in self.changes):
            return False
        if self.unexcused_s >= DOWN_S:
            return False
        if self.has_failed_rejoin and not self.has_command:
            return False
        kinds = {event.kind for event in self.story}
        orderly = self.stopped - {event.node for event in self.story if event.kind.startswith("cluster-")}
        for event in _skip_restarts(self.story, has_command=self.has_command):
            if event.role == "fault" or (event.kind == "node-silent" and event.machine not in orderly):
                return False
            if event.kind.startswith("cluster-"):
                orderly = orderly | {event.node} if event.kind == "cluster-stopped" else orderly - {event.node}
        is_brief = self.down_s < PLANNED_DOWN_S
        if kinds.isdisjoint({"stopped", "cluster-stopped"}):  # a command may be adding a node or an instance
            return (self.has_command and is_brief) or ("command-ended" in kinds and bool(self.service.is_whole))
        is_stopped = all(node.name in self.stopped for node in self.cluster.nodes)
        return is_brief or self.has_command or is_stopped

    @property
    def absent(self) -> list[str]:
        """The nodes that do not answer."""
        return [node.name for node in self.cluster.nodes if node.name not in self.news]


@dataclass(frozen=True, slots=True)
class Report:
    """The parts of a message. A report with ``marks`` that the incident lacks is worth another message."""

    severity: str
    summary: str
    details: Sequence[str]
    action: str
    about: str = ""
    alarm: str = ""
    causes: Sequence[str] = ()
    machines: Sequence[str] = ()
    marks: Sequence[str] = ()


def report_service(now: Situation) -> Report:
    """Return the notification about lost writes or redundancy: its cause, outages, lost commits and remedy.

    ``now`` is the cluster's present situation. The report also lists its key facts; a new one justifies another
    message.
    """
    causes, absent = find_causes(now.story), now.absent
    lines = [*map(_format_event, causes), *(f"the {change.subject}" for change in now.changes if change.has_control)]
    if not (lines or now.is_planned):
        lines = [_format_event(event) for event in now.story if event.kind == "interrupted"][-1:]
    refusals, losses = _find_failed_starts(now.story), _judge_losses(now)
    lines = [*lines[: MOST_LINES - len(refusals)], *map(_format_event, refusals)]
    lines = lines or ["planned work" if now.is_planned else "no node has recorded a cause"]
    state = [f"{node} does not answer" for node in absent]
    rejoins = {node: _read_rejoin(now, node) for node, news in now.news.items() if news.rejoin}
    state += (
        f"{node}: {rejoin.reason}"
        for node, rejoin in rejoins.items()
        if rejoin.reason and not rejoin.needs_administrator
    )
    details = [
        *_make_section("Cause", lines),
        *_make_section("What the cluster did", map(_format_event, _list_actions(now))),
        *_make_section("Outage", (outage.describe() for outage in now.outages if outage.ended)),
        *_make_section("Acknowledged commits", (loss.describe(name) for name, loss in losses.items())),
        *_make_section("Now", () if now.service.is_whole else [*state, *now.findings]),
    ]
    help_needed, action = _follow_change(now) or _choose_action(now, causes)
    if now.is_flapping and not help_needed:
        status = f"'tuchanka status {now.cluster.name}'"
        action = f"To do: check the cable, the switch port and the driver of that link. Then run {status}."
    machines = [*dict.fromkeys([*(event.machine for event in causes), *absent])]
    kinds = [*dict.fromkeys(event.kind for event in causes)]
    severity = "critical" if now.down_s >= DOWN_S and not now.is_planned else "warning"
    key_facts = [*filter(None, [help_needed]), *machines, *(kind for kind in kinds if not kind.startswith("node-"))]
    key_facts += (f"start on {event.node}" for event in refusals)
    key_facts += (f"loss of {name}" for name, loss in losses.items() if loss.verdict == "yes")
    return Report(severity, now.service.summary, details, action, now.cluster.name, "", kinds, machines, key_facts)


def _list_actions(now: Situation) -> list[NodeEvent]:
    """Return the cluster's latest actions. Before a promotion, a standby may only have streamed from another."""
    promoted_at = max((event.time for event in now.story if event.kind == "promoted"), default=0.0)
    omitted_kinds = () if now.service.has_writes else ("promoted", "rejoined")
    latest = {
        (event.kind, event.machine, event.text[:24]): event
        for event in now.story
        if event.role == "action" and event.kind not in omitted_kinds
        if event.kind != "rejoined" or event.time > promoted_at
    }
    return sorted(latest.values())[-MOST_LINES:]


def report_alarm(service: Service, judged: Judged) -> Report:
    """Return the notification about an alarm that a loss of writes or redundancy does not explain."""
    action = judged.remedy or f"follow the remedy above: {quote_command(judged.command)}"
    summary, details = f"{service.summary}; {judged.headline}", _make_section("Cause", judged.causes)
    return Report(judged.alarm.severity, summary, details, f"To do: {action}", judged.about, judged.alarm.name)


def _read_rejoin(now: Situation, node: str) -> RejoinReport:
    """Return a node's report of its automatic rejoin, corrected if it awaits a primary that already exists."""
    copies = ((peer, name, copy) for peer, news in now.news.items() for name, copy in news.copies.items())
    primaries = {name: peer for peer, name, copy in copies if copy.role == "primary"}
    node_primaries = {name: primaries.get(name, "") for name in now.news[node].copies}
    return correct_report(parse_report(now.news[node].rejoin), node, node_primaries)


def _judge_losses(now: Situation) -> dict[str, Loss]:
    """Return instance → whether the incident has lost acknowledged commits."""
    primaries = [name for news in now.news.values() for name, copy in news.copies.items() if copy.role == "primary"]
    return {
        instance.name: judge_loss(instance, now.story, now.outages, primaries.count(instance.name))
        for instance in now.cluster.instances
    }


def _find_failed_starts(story: Sequence[NodeEvent]) -> list[NodeEvent]:
    """Return PostgreSQL's last reasons for failed starts; one reason may take two lines."""
    latest = {(event.node, event.text): event for event in story if event.kind == "start-failed"}
    return sorted(latest.values())[-MOST_LINES // 2 :]


def _skip_restarts(story: Sequence[NodeEvent], *, has_command: bool) -> Iterator[NodeEvent]:
    """Yield the events, without failed starts on nodes that a command has stopped: it repairs or reports those."""
    ended = max((event.time for event in story if event.kind == "command-ended"), default=0.0)
    stopped = set[str]()
    for event in story:
        if event.kind in {"stopped", "cluster-stopped"}:
            stopped.add(event.machine)
        if not (event.kind == "resource-failed" and event.machine in stopped and (has_command or event.time < ended)):
            yield event


def find_causes(story: Sequence[NodeEvent]) -> list[NodeEvent]:
    """Return the root causes among an incident's events: the faults, else the silent nodes, else other symptoms.

    Only the first event of each kind and machine counts, and none that a more specific event explains.
    """
    causes: dict[tuple[str, str], NodeEvent] = {}
    for event in (event for event in story if event.role in {"fault", "symptom"}):
        if not any((kind, event.machine) in causes for kind in FOLLOWS.get(event.kind, ())):
            causes.setdefault((event.kind, event.machine), event)
    faults = [event for event in causes.values() if event.role == "fault"]
    explained = {event.machine for event in faults if event.kind != "resource-failed"}
    faults = [event for event in faults if event.kind != "resource-failed" or event.machine not in explained]
    silent = [event for event in causes.values() if event.kind == "node-silent"]
    return faults or silent or [*causes.values()]


def _follow_change(now: Situation) -> tuple[str, str] | None:
    """Return a label for the help needed (or "") and the advice, if an operation controls the cluster's servers.

    Return ``None`` without such an operation, such as an upgrade, or if it is running and the cluster is healthy.
    """
    change = next((change for change in now.changes if change.has_control), None)
    if change is None or (change.state == "running" and now.service.is_whole):
        return None
    return (
        ("", f"No action is needed yet: {change}.")
        if change.state == "running"
        else ("a command", f"To do: {change}.")
    )


def _choose_action(now: Situation, causes: Sequence[NodeEvent]) -> tuple[str, str]:
    """Return a label for the help that the cluster needs (empty for none), and the notification's "To do" line.

    ``now`` is the cluster's present situation, and ``causes`` are the events that have caused the incident.
    """
    cluster, absent = now.cluster, " and ".join(now.absent)
    status, restore = f"'tuchanka status {cluster.name}'", f"'tuchanka restore {cluster.name}'"
    if now.service.is_whole:
        return "", NO_ACTION
    for node, news in now.news.items():
        if (rejoin := parse_report(news.rejoin)).needs_administrator:
            check = "" if rejoin.remedy else f". Check the result with {status}"
            return f"help for {node}", f"To do: {node} waits for you: {rejoin.reason}{check}."
    if absent:
        then = f"The rejoin is automatic; check it with {status}." if cluster.heals_itself else f"Then run {restore}."
        lost = f" If {absent} is lost for good, run {restore}, which says what may be lost before it acts."
        return "a machine", f"To do: start or reconnect {absent}. {then}{'' if now.service.has_writes else lost}"
    if full := [event.machine for event in causes if event.kind == "disk-full"]:
        return f"help for {full[0]}", f"To do: free disk space on {full[0]}, but delete no WAL. Then run {status}."
    has_work = any(event.role == "fault" for event in causes) or any(news.rejoin for news in now.news.values())
    is_healing = cluster.heals_itself and has_work and not any(event.needs_person for event in causes)
    limit_s = HEALING_S if now.down_s < DOWN_S else DOWN_S
    if is_healing and now.stuck_s < limit_s:
        limit = format_duration(limit_s)
        return (
            "",
            f"No action is needed yet: the cluster repairs itself, and reports again if that stalls for {limit}.",
        )
    return "a repair", f"To do: run {status}, and remove the cause that it names; {restore} repairs the copies."


def _format_event(event: NodeEvent) -> str:
    return f"{datetime.fromtimestamp(event.time, UTC):%H:%M:%S} UTC, on {event.node}: {event.text}"


def _make_section(heading: str, lines: Iterable[str]) -> list[str]:
    """Return a notification's heading and at most ``MOST_LINES`` bulleted lines; nothing if there are no lines."""
    items = [f"- {line}" for line in lines][:MOST_LINES]
    return [f"{heading}:", *items] if items else []
