"""``summary.json``: every trial's figures, and their totals. Pure."""

import math
from collections.abc import Callable, Sequence
from dataclasses import asdict
from statistics import median
from typing import Any

from tuchanka.measure.analysis.checks import OUTCOMES
from tuchanka.measure.analysis.commits import LoadFigures
from tuchanka.measure.analysis.verdict import Verdict, sum_phases
from tuchanka.measure.events.drill import DrillStarted
from tuchanka.ui.report.compare import Difference, differences, helper_gains
from tuchanka.ui.report.groups import Group, Spread, groups_of
from tuchanka.ui.report.runs import Report

# Times are measured to a millisecond or so; more digits would only look exact.
DIGITS = 3


def summarise(verdicts: Sequence[Verdict]) -> dict[str, Any]:
    """Return the summary, ready for JSON: ``{"trials": [...], "totals": {...}}``.

    Seconds are rounded to the millisecond.
    """
    trials = [_trial(one) for one in verdicts]
    anatomy = [asdict(one) for one in sum_phases(verdicts)]
    summary: dict[str, Any] = _rounded({"trials": trials, "totals": totals(verdicts) | {"anatomy": anatomy}})
    return summary


def _trial(verdict: Verdict) -> dict[str, Any]:
    """Return the figures of a trial, without their groups: the keys of a trial are a contract with other programs."""
    anatomy, application = verdict.anatomy, verdict.application
    return {
        **asdict(verdict.subject),
        **asdict(verdict.service),
        **asdict(verdict.commits),
        **asdict(verdict.safety),
        "restored_s": verdict.restoration.restored_s,
        "redundancy_s": verdict.restoration.redundancy_s,
        "alone_s": verdict.restoration.alone_s,
        "unattended": verdict.restoration.unattended,
        **asdict(verdict.recording),
        "load": None if verdict.load is None else asdict(verdict.load),
        "habits": [asdict(habit) for habit in verdict.habits],
        "application": asdict(application) | {"recovered": application.recovered} if application else None,
        "outage_s": verdict.recovery.outage_s,
        "lost_s": verdict.recovery.lost_s,
        "recovered": verdict.recovered,
        "result": verdict.result,
        "predicted_s": verdict.predicted_s,
        "predicted": verdict.predicted,
        "phases": anatomy.seconds,
        "phases_at": anatomy.at,
        "points": anatomy.points,
        "fencing": [asdict(one) | {"seconds": one.seconds} for one in verdict.fencing],
        "checks": [asdict(check) for check in verdict.checks],
        "problems": list(verdict.problems),
        "problem": verdict.problem,
    }


def totals(verdicts: Sequence[Verdict]) -> dict[str, Any]:
    """Return the totals over the trials.

    ``lost`` is None where one trial's loss is unknown, and ``dual_primary_s`` where one trial's nodes were never
    asked: a sum over the others would look like an answer.
    """
    reactions = [one.service.reaction_s for one in verdicts if one.service.reaction_s is not None]
    read_reactions = [one.service.read_reaction_s for one in verdicts if one.service.read_reaction_s is not None]
    redundancies = [one.restoration.redundancy_s for one in verdicts if one.restoration.redundancy_s is not None]
    recovered = sum(1 for one in verdicts if one.recovered)
    return {
        "trials": len(verdicts),
        "recovered": recovered,
        "failed": len(verdicts) - recovered,
        "reaction_median_s": median(reactions) if reactions else None,
        "reaction_max_s": max(reactions, default=None),
        "read_reaction_median_s": median(read_reactions) if read_reactions else None,
        "read_reaction_max_s": max(read_reactions, default=None),
        "acknowledged": sum(one.commits.acknowledged for one in verdicts),
        "lost": _all_or_none([one.commits.lost for one in verdicts], sum),
        "outage_max_s": _all_or_none([one.recovery.outage_s for one in verdicts], max),
        "lost_max_s": _all_or_none([one.recovery.lost_s for one in verdicts], max),
        "warned": sum(one.commits.warned for one in verdicts),
        "indeterminate": sum(one.commits.indeterminate for one in verdicts),
        "refused": sum(one.commits.refused for one in verdicts),
        "load": load_totals([one.load for one in verdicts if one.load]),
        "dual_primary_s": _all_or_none([one.safety.dual_primary_s for one in verdicts], max),
        "recorder_late": sum(one.recording.recorder_late for one in verdicts),
        "checks": _checks(verdicts),
        "margin_min_s": min(
            (one.safety.margin_s for one in verdicts if one.safety.margin_s is not None), default=None
        ),
        "vip_shared_s": _all_or_none([one.safety.vip_shared_s for one in verdicts], max),
        "redundancy_median_s": median(redundancies) if redundancies else None,
    }


