"""The findings of a cluster, from which its health and its alarms follow; whether standbys would take over. Pure."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from tuchanka.cluster.findings import Finding
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState, PairState
from tuchanka.node.postgres.identity import advise_on_other_server, describe_other_server
from tuchanka.postgres.readiness import Kind, Reason
from tuchanka.topology.types import Cluster

# A standby this far behind is still catching up: more than one WAL segment (16 MB by default).
CAUGHT_UP_BYTES = 16 << 20
# A busy primary writes more than that in a moment. The delay alone would not do: a cut link freezes it.
BUSY_LAG_S, BUSY_LAG_BYTES = 2.0, 256 << 20
# What a switchover waits for, or what doesn't concern it.
NOT_PLANNED = frozenset({"query", "behind", "file", "certificate", "slot", "boot"})
# What is reported, but stops no operation → its alarm.
ADVISORY: Mapping[Kind, str] = {
    "durability": "CommitsAtRisk",
    "drift": "SettingsDiffer",
    "checksum": "ChecksumFailure",
    "backup": "BackupFaulty",
    "archive": "ArchiveBehind",
    "replica": "ReplicaBehind",
    "expiry": "CertificateExpiring",
    "vacuum": "VacuumHeldBack",
    "freeze": "FreezeOverdue",
}
OWN_ALARMS: Mapping[Kind, str] = {"slot": "SlotFailing", "lost": "CommitsLost", "commits": "CommitsBlocked"}
# The alarms that a missing node or copy may cause.
OF_ABSENCE = ("Unread", "NoQuorum", "NoPrimary", "StandbyMissing")
# The alarms that a change may cause while it controls the servers.
OF_CONTROL = (
    *(*OF_ABSENCE, "VipAway", "NotReady", "StandbyAhead", "CommitsBlocked", "Maintenance", "Unmanaged"),
    *("PairWaiting", "RunningAlone", "PairNotReady", "FailuresCounted", "FencingOff", "WatchdogOff"),
)
# What keeps no copy from taking over, nor from starting again.
NO_HINDRANCE = frozenset({"closed", *ADVISORY})
CATCHING_UP = "is catching up"
KEEP_IT = "it may have the only copy of commits, which 'tuchanka restore {}' saves before it discards them"


def list_findings(state: ClusterState, cluster: Cluster) -> tuple[Finding, ...]:
    """Return all that is wrong: for ``status``, ``ready``, the alarms, the notifications and planned work."""
    found = [*_find_problems(state, cluster)]
    is_controlled = any(change.has_control for change in state.changes)
    of_changes = [*_of_changes(state, has_problems=bool(found))]
    if is_controlled:  # the remedies of the other findings could stop the server that a change has put in place
        lost = (node for node in state.nodes if node.power == "off" or node.silent)
        facts = [finding for finding in found if not finding.alarms]
        found = [*(Finding(_describe_absence(node), OF_ABSENCE) for node in lost), *facts]
    for node in [node for node in state.nodes if found and node.rejoin and not is_controlled]:
        if node.needs_administrator:
            text = f"{node.name} waits for an administrator: {node.rejoin}"
            found.append(Finding(text, ("NeedsAdministrator",), node.name, is_advisory=True))
        else:
            found.append(Finding(f"{node.name} is rejoining: {node.rejoin}", OF_ABSENCE, is_advisory=True))
    for instance in state.instances:
        for copy in instance.copies:
            found += (_describe_reason(instance, copy, reason) for reason in copy.found if reason.kind in ADVISORY)
        slots = _list_endangered_slots(instance)
        found += (Finding(text, ("SlotAtRisk",), instance.name, is_advisory=True) for text in slots)
    return (*of_changes, *found)


def _of_changes(state: ClusterState, *, has_problems: bool) -> Iterator[Finding]:
    for change in state.changes:
        own = ("ChangeUnfinished",) if change.state == "unfinished" else ()
        explained = OF_CONTROL if change.has_control and has_problems else ()
        if own or explained:
            yield Finding(str(change), (*own, *explained), is_advisory=True)


def describe_changes(state: ClusterState, cluster_problems: Collection[str]) -> Iterator[str]:
    """Yield the open changes that are not among the reported problems."""
    shown = (change for change in state.changes if change.state != "unfinished")
    return (text for text in map(str, shown) if text not in cluster_problems)


def problems(state: ClusterState, cluster: Cluster) -> tuple[str, ...]:
    """Return the findings that keep the cluster from being healthy; empty if it is."""
    return tuple(finding.text for finding in _find_problems(state, cluster) if not finding.is_advisory)


def list_reported_problems(state: ClusterState, cluster: Cluster) -> tuple[str, ...]:
    """Return the text of every finding."""
    return tuple(finding.text for finding in list_findings(state, cluster))


def _find_problems(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    if state.unseen:
        yield from _of_nodes(state, cluster)
    elif not state.running:
        texts = tuple(_serving_alone(state, cluster)) or (_runs_nowhere(state, cluster),)
        yield from (Finding(text, OF_ABSENCE) for text in texts)
    elif not state.known:
        yield from (Finding(node.silence, OF_ABSENCE) for node in state.nodes if node.why_silent)
        yield from (Finding(text, OF_ABSENCE) for text in state.explain_unknown())
    else:
        yield from _of_nodes(state, cluster)
        yield from _of_quorum(state)
        yield from _of_devices(state, cluster)
        yield from state.complaints()
        yield from _of_instances(state)
        yield from (Finding(text, ("VipAway",)) for text in _of_vips(state, cluster))


def _describe_reason(instance: InstanceState, copy: Copy, reason: Reason) -> Finding:
    about = f"{instance.name} on {copy.node}"
    text = f"{about} {reason.says}: {reason.todo}"
    if reason.kind in ADVISORY:
        return Finding(text, (ADVISORY[reason.kind],), about, is_advisory=True)
    return Finding(text, ("NotReady", OWN_ALARMS.get(reason.kind, "NotReady")), about)


def _list_endangered_slots(instance: InstanceState) -> tuple[str, ...]:
    """Return a line for each failover slot that would not survive, unless there is no standby to fail over to."""
    if not any(copy.role == "standby" for copy in instance.copies):
        return ()
    lost = (slot for slot in instance.slots if slot.failover and not slot.survives)
    return tuple(f"{instance.name} has the failover slot {slot.name}, which {slot.says}" for slot in lost)


def _serving_alone(state: ClusterState, cluster: Cluster) -> Iterator[str]:
    """Name the servers that take writes while the cluster runs nowhere."""
    for instance in state.instances:
        for copy in instance.copies:
            if copy.writes_outside and cluster.instance(instance.name).data_from == copy.node:
                yield (
                    f"the cluster is not running on any node, and {instance.name} on {copy.node} is a single server: "
                    f"no standby would be promoted; run 'tuchanka apply' to hand that server over to the cluster"
                )
            elif copy.writes_outside:
                yield (
                    f"the cluster is not running on any node, and {instance.name} on {copy.node} accepts writes "
                    f"without it: no standby would be promoted; 'tuchanka up {cluster.name}' starts the cluster, "
                    "after you have stopped a server that was started by hand"
                )


def _runs_nowhere(state: ClusterState, cluster: Cluster) -> str:
    """Say so, since when, and what brings it back."""
    when = datetime.fromtimestamp(state.last_write, tz=UTC) if state.last_write else None
    since = f"; the last write was at {when:%Y-%m-%d %H:%M:%S} UTC" if when else ""
    unread = " and ".join(node.name for node in state.nodes if node.silent or node.power == "off")
    if when and unread:
        since = (
            f"; the nodes that answer last wrote at {when:%Y-%m-%d %H:%M:%S} UTC, but {unread} may have later commits"
        )
    back = f"'tuchanka up {cluster.name}' starts it"
    if cluster.start_on_boot or cluster.heals_itself:
        back = f"it starts when all of its nodes have booted, or when you run 'tuchanka up {cluster.name}'"
    return f"the cluster is not running on any node{since}: {back}"


def _describe_absence(node: NodeState) -> str:
    remedy = "" if node.rejoin else f": run 'tuchanka restore {node.name}' to bring it back"
    reasons = (
        (node.power == "off", f"{node.name} is off"),
        (node.silent, node.silence),
        (not node.stack_running, f"{node.name} does not run the cluster{remedy}"),
        (not node.online, f"{node.name} is not online"),
        (node.unclean, f"{node.name} waits to be fenced"),
        (node.standby, f"{node.name} is in standby"),
        (node.maintenance, f"{node.name} is in maintenance"),
    )
    return next((text for holds, text in reasons if holds), "")


def _of_nodes(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    ours = [seen for seen in state.instances if not cluster.instance(seen.name).found]  # others may never try again
    stopped = {(one.name, copy.node) for one in ours for copy in one.copies if copy.role == "stopped"}
    for node in state.nodes:
        if absence := _describe_absence(node):
            yield Finding(absence, OF_ABSENCE)
        elif cluster.fencing.watchdog and node.watchdog not in {"armed", "unknown"}:
            yield Finding(f"the watchdog of {node.name} is {node.watchdog}", ("WatchdogOff",), node.name)
        for resource, count in node.lasting.items():
            why = node.reasons.get(resource, "")
            again = "; Pacemaker retries after a minute" if node.online and (resource, node.name) in stopped else ""
            text = f"{resource} failed on {node.name} ({count}){why and f': {why}'}{again}"
            yield Finding(text, ("FailuresCounted",), node.name)


def _of_quorum(state: ClusterState) -> Iterator[Finding]:
    """A finding that only repeats the description of its alarm does not name that alarm."""
    if not state.quorum.quorate:
        yield Finding("no quorum")
    if state.quorum.device is False:
        yield Finding("the quorum device gives no vote", ("NoQuorum",))
    for name in state.quorum.without:
        text = (
            f"{name} gets no vote from the quorum device, and would lose quorum without the other nodes: run "
            "'journalctl -t corosync-qdevice' on that node"
        )
        yield Finding(text, ("QuorumDeviceSilent",))
    if state.coordinator is None:
        yield Finding(f"no {state.COORDINATOR} is elected", ("NoPrimary",))
    if state.fencing is False:
        yield Finding("fencing is disabled")
    if state.maintenance:
        yield Finding("the cluster is in maintenance", ("NoPrimary",))


def _of_devices(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    for device in state.devices:
        if device.silent:
            text = f"the fencing device of {device.node} doesn't answer ('{device.resource}')"
            yield Finding(text, ("FencingDeviceSilent",), device.node)
            if state.node(device.node).unclean and not cluster.fencing.watchdog:
                text = (
                    f"only that device can fence {device.node}, so the failover waits: make sure that the node "
                    f"is off, then run 'stonith_admin --confirm {device.node}' on another node"
                )
                yield Finding(text, OF_ABSENCE)


def _of_instances(state: ClusterState) -> Iterator[Finding]:
    for instance in state.instances:
        promoted = [copy.node for copy in instance.copies if copy.role == "primary"]
        if len(promoted) > 1:
            yield Finding(f"{instance.name} has {len(promoted)} primaries", ("NoPrimary",), instance.name)
        elif not promoted:
            yield Finding(f"{instance.name} has no {'known ' if instance.is_primary_unknown else ''}primary")
        for doubt in (doubt for doubt in instance.doubts if doubt.kind != "unknown"):
            yield Finding(f"{instance.name} {doubt.says}: {doubt.todo}", ("NoPrimary",), instance.name)
        for copy in instance.copies:
            # Of a server that we can't log in to the stack alone tells, and its standbys are unknown.
            unseen = any(state.node(name).why_silent for name in (copy.node, instance.primary) if name)
            reason = "" if unseen and copy.role != "stopped" else _of_copy(copy, instance)
            if reason:
                about = f"{instance.name} on {copy.node}"
                yield Finding(f"{about} {reason}", (*OF_ABSENCE, "NotReady", "OtherServer", "StandbyAhead"), about)
            for found in copy.found:
                if found.kind not in {"constraint", *ADVISORY}:  # the stack names a constraint once for all copies
                    yield _describe_reason(instance, copy, found)
        if instance.pair and instance.pair.is_unhealthy:
            yield _describe_pair(state.name, instance.name, instance.pair)


def _describe_pair(cluster: str, instance: str, pair: PairState) -> Finding:
    todo = pair.todo.replace("CLUSTER", cluster)
    alarms = ("PairWaiting", "RunningAlone", "PairNotReady", *(["CommitsBlocked"] if pair.blocked else []))
    return Finding(f"{instance} {pair.says}{todo and f': {todo}'}", alarms, f"{instance} on {pair.node}")


def is_catching_up(copy: Copy) -> bool:
    """Say whether a standby is further behind than the WAL that its primary writes in a moment."""
    keeps_pace = copy.lag_s is not None and copy.lag_s <= BUSY_LAG_S
    return (copy.lag_bytes or 0) > (BUSY_LAG_BYTES if keeps_pace else CAUGHT_UP_BYTES)


def _of_copy(copy: Copy, instance: InstanceState) -> str:
    """Return the first reason that is true; most say that the rest can't be judged."""
    standby = copy.role == "standby"
    behind_a_primary = standby and instance.primary is not None and not instance.is_streaming_unknown(copy)
    reasons = (
        (copy.other_server, copy.refused),
        (copy.diverged, f"{copy.diverged}; {KEEP_IT.format(copy.node)}"),
        (
            copy.writes_outside and instance.primary is not None,
            "is a second primary that accepts writes outside the cluster's control: stop that server",
        ),
        (copy.writes_outside, "accepts writes, although the cluster manager considers it stopped"),
        (copy.role == "unknown", "has an unknown role: the cluster manager gave no answer there"),
        (copy.role == "stopped", copy.stopped),
        (copy.in_recovery is None, copy.refused or "does not answer"),
        (
            copy.role == "primary" and copy.in_recovery,
            "is in recovery, although the cluster manager considers it the primary",
        ),
        (standby and not copy.in_recovery, "accepts writes, although the cluster manager considers it a standby"),
        (behind_a_primary and copy.state != "streaming", f"is {copy.state or 'not streaming'}"),
        (behind_a_primary and is_catching_up(copy), CATCHING_UP),
        (behind_a_primary and copy.unelectable is not None, copy.unelectable.says if copy.unelectable else ""),
    )
    return next((reason for holds, reason in reasons if holds), "")


