"""The findings of a cluster, from which its health and its alarms follow. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from operator import attrgetter

from tuchanka.base.advice import Advice, advise, quote_command
from tuchanka.base.findings import Code, Finding, name_copy
from tuchanka.cluster.alarm_rules import ADVISORY
from tuchanka.cluster.links import find_link_problems
from tuchanka.cluster.promotability import advise_on_divergence
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState, PairState, VipState
from tuchanka.cluster.writes import CHANGE_CODES, find_stopped_writes
from tuchanka.node.links.settings import is_cut_off
from tuchanka.topology.types import Cluster

# A standby this far behind is still catching up: more than one WAL segment (16 MB by default).
CAUGHT_UP_BYTES = 16 << 20
# A busy primary writes more than that in a moment. The delay alone would not do: a cut link freezes it.
BUSY_LAG_S, BUSY_LAG_BYTES = 2.0, 256 << 20
"""A standby whose replay delay is at most this time may lag by so many bytes, and still counts as caught up."""
SPECIFIC_ALARMS: Mapping[Code, str] = {"slot": "SlotFailing", "lost": "CommitsLost", "commits": "CommitsBlocked"}
"""The code of a copy's finding → the alarm that the finding explains besides ``NotReady``."""
ABSENCE_ALARMS = ("Unread", "NoQuorum", "NoPrimary", "StandbyMissing")
"""The alarms that a missing node or copy may cause."""
CONTROL_ALARMS = (
    *(*ABSENCE_ALARMS, "VipAway", "NotReady", "StandbyAhead", "CommitsBlocked", "Maintenance", "Unmanaged"),
    *("PairWaiting", "RunningAlone", "PairNotReady", "FailuresCounted", "FencingOff", "WatchdogOff"),
)
"""The alarms that a change may cause while it controls the servers."""
PAIR_CODES: Mapping[str, Code] = {"synchronous": "pair-unready", "alone": "pair-alone", "waiting": "pair-waiting"}
AWAITING_OTHERS = frozenset({"repairing", "paused", "awaiting-primary"})
"""The states of the automatic rejoin that also the survivor of a failover has, until its copy is promoted."""
RESTORE = ("tuchanka", "restore")
UNCHECKED = Finding("unknown", "was not checked since its servers changed their state", "wait for the next check")
_report_absence = partial(Finding, alarms=ABSENCE_ALARMS, is_general=True)


def list_findings(state: ClusterState, cluster: Cluster) -> tuple[Finding, ...]:
    """Return all that is wrong with a cluster: stopped writes first, then open changes, problems and advisories."""
    problems = [*_find_problems(state, cluster)]
    findings = [*_report_changes(state, has_problems=bool(problems))]
    if any(change.has_control for change in state.changes):
        findings += _restrict_to_facts(state, problems)
    elif problems:
        findings += problems
        findings += (_report_rejoin(node) for node in state.nodes if _has_rejoin(node))
    for instance in state.instances:
        findings += _find_advisories(instance)
    findings += find_link_problems(state, cluster)
    findings = [_fill_cluster_name(finding, cluster.name) for finding in findings]
    return (*find_stopped_writes(state, cluster, findings), *findings)


def list_problems(state: ClusterState, cluster: Cluster) -> tuple[Finding, ...]:
    """Return the findings that keep the cluster from being healthy; empty if it is."""
    return tuple(_fill_cluster_name(finding, cluster.name) for finding in _find_problems(state, cluster))


def list_service_findings(lines: Mapping[str, Sequence[str]]) -> list[Finding]:
    """Return a finding for each line that the checks of a machine's services have printed."""
    return [
        Finding("service", line, subject=machine, alarms=("ServiceFailing",), observer=machine)
        for machine in lines
        for line in lines[machine]
    ]


def _fill_cluster_name(finding: Finding, cluster: str) -> Finding:
    """Replace the placeholder CLUSTER in the advised command; a check of one instance does not know that name."""
    remedy = tuple(cluster if word == "CLUSTER" else word for word in finding.remedy)
    hint = finding.hint.replace(quote_command(finding.remedy), quote_command(remedy))
    return replace(finding, hint=hint, remedy=remedy)


