"""The record and the runner, on a made-up project."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.long.record import HEADER, RECORD, Outcome, name_commit, read_record
from tests.patience import HANGS_S, state_of, until

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="the runner needs root")

LONG, TEST = (sys.executable, "-m", "tests.long"), "tests/test_it.py::test_"
CONFTEST = """
from tests.long.record import Recorder
def pytest_configure(config):
    config.addinivalue_line("markers", "long")
    config.pluginmanager.register(Recorder(config.rootpath))
"""
SAMPLES = """
import os, subprocess, time
from pathlib import Path
import pytest
from tests.patience import until
NOTES = Path(os.environ["NOTES"])
long = pytest.mark.long

def count_runs(name):
    with open(NOTES / name, "a") as file:
        file.write("x")
    return len((NOTES / name).read_text())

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
def test_meeting(bed):
    count_runs("met")
    until(lambda: (NOTES / "met").read_text() == "xx" and (NOTES / "edited").exists())
    import product
    assert product.STATE == "committed"
def test_endless():
    stray = subprocess.Popen(["sleep", "600"], start_new_session=True)
    (NOTES / "new").write_text(f"{Path.cwd().parent} {os.getppid()} {os.getpid()} {stray.pid}")
    (NOTES / "new").rename(NOTES / "endless")
    time.sleep(600)
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("NOTES", str(tmp_path))
    shutil.copytree(ROOT / "tests/long", tmp_path / "tests/long", ignore=shutil.ignore_patterns("test_*"))
    shutil.copy(ROOT / "tests/patience.py", tmp_path / "tests")
    shutil.copy(ROOT / ".gitignore", tmp_path)
    (tmp_path / "src").mkdir()
    files = {"pytest.ini": "", "tests/__init__.py": "", "tests/conftest.py": CONFTEST, "tests/test_it.py": SAMPLES}
    for name, text in (files | {str(RECORD): f"{HEADER}\n", "src/product.py": "STATE = 'committed'"}).items():
        (tmp_path / name).write_text(text)
    for words in ("init -b main", "add .", "-c user.name=a -c user.email=a@example.com commit --no-gpg-sign -m a"):
        run("git", *words.split(), cwd=tmp_path)
    return tmp_path


@contextmanager
def start(project: Path, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([*LONG, "run", *words], cwd=project) as runner:
        try:
            yield runner
        finally:
            runner.terminate()


def run_tests(project: Path, *words: str) -> int:
    with start(project, *words) as runner:
        return runner.wait(HANGS_S)


def test_the_newest_result_counts_after_a_merge(project: Path):
    (project / RECORD).write_text(f"{HEADER}\na\tfailed\tc\t2027\t1\t0\tf\na\tpassed\tb\t2026\t1\t0\n")
    assert read_record(project)["a"].outcome is Outcome.FAILED


def test_changed_code_is_not_recorded_as_its_commit(project: Path):
    commit = run("git", "rev-parse", "HEAD", cwd=project)[:8]
    (project / RECORD).write_text("")
    assert name_commit(project) == commit
    (project / "tests/test_it.py").write_text("")
    assert name_commit(project) == f"{commit}+"


@pytest.mark.slow
def test_a_long_test_follows_the_tests_that_it_builds_on(project: Path):
    _, *tests = run(*LONG, "list", "next", cwd=project).splitlines()
    names = " ".join(test.removeprefix(TEST) for test in tests)
    assert names == "first[a] second[a] first[b] second[b] flaky broken data split"


@pytest.mark.slow
@needs_root
def test_only_a_harmless_failure_gets_a_second_try(project: Path):
    expected = {"flaky": (2, "flaky"), "broken": (2, "failed"), "data": (1, "unsafe"), "split": (1, "unsafe")}
    assert run_tests(project, *(TEST + name for name in expected)) == 1
    record = read_record(project)
    assert {name: (len((project / name).read_text()), record[TEST + name].outcome) for name in expected} == expected


@pytest.mark.slow
@needs_root
def test_a_flaky_test_does_not_hide_the_failure_of_a_short_test(project: Path):
    assert run_tests(project, f"{TEST}flaky", f"{TEST}short") == 1


@pytest.mark.slow
@needs_root
def test_a_pass_in_a_shallow_clone_counts_until_the_code_changes(project: Path):
    run("git", "clone", "--depth=1", project.as_uri(), clone := project / "clone", cwd=project)
    (clone / "src/uncommitted.py").touch()
    assert run_tests(clone, f"{TEST}flaky") == 0
    assert "Passes: 5 not run, 1 current." in run(*LONG, "status", cwd=clone)
    (clone / "src/uncommitted.py").unlink()
    assert "Passes: 5 not run, 1 expired." in run(*LONG, "status", cwd=clone)


@pytest.mark.slow
@needs_root
def test_two_lanes_run_a_commit_while_the_checkout_changes(project: Path):
    (project / "src/product.py").write_text("STATE = 'uncommitted'")
    with start(project, f"{TEST}meeting", "--commit", "main") as runner:
        until(lambda: len(read_record(project)) == 2, "the results so far")
        (project / "src/product.py").unlink()
        (project / "edited").touch()
        assert runner.wait(HANGS_S) == 0


@pytest.mark.slow
@needs_root
def test_a_run_ends_with_its_time(project: Path):
    assert run_tests(project, f"{TEST}endless", "--minutes", "0.05") == 1


@pytest.mark.slow
@needs_root
@pytest.mark.parametrize("killed", ["neither", "caller", "copy", "both"])
def test_an_ended_run_leaves_nothing(project: Path, killed: str):
    with start(project, f"{TEST}endless") as runner:
        until((project / "endless").exists)
        workspace, *pids = (project / "endless").read_text().split()
        if killed == "both":
            runner.send_signal(signal.SIGSTOP)
        if killed in {"copy", "both"}:
            os.kill(int(pids[0]), signal.SIGKILL)
        runner.send_signal(signal.SIGKILL if killed in {"caller", "both"} else signal.SIGTERM)
        assert runner.wait(HANGS_S) != 0
    until(lambda: state_of(int(pids[0])) in {"", "Z"})
    if killed == "both":
        run(*LONG, "clean", cwd=project)
    until(lambda: not Path(workspace).exists() and all(state_of(int(pid)) in {"", "Z"} for pid in pids))