def _of_vips(state: ClusterState, cluster: Cluster) -> Iterator[str]:
    for vip in state.vips:
        instance = state.instance(vip.instance)
        if state.is_vip_unknown(vip):
            continue
        if len(vip.nodes) != 1:
            yield f"{vip.name} is on {len(vip.nodes)} nodes" if vip.nodes else f"{vip.name} is not started"
        elif vip.role == "primary" and instance.primary and vip.nodes[0] != instance.primary:
            yield f"{vip.name} is on {vip.nodes[0]}, the primary is on {instance.primary}"
        elif peers := [node for node in vip.unreachable_from if state.node(node).online]:
            yield f"{vip.name} is on {vip.nodes[0]}, but {peers[0]} can't reach {vip.address}"
        elif (
            vip.role == "standby"
            and vip.nodes[0] == instance.primary
            and _standby_is_free(state, cluster, vip.instance)
        ):
            yield f"{vip.name} is on the primary although a standby could hold it"


def _standby_is_free(state: ClusterState, cluster: Cluster, name: str) -> bool:
    """Whether a running standby holds none of the instance's standby addresses."""
    names = {vip.name for vip in cluster.instance(name).standby_vips}
    taken = {node for vip in state.vips if vip.name in names for node in vip.nodes}
    return any(copy.role == "standby" and copy.node not in taken for copy in state.instance(name).copies)


