"""Observes clusters and their services: the work of ``status``."""

import asyncio
import math
import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from operator import attrgetter

from tuchanka.api.call import Call, by_hand
from tuchanka.api.opening import open_as_described, select_clusters
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import both, paced, together
from tuchanka.cluster import blank
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.service_health import MachineHealth
from tuchanka.cluster.health import carry_over_checks, list_findings, list_service_findings
from tuchanka.cluster.monitoring.view import list_service_problems
from tuchanka.cluster.observations import Kept, describe_service, read_kept
from tuchanka.cluster.outlook import list_warnings
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster
lazy from tuchanka.manage.operations.losses import add_loss_findings

THOROUGH_S = 10.0
AGAIN_S, SLOW_S = 2.0, 5.0
KEPT_S, POLL_S = 3.5, 0.01
"""After this time, the samples that have arrived are shown, and fresh probes start in any case."""


@dataclass(frozen=True, slots=True)
class Seen:
    """One observation: the clusters' states, each cluster's problems (``reasons``), and the machines for services.

    ``found`` maps each machine, including the nodes, to the problems that its services report.
    ``findings`` are the ``reasons`` as data. ``age_s`` is set if the machines' last reports have stood in for probes.
    The ``blank`` machines have none of tuchanka's files.
    """

    states: Sequence[ClusterState]
    reasons: Mapping[str, Sequence[str]]
    services: Sequence[MachineHealth] = ()
    found: Mapping[str, Sequence[str]] = field(default_factory=dict)
    findings: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    warnings: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    age_s: float | None = None
    blank: frozenset[str] = frozenset()

    def map_texts(self, cluster: str) -> dict[Finding, str]:
        """Return each finding of a cluster → its text, as worded for the reader."""
        return dict(zip(self.findings[cluster], self.reasons[cluster], strict=True))


