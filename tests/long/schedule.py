"""Decides which passes have expired, what runs first, and what fits into a given time. Pure."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from tests.long import shards
from tests.long.record import Outcome
from tests.long.shards import SETTINGS, Case, Record, Series, Shard

UNSHARED_S = 120
"""Tests that share no setup gain only pytest's start from one process, so their jobs are short."""
SHARED_S = 3600
"""A run without a time limit repeats a setup only after this time."""

Fingerprints = Mapping[str, str]
"""The present fingerprint of each test file."""


class Standing(StrEnum):
    """What the record says about a test and the present code, the most urgent first."""

    FAILED_EARLIER = "failed before a change"
    NOT_RUN = "not run"
    EXPIRED = "expired"
    FAILED = "failed"
    SKIPPED = "skipped"
    CURRENT = "current"


@dataclass(frozen=True)
class Job:
    """The tests of one pytest process."""

    shard: Shard
    seconds: int = 0
    is_retry: bool = False

    @property
    def cases(self) -> list[Case]:
        return [case for series in self.shard for case in series]

    @property
    def is_alone(self) -> bool:
        return any(case.is_alone for case in self.cases)


def judge(case: Case, record: Record, fingerprints: Fingerprints) -> Standing:
    if (result := record.get(case.test)) is None:
        return Standing.NOT_RUN
    is_same_code = bool(result.fingerprint) and result.fingerprint == fingerprints[case.file]
    if result.outcome.is_failure:
        return Standing.FAILED if is_same_code else Standing.FAILED_EARLIER
    if not is_same_code:
        return Standing.EXPIRED
    return Standing.SKIPPED if result.outcome is Outcome.SKIPPED else Standing.CURRENT


def weigh_danger(series: Series) -> int:
    if shards.is_core(series):
        return 8
    if shards.find_pattern(series[0].test, SETTINGS["data"]):
        return 4
    return 1 if shards.needs_vms(series) else 2


def list_due(every: Iterable[Series], record: Record, fingerprints: Fingerprints) -> list[Series]:
    """Return the series that lack a current pass, the most urgent first.

    Danger multiplies a pass's age, so that the core, which most changes expire, cannot starve the other tests.
    Age counts back from the newest result, so that the order does not depend on the clock.
    """
    ended = {test: datetime.fromisoformat(result.ended).timestamp() for test, result in record.items()}
    now = max(ended.values(), default=0)
    ranks = {}
    for series in every:
        danger = weigh_danger(series)
        due = [
            (list(Standing).index(standing), (ended.get(case.test, now) - now) * danger, -danger)
            for case in shards.list_long([series])
            if (standing := judge(case, record, fingerprints)) is not Standing.CURRENT
        ]
        if due:
            ranks[series] = min(due)
    return sorted(ranks, key=ranks.__getitem__)


def form_jobs(chosen: Iterable[Series], record: Record, limit_s: float = SHARED_S) -> list[Job]:
    """Join the series that share a setup. A job has the place of its first series, and pytest's order inside."""
    parts: list[Shard] = []
    unfilled: dict[str, Shard] = {}
    for series in chosen:
        key = series[0].setup or series[0].file
        most_s = limit_s if series[0].setup else min(limit_s, UNSHARED_S)
        if key not in unfilled or shards.sum_seconds([*unfilled[key], series], record) > most_s:
            unfilled[key] = []
            parts.append(unfilled[key])
        unfilled[key].append(series)
    return [
        Job(sorted(part, key=lambda series: series[0].position), shards.sum_seconds(part, record)) for part in parts
    ]


def order_jobs(jobs: Iterable[Job]) -> list[Job]:
    """Put the jobs that need the whole host last, so that the lanes drain only once."""
    return sorted(jobs, key=lambda job: job.is_alone)


def can_start(job: Job, running: Sequence[Job], lanes: int) -> bool:
    return not running or (len(running) < lanes and not any(member.is_alone for member in (job, *running)))


def predict_seconds(jobs: Iterable[Job], lanes: int) -> int:
    ends = [0] * lanes
    for job in order_jobs(jobs):
        ends = [ends[-1] + job.seconds] * lanes if job.is_alone else sorted([ends[0] + job.seconds, *ends[1:]])
    return ends[-1]


def fit_jobs(jobs: Iterable[Job], lanes: int, limit_s: float, longest_s: float = 0) -> list[Job]:
    """Take the jobs that end within the limit, in their order. The first one may extend it up to ``longest_s``."""
    taken: list[Job] = []
    for job in jobs:
        if not taken and job.seconds <= longest_s:
            limit_s = max(limit_s, job.seconds)
        if predict_seconds([*taken, job], lanes) <= limit_s:
            taken.append(job)
    return taken


def count_standings(shard: Shard, record: Record, fingerprints: Fingerprints) -> str:
    counts = Counter(judge(case, record, fingerprints) for case in shards.list_long(shard))
    return ", ".join(f"{counts[standing]} {standing}" for standing in Standing if counts[standing])


def format_due(every: Shard, record: Record, fingerprints: Fingerprints) -> str:
    """Return a Markdown table of the files with tests that lack a current pass, the most urgent first."""
    files: dict[str, Shard] = {}
    for series in list_due(every, record, fingerprints):
        files.setdefault(series[0].file, []).append(series)
    rows = (
        f"| {file} | {shards.sum_seconds(shard, record) / 60:.0f} | {count_standings(shard, record, fingerprints)} |"
        for file, shard in files.items()
    )
    return "\n".join(["| file | minutes | tests |", "|---|---:|---|", *rows, ""])
