"""Applies the named mutations and randomly drawn ones to a scratch copy, and runs the quick tests of each file.

The exit status is 1 if a named mutation survives, or more than one in twenty of the drawn mutations.
"""
# ruff: noqa: T201 - a command

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.mutations.candidates import AREAS, NAMED, STACK, Mutation, draw_mutations, find_named_mutation
from tests.patience import HANGS_S

ROOT = Path(__file__).parents[2]
# Mutated code may signal any process, or leave processes behind.
ISOLATED = ["unshare", *(["--map-current-user"] if os.geteuid() else []), "--pid", "--kill-child", "--mount-proc"]
REAPER = ["sh", "-c", '"$@"; exit $?', "sh"]
PYTEST = [sys.executable, "-m", "pytest", "-qx", "--hypothesis-profile=quick", "-m", "not lab and not slow"]
TESTS_FAILED, IMPORT_FAILED = 1, 2


def list_test_patterns(path: str) -> tuple[str, ...]:
    """Return the tests of a file of the package, the cheapest first."""
    if path.endswith((".pl", ".pm")):
        return (f"{STACK}/helpers/test_decisions.py", f"{STACK}/helpers/test_*.py")
    if "/restore/" in path:
        own = (f"{STACK}/test_{name}*.py" for name in ("cold", "pair_marks", "restore", "divergence", "bring_up"))
        return (*own, f"{STACK}/pair/test_*.py")
    return (f"{STACK}/pair/test_*.py" if path.startswith("node/") else "manage/apply/test_refusals.py",)


class Scratch:
    """A copy of the repository in which files are mutated."""

    def __init__(self, root: Path) -> None:
        ignored = shutil.ignore_patterns(".*", "__pycache__", "site")
        shutil.copytree(ROOT, root, ignore=ignored, dirs_exist_ok=True)
        self.root, self.package = root, root / "src/tuchanka"
        self.durations: dict[tuple[str, ...], float] = {}

    def run_tests(self, patterns: tuple[str, ...], timeout_s: float) -> subprocess.CompletedProcess[str]:
        files = dict.fromkeys(file for pattern in patterns for file in sorted(self.root.glob(f"tests/{pattern}")))
        return subprocess.run(
            [*ISOLATED, *REAPER, *PYTEST, *map(str, files)],
            cwd=self.root,
            env={**os.environ, "PYTHONPATH": str(self.package.parent)},
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
        )

    def time_tests(self, patterns: tuple[str, ...]) -> float:
        """Return how long the tests take without a mutation. They must pass, or every mutation would seem caught."""
        if patterns not in self.durations:
            began = time.monotonic()
            done = self.run_tests(patterns, 4 * HANGS_S)
            if done.returncode:
                sys.exit(f"the tests fail without a mutation:\n{done.stdout}{done.stderr}")
            self.durations[patterns] = time.monotonic() - began
        return self.durations[patterns]

    def write(self, path: str, content: bytes) -> None:
        """Write a file of the package. Python would trust a compiled file of the same second and size."""
        file = self.package / path
        file.write_bytes(content)
        for compiled in file.parent.glob(f"__pycache__/{file.stem}.*"):
            compiled.unlink()

    def find_failure(self, mutation: Mutation) -> str:
        """Return the test that fails with the mutation; empty if the mutation survives."""
        patterns, source = list_test_patterns(mutation.path), (self.package / mutation.path).read_bytes()
        timeout_s = 60 + 4 * self.time_tests(patterns)
        self.write(mutation.path, mutation.apply(source))
        try:
            done = self.run_tests(patterns, timeout_s)
        except subprocess.TimeoutExpired:
            return f"the tests do not end within {timeout_s:.0f} s"
        finally:
            self.write(mutation.path, source)
        if done.returncode not in {0, TESTS_FAILED, IMPORT_FAILED}:
            sys.exit(f"pytest has ended with {done.returncode} for {mutation}:\n{done.stdout}{done.stderr}")
        return next((line for line in done.stdout.splitlines() if line.startswith(("FAILED", "ERROR"))), "")

    def count_caught(self, mutations: list[Mutation]) -> int:
        caught = 0
        for mutation in mutations:
            failure = self.find_failure(mutation)
            print(f"caught   {mutation}\n         {failure}" if failure else f"SURVIVED {mutation}", flush=True)
            caught += bool(failure)
        return caught


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutations", description=__doc__)
    parser.add_argument("--seed", type=int, default=int(time.time()), help="repeats a draw, with the same commit")
    parser.add_argument("--count", type=int, default=20, help="how many mutations to draw (default: 20)")
    parser.add_argument("--area", choices=AREAS, action="append", help="draws only here, and omits the named ones")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tuchanka-mutations-") as folder:
        scratch = Scratch(Path(folder))
        named = [] if options.area else [find_named_mutation(scratch.package, name) for name in NAMED]
        drawn = draw_mutations(scratch.package, options.area or [*AREAS], options.seed)[: options.count]
        of_named, of_drawn = scratch.count_caught(named), scratch.count_caught(drawn)
    print(f"seed {options.seed}: caught {of_named} of {len(named)} named, and {of_drawn} of {len(drawn)} drawn")
    return int(of_named < len(named) or 20 * of_drawn < 19 * len(drawn))


if __name__ == "__main__":
    sys.exit(main())