class ClusterWatch:
    """Observes clusters repeatedly; failover readiness and the services are checked every ``THOROUGH_S`` seconds.

    ``say`` rewrites each problem for the reader.
    """

    def __init__(self, deployment: Deployment, chosen: tuple[Cluster, ...], say: Callable[[str], str] = str) -> None:
        self.deployment, self.chosen, self.say = deployment, chosen, say
        self.here: Callable[[str], str] = (
            partial(by_hand, managed=deployment.topology.managed) if deployment.topology.adopted else str
        )
        self._problems: dict[str, tuple[str, ...]] = {}
        self._services: tuple[MachineHealth, ...] = ()
        self._looked = -math.inf
        self._states: dict[str, ClusterState] = {}
        self._kept: dict[str, Kept] = {}
        self._blank = frozenset[str]()
        self._machines = {cluster.name: service_health.around(deployment, cluster) for cluster in chosen}

    async def look(self, *, thorough: bool | None = None, reads_kept: bool = True) -> Seen:
        """Observe the clusters once, and return their states, problems and warnings.

        A ``thorough`` pass also checks failover readiness and the machines' services, and with ``reads_kept`` rereads
        the reports that the nodes' monitors have stored. A quick pass reuses those results, so the first pass must be
        thorough. By default, a pass is thorough every ``THOROUGH_S`` seconds.
        """
        if thorough is None:
            thorough = time.monotonic() - self._looked >= THOROUGH_S
        observing = together(
            *(stack_of(cluster).observe(self.deployment, cluster, thorough=thorough) for cluster in self.chosen)
        )
        if thorough:
            names = [*chain(*self._machines.values())]
            probes = both(observing, service_health.problems(self.deployment, names))
            _, (states, self._problems) = await both(
                self._refresh_monitor_reports(names if reads_kept else ()), probes
            )
            states = await together(*map(self._add_losses, self.chosen, states, strict=True))
            self._blank = await self._find_blank(states)
            states = [blank.correct_state(state, self._blank) for state in states]
            self._problems = blank.replace_service_problems(self._problems, self._blank)
            self._services = await service_health.machines(self.deployment, self._problems)
            self._states = {state.name: state for state in states}
            self._looked = time.monotonic()
        else:
            states = [carry_over_checks(self._states[state.name], state) for state in await observing]
            for state in states:
                self._problems |= dict.fromkeys(_list_changed_nodes(self._states[state.name], state), ())
        return self.judge(states)

    async def _find_blank(self, states: Sequence[ClusterState]) -> frozenset[str]:
        """Return the machines without tuchanka's files. They always cause a finding, so healthy ones are skipped."""
        suspects = set[str]()
        for cluster, state in zip(self.chosen, states, strict=True):
            if list_findings(state, cluster) or any(self._problems[name] for name in self._machines[cluster.name]):
                suspects.update(blank.list_suspects(self.deployment.topology, cluster, state))
        return frozenset(await blank.find_blank(self.deployment, suspects))

    async def _refresh_monitor_reports(self, machines: Sequence[str]) -> None:
        """Replace the last reports of these machines' monitors; a machine that does not answer has none."""
        for name in machines:
            self._kept.pop(name, None)
        await read_kept(self.deployment, machines, self._kept)

    def judge(self, states: Sequence[ClusterState], age_s: float | None = None) -> Seen:
        """Return the status for the clusters' ``states``: their problems, as data and as text, and their warnings.

        ``age_s`` is the age of states that come from stored reports, and ``None`` for fresh ones.
        """
        stamp = partial(_stamp_findings, observer=socket.gethostname(), observed_at=time.time() - (age_s or 0))
        findings, warnings, reasons = {}, {}, {}
        for cluster, state in zip(self.chosen, states, strict=True):
            of_cluster = list_findings(state, cluster)
            off = {finding.subject for finding in of_cluster if finding.code == "node-off"}
            machines = (name for name in self._machines[cluster.name] if name not in off)
            of_services = list_service_findings({name: self._problems[name] for name in machines})
            corrected = blank.correct_findings(
                (*of_cluster, *of_services), self.deployment.topology, cluster, self._blank
            )
            reasons[cluster.name] = tuple(
                finding.text if finding in of_services else self.say(self.here(finding.text)) for finding in corrected
            )
            findings[cluster.name] = stamp(corrected)
            warnings[cluster.name] = stamp(list_warnings(state, cluster, self.get_outlooks(cluster)))
        return Seen(states, reasons, self._services, self._problems, findings, warnings, age_s, self._blank)

    def get_outlooks(self, cluster: Cluster) -> dict[str, str]:
        """Return machine → its disk and update records, for the cluster's machines whose monitors have answered."""
        return {name: self._kept[name].outlook for name in self._machines[cluster.name] if name in self._kept}

    async def look_at_once(self, inform: Callable[[str], None]) -> Seen:
        """Return the clusters' status; if a node is overloaded, from the monitors' stored reports where valid.

        Otherwise the nodes are probed; if a node is overloaded or the probes are slow, ``inform`` gets a preliminary
        summary. A probe that is slow on an idle node points to a fault, so no report hides that probe.
        """
        reading = asyncio.create_task(self._refresh_monitor_reports([*chain(*self._machines.values())]))
        fresh: asyncio.Task[Seen] | None = None
        late_at, has_informed = time.monotonic() + paced(KEPT_S), False
        try:
            while not (fresh and fresh.done()):
                await asyncio.wait([reading], timeout=POLL_S)
                is_done, is_node = reading.done(), self.deployment.topology.is_node
                loads = [record.observation.is_overloaded for name, record in self._kept.items() if is_node(name)]
                if is_done and any(loads) and (from_reports := await self._recall()):
                    return from_reports
                is_slow = time.monotonic() > late_at
                has_summary = is_done or bool(self._kept)
                if not has_informed and has_summary and (is_slow or (is_done and any(loads))):
                    has_informed = True
                    for cluster in self.chosen:
                        if summary := describe_service(cluster, self._kept):
                            inform(f"{cluster.name}: {summary}; waiting for the details")
                if is_done or is_slow or not all(loads):
                    fresh = fresh or asyncio.create_task(self.look_twice(reads_kept=False))
                if is_done and fresh:
                    reading.result()
                    await asyncio.wait([fresh], timeout=None if has_informed else late_at - time.monotonic())
            return fresh.result()
        finally:
            tasks = [task for task in (reading, fresh) if task and task.cancel()]
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _recall(self) -> Seen | None:
        """Return the clusters' status from the monitors' stored reports; ``None`` if any is missing or unusable.

        The cached problems of the machines' services are replaced from those reports, too.
        """
        stored, states = self._kept, []
        ages = [record.age_s for record in stored.values() if record.age_s is not None]
        if len(ages) < len({*chain(*self._machines.values())}):
            return None
        for cluster in self.chosen:
            reports = {node.name: stored[node.name].report for node in cluster.nodes}
            if not (state := stack_of(cluster).join_kept_reports(self.deployment.topology, cluster, reports)):
                return None
            states.append(state)
        self._problems = {name: list_service_problems(name, record.report) for name, record in stored.items()}
        self._services = await service_health.machines(self.deployment, self._problems)
        return self.judge(states, max(ages))

    async def _add_losses(self, cluster: Cluster, state: ClusterState) -> ClusterState:
        """Return the state with findings about commits that a failover has lost, if any copy is stopped."""
        if not any(copy.role == "stopped" for instance in state.instances for copy in instance.copies):
            return state
        return await add_loss_findings(self.deployment, cluster, state)

    async def look_twice(self, *, reads_kept: bool = True) -> Seen:
        """Return the clusters' status; observe them again if a problem may only be a busy node's late answer.

        With ``reads_kept``, the first pass also rereads the reports that the nodes' monitors have stored.
        """
        began, is_node = time.monotonic(), self.deployment.topology.is_node
        observation = await self.look(reads_kept=reads_kept)
        # A node's request to a service may have timed out, although the service's own machine finds no fault.
        offline = {node.name for state in observation.states for node in state.nodes if not node.online}
        reporters_are_nodes = {
            is_node(name) for name, problems in observation.found.items() if problems and name not in offline
        }
        is_doubtful = reporters_are_nodes == {True} and time.monotonic() > began + SLOW_S
        unreached = any(node.why_silent for state in observation.states for node in state.nodes)  # that took its time
        if not unreached and (
            is_doubtful or any(state.late and observation.reasons[state.name] for state in observation.states)
        ):
            await asyncio.sleep(AGAIN_S)
            observation = await self.look(thorough=True, reads_kept=False)
        return observation


