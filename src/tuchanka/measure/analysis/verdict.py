"""The verdict on each trial: a pure function of the history.

The README.md of ``measure`` says in words what each figure means and what it doesn't show.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median
from typing import Literal, get_args

from tuchanka.measure.analysis.application import ApplicationFigures, application_figures
from tuchanka.measure.analysis.checks import CheckResult
from tuchanka.measure.analysis.checks.catalogue import EXAMINERS, NO_END, Examiner, examine
from tuchanka.measure.analysis.checks.drill import RPO, RTO
from tuchanka.measure.analysis.checks.habits import HabitResult, judge_habits
from tuchanka.measure.analysis.checks.safety import times_back
from tuchanka.measure.analysis.checks.service import blind_s
from tuchanka.measure.analysis.commits import LoadFigures, commits, load_figures, seqs
from tuchanka.measure.analysis.objectives import Recovery, measure_recovery
from tuchanka.measure.analysis.outages import LATE_S, Outage, Reads, away, caused, later_reads, outages, reads, waits
from tuchanka.measure.analysis.phases import PHASES, POINTS, Anatomy, anatomy
from tuchanka.measure.analysis.roles import (
    Redundancy,
    dual_primary_s,
    handovers,
    measure_time_alone,
    redundancy,
    shared_s,
)
from tuchanka.measure.analysis.trial_record import TrialRecord, Watched, trial_records
from tuchanka.measure.events.journal import Fencing, fencings
from tuchanka.measure.events.kinds import Event, RejoinAwaited
from tuchanka.measure.ranges import Range, length, to_ranges
from tuchanka.node.events.rules import EventRule

Result = Literal["recovered", "objective missed", "inconclusive", "incomplete", "failed"]
RESULTS: tuple[Result, ...] = get_args(Result)
"""From the best to the worst; only the first is a pass."""


@dataclass(frozen=True, slots=True)
class Subject:
    """What was tried: the trial's number, the fault and where. ``target_role`` is the instance's role there."""

    trial: int
    cluster: str
    instance: str
    fault: str
    target: str
    target_role: str


@dataclass(frozen=True, slots=True)
class ServiceFigures:
    """How clients of the trial's instance fared. ``later_outages`` began after the service was stable.

    ``reads_lost``: fresh reads through a standby VIP never came back. ``read_reactions`` has each VIP's, the worst is
    ``read_reaction_s``. ``reads_back`` is how often a read showed an older row than the one before it. ``away_s``
    is the time from the first write that failed to the first that was acknowledged again for good.

    ``later_…`` is about the time after the service was stable: the longest write outage, how many reads failed or
    were stale, and the longest time without a fresh one through the same VIP (None: it didn't end).
    """

    reaction_s: float | None
    read_reaction_s: float | None
    outages: int
    later_outages: int
    refused_s: float | None
    hanging_s: float | None
    reads_lost: bool
    failed_reads: int
    stale_reads: int
    oldest_read_s: float | None
    reads_back: int
    read_reactions: dict[str, float | None]
    away_s: float | None = None
    later_away_s: float | None = 0.0
    later_failed_reads: int = 0
    later_stale_reads: int = 0
    later_reads_away_s: float | None = 0.0

    @property
    def noticed_late(self) -> str:
        """A phrase with the outage's own length, if writes began to fail only long after the fault; else ""."""
        if self.reaction_s is None or self.away_s is None or self.reaction_s - self.away_s < LATE_S:
            return ""
        return f"{self.away_s:.1f} s from the first failed write"


@dataclass(frozen=True, slots=True)
class CommitFigures:
    """The commits of the trial's instance by their outcome, and what became of them (None: not counted)."""

    acknowledged: int
    lost: int | None
    lost_ranges: tuple[Range, ...]
    uncounted: int
    warned: int
    warned_survived: int | None
    indeterminate: int
    indeterminate_survived: int | None
    refused: int
    refused_survived: int | None


@dataclass(frozen=True, slots=True)
class Safety:
    """How near two nodes came to each other, in seconds; the margin is the least of the trial's handovers."""

    dual_primary_s: float | None
    margin_s: float | None
    margin_least_s: float | None
    margin_most_s: float | None
    vip_shared_s: float | None


@dataclass(frozen=True, slots=True)
class Restoration:
    """How long until all was as before; ``began``: there was a restore; ``unattended``: it took no command.

    ``alone_s``: for how long a synchronous instance acknowledged commits on one node only, also before the fault.
    """

    began: bool
    restored_s: float | None
    redundancy_s: float | None
    unattended: bool = False
    alone_s: float | None = None


@dataclass(frozen=True, slots=True)
class Recording:
    """How well the recorder kept its rate: how often it was late, and its longest time without a beat."""

    recorder_late: int
    blind_s: float | None


@dataclass(frozen=True, slots=True)
class Verdict:
    """What one trial showed. Seconds are floats; None where there was nothing to measure, or it couldn't be.

    ``fencing`` has who was fenced after the fault, its times in seconds since then. ``predicted`` maps a phase to its
    seconds. ``load`` and ``application`` are None where there was none. ``problems`` say in words why the trial did
    not pass. ``write_outage_s`` and ``read_outage_s`` are 0 without an outage, infinite if the service never came
    back, and None if that is unknown.
    """

    subject: Subject
    service: ServiceFigures
    commits: CommitFigures
    safety: Safety
    restoration: Restoration
    recording: Recording
    anatomy: Anatomy
    predicted: dict[str, float]
    recovery: Recovery
    result: Result
    is_complete: bool
    write_outage_s: float | None
    read_outage_s: float | None
    load: LoadFigures | None = None
    application: ApplicationFigures | None = None
    fencing: tuple[Fencing, ...] = ()
    checks: tuple[CheckResult, ...] = ()
    problems: tuple[str, ...] = ()
    habits: tuple[HabitResult, ...] = ()

    @property
    def recovered(self) -> bool:
        """Whether the trial has passed: it is complete, and has kept every promise and objective."""
        return not self.problems

    @property
    def problem(self) -> str:
        """All problems in one line; empty where there is none."""
        return "; ".join(self.problems)

    @property
    def predicted_s(self) -> float | None:
        """The predicted seconds from the fault until writes resume; None if nothing was predicted."""
        return sum(self.predicted.values()) if self.predicted else None


def judge(events: Iterable[Event], rules: Sequence[EventRule] = ()) -> tuple[Verdict, ...]:
    """Return the verdict on every fault trial of a recorded run, in the order they started.

    ``rules`` say what the journals' lines mean; without them no phase is known from a journal.
    """
    return tuple(judge_trial(trial, rules) for trial in trial_records(events))


def judge_trial(
    trial: TrialRecord, rules: Sequence[EventRule] = (), examiners: Sequence[Examiner] = EXAMINERS
) -> Verdict:
    """Return one trial's outage times, lost commits, checks and result.

    ``rules`` interpret the nodes' journals, and ``examiners`` check the cluster's promises.
    """
    trial = replace(trial, fencings=_fencings(trial, rules) if rules else None)
    started, injected, instance = trial.started, trial.injected, trial.own
    write_outages = caused(trial)
    last = write_outages[-1] if write_outages else None
    vip_reads = reads(trial, last)
    redundant = None if injected is None else redundancy(instance, injected)
    checks = examine(trial, examiners)
    service = _service(trial, write_outages, vip_reads)
    is_observed = trial.is_complete and injected is not None
    verdict = Verdict(
        subject=Subject(
            started.trial, started.cluster, started.instance, started.fault, started.target, started.target_role
        ),
        service=service,
        commits=_commits(instance),
        safety=_safety(trial),
        restoration=_restoration(trial, redundant),
        recording=Recording(len(trial.late), blind_s(trial)),
        anatomy=anatomy(
            trial, rules, *away(trial, write_outages), _read_back(vip_reads), redundant.back if redundant else None
        ),
        predicted=dict(started.predicted),
        recovery=measure_recovery(trial),
        load=load_figures(trial),
        application=application_figures(trial),
        fencing=_since_fault(trial),
        checks=checks,
        habits=judge_habits(trial),
        problems=tuple(_problems(trial, checks)),
        result=_classify(trial, checks),
        is_complete=trial.is_complete,
        write_outage_s=_rate_outage(service.reaction_s, is_open=bool(write_outages), is_observed=is_observed),
        read_outage_s=_rate_outage(
            service.read_reaction_s, is_open=service.reads_lost, is_observed=is_observed and bool(vip_reads)
        ),
    )
    return verdict if trial.is_complete else _keep_observed(verdict)


def _classify(trial: TrialRecord, checks: tuple[CheckResult, ...]) -> Result:
    """Return a trial's result. It has "failed" only if it was aborted, or a promise is known to be violated."""
    violated = {check.name for check in checks if check.outcome == "violated"}
    if violated - {RTO, RPO} or (trial.is_complete and trial.ended and trial.ended.problem):
        return "failed"
    if not trial.is_complete:
        return "incomplete"
    if any(check.is_problem and check.outcome == "not checked" for check in checks):
        return "inconclusive"
    return "objective missed" if violated else "recovered"


def _rate_outage(reaction_s: float | None, *, is_open: bool, is_observed: bool) -> float | None:
    """Return an outage's length in seconds: ``reaction_s``, the time until the service was back, if that is known.

    Otherwise it is None unless the whole trial was observed, infinite if the outage never ended, and 0 without one.
    """
    if reaction_s is not None or not is_observed:
        return reaction_s
    return math.inf if is_open else 0.0


def _keep_observed(verdict: Verdict) -> Verdict:
    """Return an incomplete trial's verdict with "no harm" turned into "unknown"; harm that was seen stays."""
    safety, recovery = verdict.safety, verdict.recovery
    return replace(
        verdict,
        service=replace(verdict.service, reads_lost=False),
        commits=replace(verdict.commits, lost=verdict.commits.lost or None),
        safety=Safety(safety.dual_primary_s or None, None, None, None, safety.vip_shared_s or None),
        restoration=replace(verdict.restoration, alone_s=verdict.restoration.alone_s or None),
        recovery=Recovery(None, None, recovery.lost or None, recovery.lost_s if recovery.lost else None),
        load=verdict.load and replace(verdict.load, lost=verdict.load.lost or None),
        application=None,
        fencing=tuple(fencing for fencing in verdict.fencing if fencing.ended is not None),
    )


def _fencings(trial: TrialRecord, rules: Sequence[EventRule]) -> tuple[Fencing, ...]:
    """Return who was fenced after the fault, as the journals of the trial's cluster tell."""
    injected = trial.injected
    if injected is None:
        return ()
    nodes = {node for instance in trial.watched for node in instance.nodes}
    lines = [line for line in trial.journal if line.t >= injected and (not nodes or line.node in nodes)]
    return fencings(lines, rules)


def _since_fault(trial: TrialRecord) -> tuple[Fencing, ...]:
    """Return the trial's fencings, with their times in seconds since the fault."""
    begin = trial.injected or 0.0
    return tuple(
        replace(fencing, requested=fencing.requested - begin, ended=_since(begin, fencing.ended))
        for fencing in trial.fencings or ()
    )


def _service(trial: TrialRecord, ours: tuple[Outage, ...], through: tuple[Reads, ...]) -> ServiceFigures:
    waited = waits(trial.writes, ours)
    reads_away = {item.vip: _reads_away(trial, item) for item in through}
    known = [seconds for seconds in reads_away.values() if seconds is not None]
    after, later = _later(trial), later_reads(trial)
    return ServiceFigures(
        reaction_s=_since(*away(trial, ours)),
        read_reaction_s=None if any(item.lost for item in through) else max(known, default=None),
        outages=len(ours),
        later_outages=len(after),
        refused_s=waited.refused_s if ours else None,
        hanging_s=waited.hanging_s if ours else None,
        reads_lost=any(item.lost for item in through),
        failed_reads=sum(item.failed for item in through),
        stale_reads=sum(item.stale for item in through),
        oldest_read_s=max((item.oldest_s for item in through), default=None),
        reads_back=times_back(trial.reads),
        read_reactions=reads_away,
        away_s=ours[-1].over - ours[0].began if ours and ours[-1].over is not None else None,
        later_away_s=_longest([_since(item.began, item.over) for item in after]),
        later_failed_reads=sum(item.failed for item in later),
        later_stale_reads=sum(item.stale for item in later),
        later_reads_away_s=_longest([item.away_s for item in later]),
    )


def _reads_away(trial: TrialRecord, through: Reads) -> float | None:
    """Return the seconds without a fresh read through a VIP; None if there was no such time, or it never ended.

    They count from the fault, or for a planned operation are the longest interruption.
    """
    return (through.away_s or None) if trial.started.planned else _since(trial.injected, through.back)


def _commits(own: Watched) -> CommitFigures:
    survival = commits(own)
    return CommitFigures(
        acknowledged=len(seqs(own, "acknowledged")) + length((batch.first, batch.last) for batch in own.served),
        lost=None if survival is None else len(survival.lost),
        lost_ranges=() if survival is None else to_ranges(survival.lost),
        uncounted=0 if survival is None else survival.uncounted,
        warned=len(seqs(own, "warned")),
        warned_survived=None if survival is None else len(survival.warned_found),
        indeterminate=len(seqs(own, "indeterminate")),
        indeterminate_survived=None if survival is None else len(survival.indeterminate_found),
        refused=len(seqs(own, "refused")),
        refused_survived=None if survival is None else len(survival.refused_found),
    )


def _safety(trial: TrialRecord) -> Safety:
    moved = () if trial.injected is None else handovers(trial.probes, trial.stops, trial.injected)
    closest = min(moved, key=lambda one: one.margin_s, default=None)
    shared = shared_s(tuple(holder for one in trial.watched for holder in one.holders))
    return Safety(
        dual_primary_s=dual_primary_s(trial.probes),
        margin_s=closest.margin_s if closest else None,
        margin_least_s=closest.least_s if closest else None,
        margin_most_s=closest.most_s if closest else None,
        vip_shared_s=max(shared.values(), default=None),
    )


def _restoration(trial: TrialRecord, again: Redundancy | None) -> Restoration:
    restore, rejoin = trial.restore, trial.find_first(RejoinAwaited)
    healthy = next((t for t in trial.healthy if restore and t >= restore.t), None)
    commits = [(write.t, write.t) for write in trial.own.writes if write.outcome in {"acknowledged", "warned"}]
    commits += ((served.due, served.t) for served in trial.own.served)
    return Restoration(
        began=restore is not None,
        restored_s=_since(restore.t if restore else None, healthy),
        redundancy_s=_since(trial.injected, again.back if again else None),
        unattended=rejoin is not None and not rejoin.problem,
        alone_s=measure_time_alone(trial.own.streaming, commits),
    )


def _problems(trial: TrialRecord, checks: tuple[CheckResult, ...]) -> Iterator[str]:
    """Yield why the trial did not pass: how it ended, and the checks that are a problem."""
    if trial.ended is None:
        yield NO_END
    elif trial.ended.interrupted:
        yield "the trial was interrupted"
    elif trial.ended.problem:
        yield trial.ended.problem
    yield from dict.fromkeys(check.detail for check in checks if check.is_problem)


def _read_back(through: tuple[Reads, ...]) -> float | None:
    """Return when fresh reads had resumed through all standby VIPs; None if none failed, or one never resumed."""
    if any(vip_reads.lost for vip_reads in through):
        return None
    return max((vip_reads.back for vip_reads in through if vip_reads.back is not None), default=None)


def _later(trial: TrialRecord) -> tuple[Outage, ...]:
    """Return the write outages that began after the service was stable again, while the cluster was repaired."""
    if trial.stable is None:
        return ()
    return tuple(outage for outage in outages(trial.writes) if outage.began > trial.stable)


def _longest(seconds: Sequence[float | None]) -> float | None:
    """Return the longest of these durations, or 0 for none; None if one is None, because that outage didn't end."""
    return None if None in seconds else max(filter(None, seconds), default=0.0)


def _since(begin: float | None, end: float | None) -> float | None:
    return None if begin is None or end is None else end - begin


# The phases summed over trials, beside what was predicted.

# A prediction that is off by more than this part of what was measured is shown as such.
OFF = 0.25
# Below this a phase is a matter of scheduling, and its part means nothing.
OFF_LEAST_S = 0.5


@dataclass(frozen=True, slots=True)
class PhaseSum:
    """One phase over trials: medians in seconds (None: never seen, or never predicted), and of how many trials."""

    phase: str
    measured_s: float | None
    predicted_s: float | None
    seen: int
    off: bool


@dataclass(frozen=True, slots=True)
class AnatomySum:
    """The trials of one fault on one role of a cluster; ``whole`` is the reaction, ``points_s`` medians of points."""

    cluster: str
    fault: str
    target_role: str
    trials: int
    phases: tuple[PhaseSum, ...]
    whole: PhaseSum
    points_s: dict[str, float | None]


def is_off(predicted_s: float | None, measured_s: float | None) -> bool:
    """Whether a prediction is off by more than a quarter of what was measured (and by more than a trifle)."""
    if predicted_s is None or measured_s is None:
        return False
    return abs(measured_s - predicted_s) > max(OFF * measured_s, OFF_LEAST_S)


def sum_phases(verdicts: Iterable[Verdict]) -> tuple[AnatomySum, ...]:
    """Return the median durations of the failover phases for each cluster, fault and role, in order of appearance."""
    groups: dict[tuple[str, str, str], list[Verdict]] = defaultdict(list)
    for verdict in verdicts:
        groups[verdict.subject.cluster, verdict.subject.fault, verdict.subject.target_role].append(verdict)
    return tuple(_group(*key, group) for key, group in groups.items())


def _group(cluster: str, fault: str, role: str, own: list[Verdict]) -> AnatomySum:
    phase_names = {name for verdict in own for name in (*verdict.anatomy.seconds, *verdict.predicted)}
    names = [*(phase for phase in PHASES if phase in phase_names), *sorted(phase_names.difference(PHASES))]
    return AnatomySum(
        cluster=cluster,
        fault=fault,
        target_role=role,
        trials=len(own),
        phases=tuple(
            _phase_sum(
                name,
                [verdict.anatomy.seconds.get(name) for verdict in own],
                [verdict.predicted.get(name) for verdict in own],
            )
            for name in names
        ),
        whole=_phase_sum(
            "reaction", [verdict.service.reaction_s for verdict in own], [verdict.predicted_s for verdict in own]
        ),
        points_s={point: _median([verdict.anatomy.points.get(point) for verdict in own]) for point in POINTS},
    )


def _phase_sum(name: str, measured: list[float | None], predicted: list[float | None]) -> PhaseSum:
    middle, expected = _median(measured), _median(predicted)
    trial_count = sum(1 for value in measured if value is not None)
    return PhaseSum(name, middle, expected, trial_count, is_off(expected, middle))


def _median(values: list[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None
