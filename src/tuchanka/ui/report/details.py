"""Every figure of one trial, each with its remark, and the few that sum up a report. Pure."""

from collections.abc import Sequence
from statistics import median
from typing import Any

from tuchanka.measure.analysis.checks.catalogue import NO_END
from tuchanka.measure.analysis.commits import LoadFigures
from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.measure.events.journal import Fencing
from tuchanka.ui.report.findings import application_outcome
from tuchanka.ui.report.groups import may_still_be
from tuchanka.ui.report.runs import Report
from tuchanka.ui.report.tables import load_in_short
from tuchanka.ui.report.wording import (
    NONE,
    Figure,
    choose_tone,
    clean,
    count,
    count_results,
    describe_result,
    never,
    seconds,
    signed,
    why_no_reaction,
    why_no_read_reaction,
)


def details(verdict: Verdict) -> list[Figure]:
    """Return all measured figures of a trial (outages, commits, safety, recovery) as the rows of its detail table."""
    service, commits, safety = verdict.service, verdict.commits, verdict.safety
    has_reads = service.oldest_read_s is not None
    figures = [
        Figure("Write outage", seconds(service.reaction_s), why_no_reaction(verdict) or _longer(verdict)),
        Figure(
            "Read outage",
            seconds(service.read_reaction_s),
            why_no_read_reaction(verdict)
            or ", ".join(f"{vip}: {seconds(value)}" for vip, value in service.read_reactions.items()),
        ),
        Figure("Commits acknowledged", count(commits.acknowledged), _uncounted(verdict)),
        Figure(
            "of these, lost",
            count(commits.lost),
            _describe_lost(verdict),
            tone="bad" if commits.lost or commits.lost is None else "good",
        ),
        Figure(
            "Commits unclear",
            count(commits.indeterminate),
            "sent, and never answered" + _there(commits.indeterminate_survived),
        ),
        Figure(
            "Commits warned of",
            count(commits.warned),
            "acknowledged with a warning, and possibly stored only on the primary" + _there(commits.warned_survived),
            tone="bad" if commits.warned else "",
        ),
        Figure(
            "Commits refused",
            count(commits.refused),
            (
                f"the server refused or was unreachable; immediately for {seconds(service.refused_s)}, and after a "
                f"wait for {seconds(service.hanging_s)}"
            ),
        ),
        Figure(
            "Two primaries at once",
            never(safety.dual_primary_s),
            "the nodes' roles were not probed" if safety.dual_primary_s is None else "as reported by the nodes",
            tone="bad" if safety.dual_primary_s or safety.dual_primary_s is None else "good",
        ),
        _describe_margin(verdict),
        Figure(
            "One address on two nodes",
            never(safety.vip_shared_s),
            "",
            tone="bad" if safety.vip_shared_s else "",
        ),
        Figure(
            "Redundancy gone",
            seconds(verdict.restoration.redundancy_s),
            "from the fault until every standby was streaming again",
        ),
        *(
            [Figure("Running alone", never(alone_s), "commits were acknowledged without a synchronous standby")]
            if (alone_s := verdict.restoration.alone_s) is not None
            else []
        ),
        Figure("Healthy again", seconds(verdict.restoration.restored_s), _describe_restore(verdict)),
        Figure(
            "Reads failed / stale",
            f"{count(service.failed_reads)} / {count(service.stale_reads)}" if has_reads else count(None),
            "" if service.oldest_read_s is None else f"oldest answer {seconds(service.oldest_read_s)} old",
        ),
    ]
    if service.later_failed_reads or service.later_stale_reads:
        value = f"{count(service.later_failed_reads)} / {count(service.later_stale_reads)}"
        figures.append(Figure("Reads failed / stale during the repair", value, later_reads(verdict)))
    if verdict.application:
        last_error = "".join(f"last error: {error}" for error in verdict.application.errors[:1])
        tone = "" if verdict.application.recovered else "bad"
        figures.insert(1, Figure("Application outage", application_outcome(verdict), last_error, tone))
    figures += _load(verdict.load) if verdict.load else []
    figures += [_fenced(one) for one in verdict.fencing]
    if service.reads_back:
        figures.append(
            Figure("Reads went back", f"{count(service.reads_back)} times", "an older row than the read before")
        )
    if service.later_outages:
        longest = f"the longest {_until(service.later_away_s)}"
        figures.append(Figure("Outages during the repair", count(service.later_outages), longest, tone="bad"))
    late = f"{count(verdict.recording.recorder_late)} times late" if verdict.recording.recorder_late else "never late"
    figures.append(
        Figure(
            "The recorder itself",
            late,
            "" if verdict.recording.blind_s is None else f"longest pause {seconds(verdict.recording.blind_s)}",
        )
    )
    if not verdict.is_complete:  # the usual reasons for a missing figure presume a whole trial
        figures = [Figure(figure.name, NONE, NO_END) if figure.value == NONE else figure for figure in figures]
    return [Figure(one.name, one.value, clean(one.remark), one.tone) for one in figures]


