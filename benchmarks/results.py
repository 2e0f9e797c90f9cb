"""What was measured: ``results.jsonl`` has a line for each row of a table in the manual.

Further rows are the cases of ``try``, and the figures with which tests compare the predicted outages.

The benchmarks write their rows. Each calls ``watch_host`` first, and ``record`` refuses if other work has loaded
the host since then. This program runs ``tuchanka test`` on a new lab, and records a row for each fault:

    python benchmarks/results.py "two nodes" --out DIR -- test tuchanka2 --target primary --fault power-off

Then ``UPDATE_GOLDEN=1 .venv/bin/pytest tests/docs`` writes the tables, and every other place that names a figure.
"""

import argparse
import json
import os
import re
import resource
import shlex
import statistics
import subprocess
import sys
import threading
import time
import tomllib
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from tuchanka.machines.providers.paths import LabPaths

FILE = Path(__file__).with_name("results.jsonl")
MOST_OTHER_CORES, WINDOW_S, SAMPLE_S = 0.25, 30, 5
RLIMIT_LOCKS, PF_KTHREAD = 10, 0x200000
"""Sources: asm-generic/resource.h and linux/sched.h."""


class Process(NamedTuple):
    name: str
    parent: int
    cpu_s: float
    reaped_cpu_s: float
    is_marked: bool


def read_processes(mark: int, group: str | None = None) -> dict[int, Process]:
    """Return every process except the kernel's threads, which also work for the benchmark. Source: proc(5)."""
    processes, ticks = {}, os.sysconf("SC_CLK_TCK")
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has ended
            head, _, tail = (folder / "stat").read_text(errors="replace").rpartition(")")
            fields = tail.split()
            if int(fields[6]) & PF_KTHREAD:
                continue
            is_marked = f" {mark} " in (folder / "limits").read_text()
            if group and re.search(rf"/{re.escape(group)}[/\n]", (folder / "cgroup").read_text()):
                is_marked = True
            seconds = [int(field) / ticks for field in fields[11:15]]
            processes[int(folder.name)] = Process(
                head.partition("(")[2], int(fields[1]), sum(seconds[:2]), sum(seconds[2:]), is_marked
            )
    return processes


def list_lineage(processes: Mapping[int, Process], pid: int) -> list[int]:
    return [pid, *list_lineage(processes, processes[pid].parent)] if pid in processes else []


def inherit_marks(processes: Mapping[int, Process], earlier: Mapping[int, Process]) -> dict[int, Process]:
    """Mark what descends from a marked process, or did so ``earlier``: a power cut orphans a machine's processes."""
    marked = {pid for known in (processes, earlier) for pid, process in known.items() if process.is_marked}
    return {
        pid: process._replace(is_marked=not marked.isdisjoint(list_lineage(processes, pid)))
        for pid, process in processes.items()
    }


def sum_other_work(processes: Mapping[int, Process], benchmark: int, former: Iterable[int] = ()) -> Counter[str]:
    """Return the CPU milliseconds, by program, of the processes that do not descend from a marked process.

    The benchmark's ancestors inherit the CPU time of its daemons. The ``former`` ancestors stay excused when its
    shell ends, or all that they have ever reaped would count as new work.
    """
    reapers = {*former, *list_lineage(processes, benchmark)}
    used: Counter[str] = Counter()
    for pid, process in inherit_marks(processes, {}).items():
        if not process.is_marked:
            used[process.name] += round(1000 * (process.cpu_s + (0 if pid in reapers else process.reaped_cpu_s)))
    return used


