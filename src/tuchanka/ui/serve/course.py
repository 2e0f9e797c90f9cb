"""A run as far as it has come: its beats, the outage, the trials that are done and those to come. Pure.

Only the events of trials that are under way are kept: a campaign may have millions.

Live phases are timed when their events arrive, up to some tenths of a second late; the report uses the journal's
times.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from statistics import median

from tuchanka.measure.analysis.advice import find_advice
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.analysis.beats import Ledger
from tuchanka.measure.analysis.outages import away, caused, outages
from tuchanka.measure.analysis.phases import anatomy
from tuchanka.measure.analysis.trial_record import TrialRecord, trial_records
from tuchanka.measure.analysis.verdict import Verdict, judge_trial
from tuchanka.measure.events.drill import Attempt, DrillStarted
from tuchanka.measure.events.kinds import (
    CampaignPlanned,
    CommitsCounted,
    Event,
    FaultInjected,
    Healthy,
    Journal,
    RestoreStarted,
    RoleProbe,
    RunStarted,
    ServiceStable,
    TrialEnded,
    TrialStarted,
    Write,
    WritesServed,
)
from tuchanka.measure.ranges import length
from tuchanka.node.events.rules import EventRule
from tuchanka.trials.campaign.plan import Planned, durations, left_s, undone
from tuchanka.trials.campaign.runner import side_by_side
from tuchanka.ui.report.nodes import NodeRow, node_rows

WINDOW_S = 30.0
"""So much is shown beat by beat."""
STEPS = {
    TrialStarted.kind: "steady writes",
    FaultInjected.kind: "fault",
    ServiceStable.kind: "service is back",
    RestoreStarted.kind: "repair",
    Healthy.kind: "checks",
}
"""An event → the step of a trial that begins with it."""


@dataclass
class Clients:
    """What one heartbeat and the application beside it have seen of an instance, besides the writes.

    ``probes`` has each node's latest answer; ``two_primaries_at`` is when two nodes last accepted writes at once.
    """

    ledger: Ledger = field(default_factory=Ledger)
    probes: dict[str, RoleProbe] = field(default_factory=dict)
    two_primaries_at: float | None = None
    application: ApplicationWatch = field(default_factory=ApplicationWatch)
    attempts: deque[Attempt] = field(default_factory=deque)

    def feed(self, event: Write | WritesServed | RoleProbe | Attempt) -> None:
        """Take an event; one that is known already, or is older than what is known, changes nothing."""
        match event:
            case Write(outcome="acknowledged"):
                self.ledger.acknowledge(event.seq, event.seq)
            case WritesServed():
                self.ledger.acknowledge(event.first, event.last)
            case RoleProbe() if event.due >= self.probes.get(event.node, event).due:
                self.probes[event.node] = event
                if event.role == "primary" and self.rivals:
                    self.two_primaries_at = event.t
            case Attempt() if not self.attempts or event.t > self.attempts[-1].t:
                self.application.feed(event)
                self.attempts.append(event)
                while self.attempts[0].t < event.t - 2 * WINDOW_S:
                    self.attempts.popleft()

    @property
    def nodes(self) -> list[NodeRow]:
        """The nodes as they are now."""
        return node_rows(self.probes.values())

    @property
    def rivals(self) -> list[str]:
        """The names of the primaries, if there are several."""
        if sum(probe.role == "primary" for probe in self.probes.values()) < 2:
            return []
        return [node.name for node in self.nodes if node.rival]

    @property
    def advice(self) -> tuple[str, ...]:
        """What helps against the application's latest error."""
        return find_advice([self.application.error]) if self.application.has_succeeded else ()

    def is_lost(self, write: Write) -> bool:
        """Whether the latest count missed this write."""
        return any(first <= write.seq <= last for first, last in self.ledger.lost)


@dataclass(frozen=True, slots=True)
class Moment:
    """A trial now. ``outage_s`` is that of its outage, which grows while it ``lasts``; None where there was none.

    ``phases`` maps each that is predicted or reached to when it was reached, in seconds of the outage.
    ``lost`` are the writes that were acknowledged and are gone.
    """

    started: TrialStarted
    step: str
    writes: Sequence[Write]
    injected: float | None
    outage_s: float | None
    lasts: bool
    phases: dict[str, float | None]
    clients: Clients
    lost: frozenset[Write]

    @property
    def latency_s(self) -> float:
        """The median of how long the last ten writes took; there has to be one."""
        return median(write.t - write.due for write in self.writes[-10:])


@dataclass
class _Trial:
    """One that is under way: when it reached which step, and its phases with what they were computed from."""

    started: TrialStarted
    steps: dict[str, float]
    phases: dict[str, float | None] = field(default_factory=dict)
    basis: Hashable = None


