"""Watches the clusters of a deployment, each by itself: seldom while it is calm, at once when a pulse says so."""

import asyncio
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

from tuchanka.api.watching import ClusterWatch
from tuchanka.base.errors import DeadlineExceeded, TuchankaError
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.changes import Change, compare_findings, compare_primaries
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.event_feed import EventSource
from tuchanka.cluster.event_log import Timeline, read_timeline
from tuchanka.cluster.health import UNCHECKED, list_service_findings
from tuchanka.cluster.monitoring.alarm_timing import AlarmOnsets, date_alarms
from tuchanka.cluster.monitoring.exposition import UNREADABLE
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Login, Node
from tuchanka.machines.slowness import STRETCHES, wait_for_slow_machines
from tuchanka.measure.events.kinds import Journal
from tuchanka.node.events.rules import STEP
from tuchanka.topology.types import Cluster
from tuchanka.ui.serve.findings import Findings, Level, findings, with_signs
from tuchanka.ui.serve.pulse import Pulse, Sign

CALM_S, THOROUGH_S = 15.0, 60.0
# After a change more follows: for so long it is looked at so often.
STIRRED_S, OFTEN_S = 15.0, 3.0
# However much happens, the nodes have so long for themselves between two looks.
REST_S = 1.0
HOUR_S, EVENTS_S = 3600.0, 120.0
MOST_KEPT = 1000

StuckJobs = Callable[[Deployment, Sequence[tuple[Cluster, ClusterState]]], Awaitable[Mapping[str, int]]]


@dataclass
class Past:
    """What was seen, oldest first: changes, and from when on a cluster had which level (seconds since 1970).

    ``journal`` has the steps of failovers, by the monotonic time of their arrival.
    """

    changes: deque[tuple[float, Change]] = field(default_factory=lambda: deque(maxlen=MOST_KEPT))
    levels: dict[str, deque[tuple[float, Level]]] = field(default_factory=dict)
    journal: deque[Journal] = field(default_factory=lambda: deque(maxlen=MOST_KEPT))

    def record_changes(self, wall: float, before: Findings, after: Findings, *, is_adopted: bool = False) -> bool:
        """Record how a cluster's findings changed at the Unix time ``wall``; return whether anything changed."""
        changes = []
        if is_adopted and before.state and after.state:
            changes += compare_primaries(before.state, after.state)
        if after.state:
            changes += compare_findings(after.name, before.problems, after.problems)
        elif after.level == "critical" and after.headline != before.headline:
            changes.append(Change(after.name, after.headline, "bad"))
        levels = self.levels.setdefault(after.name, deque(maxlen=MOST_KEPT))
        if not levels or levels[-1][1] != after.level:
            levels.append((wall, after.level))
        self.changes += [(wall, change) for change in changes]
        return bool(changes)


