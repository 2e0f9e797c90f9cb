"""The metrics of a cluster, and which of the ``alarm_rules`` they raise. Pure."""

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.advice import Words
from tuchanka.base.findings import Code, Finding, name_copy
from tuchanka.cluster.alarm_rules import ADVISORY, ALARM_OF, ALARMS, LINK_ALARMS, OUTLOOK_ALARMS, UNHEALTHY, Alarm
from tuchanka.cluster.health import list_findings, list_service_findings
from tuchanka.cluster.outlook import judge_outlook
from tuchanka.cluster.promotability import HARMLESS
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState, PairState
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster

HELP = {
    **{alarm.metric: alarm.help for alarm in ALARMS},
    "tuchanka_cluster_healthy": "1 if the cluster can survive the next fault.",
    "tuchanka_node_online": "1 if the node is an online member of the cluster.",
    "tuchanka_archive_waiting_seconds": "The age of the oldest WAL segment that waits for the archive, or 0.",
    "tuchanka_archive_backup_age_seconds": "The age of the newest backup; absent without a backup.",
    "tuchanka_archive_restore_age_seconds": "The age of the last successful test restore; absent without one.",
    "tuchanka_archive_verify_passed_seconds": "When the archive last passed its verification, in seconds since 1970.",
    "tuchanka_archive_verify_duration_seconds": "The duration of the last successful verification.",
    "tuchanka_archive_restore_passed_seconds": "When a test restore last succeeded, in seconds since 1970.",
    "tuchanka_archive_restore_duration_seconds": "The duration of the last successful test restore.",
    "tuchanka_instance_lag_bytes": "Replication lag of the slowest connected standby, in bytes; absent without one.",
    "tuchanka_instance_waiting_bytes": "WAL waiting to be archived, in bytes; absent if no server answers.",
    "tuchanka_pair_alone_since_seconds": "When the pair's primary began to run alone, in seconds since 1970, or 0.",
    "tuchanka_pair_time_alone_seconds": "For how long this copy has been the pair's only complete copy, in total.",
    "tuchanka_alarm": "1 while the condition holds; the label 'after' has the seconds until the alert fires.",
}
"""The name of each metric → its description. Only the metrics in this table are exported."""
COUNTED_ALARMS = (*ADVISORY.values(), "SlotAtRisk")
"""The alarms whose metric is the number of an instance's advisory findings."""
LOCAL_ALARMS = (
    *("NeedsAdministrator", "ServiceFailing", "ChangeUnfinished"),
    *(*COUNTED_ALARMS, *OUTLOOK_ALARMS, *LINK_ALARMS),
)
"""The alarms that one node's answer can prove. Their metric is the number of the findings that explain them."""
NEVER_UNHEALTHY: frozenset[Code] = frozenset({"service", "node-silent", "state-unknown", "no-coordinator", "closed"})
"""The findings that never raise ``UNHEALTHY``: silence has its own alarms, and ``closed`` needs no person."""
COMPARISONS: dict[str, Callable[[float, float], bool]] = {"==": operator.eq, "!=": operator.ne, ">": operator.gt}


@dataclass(frozen=True, slots=True)
class Metric:
    """One gauge with its labels, of which ``cluster`` is always one, and the ``findings`` that explain its value."""

    name: str
    labels: dict[str, str]
    value: float
    findings: tuple[Finding, ...] = ()

    @property
    def about(self) -> str:
        """The node, instance, copy or VIP that is measured, or else the cluster."""
        return next((name for label, name in self.labels.items() if label != "cluster"), self.labels["cluster"])


def measure_clusters(
    observed: Iterable[tuple[Cluster, ClusterState]],
    services: Mapping[str, Sequence[str]],
    stuck_jobs: Mapping[str, int],
    unread: Iterable[str] = (),
) -> tuple[Metric, ...]:
    """Return the metrics of the observed clusters, except those that a missing answer would make wrong.

    ``services`` maps a machine to the problems of its services; a machine that is no node counts for the first
    cluster only. ``stuck_jobs`` has a number for each instance with jobs. The ``unread`` clusters have no state.
    """
    clusters = tuple(observed)
    nodes = {node.name for cluster, _ in clusters for node in cluster.nodes}
    shared_services = {machine: problems for machine, problems in services.items() if machine not in nodes}
    metrics = [Metric("tuchanka_cluster_unread", {"cluster": name}, 1.0) for name in unread]
    for number, (cluster, state) in enumerate(clusters):
        is_unseen = _is_unseen(state)
        is_partial = state.quorum.quorate and any(instance.is_primary_unknown for instance in state.instances)
        unread_metric = Metric("tuchanka_cluster_unread", {"cluster": state.name}, float(is_unseen or is_partial))
        metrics.append(_attach_findings(unread_metric, list_findings(state, cluster)))
        problems = {node.name: services[node.name] for node in cluster.nodes if node.name in services}
        if not is_unseen:
            problems |= {node.name: (node.silence,) for node in _list_members_without_login(state)}
        if number == 0:
            problems |= shared_services
        measured = measure_cluster(cluster, state, problems, has_other_problems=any(shared_services.values()))
        if is_unseen:
            metrics += _select_proven(state, [*measured])
        else:
            metrics += (*measured, *_measure_jobs(cluster, stuck_jobs))
    return tuple(metrics)


