"""What a headline says beside the outage: the worst finding, the application's fate, and the loss. Pure."""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from textwrap import shorten

from tuchanka.measure.analysis.checks import CheckResult
from tuchanka.measure.analysis.checks.drill import APPLICATION, KEYS, RPO, RTO, TRAFFIC
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.ui.report.runs import ReportedTrial
from tuchanka.ui.report.wording import clean, count, seconds

ALWAYS_STATED = {"writes", "commits", APPLICATION}
"""The checks whose result every headline states anyway."""
OF_SERVICE = {"reads", "redundancy", "healthy", "unhindered", "alarms", "told"}
"""The checks whose violation harms no data."""
LONGEST = 90


def count_lost(verdicts: Iterable[Verdict]) -> list[int | None]:
    """Return the numbers of lost commits of each trial's test writes and background load; None where not counted."""
    return [counts.lost for verdict in verdicts for counts in (verdict.commits, verdict.load) if counts]


def describe_found_loss(trials: Sequence[ReportedTrial]) -> str:
    """Describe the trials' confirmed lost commits, ignoring trials that weren't counted; empty if there are none."""
    lost = sum(filter(None, count_lost(trial.verdict for trial in trials)))
    return describe_loss(lost) if lost else ""


def worst_finding(trials: Sequence[ReportedTrial]) -> str:
    """Return the worst problem that the outage and the loss don't show, in a few words; empty if there is none."""
    dual_s = max((trial.verdict.safety.dual_primary_s or 0.0 for trial in trials), default=0.0)
    if dual_s:
        return f"two primaries for {seconds(dual_s)}"
    _, finding = min(
        (found for trial in trials for found in _rank(trial)), key=lambda found: found[0], default=(0, "")
    )
    return shorten(clean(re.split(r"; ", finding)[0]), LONGEST, placeholder=" …")


def _rank(trial: ReportedTrial) -> Iterator[tuple[int, str]]:
    """Yield (rank, text) for each problem of a trial that a headline may name; the lowest rank is the worst.

    The ranks are 1 harm to data, 2 an aborted trial, 3 a missed RTO or RPO, 4 impaired service, 5 a check that was
    not made.
    """
    ended = trial.recorded.ended
    if ended and ended.problem and not ended.interrupted:
        yield 2, ended.problem
    for check in trial.verdict.checks:
        if not check.is_problem or check.name in ALWAYS_STATED:
            continue
        if is_consequence(trial, check):
            continue
        if check.outcome == "not checked":
            if trial.verdict.commits.lost is not None:  # otherwise the headline says that nothing was counted
                yield 5, check.detail
        elif check.name in {RTO, RPO}:
            yield 3, f"{check.name} missed"
        else:
            yield 4 if check.name in OF_SERVICE else 1, check.detail


def is_consequence(trial: ReportedTrial, check: CheckResult) -> bool:
    """Whether a check fails only because the application has failed in a way that is reported anyway."""
    record = trial.recorded
    return check.name == TRAFFIC and (record.application_timed_out or bool(record.ended and record.ended.problem))


def describe_data(trials: Sequence[ReportedTrial]) -> str:
    """Return a headline's clause on the ``--keys`` check of the application's rows.

    It is empty if the check did not pass, because the problems then say so, or if several trials made the check.
    """
    checks = [check for trial in trials for check in trial.verdict.checks if check.name == KEYS]
    if not checks:
        return "application's data not checked"
    return checks[0].detail if len(checks) == 1 and checks[0].outcome == "kept" else ""


def slowest_application(trials: Sequence[ReportedTrial]) -> ReportedTrial | None:
    """Return the trial in which the application was down for longest; None if no trial had an application."""
    ranked = [
        (
            (math.inf if figures.outage_s is None else figures.outage_s, trial.verdict.recovery.database_s or 0.0),
            trial,
        )
        for trial in trials
        if (figures := trial.verdict.application)
    ]
    return max(ranked, key=lambda pair: pair[0])[1] if ranked else None


def application_outcome(verdict: Verdict) -> str:
    """Return the application's longest outage as a table cell."""
    figures = verdict.application
    if figures is None:
        return ""
    if figures.outage_s is None:
        return "never back" if figures.started else "never worked"
    return seconds(figures.outage_s) if figures.outage_s else "no outage"


def compare_with_database(verdict: Verdict) -> str:
    """Return when the database and the application were back: ``database back after 2.3 s; application never``."""
    database_s, figures = verdict.recovery.database_s, verdict.application
    if database_s:
        database = f"database back after {seconds(database_s)}"
    else:
        database = "database never back" if database_s is None else "database without an outage"
    if database_s and figures and figures.started and figures.outage_s != 0:
        return (
            f"{database}; application {'never' if figures.outage_s is None else f'after {seconds(figures.outage_s)}'}"
        )
    return f"{database}; {describe_application(verdict)}"


def describe_application(verdict: Verdict) -> str:
    """Return a headline's clause on the user's application in a trial, such as "application back after 2.3 s"."""
    outage_s = verdict.application.outage_s if verdict.application else 0.0
    if outage_s is None:
        return f"application {application_outcome(verdict)}"
    return f"application back after {seconds(outage_s)}" if outage_s else "application without an outage"


def describe_loss(lost: int | None, kind: str = "acknowledged") -> str:
    """Return how many acknowledged commits were lost; None means that they weren't counted."""
    if lost is None:
        return "not all commits were counted"
    return f"{count(lost) if lost else 'no'} {kind} commit{'s' if lost > 1 else ''} lost"
