"""Figures in words, the same in every report: numbers with their units, titles, why one is missing. Pure."""

import math
import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from tuchanka.measure.analysis.checks.catalogue import NO_END
from tuchanka.measure.analysis.verdict import Result, Verdict
from tuchanka.ui.report.groups import Spread
from tuchanka.ui.report.runs import Report, Run

NONE = "\N{EN DASH}"


@dataclass(frozen=True, slots=True)
class Figure:
    """One figure to show: what it is, its value with its unit, and a remark (why it is missing, what it means)."""

    name: str
    value: str
    remark: str = ""
    tone: str = ""  # "good", "bad", "unknown", or nothing


def seconds(value: float | None) -> str:
    """Format seconds with 2 decimals below 1 s, 1 below 100 s, else 0; None is a dash, and infinity "never"."""
    if value is None:
        return NONE
    if math.isinf(value):
        return "never"
    if 0 < abs(value) < 1:
        return f"{value:.2f} s"
    return f"{value:.1f} s" if abs(value) < 100 else f"{value:.0f} s"


def latency(value: float) -> str:
    """Return how long an answer took: milliseconds below 1 s."""
    return f"{value * 1000:.0f} ms" if value < 1 else seconds(value)


def signed(value: float) -> str:
    """Format a difference in seconds with its sign; below 0.05 s it is "0.0 s", without a sign."""
    if abs(value) < 0.05:
        return "0.0 s"
    return f"{value:+.1f} s".replace("-", "\N{MINUS SIGN}")


def ratio(value: float | None) -> str:
    """Format a ratio with a multiplication sign: one decimal below 10, none above; a dash for None."""
    if value is None:
        return NONE
    return f"\N{MULTIPLICATION SIGN} {value:.1f}" if value < 10 else f"\N{MULTIPLICATION SIGN} {value:.0f}"


def between(first: float, last: float) -> str:
    """Format a span of seconds relative to the fault as "+1.0 to +2.5 s", or as "at +1.0 s" if both ends agree."""
    begin, end = f"{first:+.1f}", f"{last:+.1f}"
    return (f"at {begin} s" if begin == end else f"{begin} to {end} s").replace("-", "\N{MINUS SIGN}")


def never(value: float | None) -> str:
    """Format how many seconds an unwanted state lasted, such as two primaries; 0 is "never", and None a dash."""
    return "never" if value == 0 else seconds(value)


def count(value: int | None) -> str:
    """Return a whole number, its thousands set apart."""
    return NONE if value is None else f"{value:,}".replace(",", "\u202f")


def reaction(value: float) -> str:
    """Format an outage's length in seconds; 0 is "no outage", and infinity "never back"."""
    return "no outage" if value == 0 else "never back" if math.isinf(value) else seconds(value)


def away(found: Spread | None) -> str:
    """Format the median of a sample of outages, adding "(outage in 2 of 5)" if only some trials had one."""
    if found is None:
        return NONE
    mixed = f" (outage in {found.away} of {found.count})" if 0 < found.away < found.count else ""
    return reaction(found.median) + mixed


def interval(found: Spread | None) -> str:
    """Format the 95 % confidence interval of a sample's median outage; a dash if there was no outage."""
    if found is None or found.worst == 0:
        return NONE
    if found.interval is None:
        return "not enough trials"
    return _range(*found.interval)


def middle(found: Spread | None) -> str:
    """Format the interquartile range of a sample of outages, or below four values its full range; a dash if none."""
    if found is None or found.worst == 0:
        return NONE
    return _range(found.low, found.high) if found.count >= 4 else _range(found.least, found.worst)


def _range(low: float, high: float) -> str:
    first, last = reaction(low), reaction(high)
    return first if first == last else f"{first.removesuffix(' s')} to {last}"


def describe_result(result: Result) -> str:
    """Return a trial's result as people read it."""
    return "recovered but missed an objective" if result == "objective missed" else result


