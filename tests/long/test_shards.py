"""Shards, the order of expired tests, and lanes, on made-up tests."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conftest import ROOT
from tests.long import schedule, shards
from tests.long.record import Outcome, Result
from tests.long.schedule import Job
from tests.long.shards import SETTINGS, SHARD_S, Case


def make_result(test: str, own_s: int = 60, shared_s: int = 0, **changes: object) -> dict[str, Result]:
    return {test: replace(Result(test, Outcome.PASSED, "abc", "2026-01-31", own_s, shared_s, "old"), **changes)}


def make_job(seconds: int, *, is_alone: bool = False) -> Job:
    return Job([(Case("tests/a", is_alone=is_alone),)], seconds)


@given(st.lists(st.tuples(st.sampled_from(["", "a", "b"]), st.integers(0, SHARD_S - 300)), max_size=30))
def test_each_test_is_in_one_shard_and_no_shard_is_too_long(drawn: list[tuple[str, int]]):
    cases, record = [], {}
    for number, (setup, own_s) in enumerate(drawn):
        cases.append(Case(f"tests/test_{setup}.py::{number}", setup))
        record |= make_result(cases[-1].test, own_s, 300)
    made = shards.make_shards(shards.form_series(cases), record).values()
    assert sorted(case.test for shard in made for case in shards.list_long(shard)) == sorted(record)
    assert all(shards.sum_seconds(shard, record) <= SHARD_S for shard in made)


def test_a_shared_setup_counts_once_in_each_shard_that_needs_it():
    record = make_result("tests/a.py::1", 10, 300) | make_result("tests/a.py::2", 20)
    first, second = ((Case(test, "lab"),) for test in record)
    assert (shards.sum_seconds([first, second], record), shards.sum_seconds([second], record)) == (330, 320)


def test_data_comes_first_and_virtual_machines_are_in_no_numbered_shard():
    tests = ["tests/real/vms/test_a.py", "tests/real/test_admin.py", "tests/real/test_restore.py"]
    vms, other, data = every = shards.form_series(map(Case, tests))
    made = shards.make_shards(every, make_result(tests[2], SHARD_S))
    assert made == {"1": [data], "2": [other], "vms": [vms]}


def test_the_core_has_the_first_shards():
    tests = [*(f"tests/real/test_{name}.py" for name in "abc"), "tests/real/test_pair.py"]
    record = {test: make_result(test, SHARD_S)[test] for test in tests}
    made = shards.make_shards(shards.form_series(map(Case, tests)), record)
    assert made["1"] == [(Case(tests[3]),)]


def test_tests_are_due_by_their_standing_and_then_by_age_and_danger():
    expected = {
        "tests/repaired": {"outcome": Outcome.UNSAFE},
        "tests/new": None,
        "tests/ancient": {"ended": "2026-01-01", "fingerprint": ""},
        "tests/real/test_pair.py": {"ended": "2026-01-29"},
        "tests/real/test_restore.py": {"ended": "2026-01-28"},
        "tests/harmless": {"ended": "2026-01-27"},
        "tests/broken": {"outcome": Outcome.FAILED, "fingerprint": "now"},
        "tests/skipped": {"outcome": Outcome.SKIPPED, "fingerprint": "now"},
    }
    tests = expected | {"tests/current": {"fingerprint": "now"}}
    record = {test: make_result(test, **changes)[test] for test, changes in tests.items() if changes}
    due = schedule.list_due(shards.form_series(map(Case, sorted(tests))), record, dict.fromkeys(tests, "now"))
    assert [case.test for (case,) in due] == list(expected)


def test_a_job_shares_one_setup_and_keeps_the_order_of_its_file():
    first, second, apart = ((Case(f"tests/a::{n}", setup, position=n),) for n, setup in enumerate("aab"))
    assert [job.shard for job in schedule.form_jobs([second, apart, first], {})] == [[first, second], [apart]]


@pytest.mark.parametrize(
    ("lanes", "longest_s", "taken"), [(1, 0, [9, 5]), (2, 0, [9, 8, 5]), (1, 30, [30]), (2, 30, [30, 20, 9])]
)
def test_only_the_most_urgent_job_extends_the_time(lanes: int, longest_s: int, taken: list[int]):
    jobs = schedule.fit_jobs(map(make_job, [99, 30, 20, 9, 8, 5]), lanes, 15, longest_s)
    assert [job.seconds for job in jobs] == taken


def test_nothing_runs_beside_a_job_that_needs_the_host():
    usual, alone = make_job(10), make_job(5, is_alone=True)
    others = [], [usual], [usual, usual], [alone]
    assert [schedule.can_start(usual, running, 2) for running in others] == [True, True, False, False]
    assert [schedule.can_start(alone, running, 2) for running in others] == [True, False, False, False]
    assert schedule.predict_seconds([usual, alone, usual], 2) == 15


def test_a_skipped_second_try_does_not_replace_a_failure():
    failed = make_result("a", outcome=Outcome.FAILED)["a"]
    assert shards.combine_tries(failed, replace(failed, outcome=Outcome.SKIPPED)) == failed


def test_the_table_marks_estimates_and_names_a_commit_only_for_a_whole_shard():
    passed, new = (Case("tests/a"),), (Case("tests/b"),)
    table = shards.format_table({"1": [passed], "2": [passed, new]}, make_result("tests/a"))
    assert "| 1 | 1 | 1 passed | abc |" in table
    assert "| 2 | 1 (estimated) | 1 not run, 1 passed |  |" in table


def test_each_pattern_names_a_file():
    files = [str(file.relative_to(ROOT)) for file in ROOT.glob("tests/**/test_*.py")]
    patterns = {
        pattern.partition("::")[0]
        for key in ("core", "data", "independent", "estimates")
        for pattern in SETTINGS[key]
    }
    assert {start for start in patterns if all(shards.find_pattern(file, [start]) is None for file in files)} == set()
