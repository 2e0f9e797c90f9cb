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
    """Return a trial's entry of ``summary.json``, mostly as flat keys; other programs rely on these keys."""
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
        "fencing": [asdict(fencing) | {"seconds": fencing.seconds} for fencing in verdict.fencing],
        "checks": [asdict(check) for check in verdict.checks],
        "problems": list(verdict.problems),
        "problem": verdict.problem,
    }


def totals(verdicts: Sequence[Verdict]) -> dict[str, Any]:
    """Return the totals over the trials.

    ``lost`` is None where one trial's loss is unknown, and ``dual_primary_s`` where one trial's nodes were never
    asked: a sum over the others would look like an answer.
    """
    reactions = [verdict.service.reaction_s for verdict in verdicts if verdict.service.reaction_s is not None]
    read_reactions = [
        verdict.service.read_reaction_s for verdict in verdicts if verdict.service.read_reaction_s is not None
    ]
    redundancies = [
        verdict.restoration.redundancy_s for verdict in verdicts if verdict.restoration.redundancy_s is not None
    ]
    recovered = sum(1 for verdict in verdicts if verdict.recovered)
    return {
        "trials": len(verdicts),
        "recovered": recovered,
        "failed": len(verdicts) - recovered,
        "reaction_median_s": median(reactions) if reactions else None,
        "reaction_max_s": max(reactions, default=None),
        "read_reaction_median_s": median(read_reactions) if read_reactions else None,
        "read_reaction_max_s": max(read_reactions, default=None),
        "acknowledged": sum(verdict.commits.acknowledged for verdict in verdicts),
        "lost": _all_or_none([verdict.commits.lost for verdict in verdicts], sum),
        "outage_max_s": _all_or_none([verdict.recovery.outage_s for verdict in verdicts], max),
        "lost_max_s": _all_or_none([verdict.recovery.lost_s for verdict in verdicts], max),
        "warned": sum(verdict.commits.warned for verdict in verdicts),
        "indeterminate": sum(verdict.commits.indeterminate for verdict in verdicts),
        "refused": sum(verdict.commits.refused for verdict in verdicts),
        "load": load_totals([verdict.load for verdict in verdicts if verdict.load]),
        "dual_primary_s": _all_or_none([verdict.safety.dual_primary_s for verdict in verdicts], max),
        "recorder_late": sum(verdict.recording.recorder_late for verdict in verdicts),
        "checks": _checks(verdicts),
        "margin_min_s": min(
            (verdict.safety.margin_s for verdict in verdicts if verdict.safety.margin_s is not None), default=None
        ),
        "vip_shared_s": _all_or_none([verdict.safety.vip_shared_s for verdict in verdicts], max),
        "redundancy_median_s": median(redundancies) if redundancies else None,
    }


def load_totals(loads: Sequence[LoadFigures]) -> dict[str, Any] | None:
    """Return the background load's commits in all trials, summed by outcome; None if no trial had a load."""
    if not loads:
        return None
    return {
        "acknowledged": sum(load.acknowledged for load in loads),
        "lost": _all_or_none([load.lost for load in loads], sum),
        "warned": sum(load.warned for load in loads),
        "indeterminate": sum(load.indeterminate for load in loads),
        "refused": sum(load.refused for load in loads),
    }


def _checks(verdicts: Sequence[Verdict]) -> dict[str, int]:
    return {
        outcome: sum(1 for verdict in verdicts for check in verdict.checks if check.outcome == outcome)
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
    """Return the content of ``summary.json``: result, trials, totals, drills, groups, and any comparison of runs."""
    content: dict[str, Any] = {"result": report.result, "incomplete": report.incomplete} | summarise(report.verdicts)
    for values, trial in zip(content["trials"], report.trials, strict=True):
        if trial.run:
            values |= {"run": trial.run, "trial_of_run": trial.own}
    drills = dict.fromkeys((trial.recorded.drill, run.wall_offset_s) for run in report.runs for trial in run.trials)
    content["drills"] = [_drill(drill, offset_s) for drill, offset_s in drills if drill]
    content["groups"] = [_group(group) for group in groups_of(report)]
    if report.compare:
        content["helpers"] = [asdict(entry) for entry in helper_gains(report)]
        content["differences"] = [_difference(entry) for entry in differences(report)]
    return content


def _drill(drill: DrillStarted, wall_offset_s: float) -> dict[str, Any]:
    """Return who ran a drill, its objectives, and when it started in seconds since 1970."""
    values = drill.values()
    return {"started": round(values.pop("t") + wall_offset_s, DIGITS), **values}


def _group(group: Group) -> dict[str, Any]:
    """Return the ``summary.json`` entry of trials with the same cluster, fault and role; infinity becomes "never"."""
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
    """Return the ``summary.json`` entry that compares the write outages of one group of trials in two runs."""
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
