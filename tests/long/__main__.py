"""Shows or runs the long tests; ``scripts/test`` calls this.

actions:
  status    the files whose tests lack a current pass, the most urgent first
  table     the numbered shards; "numbers" prints their numbers as JSON
  list      what "run" would run
  run       run tests from a copy of the project, and record their results here; logs go to out/long
  clean     remove what a killed run has left; "run" does that, too

tests:
  expired   all that lack a current pass
  next      the most urgent of those, for about 15 minutes or for --minutes
  commit    the same for CI: in one lane, without virtual machines, and stopped after 35 minutes or at --until
  core, guarantees, vms, all, a shard's number, or paths and ids as for pytest
"""

# ruff: noqa: T201
import argparse
import contextlib
import io
import json
import math
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.long import schedule, shards, workspace
from tests.long.guarantees import GUARANTEE_TESTS
from tests.long.record import ask_git, compute_fingerprints, name_commit, read_record
from tests.long.runner import Runner
from tests.long.schedule import Job
from tests.long.shards import SETTINGS, SHARD_S, Case, Series

LANES, CI_LANES = 2, 1
CI_LONGEST_S, CI_STOP_S = 33 * 60, 35 * 60
PLANNED_SHARE = 0.8
"""The part of --minutes that is filled with recorded durations; the rest is for slower runs and second tries."""
SIGNALS = (signal.SIGINT, signal.SIGTERM)
SHARED_LABS = {("lab", "session"), ("pair", "package")}
"""The fixtures whose lab serves several modules, with their scopes."""


def describe_item(item: pytest.Function, position: int) -> Case:
    """Find the fixtures that a test shares. Those of its module or class make it build on the earlier tests."""
    fixtures = [definitions[-1] for _, definitions in sorted(item._fixtureinfo.name2fixturedefs.items())]
    indices = item.callspec.indices if hasattr(item, "callspec") else {}
    is_long, is_alone = (item.get_closest_marker(name) is not None for name in ("long", "alone"))
    in_module = [fixture.argname for fixture in fixtures if fixture.scope in {"module", "class"}]
    labs = [fixture.argname for fixture in fixtures if (fixture.argname, fixture.scope) in SHARED_LABS]
    if not in_module:
        return Case(item.nodeid, " ".join(labs), is_long, is_alone=is_alone, position=position)
    owner = item.cls if any(fixture.scope == "class" for fixture in fixtures) else ""
    setup = f"{item.path}{owner} {[indices[name] for name in in_module if name in indices]}"
    builds_on_earlier = not shards.find_pattern(item.nodeid, SETTINGS["independent"])
    return Case(item.nodeid, setup, is_long, builds_on_earlier, is_alone=is_alone, position=position)


class Collector:
    def __init__(self) -> None:
        self.cases: list[Case] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        functions = (item for item in session.items if isinstance(item, pytest.Function))
        self.cases = [describe_item(item, position) for position, item in enumerate(functions)]


def collect_series(root: Path, names: Sequence[str] = ()) -> list[Series]:
    """Collect the named tests, or else all long tests."""
    long_files = (str(file) for file in root.glob("tests/**/test_*.py") if "mark.long" in file.read_text())
    files = sorted({name.partition("::")[0] for name in names} or long_files)
    collector = Collector()
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = pytest.main(["--collect-only", "-qq", *files], plugins=[collector])
    if status:
        sys.exit(output.getvalue())
    for name in names:
        if not any(shards.is_named(case, name) for case in collector.cases):
            sys.exit(f"there is no test {name}")
    return shards.form_series(collector.cases, names)


def choose_jobs(root: Path, arguments: argparse.Namespace) -> list[Job]:
    record, names = read_record(root), GUARANTEE_TESTS if arguments.tests == ["guarantees"] else arguments.tests
    if all(name.startswith("tests/") for name in names):
        named = collect_series(root, names)
        named.sort(key=lambda series: [not shards.is_named(series[-1], name) for name in names])
        return schedule.form_jobs(named, record)
    every, name = collect_series(root), " ".join(names)
    if name not in {"expired", "next", "commit"}:
        known = shards.make_shards(every, record) | {"all": every, shards.CORE: list(filter(shards.is_core, every))}
        if name not in known:
            sys.exit(f"there is no shard {name}; see --help, and scripts/test --shards")
        return sorted(schedule.form_jobs(known[name], record), key=lambda job: -job.seconds)
    due = schedule.list_due(every, record, compute_fingerprints(root, (series[0].file for series in every)))
    if name == "commit":
        due = [series for series in due if not shards.needs_vms(series)]
    if arguments.minutes:
        limit_s = arguments.minutes * 60 * PLANNED_SHARE
        return schedule.fit_jobs(schedule.form_jobs(due, record, min(limit_s, SHARD_S)), arguments.lanes, limit_s)
    if name == "expired":
        return schedule.form_jobs(due, record)
    jobs = schedule.form_jobs(due, record, SHARD_S)
    return schedule.fit_jobs(jobs, arguments.lanes, SHARD_S, CI_LONGEST_S if name == "commit" else math.inf)


