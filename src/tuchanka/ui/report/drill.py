"""The report as the record of a drill: objectives and results, the application's errors, who ran what when. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from tuchanka.measure.analysis import advice
from tuchanka.measure.analysis.checks.drill import HANGS, LAG, RPO, RTO, SESSIONS, describe_rpo
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.application.attempts import EXITED
from tuchanka.measure.session.trials import WATCHED
from tuchanka.ui.report.findings import compare_with_database, slowest_application
from tuchanka.ui.report.runs import Report, ReportedTrial, Run
from tuchanka.ui.report.wording import again, clean, count, seconds, utc

OBJECTIVES_HEAD = ("measure", "objective", "result", "met")
MOST_STEPS = 40
Met = Literal["met", "missed", "not checked", ""]


@dataclass(frozen=True, slots=True)
class ObjectiveRow:
    """The RTO or the RPO, and the worst result of all trials; ``met`` is empty without an objective."""

    name: str
    objective: str
    result: str
    met: Met

    @property
    def tone(self) -> str:
        """The colour class of the row: "good" if the objective was met, "bad" if missed, otherwise "unknown"."""
        return {"met": "good", "missed": "bad"}.get(self.met, "unknown")

    @property
    def cells(self) -> tuple[str, str, str, str]:
        """The row below ``OBJECTIVES_HEAD``."""
        return self.name, self.objective, self.result, {"met": "yes", "missed": "NO"}.get(self.met, self.met)


@dataclass(frozen=True, slots=True)
class ApplicationSummary:
    """The application's worst trial: the outcome in a line, the last errors, and what helps against them."""

    line: str
    recovered: bool
    errors: tuple[str, ...]
    advice: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class DrillRecord:
    """One run: ``facts`` say who ran it where and when, ``steps`` when each fault was injected and healed."""

    title: str
    facts: tuple[tuple[str, str], ...]
    command: str
    objectives: tuple[ObjectiveRow, ...]
    steps: tuple[tuple[str, str], ...]


def drill_records(report: Report) -> list[DrillRecord]:
    """Return an audit record (operator, times, RTO and RPO results) for each run whose history names its operator."""
    return [_record(run) for run in report.runs if any(trial.recorded.drill for trial in run.trials)]


def notes(report: Report) -> list[str]:
    """Return the caveats to print below a report's headline; one that applies to only some runs names them."""
    runs_by_note: dict[str, dict[str, None]] = {}
    for trial in report.trials:
        drill = trial.recorded.drill
        for note in filter(None, (drill.note if drill else "", *list_caveats(trial))):
            runs_by_note.setdefault(note, {})[trial.run] = None
    return [
        clean(note if len(names) == len(report.runs) else f"{', '.join(names)}: {note}")
        for note, names in runs_by_note.items()
    ]


def list_caveats(trial: ReportedTrial) -> Iterator[str]:
    """Yield notes on what a passed trial of an application did and did not test.

    A "strike" is a connection that the trial broke on purpose after the failover, in a chosen protocol state.
    """
    state = trial.recorded.connections
    if state is None or not trial.verdict.recovered:
        return
    if struck := [f"{number} {moment}" for moment, number in state.strikes.items() if number]:
        yield f"The application survived further broken connections: {', '.join(struck)}."
    if absent := [moment for moment, number in state.strikes.items() if not number]:
        reason = "the client ended first" if state.finished_in_round else "no connection was seen in that state"
        yield f"Not tested, because {reason}: {', '.join(absent)}."
    if state.finished_in_round:
        yield f"The client finished in round {state.finished_in_round} of the strikes. A longer run can find leaks."
    if state.stale:
        yield f"Connections that still lead to the old primary: {state.stale}. --watch TIME waits for their next use."
    if state.missing:
        yield f"The command ended without restoring {', '.join(state.missing[:5])}."
    for old, new in list(state.replaced.items())[:5]:
        yield f"The application did not restore {old}, but has taken {new}."


def list_advice(trial: ReportedTrial) -> list[str]:
    """Return hints for the developer of the tested application, based on a trial's failed checks and errors.

    The hints from its error messages are used only if it never recovered, or recovered over a second after the
    database.
    """
    connections, keys, figures = trial.recorded.connections, trial.recorded.keys, trial.verdict.application
    violated = {check.name for check in trial.verdict.checks if check.outcome == "violated"}
    fits = {
        advice.SET_TIMEOUTS: HANGS in violated,
        advice.RESTORE_SESSION: SESSIONS in violated,
        advice.READ_FROM_PRIMARY: LAG in violated,
        advice.RETRY_IDEMPOTENTLY: bool(keys and keys.duplicated),
        advice.KEEP_RUNNING: bool(
            connections and connections.fatal_strike and figures and f"{EXITED} 0" in "".join(figures.errors)
        ),
        advice.RELEASE_CONNECTIONS: _may_leak(trial),
    }
    hints = [text for text, does_fit in fits.items() if does_fit]
    if figures is None or (connections and (trial.verdict.recovered or not connections.failed_over)):
        return hints
    if figures.outage_s is None:
        return list(dict.fromkeys([*figures.advice, *hints]))
    if hints or figures.outage_s <= (trial.verdict.recovery.database_s or 0.0) + 1:
        return hints
    return list(figures.advice)


