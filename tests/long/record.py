"""The last result of each long test, and the pytest plugin that records it."""

import fcntl
import os
import re
import shutil
import subprocess
import time
from collections.abc import Generator, Iterable
from dataclasses import astuple, dataclass, fields
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path

import pytest

from tests.long.fingerprints import Sources
from tests.patience import HANGS_S

RECORD = Path("tests/long/record.tsv")
DATA_WORDS = re.compile(
    r"lost|uncounted|acknowledged|\brows?\b|\bcommits?\b|\bselect\b|\b(run_)?sql\(|\bask\(|\bWrong\b|anomal"
    r"|primaries|dual.primary|split.brain|violated",
    re.IGNORECASE,
)
"""A failure whose message or statements have one of these may mean lost rows or two primaries."""


class Outcome(StrEnum):
    PASSED = "passed"
    FLAKY = "flaky"
    SKIPPED = "skipped"
    FAILED = "failed"
    UNSAFE = "unsafe"
    """Failed in a way that may mean lost rows or two primaries."""

    @property
    def is_failure(self) -> bool:
        return self in {Outcome.FAILED, Outcome.UNSAFE}


@dataclass(frozen=True)
class Result:
    """One run of a test. ``shared_s`` went into fixtures that later tests use too, and is not part of ``own_s``."""

    test: str
    outcome: Outcome
    commit: str
    ended: str
    own_s: int
    shared_s: int
    fingerprint: str = ""
    """The hash of the files that the test depended on."""


HEADER = "\t".join(field.name for field in fields(Result))


def parse_results(text: str) -> list[Result]:
    rows = (line.split("\t") for line in text.splitlines() if not line.startswith("test\t"))
    return [
        Result(test, Outcome(outcome), commit, ended, int(own_s), int(shared_s), *fingerprint)
        for test, outcome, commit, ended, own_s, shared_s, *fingerprint in rows
    ]


def keep_newest(results: Iterable[Result]) -> dict[str, Result]:
    return {result.test: result for result in sorted(results, key=lambda result: result.ended)}


def read_record(root: Path) -> dict[str, Result]:
    """Return each test's newest result; a merge may have left several."""
    with (root / RECORD).open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        return keep_newest(parse_results(file.read()))


def record_results(root: Path, *new: Result) -> None:
    """Replace the tests' results. The file is written in place, so that it keeps its owner under sudo."""
    with (root / RECORD).open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        results = keep_newest(parse_results(file.read())) | keep_newest(new)
        lines = ("\t".join(map(str, astuple(results[test]))).rstrip() for test in sorted(results))
        file.seek(0)
        file.write("\n".join([HEADER, *lines, ""]))
        file.truncate()


def ask_git(root: Path, *words: str) -> str:
    """Return git's answer, which is empty outside a repository."""
    if not shutil.which("git"):
        return ""
    command = ["git", *words]
    return subprocess.run(
        command, cwd=root, capture_output=True, text=True, timeout=HANGS_S, check=False
    ).stdout.strip()


def list_files(root: Path) -> list[str]:
    """Return the files that git tracks, and the new ones that tests may use."""
    new = ask_git(root, "ls-files", "-z", "--others", "--exclude-standard", "src", "tests", "examples", "docs")
    return sorted({path for path in (ask_git(root, "ls-files", "-z") + new).split("\0") if (root / path).is_file()})


def read_sources(root: Path) -> Sources:
    return Sources({path: (root / path).read_bytes() for path in list_files(root)})


def compute_fingerprints(root: Path, files: Iterable[str]) -> dict[str, str]:
    sources = read_sources(root)
    return {file: sources.compute_fingerprint(file) for file in set(files)}


def name_commit(root: Path) -> str:
    """Name the tested code by its last commit of main, which no rebase changes, and ``+`` if it differs from that."""
    base = ask_git(root, "merge-base", "HEAD", "main") or ask_git(root, "rev-parse", "HEAD")
    if not base:
        return "unknown"
    changed = ask_git(root, "diff", "--name-only", base, "--", "src", "tests", f":!{RECORD}")
    return base[:8] + "+" * bool(changed)


def classify_failure(root: Path, failure: pytest.ExceptionInfo[BaseException]) -> Outcome:
    """Judge a failure by its message, and by the tests' statements that led to it."""
    ours = (entry for entry in failure.traceback if Path(entry.path).is_relative_to(root / "tests"))
    text = "\n".join([failure.exconly(), *(str(entry.statement) for entry in ours)])
    return Outcome.UNSAFE if DATA_WORDS.search(text) else Outcome.FAILED


class Recorder:
    """Records each long test when it ends, so that an interrupted run keeps its results.

    A long test may build on the short tests before it in its file, so their time and their failures count for it.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.commit = ""
        self.sources = Sources({})
        self.files: set[Path] = set()
        self.file = root
        self.outcomes: list[Outcome] = []
        self.began = self.shared_s = 0.0

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        if not session.config.getoption("setuponly"):
            self.files = {item.path for item in session.items if item.get_closest_marker("long")}
        if self.files:
            self.commit, self.sources = name_commit(self.root), read_sources(self.root)

    def restart(self, file: Path) -> None:
        self.file, self.outcomes, self.began, self.shared_s = file, [], time.monotonic(), 0.0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        if item.path != self.file:
            self.restart(item.path)
        handled = yield
        if item.path in self.files and item.get_closest_marker("long"):
            outcome = max(self.outcomes, key=list(Outcome).index, default=Outcome.PASSED)
            own_s, shared_s = round(time.monotonic() - self.began - self.shared_s), round(self.shared_s)
            ended = datetime.now(UTC).isoformat(timespec="milliseconds")
            if outcome is not Outcome.SKIPPED or os.geteuid() == 0:  # a skip for lack of root says nothing
                fingerprint = self.sources.compute_fingerprint(item.nodeid.partition("::")[0])
                result = Result(item.nodeid, outcome, self.commit, ended, own_s, shared_s, fingerprint)
                record_results(self.root, result)
            self.restart(item.path)
        return handled

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None, object, object]:
        before_s, began = self.shared_s, time.monotonic()
        try:
            return (yield)
        finally:
            if request.scope != "function":
                self.shared_s = before_s + time.monotonic() - began

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.skipped and item.get_closest_marker("long"):
            self.outcomes.append(Outcome.SKIPPED)
        elif report.failed and item.path in self.files:
            self.outcomes.append(classify_failure(self.root, call.excinfo) if call.excinfo else Outcome.FAILED)
        return report
