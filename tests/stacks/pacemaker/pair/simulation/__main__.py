"""Runs the schedules of a range of seeds, and prints each failure with its shrunk schedule and its events."""

import argparse
import sys
import time

from tests.stacks.pacemaker.pair.simulation.schedules import search

parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
parser.add_argument("--schedules", type=int, default=100_000, help="the number of seeds (default: 100000)")
parser.add_argument("--networks", type=int, choices=(1, 2), default=0, help="(default: two for every third seed)")
arguments = parser.parse_args()
seeds, failures = range(arguments.seed, arguments.seed + arguments.schedules), 0
for first in range(0, len(seeds), 1000):
    for failure in search(seeds[first : first + 1000], arguments.networks):
        failures += 1
        sys.stdout.write(f"{failure}\n\n")
    done = min(first + 1000, len(seeds))
    sys.stdout.write(f"{done} schedules, {failures} failures, {time.process_time():.0f} s of CPU time\n")
    sys.stdout.flush()
sys.exit(bool(failures))
