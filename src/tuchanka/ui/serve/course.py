"""A run as far as it has come: its beats, the outage, the trials that are done and those to come. Pure.

Only the events of trials that are under way are kept: a campaign may have millions.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from statistics import median

from tuchanka.measure.analysis.outages import away, caused, outages
from tuchanka.measure.analysis.phases import anatomy
from tuchanka.measure.analysis.trial_record import TrialRecord, trial_records
from tuchanka.measure.analysis.verdict import Verdict, judge_trial
from tuchanka.measure.events.journal import JournalRule
from tuchanka.measure.events.kinds import (
    CampaignPlanned,
    Event,
    FaultInjected,
    Healthy,
    Journal,
    RestoreStarted,
    RunStarted,
    ServiceStable,
    TrialEnded,
    TrialStarted,
    Write,
)
from tuchanka.trials.campaign.plan import Planned, durations, left_s, undone
from tuchanka.trials.campaign.runner import side_by_side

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


@dataclass(frozen=True, slots=True)
class Moment:
    """A trial now. ``outage_s`` is that of its outage, which grows while it ``lasts``; None where there was none.

    ``phases`` maps each that is predicted or reached to when it was reached, in seconds of the outage.
    """

    started: TrialStarted
    step: str
    writes: Sequence[Write]
    injected: float | None
    outage_s: float | None
    lasts: bool
    phases: dict[str, float | None]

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
    """Is fed a history; ``done`` maps the number of each trial that has ended to its verdict."""

    def __init__(self, rules: Sequence[JournalRule]) -> None:
        self.started: RunStarted | None = None
        self.plan: CampaignPlanned | None = None
        self.done: dict[int, Verdict] = {}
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
        """The trials that are done; of a measurement those in which writes or reads were away."""
        return [
            verdict
            for verdict in self.done.values()
            if not self.measures or verdict.service.outages or verdict.service.failed_reads
        ]

    def feed(self, event: Event) -> None:
        """Take the next event of the history."""
        self._events.append(event)
        match event:
            case Write():
                self.beat(event)
            case RunStarted():
                self.started = event
                self._open.clear()  # of a run that was killed, and goes on
            case CampaignPlanned():
                self.plan = event
            case TrialStarted():
                self._open[event.trial] = _Trial(event, {event.kind: event.t})
                self.done.pop(event.trial, None)
                self._bounds.append(event)
            case FaultInjected() | ServiceStable() | RestoreStarted() | Healthy() if event.trial in self._open:
                self._open[event.trial].steps.setdefault(event.kind, event.t)
            case TrialEnded() if event.trial in self._open:
                self._end(event)

    def beat(self, write: Write) -> None:
        """Take a write, which the history may have as well."""
        self._writes[write.instance][write.due] = write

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
        return next(record for record in trial_records(self._events) if record.started.trial == number)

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
        return Moment(
            started=started,
            step=next(STEPS[kind] for kind in reversed(STEPS) if kind in trial.steps),
            writes=[write for write in writes if write.due >= now - WINDOW_S],
            injected=injected,
            outage_s=None if since is None else (now if over is None else over) - since,
            lasts=since is not None and over is None,
            phases=trial.phases,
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
