"""What the invariants of the load's habits and pg_amcheck say of a trial. Pure."""

from dataclasses import dataclass
from typing import Literal

from tuchanka.measure.analysis.checks import Judgement, PromiseOutcome, judged
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.habits import AmcheckRun, HabitsChosen, InvariantChecked

INVARIANTS, AMCHECK = "invariants", "amcheck"


@dataclass(frozen=True, slots=True)
class HabitResult:
    """How one habit's invariant came out; ``detail`` has the findings, or why it was not checked or left out."""

    name: str
    invariant: str
    outcome: PromiseOutcome | Literal["left out"]
    detail: str = ""
    rounds: int = 0
    failed: int = 0


def judge_habits(trial: TrialRecord) -> tuple[HabitResult, ...]:
    """Return a verdict for each habit (application pattern) of the trial's load, by name; skipped ones come last."""
    chosen = trial.find_first(HabitsChosen)
    if chosen is None:
        return ()
    checked = {event.habit: event for event in trial.select(InvariantChecked)}
    results = [
        _judge_habit(name, invariant, checked.get(name), keeps_commits="commits" in trial.started.promises)
        for name, invariant in sorted(chosen.habits.items())
    ]
    results += [HabitResult(name, "", "left out", why) for name, why in sorted(chosen.left_out.items())]
    return tuple(results)


def _judge_habit(name: str, invariant: str, event: InvariantChecked | None, *, keeps_commits: bool) -> HabitResult:
    """Return the verdict on a habit, an application pattern of the test load, from the check of its invariant.

    ``event`` is None if that check never ran. With ``keeps_commits``, a lost acknowledged round is a violation, too.
    """
    if event is None:
        return HabitResult(name, invariant, "not checked", "the trial ended before the check")
    lost = [f"{event.lost} acknowledged rounds are lost"] if event.lost and keeps_commits else []
    verdict = judged([*event.violations, *lost], event.problems or ([] if event.nodes else ["no node was asked"]))
    return HabitResult(name, invariant, verdict.outcome, verdict.detail, event.rounds, event.failed)


def check_invariants(trial: TrialRecord) -> Judgement:
    """Check that the data invariant of each habit (an application pattern of the test load) holds after the trial."""
    results = judge_habits(trial)
    unknown: dict[str, list[str]] = {}
    for result in results:
        if result.outcome == "not checked":
            unknown.setdefault(result.detail, []).append(result.name)
    gaps = [f"the invariant of {', '.join(names)} was not checked: {why}" for why, names in unknown.items()]
    return judged(
        (f"habit {result.name}: {result.detail}" for result in results if result.outcome == "violated"),
        gaps if results else ["the load's habits did not start"],
        describe_habits(results),
    )


def describe_habits(results: tuple[HabitResult, ...]) -> str:
    """Return a line that lists the habits (application patterns of the test load) by their check's outcome.

    A habit that was left out has its reason in parentheses.
    """
    names: dict[str, list[str]] = {}
    for result in results:
        reason = f" ({result.detail})" if result.outcome == "left out" else ""
        names.setdefault(result.outcome, []).append(result.name + reason)
    return "; ".join(f"{outcome}: {', '.join(habits)}" for outcome, habits in names.items())


def check_amcheck(trial: TrialRecord) -> Judgement:
    """Check that pg_amcheck ran on every copy, and found nothing."""
    runs = {run.node: run for run in trial.select(AmcheckRun)}
    harm = [f"pg_amcheck on {node}: {line}" for node, run in runs.items() for line in run.corruptions]
    unknown = [f"pg_amcheck failed on {node}: {run.problem}" for node, run in runs.items() if run.problem]
    if missing := [node for node in trial.own.nodes or ("any node",) if node not in runs]:
        unknown.append(f"pg_amcheck did not run on {', '.join(missing)}")
    return judged(harm, unknown)
