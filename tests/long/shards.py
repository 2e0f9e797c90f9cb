"""Divides the long tests into shards by their durations, and describes the shards. Pure."""

import tomllib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import filterfalse
from pathlib import Path

from tests.long.record import Outcome, Result

SHARD_S = 15 * 60
CORE, CORE_S = "core", 90 * 60
"""The tests that decide on a release, and the time that they may take."""
VMS = "vms"
"""The group of emulated virtual machines, which has no time limit and is not in the rotation."""
SETTINGS = tomllib.loads(Path(__file__).with_name("shards.toml").read_text())

Record = Mapping[str, Result]


@dataclass(frozen=True)
class Case:
    """A collected test. Tests with the same ``setup`` use one lab or bed if they run together."""

    test: str
    setup: str = ""
    is_long: bool = True
    builds_on_earlier: bool = False
    uses_session_lab: bool = False

    @property
    def file(self) -> str:
        return self.test.partition("::")[0]


Series = tuple[Case, ...]
"""Tests that build on each other, or a single test."""
Shard = list[Series]


def find_pattern(test: str, patterns: Iterable[str]) -> str | None:
    """Return the first pattern that matches the start of a test's id below ``tests/``."""
    return next((pattern for pattern in patterns if fnmatchcase(test, f"tests/{pattern}*")), None)


def form_series(cases: Iterable[Case]) -> list[Series]:
    """Group the long tests with the earlier tests that they build on, long or not."""
    groups: dict[str, list[Case]] = {}
    for case in cases:
        groups.setdefault(case.setup if case.builds_on_earlier else case.test, []).append(case)
    for group in groups.values():
        while group and not group[-1].is_long:
            group.pop()
    return [tuple(group) for group in groups.values() if group]


def list_long(shard: Shard) -> list[Case]:
    return [case for series in shard for case in series if case.is_long]


def is_done(case: Case, record: Record) -> bool:
    """Return whether a test's last run reached its end; only such a run shows its duration."""
    return case.test in record and not record[case.test].outcome.is_failure


def sum_seconds(shard: Shard, record: Record) -> int:
    """Add the recorded or else estimated durations, and each shared setup once."""
    total_s, setups = 0, dict[str, int]()
    for case in list_long(shard):
        shared_s, own_s = SETTINGS["estimates"][find_pattern(case.test, SETTINGS["estimates"])]
        if is_done(case, record):
            own_s = record[case.test].own_s
            # Only the first user of a setup has waited for it.
            waits = (result.shared_s for test, result in record.items() if test.startswith(case.file))
            shared_s = max(waits) or shared_s
        total_s += own_s
        if case.setup:
            setups[case.setup] = max(setups.get(case.setup, 0), shared_s)
    return total_s + sum(setups.values())


def pack(every: Iterable[Series], record: Record, limit_s: float = SHARD_S) -> list[Shard]:
    """Put a file's tests of one setup into the first shard that has time for them, and split them if none can."""
    by_setup: dict[tuple[str, str], list[Shard]] = {}
    for series in every:
        parts = by_setup.setdefault((series[0].file, series[0].setup), [[]])
        if parts[-1] and sum_seconds([*parts[-1], series], record) > limit_s:
            parts.append([])
        parts[-1].append(series)
    shards: list[Shard] = []
    for part in (part for parts in by_setup.values() for part in parts):
        for shard in shards:
            if sum_seconds(shard + part, record) <= limit_s:
                shard.extend(part)
                break
        else:
            shards.append(part)
    # The session's lab runs until pytest ends, and would take processors from the labs of later tests.
    return [sorted(shard, key=lambda series: (series[0].uses_session_lab, series[0].file)) for shard in shards]


def is_core(series: Series) -> bool:
    return any(find_pattern(case.test, SETTINGS[CORE]) for case in series)


def list_rotating(every: Sequence[Series]) -> list[Series]:
    """Return the series without virtual machines, those about data first."""
    order = [*SETTINGS["data"], None]
    rotating = (series for series in every if not find_pattern(series[0].test, [f"real/{VMS}/"]))
    return sorted(rotating, key=lambda series: order.index(find_pattern(series[0].test, SETTINGS["data"])))


def make_shards(every: Sequence[Series], record: Record) -> dict[str, Shard]:
    """Return the shards by their numbers, those of the core first, followed by the virtual machines."""
    rotating = list_rotating(every)
    packed = pack(filter(is_core, rotating), record) + pack(filterfalse(is_core, rotating), record)
    numbered = {str(number): shard for number, shard in enumerate(packed, 1)}
    return numbered | {VMS: [series for series in every if series not in rotating]}


def choose_next(every: Sequence[Series], record: Record, limit_s: float) -> Shard:
    """Return tests that have never run, or else tests that have failed, for at most so long."""
    fitting = [series for series in list_rotating(every) if sum_seconds([series], record) <= limit_s]
    pending = [series for series in fitting if not all(is_done(case, record) for case in list_long([series]))]
    new = [series for series in pending if any(case.test not in record for case in list_long([series]))]
    return next(iter(pack(new or pending, record, limit_s)), [])


def choose_by_commit(shards: Mapping[str, Shard], commit: str) -> str:
    """Give half of all commits a shard of the core, and the others one of the remaining shards."""
    number, wants_core = divmod(int(commit, 16), 2)
    numbered = [name for name in shards if name != VMS]
    choices = [name for name in numbered if is_core(shards[name][0]) == bool(wants_core)] or numbered
    return choices[number % len(choices)]


def list_retries(shard: Shard, results: Record) -> list[Series]:
    """Return each series up to its last failed test, unless a failure may mean lost rows or two primaries."""
    retries = []
    for series in shard:
        outcomes = [results[case.test].outcome if case.test in results else None for case in series]
        if Outcome.FAILED in outcomes and Outcome.UNSAFE not in outcomes:
            retries.append(series[: len(series) - outcomes[::-1].index(Outcome.FAILED)])
    return retries


def format_table(shards: Mapping[str, Shard], record: Record) -> str:
    """Return a Markdown table of the shards."""
    lines = ["| shard | minutes | tests | passed at | files |", "|---|---:|---|---|---|"]
    for name, shard in shards.items():
        cases = list_long(shard)
        counts = Counter(record[case.test].outcome if case.test in record else "not run" for case in cases)
        minutes, commits = f"{sum_seconds(shard, record) / 60:.0f}", ""
        if all(is_done(case, record) for case in cases):
            commits = ", ".join(sorted({record[case.test].commit for case in cases}))
        else:
            minutes += " (estimated)"
        tests = ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items()))
        files = dict.fromkeys(
            case.file.replace("/test_", "/").removeprefix("tests/").removesuffix(".py") for case in cases
        )
        lines.append(f"| {name} | {minutes} | {tests} | {commits} | {', '.join(files)} |")
    rotating = [shard for name, shard in shards.items() if name != VMS]
    done = [is_done(case, record) for shard in rotating for case in list_long(shard)]
    hours = f"{sum(sum_seconds(shard, record) for shard in rotating) / 3600:.1f} hours"
    if not all(done):
        hours += f" (estimated); {done.count(False)} of their {len(done)} tests have yet to pass"
    core_s = sum_seconds([series for shard in rotating for series in shard if is_core(series)], record)
    core = f"The core takes {core_s / 60:.0f} of at most {CORE_S // 60} minutes."
    return "\n".join([*lines, "", f"The numbered shards take {hours}.", core])
