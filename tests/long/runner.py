"""Runs jobs in several lanes, gives harmless failures a second try, and copies each result to the checkout."""

# ruff: noqa: T201
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.long import schedule, shards
from tests.long.lane import LANE, LOGS, SNAPSHOTS
from tests.long.record import RECORD, Outcome, Result, read_record, record_results
from tests.long.schedule import Job
from tests.long.workspace import clear_lanes, name_lanes

POLL_S, TEARDOWN_S = 0.5, 120


@dataclass(frozen=True)
class Started:
    job: Job
    lane: str
    logs: Path
    process: subprocess.Popen[bytes]


def say(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


class Runner:
    """One run in ``tree``, the copy of the project in a workspace."""

    def __init__(self, tree: Path, checkout: Path, jobs: Iterable[Job]) -> None:
        self.tree, self.checkout = tree, checkout
        self.logs = checkout / "out/long" / f"{time.strftime('%Y%m%d-%H%M%S')}-{name_lanes(tree.parent)[:-1]}"
        self.waiting = schedule.order_jobs(jobs)
        self.tests = {case.test for job in self.waiting for case in job.cases if case.is_long}
        self.running: list[Started] = []
        self.count = self.record_ns = 0
        self.seen = read_record(tree)
        self.results: dict[str, Result] = {}
        self.errors: list[str] = []

    def start(self, job: Job) -> None:
        self.count += 1
        lane = f"{name_lanes(self.tree.parent)}{self.count}-"
        logs = self.logs / f"{self.count}-{Path(job.cases[0].file).stem}"
        logs.mkdir(parents=True)
        say(f"{'trying again' if job.is_retry else 'starting'}: {len(job.cases)} tests, with their output in {logs}")
        options = ["-v", f"--basetemp={self.tree.parent / str(self.count)}"]
        with (logs / "pytest.log").open("w") as output:
            process = subprocess.Popen(
                [sys.executable, "-u", "-m", "pytest", *options, *(case.test for case in job.cases)],
                cwd=self.tree,
                env=os.environ | {LANE: lane, LOGS: str(logs), SNAPSHOTS: str(self.tree.parent / "snapshots")},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,  # a second signal would interrupt the removal of its labs
            )
        self.running.append(Started(job, lane, logs, process))

    def copy_results(self) -> None:
        before, self.seen = self.seen, read_record(self.tree)
        new = [
            shards.combine_tries(self.results.get(test), result)
            for test, result in self.seen.items()
            if result != before.get(test)
        ]
        self.results |= {result.test: result for result in new}
        if new:
            record_results(self.checkout, *new)
        for result in new:
            say(f"{result.outcome} after {result.own_s + result.shared_s} s: {result.test}")

    def finish(self, started: Started) -> None:
        self.running.remove(started)
        self.copy_results()
        job, status = started.job, started.process.returncode
        if status:
            print((started.logs / "pytest.log").read_text(errors="replace"), flush=True)
            if status != pytest.ExitCode.TESTS_FAILED or not shards.explains_failure(job.shard, self.results):
                self.errors.append(f"pytest ended with status {status}; see {started.logs}")
            elif not job.is_retry:
                retries = shards.list_retries(job.shard, self.results)
                self.waiting[:0] = [replace(job, shard=[series], is_retry=True) for series in retries]
        try:
            clear_lanes(started.lane)
        except subprocess.SubprocessError as error:
            self.errors.append(f"a lab or a bed of {started.logs.name} remains: {error}")

    def interrupt(self) -> None:
        """Let each pytest remove its labs, as after Ctrl-C. A failure that this causes does not count."""
        self.copy_results()
        for started in self.running:
            if (started.logs / "failures.log").exists():
                self.errors.append(f"a test failed before the run was stopped; see {started.logs}")
            started.process.send_signal(signal.SIGINT)
        deadline = time.monotonic() + TEARDOWN_S
        for started in self.running:
            try:
                started.process.wait(max(0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                started.process.kill()
                started.process.wait()

    def run(self, lanes: int, must_stop: Callable[[], bool]) -> None:
        try:
            while (self.waiting or self.running) and not must_stop():
                if self.waiting and schedule.can_start(self.waiting[0], [lane.job for lane in self.running], lanes):
                    self.start(self.waiting.pop(0))
                    continue
                time.sleep(POLL_S)
                if (changed_ns := (self.tree / RECORD).stat().st_mtime_ns) != self.record_ns:
                    self.record_ns = changed_ns
                    self.copy_results()
                for started in [started for started in self.running if started.process.poll() is not None]:
                    self.finish(started)
        finally:
            self.interrupt()

    def report(self, *, must_finish: bool) -> bool:
        """Print the summary, and return whether the run has succeeded."""
        for test, result in sorted(self.results.items()):
            if result.outcome is Outcome.UNSAFE:
                print(f"FAILED, with no further try because it may mean lost rows or two primaries: {test}")
            elif result.outcome is not Outcome.PASSED:
                print(f"{result.outcome.upper()}: {test}")
        for error in self.errors:
            print(f"FAILED: {error}")
        if is_cut_short := bool(self.waiting or self.running):
            print(f"STOPPED: {len(self.tests - self.results.keys())} long tests did not finish")
        outcomes = [result.outcome for result in self.results.values()]
        failed, skipped = sum(outcome.is_failure for outcome in outcomes), outcomes.count(Outcome.SKIPPED)
        if outcomes:
            print(f"long: {len(outcomes) - failed - skipped} passed, {failed} failed, {skipped} skipped")
        return not (failed or self.errors or (must_finish and is_cut_short))