def _list_members_without_login(state: ClusterState) -> list[NodeState]:
    """Return the nodes that are online in their cluster, but on which our login has failed."""
    return [node for node in state.nodes if node.online and node.why_silent]


def _is_unseen(state: ClusterState) -> bool:
    """Say whether the stack or a primary's node could not be asked, so that most metrics would be wrong."""
    without_login = {node.name for node in _list_members_without_login(state)}
    return state.is_undetermined or any(instance.primary in without_login for instance in state.instances)


def _select_proven(state: ClusterState, metrics: Sequence[Metric]) -> Iterator[Metric]:
    """Yield the metrics that stay valid while the cluster's state is unknown.

    Those are the faults that an answering node proves by itself, and a count of more than one primary.
    """
    silent = {node.name for node in state.nodes if node.silent}
    for metric in metrics:
        if metric.value and ALARM_OF.get(metric.name) in LOCAL_ALARMS and metric.about not in silent:
            yield metric
    yield from (metric for metric in metrics if metric.name == "tuchanka_instance_primaries" and metric.value > 1)


def _measure_jobs(cluster: Cluster, stuck_jobs: Mapping[str, int]) -> Iterator[Metric]:
    for name in (instance.name for instance in cluster.instances if instance.name in stuck_jobs):
        yield Metric("tuchanka_instance_jobs_stuck", {"cluster": cluster.name, "instance": name}, stuck_jobs[name])


def measure_cluster(
    cluster: Cluster, state: ClusterState, services: Mapping[str, Sequence[str]], *, has_other_problems: bool = False
) -> Iterator[Metric]:
    """Yield the metrics of one cluster with their findings; ``services`` maps a machine to its services' problems.

    ``has_other_problems``: a machine that all clusters share has a problem, so this cluster is not healthy either.
    """
    labels, findings = {"cluster": state.name}, [*list_findings(state, cluster), *list_service_findings(services)]
    yield Metric("tuchanka_cluster_healthy", labels, float(not findings and not has_other_problems))
    metrics = [_attach_findings(metric, findings) for metric in _measure_parts(cluster, state, services)]
    yield from metrics
    unreported = tuple(
        finding for finding in findings if not (finding.is_advisory or finding.code in NEVER_UNHEALTHY)
    )
    if any(judged.on and judged.alarm.name not in LOCAL_ALARMS for judged in judge_alarms(metrics)):
        unreported = ()  # a specific alarm already calls for a look at the cluster
    yield Metric(UNHEALTHY.metric, labels, len(unreported), unreported)


def measure_outlooks(cluster: Cluster, outlooks: Mapping[str, str]) -> Iterator[Metric]:
    """Yield each machine's metrics of filling disks and pending security updates.

    ``outlooks`` maps a machine to its recorded text of free-space samples and pending packages.
    """
    for machine, outlook in outlooks.items():
        warnings = [*judge_outlook(cluster, machine, outlook)]
        for metric in _make_counters(OUTLOOK_ALARMS, {"cluster": cluster.name, "machine": machine}):
            yield _attach_findings(metric, warnings)


def _make_counters(alarms: Sequence[str], labels: dict[str, str]) -> list[Metric]:
    """Return a metric of value 0 for each named alarm; ``_attach_findings`` later sets it to a count of findings."""
    return [Metric(alarm.metric, labels, 0) for alarm in ALARMS if alarm.name in alarms]