def restarts(state: ClusterState) -> Iterator[str]:
    """Yield which servers have settings that wait for a restart: nothing is wrong with that."""
    for instance in state.instances:
        for copy in instance.copies:
            if copy.pending:
                names = ", ".join(sorted(copy.pending))
                yield f"{instance.name} on {copy.node} has settings that are pending a restart: {names}"


def describe_pairs(state: ClusterState) -> Iterator[str]:
    """Yield the state of each synchronous pair that ``problems`` does not describe, and its time alone."""
    for instance in state.instances:
        if instance.pair and not (instance.pair.is_unhealthy and state.running and state.known):
            yield f"{instance.name} {instance.pair.says}"
        times = instance.pair.time_alone.values() if instance.pair else ()
        if total_s := sum(time.total_s for time in times):
            last = max(times, key=lambda time: time.ended)
            until = f"; last for {last.last_s} s, until {datetime.fromtimestamp(last.ended, UTC):%Y-%m-%d %H:%M} UTC"
            least = "at least " * (len(times) < len(instance.copies))
            yield f"{instance.name} ran alone for {least}{total_s} s in all{until if last.ended else ''}"


def _find_plain_reason(state: ClusterState, instance: str, copy: Copy) -> Reason | None:
    """Return why a copy is not known to be a streaming standby on a node that could be promoted."""
    node, seen = state.node(copy.node), state.instance(instance)
    if copy.role == "unknown" or (seen.is_streaming_unknown(copy) and instance not in node.lasting):
        says = "does not answer" if copy.silent else "can't be assessed: the primary or the cluster does not answer"
        return Reason("unknown", says, "check the load on the nodes, then repeat the command")
    back = f"run 'tuchanka restore {copy.node}' to bring it back"
    plain = (
        (node.power == "off", "is off", back),
        (node.silent, "does not answer", f"look at {copy.node}"),
        (
            copy.other_server,
            describe_other_server(copy.other_server),
            advise_on_other_server(instance, copy.other_server),
        ),
        (copy.diverged, copy.diverged, KEEP_IT.format(copy.node)),
        (not node.stack_running or not node.online, "does not run the cluster", back),
        (node.standby, "is in standby", f"'tuchanka unstandby {copy.node}'"),
        (node.maintenance, "is in maintenance", "end it"),
        (copy.role != "standby", f"is {copy.role}", back),
        (instance in node.lasting, f"has failed ({node.lasting.get(instance)})", back),
        (
            copy.in_recovery is None,
            copy.refused or "does not answer",
            f"run 'tuchanka logs {copy.node}' for the cause",
        ),
        (copy.in_recovery is False, "accepts writes, although the cluster manager considers it a standby", back),
        (
            seen.primary is not None and copy.state != "streaming",
            f"is not streaming ({copy.state or 'not connected'})",
            back,
        ),
    )
    return next((Reason("node", says, todo) for holds, says, todo in plain if holds), None)