def _may_leak(trial: ReportedTrial) -> bool:
    """Whether the application may leak pooled connections, judging by a connection that the trial broke on purpose.

    That is so if it then kept running without success, and neither a hang nor a known error explains that.
    """
    connections, figures = trial.recorded.connections, trial.verdict.application
    if not connections or not connections.fatal_strike or connections.waiting or not figures or figures.advice:
        return False
    return all(attempt.outcome != "ended" for attempt in trial.recorded.attempts)


def summarize_application(trials: Sequence[ReportedTrial]) -> ApplicationSummary | None:
    """Return the outcome, errors and hints of the trial with the longest application outage; None without any."""
    trial = slowest_application(trials)
    if trial is None or (figures := trial.verdict.application) is None:
        return None
    errors = tuple(map(clean, figures.errors))
    line = compare_with_database(trial.verdict) + (f" (in {clean(trial.run)})" if trial.run else "")
    return ApplicationSummary(line, figures.recovered, errors, tuple(list_advice(trial)))


def _record(run: Run) -> DrillRecord:
    """Build the audit record of a failover drill: who ran it and when, its RTO and RPO results, and its steps."""
    records = [trial.recorded for trial in run.trials]
    drills = [record.drill for record in records if record.drill]
    ends = [record.ended.t for record in records if record.ended]
    facts = (
        ("Run by", clean(", ".join(dict.fromkeys(f"{drill.user} on {drill.host}" for drill in drills)))),
        ("Started", f"{utc(run, drills[0].t, with_date=True)} UTC"),
        ("Ended", f"{utc(run, max(ends), with_date=True)} UTC" if len(ends) == len(records) else "unknown"),
    )
    steps = [(utc(run, t), clean(what)) for t, what in sorted(_steps(run))]
    if len(steps) > MOST_STEPS:
        steps[MOST_STEPS:] = [("", f"{count(len(steps) - MOST_STEPS)} more steps are in history.jsonl")]
    title = clean(f"Record of the drill {run.name}".rstrip())
    return DrillRecord(title, facts, again(run), _objective_rows(run, Objectives.of(drills[-1])), tuple(steps))


def _steps(run: Run) -> Iterator[tuple[float, str]]:
    """Yield the monotonic time and a description of each injection and healing of a fault in a run."""
    for record in (trial.recorded for trial in run.trials):
        fault = record.started.fault
        if record.injected is not None and fault != WATCHED:
            yield record.injected, f"{fault} on {record.started.target}"
        if record.healed is not None:
            yield record.healed, f"{fault} healed"


def _objective_rows(run: Run, objectives: Objectives) -> tuple[ObjectiveRow, ...]:
    """Return the RTO and the RPO, each with the worst result of the run's trials."""
    results = [trial.verdict.recovery for trial in run.trials]
    if any(trial.verdict.is_complete and trial.verdict.recovery.outage_s is None for trial in run.trials):
        outage = "an outage did not end"
    elif any(result.outage_s is None for result in results):
        outage = "unknown"
    else:
        outage_s = max(result.outage_s or 0.0 for result in results)
        outage = seconds(outage_s) if outage_s else "no outage"
    lost, lost_s = max((result.lost or 0, result.lost_s or 0.0) for result in results)
    loss = f"{count(lost)} commit{'' if lost == 1 else 's'}, {seconds(lost_s)}" if lost else "nothing lost"
    if any(result.lost is None for result in results):
        loss = f"at least {loss}" if lost else "unknown"
    whose = " of the heartbeat" if any(trial.recorded.connections for trial in run.trials) else ""
    rto = "none" if objectives.max_outage_s is None else f"{objectives.max_outage_s:g} s"
    rpo = describe_rpo(objectives) if objectives.limits_loss else "none"
    return (
        ObjectiveRow("RTO (longest outage)", rto, outage, _judge_objective(run, RTO)),
        ObjectiveRow(f"RPO (greatest loss{whose})", rpo, loss, _judge_objective(run, RPO)),
    )


def _judge_objective(run: Run, name: str) -> Met:
    """Sum up a run's checks of an objective; only a complete run can meet it. Empty if there are no such checks."""
    outcomes = {check.outcome for trial in run.trials for check in trial.verdict.checks if check.name == name}
    if not outcomes:
        return ""
    if "violated" in outcomes:
        return "missed"
    return "not checked" if run.gap or "not checked" in outcomes else "met"
