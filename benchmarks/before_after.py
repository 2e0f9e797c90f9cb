"""Compares two builds: ``sudo .venv/bin/python benchmarks/before_after.py OTHER_CLONE/.venv/bin/tuchanka``.

Each build has a lab of ``examples/pair.toml``. The labs take turns at switchovers and at power losses of the primary,
so that the host treats both alike. Prints the write outages, records nothing, and removes the labs. The exit status
is 1 if other work has loaded the host.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from results import LOAD, watch_host

PAIR = Path(__file__).parents[1] / "examples/pair.toml"
Build = tuple[Path, Path]
"""A program and its lab."""


def run(build: Build, *words: str | Path) -> str:
    program, lab = build
    done = subprocess.run([program, "--lab", lab, *words], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{program} {words[0]} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def switch_over(build: Build) -> float:
    return float(json.loads(run(build, "switchover", "krogan2", "--json"))["write_s"])


def cut_power(build: Build) -> float:
    with tempfile.TemporaryDirectory() as out:
        run(build, "test", "--fault", "power-off", "--out", out)
        return float(json.loads(Path(out, "summary.json").read_text())["trials"][0]["reaction_s"])


def compare(builds: dict[str, Build], event: Callable[[Build], float], rounds: int) -> None:
    samples = [{name: event(build) for name, build in builds.items()} for _ in range(rounds)]
    for name in builds:
        seconds = [round(sample[name], 2) for sample in samples]
        print(f"{event.__name__}, {name}: median {statistics.median(seconds):.2f} s of {seconds}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("before", type=Path, help="the other build's program")
    parser.add_argument("--rounds", type=int, default=4, help="power losses per build, and half of its switchovers")
    options = parser.parse_args()
    watch_host()
    programs = {"before": options.before, "after": Path(sys.executable).with_name("tuchanka")}
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        builds = {name: (program, Path(folder, name)) for name, program in programs.items()}
        try:
            for build in builds.values():
                run(build, "--topology", PAIR, "up")
            compare(builds, switch_over, 2 * options.rounds)
            compare(builds, cut_power, options.rounds)
        finally:
            for program, lab in builds.values():
                subprocess.run([program, "--lab", lab, "destroy", "--yes"], check=False)
    sys.exit(LOAD.find_objection() or 0)


if __name__ == "__main__":
    main()
