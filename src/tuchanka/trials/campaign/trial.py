"""One trial: from healthy, through a fault, to healthy again; everything that happens goes to the history."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from itertools import chain

from tuchanka.base.errors import DeadlineExceeded, TuchankaError
from tuchanka.base.waiting import together, truth, wait_until, within
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.rejoin import pause_rejoin, reset_rejoin
from tuchanka.machines.base import Node, OwnClock, Pause
from tuchanka.machines.slowness import wait_for_slow_machines
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.manage.operations.outage import ServiceWatch, are_stable, are_steady, count_commits, describe_missing
from tuchanka.measure.analysis.checks import audit as of_audit
from tuchanka.measure.analysis.checks.audit import unsettled
from tuchanka.measure.analysis.checks.catalogue import EXAMINERS
from tuchanka.measure.analysis.checks.habits import AMCHECK, INVARIANTS
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.application.program import Application
from tuchanka.measure.events.kinds import (
    ClocksCompared,
    CommitsCounted,
    EvidenceKept,
    FaultHealed,
    FaultInjected,
    Healthy,
    RejoinAwaited,
    RestoreStarted,
    ServiceHeld,
    ServiceStable,
    TrialEnded,
    TrialStarted,
)
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import draw_mix
from tuchanka.measure.transactions.work import Wanted
from tuchanka.services import registry
from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Prediction
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.application import TrialApplication
from tuchanka.trials.campaign.clocks import carried, sample
from tuchanka.trials.campaign.consumer import capture_changes
from tuchanka.trials.campaign.evidence import (
    alarms_closed,
    alarms_raised,
    ask_primary,
    keep_evidence,
    read_journal,
    waiting_log_sampled,
)
from tuchanka.trials.campaign.history import History
from tuchanka.trials.campaign.loaded import HabitSwitch, TrialHabits, loaded, remove_leftovers
from tuchanka.trials.campaign.pinned import pin_writer, run_cancelling_client
from tuchanka.trials.campaign.plan import INTERRUPTED
from tuchanka.trials.campaign.promises import BY_NAME, promises
from tuchanka.trials.campaign.repair import REPAIR_S, repair_cluster
from tuchanka.trials.campaign.transacting import transacting
from tuchanka.trials.campaign.unattended import wait_for_failures_to_expire, wait_for_rejoin
from tuchanka.trials.faults.fault import Fault, Spot, Target
from tuchanka.trials.faults.injection import inject, take_back

ISOLATED = {"transactions": BY_NAME["transactions"]}
OF_HABITS = {name: BY_NAME[name] for name in (INVARIANTS, AMCHECK)}
OF_LABS = frozenset({"bystanders", "fencing", "VIPs", "watchdog"})
"""The checks that need a view from outside: of a machine's power, its watchdog, or its network."""
OF_OWN_FILES = frozenset({"margin", *(one.name for one in EXAMINERS if one.examine.__module__ == of_audit.__name__)})
"""The checks that need the audit, or PostgreSQL's log in the journal: an adopted cluster has neither."""
STEADY_S = 30.0
# The longest faults are operations that go through a cluster node by node.
APPLY_S = 600.0
SERVICE_S = 180.0
# A fault that the service can't survive is left as it is for so long before it is healed.
HOLD_S = 10.0
# The longest healings restore a whole cluster from its archive.
HEAL_S = 600.0
# Without an outage nothing says that the cluster has reacted, so it is watched for as long as a reaction would take:
# as predicted, or where clients should notice nothing as long as a fencing.
QUIET_MARGIN_S = 3.0
# Afterwards, to see that the restored node disturbs nothing.
AFTERMATH_S = 2.0


@dataclass(frozen=True, slots=True)
class Trial:
    """What is to be tried: a fault on a target in a healthy cluster, watched through all of its instances.

    The verdict is about ``instance``; ``target_role`` is its role on the target. ``failover`` is predicted for a
    power loss of the primary: a fault without an outage is watched for that long. ``load`` is what the instance
    has to serve beside the heartbeat, ``workload`` the transactions that are judged, ``application`` the user's
    program. ``seed`` selects the load's habits.
    """

    number: int
    cluster: Cluster
    instance: Instance
    fault: Fault
    target: Spot
    target_role: str
    prediction: Prediction | None
    failover: Prediction
    load: Load | None = None
    workload: Wanted | None = None
    application: Application | None = None
    objectives: Objectives = field(default_factory=Objectives)
    seed: int = 0


