"""The metrics of a cluster, and which of the ``alarm_rules`` they raise. Pure."""

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.advice import Words
from tuchanka.cluster.alarm_rules import ALARM_OF, ALARMS, OF_LINKS, OF_OUTLOOK, UNHEALTHY, Alarm
from tuchanka.cluster.findings import Finding, list_service_findings
from tuchanka.cluster.health import ADVISORY, NO_HINDRANCE, list_findings
from tuchanka.cluster.outlook import judge_outlook
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, PairState
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster


@dataclass(frozen=True, slots=True)
class Figure:
    """One gauge with its labels, of which ``cluster`` is always one.

    ``findings`` explain the value.
    """

    name: str
    labels: dict[str, str]
    value: float
    findings: tuple[Finding, ...] = ()

    @property
    def about(self) -> str:
        """The node, instance, copy or VIP that is measured, or else the cluster."""
        return next((name for label, name in self.labels.items() if label != "cluster"), self.labels["cluster"])


HELP = {
    "tuchanka_cluster_unread": "1 if the state of the cluster or a primary is unknown; unknown metrics are absent.",
    "tuchanka_cluster_healthy": "1 if the cluster can survive the next fault.",
    "tuchanka_cluster_other_problems": "Problems of a cluster that has no other alarm about its failover.",
    "tuchanka_cluster_quorate": "1 if the cluster has quorum.",
    "tuchanka_cluster_quorum_device": "1 if the quorum device gives its vote to every node.",
    "tuchanka_cluster_constraints": "Constraints left by commands such as 'pcs resource ban'.",
    "tuchanka_cluster_unmanaged": "Resources that Pacemaker does not manage.",
    "tuchanka_cluster_maintenance": "1 while the cluster is in maintenance mode.",
    "tuchanka_cluster_changes_unfinished": "Changes whose command has failed, or has ended before its last step.",
    "tuchanka_cluster_etcd_silent": "etcd members that don't respond.",
    "tuchanka_cluster_etcd_full": "1 if etcd has reached its space quota, or is about to.",
    "tuchanka_cluster_links_down": "Links with a fault, in a cluster with two networks.",
    "tuchanka_cluster_client_network_down": "1 if no node reaches another machine on the client network.",
    "tuchanka_cluster_fencing": "1 if fencing is enabled.",
    "tuchanka_node_fencing_device": "1 if the node's fencing device responds.",
    "tuchanka_node_online": "1 if the node is an online member of the cluster.",
    "tuchanka_node_needs_administrator": "1 if the node's automatic rejoin waits for an administrator.",
    "tuchanka_node_watchdog": "1 if the watchdog of an online node is armed.",
    "tuchanka_node_failures": "Failed resources on the node that have not recovered, or would soon move.",
    "tuchanka_instance_primaries": "Nodes that accept writes; should be 1.",
    "tuchanka_instance_commits_blocked": "1 while commits wait for a synchronous standby that does not confirm them.",
    "tuchanka_instance_unsafe_settings": "Settings that let a synchronous instance lose acknowledged commits.",
    "tuchanka_instance_settings_differing": "Settings of ALTER SYSTEM that a failover would change, on all standbys.",
    "tuchanka_instance_damaged_databases": "Databases with a checksum failure in the last 28 days, on all copies.",
    "tuchanka_instance_backup_problems": "Faulty backups, and failures of the archive or of its scheduled checks.",
    "tuchanka_instance_certificates_expiring": "Certificates that have expired, or soon will, on all copies.",
    "tuchanka_instance_slots_holding_vacuum": "Replication slots that hold back VACUUM, on all copies.",
    "tuchanka_instance_databases_unfrozen": "Databases that autovacuum should have frozen long ago.",
    "tuchanka_instance_checks_late": "1 if a check of a running server has failed or timed out; else absent.",
    "tuchanka_instance_slots_at_risk": "Failover slots that would not survive a failover.",
    "tuchanka_instance_archive_behind": "1 if WAL has waited for the archive for more than five minutes.",
    "tuchanka_instance_replicas_behind": "Replicas that do not answer, do not follow, or lag beyond their delay.",
    "tuchanka_archive_waiting_seconds": "The age of the oldest WAL segment that waits for the archive, or 0.",
    "tuchanka_archive_verify_passed_seconds": "When the archive last passed its verification, in seconds since 1970.",
    "tuchanka_archive_verify_duration_seconds": "The duration of the last successful verification.",
    "tuchanka_archive_restore_passed_seconds": "When a test restore last succeeded, in seconds since 1970.",
    "tuchanka_archive_restore_duration_seconds": "The duration of the last successful test restore.",
    "tuchanka_instance_standbys_missing": "Standbys in the topology that are not streaming.",
    "tuchanka_copy_ready": "1 if the standby could be promoted now, and would start after a restart.",
    "tuchanka_instance_standbys_ahead": "Standbys with WAL that the primary lacks.",
    "tuchanka_instance_other_servers": "Nodes on which another PostgreSQL server has the instance's port.",
    "tuchanka_instance_lag_bytes": "Replication lag of the slowest connected standby, in bytes; absent without one.",
    "tuchanka_copy_slots_failing": "Replication slots that have lost WAL, or soon will.",
    "tuchanka_copy_lost_commits": "1 if a former primary has commits that were lost in a failover.",
    "tuchanka_instance_waiting_bytes": "WAL waiting to be archived, in bytes; absent if no server answers.",
    "tuchanka_instance_jobs_stuck": "Jobs whose last run failed or did not start on schedule.",
    "tuchanka_pair_synchronous": "1 if the pair's commits wait for its standby, and either node could go on alone.",
    "tuchanka_pair_alone": "1 while the pair's primary acknowledges commits without its standby.",
    "tuchanka_pair_alone_since_seconds": "When the pair's primary began to run alone, in seconds since 1970, or 0.",
    "tuchanka_pair_time_alone_seconds": "For how long this copy has been the pair's only complete copy, in total.",
    "tuchanka_pair_waiting": "1 if the pair takes no commits until this copy's node is back.",
    "tuchanka_vip_nodes": "Nodes that hold the VIP; should be 1.",
    "tuchanka_machine_problems": "Number of problems with the services of a running machine.",
    "tuchanka_machine_disks_filling": "Disks that will soon be full at their present growth.",
    "tuchanka_machine_updates_pending": "1 if the cluster's packages lack security updates, or that is unknown.",
    "tuchanka_alarm": "1 while the condition holds; the label 'after' has the seconds until the alert fires.",
}
COUNTED = (*ADVISORY.values(), "SlotAtRisk")
"""The alarms whose metric is the number of an instance's advisory findings."""
OF_ONE_NODE = ("NeedsAdministrator", "ServiceFailing", "ChangeUnfinished", *COUNTED, *OF_OUTLOOK, *OF_LINKS)
"""The alarms that one node's answer can prove, whatever the other nodes would say."""
OWN_ALARM_OR_NONE = frozenset({"service", "node-silent", "state-unknown", "no-coordinator", "closed"})
"""The findings that never raise ``UNHEALTHY``: silence has its own alarms, and ``closed`` needs no person."""