class Course:
    """Is fed a history; ``done`` maps the number of each trial that has ended to its verdict.

    ``lost`` maps the number of a trial to the commits that its counts missed for the first time.
    """

    def __init__(self, rules: Sequence[EventRule]) -> None:
        self.started: RunStarted | None = None
        self.plan: CampaignPlanned | None = None
        self.drill: DrillStarted | None = None
        self.done: dict[int, Verdict] = {}
        self.lost: Counter[int] = Counter()
        self._clients: dict[str, Clients] = defaultdict(Clients)
        self._rules = rules
        self._open: dict[int, _Trial] = {}
        self._events: list[Event] = []
        self._bounds: list[Event] = []
        self._writes: dict[str, dict[float, Write]] = defaultdict(dict)

    @property
    def measures(self) -> bool:
        """Whether it is ``tuchanka measure``: it has no planned trials, and commits are counted at the end."""
        return self.started is not None and not self.started.provider

    @property
    def results(self) -> list[Verdict]:
        """The trials that are done; of a measurement those in which anything failed or was lost."""
        return [
            verdict
            for number, verdict in self.done.items()
            if not self.measures
            or verdict.recovery.outage_s != 0
            or verdict.service.failed_reads
            or self.lost[number]
        ]

    def feed(self, event: Event) -> None:
        """Take the next event of the history."""
        self._events.append(event)
        match event:
            case Write() | WritesServed() | RoleProbe() | Attempt():
                self.beat(event)
            case CommitsCounted():
                missed = self._clients[event.instance].ledger.compare(event.ranges, event.up_to)
                self.lost[event.trial] += length(missed)
            case DrillStarted():
                self.drill = event
            case RunStarted():
                self.started = event
                self._open.clear()  # of a run that was killed, and goes on
            case CampaignPlanned():
                self.plan = event
            case TrialStarted():
                self._open[event.trial] = _Trial(event, {event.kind: event.t})
                self.done.pop(event.trial, None)
                self._bounds.append(event)
                for instance in () if self.measures else (event.instance, *event.instances):
                    self._clients.pop(instance, None)  # each trial of a campaign has its own heartbeat
            case FaultInjected() | ServiceStable() | RestoreStarted() | Healthy() if event.trial in self._open:
                self._open[event.trial].steps.setdefault(event.kind, event.t)
            case TrialEnded() if event.trial in self._open:
                self._end(event)

    def beat(self, event: Event) -> None:
        """Take a write, a node's role or an attempt of the application, which the history may have as well."""
        if isinstance(event, Write):
            self._writes[event.instance][event.due] = event
        if isinstance(event, Write | WritesServed | RoleProbe | Attempt):
            self._clients[event.instance].feed(event)

    def thin(self, now: float) -> None:
        """Of writes that aren't shown any more, keep those with which an outage of an open trial begins and ends."""
        begin = min((trial.started.t for trial in self._open.values()), default=now)
        for writes in self._writes.values():
            old = [writes[due] for due in sorted(writes) if due < now - WINDOW_S]
            edges = {write.due for pair in pairwise(old) if _good(pair[0]) != _good(pair[1]) for write in pair}
            ours = [write.due for write in old if write.due >= begin]
            for write in old:
                if write.due < begin or not (write.due in edges or write.due in {ours[0], ours[-1]}):
                    del writes[write.due]

    def _record(self, number: int) -> TrialRecord:
        record = next(record for record in trial_records(self._events) if record.started.trial == number)
        return replace(record, drill=self.drill)

    def _end(self, ended: TrialEnded) -> None:
        self.done[ended.trial] = judge_trial(self._record(ended.trial), self._rules)
        del self._open[ended.trial]
        self._bounds.append(ended)
        begin = min((trial.started.t for trial in self._open.values()), default=ended.t)
        self._events = [event for event in self._events if event.t >= begin]

    def moments(self, now: float, journal: Iterable[Journal] = ()) -> list[Moment]:
        """Return the trials that are under way; ``journal`` has the nodes' lines, which a history gets only later."""
        return [self._moment(trial, now, journal) for trial in self._open.values()]

    def _moment(self, trial: _Trial, now: float, journal: Iterable[Journal]) -> Moment:
        started, injected = trial.started, trial.steps.get(FaultInjected.kind)
        writes = sorted(self._writes[started.instance].values(), key=lambda write: write.due)
        own = tuple(write for write in writes if write.due >= started.t)
        record = TrialRecord(started, own, injected=injected, stable=trial.steps.get(ServiceStable.kind))
        ours, every = caused(record), outages(own)
        since, over = away(record, ours)
        lines = tuple(line for line in journal if line.t >= started.t)
        if not self.measures and trial.basis != (since, over, lines):
            trial.basis = since, over, lines
            reached = anatomy(replace(self._record(started.trial), journal=lines), self._rules, since, over).at
            trial.phases = {name: at for name, at in reached.items() if at is not None or name in started.predicted}
        if every and every[-1] not in ours and (every[-1].over is None or self.measures):
            since, over = every[-1].began, every[-1].over
        elif not ours:
            since = None
        clients = self._clients[started.instance]
        shown = [write for write in writes if write.due >= now - WINDOW_S]
        return Moment(
            started=started,
            step=next(STEPS[kind] for kind in reversed(STEPS) if kind in trial.steps),
            writes=shown,
            injected=injected,
            outage_s=None if since is None else (now if over is None else over) - since,
            lasts=since is not None and over is None,
            phases=trial.phases,
            clients=clients,
            lost=frozenset(filter(clients.is_lost, shown if self.measures else own)),
        )

    def _undone(self) -> tuple[Planned, ...]:
        return undone([Planned(*trial) for trial in self.plan.trials], self._bounds) if self.plan else ()

    def to_come(self) -> list[Planned]:
        """Return the trials of the plan that haven't begun."""
        return [trial for trial in self._undone() if trial.number not in self._open]

    def ends(self) -> float | None:
        """Return when the plan should be done, in monotonic seconds; None without one."""
        if self.plan is None or self.started is None:
            return None
        parallel = side_by_side(len(self.plan.clusters), self.started.cores)
        since = max(event.t for event in (self.started, *self._bounds[-1:]))
        return since + left_s(self._undone(), {}, durations(self._bounds), parallel=parallel)


def _good(write: Write) -> bool:
    return write.outcome == "acknowledged"
