"""Which trials a campaign is made of, in which order, what is done of them, and how long the rest takes. Pure."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, zip_longest
from random import Random
from statistics import median

from tuchanka.base.errors import InputError
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.measure.events.kinds import CampaignPlanned, Clock, Event, TrialEnded, TrialStarted
from tuchanka.measure.load.config import Load
from tuchanka.measure.transactions.work import Wanted
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.faults.fault import Family, Fault
from tuchanka.trials.faults.targets import unfit

# From the harmless to what destroys data: where something is wrong with a cluster, a gentle fault shows it best.
FAMILIES: tuple[Family, ...] = (
    "operations",
    "processes",
    "power",
    "network",
    "machine",
    "fencing",
    "resources",
    "storage",
    "double",
    "services",
    "moves",
    "people",
)
# No trial is shorter, so a plan for a time needs no more trials than this allows.
LEAST_TRIAL_S = 15.0


@dataclass(frozen=True, slots=True)
class CampaignOptions:
    """What was asked for. ``target`` is a role, ``random``, or the name of a node or a site.

    Without ``rounds`` and ``duration_s`` every fault is tried once. ``rounds`` alone: each fault so many times.
    ``duration_s`` (seconds): no trial starts after it; without ``rounds`` they go on until then.
    ``load`` is what the instances serve meanwhile, ``workload`` the transactions that are judged.
    """

    clusters: tuple[str, ...]
    faults: tuple[str, ...]
    target: str
    seed: int
    rounds: int | None = None
    duration_s: float | None = None
    load: Load | None = None
    workload: Wanted | None = None


@dataclass(frozen=True, slots=True)
class Planned:
    """One trial to come; its number is its place in the plan, the same when it is repeated."""

    number: int
    cluster: str
    instance: str
    fault: str
    target: str


def make_plan(topology: Topology, catalogue: Mapping[str, Fault], options: CampaignOptions) -> tuple[Planned, ...]:
    """Return the campaign's trials, with the clusters taking turns; each cluster's sequence is independent.

    Raises:
        InputError: no fault that was asked for can be tried on any of the clusters.
    """
    clusters = [topology.cluster(name) for name in options.clusters]
    faults = in_order([catalogue[name] for name in options.faults])
    fitting = {cluster.name: [item for item in faults if not unfit(item, topology, cluster)] for cluster in clusters}
    if not any(fitting.values()):
        reasons = dict.fromkeys(unfit(item, topology, cluster) for cluster in clusters for item in faults)
        hint = "see 'tuchanka fault list'"
        raise InputError(f"no fault can be tried: {'; '.join(reasons)}", hint=hint, code="no-fitting-fault")
    sequences = [
        list(islice(_sequence(cluster, fitting[cluster.name], options), _length(len(fitting[cluster.name]), options)))
        for cluster in clusters
    ]
    turns = [item for turn in zip_longest(*sequences) for item in turn if item is not None]
    return tuple(
        Planned(number, cluster, instance, fault, options.target)
        for number, (cluster, instance, fault) in enumerate(turns, 1)
    )


def in_order(faults: Sequence[Fault]) -> list[Fault]:
    """Return the faults family by family, from the harmless to what destroys data, each once."""
    once = {fault.name: fault for fault in faults}.values()
    return sorted(once, key=lambda fault: FAMILIES.index(fault.family))


def _sequence(cluster: Cluster, faults: Sequence[Fault], options: CampaignOptions) -> Iterator[tuple[str, str, str]]:
    """Yield (cluster, instance, fault) endlessly: one round of all faults in order, then shuffled rounds.

    Each later round is drawn as a whole, so that the counts of the faults never differ by more than one.
    """
    draw = Random(f"{options.seed} {cluster.name}")  # noqa: S311 - to be repeated, not to be secret
    instances = draw.sample(cluster.instances, len(cluster.instances))
    order, turn = list(faults), 0
    while order:
        for place, fault in enumerate(order):
            # The instances take turns within a round; from round to round each fault meets the next one.
            yield cluster.name, instances[(place + turn) % len(instances)].name, fault.name
        order, turn = draw.sample(faults, len(faults)), turn + 1


def _length(faults: int, options: CampaignOptions) -> int | None:
    """Return the number of trials to plan for a cluster to which this many faults apply."""
    if options.rounds is not None:
        return faults * options.rounds
    if options.duration_s is not None:
        return math.ceil(options.duration_s / LEAST_TRIAL_S) if faults else 0
    return faults


def dice(seed: int, trial: Planned) -> Random:
    """Return the random generator that picks the trial's target; it is the same when the trial is repeated."""
    return Random(f"{seed} {trial.number}")  # noqa: S311 - to be repeated, not to be secret


def to_event(t: float, options: CampaignOptions, plan: Sequence[Planned], command: str) -> CampaignPlanned:
    """Return the event that records a campaign's options and trials in the history, at monotonic time ``t``."""
    return CampaignPlanned(
        t,
        seed=options.seed,
        clusters=list(options.clusters),
        faults=list(options.faults),
        target=options.target,
        rounds=options.rounds,
        duration_s=options.duration_s,
        command=command,
        trials=[[trial.number, trial.cluster, trial.instance, trial.fault, trial.target] for trial in plan],
        load=str(options.load) if options.load else "",
        workload=str(options.workload) if options.workload else "",
    )