def count_results(verdicts: Iterable[Verdict]) -> str:
    """Return the trials that did not pass, such as "1 failed, 2 incomplete"; empty if all have passed."""
    results = Counter(verdict.result for verdict in verdicts if not verdict.recovered)
    return ", ".join(f"{number} {describe_result(result)}" for result, number in results.items())


def choose_tone(*results: str) -> str:
    """Return the class of the colour for some results: "bad" for an observed failure, else "unknown" or "good"."""
    if {"failed", "objective missed"}.intersection(results):
        return "bad"
    return "unknown" if {"incomplete", "inconclusive"}.intersection(results) else "good"


# Text that any document may hold.

# What neither XML nor HTML may hold; it can come in with a server's message.
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f\ud800-\udfff\ufffe\uffff]")


def clean(text: str) -> str:
    """Replace the characters that XML and HTML forbid, such as control characters, with U+FFFD."""
    return _CONTROL.sub("�", text)


# What was measured, when and on what: the words above a report's figures.


def title(verdict: Verdict) -> str:
    """Return what the trial was, in a few words."""
    return clean(f"{verdict.subject.fault} of {verdict.subject.target} ({verdict.subject.target_role})")


def when(report: Report) -> str:
    """Return a heading: what was measured, and when."""
    began = ", ".join(run.began for run in report.runs if run.began)
    return clean(" ".join(filter(None, [f"Trials of {', '.join(report.labs) or 'tuchanka'}", began])))


def utc(run: Run, t: float, *, with_date: bool = False) -> str:
    """Return a monotonic time of a run as the time of day in UTC."""
    try:
        moment = datetime.fromtimestamp(run.wall_offset_s + t, UTC)
    except ValueError, OverflowError, OSError:  # the history was edited
        return "?"
    return f"{moment:%Y-%m-%d %H:%M:%S}" if with_date else f"{moment:%H:%M:%S}"


def ground(run: Run) -> list[str]:
    """List a run's environment for the report's header: name, start, timing profile, provider, host and versions."""
    started = run.started
    if started is None:
        return []
    host = f"host with {started.cores} cores"
    if started.memory_bytes:
        host += f" and {started.memory_bytes / 2**30:.0f} GiB"
    # They are unknown for a server that was measured by its connection string alone.
    deployment = [f"timing profile {started.profile}", f"machines by {started.provider}"] if started.provider else []
    facts = [run.name, run.began, *deployment, host]
    return [clean(fact) for fact in facts if fact] + [
        clean(f"{name} {version}") for name, version in started.versions.items()
    ]


def again(run: Run) -> str:
    """Return the command line that repeats a run: as recorded, or rebuilt from its trials' clusters and faults."""
    if run.started and run.started.command:
        return clean(run.started.command)
    verdicts = [trial.verdict for trial in run.trials]
    parts = ["tuchanka", "test", *dict.fromkeys(verdict.subject.cluster for verdict in verdicts)]
    for fault in dict.fromkeys(verdict.subject.fault for verdict in verdicts):
        parts += ["--fault", fault]
    return clean(" ".join(parts))


# Why a figure is missing, in words; nothing where it is there.


def why_no_reaction(verdict: Verdict) -> str:
    """Explain why a trial has no figure for its write outage; empty if it has one."""
    if verdict.service.reaction_s is not None:
        return ""
    if verdict.write_outage_s is None:
        return "not measured" if verdict.is_complete else NO_END
    return "writes never came back" if verdict.write_outage_s else "no write outage"


def why_no_read_reaction(verdict: Verdict) -> str:
    """Explain why a trial has no figure for the read outage on its standby VIPs; empty if it has one."""
    if verdict.service.read_reaction_s is not None:
        return ""
    if verdict.read_outage_s is None:
        return "nothing was read through a standby VIP" if verdict.is_complete else NO_END
    return "fresh reads never came back" if verdict.read_outage_s else "no read outage"
