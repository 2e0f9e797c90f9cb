"""One trial's part of a history: the events that belong to it, each kind on its own, in order of time.

Trials of different clusters may overlap. What carries a trial's number belongs to that trial; a beat belongs to
the trial of its instance during which it was due; a journal line to every trial under way.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, replace

from tuchanka.measure.analysis.losses import Loss, find_losses
from tuchanka.measure.events.drill import (
    ApplicationLogged,
    ApplicationTimedOut,
    Attempt,
    ConnectionsObserved,
    DrillStarted,
    KeysCompared,
)
from tuchanka.measure.events.journal import Fencing
from tuchanka.measure.events.kinds import (
    AlarmsSeen,
    CommitsCounted,
    CopiesLost,
    DatabaseMoved,
    Event,
    FaultHealed,
    FaultInjected,
    Healthy,
    Journal,
    LoadCounted,
    LoadServed,
    LogWaits,
    MachineStopped,
    PointRestored,
    Read,
    RecorderLate,
    RestoreStarted,
    RoleProbe,
    RunStarted,
    ServiceStable,
    Streaming,
    TransactionsJudged,
    TrialEnded,
    TrialStarted,
    VipAnnounced,
    VipHolders,
    Write,
    WritesServed,
)


@dataclass(frozen=True)
class Watched:
    """What the heartbeat and the counts say of one instance, in order of ``seq`` or ``due``;
    ``nodes`` have its copies. ``waiting``, ``points`` and ``copies_lost`` are about its archive, ``moves`` about its
    databases, ``load`` and ``load_counted`` about the load that it served. ``served`` stands for calm writes.
    """

    instance: str
    nodes: tuple[str, ...] = ()
    writes: tuple[Write, ...] = ()
    reads: tuple[Read, ...] = ()
    probes: tuple[RoleProbe, ...] = ()
    streaming: tuple[Streaming, ...] = ()
    holders: tuple[VipHolders, ...] = ()
    counted: tuple[CommitsCounted, ...] = ()
    waiting: tuple[LogWaits, ...] = ()
    points: tuple[PointRestored, ...] = ()
    copies_lost: tuple[CopiesLost, ...] = ()
    moves: tuple[DatabaseMoved, ...] = ()
    load: tuple[LoadServed, ...] = ()
    load_counted: LoadCounted | None = None
    served: tuple[WritesServed, ...] = ()


@dataclass(frozen=True)
class TrialRecord:
    """The events of one trial. ``writes`` are in order of ``seq``, other beats of ``due``, the rest of ``t``.

    What is of one instance is of the trial's; ``watched`` has it of every instance of the cluster, the trial's
    first, because harm counts wherever it is done.

    Times are seconds of CLOCK_MONOTONIC; None where it didn't come to that. ``end`` is infinite where the trial
    didn't end. ``fencings`` are what the journals tell, None until the journals have been read. ``attempts`` are
    those of the user's application; ``losses`` has an entry for each count of the instance's commits.
    """

    started: TrialStarted
    writes: tuple[Write, ...] = ()
    reads: tuple[Read, ...] = ()
    probes: tuple[RoleProbe, ...] = ()
    late: tuple[RecorderLate, ...] = ()
    journal: tuple[Journal, ...] = ()
    injected: float | None = None
    healed: float | None = None
    stable: float | None = None
    restore: RestoreStarted | None = None
    healthy: tuple[float, ...] = ()
    ended: TrialEnded | None = None
    watched: tuple[Watched, ...] = ()
    announced: tuple[VipAnnounced, ...] = ()
    stops: tuple[MachineStopped, ...] = ()
    fencings: tuple[Fencing, ...] | None = None
    alarms: tuple[AlarmsSeen, ...] = ()
    transactions: tuple[TransactionsJudged, ...] = ()
    drill: DrillStarted | None = None
    attempts: tuple[Attempt, ...] = ()
    application_timed_out: bool = False
    losses: tuple[Loss, ...] = ()
    connections: ConnectionsObserved | None = None
    keys: KeysCompared | None = None
    application_log: tuple[str, ...] = ()
    events: tuple[Event, ...] = ()

    def select[E: Event](self, kind: type[E]) -> tuple[E, ...]:
        """Return the events of a kind that carry the trial's number, in order of time."""
        return tuple(event for event in self.events if isinstance(event, kind))

    def find_first[E: Event](self, kind: type[E]) -> E | None:
        """Return the first event of a kind that carries the trial's number; None if there is none."""
        return next(iter(self.select(kind)), None)

    @property
    def own(self) -> Watched:
        """The test writes, reads and role probes of the instance that the trial is about."""
        return self.watched[0] if self.watched else Watched(self.started.instance)

    @property
    def hit(self) -> tuple[str, ...]:
        """The machines that the fault hit."""
        return tuple(self.started.broken) or (self.started.target,)

    @property
    def is_complete(self) -> bool:
        """Whether the trial came to its end by itself, and the history has that end."""
        return self.ended is not None and not self.ended.interrupted

    @property
    def end(self) -> float:
        """When the trial ended; infinite if it has not."""
        return self.ended.t if self.ended else math.inf

    @property
    def vips(self) -> tuple[str, ...]:
        """The standby VIPs that were read through, sorted."""
        return tuple(sorted({read.vip for read in self.reads}))

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes that were asked for their role, sorted."""
        return tuple(sorted({probe.node for probe in self.probes}))


def trial_records(events: Iterable[Event]) -> tuple[TrialRecord, ...]:
    """Return the trials of a history in the order they started.

    The order of the events in the history doesn't matter: journals are read after the fact. Where a number was
    started twice, the later trial counts.
    """
    every = tuple(events)
    starts = sorted((one for one in every if isinstance(one, TrialStarted)), key=lambda one: one.t)
    numbered = {start.trial: list[Event]([start]) for start in starts}
    for event in every:
        number = getattr(event, "trial", None)
        if isinstance(event, TrialStarted) or number not in numbered:
            continue
        if event.t >= numbered[number][0].t:
            numbered[number].append(event)
    beats = _Beats(every)
    losses = _find_measured_losses(every)
    trials = (_record(beats, events, losses) for events in numbered.values())
    return tuple(sorted(trials, key=lambda trial: (trial.started.t, trial.started.trial)))


def _find_measured_losses(every: tuple[Event, ...]) -> tuple[Loss, ...] | None:
    """Return the lost commits over a whole run of ``tuchanka measure``; ``None`` for a lab's fault campaign.

    The trials of such a run share one series of test writes, so a failover can lose commits of an earlier trial. In a
    campaign, each trial has its own series.
    """
    if not any(isinstance(event, RunStarted) and not event.provider for event in every):
        return None
    return find_losses(
        [event for event in every if isinstance(event, Write)],
        [event for event in every if isinstance(event, WritesServed)],
        [event for event in every if isinstance(event, CommitsCounted)],
    )


class _Beats:
    """All events by kind, instance and time: a campaign of hundreds of trials has millions of them."""

    def __init__(self, every: Iterable[Event]) -> None:
        groups: dict[tuple[type[Event], str | None], list[Event]] = defaultdict(list)
        for event in every:
            groups[type(event), getattr(event, "instance", None)].append(event)
        self._sorted = {key: sorted(events, key=_due) for key, events in groups.items()}

    def during[E: Event](self, kind: type[E], instance: str, begin: float, end: float) -> list[E]:
        """Return the events of a kind that were due from ``begin`` to ``end``, of this instance or of none."""
        found = []
        for events in (self._sorted.get((kind, name), []) for name in (instance, None)):
            found += events[bisect_left(events, begin, key=_due) : bisect_right(events, end, key=_due)]
        return [event for event in found if isinstance(event, kind)]


def _due(event: Event) -> float:
    """Return when an event was scheduled, or else when it happened."""
    due: float = getattr(event, "due", event.t)
    return due


def _record(every: _Beats, numbered: list[Event], losses: tuple[Loss, ...] | None) -> TrialRecord:
    """Return a trial's record from the events ``numbered`` for it, and the probes in ``every`` that fell within it.

    ``losses`` are the whole run's lost commits; with ``None``, they are found from this trial's writes.
    """
    started = next(event for event in numbered if isinstance(event, TrialStarted))
    trial = TrialRecord(started, events=tuple(sorted(numbered, key=lambda event: event.t)))
    ended = trial.select(TrialEnded)
    begin, end = started.t, ended[-1].t if ended else math.inf
    counted = trial.select(CommitsCounted)
    load_counted = {one.instance: one for one in trial.select(LoadCounted)}

    def beats[E: Event](kind: type[E], instance: str = started.instance) -> tuple[E, ...]:
        return tuple(every.during(kind, instance, begin, end))

    def watched(name: str) -> Watched:
        probes = beats(RoleProbe, name)
        return Watched(
            instance=name,
            nodes=tuple(started.instances.get(name) or sorted({probe.node for probe in probes})),
            writes=tuple(sorted(beats(Write, name), key=lambda one: (one.seq, one.t))),
            reads=tuple(sorted(beats(Read, name), key=lambda one: (one.due, one.t))),
            probes=tuple(sorted(probes, key=lambda one: (one.due, one.t))),
            streaming=tuple(sorted(beats(Streaming, name), key=lambda one: (one.due, one.t))),
            holders=beats(VipHolders, name),
            counted=tuple(one for one in counted if one.instance == name),
            waiting=beats(LogWaits, name),
            points=beats(PointRestored, name),
            copies_lost=beats(CopiesLost, name),
            moves=beats(DatabaseMoved, name),
            load=beats(LoadServed, name),
            load_counted=load_counted.get(name),
            served=beats(WritesServed, name),
        )

    ours, *others = [watched(name) for name in dict.fromkeys((started.instance, *started.instances))]
    drills = every.during(DrillStarted, started.instance, -math.inf, begin)
    if losses is None:
        losses = find_losses(ours.writes, ours.served, ours.counted)
    return replace(
        trial,
        writes=ours.writes,
        reads=ours.reads,
        probes=ours.probes,
        late=tuple(sorted(beats(RecorderLate), key=lambda one: one.t)),
        journal=tuple(sorted(beats(Journal), key=lambda one: one.t)),
        injected=next((event.t for event in trial.select(FaultInjected)), None),
        healed=next((event.t for event in trial.select(FaultHealed)), None),
        stable=next((event.t for event in trial.select(ServiceStable)), None),
        restore=trial.find_first(RestoreStarted),
        healthy=tuple(one.t for one in trial.select(Healthy)),
        ended=ended[-1] if ended else None,
        watched=(ours, *others),
        announced=beats(VipAnnounced),
        stops=beats(MachineStopped),
        alarms=trial.select(AlarmsSeen),
        transactions=trial.select(TransactionsJudged),
        drill=drills[-1] if drills else None,
        attempts=tuple(sorted(beats(Attempt), key=lambda attempt: attempt.t)),
        application_timed_out=bool(trial.select(ApplicationTimedOut)),
        losses=tuple(loss for loss in losses if loss.trial == started.trial),
        connections=trial.find_first(ConnectionsObserved),
        keys=trial.find_first(KeysCompared),
        application_log=tuple(line for logged in trial.select(ApplicationLogged) for line in logged.lines),
    )