def describe_jobs(jobs: Sequence[Job], lanes: int) -> str:
    count, minutes = sum(len(job.cases) for job in jobs), schedule.predict_seconds(jobs, lanes) / 60
    return f"{count} tests, about {minutes:.0f} minutes in {lanes} lane{'s' * (lanes > 1)}"


def run_in_tree(tree: Path, arguments: argparse.Namespace) -> int:
    """Run the tests, and remove the workspace. The end of standard input means that the caller has ended."""
    signalled = threading.Event()
    for number in SIGNALS:
        signal.signal(number, lambda *_: signalled.set())
    default_s = CI_STOP_S if arguments.tests == ["commit"] else math.inf
    deadline = time.monotonic() + min(arguments.minutes * 60 or default_s, arguments.until - time.time())

    def is_interrupted() -> bool:
        return signalled.is_set() or bool(select.select([sys.stdin], [], [], 0)[0])

    try:
        jobs = choose_jobs(tree, arguments)
        print(f"{name_commit(tree)}: {describe_jobs(jobs, arguments.lanes)}", flush=True)
        runner = Runner(tree, arguments.checkout, jobs)
        runner.run(arguments.lanes, lambda: is_interrupted() or time.monotonic() > deadline)
        has_passed = runner.report(must_finish=arguments.tests not in (["commit"], ["next"], ["expired"]))
        return 130 if is_interrupted() else int(not has_passed)
    finally:
        workspace.remove_workspace(tree.parent)


def run_in_copy(checkout: Path, revision: str | None) -> int:
    """Repeat this command in a copy of the project. If either process is killed, the other one cleans up."""
    commit = ask_git(checkout, "rev-parse", "--verify", "--quiet", f"{revision or 'HEAD'}^{{commit}}")
    if not commit:
        sys.exit(f"git finds no commit {revision or 'HEAD'} in {checkout}; without a repository, run pytest itself")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE"):
        os.environ.pop(name, None)
    workspace.remove_abandoned()
    with workspace.open_workspace() as (folder, lock):
        tree = folder / "tree"
        workspace.copy_project(checkout, tree, commit if revision else None)
        command = [workspace.copy_environment(tree), "-m", "tests.long", *sys.argv[1:], "--checkout", checkout]
        with subprocess.Popen(
            command, cwd=tree, stdin=subprocess.PIPE, pass_fds=[lock], start_new_session=True
        ) as run:
            for number in SIGNALS:
                signal.signal(number, lambda *_: run.terminate())
            return run.wait()


def show(root: Path, arguments: argparse.Namespace) -> None:
    if arguments.action == "list":
        jobs = schedule.order_jobs(choose_jobs(root, arguments))
        print(describe_jobs(jobs, arguments.lanes), *(case.test for job in jobs for case in job.cases), sep="\n")
        return
    every, record = collect_series(root), read_record(root)
    if arguments.action == "numbers":
        print(json.dumps([name for name in shards.make_shards(every, record) if name != shards.VMS]))
        return
    fingerprints = compute_fingerprints(root, (series[0].file for series in every))
    if arguments.action == "table":
        print(shards.format_table(shards.make_shards(every, record), record))
    else:
        print(schedule.format_due(every, record, fingerprints))
    print(f"Passes: {schedule.count_standings(every, record, fingerprints)}.")
    due = schedule.list_due(every, record, fingerprints)
    for name, shard in {"Due": due, "Core": filter(shards.is_core, every), "All": every}.items():
        print(f"{name}: {describe_jobs(schedule.form_jobs(shard, record), arguments.lanes)}.")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.long", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("action", choices=["status", "table", "numbers", "list", "run", "clean"])
    parser.add_argument("tests", nargs="*", default=["commit"])
    parser.add_argument("--minutes", type=float, default=0, help="stop after this time")
    parser.add_argument("--until", type=float, default=math.inf, help="stop at this time, in seconds since 1970")
    parser.add_argument("--lanes", type=int, help=f"the number of pytest processes at once (default: {LANES})")
    parser.add_argument("--commit", help="run this commit (default: HEAD with the uncommitted changes)")
    parser.add_argument("--checkout", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    if arguments.lanes is None:
        arguments.lanes = CI_LANES if arguments.tests == ["commit"] and arguments.action in {"list", "run"} else LANES
    if arguments.lanes < 1 or arguments.minutes < 0:
        parser.error("--lanes and --minutes must be positive")
    if arguments.commit and arguments.action != "run":
        parser.error("only 'run' takes --commit")
    if arguments.checkout and not Path.cwd().match(f"{workspace.RUNS}/{workspace.PREFIX}*/tree"):
        parser.error("--checkout is for the runner's own use")
    if arguments.action in {"run", "clean"} and os.geteuid() != 0:
        parser.error("the long tests need root")
    return arguments


def main() -> int:
    arguments, root = parse_arguments(), Path.cwd()
    if arguments.action == "run":
        return run_in_tree(root, arguments) if arguments.checkout else run_in_copy(root, arguments.commit)
    if arguments.action == "clean":
        workspace.remove_abandoned()
    else:
        show(root, arguments)
    return 0


if __name__ == "__main__":
    sys.exit(main())