@dataclass(slots=True)
class _TrialState:
    """How far the trial has come, and what has gone wrong."""

    healed: bool = False
    healthy: bool = False
    interrupted: bool = False
    problems: list[str] = field(default_factory=list)
    clocks: defaultdict[str, list[ClocksCompared]] = field(default_factory=lambda: defaultdict(list))


async def run_trial(deployment: Deployment, trial: Trial, history: History, progress: Progress) -> bool:
    """Run one fault test on a healthy cluster, and return whether the cluster was healthy at the end.

    A ``TuchankaError`` is recorded in the history as its result. The fault is always undone, even on cancellation.
    """
    predicted = trial.prediction.phases if trial.prediction and trial.target_role == "primary" else ()
    broken = [machine.name for machine in trial.target.machines]
    began, state = time.monotonic(), _TrialState()
    history.add(
        TrialStarted(
            began,
            trial=trial.number,
            cluster=trial.cluster.name,
            instance=trial.instance.name,
            fault=trial.fault.name,
            target=trial.target.name,
            target_role=trial.target_role,
            predicted={phase.name: phase.seconds for phase in predicted},
            instances={instance.name: list(instance.nodes) for instance in trial.cluster.instances},
            broken=broken,
            promises=_promises(deployment, trial),
            planned=trial.fault.family == "operations",
        )
    )
    try:
        await _break_and_repair(deployment, trial, state, history, progress)
    except TuchankaError as error:
        state.problems.append(str(error))
    except asyncio.CancelledError, KeyboardInterrupt:
        state.problems, state.interrupted = [INTERRUPTED], True
        raise
    finally:
        if not state.healed:
            try:
                await _heal(trial, state, progress)
            except TuchankaError as error:
                state.problems.append(f"healing failed: {error}")
        await _remove_load(deployment, trial, state)
        await _keep_journals(deployment, trial, began, state, history)
        history.add(TrialEnded(time.monotonic(), trial.number, "; ".join(state.problems), state.interrupted))
    return state.healthy


def _promises(deployment: Deployment, trial: Trial) -> dict[str, str]:
    """Return check name → the guarantee, as a sentence, that this trial must verify on this kind of deployment."""
    promised = promises(
        trial.cluster,
        trial.instance,
        trial.fault,
        broken=[machine.name for machine in trial.target.machines],
        primary=trial.target.primary,
        services=registry.promises(deployment.topology, trial.cluster, trial.instance),
    ) | (ISOLATED if trial.workload else {})
    promised |= OF_HABITS if trial.load and trial.load.habits else {}
    # The slot of a killed drill would retain WAL on servers.
    omitted = frozenset() if deployment.topology.environment.is_disposable else OF_LABS | {"changes"}
    omitted |= OF_OWN_FILES if deployment.topology.adopted else frozenset()
    return {name: words for name, words in promised.items() if name not in omitted}


async def _keep_journals(
    deployment: Deployment, trial: Trial, since: float, state: _TrialState, history: History
) -> None:
    """Add the nodes' journal entries since the monotonic time ``since``, and their clock samples, to the history."""
    nodes = deployment.nodes(trial.cluster)
    journals = await together(*(read_journal(node, since, state.clocks[node.name]) for node in nodes))
    for event in sorted(chain(*(chain(*parts) for parts in journals)), key=lambda one: one.t):
        history.add(event)


async def _heal(trial: Trial, state: _TrialState, progress: Progress) -> None:
    with progress.step("heal", trial.target.name):
        await within(HEAL_S, take_back(trial.fault, trial.target), what="the healing")
        state.healed = True


def _keep_load(
    deployment: Deployment, trial: Trial, history: History, progress: Progress
) -> AbstractAsyncContextManager[HabitSwitch]:
    habits = None
    if trial.load and trial.load.habits:
        mix = draw_mix(trial.load.habits, trial.seed, trial.number)
        habits = TrialHabits(mix, "commits" in _promises(deployment, trial), trial.fault.name == "upgrade")
    return loaded(deployment, trial.cluster, trial.instance, trial.load, trial.number, history.add, progress, habits)


