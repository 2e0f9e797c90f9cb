"""A campaign: planned trials, the clusters side by side, into one history.

A second Ctrl-C does not wait for the healing. A cluster whose rollback fails is skipped, and the exit status is 3.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from tuchanka.base.durations import format_duration
from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.waiting import together
from tuchanka.cluster.consent import ACCEPTED, Loss, require_consent
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.folder import topology_at
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.logical_slots import find_slot_losses
from tuchanka.manage.adopt.drills import prepare_heartbeat
from tuchanka.manage.install import pipeline
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.analysis.verdict import Verdict, judge
from tuchanka.measure.application.program import Application
from tuchanka.measure.events.kinds import EvidenceKept, RolledBack, RunCompleted
from tuchanka.topology.prediction import Prediction
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.campaign.evidence import keep_evidence, run_started
from tuchanka.trials.campaign.history import History
from tuchanka.trials.campaign.loaded import remove_leftovers
from tuchanka.trials.campaign.plan import CampaignOptions, Planned, dice, durations, left_s, predicted_s
from tuchanka.trials.campaign.trial import Trial, run_trial
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.drills import is_in_window
from tuchanka.trials.faults.fault import Fault, Spot, find
from tuchanka.trials.faults.injection import heal_all, heal_lab
from tuchanka.trials.faults.services import proxies
from tuchanka.trials.faults.targets import ROLES, machines_of, make_target, resolve

START = "setup"


@dataclass(frozen=True, slots=True)
class Todo:
    """What is to be done: the trials that are left of a plan, and when to end early.

    ``used_s`` are the seconds of ``options.duration_s`` that an earlier, interrupted run has used up.
    """

    options: CampaignOptions
    trials: tuple[Planned, ...]
    command: str
    stop_on_failure: bool = False
    used_s: float = 0.0
    application: Application | None = None
    objectives: Objectives = field(default_factory=Objectives)


def side_by_side(clusters: int, cores: int | None = None) -> int:
    """Return how many trials may run at once; each needs two cores, or it would measure the host's load."""
    available = len(os.sched_getaffinity(0)) if cores is None else cores
    return max(1, min(clusters, available // 2))


async def run_campaign(deployment: Deployment, todo: Todo, history: History, progress: Progress) -> None:
    """Run the fault tests (trials) in ``todo``, the clusters in parallel, and record their results in ``history``.

    Raises:
        LossNotConfirmed: drills on servers may lose logical slots or commits; no trial has begun.
        TuchankaError: a cluster could not be brought up, not even from its snapshot; the others went on to the end.
    """
    names = dict.fromkeys(trial.cluster for trial in todo.trials)
    clusters = tuple(deployment.topology.cluster(name) for name in names)
    # A command that was killed in the middle of a fault has left it. What is of no concern here is not switched on.
    if isinstance(deployment, Lab):
        with progress.step("heal", "everything"), ACCEPTED.set(None):
            await heal_lab(deployment, [machine.name for machine in deployment.machines_of(clusters)])
    else:
        await _require_consent_to_drills(deployment, clusters)
    for cluster in clusters if deployment.topology.adopted else ():
        with progress.step("heartbeat database", cluster.name):
            await together(*(prepare_heartbeat(deployment, cluster, instance) for instance in cluster.instances))
    history.add(await run_started(deployment, clusters, todo.command))
    history.add(todo.objectives.to_event(time.monotonic(), todo.application.kind if todo.application else ""))
    campaign = _Campaign(deployment, todo, history, progress, clusters)
    with ACCEPTED.set(None):
        await together(*(campaign.work_through(cluster) for cluster in clusters))
    if campaign.given_up:
        raise campaign.given_up[0]
    if not campaign.undone or campaign.is_time_over:
        history.add(RunCompleted(time.monotonic()))


async def _require_consent_to_drills(servers: Deployment, clusters: Sequence[Cluster]) -> None:
    """Raise ``LossNotConfirmed`` for the logical slots and the commits that the failovers of drills may lose."""
    losses: list[Loss] = []
    for instance in (instance for cluster in clusters for instance in cluster.instances):
        losses += await find_slot_losses(servers, [instance], instance.nodes)
        if not instance.synchronous:
            action = f"discard any commits that a failover of {instance.name} loses (it is asynchronous)"
            losses += [Loss("commits", instance.name, instance.home, action)]
    require_consent(losses)


class _Slots:
    """Lets so many trials run at once, first come, first served; one that must be alone waits for all others."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.free = asyncio.Semaphore(number)
        self.queue = asyncio.Lock()

    @asynccontextmanager
    async def take(self, *, alone: bool) -> AsyncIterator[None]:
        """Hold one trial slot during the block, or all slots if the trial must run ``alone``."""
        taken = 0
        try:
            async with self.queue:
                for _ in range(self.number if alone else 1):
                    await self.free.acquire()
                    taken += 1
            yield
        finally:
            for _ in range(taken):
                self.free.release()


class _Campaign:
    """What the clusters' workers share.

    ``given_up`` collects the errors that end a cluster's trials; ``end`` is the monotonic deadline, if there is one.
    """

    def __init__(
        self, deployment: Deployment, todo: Todo, history: History, progress: Progress, clusters: Sequence[Cluster]
    ) -> None:
        self.deployment, self.todo, self.history, self.progress = deployment, todo, history, progress
        self.parallel = side_by_side(len(clusters))
        self.slots = _Slots(self.parallel)
        self.undone = {trial.number: trial for trial in todo.trials}
        self.failed = False
        self.given_up: list[TuchankaError] = []
        duration_s = todo.options.duration_s
        self.end = None if duration_s is None else time.monotonic() + duration_s - todo.used_s

    async def work_through(self, cluster: Cluster) -> None:
        """Run the cluster's trials until the campaign is over; an error ends them, and goes to ``given_up``."""
        for planned in [trial for trial in self.todo.trials if trial.cluster == cluster.name]:
            fault = find(CATALOGUE, planned.fault)
            # The witness and the services serve all clusters: what is done to them, is done to all of those.
            is_shared = fault.family == "services" or fault.scope == "witness" or fault.stops_witness
            async with self.slots.take(alone=is_shared):
                if self.is_over:
                    return
                try:
                    await self._try(cluster, planned, fault)
                except TuchankaError as error:
                    self.given_up.append(error)
                    return

    @property
    def is_time_over(self) -> bool:
        """Whether the campaign has a duration, and has used it up."""
        return self.end is not None and time.monotonic() >= self.end

    @property
    def is_over(self) -> bool:
        """Whether no more trials may start: the duration or drill window is over, or a failure stops the run."""
        topology = self.deployment.topology
        is_closed = not (topology.environment.is_disposable or is_in_window(topology, datetime.now(UTC)))
        return self.is_time_over or is_closed or (self.failed and self.todo.stop_on_failure)

    def left(self) -> str:
        """Return the estimated remaining time as text for the progress line."""
        predicted = predicted_s(self.deployment.topology, CATALOGUE, self.undone.values())
        seconds = left_s(self.undone.values(), predicted, durations(self.history.events), parallel=self.parallel)
        if self.end is not None:
            seconds = min(seconds, max(0.0, self.end - time.monotonic()))
        return f"about {format_duration(seconds)} left"

    async def _try(self, cluster: Cluster, planned: Planned, fault: Fault) -> None:
        """Run and judge one trial; save diagnostics if it fails, and roll back if the cluster stays unhealthy."""
        number, begin = planned.number, len(self.history.events)
        last = self.todo.trials[-1].number
        title = f"trial {number}" if self.todo.options.duration_s else f"trial {number} of {last}"
        with self.progress.step(title, cluster.name) as note:
            note(f"{fault.name}; {self.left()}")
            await self._healthy(cluster, number)
            trial = await self._arrange(cluster, planned, fault)
            note(f"{fault.name} on {trial.target.name}; {self.left()}")
            healthy = await run_trial(self.deployment, trial, self.history, self.progress)
            verdicts = judge(self.history.events[begin:], stack_of(cluster).event_rules)
            (verdict,) = [judged for judged in verdicts if judged.subject.trial == number]
            if not verdict.recovered:
                self.failed = True
                await self._keep(cluster, number)
            if not healthy:
                await self._roll_back(cluster, number)
            del self.undone[number]
            left = f"; {self.left()}" if self.undone else ""
            note(f"{fault.name} on {trial.target.name}: {outcome(verdict)}{left}")

    async def _arrange(self, cluster: Cluster, planned: Planned, fault: Fault) -> Trial:
        """Resolve a planned trial's target from the current roles, and return the trial with its predictions."""
        deployment, instance = self.deployment, cluster.instance(planned.instance)
        copies = await stack_of(cluster).read_roles(deployment, cluster, instance)
        draw = dice(self.todo.options.seed, planned)
        wanted = planned.target
        if wanted in ROLES and instance.proxy_vip and fault in proxies.FAULTS:  # only one proxy has clients
            vips = (await stack_of(cluster).observe(deployment, cluster)).vips
            wanted = next((node for vip in vips if vip.name == instance.proxy_vip.name for node in vip.nodes), wanted)
        name = resolve(fault, deployment.topology, cluster, instance.name, wanted, copies, draw)
        target: Spot
        if isinstance(deployment, Lab):
            target = make_target(deployment, cluster, instance, fault, name, primary_of(copies))
        else:
            machines = map(deployment.machine, machines_of(deployment.topology, cluster, fault.scope, name))
            target = Spot(deployment, name, tuple(machines), cluster, instance, primary_of(copies))
        target = replace(target, record=self.history.add, trial=planned.number)
        hit_roles = {copies.get(machine.name, "witness") for machine in target.machines}
        neither = "service" if fault.scope == "service" else "witness"
        role = next((candidate for candidate in ("primary", "standby") if candidate in hit_roles), neither)
        prediction = fault.predicts and stack_of(cluster).predict(deployment.topology, cluster, fault.predicts)
        failover = stack_of(cluster).predict(deployment.topology, cluster, "failover") or Prediction("failover", ())
        return Trial(
            planned.number,
            cluster,
            instance,
            fault,
            target,
            role,
            prediction,
            failover,
            load=self.todo.options.load,
            workload=self.todo.options.workload,
            application=self.todo.application,
            objectives=self.todo.objectives,
            seed=self.todo.options.seed,
        )

    async def _healthy(self, cluster: Cluster, number: int) -> None:
        """Make a lab's cluster healthy before a trial, by a rollback if need be; on servers, raise unless it is."""
        if not isinstance(self.deployment, Lab):
            state = await stack_of(cluster).observe(self.deployment, cluster, thorough=True)
            if problems := list_problems(state, cluster):
                hint = "a drill needs a healthy cluster: see 'tuchanka status'"
                raise DeploymentError(problems[0].text, where=cluster.name, hint=hint, code="unhealthy")
            return
        try:
            await bring_up(self.deployment, cluster, self.progress)
            await remove_leftovers(self.deployment, cluster)
        except TuchankaError:
            await self._keep(cluster, number)
            await self._roll_back(cluster, number)

    async def _keep(self, cluster: Cluster, number: int) -> None:
        with self.progress.step("evidence", cluster.name):
            directory = await keep_evidence(self.deployment, cluster, self.history.folder, number)
        self.history.add(EvidenceKept(time.monotonic(), number, directory))

    async def _roll_back(self, cluster: Cluster, number: int) -> None:
        """Roll the cluster back to the snapshot taken after its setup, and start it.

        Raises:
            DeploymentError: there is no way back: it is on servers, or has other nodes or instances by now.
        """
        at_setup = topology_at(self.deployment.folder, START)
        if not isinstance(self.deployment, Lab) or (
            at_setup and _members(at_setup, cluster.name) != _members(self.deployment.topology, cluster.name)
        ):
            what = f"isn't healthy after trial {number}"
            hint = "run 'tuchanka status' for details"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="unhealthy")
        nodes = [node.name for node in cluster.nodes]
        with contextlib.suppress(TuchankaError):  # a machine that answers nothing any more is healed afterwards
            await heal_all(self.deployment, nodes)
        targets, topology = dict.fromkeys(nodes, START), self.deployment.topology
        if topology.archive and topology.clusters == (cluster,):  # or the nodes would replay all trials from there
            targets = pipeline.rollback_targets(self.deployment, START)
        await pipeline.roll_back(self.deployment, targets, self.progress)
        await heal_all(self.deployment, nodes)
        self.history.add(RolledBack(time.monotonic(), number, cluster.name, START))
        await bring_up(self.deployment, cluster, self.progress)


def _members(topology: Topology, name: str) -> set[tuple[str, str]]:
    clusters = (cluster for cluster in topology.clusters if cluster.name == name)
    return {
        (node.name, instance.name) for cluster in clusters for node in cluster.nodes for instance in cluster.instances
    }


def outcome(verdict: Verdict) -> str:
    """Return a trial's result for the progress line: why it failed, or its outages and time to redundancy."""
    if not verdict.recovered:
        return f"{verdict.result}: {verdict.problem}"
    service = verdict.service
    outage_s = verdict.application.outage_s if verdict.application else None
    application = f"; application {outage_s:.1f} s" if outage_s else ""
    redundancy_s = verdict.restoration.redundancy_s if verdict.restoration.unattended else None
    rejoin = f"; redundant after {redundancy_s:.0f} s without a command" if redundancy_s else ""
    rejoin += f"; {alone_s:.1f} s alone" if (alone_s := verdict.restoration.alone_s) else ""
    if service.reaction_s is None:
        return f"recovered, no write outage{application}{rejoin}"
    late = f" ({service.noticed_late})" if service.noticed_late else ""
    return f"recovered, write outage {service.reaction_s:.1f} s{late}{application}{rejoin}"
