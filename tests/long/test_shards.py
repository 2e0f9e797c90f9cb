"""Shards, the record and the second try, on made-up tests."""

import shutil
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conftest import ROOT, run
from tests.long import shards
from tests.long.__main__ import run_shard
from tests.long.record import HEADER, RECORD, Outcome, Result, name_commit, read_record
from tests.long.shards import SETTINGS, SHARD_S, Case

CONFTEST = """
from tests.long.record import Recorder
def pytest_configure(config):
    config.addinivalue_line("markers", "long")
    config.pluginmanager.register(Recorder(config.rootpath))
"""
SAMPLES = """
from pathlib import Path
import pytest
long = pytest.mark.long

def count_runs(name):
    with open(name, "a") as file:
        file.write("x")
    return len(Path(name).read_text())

@pytest.fixture(scope="module", params="ab")
def bed(): pass
def test_first(bed): pass
@long
def test_second(bed): pass
def test_third(bed): pass
@long
def test_flaky(): assert count_runs("flaky") == 2
@long
def test_broken(): assert not count_runs("broken")
@long
def test_data():
    lost = 2 - count_runs("data")
    assert lost == 0
@long
def test_split(): assert count_runs("split") == 2, "two primaries"
def test_short(): assert not count_runs("short")
"""


def make_result(
    test: str, own_s: int = 60, shared_s: int = 0, outcome: Outcome = Outcome.PASSED
) -> dict[str, Result]:
    return {test: Result(test, outcome, "abc", "2026", own_s, shared_s)}


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    shutil.copytree(ROOT / "tests/long", tmp_path / "tests/long", ignore=shutil.ignore_patterns("test_*"))
    shutil.copy(ROOT / "tests/patience.py", tmp_path / "tests")
    files = {"pytest.ini": "", "tests/__init__.py": "", "tests/conftest.py": CONFTEST, "tests/test_it.py": SAMPLES}
    for name, text in (files | {str(RECORD): f"{HEADER}\n"}).items():
        (tmp_path / name).write_text(text)
    return tmp_path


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


def test_data_comes_first_and_virtual_machines_never_rotate():
    tests = ["tests/real/vms/test_a.py", "tests/real/test_admin.py", "tests/real/test_restore.py"]
    vms, other, data = every = shards.form_series(map(Case, tests))
    made = shards.make_shards(every, make_result(tests[2], SHARD_S))
    assert made == {"1": [data], "2": [other], "vms": [vms]}
    assert {shards.choose_by_commit(made, f"{commit:x}") for commit in range(20)} == {"1", "2"}


def test_the_core_has_the_first_shards_and_half_of_all_commits():
    tests = [*(f"tests/real/test_{name}.py" for name in "abc"), "tests/real/test_pair.py"]
    record = {test: make_result(test, SHARD_S)[test] for test in tests}
    made = shards.make_shards(shards.form_series(map(Case, tests)), record)
    assert made["1"] == [(Case(tests[3]),)]
    assert sorted(shards.choose_by_commit(made, f"{commit:x}") for commit in range(6)) == [*"111234"]


def test_a_run_resumes_with_new_tests_and_then_with_failed_tests():
    _, failed, new = every = shards.form_series(Case(f"tests/{name}") for name in "abc")
    record = make_result("tests/a") | make_result("tests/b", outcome=Outcome.FAILED)
    assert shards.choose_next(every, record, SHARD_S) == [new]
    assert shards.choose_next(every, record | make_result("tests/c"), SHARD_S) == [failed]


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


def test_the_newest_result_counts_after_a_merge(project: Path):
    (project / RECORD).write_text(f"{HEADER}\na\tfailed\tc\t2027\t1\t0\na\tpassed\tb\t2026\t1\t0\n")
    assert read_record(project)["a"].outcome is Outcome.FAILED


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_changed_code_is_not_recorded_as_its_commit(project: Path):
    for words in ("init -b main", "add .", "-c user.name=a -c user.email=a@example.com commit --no-gpg-sign -m a"):
        run("git", *words.split(), cwd=project)
    commit = run("git", "rev-parse", "HEAD", cwd=project)[:8]
    (project / RECORD).write_text("")
    assert name_commit(project) == commit
    (project / "tests/test_it.py").write_text("")
    assert name_commit(project) == f"{commit}+"


@pytest.mark.slow
def test_a_long_test_follows_the_tests_that_it_builds_on(project: Path):
    heading, *tests = run(sys.executable, "-m", "tests.long", "list", "1", cwd=project).splitlines()
    assert heading.startswith("shard 1 of 1: 6 long tests")
    names = " ".join(test.partition("::test_")[2] for test in tests)
    assert names == "first[a] second[a] first[b] second[b] flaky broken data split"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "runs", "outcome"),
    [("flaky", 2, "flaky"), ("broken", 2, "failed"), ("data", 1, "unsafe"), ("split", 1, "unsafe")],
)
def test_only_a_harmless_failure_gets_a_second_try(project: Path, name: str, runs: int, outcome: str):
    test = f"tests/test_it.py::test_{name}"
    assert run_shard(project, [(Case(test),)]) == (outcome == "flaky")
    assert (len((project / name).read_text()), read_record(project)[test].outcome) == (runs, outcome)


@pytest.mark.slow
def test_a_flaky_test_does_not_hide_the_failure_of_a_short_test(project: Path):
    short, second, flaky = (f"tests/test_it.py::test_{name}" for name in ("short", "second[a]", "flaky"))
    assert not run_shard(project, [(Case(short, is_long=False), Case(second)), (Case(flaky),)])
