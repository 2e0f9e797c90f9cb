"""Applies the named mutations and randomly drawn ones to a scratch copy, and runs the quick tests of each file.

The exit status is 1 if a named mutation survives, or more than one in ten of the drawn mutations.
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

from tests.mutations.candidates import EVERYWHERE, NAMED, Mutation, draw_mutations, find_named_mutation
from tests.mutations.nearby import list_nearby_tests
from tests.patience import HANGS_S

ROOT = Path(__file__).parents[2]
# Mutated code may signal any process, or leave processes behind.
ISOLATED = ["unshare", *(["--map-current-user"] if os.geteuid() else []), "--pid", "--kill-child", "--mount-proc"]
REAPER = ["sh", "-c", '"$@"; exit $?', "sh"]
PYTEST = [sys.executable, "-m", "pytest", "-qx", "--hypothesis-profile=quick", "-m", "not lab and not slow"]
TESTS_FAILED, IMPORT_FAILED, NO_TESTS = 1, 2, 5


class Scratch:
    """A copy of the repository in which files are mutated."""

    def __init__(self, root: Path) -> None:
        ignored = shutil.ignore_patterns("out", ".*", "__pycache__", "site")
        shutil.copytree(ROOT, root, ignore=ignored, dirs_exist_ok=True)
        self.root, self.package = root, root / "src/tuchanka"
        self.texts = {
            str(file.relative_to(folder.parent)): file.read_text()
            for folder in (self.package, root / "tests")
            for file in folder.rglob("*.py")
        }
        self.durations: dict[str, float] = {}

    def run_tests(self, file: str, timeout_s: float) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*ISOLATED, *REAPER, *PYTEST, file],
            cwd=self.root,
            env={**os.environ, "PYTHONPATH": str(self.package.parent)},
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
        )

    def time_tests(self, file: str) -> float:
        """Return how long the tests take without a mutation. They must pass, or every mutation would seem caught."""
        if file not in self.durations:
            began = time.monotonic()
            done = self.run_tests(file, 4 * HANGS_S)
            if done.returncode not in {0, NO_TESTS}:
                sys.exit(f"the tests fail without a mutation:\n{done.stdout}{done.stderr}")
            self.durations[file] = time.monotonic() - began
        return self.durations[file]

    def write(self, path: str, content: bytes) -> None:
        """Write a file of the package. Python would trust a compiled file of the same second and size."""
        file = self.package / path
        file.write_bytes(content)
        for compiled in file.parent.glob(f"__pycache__/{file.stem}.*"):
            compiled.unlink()

    def find_failure(self, mutation: Mutation, file: str) -> str:
        """Return the test of a file that fails with the mutation; empty if the mutation survives."""
        source, timeout_s = (self.package / mutation.path).read_bytes(), 30 + 4 * self.time_tests(file)
        self.write(mutation.path, mutation.apply(source))
        try:
            done = self.run_tests(file, timeout_s)
        except subprocess.TimeoutExpired:
            return f"{file} does not end within {timeout_s:.0f} s"
        finally:
            self.write(mutation.path, source)
        if done.returncode not in {0, TESTS_FAILED, IMPORT_FAILED, NO_TESTS}:
            sys.exit(f"pytest has ended with {done.returncode} for {mutation}:\n{done.stdout}{done.stderr}")
        return next((line for line in done.stdout.splitlines() if line.startswith(("FAILED", "ERROR"))), "")

    def count_caught(self, mutations: list[Mutation]) -> int:
        caught = 0
        for mutation in mutations:
            files = list_nearby_tests(f"tuchanka/{mutation.path}", self.texts)
            failure = next(filter(None, (self.find_failure(mutation, file) for file in files)), "")
            print(f"caught   {mutation}\n         {failure}" if failure else f"SURVIVED {mutation}", flush=True)
            caught += bool(failure)
        return caught


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutations", description=__doc__)
    parser.add_argument("--seed", type=int, default=int(time.time()), help="repeats a draw, with the same commit")
    parser.add_argument("--count", type=int, default=40, help="how many mutations to draw (default: 40)")
    parser.add_argument(
        "--area", action="append", help="a file or directory, such as node/slots; omits the named ones"
    )
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tuchanka-mutations-") as folder:
        scratch = Scratch(Path(folder))
        named = [] if options.area else [find_named_mutation(scratch.package, name) for name in NAMED]
        drawn = draw_mutations(scratch.package, options.area or EVERYWHERE, options.seed)[: options.count]
        of_named, of_drawn = scratch.count_caught(named), scratch.count_caught(drawn)
    print(f"seed {options.seed}: caught {of_named} of {len(named)} named, and {of_drawn} of {len(drawn)} drawn")
    return int(of_named < len(named) or 10 * of_drawn < 9 * len(drawn))


if __name__ == "__main__":
    sys.exit(main())