def from_event(event: CampaignPlanned) -> tuple[CampaignOptions, tuple[Planned, ...]]:
    """Return the campaign's options and planned trials from their event in a history."""
    options = CampaignOptions(
        tuple(event.clusters),
        tuple(event.faults),
        event.target,
        event.seed,
        event.rounds,
        event.duration_s,
        Load.of(event.load) if event.load else None,
        Wanted.of(event.workload) if event.workload else None,
    )
    return options, tuple(Planned(*row) for row in event.trials)


# What is done of a planned campaign, and what is left.

INTERRUPTED = "interrupted"
# A clock that was set, or a suspended host, is no restart.
SAME_BOOT_S = 60.0


def plan_of(events: Sequence[Event], *, where: str) -> tuple[CampaignOptions, tuple[Planned, ...]]:
    """Return the options and trials of the campaign in a history; raise ``InputError`` if it has no plan."""
    for event in events:
        if isinstance(event, CampaignPlanned):
            return from_event(event)
    raise InputError("contains no plan to resume", where=where, hint="start a new run", code="no-plan")


def undone(plan: Sequence[Planned], events: Sequence[Event]) -> tuple[Planned, ...]:
    """Return the planned trials that are still to run: those without a recorded end, and interrupted ones."""
    ended = {event.trial for event in events if isinstance(event, TrialEnded) and not event.interrupted}
    return tuple(trial for trial in plan if trial.number not in ended)


def used_s(events: Sequence[Event]) -> float:
    """Return the seconds that a campaign has run, summed over its sessions, each of which begins with a ``Clock``."""
    total, began, last = 0.0, None, 0.0
    for event in events:
        if isinstance(event, Clock):
            total += last - began if began is not None else 0.0
            began = last = event.t
        last = max(last, event.t)
    return total + (last - began if began is not None else 0.0)


def check_clock(events: Sequence[Event], now: float, *, where: str) -> None:
    """Raise ``InputError`` if the host has rebooted since the events, because monotonic times would not compare."""
    if any(event.t > now + SAME_BOOT_S for event in events):
        what = "was recorded before this host's last reboot, so it can't be resumed"
        hint = "start a new run; 'tuchanka report' evaluates the recorded trials"
        raise InputError(what, where=where, hint=hint, code="host-rebooted")


# How long trials will take: from predictions first, then from those already done.

# What surrounds the reaction: heartbeat and look at the cluster before, stable service, restore, end, journals.
AROUND_S = 27.0
# Between two trials: is everything healthy, and whom to hit?
BETWEEN_S = 2.0
# Where nothing is predicted: about a failover.
UNKNOWN_S = 12.0

Durations = Mapping[tuple[str, str], Sequence[float]]


def durations(events: Iterable[Event]) -> dict[tuple[str, str], list[float]]:
    """Return (cluster, fault) → the durations in seconds of the trials that ended without a problem."""
    started: dict[int, TrialStarted] = {}
    by_fault: dict[tuple[str, str], list[float]] = defaultdict(list)
    for event in events:
        match event:
            case TrialStarted():
                started[event.trial] = event
            case TrialEnded(problem="") if event.trial in started:
                start = started[event.trial]
                by_fault[start.cluster, start.fault].append(event.t - start.t)
    return dict(by_fault)


def trial_s(trial: Planned, predicted_s: float | None, measured: Durations) -> float:
    """Estimate a trial's seconds from its fault's durations on this cluster, else on any, else as predicted."""
    here = measured.get((trial.cluster, trial.fault), ())
    anywhere = [seconds for (_, fault), samples in measured.items() if fault == trial.fault for seconds in samples]
    if here or anywhere:
        return median(here or anywhere) + BETWEEN_S
    return AROUND_S + BETWEEN_S + (UNKNOWN_S if predicted_s is None else predicted_s)


def left_s(
    trials: Iterable[Planned], predicted: Mapping[str, float | None], measured: Durations, *, parallel: int
) -> float:
    """Estimate the seconds for these trials, with ``parallel`` running at once but only one on each cluster."""
    by_cluster: dict[str, float] = defaultdict(float)
    for trial in trials:
        by_cluster[trial.cluster] += trial_s(trial, predicted.get(trial.fault), measured)
    return max(sum(by_cluster.values()) / parallel, *by_cluster.values()) if by_cluster else 0.0


def predicted_s(topology: Topology, catalogue: Mapping[str, Fault], trials: Iterable[Planned]) -> dict[str, float]:
    """Return fault → seconds of the longest reaction that is predicted on any of its clusters."""
    longest: dict[str, float] = {}
    for trial in trials:
        reaction, cluster = catalogue[trial.fault].predicts, topology.cluster(trial.cluster)
        prediction = reaction and stack_of(cluster).predict(topology, cluster, reaction)
        if prediction:
            longest[trial.fault] = max(longest.get(trial.fault, 0.0), prediction.seconds)
    return longest