def load_totals(loads: Sequence[LoadFigures]) -> dict[str, Any] | None:
    """Return what became of the load's commits in all trials; None where none had a load."""
    if not loads:
        return None
    return {
        "acknowledged": sum(one.acknowledged for one in loads),
        "lost": _all_or_none([one.lost for one in loads], sum),
        "warned": sum(one.warned for one in loads),
        "indeterminate": sum(one.indeterminate for one in loads),
        "refused": sum(one.refused for one in loads),
    }


def _checks(verdicts: Sequence[Verdict]) -> dict[str, int]:
    """Count the checks by their outcomes."""
    return {
        outcome: sum(1 for one in verdicts for check in one.checks if check.outcome == outcome)
        for outcome in OUTCOMES
    }


def _all_or_none(values: Sequence[Any], reduce: Callable[[Sequence[Any]], Any]) -> Any:
    return reduce(values) if values and None not in values else None


def _rounded(value: Any) -> Any:
    """Return a value for JSON, with seconds to the millisecond, and with infinity as "never"."""
    if isinstance(value, Spread):
        return _rounded(asdict(value))
    if isinstance(value, float):
        return "never" if math.isinf(value) else round(value, DIGITS)
    if isinstance(value, dict):
        return {key: _rounded(one) for key, one in value.items()}
    if isinstance(value, list | tuple):
        return [_rounded(one) for one in value]
    return value


def summary(report: Report) -> dict[str, Any]:
    """Return the summary, ready for JSON: the trials and totals, and what many trials show together."""
    told: dict[str, Any] = {"result": report.result, "incomplete": report.incomplete} | summarise(report.verdicts)
    for values, trial in zip(told["trials"], report.trials, strict=True):
        if trial.run:
            values |= {"run": trial.run, "trial_of_run": trial.own}
    drills = dict.fromkeys((trial.recorded.drill, run.wall_offset_s) for run in report.runs for trial in run.trials)
    told["drills"] = [_drill(drill, offset_s) for drill, offset_s in drills if drill]
    told["groups"] = [_group(group) for group in groups_of(report)]
    if report.compare:
        told["helpers"] = [asdict(one) for one in helper_gains(report)]
        told["differences"] = [_difference(one) for one in differences(report)]
    return told


def _drill(drill: DrillStarted, wall_offset_s: float) -> dict[str, Any]:
    """Return who ran a drill, its objectives, and when it started in seconds since 1970."""
    values = drill.values()
    return {"started": round(values.pop("t") + wall_offset_s, DIGITS), **values}


def _group(group: Group) -> dict[str, Any]:
    """Return a group for ``summary.json``; infinity, which JSON doesn't have, is "never"."""
    return {
        "cluster": group.key.cluster,
        "fault": group.key.fault,
        "target_role": group.key.role,
        **({"run": group.key.run} if group.key.run else {}),
        "trials": len(group.trials),
        "failed": group.failed,
        "lost": group.lost,
        "acknowledged": group.judged,
        "predicted_s": group.predicted_s,
        "reaction_s": _rounded(group.write_spread),
        "read_reaction_s": _rounded(group.read_spread),
    }


def _difference(one: Difference) -> dict[str, Any]:
    """Return a difference for ``summary.json``."""
    return {
        "cluster": one.key.cluster,
        "fault": one.key.fault,
        "target_role": one.key.role,
        "run": one.key.run,
        "before": _rounded(one.before_spread),
        "after": _rounded(one.after_spread),
        "change_s": _rounded(one.change),
        "ratio": _rounded(one.ratio),
        "interval": _rounded(one.interval),
        "meaning": one.meaning,
    }
