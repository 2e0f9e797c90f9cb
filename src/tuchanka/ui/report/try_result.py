"""The last lines of ``tuchanka try``: details, one verdict, and the table of several faults. Pure."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from textwrap import wrap

from tuchanka.measure.analysis.application import find_last_error
from tuchanka.measure.events.drill import NOT_TESTED
from tuchanka.measure.session.trials import WATCHED
from tuchanka.ui.report.drill import list_advice, list_caveats
from tuchanka.ui.report.findings import (
    application_outcome,
    compare_with_database,
    describe_data,
    describe_loss,
    is_consequence,
)
from tuchanka.ui.report.runs import ReportedTrial
from tuchanka.ui.report.wording import clean, seconds

ROW = "{:<19}{:<8}{:<12}"


@dataclass(frozen=True, slots=True)
class TrialResult:
    """A trial of a fault. It ``has_check`` if the user has passed ``--check``."""

    fault: str
    trial: ReportedTrial
    is_applicable: bool = True
    has_check: bool = False

    @property
    def has_passed(self) -> bool:
        """Whether the trial has found no problem."""
        return self.trial.verdict.recovered

    @property
    def was_injected(self) -> bool:
        """Whether the application has worked until the fault."""
        return self.trial.verdict.subject.fault != WATCHED


def list_details(result: TrialResult) -> list[str]:
    """Return the application's last error if the trial has failed, the advice, and the caveats."""
    if not result.was_injected:
        return []
    figures = result.trial.verdict.application
    errors = [find_last_error(figures.errors)] if figures and figures.errors and not result.has_passed else []
    groups = {"last error": errors, "hint": list_advice(result.trial), "note": list_caveats(result.trial)}
    return [f"{label}: {clean(text)}" for label, texts in groups.items() for text in texts]


def format_verdict(result: TrialResult) -> str:
    """Return PASS or FAIL, and the reason."""
    verdict = result.trial.verdict
    if not result.has_passed:
        return f"FAIL: {_describe_problems(result)}"
    outage = compare_with_database(verdict)
    if verdict.application is None:
        outage = outage.partition(";")[0] + ("; the command succeeded" if result.trial.recorded.connections else "")
    return f"PASS: {outage}; {_describe_data(result)}"


def format_table(results: Sequence[TrialResult], width: int) -> list[str]:
    """Return a row for each fault, with the application's outage, or else the database's."""
    lines = [ROW.format("fault", "result", "outage") + "reason"]
    for result in results:
        verdict = result.trial.verdict
        word, reason = ("pass", _describe_data(result)) if result.has_passed else ("fail", _describe_problems(result))
        outage = application_outcome(verdict) or seconds(verdict.recovery.database_s)
        if not result.is_applicable:
            word, outage, reason = "skip", "", re.split(r"[,;]", reason)[0]
        start = ROW.format(result.fault, word, outage if result.was_injected else "")
        lines += wrap(reason, max(width, 60), initial_indent=start, subsequent_indent=" " * len(start))
    return lines


def format_total(results: Sequence[TrialResult]) -> str:
    """Return the verdict on several faults."""
    skipped = ", ".join(result.fault for result in results if not result.is_applicable)
    results = [result for result in results if result.is_applicable]
    if not results[-1].was_injected:
        return f"FAIL: {NOT_TESTED}: the trials were stopped by a problem before the fault"
    if failed := [result.fault for result in results if not result.has_passed]:
        return f"FAIL: {len(failed)} of {len(results)} faults: {', '.join(failed)}"
    return f"PASS: no problem in {len(results)} faults" + (f"; {NOT_TESTED}: {skipped}" if skipped else "")


def _describe_problems(result: TrialResult) -> str:
    trial = result.trial
    implied = {check.detail for check in trial.verdict.checks if is_consequence(trial, check)}
    problems = [problem for problem in trial.verdict.problems if problem not in implied]
    return clean("; ".join(problems if result.was_injected else problems[:1]))


def _describe_data(result: TrialResult) -> str:
    record = result.trial.recorded
    if record.connections is None:
        return describe_loss(result.trial.verdict.commits.lost)
    if record.keys:
        return clean(describe_data([result.trial]))
    if result.has_check:
        return "--check succeeded; keys not checked (--keys)"
    return f"{describe_data([result.trial])} ({'--keys' if result.trial.verdict.application else '--check'})"
