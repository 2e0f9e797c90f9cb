"""Divides the long tests into shards by their durations, and describes the shards. Pure."""

import tomllib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from itertools import filterfalse
from pathlib import Path

from tests.long.record import Outcome, Result

SHARD_S = 15 * 60
CORE = "core"
"""The tests that decide on a release."""
VMS = "vms"
"""The group of emulated virtual machines, which has no time limit and is in no numbered shard."""
SETTINGS = tomllib.loads(Path(__file__).with_name("shards.toml").read_text())

Record = Mapping[str, Result]


@dataclass(frozen=True)
class Case:
    """A collected test. Tests with the same ``setup`` use one lab or bed if they run together."""

    test: str
    setup: str = ""
    is_long: bool = True
    builds_on_earlier: bool = False
    is_alone: bool = False
    position: int = 0

    @property
    def file(self) -> str:
        return self.test.partition("::")[0]


Series = tuple[Case, ...]
"""Tests that build on each other, or a single test."""
Shard = list[Series]


def find_pattern(test: str, patterns: Iterable[str]) -> str | None:
    """Return the first pattern that matches the start of a test's id below ``tests/``."""
    return next((pattern for pattern in patterns if fnmatchcase(test, f"tests/{pattern}*")), None)


def is_named(case: Case, name: str) -> bool:
    """Return whether a name is the test's id, its function, its file or one of its directories."""
    return case.test == name or case.test.startswith((f"{name}[", f"{name}::", f"{name.rstrip('/')}/"))


def form_series(cases: Iterable[Case], names: Sequence[str] = ()) -> list[Series]:
    """Group the named tests, or else the long tests, with the earlier tests that they build on."""

    def is_wanted(case: Case) -> bool:
        return any(is_named(case, name) for name in names) if names else case.is_long

    groups: dict[str, list[Case]] = {}
    for case in cases:
        groups.setdefault(case.setup if case.builds_on_earlier else case.test, []).append(case)
    for group in groups.values():
        while group and not is_wanted(group[-1]):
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
        if is_done(case, record) and record[case.test].outcome is not Outcome.SKIPPED:
            own_s = record[case.test].own_s
            # Only the first user of a setup has waited for it.
            waits = (result.shared_s for test, result in record.items() if test.startswith(case.file))
            shared_s = max(waits) or shared_s
        elif case.test in record:
            own_s = max(own_s, record[case.test].own_s)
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
    return shards


def needs_vms(series: Series) -> bool:
    return series[0].test.startswith(f"tests/real/{VMS}/")


def is_core(series: Series) -> bool:
    return any(find_pattern(case.test, SETTINGS[CORE]) for case in series)


def list_numbered(every: Sequence[Series]) -> list[Series]:
    """Return the series without virtual machines, those about data first."""
    order = [*SETTINGS["data"], None]
    ordinary = filterfalse(needs_vms, every)
    return sorted(ordinary, key=lambda series: order.index(find_pattern(series[0].test, SETTINGS["data"])))


def make_shards(every: Sequence[Series], record: Record) -> dict[str, Shard]:
    """Return the shards by their numbers, those of the core first, followed by the virtual machines."""
    ordinary = list_numbered(every)
    packed = pack(filter(is_core, ordinary), record) + pack(filterfalse(is_core, ordinary), record)
    numbered = {str(number): shard for number, shard in enumerate(packed, 1)}
    return numbered | {VMS: list(filter(needs_vms, every))}


def explains_failure(shard: Shard, results: Record) -> bool:
    """Return whether the results cover all of a shard's tests, and have a failure among them."""
    if not all(series[-1].test in results for series in shard):
        return False
    return any(results[case.test].outcome.is_failure for case in list_long(shard) if case.test in results)


def combine_tries(first: Result | None, last: Result) -> Result:
    """Return what to record for a test that may have failed earlier in the same run."""
    if first is None or not first.outcome.is_failure or last.outcome.is_failure:
        return last
    return replace(last, outcome=Outcome.FLAKY) if last.outcome is Outcome.PASSED else first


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
    ordinary = [shard for name, shard in shards.items() if name != VMS]
    done = [is_done(case, record) for shard in ordinary for case in list_long(shard)]
    hours = f"{sum(sum_seconds(shard, record) for shard in ordinary) / 3600:.1f} hours"
    if not all(done):
        hours += f" (estimated); {done.count(False)} of their {len(done)} tests have yet to pass"
    return "\n".join([*lines, "", f"The numbered shards take {hours}."])