def later_reads(verdict: Verdict) -> str:
    """Describe how long standby reads were stale or failed during the repair after a fault; empty if never."""
    away_s = verdict.service.later_reads_away_s
    return "" if away_s == 0 else f"no fresh read {_until(away_s)} during the repair"


def _until(away_s: float | None) -> str:
    """Phrase an outage's length as "for 2.0 s", or as "to the end" if it never ended (None)."""
    return "to the end" if away_s is None else f"for {seconds(away_s)}"


def _load(load: LoadFigures) -> list[Figure]:
    """Return a trial's figures of the background load: throughput and latency around the fault, and lost commits."""
    within = "acknowledged commits per second, and 99th percentile latency"
    return [
        Figure("Load before the fault", load_in_short(load.before), within),
        Figure("Load during the fault", load_in_short(load.during), f"until the service was stable again; {within}"),
        Figure("Load during the repair", load_in_short(load.after), within),
        Figure(
            "Commits of the load, lost",
            f"{count(load.lost)} of {count(load.acknowledged)}",
            "the commits were not counted"
            if load.lost is None
            else f"{count(load.indeterminate)} unclear{_there(load.indeterminate_survived)}; "
            f"{count(load.refused)} refused",
            tone="good" if load.lost == 0 else "bad",
        ),
    ]


def _fenced(one: Fencing) -> Figure:
    """Return a report's figure for one fencing: who fenced which node, the method, the duration, any failure."""
    name = f"{one.target} fenced by {one.by}"
    asked = f"by {one.how or 'an unknown method'}, requested {seconds(one.requested)} after the fault"
    remark = f"{asked}; {one.words}" if one.words else asked
    if one.ended is None:
        return Figure(name, "never done", remark, tone="bad")
    if not one.well:
        return Figure(name, "failed", remark, tone="bad")
    return Figure(name, f"after {seconds(one.seconds)}", remark)


def _describe_lost(verdict: Verdict) -> str:
    """Return the remark on a trial's lost commits: the lost test writes' sequence numbers, or why none are listed."""
    if verdict.commits.lost is None:
        return "the commits were never counted"
    if not verdict.commits.lost:
        return "all were found afterwards"
    ranges = (str(low) if low == high else f"{low}{NONE}{high}" for low, high in verdict.commits.lost_ranges)
    return f"test writes {', '.join(ranges)}"


def _describe_restore(verdict: Verdict) -> str:
    """Return from when the restore's time counts, or why there is none."""
    if verdict.restoration.restored_s is not None:
        return "from the restore's start"
    return "never healthy after the restore" if verdict.restoration.began else "nothing was restored"


def _there(survived: int | None) -> str:
    """Return a remark's suffix on how many doubtful commits were later found in the database; empty if unknown."""
    return "" if survived is None else f"; {survived} were committed"


def _longer(verdict: Verdict) -> str:
    """Return a write outage's remark: the time from the first failed write, if much shorter, and the prediction."""
    predicted = "" if verdict.predicted_s is None else f"{seconds(verdict.predicted_s)} predicted"
    return ", ".join(filter(None, (verdict.service.noticed_late, predicted)))


def _uncounted(verdict: Verdict) -> str:
    """Return a remark on the acknowledged commits that came after the check for lost commits; empty if none."""
    if not verdict.commits.uncounted:
        return ""
    return f"{count(verdict.commits.uncounted)} of them after the count, while the cluster was repaired"


def _describe_margin(verdict: Verdict) -> Figure:
    """Return the time between the old primary and the new primary, with its bounds if they are known."""
    name, safety = "Margin between the primaries", verdict.safety
    if safety.margin_s is None:
        return Figure(name, NONE, "the primary did not change")
    remark = "from the old primary's last sighting to the new primary's first"
    if safety.margin_least_s is not None and safety.margin_most_s is not None:
        remark += f"; between {signed(safety.margin_least_s)} and {signed(safety.margin_most_s)}"
    return Figure(name, signed(safety.margin_s), remark)