def _attach_findings(metric: Metric, findings: Iterable[Finding]) -> Metric:
    """Return a metric with the findings that explain its alarm; for ``LOCAL_ALARMS``, their number is its value."""
    alarm = ALARM_OF.get(metric.name, "")
    causes = tuple(finding for finding in findings if finding.explains(alarm, metric.about))
    return replace(metric, findings=causes, value=len(causes) if alarm in LOCAL_ALARMS else metric.value)


def _measure_parts(cluster: Cluster, state: ClusterState, machines: Iterable[str]) -> Iterator[Metric]:
    labels = {"cluster": state.name}
    yield from _measure_cluster_manager(cluster, state)
    yield from _measure_nodes(cluster, state)
    offline = {node.name for node in state.nodes if not node.online}
    for machine in (machine for machine in machines if machine not in offline):
        yield from _make_counters(alarms=["ServiceFailing"], labels=labels | {"machine": machine})
    for instance in state.instances:
        yield from _measure_instance(state, instance)
    yield from (Metric(name, labels, value) for name, value in state.stack_metrics.items())
    for vip in (vip for vip in state.vips if not state.is_vip_unknown(vip)):
        yield Metric("tuchanka_vip_nodes", labels | {"vip": vip.name}, len(vip.nodes))


def _measure_cluster_manager(cluster: Cluster, state: ClusterState) -> Iterator[Metric]:
    """Yield the metrics of the cluster as a whole: its quorum, maintenance, changes, fencing and networks."""
    labels, quorum = {"cluster": state.name}, state.quorum
    yield Metric("tuchanka_cluster_quorate", labels, float(quorum.quorate))
    yield Metric("tuchanka_cluster_maintenance", labels, float(state.maintenance))
    yield from _make_counters(alarms=["ChangeUnfinished"], labels=labels)
    if state.fencing is not None:
        yield Metric("tuchanka_cluster_fencing", labels, float(state.fencing))
    if quorum.device is not None:
        yield Metric("tuchanka_cluster_quorum_device", labels, float(quorum.device and not quorum.without))
    if has_two_networks(cluster):
        yield from _make_counters(LINK_ALARMS, labels)


def _measure_nodes(cluster: Cluster, state: ClusterState) -> Iterator[Metric]:
    for node in state.nodes:
        labels = {"cluster": state.name, "node": node.name}
        yield Metric("tuchanka_node_online", labels, float(node.online))
        if cluster.fencing.watchdog and node.online and node.watchdog != "unknown":
            yield Metric("tuchanka_node_watchdog", labels, float(node.watchdog == "armed"))
        yield Metric("tuchanka_node_failures", labels, len(node.lasting))
        if cluster.heals_itself and not node.silent:
            yield from _make_counters(alarms=["NeedsAdministrator"], labels=labels)
    for device in state.devices:
        labels = {"cluster": state.name, "node": device.node}
        yield Metric("tuchanka_node_fencing_device", labels, float(not device.silent))


def _measure_instance(state: ClusterState, instance: InstanceState) -> Iterator[Metric]:
    labels = {"cluster": state.name, "instance": instance.name}
    has_other_server = any(copy.other_server for copy in instance.copies)
    # During an upgrade, the other servers are those of the new version, which the nodes' files do not describe yet.
    if not (has_other_server and any(change.has_control for change in state.changes)):
        yield from (Metric(name, labels, value) for name, value in _measure_replication(instance))
    yield from _make_counters(COUNTED_ALARMS, labels)
    gauges = {name: value for copy in instance.copies for name, value in copy.gauges.items()}
    yield from (Metric(f"tuchanka_{name}", labels, value) for name, value in gauges.items())
    if instance.pair:
        yield from _measure_pair(state.name, instance, instance.pair)
    for copy in instance.copies:
        yield from _measure_copy(state, instance.name, copy)


def _measure_replication(instance: InstanceState) -> Iterator[tuple[str, float]]:
    """Yield the name and the value of each metric about an instance's roles and WAL, unless it is unknown."""
    copies = instance.copies
    # A primary that refuses our login still serves the sessions that it has.
    writable = [copy for copy in copies if copy.in_recovery is False or (copy.refused and copy.role == "primary")]
    if writable or not instance.is_primary_unknown:
        yield "tuchanka_instance_primaries", sum(not copy.other_server for copy in writable)
    yield "tuchanka_instance_standbys_ahead", sum(bool(copy.diverged) for copy in copies)
    yield "tuchanka_instance_other_servers", sum(bool(copy.other_server) for copy in copies)
    may_stream = sum(copy.state == "streaming" or instance.is_streaming_unknown(copy) for copy in copies)
    yield "tuchanka_instance_standbys_missing", max(0, len(copies) - 1 - may_stream)
    lags = [copy.lag_bytes for copy in copies if copy.lag_bytes is not None]
    if lags or len(copies) == 1:
        yield "tuchanka_instance_lag_bytes", max(lags, default=0)
    if backlogs := [copy.waiting_bytes for copy in copies if copy.waiting_bytes is not None]:
        yield "tuchanka_instance_waiting_bytes", max(backlogs)
    has_waiters = any(finding.code == "commits" for copy in copies for finding in copy.found)
    yield "tuchanka_instance_commits_blocked", float(has_waiters or bool(instance.pair and instance.pair.blocked))