async def _remove_load(deployment: Deployment, trial: Trial, state: _TrialState) -> None:
    """Drop what is left of the test load; a failure is added to the trial's problems instead of being raised."""
    try:
        await within(HEAL_S, remove_leftovers(deployment, trial.cluster), what="the removal of the load")
    except TuchankaError as error:
        state.problems.append(f"the load could not be removed: {error}")


async def _break_and_repair(
    deployment: Deployment, trial: Trial, state: _TrialState, history: History, progress: Progress
) -> None:
    # Start the test clients, inject the fault, undo it, repair the cluster, and count the commits that survived.
    # All observations go to ``history``. ``state`` collects the problems, and is marked healthy at the end.
    number, cluster = trial.number, trial.cluster
    await reset_rejoin(deployment, cluster)
    if trial.fault.family == "operations":  # as the operation's own command does
        await pause_rejoin(deployment, cluster, command=f"test --fault {trial.fault.name}")
    await _compare_clocks(deployment.nodes(cluster), state)
    audit = await stack_of(cluster).begin_audit(deployment, cluster)
    await alarms_closed(deployment, cluster, number, history.add)
    watches = [
        ServiceWatch(instance.name, tuple(vip.name for vip in instance.standby_vips))
        for instance in cluster.instances
    ]
    history.watchers += [watch.feed for watch in watches]
    config = configure(deployment, [(cluster, instance) for instance in cluster.instances])
    keeps_all = "commits" in _promises(deployment, trial)
    pinned = trial.target.primary if "one history" in _promises(deployment, trial) else None
    cancelling = run_cancelling_client(deployment, cluster, trial.instance, number, history.add)
    capturing = capture_changes(deployment, cluster, trial.instance, config.run, number, history.add)
    application = TrialApplication(trial.application, trial.objectives, number, history, progress)
    try:
        async with (
            _keep_load(deployment, trial, history, progress) as habits,
            transacting(deployment, cluster, trial.instance, trial.workload, number, history, keeps_all=keeps_all),
            pin_writer(deployment, cluster, trial.instance, pinned, number, history.add),
            cancelling if "retries" in _promises(deployment, trial) else nullcontext(),
            capturing if "changes" in _promises(deployment, trial) else nullcontext(),
            recording(deployment, config, history.add),
            waiting_log_sampled(deployment, cluster, history.add),
            application.running(deployment, cluster, trial.instance),
        ):
            with progress.step("heartbeat", cluster.name):
                await wait_until(truth(lambda: are_steady(watches)), deadline_s=STEADY_S, what="a steady heartbeat")
            await habits.start()
            # To wait for what the fault has frozen would prolong the fault.
            waiting = nullcontext() if trial.fault.family == "operations" else wait_for_slow_machines(())
            with waiting, progress.step(trial.fault.name, trial.target.name) as note:
                returned = await _break(deployment, trial, state, watches, history, note)
                if returned:
                    try:
                        await _count(deployment, trial, trial.instance, history, config.run, watches)
                    except DeadlineExceeded as error:  # only open sessions are served
                        state.problems.append(f"new clients could not connect during the fault: {error}")
                if OwnClock in trial.fault.needs:
                    await _compare_clocks(trial.target.machines, state)
                await alarms_raised(deployment, cluster, number, history.add)
            if returned:  # before the healing, which might help the application
                await application.wait_for_recovery()
            await _heal(trial, state, progress)
            history.add(FaultHealed(time.monotonic(), number, trial.fault.name, trial.target.name))
            history.add(RestoreStarted(time.monotonic(), number, trial.target.name))
            await _recover(deployment, trial, () if returned else watches, history, progress)
            history.add(Healthy(time.monotonic(), number, cluster.name))
            await habits.stop()
            await alarms_closed(deployment, cluster, number, history.add)
            await asyncio.sleep(AFTERMATH_S)
            await application.wait_for_recovery()
    finally:
        for watch in watches:
            history.watchers.remove(watch.feed)
    if cluster.heals_itself:
        await wait_for_failures_to_expire(deployment, cluster)
    # The writer has ended, so this count covers every beat.
    for instance in cluster.instances:
        await _count(deployment, trial, instance, history, config.run, watches)
    for event in await audit(number, unsettled):
        history.add(event)
    state.healthy = True