# The summary for people in a hurry: few figures.


def key_figures(report: Report, totals: dict[str, Any]) -> list[Figure]:
    """Return the figures below a report's headline: read outage, lost commits, two primaries, and the result.

    ``totals`` is the result of ``summary.totals``.
    """
    verdicts = report.verdicts
    single = verdicts[0] if len(verdicts) == 1 else None
    lost, dual = totals["lost"], totals["dual_primary_s"]
    judged = sum(trial.commits.acknowledged - trial.commits.uncounted for trial in verdicts)
    alike = len({(trial.subject.cluster, trial.subject.fault, trial.subject.target_role) for trial in verdicts}) == 1
    return [
        _reaction(
            "read outage",
            [trial.service.read_reaction_s for trial in verdicts],
            _of_reads(single) if single else "",
            alike=alike,
        ),
        Figure(
            "acknowledged commits lost",
            f"{NONE} of {count(judged)}" if lost is None else f"{count(int(lost))} of {count(judged)}",
            "not every trial's commits were counted" if lost is None else _no_proof(lost, len(verdicts)),
            tone=_rate_harm(lost),
        ),
        *([_of_load(totals["load"])] if totals["load"] else []),
        Figure(
            "two primaries at once",
            never(dual),
            "the roles were not observed throughout" if dual is None else "as reported by the nodes",
            tone=_rate_harm(dual),
        ),
        _describe_result(report),
    ]


def _rate_harm(amount: float | None) -> str:
    """Return the colour class for lost commits or split-brain seconds: "good" if 0, "unknown" if None, else "bad"."""
    if amount is None:
        return "unknown"
    return "bad" if amount else "good"


def _describe_result(report: Report) -> Figure:
    """Return the result of the only trial, or how many of several have passed; an incomplete run is never good."""
    verdicts, tone = report.verdicts, choose_tone(report.result)
    if report.result == "incomplete":
        return Figure("result", report.result, "; ".join(run.gap for run in report.runs if run.gap), tone)
    if verdicts[1:]:
        passed = sum(verdict.recovered for verdict in verdicts)
        return Figure("passed", f"{passed} of {len(verdicts)}", count_results(verdicts), tone)
    restoration, remark = verdicts[0].restoration, ""
    if restoration.restored_s is not None:
        since = "fault ended, without a command" if restoration.unattended else "restore began"
        remark = f"healthy {seconds(restoration.restored_s)} after the {since}"
    word, _, rest = describe_result(verdicts[0].result).partition(" ")
    return Figure(rest or "result", word, remark, tone)


def _of_reads(verdict: Verdict) -> str:
    """Return the remark on a trial's read outage: its source or why it is absent, and any outage in the repair."""
    later = later_reads(verdict)
    return (why_no_read_reaction(verdict) or "the slowest standby VIP") + (f"; {later}" if later else "")


def _of_load(load: dict[str, int | None]) -> Figure:
    """Return the report's figure of the background load's lost commits, from its totals over all trials."""
    lost = load["lost"]
    remark = "the commits were not counted in every trial" if lost is None else ""
    value = f"{count(lost)} of {count(load['acknowledged'])}"
    return Figure("acknowledged commits of the load lost", value, remark, _rate_harm(lost))


def _no_proof(lost: float, trials: int) -> str:
    """If several trials lost no commit, return a caveat with the 95 % bound on the share that might; else ""."""
    if lost or trials == 1:
        return ""
    return f"in none of {trials} trials: up to {100 * may_still_be(trials):.0f} % of such trials may still lose some"


def _reaction(name: str, values: Sequence[float | None], remark: str, *, alike: bool) -> Figure:
    """Summarize the trials' outages, in seconds, as the report's figure ``name``; None values are ignored.

    This is the median if all trials are ``alike`` (same cluster, fault and role), and otherwise the longest.
    ``remark`` is used for a single trial, or if there is no value.
    """
    known = [value for value in values if value is not None]
    if not known:
        return Figure(name, NONE, remark or f"no {name} was measured")
    if len(values) == 1:
        return Figure(name, seconds(known[0]), remark)
    if alike:
        return Figure(name, seconds(median(known)), f"median; the worst {seconds(max(known))}")
    return Figure(f"longest {name}", seconds(max(known)), "over all kinds of trial")