def _report_changes(state: ClusterState, *, has_problems: bool) -> Iterator[Finding]:
    """Yield a finding for each operation, such as an upgrade, that was interrupted, or may cause the problems.

    It may cause them if the cluster ``has_problems`` while the operation controls the servers instead of the stack.
    """
    for change in state.changes:
        alarms = ["ChangeUnfinished"] if change.state == "unfinished" else []
        if change.has_control and has_problems:
            alarms += CONTROL_ALARMS
        if alarms:
            yield Finding(
                CHANGE_CODES[change.state],
                change.describe(),
                change.advise(),
                ("tuchanka", *change.resume) if change.resume and change.state != "running" else (),
                subject=state.name,
                alarms=tuple(alarms),
                is_general=True,
                is_advisory=True,
            )


def _restrict_to_facts(state: ClusterState, problems: Iterable[Finding]) -> Iterator[Finding]:
    """Yield the findings to report while an operation such as an upgrade controls the servers instead of the stack.

    Those are the nodes that are off or silent, without a remedy, and the ``problems`` that raise no alarm.

    The remedies of the other problems could stop the server that the change has put in place.
    """
    for node in state.nodes:
        if (node.power == "off" or node.silent) and (absence := _find_absence(node)):
            yield replace(absence, remedy=())
    yield from (problem for problem in problems if not problem.alarms)


def _has_rejoin(node: NodeState) -> bool:
    """Say whether a node's automatic rejoin has anything to report; a member that only awaits others never left."""
    return bool(node.rejoin) and not (node.online and node.rejoin_state in AWAITING_OTHERS)


def _report_rejoin(node: NodeState) -> Finding:
    """Return what a node's automatic rejoin is doing, or why that rejoin waits for an administrator."""
    report = partial(Finding, subject=node.name, is_advisory=True, observer=node.name)
    if node.needs_administrator:
        says = f"{node.name} waits for an administrator"
        return report("needs-administrator", says, node.rejoin, node.rejoin_remedy, alarms=("NeedsAdministrator",))
    return report("rejoining", f"{node.name} is rejoining: {node.rejoin}", alarms=ABSENCE_ALARMS, is_general=True)


def _find_advisories(instance: InstanceState) -> Iterator[Finding]:
    """Yield an instance's findings that stop no operation: the ``ADVISORY`` ones, and failover slots at risk."""
    for copy in instance.copies:
        yield from (_attach_alarms(instance, copy, finding) for finding in copy.found if finding.code in ADVISORY)
    can_fail_over = any(copy.role == "standby" for copy in instance.copies)
    for slot in instance.slots:
        if can_fail_over and slot.failover and not slot.survives:
            says = f"{instance.name} has the failover slot {slot.name}, which {slot.says}"
            yield Finding("slot-at-risk", says, subject=instance.name, alarms=("SlotAtRisk",), is_advisory=True)


def _attach_alarms(instance: InstanceState, copy: Copy, finding: Finding) -> Finding:
    """Return the result of a check on one copy as a finding of the cluster, with the alarms that it explains."""
    finding = replace(finding.attribute_to_copy(instance.name, copy.node), observer=copy.node)
    if finding.code in ADVISORY:
        return replace(finding, alarms=(ADVISORY[finding.code],), is_advisory=True)
    return replace(finding, alarms=("NotReady", SPECIFIC_ALARMS.get(finding.code, "NotReady")))