def against(state: ClusterState, instance: str, copy: Copy, *, planned: bool = False) -> Iterator[Reason]:
    """Yield why a copy would not become primary, the plainest reason first; none: it would.

    ``planned``: in a switchover, while the primary's node goes on.
    """
    seen = state.instance(instance)
    if plain := _find_plain_reason(state, instance, copy):
        yield plain
    kinds = NO_HINDRANCE | (NOT_PLANNED if planned else frozenset())
    yield from (one for one in copy.found if one.kind not in kinds)
    if copy.role == "standby" and copy.passed_over:
        yield copy.passed_over
    if planned:
        return
    yield from seen.doubts
    if copy.role == "standby" and copy.in_recovery and copy.unelectable:
        yield copy.unelectable
    if copy.role == "standby" and seen.pair and seen.pair.held_back == copy.node:
        yield Reason("behind", f"would not be promoted: {instance} {seen.pair.says}", "see 'tuchanka status'")
    # A node that the device doesn't vote for would lose that vote, too.
    lost = 1 + (copy.node in state.quorum.without) - (state.quorum.tie_breaker not in {None, seen.primary})
    lost -= seen.primary in state.quorum.voteless
    if state.quorum.quorate and not state.quorum.votes and state.quorum.expected:
        yield Reason("unknown", "can't be assessed: no voter has answered", "repeat the command")
    elif state.quorum.quorate and not state.quorum.spares(lost):
        yield Reason(
            "quorum",
            "would have no quorum without the primary's node",
            "start the missing nodes or the witness",
        )


def with_findings_of(before: ClusterState | None, now: ClusterState) -> ClusterState:
    """Return a state that was seen in passing, with what the last thorough look has found."""
    if before is None:
        return now
    known = {(one.name, copy.node): copy for one in before.instances for copy in one.copies}

    def with_them(instance: str, copy: Copy) -> Copy:
        last = known.get((instance, copy.node), copy)
        return replace(copy, found=last.found, pending=last.pending, gauges=last.gauges)

    slots = {(instance.name, instance.primary): instance.slots for instance in before.instances}
    doubts = {(one.name, one.primary): one.doubts for one in before.instances}
    instances = tuple(
        replace(
            one,
            copies=tuple(with_them(one.name, copy) for copy in one.copies),
            doubts=doubts.get((one.name, one.primary), ()),
            slots=slots.get((one.name, one.primary), ()),
        )
        for one in now.instances
    )
    return replace(now, instances=instances, **{name: getattr(before, name) for name in now.FOUND})