class Watch:
    """Keeps the ``findings`` of one cluster up to date, and calls ``on_news`` when it has looked.

    ``looked`` and ``checked`` are the Unix times of the last poll, and of the last thorough poll. Changes are
    logged in ``past``, and ``stuck_jobs`` counts stuck pg_cron jobs.
    """

    def __init__(
        self, deployment: Deployment, cluster: Cluster, past: Past, stuck_jobs: StuckJobs, on_news: Callable[[], None]
    ) -> None:
        self.findings = Findings(cluster.name, "unknown", "querying the nodes")
        self.looked = self.checked = 0.0
        self.timeline: Timeline | None = None
        self._cluster, self._past, self._stuck_jobs, self._on_news = cluster, past, stuck_jobs, on_news
        self._pulses = {machine.name: self._make_pulse(machine) for machine in deployment.machines_of((cluster,))}
        self._deployment = cast("Deployment", _WithoutSilent(deployment, self._pulses))
        self._state: ClusterState | None = None
        self._observer = ClusterWatch(self._deployment, (cluster,))
        self._onsets: AlarmOnsets = {}
        self._jobs: Mapping[str, int] = {}
        self._due = asyncio.Event()
        self._looking: asyncio.Task[None] | None = None
        self._changed = self._examined = -math.inf

    def _make_pulse(self, machine: Node) -> Pulse:
        """Return a machine's liveness stream (pulse); on a node, it also carries the node's events."""
        source = EventSource(self._cluster, machine.name)
        is_node = any(node.name == machine.name for node in self._cluster.nodes)
        script = source.render_follower() if is_node else "true"
        return Pulse(machine, script, partial(self._take_sign, machine.name), partial(self._take_line, source))

    @property
    def signs(self) -> dict[str, Sign]:
        """Machine → its liveness: alive, silent, off or unknown."""
        return {name: pulse.sign for name, pulse in self._pulses.items()}

    async def run(self) -> None:
        """Keep the cluster's findings, timeline and machine liveness up to date until cancelled."""
        try:
            await together(
                self._look_forever(), self._follow_events(), *(pulse.listen() for pulse in self._pulses.values())
            )
        finally:
            self._show(Findings(self._cluster.name, "unknown", "not watched"))

    def stir(self, *, thorough: bool = False) -> None:
        """Request an early poll of the cluster; a ``thorough`` poll also checks readiness and services."""
        if thorough:
            self._examined = -math.inf
        self._due.set()

    def _take_sign(self, machine: str) -> None:
        """Handle a change of a machine's liveness: cancel a poll that would wait for it, publish, and poll again."""
        if self._looking and self.signs[machine] in {"silent", "off"}:
            self._looking.cancel()
        self._judge()
        self.stir()

    def _take_line(self, source: EventSource, line: str) -> None:
        """Parse a line of a node's events, record any failover step, and request an early poll of the cluster."""
        for event in source.parse_line(line):
            if event.kind == STEP:
                self._past.journal.append(Journal(time.monotonic(), event.node, event.program, event.text))
            else:
                self._changed = time.monotonic()
            self.stir()

    async def _look_forever(self) -> None:
        """Poll the cluster when ``stir`` requests it, and otherwise at intervals that are short after a change."""
        while True:
            self._due.clear()
            with wait_for_slow_machines(STRETCHES[:1]):  # as long as "status" does
                async with asyncio.TaskGroup() as group:
                    self._looking = group.create_task(self._look())
            await asyncio.sleep(paced(REST_S))
            is_rejoining = any(finding.code == "rejoining" for finding in self.findings.problems)
            has_changed = is_rejoining or time.monotonic() - self._changed < paced(STIRRED_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(paced((OFTEN_S if has_changed else CALM_S) - REST_S)):
                    await self._due.wait()

    async def _follow_events(self) -> None:
        """Reload the last day's node events every few minutes and after a change; skip an adopted cluster."""
        read_at = -math.inf
        while not self._cluster.found:
            await asyncio.sleep(paced(OFTEN_S))
            now = time.monotonic()
            if now > read_at + (STIRRED_S / 2 if self._changed + STIRRED_S > read_at else EVENTS_S):
                self.timeline = await read_timeline(self._deployment, self._cluster, time.time() - 24 * HOUR_S)
                read_at = time.monotonic()
                self._on_news()

    async def _look(self) -> None:
        """Poll the roles, which is quick; then also check readiness, services and jobs if that is due."""
        try:
            if self._state:
                await self._poll(thorough=False)
            if self._state is None or self._is_check_due(self._state):
                state = await self._poll(thorough=True)
                self._jobs = await self._stuck_jobs(self._deployment, [(self._cluster, state)])
        except UNREADABLE as error:
            self._state = None
            why = f"can't be read: {str(error) or type(error).__name__}"
            self._show(Findings(self._cluster.name, "critical", why, "run 'tuchanka status' for details"))

    def _is_check_due(self, state: ClusterState) -> bool:
        """Whether a thorough poll (readiness, services, jobs) is due: the cluster just changed, or the last is old.

        It is put off right after a change while an instance has no writable primary, so that it never delays a
        failover's display.
        """
        calm_s, age_s = time.monotonic() - self._changed, time.monotonic() - self._examined
        if calm_s < OFTEN_S and not all(instance.writable_primary for instance in state.instances):
            return False
        if calm_s < paced(STIRRED_S) or any(UNCHECKED in instance.doubts for instance in state.instances):
            return True
        return age_s >= (THOROUGH_S if self.findings.level == "good" else CALM_S)

    async def _poll(self, *, thorough: bool) -> ClusterState:
        """Observe the cluster as ``status`` does, publish its findings, and return its state.

        A ``thorough`` poll also checks the standbys' readiness and the services; otherwise only the roles are polled.
        """
        began = time.monotonic()
        (state,) = (await self._observer.look(thorough=thorough, reads_kept=False)).states
        self._state, self.looked = state, time.time()
        if thorough:
            self.checked, self._examined = self.looked, began
        self._judge()
        return state

    def _judge(self) -> None:
        """Publish the cluster's problems and alarms, from the last poll (if any) and the machines' liveness."""
        if self._state is None:
            return
        cluster, topology, signs = self._cluster, self._deployment.topology, self.signs
        lost = {
            name: [f"{name} {'is off' if sign == 'off' else 'does not answer'}"]
            for name, sign in signs.items()
            if not topology.is_node(name) and sign in {"off", "silent"}
        }
        state = with_signs(self._state, signs)
        observation = self._observer.judge([state])
        problems = [finding for finding in observation.findings[cluster.name] if finding.subject not in lost]
        problems += list_service_findings(lost)
        metrics = measure_clusters([(cluster, state)], {**observation.found, **lost}, self._jobs)
        active, moment = [judged for judged in judge_alarms(metrics) if judged.on], time.monotonic()
        self._onsets = date_alarms(self._onsets, active, moment)
        active_s = {judged: moment - self._onsets[judged.key, judged.alarm.severity] for judged in active}
        self._show(findings(topology, cluster, state, problems, active_s))

    def _show(self, latest: Findings) -> None:
        """Publish the latest judgement of the cluster, and record what has changed."""
        if self._past.record_changes(time.time(), self.findings, latest, is_adopted=bool(self._cluster.found)):
            self._changed = time.monotonic()
        self.findings = latest
        self._on_news()


@dataclass(frozen=True, slots=True)
class _Silent:
    """A machine that isn't asked, because it would only be waited for: it raises its connection error at once."""

    name: str
    error: TuchankaError | None

    async def run(self, *_: object, **__: object) -> Completed:
        raise (self.error or DeadlineExceeded("does not answer", where=self.name)).with_traceback(None)


class _SilentServer(_Silent):
    """One with a ``Login``, of which the reason is shown."""

    async def log_in(self) -> None:
        await self.run()


class _WithoutSilent:
    """The deployment for a look: a machine without a pulse fails at once."""

    def __init__(self, deployment: Deployment, pulses: Mapping[str, Pulse]) -> None:
        self._deployment, self._pulses = deployment, pulses

    def __getattr__(self, name: str) -> Any:
        return getattr(self._deployment, name)

    def machine(self, name: str) -> Node | _Silent:
        """Return the machine or, if it has stopped answering, a stand-in whose commands fail at once."""
        machine, pulse = self._deployment.machine(name), self._pulses.get(name)
        if pulse is None or pulse.sign != "silent":
            return machine
        return (_SilentServer if isinstance(machine, Login) else _Silent)(name, pulse.error)

    def nodes(self, cluster: Cluster) -> tuple[Node | _Silent, ...]:
        return tuple(self.machine(node.name) for node in cluster.nodes)
