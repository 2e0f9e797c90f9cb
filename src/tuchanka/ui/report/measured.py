"""What ``tuchanka measure`` saw of the user's PostgreSQL: its outages, in the words that the terminal had. Pure.

There are no planned trials, and no journal tells of phases. So the page shows each outage, and what clients met.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from markupsafe import Markup

from tuchanka.measure.analysis.outages import outages, waits
from tuchanka.ui.report.charts.timeline import timeline
from tuchanka.ui.report.runs import Report, ReportedTrial, Run
from tuchanka.ui.report.transactions import Transactions, transactions
from tuchanka.ui.report.wording import NONE, clean, count, seconds

HEAD = ("outage (UTC)", "what", "length", "refused", "waiting", "lost", "unclear", "primary before")
MEANS: Mapping[str, str] = {
    "length": "from the first failed write until the next acknowledged write",
    "refused": "how long writes were refused immediately",
    "waiting": "how long clients waited, including writes that succeeded in the end",
    "lost": "acknowledged commits that are missing afterwards",
    "unclear": "commits that got no answer, and may or may not have been applied",
}
"""An outcome in a history, and what people read."""


@dataclass(frozen=True, slots=True)
class Away:
    """One outage: the cells of its row, as in ``HEAD``, how long it was (None: it isn't over), and its chart."""

    cells: tuple[str, ...]
    length_s: float | None
    lost: int | None
    chart: Markup | None


@dataclass(frozen=True, slots=True)
class Measured:
    """All of it: the outages in order of time, every commit by what became of it, and what isn't as it should be."""

    aways: tuple[Away, ...]
    commits: tuple[tuple[str, str], ...]
    problems: tuple[str, ...]
    headline: str
    transactions: tuple[Transactions, ...] = ()


def is_measured(report: Report) -> bool:
    """Whether all of it is of clusters that were measured by their connection string."""
    own = not report.compare and not report.other_systems
    return own and bool(report.trials) and all(run.started and not run.started.provider for run in report.runs)


def measured(report: Report) -> Measured:
    """Return what is shown."""
    aways = tuple(one for run in report.runs for trial in run.trials for one in _aways(run, trial))
    commits = [one.commits for one in report.verdicts]
    lost = None if any(one.lost is None for one in commits) else sum(one.lost or 0 for one in commits)
    return Measured(
        aways,
        (
            ("acknowledged", count(sum(one.acknowledged for one in commits))),
            ("lost", "unknown: no primary could be queried" if lost is None else count(lost)),
            ("unclear", count(sum(one.indeterminate for one in commits))),
            ("refused", count(sum(one.refused for one in commits))),
        ),
        tuple(dict.fromkeys(clean(problem) for one in report.verdicts for problem in one.problems)),
        _headline(aways, lost),
        tuple(one for trial in report.trials for one in transactions(trial.recorded.transactions)),
    )


def _headline(aways: tuple[Away, ...], lost: int | None) -> str:
    """Return the outcome in one sentence."""
    over = [one.length_s for one in aways if one.length_s is not None]
    told = f"{len(aways) or 'No'} outage{'' if len(aways) == 1 else 's'}"
    if len(over) == 1 and len(aways) == 1:
        told += f" of {seconds(over[0])}"
    elif over:
        told += f", {seconds(sum(over))} in all, the longest {seconds(max(over))}"
    told += ", one isn't over" if len(over) < len(aways) else ""
    if lost is None:
        return f"{told}; not all commits were counted"
    return f"{told}; {count(lost) if lost else 'no'} acknowledged commit{'s' if lost > 1 else ''} lost"


def _aways(run: Run, trial: ReportedTrial) -> Iterator[Away]:
    """Yield the outages of a trial; its chart stands at the first."""
    writes, subject = trial.recorded.writes, trial.verdict.subject
    every = outages(writes)
    chart = timeline(trial.recorded, trial.verdict) if every else None
    since = 0
    for one in every:
        length = None if one.over is None else one.over - one.began
        refused = waits(writes, (one,)).refused_s
        lost = _lost(trial, since, None if one is every[-1] else one.last)
        since = one.last + 1
        waited = (one.known if one.over is None else one.over) - one.began - refused
        cells = (
            f"{_clock(run, one.began)}{NONE}{'' if one.over is None else _clock(run, one.over)}",
            subject.fault,
            "not over" if length is None else seconds(length),
            seconds(refused),
            seconds(max(0.0, waited)),
            "?" if lost is None else count(lost),
            count(
                sum(1 for write in writes if one.first <= write.seq <= one.last and write.outcome == "indeterminate")
            ),
            subject.target,
        )
        yield Away(tuple(map(clean, cells)), length, lost, chart)
        chart = None


def _lost(trial: ReportedTrial, first: int, last: int | None) -> int | None:
    """Return how many of these commits are gone: an outage costs some of those before it."""
    commits = trial.verdict.commits
    if commits.lost is None:
        return None
    return sum(
        max(0, (high if last is None else min(high, last)) - max(low, first) + 1) for low, high in commits.lost_ranges
    )


def _clock(run: Run, t: float) -> str:
    return f"{datetime.fromtimestamp(run.wall_offset_s + t, UTC):%H:%M:%S}"