def figures_of(
    seen: Iterable[tuple[Cluster, ClusterState]],
    services: Mapping[str, Sequence[str]],
    jobs: Mapping[str, int],
    unread: Iterable[str] = (),
) -> tuple[Figure, ...]:
    """Return every figure of clusters as they were seen; for ``services`` see ``figures``.

    A machine beside the clusters belongs to all of them, and is told of once. ``jobs`` maps an instance that has any
    to how many of them are stuck; ``unread`` are clusters that can't be read.
    """
    clusters = tuple(seen)
    nodes = {node.name for cluster, _ in clusters for node in cluster.nodes}
    elsewhere = {name: lines for name, lines in services.items() if name not in nodes}
    found = [Figure("tuchanka_cluster_unread", {"cluster": name}, 1.0) for name in unread]
    for number, (cluster, state) in enumerate(clusters):
        # A server that takes part and doesn't let us in: without the primary's word most figures would be wrong.
        shut = {node.name: (node.silence,) for node in state.nodes if node.why_silent and node.online}
        unseen = state.is_undetermined or any(instance.primary in shut for instance in state.instances)
        is_partial = any(instance.is_primary_unknown for instance in state.instances) and state.quorum.quorate
        unread_figure = Figure("tuchanka_cluster_unread", {"cluster": state.name}, float(unseen or is_partial))
        found.append(_explain(unread_figure, list_findings(state, cluster)))
        ours = {node.name: services[node.name] for node in cluster.nodes if node.name in services}
        shown = ours | ({} if unseen else shut) | ({} if number else elsewhere)
        measured = [*figures(cluster, state, shown, has_other_problems=any(elsewhere.values()))]
        if unseen:
            silent = {node.name for node in state.nodes if node.silent}
            proven = (figure for figure in measured if figure.value and ALARM_OF.get(figure.name) in OF_ONE_NODE)
            found += (figure for figure in proven if figure.about not in silent)
            found += (figure for figure in measured if ALARM_OF.get(figure.name) == "NoPrimary" and figure.value > 1)
            continue
        found += measured
        found += [
            Figure("tuchanka_instance_jobs_stuck", {"cluster": state.name, "instance": one.name}, jobs[one.name])
            for one in cluster.instances
            if one.name in jobs
        ]
    return tuple(found)


