"""What ``tuchanka measure`` saw of the user's PostgreSQL: its outages, in the words that the terminal had. Pure.

There are no planned trials, and no journal tells of phases. So the page shows each outage, and what clients met.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from markupsafe import Markup

from tuchanka.measure.analysis.losses import Loss
from tuchanka.measure.analysis.outages import Outage, outages, service_beats, waits
from tuchanka.ui.report.charts.timeline import timeline
from tuchanka.ui.report.findings import (
    compare_with_database,
    describe_application,
    describe_data,
    describe_loss,
    slowest_application,
    worst_finding,
)
from tuchanka.ui.report.nodes import NodeRow, node_rows
from tuchanka.ui.report.runs import Report, ReportedTrial, Run
from tuchanka.ui.report.transactions import Transactions, transactions
from tuchanka.ui.report.wording import NONE, clean, count, seconds, utc

HEAD = ("outage (UTC)", "what", "length", "refused", "waiting", "lost", "unclear", "primary before")
MEANS: Mapping[str, str] = {
    "length": "from the first failed write until the next acknowledged write",
    "refused": "how long writes were refused immediately",
    "waiting": "how long clients waited, including writes that succeeded in the end",
    "lost": "acknowledged commits that were missing after the outage, and not before",
    "unclear": "commits that got no answer, and may or may not have been applied",
}
"""An outcome in a history, and what people read."""


@dataclass(frozen=True, slots=True)
class Away:
    """One outage: the cells of its row, as in ``HEAD``, how long it was (None: it isn't over), and its chart.

    Commits can also be lost although no write has failed; such a row is no outage.
    """

    cells: tuple[str, ...]
    length_s: float | None
    chart: Markup | None
    is_outage: bool = True


@dataclass(frozen=True, slots=True)
class Measured:
    """All of it: the outages in order of time, every commit by what became of it, and what isn't as it should be."""

    aways: tuple[Away, ...]
    commits: tuple[tuple[str, str], ...]
    problems: tuple[str, ...]
    headline: str
    transactions: tuple[Transactions, ...] = ()
    nodes: tuple[NodeRow, ...] = ()


def is_measured(report: Report) -> bool:
    """Whether all runs of the report used only a connection string, as ``measure`` does, and nothing is compared."""
    is_alone = not report.compare and not report.other_systems
    return is_alone and bool(report.trials) and all(run.started and not run.started.provider for run in report.runs)


def measured(report: Report) -> Measured:
    """Return the content of a ``tuchanka measure`` report: outages, commit counts, problems and headline."""
    aways = tuple(away for run in report.runs for away in _aways(run))
    commits = [verdict.commits for verdict in report.verdicts]
    lost = None if any(counts.lost is None for counts in commits) else sum(counts.lost or 0 for counts in commits)
    wrote = not all(service_beats(trial.recorded) and not trial.recorded.writes for trial in report.trials)
    loss = describe_loss(lost)
    if any(trial.recorded.connections or trial.recorded.application_log for trial in report.trials):
        data = describe_data(report.trials)
        loss = data if lost == 0 else f"{describe_loss(lost, 'heartbeat')}; {data}".removesuffix("; ")
    return Measured(
        aways,
        (
            ("acknowledged", count(sum(counts.acknowledged for counts in commits))),
            ("lost", "unknown" if lost is None else count(lost)),
            ("unclear", count(sum(counts.indeterminate for counts in commits))),
            ("refused", count(sum(counts.refused for counts in commits))),
        )
        * wrote,
        tuple(dict.fromkeys(_list_problems(report))),
        _headline(report, [away for away in aways if away.is_outage], loss if wrote else ""),
        tuple(workload for trial in report.trials for workload in transactions(trial.recorded.transactions)),
        tuple(node_rows(report.trials[-1].recorded.probes)),
    )


def _list_problems(report: Report) -> Iterator[str]:
    """Yield each problem; in a report of several runs, with its fault."""
    for verdict in report.verdicts:
        prefix = f"{verdict.subject.fault}: " if report.runs[1:] else ""
        yield from (clean(prefix + problem) for problem in verdict.problems)


def _headline(report: Report, aways: Sequence[Away], loss: str) -> str:
    """Return the one-sentence result of a measurement, from its outages (``aways``) and a clause on lost commits.

    The worst problem comes first; for a simulated failover of ``tuchanka try``, PASS or FAIL precedes it.
    """
    lengths = [away.length_s for away in aways if away.length_s is not None]
    summary = f"{len(aways) or 'no'} outage{'' if len(aways) == 1 else 's'}"
    if len(lengths) == 1 and len(aways) == 1:
        summary += f" of {seconds(lengths[0])}"
    elif lengths:
        summary += f", {seconds(sum(lengths))} in all, the longest {seconds(max(lengths))}"
    summary += ", one without a recorded end" if len(lengths) < len(aways) else ""
    if slowest := slowest_application(report.trials):
        alone = len(aways) == 1 and slowest.verdict.recovery.database_s != 0
        summary = (
            compare_with_database(slowest.verdict) if alone else f"{summary}; {describe_application(slowest.verdict)}"
        )
    sentence = clean("; ".join(filter(None, (report.incomplete, worst_finding(report.trials), summary, loss))))
    is_simulated = all(trial.recorded.drill and trial.recorded.drill.is_simulated for trial in report.trials)
    if is_simulated and report.result != "incomplete":
        return f"{'PASS' if report.result == 'passed' else 'FAIL'}: {sentence}"
    return sentence[0].upper() + sentence[1:]


def _aways(run: Run) -> Iterator[Away]:
    """Yield a row for each outage of a run, and for each loss of commits without an outage, in order of time.

    As in the terminal, an outage is charged with the commits that the first check after it found newly missing.
    """
    losses = sorted((loss for trial in run.trials for loss in trial.recorded.losses), key=lambda loss: loss.t)
    # The last count is recorded for every trial.
    counts = [max(same, key=lambda loss: loss.trial) for _, same in groupby(losses, key=lambda loss: loss.t)]
    rows: list[tuple[float, Away]] = []
    for trial in run.trials:
        trial_outages = outages(service_beats(trial.recorded))
        chart = timeline(trial.recorded, trial.verdict) if trial_outages else None
        for outage in trial_outages:
            loss = next((loss for loss in counts if loss.t >= (outage.over or outage.began)), None)
            counts = [other for other in counts if other is not loss]
            rows.append((outage.began, _outage_row(run, trial, outage, loss, chart)))
            chart = None
    trials = {trial.own: trial for trial in run.trials}
    rows += [(loss.t, _loss_row(run, trials[loss.trial], loss)) for loss in counts if loss.commits]
    yield from (away for _, away in sorted(rows, key=lambda row: row[0]))


def _outage_row(run: Run, trial: ReportedTrial, outage: Outage, loss: Loss | None, chart: Markup | None) -> Away:
    """Return the report's table row for a write outage; ``loss`` has the commits lost in it, None if not counted."""
    writes, subject = service_beats(trial.recorded), trial.verdict.subject
    length = None if outage.over is None else outage.over - outage.began
    refused = waits(writes, (outage,)).refused_s
    waited = (outage.known if outage.over is None else outage.over) - outage.began - refused
    unclear = sum(outage.first <= write.seq <= outage.last and write.outcome == "indeterminate" for write in writes)
    cells = (
        f"{utc(run, outage.began)}{NONE}{'' if outage.over is None else utc(run, outage.over)}",
        subject.fault,
        "no end recorded" if length is None else seconds(length),
        seconds(refused),
        seconds(max(0.0, waited)),
        "?" if loss is None else count(loss.commits),
        count(unclear),
        subject.target,
    )
    return Away(tuple(map(clean, cells)), length, chart)


def _loss_row(run: Run, trial: ReportedTrial, loss: Loss) -> Away:
    """Return a row of the report's outage table for commits that were lost although no write failed."""
    target = clean(trial.verdict.subject.target)
    cells = (utc(run, loss.t), "no write failed", NONE, NONE, NONE, count(loss.commits), "0", target)
    return Away(cells, 0.0, timeline(trial.recorded, trial.verdict), is_outage=False)