def _find_problems(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    """Yield what keeps the cluster from being healthy, as far as the nodes' answers allow a judgement."""
    if state.unseen:
        yield from _check_nodes(state, cluster)
    elif not state.running:
        yield from tuple(_find_servers_outside(state, cluster)) or (_report_stopped_cluster(state, cluster),)
    elif not state.known:
        for node in state.nodes:
            if node.why_silent:
                yield _report_absence("node-silent", node.silence, subject=node.name)
        yield from (_report_absence("state-unknown", says, subject=state.name) for says in state.explain_unknown())
    else:
        yield from _check_nodes(state, cluster)
        yield from _check_cluster_manager(state)
        yield from _check_fencing_devices(state, cluster)
        yield from state.complaints()
        for instance in state.instances:
            yield from _check_instance(state, instance)
        for vip in state.vips:
            if says := _describe_vip_fault(state, cluster, vip):
                yield Finding("vip", says, subject=vip.name, alarms=("VipAway",), is_general=True)


def _find_servers_outside(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    """Yield the servers that accept writes although the cluster runs on no node."""
    for instance in state.instances:
        for copy in (copy for copy in instance.copies if copy.writes_outside):
            if cluster.instance(instance.name).data_from == copy.node:
                predicate = "is a single server"
                hint, remedy = advise("run {} to hand that server over to the cluster", "tuchanka", "apply")
            else:
                predicate = "accepts writes without it"
                template = "{} starts the cluster, after you have stopped a server that was started by hand"
                hint, remedy = advise(template, "tuchanka", "up", cluster.name)
            says = f"the cluster is not running on any node, and {name_copy(instance.name, copy.node)} {predicate}"
            finding = _report_absence("writes-outside", says, f"no standby would be promoted; {hint}", remedy)
            yield finding.locate_on_copy(instance.name, copy.node)


def _report_stopped_cluster(state: ClusterState, cluster: Cluster) -> Finding:
    """Return the finding for a cluster that runs on no node, with its last write and the way to start it."""
    unread = [node.name for node in state.nodes if node.silent or node.power == "off"]
    powered = [node for node in state.nodes if node.power != "off"]
    is_held = any(node.stays_stopped or node.needs_administrator for node in powered)
    if powered and all(node.stays_stopped for node in powered):
        template = "a command has stopped it, so it stays stopped until you run {}"
    elif cluster.starts_itself and powered and unread and not is_held:
        template = "it starts when all of its nodes have booted, or when you run {}"
    else:
        template = "{} starts it"
    says = "the cluster is not running on any node"
    if state.last_write:
        says += f"; {_describe_last_write(state.last_write, unread)}"
    advice = advise(template, "tuchanka", "up", cluster.name)
    return _report_absence("cluster-stopped", says, *advice, subject=cluster.name)


def _describe_last_write(seconds_since_1970: int, unread_nodes: Sequence[str]) -> str:
    """Say when a stopped cluster last wrote WAL, and which nodes could not be asked about that."""
    time = f"{datetime.fromtimestamp(seconds_since_1970, UTC):%Y-%m-%d %H:%M:%S} UTC"
    if not unread_nodes:
        return f"the last write was at {time}"
    return f"the nodes that answer last wrote at {time}, but {' and '.join(unread_nodes)} may have later commits"


def _find_absence(node: NodeState) -> Finding | None:
    """Return a finding with the first reason why a node takes no part in its cluster; ``None`` if it does."""
    name, report = node.name, partial(_report_absence, subject=node.name)
    restore = Advice() if node.rejoin else advise("run {} to bring it back", *RESTORE, name)
    candidates = (
        (node.power == "off", report("node-off", f"{name} is off", remedy=restore.remedy)),
        (node.silent, report("node-silent", node.silence)),
        (not node.stack_running, report("node-stopped", f"{name} does not run the cluster", *restore)),
        (not node.online, report("node-offline", f"{name} is not online")),
        (node.unclean, report("node-unclean", f"{name} waits to be fenced")),
        (node.standby, report("node-standby", f"{name} is in standby", remedy=("tuchanka", "unstandby", name))),
        (node.maintenance, report("maintenance", f"{name} is in maintenance")),
    )
    return next((finding for applies, finding in candidates if applies), None)


def _check_nodes(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    """Yield the nodes that are absent, lack an armed watchdog, or have failed resources."""
    # The settings of an adopted instance may keep Pacemaker from ever retrying.
    deployed = [instance for instance in state.instances if not cluster.instance(instance.name).found]
    stopped = {
        (instance.name, copy.node) for instance in deployed for copy in instance.copies if copy.role == "stopped"
    }
    for node in state.nodes:
        if absence := _find_absence(node):
            yield absence
        elif cluster.fencing.watchdog and node.watchdog not in {"armed", "unknown"}:
            says = f"the watchdog of {node.name} is {node.watchdog}"
            yield Finding("watchdog", says, subject=node.name, alarms=("WatchdogOff",), observer=node.name)
        for resource, count in node.lasting.items():
            says = f"{resource} failed on {node.name} ({count})"
            if reason := node.reasons.get(resource):
                says += f": {reason}"
            if node.online and (resource, node.name) in stopped:
                says += "; Pacemaker retries after a minute"
            yield Finding("resource-failed", says, subject=node.name, alarms=("FailuresCounted",))


def _check_cluster_manager(state: ClusterState) -> Iterator[Finding]:
    """Yield what is wrong with the quorum and the coordinator, and whether fencing or failovers are disabled.

    A finding that would only repeat the description of its alarm does not name that alarm.
    """
    report = partial(Finding, subject=state.name, is_general=True)
    if not state.quorum.quorate:
        yield report("no-quorum", "no quorum")
    if state.quorum.device is False:
        yield report("no-vote", "the quorum device gives no vote", alarms=("NoQuorum",))
    for node in state.quorum.without:
        says = f"{node} gets no vote from the quorum device, and would lose quorum without the other nodes"
        advice = advise("run {} on that node", "journalctl", "-t", "corosync-qdevice")
        yield report("no-vote", says, *advice, subject=node, alarms=("QuorumDeviceSilent",))
    if state.coordinator is None:
        yield report("no-coordinator", f"no {state.COORDINATOR} is elected", alarms=("NoPrimary",))
    if state.fencing is False:
        yield report("fencing-off", "fencing is disabled")
    if state.maintenance:
        remedy = ("tuchanka", "maintenance", "off", state.name)
        yield report("maintenance", "the cluster is in maintenance", remedy=remedy, alarms=("NoPrimary",))


def _check_fencing_devices(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    """Yield the fencing devices that do not answer, and the failovers that wait for such a device."""
    for device in (device for device in state.devices if device.silent):
        says = f"the fencing device of {device.node} doesn't answer ('{device.resource}')"
        yield Finding("fencing-device", says, subject=device.node, alarms=("FencingDeviceSilent",))
        if state.node(device.node).unclean and not cluster.fencing.watchdog:
            says = f"only that device can fence {device.node}, so the failover waits"
            template = "make sure that the node is off, then run {} on another node"
            advice = advise(template, "stonith_admin", "--confirm", device.node)
            yield _report_absence("fencing-blocked", says, *advice, subject=device.node)


def _check_instance(state: ClusterState, instance: InstanceState) -> Iterator[Finding]:
    """Yield what is wrong with an instance's primary, with each of its copies, and with its synchronous pair."""
    yield from _check_primary_count(instance)
    for doubt in (doubt for doubt in instance.doubts if doubt.code != "unknown"):
        yield replace(doubt, says=f"{instance.name} {doubt.says}", subject=instance.name, alarms=("NoPrimary",))
    for copy in instance.copies:
        # Without a login to the copy's node and to the primary's, only the stack's word "stopped" can be trusted.
        lacks_login = any(state.node(node).why_silent for node in (copy.node, instance.primary) if node)
        if (copy.role == "stopped" or not lacks_login) and (fault := _find_copy_fault(instance, copy)):
            yield fault
        for finding in copy.found:
            if finding.code not in {"constraint", *ADVISORY}:  # the stack names a constraint once for all copies
                yield _attach_alarms(instance, copy, finding)
    if instance.pair and instance.pair.is_unhealthy:
        yield _report_pair(instance.name, instance.pair)


def _check_primary_count(instance: InstanceState) -> Iterator[Finding]:
    """Yield a finding unless the stack has promoted exactly one copy of the instance."""
    name, count = instance.name, sum(copy.role == "primary" for copy in instance.copies)
    if count > 1:
        yield Finding("two-primaries", f"{name} has {count} primaries", subject=name, alarms=("NoPrimary",))
    elif count == 0 and instance.is_primary_unknown:
        yield Finding("state-unknown", f"{name} has no known primary", subject=name)
    elif count == 0:
        yield Finding("no-primary", f"{name} has no primary", subject=name)


def _report_pair(instance: str, pair: PairState) -> Finding:
    code, alarms = PAIR_CODES[pair.mode], ["PairWaiting", "RunningAlone", "PairNotReady"]
    if pair.blocked:
        code = "commits"
        alarms += ["CommitsBlocked"]
    finding = Finding(code, f"{instance} {pair.says}", pair.hint, pair.remedy, alarms=tuple(alarms))
    return finding.locate_on_copy(instance, pair.node)


def is_catching_up(copy: Copy) -> bool:
    """Say whether a standby is further behind than the WAL that its primary writes in a moment."""
    keeps_pace = copy.lag_s is not None and copy.lag_s <= BUSY_LAG_S
    return (copy.lag_bytes or 0) > (BUSY_LAG_BYTES if keeps_pace else CAUGHT_UP_BYTES)


def _find_copy_fault(instance: InstanceState, copy: Copy) -> Finding | None:
    """Return the first fault in a copy's role or replication, if any; a fault makes the later tests meaningless."""
    is_primary, is_standby = copy.role == "primary", copy.role == "standby"
    should_stream = is_standby and instance.primary is not None and not instance.is_streaming_unknown(copy)
    restore = advise_on_divergence(copy.node)
    report = partial(Finding, alarms=(*ABSENCE_ALARMS, "NotReady", "OtherServer", "StandbyAhead"))
    second_primary = "is a second primary that accepts writes outside the cluster's control: stop that server"
    recovering = "is in crash recovery, and accepts connections when it has replayed its WAL"
    although = "although the cluster manager considers it"
    candidates = (
        (copy.other_server, report("other-server", copy.refused)),
        (copy.diverged, report("diverged", f"{copy.diverged}; {restore.hint}", remedy=restore.remedy)),
        (copy.writes_outside and instance.primary is not None, report("two-primaries", second_primary)),
        (copy.writes_outside, report("writes-outside", f"accepts writes, {although} stopped")),
        (
            copy.role == "unknown",
            report("state-unknown", "has an unknown role: the cluster manager gave no answer there"),
        ),
        (copy.role == "stopped", report("stopped", copy.stopped)),
        (is_primary and copy.replaying, report("copy-silent", recovering)),
        (copy.in_recovery is None, report("copy-silent", copy.refused or "does not answer")),
        (is_primary and copy.in_recovery, report("wrong-role", f"is in recovery, {although} the primary")),
        (is_standby and not copy.in_recovery, report("wrong-role", f"accepts writes, {although} a standby")),
        (should_stream and copy.state != "streaming", report("not-streaming", f"is {copy.state or 'not streaming'}")),
        (should_stream and is_catching_up(copy), report("behind", "is catching up")),
        (should_stream, copy.unelectable and report("score", copy.unelectable.says)),
    )
    fault = next((finding for applies, finding in candidates if applies), None)
    return fault and fault.attribute_to_copy(instance.name, copy.node)


def _describe_vip_fault(state: ClusterState, cluster: Cluster, vip: VipState) -> str:
    """Say how a VIP is misplaced or unreachable; empty if it is neither, or if its place is unknown."""
    if not vip.nodes:
        return "" if state.is_vip_unknown(vip) else f"{vip.name} is not started"
    if len(vip.nodes) > 1:
        return f"{vip.name} is on {len(vip.nodes)} nodes"
    holder, primary = vip.nodes[0], state.instance(vip.instance).primary
    if vip.role == "primary" and primary and holder != primary:
        return f"{vip.name} is on {holder}, the primary is on {primary}"
    for peer in map(state.node, vip.unreachable_from):
        if peer.online and not is_cut_off(peer.links):
            return f"{vip.name} is on {holder}, but {peer.name} can't reach {vip.address}"
    if vip.role == "standby" and holder == primary and _has_free_standby(state, cluster, vip.instance):
        return f"{vip.name} is on the primary although a standby could hold it"
    return ""


def _has_free_standby(state: ClusterState, cluster: Cluster, instance: str) -> bool:
    """Say whether a standby that clients can reach holds none of the instance's standby VIPs."""
    standby_vips = {vip.name for vip in cluster.instance(instance).standby_vips}
    unavailable = {node for vip in state.vips if vip.name in standby_vips for node in vip.nodes}
    unavailable |= {node.name for node in state.nodes if is_cut_off(node.links)}
    return any(copy.role == "standby" and copy.node not in unavailable for copy in state.instance(instance).copies)


def describe_changes(state: ClusterState, findings: Collection[Finding]) -> Iterator[str]:
    """Yield a status line for each begun operation, such as an upgrade, that none of the findings reports."""
    codes = {finding.code for finding in findings}
    for change in state.changes:
        is_reported = change.state == "unfinished" or (change.has_control and CHANGE_CODES[change.state] in codes)
        if not is_reported:
            yield str(change)


def describe_pending_restarts(state: ClusterState) -> Iterator[str]:
    """Yield a line for each server that has settings which wait for a restart; that is no finding."""
    for instance in state.instances:
        for copy in instance.copies:
            if copy.pending:
                names = ", ".join(sorted(copy.pending))
                yield f"{name_copy(instance.name, copy.node)} has settings that are pending a restart: {names}"


def describe_pairs(state: ClusterState) -> Iterator[str]:
    """Yield status lines for two-node synchronous instances: their mode, and how long they ran without a standby.

    The mode is left out if a finding reports it.
    """
    for instance in state.instances:
        if instance.pair is None:
            continue
        if not (instance.pair.is_unhealthy and state.running and state.known):
            yield f"{instance.name} {instance.pair.says}"
        times = instance.pair.time_alone.values()
        if total_s := sum(time.total_s for time in times):
            at_least = "at least " if len(times) < len(instance.copies) else ""
            line = f"{instance.name} ran alone for {at_least}{total_s} s in all"
            last = max(times, key=lambda time: time.ended)
            if last.ended and not at_least:  # a silent node may have run alone later
                end = datetime.fromtimestamp(last.ended, UTC)
                line += f"; last for {last.last_s} s, until {end:%Y-%m-%d %H:%M} UTC"
            yield line


def carry_over_checks(thorough: ClusterState, quick: ClusterState) -> ClusterState:
    """Return a quickly observed state, completed with those results of the last thorough one that still hold."""
    instances = tuple(
        _carry_over_instance(thorough.instance(instance.name), instance) for instance in quick.instances
    )
    return replace(quick, instances=instances, **{name: getattr(thorough, name) for name in quick.FOUND})


def _carry_over_instance(thorough: InstanceState, quick: InstanceState) -> InstanceState:
    """Return a ``quick`` observation of an instance with the readiness checks of the last ``thorough`` one.

    If a server's role or replication state has changed since, the instance is marked as unchecked instead.
    """
    describe_server = attrgetter("role", "in_recovery", "state")
    if [*map(describe_server, thorough.copies)] != [*map(describe_server, quick.copies)]:
        return replace(quick, doubts=(*quick.doubts, UNCHECKED))
    copies = tuple(
        replace(copy, found=checked.found, pending=checked.pending, gauges=checked.gauges)
        for copy, checked in zip(quick.copies, thorough.copies, strict=True)
    )
    return replace(quick, copies=copies, doubts=thorough.doubts, slots=thorough.slots)