def _measure_pair(cluster: str, instance: InstanceState, pair: PairState) -> Iterator[Metric]:
    """Yield the metrics of a two-node synchronous instance: its mode, and two figures for each copy.

    These say whether commits wait for that copy's return, and how long it has run alone, as the only complete copy.
    """
    labels, is_alone = {"cluster": cluster, "instance": instance.name}, pair.mode == "alone"
    yield Metric("tuchanka_pair_synchronous", labels, float(pair.mode == "synchronous" and not pair.is_unhealthy))
    yield Metric("tuchanka_pair_alone", labels, float(is_alone))
    yield Metric("tuchanka_pair_alone_since_seconds", labels, (pair.since or 0) if is_alone else 0)
    for copy in instance.copies:
        labels = {"cluster": cluster, "copy": name_copy(instance.name, copy.node)}
        is_awaited = pair.mode == "waiting" and bool(pair.hint) and pair.node == copy.node
        yield Metric("tuchanka_pair_waiting", labels, float(is_awaited))
        if copy.node in pair.time_alone:
            yield Metric("tuchanka_pair_time_alone_seconds", labels, pair.time_alone[copy.node].total_s)


def _measure_copy(state: ClusterState, instance: str, copy: Copy) -> Iterator[Metric]:
    """Yield whether a copy has lost commits and, if its server runs and can be asked, whether it is ready."""
    labels = {"cluster": state.name, "copy": name_copy(instance, copy.node)}
    codes = [finding.code for finding in copy.found]
    yield Metric("tuchanka_copy_lost_commits", labels, float("lost" in codes))
    if copy.in_recovery is not None or copy.refused:
        has_obstacle = any(code != "slot" and code not in HARMLESS for code in codes)
        yield Metric("tuchanka_copy_ready", labels, float(not copy.refused and not has_obstacle))
        yield Metric("tuchanka_copy_slots_failing", labels, codes.count("slot"))
    elif copy.silent and copy.role != "stopped" and not state.node(copy.node).why_silent:  # SSH has its own alarm
        yield Metric("tuchanka_copy_ready", labels, 0)


@dataclass(frozen=True, slots=True)
class Judged:
    """An alarm ``about`` one node, instance, copy, VIP or cluster, whether it is active (``on``), and its causes."""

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
        """The arguments of the first command that one of the alarm's findings advises; empty if none does."""
        return next((finding.remedy for finding in self.findings if finding.hint and finding.remedy), ())

    @property
    def key(self) -> str:
        """The alarm's name and subject, which identify it within its cluster."""
        return f"{self.alarm.name} {self.about}"

    @property
    def headline(self) -> str:
        """The condition, as a sentence."""
        return f"{self.about} {self.alarm.says}"

    @property
    def remedy(self) -> str:
        """The alarm's general advice; empty if one of its findings advises a command of its own."""
        return "" if self.command else self.alarm.hint


def judge_alarms(metrics: Iterable[Metric], alarms: Sequence[Alarm] = ALARMS) -> tuple[Judged, ...]:
    """Return each alarm once for each sample of its metric, active or not. The alarms' delays are not applied."""
    metrics, verdicts = tuple(metrics), list[Judged]()
    for alarm in alarms:
        active = {(verdict.alarm.name, verdict.cluster) for verdict in verdicts if verdict.on}
        for metric in (metric for metric in metrics if metric.name == alarm.metric):
            cluster = metric.labels["cluster"]
            is_superseded = any((name, cluster) in active for name in alarm.unless)
            is_on = COMPARISONS[alarm.compares](metric.value, alarm.threshold) and not is_superseded
            named = alarm.fill_names(cluster, metric.about)
            verdicts.append(Judged(named, cluster, metric.about, is_on, metric.findings))
    return tuple(verdicts)