async def _recover(
    deployment: Deployment, trial: Trial, awaited: Sequence[ServiceWatch], history: History, progress: Progress
) -> None:
    """Wait for the automatic rejoin after a fault, or else repair the cluster; wait for the ``awaited`` instances.

    Those are the instances whose writes and reads had not recovered while the fault lasted.
    """
    cluster, needs_repair = trial.cluster, True
    if cluster.heals_itself and not trial.fault.needs_command:
        with progress.step("rejoin", cluster.name) as note:
            problem = await wait_for_rejoin(deployment, cluster, note)
        history.add(RejoinAwaited(time.monotonic(), trial.number, problem))
        needs_repair = bool(problem)
        if problem:
            directory = await keep_evidence(deployment, cluster, history.folder, trial.number, "unrepaired")
            history.add(EvidenceKept(time.monotonic(), trial.number, directory))
    what = f"a repaired {cluster.name}"
    repair = [within(REPAIR_S, repair_cluster(deployment, cluster, progress), what=what)] if needs_repair else []
    service = [_service_returns(trial.number, awaited, history, lambda _: None)] if awaited else []
    await together(*repair, *service)


async def _compare_clocks(machines: Sequence[Node], state: _TrialState) -> None:
    for comparison in await together(*map(sample, machines)):
        if comparison:
            state.clocks[comparison.node].append(comparison)


async def _break(
    deployment: Deployment,
    trial: Trial,
    state: _TrialState,
    watches: Sequence[ServiceWatch],
    history: History,
    note: Note,
) -> bool:
    """Inject the fault, and return whether writes and reads recovered while it lasted.

    A fault that the cluster can't survive is only held for a while. An unexpected timeout is added to
    ``state.problems``.
    """
    number, fault, target = trial.number, trial.fault, trial.target
    took_effect = await within(APPLY_S, inject(fault, target), what=f"the injection of {fault.name}")
    history.add(FaultInjected(took_effect, number, fault.name, target.name))
    if OwnClock in fault.needs:
        await _compare_clocks(target.machines, state)
    if Pause in fault.needs:
        # A machine that is paused can't be asked, and its clocks stop with it.
        for samples in (state.clocks[machine.name] for machine in target.machines):
            samples += [carried(last, took_effect) for last in samples[-1:]]
    if isinstance(target, Target) and not fault.returns(target):
        hold_s = max(HOLD_S, fault.hold_s)
        note(f"held for {hold_s:g} s")
        await asyncio.sleep(hold_s)
        history.add(ServiceHeld(time.monotonic(), number, hold_s))
        return False
    predicted = trial.prediction if trial.prediction and trial.prediction.phases else trial.failover
    try:
        await _service_returns(number, watches, history, note, quiet_s=predicted.seconds + QUIET_MARGIN_S)
    except DeadlineExceeded as error:
        state.problems.append(str(error))
        # Healing will wipe out what can be seen now.
        directory = await keep_evidence(deployment, trial.cluster, history.folder, number, "unhealed")
        history.add(EvidenceKept(time.monotonic(), number, directory))
        return False
    return True


async def _service_returns(
    number: int, watches: Sequence[ServiceWatch], history: History, note: Note, *, quiet_s: float = 0.0
) -> None:
    """Wait until each watched instance steadily serves writes and fresh reads, and for ``quiet_s`` at least.

    Then record that for the trial ``number``; a timeout raises ``DeadlineExceeded``.
    """
    began = time.monotonic()

    async def back() -> bool:
        now = time.monotonic()
        note(describe_missing(watches) if not are_stable(watches, now) else f"back for {now - began:.0f} s")
        return are_stable(watches, now) and now - began >= quiet_s

    await wait_until(
        back,
        deadline_s=SERVICE_S,
        interval_s=0.1,
        what="the recovery of the service",
        why_not=lambda: describe_missing(watches),
    )
    history.add(ServiceStable(time.monotonic(), number))


async def _count(
    deployment: Deployment,
    trial: Trial,
    instance: Instance,
    history: History,
    run: str,
    watches: Sequence[ServiceWatch],
) -> None:
    """Record in the history which of the test client's writes in ``run`` the instance's primary has.

    Only the writes up to the last one with a known outcome are counted, which ``watches`` tell.
    """
    up_to = next(watch.beats.settled for watch in watches if watch.instance == instance.name)

    async def counted(primary: str) -> CommitsCounted:
        return await count_commits(
            deployment, trial.cluster, instance, primary=primary, run=run, trial=trial.number, up_to=up_to
        )

    history.add(await ask_primary(deployment, trial.cluster, instance, counted, what="to count commits on"))