def figures(
    cluster: Cluster, state: ClusterState, services: Mapping[str, Sequence[str]], *, has_other_problems: bool = False
) -> Iterator[Figure]:
    """Yield every figure of a cluster as it was seen; ``services`` has the problems of each machine."""
    findings = [*list_findings(state, cluster), *list_service_findings(services)]
    yield Figure("tuchanka_cluster_healthy", {"cluster": state.name}, float(not findings and not has_other_problems))
    measured = [_explain(figure, findings) for figure in _measure_cluster(cluster, state, services)]
    yield from measured
    is_reported = any(found.on and found.alarm.name not in OF_ONE_NODE for found in judged(measured))
    others = tuple(own for own in findings if not (is_reported or own.is_advisory or own.code in OWN_ALARM_OR_NONE))
    yield Figure(UNHEALTHY.figure, {"cluster": state.name}, len(others), others)


def measure_outlooks(cluster: Cluster, outlooks: Mapping[str, str]) -> Iterator[Figure]:
    """Yield the figures of the machines' warnings."""
    for machine, text in outlooks.items():
        warnings, labels = [*judge_outlook(cluster, machine, text)], {"cluster": cluster.name, "machine": machine}
        yield from (_explain(Figure(name, labels, 0), warnings) for name in ALARM_OF if ALARM_OF[name] in OF_OUTLOOK)


def _explain(figure: Figure, findings: Iterable[Finding]) -> Figure:
    """Give a figure the findings of its alarm. The value of a figure that one node can prove is their number."""
    alarm = ALARM_OF.get(figure.name, "")
    causes = tuple(finding for finding in findings if finding.explains(alarm, figure.about))
    return replace(figure, findings=causes, value=len(causes) if alarm in OF_ONE_NODE else figure.value)


def _measure_cluster(cluster: Cluster, state: ClusterState, machines: Iterable[str]) -> Iterator[Figure]:
    yield from (Figure(f"tuchanka_cluster_{name}", {"cluster": state.name}, value) for name, value in _whole(state))
    of_links = (name for name, alarm in ALARM_OF.items() if alarm in OF_LINKS and has_two_networks(cluster))
    yield from (Figure(name, {"cluster": state.name}, 0) for name in of_links)
    for node in state.nodes:
        labels = {"cluster": state.name, "node": node.name}
        yield Figure("tuchanka_node_online", labels, float(node.online))
        if cluster.fencing.watchdog and node.online and node.watchdog != "unknown":
            yield Figure("tuchanka_node_watchdog", labels, float(node.watchdog == "armed"))
        yield Figure("tuchanka_node_failures", labels, len(node.lasting))
        if cluster.heals_itself and not node.silent:
            yield Figure("tuchanka_node_needs_administrator", labels, 0)
    for device in state.devices:
        labels = {"cluster": state.name, "node": device.node}
        yield Figure("tuchanka_node_fencing_device", labels, float(not device.silent))
    away = {node.name for node in state.nodes if not node.online}
    for machine in (machine for machine in machines if machine not in away):
        yield Figure("tuchanka_machine_problems", {"cluster": state.name, "machine": machine}, 0)
    for instance in state.instances:
        labels = {"cluster": state.name, "instance": instance.name}
        values = dict(_of(instance))
        if values["other_servers"] and any(change.has_control for change in state.changes):
            values = {}  # the servers of the new version, which the nodes' files do not describe yet
        yield from (Figure(f"tuchanka_instance_{name}", labels, value) for name, value in values.items())
        yield from (Figure(name, labels, 0) for name, alarm in ALARM_OF.items() if alarm in COUNTED)
        gauges = {name: value for copy in instance.copies for name, value in copy.gauges.items()}
        yield from (Figure(f"tuchanka_{name}", labels, value) for name, value in gauges.items())
        if instance.pair:
            yield from _of_pair(instance, instance.pair, state.name)
        for copy in instance.copies:
            yield from _measure_copy(state, instance.name, copy)
    for name, count in state.counts.items():
        yield Figure(f"tuchanka_cluster_{name}", {"cluster": state.name}, count)
    for vip in (vip for vip in state.vips if not state.is_vip_unknown(vip)):
        yield Figure("tuchanka_vip_nodes", {"cluster": state.name, "vip": vip.name}, len(vip.nodes))


def _measure_copy(state: ClusterState, instance: str, copy: Copy) -> Iterator[Figure]:
    where = {"cluster": state.name, "copy": f"{instance} on {copy.node}"}
    yield Figure("tuchanka_copy_lost_commits", where, float(any(one.kind == "lost" for one in copy.found)))
    if copy.in_recovery is not None or copy.refused:
        slots = sum(one.kind == "slot" for one in copy.found)
        hindered = any(one.kind not in {"slot", *NO_HINDRANCE} for one in copy.found)
        yield Figure("tuchanka_copy_ready", where, float(not copy.refused and not hindered))
        yield Figure("tuchanka_copy_slots_failing", where, slots)
    elif copy.silent and copy.role != "stopped" and not state.node(copy.node).why_silent:  # SSH has its own alarm
        yield Figure("tuchanka_copy_ready", where, 0)