def _list_changed_nodes(before: ClusterState, after: ClusterState) -> list[str]:
    """Return the nodes that have come or gone, so that the earlier checks of their services no longer hold."""
    describe_node = attrgetter("power", "silent", "stack_running")
    return [node.name for node in after.nodes if describe_node(node) != describe_node(before.node(node.name))]


def _stamp_findings(findings: Iterable[Finding], observer: str, observed_at: float) -> tuple[Finding, ...]:
    """Complete the findings with the time of the reports, and with the machine that has compared those reports."""
    return tuple(
        replace(finding, observer=finding.observer or observer, observed_at=finding.observed_at or observed_at)
        for finding in findings
    )


def omit_uncreated(deployment: Deployment, chosen: tuple[Cluster, ...]) -> tuple[Cluster, ...]:
    """Omit a lab's clusters that have no machine yet, unless no cluster would remain."""
    if not isinstance(deployment, Lab):
        return chosen
    made = tuple(c for c in chosen if any(deployment.made(node.name) for node in c.nodes))
    return made or chosen


def watch_clusters(call: Call, names: Sequence[str] | None, say: Callable[[str], str] = str) -> ClusterWatch:
    """Return an observer of the named clusters, or of all created ones; ``say`` rewords each problem's text."""
    deployment = open_as_described(call)
    clusters = select_clusters(deployment.topology, names)
    return ClusterWatch(deployment, clusters if names else omit_uncreated(deployment, clusters), say)
