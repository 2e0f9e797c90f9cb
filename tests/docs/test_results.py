"""What the benchmarks write down of their figures."""

import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import pytest
from benchmarks import results
from benchmarks.results import Process

from tests.patience import HANGS_S

BENCHMARKS = results.FILE.parent


@pytest.fixture(autouse=True)
def load(monkeypatch: pytest.MonkeyPatch) -> results.HostLoad:
    watched = results.HostLoad()
    watched.watcher = threading.current_thread()
    monkeypatch.setattr(results, "LOAD", watched)
    return watched


def trial(fault: str, reaction: float | None, *, recovered: bool = True) -> dict[str, object]:
    return {"fault": fault, "reaction_s": reaction, "recovered": recovered, "lost": 0, "acknowledged": 100}


def test_a_run_becomes_a_row_for_each_fault():
    trials = [trial("power-off", 6.04), trial("unlink", None), trial("power-off", 5.8), trial("power-off", 7.1)]
    assert results.of_trials([*trials, trial("reset", None, recovered=False)]) == {
        "power-off": {"write outage": "6.0 s", "each": "5.8, 6.0, 7.1", "lost": "0 of 300"},
        "unlink": {"write outage": "none", "each": "none", "lost": "0 of 100"},
        "reset": {"write outage": "never back", "each": "failed", "lost": "0 of 100"},
    }


def test_a_new_figure_takes_the_place_of_the_old_one_and_the_others_stay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    before = results.read()
    monkeypatch.setattr(results, "FILE", tmp_path / "results.jsonl")
    results.write(before)
    old = before[0]
    results.record(old.table, "a command", {old.row: {"write outage": "1.0 s"}, "new": {"write outage": "2.0 s"}})
    after = results.read()
    assert [one for one in after if one.row != "new"][1:] == before[1:]
    assert (after[0].row, after[0].figures, after[0].command) == (old.row, {"write outage": "1.0 s"}, "a command")
    assert [one.table for one in after if one.row == "new"] == [old.table]
    assert after[0].version == results.read_version()


def test_the_version_names_the_commit_and_further_changes(tmp_path: Path):
    read_version = results.read_version.__wrapped__
    (tmp_path / "pyproject.toml").write_text('project.version = "1.2.3"')
    assert read_version(tmp_path) == "1.2.3"
    git = ["git", "-C", str(tmp_path), "-c", "user.name=test", "-c", "user.email=test@example.com"]
    subprocess.run([*git, "init", "-q"], check=True)
    subprocess.run([*git, "commit", "-qm", "first", "--allow-empty"], check=True)
    commit = subprocess.check_output([*git, "rev-parse", "HEAD"], text=True)[:8]
    assert read_version(tmp_path) == f"1.2.3+{commit}"
    (tmp_path / "src").touch()
    assert read_version(tmp_path) == f"1.2.3+{commit}.modified"


def test_nothing_is_recorded_after_other_work_has_loaded_the_host(
    load: results.HostLoad, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(results, "FILE", tmp_path / "results.jsonl")
    results.write([])
    for used_ms in (*range(0, 16_000, 500 * results.SAMPLE_S), *[0] * 100):
        load.add_sample(Counter(make=used_ms, sshd=900_000))
    with pytest.raises(SystemExit, match=r"other work \(make\) used 0.50 cores"):
        results.record("table", "command", {"row": {"write outage": "1.0 s"}})
    assert results.read() == []


def test_light_work_is_tolerated_but_an_unwatched_host_is_not(load: results.HostLoad):
    for used_ms in range(900_000, 990_000, 200):
        load.add_sample(Counter(editor=used_ms))
    assert load.find_objection() == ""
    assert "not watched" in results.HostLoad().find_objection()


def test_the_benchmarks_own_lab_is_no_other_work():
    processes = {
        1: Process("init", 0, 1, 500, is_marked=False),
        10: Process("benchmark", 1, 20, 30, is_marked=True),
        20: Process("supervisor", 1, 20, 30, is_marked=True),
        21: Process("systemd", 20, 20, 30, is_marked=False),
        22: Process("postgres", 21, 20, 30, is_marked=False),
        30: Process("make", 1, 2, 3, is_marked=False),
    }
    assert results.sum_other_work(processes, 10) == {"init": 1000, "make": 5000}
    assert results.sum_other_work(processes, 10, former=[30]) == {"init": 1000, "make": 2000}
    orphaned = processes | {21: processes[21]._replace(parent=1)}
    remembered = results.inherit_marks(orphaned, results.inherit_marks(processes, {}))
    assert results.sum_other_work(remembered, 10) == {"init": 1000, "make": 5000}


DAEMON = """
import os, subprocess, results
results.watch_host()
script = ["setsid", "--fork", "sh", "-c", "echo $$; read line"]
with subprocess.Popen(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={}) as starter:
    daemon = int(starter.stdout.readline())
    starter.wait()
    processes = results.read_processes(2**40 + os.getpid())
print(processes[daemon].is_marked, processes[os.getppid()].is_marked)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc")
def test_a_daemon_of_the_benchmark_keeps_its_mark():
    printed = subprocess.check_output([sys.executable, "-c", DAEMON], cwd=BENCHMARKS, text=True, timeout=HANGS_S)
    assert printed == "True False\n"


def test_every_benchmark_that_records_watches_the_host():
    sources = {file.name: file.read_text(encoding="utf-8") for file in BENCHMARKS.glob("*.py")}
    assert [name for name, text in sources.items() if " record(" in text and " watch_host(" not in text] == []