def _whole(state: ClusterState) -> Iterator[tuple[str, float]]:
    yield "quorate", float(state.quorum.quorate)
    yield "maintenance", float(state.maintenance)
    yield "changes_unfinished", 0
    if state.fencing is not None:
        yield "fencing", float(state.fencing)
    if state.quorum.device is not None:
        yield "quorum_device", float(state.quorum.device and not state.quorum.without)


def _of(instance: InstanceState) -> Iterator[tuple[str, float]]:
    # One whose connections are all taken serves those who have them.
    serving = [one for one in instance.copies if one.in_recovery is False or (one.refused and one.role == "primary")]
    if serving or not instance.is_primary_unknown:
        yield "primaries", sum(not one.other_server for one in serving)
    yield "standbys_ahead", sum(bool(copy.diverged) for copy in instance.copies)
    yield "other_servers", sum(bool(copy.other_server) for copy in instance.copies)
    streaming = [copy for copy in instance.copies if copy.state == "streaming"]
    unknown = sum(map(instance.is_streaming_unknown, instance.copies))
    yield "standbys_missing", max(0, len(instance.copies) - 1 - len(streaming) - unknown)
    lags = [copy.lag_bytes for copy in instance.copies if copy.lag_bytes is not None]
    if lags or len(instance.copies) == 1:
        yield "lag_bytes", max(lags, default=0)
    if backlogs := [copy.waiting_bytes for copy in instance.copies if copy.waiting_bytes is not None]:
        yield "waiting_bytes", max(backlogs)
    has_waiters = any(reason.kind == "commits" for copy in instance.copies for reason in copy.found)
    yield "commits_blocked", float(has_waiters or bool(instance.pair and instance.pair.blocked))


def _of_pair(instance: InstanceState, pair: PairState, cluster: str) -> Iterator[Figure]:
    labels, is_alone = {"cluster": cluster, "instance": instance.name}, pair.mode == "alone"
    yield Figure("tuchanka_pair_synchronous", labels, float(pair.mode == "synchronous" and not pair.is_unhealthy))
    yield Figure("tuchanka_pair_alone", labels, float(is_alone))
    yield Figure("tuchanka_pair_alone_since_seconds", labels, (is_alone and pair.since) or 0)
    for copy in instance.copies:
        is_awaited = pair.mode == "waiting" and bool(pair.todo) and pair.node == copy.node
        where = {"cluster": cluster, "copy": f"{instance.name} on {copy.node}"}
        yield Figure("tuchanka_pair_waiting", where, float(is_awaited))
        if copy.node in pair.time_alone:
            yield Figure("tuchanka_pair_time_alone_seconds", where, pair.time_alone[copy.node].total_s)


HOLDS: dict[str, Callable[[float, float], bool]] = {"==": operator.eq, "!=": operator.ne, ">": operator.gt}


@dataclass(frozen=True, slots=True)
class Judged:
    """An alarm for one thing in a cluster, and whether it is on."""

    alarm: Alarm
    cluster: str
    about: str
    on: bool
    findings: tuple[Finding, ...] = ()

    @property
    def causes(self) -> tuple[str, ...]:
        """The texts of the findings."""
        return tuple(finding.text for finding in self.findings)

    @property
    def command(self) -> Words:
        """The first command that the text of a finding advises."""
        return next((finding.remedy for finding in self.findings if finding.todo and finding.remedy), ())

    @property
    def key(self) -> str:
        """Identifies the alarm within its cluster."""
        return f"{self.alarm.name} {self.about}"

    @property
    def headline(self) -> str:
        """The condition, as a sentence."""
        return f"{self.about} {self.alarm.says}"

    @property
    def remedy(self) -> str:
        """The alarm's general remedy, unless a cause has its own command."""
        return "" if self.command else self.alarm.todo


def judged(figures: Iterable[Figure], alarms: Sequence[Alarm] = ALARMS) -> tuple[Judged, ...]:
    """Return every alarm for everything that it can be about; how long it has been so is not looked at."""
    every = tuple(figures)
    found: list[Judged] = []
    for alarm in alarms:
        on = {(one.alarm.name, one.cluster) for one in found if one.on}
        for one in every:
            if one.name == alarm.figure:
                cluster = one.labels["cluster"]
                named = alarm.fill_names(cluster, one.about)
                holds = HOLDS[alarm.compares](one.value, alarm.with_)
                is_superseded = any((name, cluster) in on for name in alarm.unless)
                found.append(Judged(named, cluster, one.about, holds and not is_superseded, one.findings))
    return tuple(found)
