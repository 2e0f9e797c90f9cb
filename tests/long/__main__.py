"""Shows or runs the shards of the long tests; ``scripts/test --shards`` and ``--shard`` call this."""

# ruff: noqa: T201
import argparse
import contextlib
import io
import json
import os
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.long import shards
from tests.long.record import Outcome, ask_git, read_record, record_result
from tests.long.shards import SETTINGS, Case, Record, Series, Shard

SHARED_LABS = {("lab", "session"), ("pair", "package")}
"""The fixtures whose lab serves several modules, with their scopes."""


def describe_item(item: pytest.Function) -> Case:
    """Find the fixtures that a test shares. Those of its module make it build on the module's earlier tests."""
    fixtures = [definitions[-1] for _, definitions in sorted(item._fixtureinfo.name2fixturedefs.items())]
    indices = item.callspec.indices if hasattr(item, "callspec") else {}
    is_long = item.get_closest_marker("long") is not None
    in_module = [fixture.argname for fixture in fixtures if fixture.scope == "module"]
    labs = [fixture.argname for fixture in fixtures if (fixture.argname, fixture.scope) in SHARED_LABS]
    if not in_module:
        return Case(item.nodeid, " ".join(labs), is_long, uses_session_lab="lab" in labs)
    setup = f"{item.path} {[indices[name] for name in in_module if name in indices]}"
    builds_on_earlier = not shards.find_pattern(item.nodeid, SETTINGS["independent"])
    return Case(item.nodeid, setup, is_long, builds_on_earlier, uses_session_lab="lab" in labs)


class Collector:
    def __init__(self) -> None:
        self.cases: list[Case] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.cases = [describe_item(item) for item in session.items if isinstance(item, pytest.Function)]


def collect_series(root: Path) -> list[Series]:
    files = [str(file) for file in sorted(root.glob("tests/**/test_*.py")) if "mark.long" in file.read_text()]
    collector = Collector()
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = pytest.main(["--collect-only", "-qq", *files], plugins=[collector])
    if status:
        sys.exit(output.getvalue())
    return shards.form_series(collector.cases)


def run_pytest(root: Path, shard: Shard) -> tuple[int, Record]:
    """Run tests in a new process, and return its status and the results that it recorded."""
    before = read_record(root)
    command = [sys.executable, "-m", "pytest", "-v", *(case.test for series in shard for case in series)]
    # In its own session pytest gets exactly one signal; a second one would interrupt the removal of its labs.
    with subprocess.Popen(command, cwd=root, start_new_session=True) as process:
        try:
            status = process.wait()
        except KeyboardInterrupt:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, signal.SIG_IGN)
            process.terminate()
            process.wait()
            sys.exit(130)
    return status, {test: result for test, result in read_record(root).items() if result != before.get(test)}


def run_shard(root: Path, shard: Shard) -> bool:
    """Run a shard, and its failed tests once more; return whether each test has passed in the end."""
    status, results = run_pytest(root, shard)
    if status != pytest.ExitCode.TESTS_FAILED:
        return status == pytest.ExitCode.OK
    failed = {test for test, result in results.items() if result.outcome.is_failure}
    flaky = set()
    for series in shards.list_retries(shard, results):
        status, second = run_pytest(root, [series])
        for test in failed & second.keys():
            if status == pytest.ExitCode.OK and second[test].outcome is Outcome.PASSED:
                flaky.add(test)
                record_result(root, replace(second[test], outcome=Outcome.FLAKY))
            elif not second[test].outcome.is_failure:
                record_result(root, results[test])
    for test in sorted(failed):
        if results[test].outcome is Outcome.UNSAFE:
            print(f"FAILED, with no second try because it may mean lost rows or two primaries: {test}")
        else:
            print(f"{'FLAKY' if test in flaky else 'FAILED'}: {test}")
    is_complete = all(case.test in results for case in shards.list_long(shard))
    return is_complete and bool(failed) and failed == flaky


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.long", description=__doc__)
    parser.add_argument("action", choices=["table", "numbers", "list", "run"])
    parser.add_argument("shard", nargs="?", default="commit", help="a number, commit, core, next, vms or all")
    parser.add_argument("--minutes", type=float, default=shards.SHARD_S / 60, help="the time for the shard 'next'")
    arguments, root = parser.parse_args(), Path.cwd()
    if arguments.action == "run" and os.geteuid() != 0:
        parser.error("the long tests need root")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    every, record = collect_series(root), read_record(root)
    known, name = shards.make_shards(every, record), arguments.shard
    numbers = [number for number in known if number != shards.VMS]
    if arguments.action in {"table", "numbers"}:
        print(shards.format_table(known, record) if arguments.action == "table" else json.dumps(numbers))
        return 0
    if name == "commit":
        commit = ask_git(root, "rev-parse", "HEAD") or parser.error("git names no commit here; give a number")
        fitting = {key: shard for key, shard in known.items() if shards.sum_seconds(shard, record) <= shards.SHARD_S}
        name = shards.choose_by_commit(fitting, commit)
    if name == "next":
        known[name] = shards.choose_next(every, record, arguments.minutes * 60)
    if name == shards.CORE:
        known[name] = list(filter(shards.is_core, every))
    if name not in {*known, "all"}:
        parser.error(f"there is no shard {name}; choose 1 to {len(numbers)}, commit, core, next, vms or all")
    status = 0
    for chosen in known if name == "all" else [name]:
        shard = known[chosen]
        size = (
            f"{len(shards.list_long(shard))} long tests, about {shards.sum_seconds(shard, record) / 60:.0f} minutes"
        )
        print(f"shard {chosen}{f' of {len(numbers)}' * (chosen in numbers)}: {size}", flush=True)
        if arguments.action == "list":
            print(*(case.test for series in shard for case in series), sep="\n")
        elif shard and not run_shard(root, shard):
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