class HostLoad:
    """The most cores that other work has used, averaged over ``WINDOW_S``, and that work's busiest program."""

    def __init__(self) -> None:
        self.peak_cores, self.program = 0.0, ""
        self.watcher: threading.Thread | None = None
        self._last: Counter[str] | None = None
        self._window: deque[int] = deque(maxlen=WINDOW_S // SAMPLE_S)

    def add_sample(self, used: Counter[str]) -> None:
        last, self._last = used if self._last is None else self._last, used
        self._window.append(max(0, used.total() - last.total()))
        cores = sum(self._window) / 1000 / WINDOW_S
        if cores > self.peak_cores:
            self.peak_cores, self.program = cores, (used - last).most_common(1)[0][0]

    def find_objection(self) -> str:
        """Return why nothing may be recorded; empty if the host was quiet."""
        if self.watcher is None or not self.watcher.is_alive():
            return "the host's load was not watched; call watch_host() before the measurement"
        if self.peak_cores > MOST_OTHER_CORES:
            load = f"other work ({self.program}) used {self.peak_cores:.2f} cores for {WINDOW_S} s"
            return f"{load}; measure again on a quiet host"
        return ""


LOAD = HostLoad()


@cache
def read_version(checkout: Path = FILE.parents[1]) -> str:
    """Return the checkout's version and commit at the first call, and ``.modified`` if ``src`` has changes."""

    def ask_git(*words: str) -> str:
        return subprocess.check_output(["git", "-C", checkout, *words], text=True).strip()

    version: str = tomllib.loads((checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
    if (checkout / ".git").exists():
        version += f"+{ask_git('rev-parse', '--short=8', 'HEAD')}"
        if ask_git("--no-optional-locks", "status", "--porcelain", "src"):
            version += ".modified"
    return version


def watch_host(running_lab: Path | None = None) -> None:
    """Sample the load of all processes but this one, those that it starts, and those of ``running_lab``.

    The mark is a value of a resource limit that Linux ignores. Unlike a parent, an environment or a control
    group, that value stays with a daemon such as a machine's supervisor.
    """
    read_version()  # the checkout may change during a long run
    mark, group = 2**40 + os.getpid(), LabPaths(running_lab.resolve()).group if running_lab else None
    resource.setrlimit(RLIMIT_LOCKS, (mark, resource.getrlimit(RLIMIT_LOCKS)[1]))

    def sample() -> None:
        has_warned, processes = False, read_processes(mark, group)
        ancestors = list_lineage(processes, os.getpid())
        while True:
            processes = inherit_marks(read_processes(mark, group), processes)
            LOAD.add_sample(sum_other_work(processes, os.getpid(), ancestors))
            if not has_warned and (objection := LOAD.find_objection()):
                print(f"nothing more will be recorded: {objection}", file=sys.stderr, flush=True)
                has_warned = True
            time.sleep(SAMPLE_S)

    LOAD.watcher = threading.Thread(target=sample, daemon=True)
    LOAD.watcher.start()


class Result(NamedTuple):
    """A row of a table: its figures by column, and the command, host, day and version that gave them."""

    table: str
    row: str
    figures: Mapping[str, str]
    command: str
    host: str
    date: str
    version: str


def read() -> list[Result]:
    """Return every row, in the order of the tables."""
    return [Result(**json.loads(line)) for line in FILE.read_text(encoding="utf-8").splitlines()]


def record(table: str, command: str, rows: Mapping[str, Mapping[str, str]]) -> None:
    """Write rows of a table down as measured today on this host; its other rows stay. Exit if the host was busy."""
    if objection := LOAD.find_objection():
        print(json.dumps({table: rows}, ensure_ascii=False), flush=True)
        sys.exit(f"{table}: not recorded, because {objection}")
    host, today = f"{len(os.sched_getaffinity(0))} cores", datetime.now(UTC).date().isoformat()
    known = {(one.table, one.row): one for one in read()}
    for row, figures in rows.items():
        known[table, row] = Result(table, row, figures, command, host, today, read_version())
    places = list(dict.fromkeys(one.table for one in known.values()))
    write(sorted(known.values(), key=lambda one: places.index(one.table)))


def write(results: Iterable[Result]) -> None:
    lines = (json.dumps(one._asdict(), ensure_ascii=False) for one in results)
    FILE.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def of_trials(trials: Iterable[Mapping[str, Any]]) -> dict[str, dict[str, str]]:
    """Return a row for each fault of a run's summary: the median write outage, each of them, and the commits lost."""
    faults: dict[str, list[Mapping[str, Any]]] = {}
    for trial in trials:
        faults.setdefault(trial["fault"], []).append(trial)
    return {fault: _of_fault(found) for fault, found in faults.items()}


def _of_fault(trials: list[Mapping[str, Any]]) -> dict[str, str]:
    came_back = sorted(one["reaction_s"] or 0.0 for one in trials if one["recovered"])
    each = [f"{seconds:.1f}" if seconds else "none" for seconds in came_back] + ["failed"] * (
        len(trials) - len(came_back)
    )
    median = statistics.median(came_back) if came_back else None
    lost, acknowledged = (sum(one[key] or 0 for one in trials) for key in ("lost", "acknowledged"))
    return {
        "write outage": "never back" if median is None else f"{median:.1f} s" if median else "none",
        "each": ", ".join(each),
        "lost": f"{lost} of {acknowledged}",
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table")
    parser.add_argument("--out", type=Path, required=True, help="a new directory for the run")
    parser.add_argument("arguments", nargs="+", help="those of tuchanka, after --")
    wanted = parser.parse_args()
    watch_host()
    program = Path(sys.executable).with_name("tuchanka")
    status = subprocess.run([program, *wanted.arguments, "--out", wanted.out], check=False).returncode
    if status not in {0, 1}:  # a failed trial is a result
        sys.exit(status)
    trials = json.loads((wanted.out / "summary.json").read_text(encoding="utf-8"))["trials"]
    record(wanted.table, shlex.join(["tuchanka", *wanted.arguments]), of_trials(trials))


if __name__ == "__main__":
    main()
