"""The parts of the soak that need no lab."""

import importlib
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType

import pytest
from benchmarks.growth import PROBE, Sample, summarize_files, summarize_memory
from benchmarks.growth_probe import read_daemons
from benchmarks.soak_copies import Recovery, list_beats, list_transfers

from tuchanka.measure.events.kinds import LoadServed
from tuchanka.measure.load.config import Load
from tuchanka.node.rejoin.limits import MAX_STARTS, Record
from tuchanka.topology.load import load
from tuchanka.trials.faults.catalogue import CATALOGUE

Importer = Callable[[str], ModuleType]


@pytest.fixture
def import_script(monkeypatch: pytest.MonkeyPatch) -> Importer:
    monkeypatch.syspath_prepend(PROBE.parent)
    return importlib.import_module


def test_the_topologies_loads_and_faults_exist(import_script: Importer, tmp_path: Path):
    soak, trials, file = import_script("soak"), import_script("pair_trials"), tmp_path / "topology.toml"
    file.write_text(soak.TOPOLOGY)
    assert load(file).replicas
    pairs = trials.PAIR.format(n=1, fence="true") + trials.PAIR.format(n=2, fence="false")
    file.write_text(trials.TOP.format(name="pairs", profile="steady") + pairs)
    assert len(load(file).clusters) == 2
    assert all(Load.of(text).habits for text in (soak.FULL_LOAD, soak.SMOKE_LOAD))
    assert [name for name in soak.FAULTS if name not in CATALOGUE and not hasattr(trials.Trial, name)] == []


def test_a_recovery_that_did_not_run_is_unknown(import_script: Importer):
    assert import_script("soak").Totals().summarize()["soak"]["PITR: commits missing"] == {"in two hours": "unknown"}


def test_only_a_limit_excuses_a_stop(import_script: Importer):
    make_round, waits = import_script("soak_faults").Round, "a waits for an administrator: "
    assert not make_round(1, "pair", waited=waits + Record(starts=MAX_STARTS).describe_limit()).is_bad
    assert make_round(1, "pair", waited=waits + "pausing for 60 s: the standby does not start").is_bad


def test_torn_messages_are_skipped(import_script: Importer):
    line = json.dumps({"id": "1", "incident": "a/b/service", "state": "closed", "action": 'at {"x"}'})
    text = f"{line[:20]}\0{line}\n\0{line[20:]}\n{line[:30]}"
    assert import_script("soak_faults").parse_notifications(text) == {"1": "closed"}


def test_only_commits_acknowledged_before_the_target_are_expected():
    assert list_beats({1: 1.0, 2: 6.0, 3: 3.0, 4: 4.0}, 5.0) == ((1, 1), (3, 4))
    events = [LoadServed(4.0, "db", 3.0, [[1, 5]], indeterminate=[[6, 6]]), LoadServed(6.0, "db", 4.0, [[7, 9]])]
    assert list_transfers(events, 5.0) == ((1, 5),)


@pytest.mark.parametrize(("counts", "findings"), [((9, 0, 0), 0), ((9, 1, 0), 1), ((9, 0, 1), 1), ((0, 0, 0), 1)])
def test_a_recovery_must_have_exactly_the_earlier_commits(counts: tuple[int, int, int], findings: int):
    assert len(Recovery(*counts).list_findings()) == findings


@pytest.mark.parametrize(
    ("lives", "row"),
    [
        ([[10, 12, 14], [10, 11, 12], [10] * 3], ["14.0 MiB", "12.0 MiB", "10.0 MiB", "+4.0 MiB in 2 min"]),
        ([[10] * 3, [20] * 3, [30] * 3], ["10.0 MiB", "20.0 MiB", "30.0 MiB", "+0.0 MiB in 2 min"]),
        ([[10] * 8 + [50]], ["10.0 MiB", "10.0 MiB", "50.0 MiB", "+0.0 MiB in 8 min"]),
        ([[10]], ["10.0 MiB", "", "", "unknown"]),
    ],
    ids=["leak between reboots", "larger at each start", "spike", "one sample"],
)
def test_memory_is_compared_within_and_between_lives(lives: list[list[int]], row: list[str]):
    points = [(started, mib << 20) for started, life in enumerate(lives) for mib in life]
    samples = [Sample(60 * minute, "a", {"keeper": point}, {}) for minute, point in enumerate(points)]
    assert [*summarize_memory(samples)["`keeper`"].values()] == row


def test_files_count_on_the_machine_that_has_most():
    sizes = zip("ababab", (1, 2, 9, 3, 5, 4), strict=True)
    samples = [Sample(t, machine, {}, {"/log": size}) for t, (machine, size) in enumerate(sizes)]
    assert [*summarize_files(samples)["`/log`"].values()] == ["2 B", "9 B", "5 B", "5 B"]


def test_a_unit_counts_its_lasting_processes(tmp_path: Path):
    ticks, unit = os.sysconf("SC_CLK_TCK"), "system-db.slice/db@shop.service"
    processes = [(unit, 1, "postgres"), (unit, 2, "logger"), (unit, 3, "postgres: walwriter"), (unit, 99, "psql")]
    for group, started_s, command in (*processes, ("systemd-journald.service", 4, ""), ("command.scope", 5, "")):
        (folder := tmp_path / str(started_s)).mkdir()
        (folder / "cgroup").write_text(f"1:memory:/\n0::/system.slice/{group}\n")
        (folder / "status").write_text("RssAnon:\t 3 kB\nRssShmem:\t 900 kB\nVmSwap:\t 1 kB\n")
        (folder / "stat").write_text(f"1 (a) b) S {'0 ' * 18}{started_s * ticks} 0")
        (folder / "cmdline").write_text(command)
    assert read_daemons(tmp_path, 100) == {"db": (ticks, 8192)}


@pytest.mark.skipif(sys.platform != "linux", reason="the probe reads /proc")
def test_the_probe_sums_files_and_directories(tmp_path: Path):
    (tmp_path / "data.old/base").mkdir(parents=True)
    for name in ("data.old/base/1", "data.mark", "other"):
        (tmp_path / name).write_text("123")
    sizes = {f"{tmp_path}/data.*": 6, f"{tmp_path}/missing/pg_wal": 0}
    printed = subprocess.check_output([sys.executable, "-c", PROBE.read_text(), *sizes])
    assert Sample(0, "a", **json.loads(printed)).files == sizes
